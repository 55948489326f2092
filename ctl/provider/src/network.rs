//! The resources `waifud_forward` and `waifud_rule`. A configuration describes them completely, as a document of `apply` does.
//!
//! The cluster only adds and deletes them, so a change is both. A plan of a change leaves the id unknown.

use crate::{
    protocol::Attribute,
    resource::{Job, Resource, Result, exists},
    schema::{self, LIST, STRING},
    value::{Object, is_empty, is_known, object, text, unknown},
};
use serde_json::{Value, json};
use waifuctl::managed::{self, Error};
use waifud_api::{
    client::IdempotencyKey,
    firewall::{NetRule, NetRulesChange},
    forward::{self, ForwardCreate, ForwardCreateQuery},
};
use waifud_model::{firewall, ids::VmId};

pub(crate) struct Forward;

/// The attributes whose absence opens more. An empty value is refused, and a state has null for none: a configuration that is
/// generated from it must be valid.
const LIMITS: [&str; 3] = ["ports", "at", "from"];

impl Resource for Forward {
    fn name(&self) -> &str {
        "forward"
    }

    fn about(&self) -> &str {
        "Ports of all hosts, or a floating address, that lead to VMs. It needs one of `vm`, `labels` and \
         `cluster`. Import it by its `id`."
    }

    fn attributes(&self) -> Vec<Attribute> {
        let own = [
            Attribute::field("vm", STRING, "The name of the VM that it leads to."),
            Attribute::result(
                "id",
                STRING,
                "Where clients connect: `8080/tcp`, `192.168.1.50:443/tcp` or `192.168.1.50`.",
            ),
            Attribute::result("addresses", LIST, "The addresses at which it is open."),
        ];
        schema::of_document("forward", own.into(), &["exclusive"])
    }

    fn validate(&self, config: &Object) -> Result<()> {
        // After a restore, the id would lead to the VM that was replaced.
        if text(config, "vm").parse::<VmId>().is_ok() {
            return Err(Error::usage("vm: write the VM's name, not its id"));
        }
        if let Some(name) = LIMITS.into_iter().find(|name| is_empty(&config[*name]) && !config[*name].is_null()) {
            return Err(Error::usage(format!("{name} is empty; to open the forward without this limit, leave it out")));
        }
        if config.values().all(is_known) { Self::request(config).map(drop) } else { Ok(()) }
    }

    async fn read(&self, job: &Job, state: &Object) -> Result<Option<Object>> {
        let Some(found) = Self::find(job, text(state, "id")).await? else { return Ok(None) };
        let mut now = Self::state(&found);
        if Self::request(state).is_ok_and(|request| request == found.request()) {
            now.extend(fields(&Self, state));
        }
        Ok(Some(now))
    }

    async fn import(&self, job: &Job, id: &str) -> Result<Object> {
        let missing = || {
            Error::usage(format!("there is no forward {id}; write it like 8080/tcp\ntry: waifuctl net forward list"))
        };
        Self::find(job, id).await?.as_ref().map(Self::state).ok_or_else(missing)
    }

    async fn plan(&self, _: &Job, prior: Option<&Object>, config: &Object) -> Result<Object> {
        Ok(planned(&Self, prior, config, Self::request))
    }

    async fn apply(&self, job: &Job, prior: Option<&Object>, _: &Object, config: &Object) -> Result<Object> {
        let wanted = Self::request(config)?;
        let mut claims = job.claims.lock().await;
        let all = job.value(job.client().forwards(None).await?);
        let is_old = |old: &&forward::Forward| prior.is_some_and(|prior| old.opening == text(prior, "id"));
        let old = all.iter().find(is_old).filter(|old| !claims.contains(&old.opening));
        let in_place = all.iter().find(|other| other.request().opening() == wanted.opening());
        let state = match in_place {
            Some(same) if Some(same) == old => Self::add(job, &wanted, true).await?,
            Some(same) if same.request() == wanted => {
                if let Some(old) = old {
                    job.client().delete_forward(old.id).await?;
                }
                take_over(job, prior, &format!("forward {}", same.opening));
                Self::state(same)
            }
            Some(other) if prior.is_some() => {
                return Err(Error::usage(format!(
                    "another forward has {}\nIf this apply frees it, apply again. To swap two ports, go by a third one.",
                    other.opening
                )));
            }
            Some(other) => return Err(exists(&format!("forward {}", other.opening), &other.opening)),
            None => Self::replace(job, old, &wanted).await?,
        };
        claims.insert(text(&state, "id").to_owned());
        Ok(state)
    }

    async fn delete(&self, job: &Job, prior: &Object) -> Result<()> {
        let claims = job.claims.lock().await;
        if let Some(found) = Self::find(job, text(prior, "id")).await?.filter(|old| !claims.contains(&old.opening)) {
            job.client().delete_forward(found.id).await?;
        }
        Ok(())
    }
}

/// A change gets no warning: it is usual there that the object was another resource's.
fn take_over(job: &Job, prior: Option<&Object>, object: &str) {
    if prior.is_none() {
        job.warn(format!("{object} was there already\nThis resource manages it now, and destroying it deletes it."));
    }
}

