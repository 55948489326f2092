//! The resource `waifud_vm`. It compares and changes VMs with the code of `waifuctl apply`.
//!
//! A resource stands for a guest, not for a name or an id. A name can pass to another VM. A restore over the VM gives the guest a new
//! id, and leaves the old id to the broken VM.

#[cfg(test)]
pub(crate) mod tests;
mod values;

use crate::{
    configured,
    protocol::Attribute,
    resource::{Job, Resource, Result, exists},
    value::{Object, is_known, text},
};
use std::collections::BTreeSet;
use waifuctl::managed::{self, Error};
use waifud_api::{
    document::{Size, VmDocument},
    exit::Exit,
    filter::Filter,
    history::HistoryQuery,
    problem::ProblemCode,
    vm::Vm as Found,
};
use waifud_model::{
    name::{TemplateName, VmName},
    vm::Phase,
};

/// OpenTofu plans the change in place even before `-replace` and `destroy`, so its error stops those too.
const TO_REPLACE: &str = "To replace or destroy the VM with all its disks, first run: tofu taint 'ADDRESS'";

pub(crate) struct Vm;

impl Resource for Vm {
    fn name(&self) -> &str {
        "vm"
    }

    fn about(&self) -> &str {
        "A virtual machine. An attribute that is removed [returns to its default](opentofu.md#removing-an-attribute), \
         with some exceptions. Import it by its name."
    }

    fn attributes(&self) -> Vec<Attribute> {
        values::attributes()
    }

    fn validate(&self, config: &Object) -> Result<()> {
        values::validate(config)
    }

    async fn read(&self, job: &Job, state: &Object) -> Result<Option<Object>> {
        Ok(find(job, state).await?.map(|vm| values::state(&vm, state)))
    }

    async fn import(&self, job: &Job, id: &str) -> Result<Object> {
        let vm = job.value(job.client().vm(&id.parse().map_err(Error::usage)?).await?);
        Ok(values::state(&vm, &Object::new()))
    }

    async fn plan(&self, job: &Job, prior: Option<&Object>, config: &Object) -> Result<Object> {
        let Some(prior) = prior else {
            plan_creation(job, config).await?;
            return Ok(configured::record(values::planned_creation(config), None, config, |_| false));
        };
        let names = configured::changed(prior, config);
        let mut defaults = Object::new();
        if !names.is_empty() {
            defaults = managed::vm_defaults(&find(job, prior).await?.ok_or_else(|| gone(prior))?);
        }
        let wanted = values::with_defaults(config, &names, &defaults);
        let planned = values::planned_change(prior, &wanted, changed_fields(job, prior, &wanted).await?);
        Ok(configured::record(planned, Some(prior), config, |name| defaults.contains_key(name)))
    }

    async fn plan_deletion(&self, job: &Job, prior: &Object) -> Result<()> {
        let Some(vm) = find(job, prior).await? else { return Ok(()) };
        if vm.protected {
            return Err(Error::usage(format!(
                "vm {} is protected\nTo delete it, apply protected = false first.",
                vm.name
            )));
        }
        match job.client().preview_delete(&vm.name).await {
            Ok(answer) if answer.value.status.deletion_is_final == Some(true) => {
                job.warn(format!("the deletion of vm {} cannot be undone", vm.name));
            }
            Ok(_) => {}
            Err(error) => job.judge(error.into())?,
        }
        Ok(())
    }

    async fn apply(&self, job: &Job, prior: Option<&Object>, planned: &Object, config: &Object) -> Result<Object> {
        let vm = match prior {
            None => create(job, config).await?,
            Some(prior) => change(job, prior, planned, config).await?,
        };
        let name = &vm.name;
        let settled = job.unless_stopped(&format!("vm {name}"), settle(job, &vm, config, prior.is_some())).await;
        let vm = settled.inspect_err(|error| job.warn(error)).unwrap_or(vm);
        Ok(values::state(&vm, &Object::new()))
    }

