//! The resource `waifud_app`: the stack of a `waifud_vm` from the template `apps`.
//!
//! It is a resource of its own, so that a stack that fails cannot taint the VM with its data. The state has the configuration of the
//! last apply. A refresh lets the guest compare that, and empties `files` if the stack differs.

use crate::{
    protocol::Attribute,
    resource::{Job, Resource, Result},
    schema::{self, MAP, STRING},
    value::{Object, is_known, object, text},
};
use serde_json::{Value, json};
use waifuctl::managed::{self, Error};
use waifud_api::{
    app::{AppPlan, AppUp},
    filter::Filter,
    vm::Vm,
};
use waifud_model::{
    observed::VmState,
    vm::{Desired, Phase},
};

pub(crate) struct App;

impl Resource for App {
    fn name(&self) -> &str {
        "app"
    }

    fn about(&self) -> &str {
        "The Compose stack of a VM from the template `apps`. Destroying it stops the containers. Import it by the VM's name."
    }

    fn attributes(&self) -> Vec<Attribute> {
        let own = [
            Attribute::option("guest", STRING, "The `id` of its `waifud_vm`."),
            Attribute::option(
                "files",
                MAP,
                "The texts of the Compose files, of `.env` and of other files, by their paths.",
            ),
            Attribute::option(
                "registries",
                STRING,
                "Registries by their host, each with `auth`, `ca` or `insecure`, in JSON.",
            ),
        ];
        let attribute = |of: Attribute| {
            let required = ["guest", "files"].contains(&of.name.as_str());
            let sensitive = ["files", "variables", "registries"].contains(&of.name.as_str());
            Attribute { required, optional: !required, computed: false, sensitive, ..of }
        };
        schema::of_document("ComposeDocument", own.into(), &["path"]).into_iter().map(attribute).collect()
    }

    fn validate(&self, config: &Object) -> Result<()> {
        let is_complete = config.iter().all(|(name, value)| name == "guest" || is_known(value));
        if is_complete { request(config).map(drop) } else { Ok(()) }
    }

    async fn read(&self, job: &Job, state: &Object) -> Result<Option<Object>> {
        let Some(vm) = find(job, state).await? else { return Ok(None) };
        let mut state = state.clone();
        if state["files"] != json!({}) && check(job, &vm, &state).await?.is_some_and(|plan| !plan.changes.is_empty()) {
            state["files"] = json!({});
        }
        Ok(Some(state))
    }

    async fn import(&self, job: &Job, id: &str) -> Result<Object> {
        let vm = job.value(job.client().vm(&id.parse().map_err(Error::usage)?).await?);
        Ok(object(json!({ "guest": as_app(vm)?.guest_id, "files": {} })))
    }

    async fn plan(&self, job: &Job, prior: Option<&Object>, config: &Object) -> Result<Object> {
        if prior != Some(config)
            && config.values().all(is_known)
            && let Some(vm) = find(job, config).await?
            && let Some(plan) = check(job, &vm, config).await?.filter(|plan| !plan.changes.is_empty())
        {
            job.warn(format!("this changes the stack of {}\n{}", vm.name, plan.changes.join("\n")));
        }
        Ok(config.clone())
    }

    async fn apply(&self, job: &Job, _: Option<&Object>, _: &Object, config: &Object) -> Result<Object> {
        let missing = || Error::usage("guest: no VM has this id\nWrite guest = waifud_vm.NAME.id");
        let vm = find(job, config).await?.ok_or_else(missing)?;
        if vm.desired != Desired::Running {
            return Err(Error::usage(format!("vm {} does not run, so its stack cannot be changed", vm.name)));
        }
        job.unless_stopped(&format!("the stack of {}", vm.name), job.bring_up(&vm, request(config)?)).await?;
        Ok(Object::new())
    }