impl Forward {
    fn request(values: &Object) -> Result<ForwardCreate> {
        managed::forward_document(document(&Self, values))
    }

    fn state(forward: &forward::Forward) -> Object {
        let addresses: Vec<_> = forward.addresses.iter().map(|open| open.address).collect();
        let mut state = fields(&Self, &object(json!(forward.request())));
        state.extend(object(json!({ "id": forward.opening, "addresses": addresses })));
        state
    }

    async fn find(job: &Job, opening: &str) -> Result<Option<forward::Forward>> {
        Ok(job.value(job.client().forwards(None).await?).into_iter().find(|forward| forward.opening == opening))
    }

    /// The old one goes first, because their ports may overlap.
    async fn replace(job: &Job, old: Option<&forward::Forward>, wanted: &ForwardCreate) -> Result<Object> {
        let Some(old) = old else { return Self::add(job, wanted, false).await };
        job.client().delete_forward(old.id).await?;
        let added = Self::add(job, wanted, false).await;
        if added.is_err()
            && let Err(error) = Self::add(job, &old.request(), false).await
        {
            job.warn(format!("forward {} is closed, and could not be opened again\n{error}", old.opening));
        }
        added
    }

    async fn add(job: &Job, request: &ForwardCreate, replace: bool) -> Result<Object> {
        let query = ForwardCreateQuery { replace, dry_run: false };
        let added = job.value(job.client().add_forward(request, query, &IdempotencyKey::random()).await?);
        added.warnings.iter().for_each(|warning| job.warn(format!("forward {}: {warning}", added.opening)));
        Ok(Self::state(&added))
    }
}

pub(crate) struct RuleResource;

impl Resource for RuleResource {
    fn name(&self) -> &str {
        "rule"
    }

    fn about(&self) -> &str {
        "A rule of the firewall. It has either `isolate` alone, or `to` and `ports`. Import it by its `id` or its `text`."
    }

    fn attributes(&self) -> Vec<Attribute> {
        let own = [
            Attribute::result("id", STRING, "Its id, which follows from its parts."),
            Attribute::result("text", STRING, "The rule as `waifuctl net rule list` shows it."),
        ];
        schema::of_document("rule", own.into(), &[])
    }

    fn validate(&self, config: &Object) -> Result<()> {
        if !config.values().all(is_known) {
            return Ok(());
        }
        // A forgotten value must not open the port to everyone.
        let sources = ["from", "from_network", "isolate"].map(|name| &config[name]);
        if sources.into_iter().all(is_empty) && !sources.into_iter().all(Value::is_null) {
            return Err(Error::usage("from or from_network is empty; to allow everyone, leave it out"));
        }
        Self::rule(config).map(drop)
    }

    async fn read(&self, job: &Job, state: &Object) -> Result<Option<Object>> {
        Ok(Self::find(job, text(state, "id")).await?.map(|_| state.clone()))
    }

    async fn import(&self, job: &Job, id: &str) -> Result<Object> {
        let missing = || Error::usage(format!("there is no rule {id}\ntry: waifuctl net rule list"));
        Self::find(job, id).await?.as_ref().map(Self::state).ok_or_else(missing)
    }

    async fn plan(&self, job: &Job, prior: Option<&Object>, config: &Object) -> Result<Object> {
        let planned = planned(&Self, prior, config, Self::rule);
        if Some(&planned) != prior && config.values().all(is_known) {
            let rule = Self::rule(config)?;
            let change = NetRulesChange { add: vec![rule.clone().into()], delete: Vec::new() };
            match job.client().change_net_rules(&change, true, &IdempotencyKey::random()).await {
                Ok(answer) => job.value(answer).notes.iter().for_each(|note| job.warn(format!("rule {rule}: {note}"))),
                Err(error) => job.judge(error.into())?,
            }
        }
        Ok(planned)
    }

    async fn plan_deletion(&self, job: &Job, prior: &Object) -> Result<()> {
        Self::remove(job, prior, true).await
    }

    async fn apply(&self, job: &Job, prior: Option<&Object>, _: &Object, config: &Object) -> Result<Object> {
        let rule = Self::rule(config)?;
        let id = rule.id().to_string();
        let state = object(json!({ "id": id, "text": rule.to_string() }));
        // The new rule comes first: without any rule, its VMs would be open in between.
        let change = NetRulesChange { add: vec![rule.clone().into()], delete: Vec::new() };
        let mut claims = job.claims.lock().await;
        let added = job.value(job.client().change_net_rules(&change, false, &IdempotencyKey::random()).await?);
        if added.rules.is_empty() {
            take_over(job, prior, &format!("rule {rule}"));
        }
        claims.insert(id);
        drop(claims);
        if let Some(prior) = prior
            && let Err(error) = self.delete(job, prior).await
        {
            let (old, id) = (text(prior, "text"), text(prior, "id"));
            job.warn(format!("the former rule {old} is still in force\n{error}\ntry: waifuctl net rule delete {id}"));
        }
        Ok(state)
    }