    async fn delete(&self, job: &Job, prior: &Object) -> Result<()> {
        let Some(vm) = find(job, prior).await? else { return Ok(()) };
        let forwards = job.client().forwards(Some(&vm.name)).await?.value;
        let vm = job.value(job.client().delete_vm(&vm.name).await?);
        for forward in forwards.iter().filter(|forward| forward.request().vm.is_some()) {
            job.warn(format!(
                "forward {} is closed with vm {}\nIf it is configured, apply again.",
                forward.opening, vm.name
            ));
        }
        // The cluster has recorded the deletion, and completes it in any case.
        let what = format!("the deletion of vm {}", vm.name);
        job.unless_stopped(&what, job.wait_until_gone(vm)).await.unwrap_or_else(|error| job.warn(error));
        Ok(())
    }
}

/// The VM with the guest of a state; none if it is deleted. Later requests of the job reach only that VM.
async fn find(job: &Job, state: &Object) -> Result<Option<Found>> {
    let name: VmName = text(state, "name").parse().map_err(Error::usage)?;
    let is_it = |vm: &Found| vm.guest_id.is_some_and(|guest| guest.to_string() == text(state, "id"));
    let id = text(state, "vm_id");
    let mut found = named(job, &name).await?.filter(is_it);
    let mut was_replaced = false;
    if found.is_none() {
        let all = job.value(job.client().vms(&Filter::default()).await?);
        found = all.iter().find(|vm| is_it(vm)).cloned();
        was_replaced = all.iter().any(|vm| vm.id.to_string() == id);
    }
    if !was_replaced && found.as_ref().is_none_or(|vm| vm.id.to_string() != id) {
        confirm_end(job, &name, id, found.is_some()).await?;
    }
    found.iter().for_each(|vm| job.client().follow(vm));
    Ok(found.filter(|vm| vm.phase == Phase::Live))
}