    async fn delete(&self, job: &Job, prior: &Object) -> Result<()> {
        let Some(vm) = find(job, prior).await? else { return Ok(()) };
        // A guest that does not answer must not prevent the deletion of its VM.
        let what = format!("the stack of {}", vm.name);
        if !runs(&vm) {
            job.warn(format!("vm {} does not run; if it stays, its stack starts with it", vm.name));
        } else if let Err(error) = job.unless_stopped(&what, job.bring_down(&vm)).await {
            job.warn(format!("{what} may still run\n{error}"));
        }
        Ok(())
    }
}

fn request(values: &Object) -> Result<AppUp> {
    let mut fields = values.clone();
    fields.retain(|name, value| name != "guest" && !value.is_null());
    if let Some(registries) = fields.get_mut("registries") {
        // The parser's message could quote a password.
        let parsed =
            serde_json::from_str::<Value>(registries.as_str().unwrap_or_default()).ok().filter(Value::is_object);
        *registries = parsed.ok_or_else(|| Error::usage("registries: write it as jsonencode({ HOST = { … } })"))?;
    }
    let compose = managed::vm_document(json!({ "name": "unknown", "compose": fields }))?.compose.unwrap_or_default();
    Ok(AppUp { origin: Some("OpenTofu".to_owned()), ..compose.request() })
}

/// The VM with the guest of a configuration or a state.
async fn find(job: &Job, values: &Object) -> Result<Option<Vm>> {
    let is_it = |vm: &Vm| vm.guest_id.is_some_and(|guest| guest.to_string() == text(values, "guest"));
    let all = job.value(job.client().vms(&Filter::default()).await?);
    let found = all.into_iter().find(|vm| vm.phase == Phase::Live && is_it(vm));
    found.inspect(|vm| job.client().follow(vm)).map(as_app).transpose()
}

fn as_app(vm: Vm) -> Result<Vm> {
    match vm.status.app {
        Some(_) => Ok(vm),
        None => Err(Error::usage(format!("vm {} is no app\nAn app's waifud_vm has template = \"apps\".", vm.name))),
    }
}

fn runs(vm: &Vm) -> bool {
    vm.status.state == VmState::Running && vm.status.silent.is_none()
}

/// What the guest would change. If it cannot say, that is a warning: the same plan may start the VM, or free a port.
async fn check(job: &Job, vm: &Vm, values: &Object) -> Result<Option<AppPlan>> {
    let what = format!("the check of the stack of {}", vm.name);
    if !runs(vm) {
        job.warn(format!("{what} is left out, because its VM does not run"));
        return Ok(None);
    }
    let checked = job.unless_stopped(&what, job.check_stack(vm, request(values)?)).await;
    Ok(checked.inspect_err(|error| job.warn(format!("{what} has failed\n{error}"))).ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{value::unknown, vm::tests::config};

    #[test]
    fn attributes_become_the_request() {
        let values = json!({
            "guest": unknown(), "files": { "compose.yaml": "services: {}" }, "variables": { "A": "1" }, "within": 60,
            "from": ["192.0.2.7"], "registries": r#"{"nas:5000":{"insecure":true}}"#,
        });
        let expected = json!({
            "files": { "compose.yaml": "services: {}" }, "variables": { "A": "1" }, "within": 60, "origin": "OpenTofu",
            "from": ["192.0.2.7/32"], "registries": { "nas:5000": { "insecure": true } },
        });
        assert_eq!(json!(request(&config(&App, values)).unwrap()), expected);
    }

    #[test]
    fn empty_and_invalid_values_are_refused() {
        for (name, value) in
            [("files", json!({})), ("from", json!([])), ("at", json!("")), ("registries", json!("hunter2"))]
        {
            let mut config = config(&App, json!({ "guest": unknown(), "files": { "compose.yaml": "" } }));
            assert!(App.validate(&config).is_ok());
            config[name] = value;
            let error = App.validate(&config).unwrap_err().text;
            assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
        }
    }
}