    async fn delete(&self, job: &Job, prior: &Object) -> Result<()> {
        Self::remove(job, prior, false).await
    }
}

impl RuleResource {
    async fn remove(job: &Job, prior: &Object, dry_run: bool) -> Result<()> {
        let claims = job.claims.lock().await;
        let found = Self::find(job, text(prior, "id")).await?;
        let Some(found) = found.filter(|_| !claims.contains(text(prior, "id"))) else { return Ok(()) };
        let change = NetRulesChange { add: Vec::new(), delete: vec![found.id] };
        let deleted = job.value(job.client().change_net_rules(&change, dry_run, &IdempotencyKey::random()).await?);
        deleted.notes.iter().for_each(|note| job.warn(format!("deleting the rule {}: {note}", found.text)));
        Ok(())
    }

    fn rule(values: &Object) -> Result<firewall::Rule> {
        managed::rule_document(document(&Self, values))
    }

    fn state(rule: &NetRule) -> Object {
        let mut state = fields(&Self, &object(json!(rule.rule)));
        state.extend(object(json!({ "id": rule.id, "text": rule.text })));
        state
    }

    async fn find(job: &Job, id: &str) -> Result<Option<NetRule>> {
        let all = job.value(job.client().net_rules().await?);
        Ok(all.into_iter().find(|rule| rule.id.to_string() == id || rule.text == id))
    }
}

/// The attributes that a configuration can set, with empty values for those that are not set.
fn fields(resource: &impl Resource, values: &Object) -> Object {
    let settable = resource.attributes().into_iter().filter(|attribute| attribute.optional);
    let value = |of: &Attribute| match values.get(&of.name).filter(|value| !is_empty(value)) {
        Some(value) => value.clone(),
        None if resource.name() == Forward.name() && LIMITS.contains(&of.name.as_str()) => Value::Null,
        None => of.empty(),
    };
    settable.map(|attribute| (attribute.name.clone(), value(&attribute))).collect()
}

fn document(resource: &impl Resource, values: &Object) -> Value {
    fields(resource, values).into_iter().filter(|(_, value)| !is_empty(value)).collect()
}

/// The prior state if the configuration means the same; otherwise the configuration, with unknown results.
fn planned<T: PartialEq>(
    resource: &impl Resource,
    prior: Option<&Object>,
    config: &Object,
    read: fn(&Object) -> Result<T>,
) -> Object {
    let wanted = config.values().all(is_known).then(|| read(config).ok()).flatten();
    if let Some(prior) = prior.filter(|prior| wanted.is_some() && read(prior).ok() == wanted) {
        return prior.clone();
    }
    let mut planned: Object = config.keys().map(|name| (name.clone(), unknown())).collect();
    planned.extend(fields(resource, config));
    planned
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vm::tests::config;

    #[test]
    fn other_spelling_of_a_forward_changes_nothing() {
        let mut prior =
            fields(&Forward, &object(json!({ "vm": "web", "ports": "8080:80/tcp", "from": ["10.0.0.1/32"] })));
        prior.extend(object(json!({ "id": "8080/tcp", "addresses": [] })));
        let plan = |values| planned(&Forward, Some(&prior), &config(&Forward, values), Forward::request);
        assert_eq!(plan(json!({ "vm": "web", "ports": "8080:80", "from": ["10.0.0.1"] })), prior);
        let opened = plan(json!({ "vm": "web", "ports": "8080:80" }));
        assert_eq!((&opened["from"], &opened["id"]), (&Value::Null, &unknown()));
        assert_eq!(plan(json!({ "vm": unknown(), "ports": "8080:80" }))["vm"], unknown());
    }

    #[test]
    fn empty_source_does_not_open_a_port() {
        let validate = |from| {
            RuleResource
                .validate(&config(&RuleResource, json!({ "to": { "app": "db" }, "ports": "5432", "from": from })))
        };
        assert!(validate(json!({})).is_err());
        assert!(validate(json!(null)).is_ok() && validate(json!({ "app": "web" })).is_ok());
    }

    #[test]
    fn empty_limit_does_not_open_a_forward() {
        let limited = json!({ "vm": unknown(), "ports": "80", "at": "192.0.2.50", "from": ["192.0.2.7"] });
        for (name, empty) in [("from", json!([])), ("ports", json!("")), ("at", json!(""))] {
            let mut config = config(&Forward, limited.clone());
            assert!(Forward.validate(&config).is_ok());
            config[name] = empty;
            assert!(Forward.validate(&config).unwrap_err().text.starts_with(name));
        }
        let imported = fields(&Forward, &object(json!({ "vm": "web", "ports": "80/tcp" })));
        assert!(Forward.validate(&imported).is_ok());
    }

    #[test]
    fn forward_refuses_the_id_of_a_vm() {
        let values = json!({ "vm": "ec270707-0707-4707-8707-070707070707", "ports": "80" });
        assert!(Forward.validate(&config(&Forward, values)).is_err());
    }
}