async fn named(job: &Job, name: &VmName) -> Result<Option<Found>> {
    match job.client().vm(name).await.map_err(Error::from) {
        Ok(answer) => Ok(Some(job.value(answer))),
        Err(error) if error.code == Some(ProblemCode::NoSuchVm) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Fails unless the history shows that the VM with this id was deleted, or replaced by another with its guest. A VM that is only
/// missing may have left the token's scope, or be newer than a state that was put back.
async fn confirm_end(job: &Job, name: &VmName, id: &str, has_successor: bool) -> Result<()> {
    let object = format!("vm/{id}").parse().map_err(Error::usage)?;
    let objects = match job.client().history(&object, HistoryQuery::default()).await {
        Ok(answer) => job.value(answer).objects,
        Err(error) if error.exit() == Exit::NotFound => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    if objects.iter().any(|object| has_successor || object.deleted_at.is_some()) {
        return Ok(());
    }
    let (what, remedy) = match job.value(job.client().session().await?).scope.is_empty() {
        true => (
            "is neither recorded nor deleted in the cluster",
            format!("If an older state was put back, let all nodes rejoin, then run: waifuctl adopt {name}"),
        ),
        // Before feature level 5, a replaced VM loses its labels.
        false if has_successor => return Ok(()),
        false => {
            ("is not in the scope of this token", "Have its labels put back, or use a token that sees it.".to_owned())
        }
    };
    Err(Error::usage(format!("vm {name} {what}, and may still exist\n{remedy}\nTo forget it: tofu state rm 'ADDRESS'")))
}

/// The document for a dry run. `start_after` may name VMs that the same plan creates.
fn trial(config: &Object) -> Result<VmDocument> {
    Ok(VmDocument { start_after: None, ..values::document(config)? })
}

async fn plan_creation(job: &Job, config: &Object) -> Result<()> {
    if !config.values().all(is_known) {
        return Ok(());
    }
    let document = trial(config)?;
    // It is no error yet, because the same plan may delete or rename that VM.
    if named(job, &document.name).await?.is_some() {
        job.warn(format!("the name {} is taken\nThe apply fails, unless it frees the name first.", document.name));
        return Ok(());
    }
    let change = job.check(document, None).await?;
    change.notes().for_each(|note| job.warn(note));
    change.refusal().map_or(Ok(()), |refusal| job.judge(refusal))
}

/// The fields in which the VM differs from the configuration. Fails if they cannot be changed in place.
async fn changed_fields(job: &Job, prior: &Object, config: &Object) -> Result<BTreeSet<String>> {
    if !values::may_differ(prior, config) {
        return Ok(BTreeSet::new());
    }
    let vm = find(job, prior).await?.ok_or_else(|| gone(prior))?;
    let name = &vm.name;
    let config = &values::without_drift(&vm, prior, config, config);
    let mut document = trial(config)?;
    let mut changed = values::overtaken(&vm, prior, config);
    if config["name"] != prior["name"] {
        changed.insert("name".to_owned());
        if is_known(&config["name"]) && named(job, &document.name).await?.is_some_and(|other| other.id != vm.id) {
            job.warn(name_is_taken(&document.name));
        }
    }
    if !is_known(&config["disks"]) && !vm.hardware.disks.is_empty() {
        job.warn(format!(
            "this deletes each disk of vm {name} that disks lacks, with its data\nIts value is only known in the apply."
        ));
    }
    if !values::has(&vm, "start_after", &config["start_after"]) {
        changed.insert("start_after".to_owned());
    }
    let template = std::mem::replace(&mut document.template, TemplateName::none().into());
    if values::needs_reinit(&vm, config) {
        let is_certain = is_known(&config["template"]);
        if is_certain && let Err(error) = job.client().reinit_vm(name, Some(&template), true).await {
            refuse(job, error.into())?;
        }
        let when = if is_certain { "" } else { " if the template changes" };
        job.warn(format!(
            "this deletes all data on the root disk of vm {name}{when}\non_template_change is \"reinit\"."
        ));
        changed.insert("template".to_owned());
    } else if !values::has(&vm, "template", &config["template"]) {
        return Err(Error::usage(format!(
            "vm {name} was created from {}@{}, not from {template}\n\
             To keep it, write the former template, or add lifecycle {{ ignore_changes = [template] }}.\n\
             To give it a new root disk and lose all data on the present one, add on_template_change = \"reinit\".\n{TO_REPLACE}",
            vm.template.name,
            vm.template.version.short()
        )));
    }
    for (disk, size) in lost_disks(&document, &vm) {
        job.warn(format!("this deletes the disk {disk} ({size}) of vm {name} with its data"));
    }
    let change = job.check(document, Some(vm.clone())).await?;
    change.notes().for_each(|note| job.warn(note));
    change.refusal().map_or(Ok(()), |refusal| refuse(job, refusal))?;
    refuse_losses(&change, config)?;
    changed.extend(change.fields().map(str::to_owned));
    Ok(changed)
}

/// A warning would not stop an apply that runs unattended.
fn refuse_losses(change: &managed::Change, config: &Object) -> Result<()> {
    let losses = Vec::from_iter(change.losses()).join("; ");
    if losses.is_empty() || config["confirm_losses"] == true {
        return Ok(());
    }
    Err(Error::usage(format!("{losses}\nTo accept that, add confirm_losses = true for this apply.")))
}

/// A conflict is with the VM itself, such as a disk that would shrink, so no other resource resolves it.
fn refuse(job: &Job, refusal: Error) -> Result<()> {
    if refusal.exit == Exit::Conflict {
        Err(Error { text: format!("{refusal}\n{TO_REPLACE}"), ..refusal })
    } else {
        job.judge(refusal)
    }
}

fn lost_disks<'a>(document: &'a VmDocument, vm: &'a Found) -> impl Iterator<Item = (&'a str, Size)> {
    let lost = vm
        .hardware
        .disks
        .iter()
        .filter(|(name, _)| document.disks.as_ref().is_some_and(|kept| !kept.contains_key(*name)));
    lost.filter(|(name, _)| !managed::is_app_data(vm, name)).map(|(name, size)| (name.as_str(), Size(*size)))
}

fn name_is_taken(name: &VmName) -> String {
    format!(
        "another VM has the name {name}\nIf the same apply frees it, you may have to apply twice. To swap names, first apply a third one."
    )
}

fn gone(prior: &Object) -> Error {
    Error::usage(format!(
        "vm {} was deleted since the last refresh\nPlan again to create a new one.",
        text(prior, "name")
    ))
}

async fn create(job: &Job, config: &Object) -> Result<Found> {
    let document = values::document(config)?;
    let name = document.name.clone();
    match named(job, &name).await? {
        Some(vm) if vm.phase == Phase::Live => return Err(exists(&format!("vm {name}"), name.as_str())),
        Some(vm) => job.unless_stopped(&format!("the deletion of the former {name}"), job.wait_until_gone(vm)).await?,
        None => {}
    }
    let mut created = None;
    let made = job.make(job.check(document, None).await?, &mut created).await;
    let Some(vm) = created else { return made.and(Err(Error::usage(format!("vm {name} was not created")))) };
    if let Err(error) = made {
        job.warn(format!("vm {name} is created, but lacks some of its settings; apply again\n{error}"));
    }
    Ok(vm)
}

async fn change(job: &Job, prior: &Object, planned: &Object, config: &Object) -> Result<Found> {
    let mut vm = find(job, prior).await?.ok_or_else(|| gone(prior))?;
    let config = values::with_defaults(config, &configured::removed(prior, planned), &managed::vm_defaults(&vm));
    let config = values::without_drift(&vm, prior, planned, &config);
    let mut document = values::document(&config)?;
    if let Some((disk, _)) = lost_disks(&document, &vm).find(|(disk, _)| prior["disks"].get(disk).is_none()) {
        let name = &vm.name;
        return Err(Error::usage(format!("vm {name} has gained the disk {disk} since the last refresh\nPlan again.")));
    }
    if planned["name"] != prior["name"] && document.name != vm.name {
        vm = job.value(job.client().rename_vm(&vm.name, &document.name).await.map_err(|error| {
            match Error::from(error) {
                error if error.code == Some(ProblemCode::NameTaken) => Error::usage(name_is_taken(&document.name)),
                error => error,
            }
        })?);
        job.client().follow(&vm);
    }
    document.name = vm.name.clone();
    let template = values::needs_reinit(&vm, &config)
        .then(|| std::mem::replace(&mut document.template, TemplateName::none().into()));
    let change = job.check(document, Some(vm.clone())).await?;
    refuse_losses(&change, &config)?;
    job.make(change, &mut None).await?;
    // It comes last, so that the new guest starts with the new user-data.
    if let Some(template) = template {
        job.client().reinit_vm(&vm.name, Some(&template), false).await?;
    }
    Ok(vm)
}

/// Waits as the configuration asks, and reboots the VM if it allows that. Returns the VM as it is then.
async fn settle(job: &Job, vm: &Found, config: &Object, is_change: bool) -> Result<Found> {
    let (name, goal) = (&vm.name, text(config, "wait_for"));
    let may_reboot = config["reboot_if_needed"] == true;
    if is_change && (may_reboot || goal != "nothing") {
        let vm = job.wait(vm, "settled").await?;
        if !vm.status.waits.is_empty() && may_reboot {
            job.client().reboot_vm(name, None).await?;
        } else if !vm.status.waits.is_empty() {
            job.warn(format!(
                "vm {name} has changes that wait for its next start\n{}\nTo apply them now: waifuctl reboot {name}",
                managed::pending(&vm).join("\n")
            ));
        }
    }
    if goal == "nothing" { Ok(job.value(job.client().vm(name).await?)) } else { job.wait(vm, goal).await }
}
