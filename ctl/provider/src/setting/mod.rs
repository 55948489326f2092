//! One resource for each kind of [object](waifud_api::object), such as `waifud_backup_target`. It knows no single kind.
//!
//! Only the cluster knows whether two spellings mean the same, and whether it has a certain secret. So a refresh asks it with a dry run.

#[cfg(test)]
mod tests;
mod values;

use crate::{
    configured,
    protocol::Attribute,
    resource::{Job, Resource, Result, exists},
    schema::STRING,
    value::{Object, is_known, text},
};
use std::sync::LazyLock;
use waifuctl::managed::Error;
use waifud_api::{
    client::ClientError,
    exit::Exit,
    object::{self, Fields, KINDS, ObjectBatch, ObjectChange, ObjectQuery, ObjectSpec, Row},
    problem::ProblemCode,
};

pub(crate) static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| KINDS.iter().map(Setting::new).collect());

const DRY_RUN: ObjectQuery = ObjectQuery { dry_run: true, exact: false };

pub(crate) struct Setting {
    row: &'static Row,
    about: String,
    fields: Vec<Attribute>,
    /// The fields whose attributes are texts with JSON.
    nested: Vec<String>,
}

impl Resource for Setting {
    fn name(&self) -> &str {
        self.row.info.kind
    }

    fn about(&self) -> &str {
        &self.about
    }

    fn attributes(&self) -> Vec<Attribute> {
        let id = match self.row.info.keys {
            [] => format!("Always `{}`.", object::SINGLE),
            keys => format!("Its name in the API, which follows from `{}`.", keys.join("`, `")),
        };
        [self.fields.clone(), vec![Attribute::result("id", STRING, &id), configured::attribute()]].concat()
    }

    fn validate(&self, config: &Object) -> Result<()> {
        let spec = self.spec(config, |_| true)?;
        if config.values().all(is_known) {
            (self.row.read)(&spec.into()).map_err(Error::usage)?;
        }
        Ok(())
    }

    async fn read(&self, job: &Job, prior: &Object) -> Result<Option<Object>> {
        let Some(found) = self.find(job, text(prior, "id")).await? else { return Ok(None) };
        let names = configured::recorded(prior);
        let plain = self.state(&found, prior, |_| false);
        if plain.iter().all(|(name, value)| !names.contains(name.as_str()) || prior[name] == *value) {
            return Ok(Some(plain));
        }
        Ok(Some(match self.put(job, self.configured_spec(prior)?, None, DRY_RUN).await {
            Ok(change) => {
                let differs = |name: &str| change.fields.iter().any(|of| of.field.split('.').next() == Some(name));
                self.state(&found, prior, |name| names.contains(name) && !differs(name))
            }
            Err(error) if matches!(error.exit, Exit::NoQuorum | Exit::Unreachable | Exit::TimedOut) => {
                return Err(error);
            }
            // A failed refresh would also stop the plan that corrects the cause.
            Err(error) => {
                job.warn(format!("{} could not be compared with its state\n{error}", self.label(&found.name)));
                self.state(&found, prior, |name| self.may_match(&found, prior, name))
            }
        }))
    }

    async fn import(&self, job: &Job, id: &str) -> Result<Object> {
        let all = job.value(job.client().objects(self.name()).await?);
        let found = all.iter().find(|found| found.name == id).ok_or_else(|| {
            let names = Vec::from_iter(all.iter().map(|found| found.name.as_str()));
            let names = if names.is_empty() { "none".to_owned() } else { names.join(" ") };
            Error::usage(format!("there is no {} {id}\nThe cluster has: {names}", self.name()))
        })?;
        Ok(self.state(found, &Object::new(), |_| false))
    }

    async fn plan(&self, job: &Job, prior: Option<&Object>, config: &Object) -> Result<Object> {
        let planned = self.planned(prior, config);
        if Some(&planned) == prior || !config.values().all(is_known) {
            return Ok(planned);
        }
        let change = match self.put(job, self.request(prior, &planned)?, None, self.query(prior, &planned)).await {
            Ok(change) => change,
            Err(refusal) => return job.judge(refusal).map(|()| planned),
        };
        self.report(job, &change);
        if prior.is_some_and(|prior| prior["id"] == change.name) || self.row.info.is_given {
            return Ok(planned);
        }
        // It is no error yet, because it may belong to another resource that gives it up in the same plan.
        if !change.revision.is_empty() {
            let result = match prior {
                None => "The apply fails, unless it frees the name first. Otherwise import it.",
                Some(_) => "This resource overwrites it, and destroying the resource deletes it.",
            };
            job.warn(format!("{} exists already\n{result}", self.label(&change.name)));
        }
        if let Some(prior) = prior {
            self.plan_deletion(job, prior).await?;
        }
        Ok(planned)
    }

    async fn plan_deletion(&self, job: &Job, prior: &Object) -> Result<()> {
        self.remove(job, text(prior, "id"), true).await.or_else(|refusal| job.judge(refusal))
    }

    async fn apply(&self, job: &Job, prior: Option<&Object>, planned: &Object, _: &Object) -> Result<Object> {
        let (spec, query) = (self.request(prior, planned)?, self.query(prior, planned));
        let old = prior.map(|prior| text(prior, "id"));
        let mut claims = job.claims.lock().await;
        // The cluster may complete the keys, so only it knows the name.
        let trial = self.put(job, spec.clone(), None, query).await?;
        let label = self.label(&trial.name);
        if claims.contains(&label) {
            return Err(Error::usage(format!("two resources describe {label}\nRemove one of them.")));
        }
        if old.is_none() && !trial.revision.is_empty() && !self.row.info.is_given {
            return Err(exists(&label, &format!("'{}'", trial.name)));
        }
        // Keys in another spelling lead to the same object.
        let exact = query.exact && old != Some(&trial.name);
        let change = self.put(job, spec, Some(&trial), ObjectQuery { dry_run: false, exact }).await?;
        self.report(job, &change);
        claims.insert(label.clone());
        if let Some(old) = old.filter(|old| !claims.contains(&self.label(old)))
            && let Err(error) = self.remove(job, old, false).await
        {
            job.warn(format!("the former {} still exists, and no resource manages it\n{error}", self.label(old)));
        }
        let found =
            change.object.ok_or_else(|| Error::usage(format!("{label} is empty\nSet one of its attributes.")))?;
        Ok(self.state(&found, planned, |_| false))
    }

    async fn delete(&self, job: &Job, prior: &Object) -> Result<()> {
        let (name, claims) = (text(prior, "id"), job.claims.lock().await);
        if claims.contains(&self.label(name)) { Ok(()) } else { self.remove(job, name, false).await }
    }
}

impl Setting {
    /// How messages and claims name an object.
    fn label(&self, name: &str) -> String {
        if self.row.info.keys.is_empty() { self.name().to_owned() } else { format!("{} {name}", self.name()) }
    }

    /// The dry run of a plan. A resource whose keys change must not inherit the fields of an object that has them already.
    fn query(&self, prior: Option<&Object>, planned: &Object) -> ObjectQuery {
        ObjectQuery { exact: prior.is_some() && !is_known(&planned["id"]) && !self.row.info.is_given, ..DRY_RUN }
    }

    fn report(&self, job: &Job, change: &ObjectChange) {
        for sentence in change.losses.iter().chain(&change.notes) {
            job.warn(format!("{}: {sentence}", self.label(&change.name)));
        }
    }

    async fn find(&self, job: &Job, name: &str) -> Result<Option<object::Object>> {
        Ok(job.value(job.client().objects(self.name()).await?).into_iter().find(|found| found.name == name))
    }

    /// With `trial`, the object must still be as that dry run found it.
    async fn put(
        &self,
        job: &Job,
        spec: Fields,
        trial: Option<&ObjectChange>,
        query: ObjectQuery,
    ) -> Result<ObjectChange> {
        let revisions = trial.iter().map(|trial| (trial.name.clone(), trial.revision.clone())).collect();
        self.send(job, &ObjectBatch { put: vec![ObjectSpec(spec)], delete: Vec::new(), revisions }, query).await
    }

    async fn remove(&self, job: &Job, name: &str, dry_run: bool) -> Result<()> {
        if self.row.info.is_given || self.find(job, name).await?.is_none() {
            return Ok(());
        }
        let batch = ObjectBatch { delete: vec![name.to_owned()], ..ObjectBatch::default() };
        match self.send(job, &batch, ObjectQuery { dry_run, exact: false }).await {
            Ok(change) => self.report(job, &change),
            // It ends with its VM, which another resource deletes at the same time.
            Err(error) if matches!(error.code, Some(ProblemCode::BeingDeleted | ProblemCode::NoSuchVm)) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Sends a batch with one item, whose refusal is an error.
    async fn send(&self, job: &Job, batch: &ObjectBatch, query: ObjectQuery) -> Result<ObjectChange> {
        let change = job.value(job.client().change_objects(self.name(), batch, query).await?).changes.pop();
        let mut change = change.ok_or_else(|| Error::usage("the cluster's answer has no change"))?;
        change.problem.take().map_or(Ok(change), |problem| Err(ClientError::Problem(Box::new(problem)).into()))
    }
}
