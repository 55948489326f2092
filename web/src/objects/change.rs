//! Creates, changes and deletes the objects of any kind.
//!
//! ```text
//!   request ─> identify ─> merge with the present object ─> complete ─> compare ─> role, revision ─> put
//! ```

use super::{Found, Job, Result, Served, fields, wrong};
use crate::{
    app::App,
    caller::Caller,
    problem::{Failure, cut},
    request::{
        conditional::Revision,
        forward::{ANSWER_MAX, WHILE_ALIVE, send_to},
        idempotency::parse,
        lookup::look_up,
    },
    view::{self, DigestKey},
};
use axum::body::to_bytes;
use http::{HeaderMap, header};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::{
    exit::Exit,
    object::{
        BATCH_MAX, Fields, Object, ObjectAction, ObjectBatch, ObjectChange, ObjectChanges, ObjectQuery, ObjectSpec,
    },
    paths,
};
use waifud_control::{LINEARIZE_WITHIN, error::ControlError, propose::Done};
use waifud_model::{command::RequestKey, name::NodeName, scope::Scope};

pub(crate) struct Request {
    pub(crate) app: App,
    pub(crate) caller: Caller,
    pub(crate) key: RequestKey,
    pub(crate) headers: HeaderMap,
    pub(crate) query: ObjectQuery,
    pub(crate) batch: ObjectBatch,
    /// The name that the path gives to its one object.
    pub(crate) name: Option<String>,
}

/// The objects of a kind by their names, each also as answers have it.
type Present<K> = BTreeMap<String, (K, Object)>;

async fn present<K: Served>(app: &App, scope: &Scope) -> Result<Present<K>> {
    let key = app.consensus.read(DigestKey::read).await?;
    let entry =
        |Found { spec, status }: Found<K>| Ok((spec.name(), (spec.clone(), Object { status, ..object(&spec, &key)? })));
    K::list(app, scope).await?.into_iter().map(entry).collect()
}

pub(super) async fn shown<K: Served>(app: &App, scope: &Scope) -> Result<Vec<Object>> {
    Ok(present::<K>(app, scope).await?.into_values().map(|(_, object)| object).collect())
}

fn object<K: Served>(spec: &K, key: &DigestKey) -> Result<Object> {
    let mut fields = fields::of(spec);
    // A digest without a key would let its readers guess the secrets.
    let revision = Revision::of(&key.digest(json!(fields).to_string().as_bytes()))?.to_string();
    let secrets = K::INFO.secrets.iter().filter(|secret| fields.remove(**secret).is_some());
    let secrets: Vec<_> = secrets.map(ToString::to_string).collect();

    Ok(Object { name: spec.name(), revision, spec: ObjectSpec(fields), secrets, status: BTreeMap::new() })
}

pub(super) async fn run<K: Served>(request: &Request) -> Result<Done<ObjectChanges>> {
    let Request { app, caller, query, batch, .. } = request;
    if batch.put.len() + batch.delete.len() > BATCH_MAX {
        return Err(wrong("put", format!("a request has at most {BATCH_MAX} objects")));
    }
    if !query.dry_run {
        K::WRITES.check(caller)?;
        app.consensus.linearize(LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    }
    let key = app.consensus.read(DigestKey::read).await?;
    let mut objects =
        Objects { request, key, present: present::<K>(app, &caller.scope).await?, named: BTreeSet::new() };
    let (mut changes, mut index) = (Vec::new(), app.consensus.applied().borrow().index);
    for item in batch.put.iter().map(Item::Put).chain(batch.delete.iter().map(|name| Item::Delete(name))) {
        let (mut job, mut change) = (Job::new(request), ObjectChange::default());
        let end = match item {
            Item::Put(ObjectSpec(named)) => objects.put(&mut job, &mut change, named).await,
            Item::Delete(name) => objects.delete(&mut job, &mut change, name).await,
        };
        if let Err(failure) = end {
            let problem = failure.problem();
            // The others would fail too, and the client may repeat the request.
            if request.name.is_some() || problem.code.is_momentary() || problem.exit() == Exit::NoQuorum {
                return Err(failure);
            }
            if problem.status >= 500 {
                tracing::warn!(error = &failure as &dyn std::error::Error, "an object could not be changed");
            }
            // A URL may be refused because it contains a password.
            change.fields.retain(|field| field.new.as_ref().is_none_or(|new| !new.contains('@')));
            (change.problem, change.object) = (Some(problem), None);
        }
        change.notes.extend(job.notes);
        change.losses.extend(job.losses);
        changes.push(ObjectChange { name: job.name, ..change });
        index = index.max(job.index);
    }
    let mut others = Vec::new();
    if query.dry_run {
        let unnamed = objects.present.into_iter().filter(|(name, _)| !objects.named.contains(name));
        others.extend(unnamed.map(|(_, (_, object))| object));
    } else if app.consensus.wait_applied(index, LINEARIZE_WITHIN).await {
        let mut now = present::<K>(app, &caller.scope).await?;
        for change in changes.iter_mut().filter(|change| change.object.is_some()) {
            change.object = now.remove(&change.name).map(|(_, object)| object);
        }
    }
    Ok(Done { index, replayed: false, value: ObjectChanges { changes, others } })
}

enum Item<'a> {
    Put(&'a ObjectSpec),
    Delete(&'a str),
}

struct Objects<'a, K> {
    request: &'a Request,
    key: DigestKey,
    present: Present<K>,
    named: BTreeSet<String>,
}

impl<K: Served> Objects<'_, K> {
    /// Refuses an object that the request has named before, or that its path does not name.
    fn begin(&mut self, job: &mut Job<'_>, change: &mut ObjectChange, name: String) -> Result<Option<K>> {
        let (old, object) = self.present.get(&name).cloned().unzip();
        change.revision = object.map(|object| object.revision).unwrap_or_default();
        job.name.clone_from(&name);
        if self.request.name.as_ref().is_some_and(|wanted| *wanted != name) {
            return Err(Failure::Path(format!("by its fields, this object has the name {}", cut(&name))));
        }
        if self.named.insert(name) { Ok(old) } else { Err(wrong("put", "this object is described twice")) }
    }

    fn check_revision(&self, name: &str, change: &ObjectChange) -> Result<()> {
        let Some(seen) = self.request.batch.revisions.get(name) else { return Ok(()) };
        // As in RFC 9110, 13.1.1, a change that is made already succeeds: its first answer may have been lost.
        let is_made = change.action == ObjectAction::Unchanged && !seen.is_empty();
        if is_made || seen.split(',').any(|seen| seen == change.revision) {
            return Ok(());
        }
        let word = |revision: &str| if revision.is_empty() { "none".to_owned() } else { cut(revision) };
        Err(Failure::Changed { seen: word(seen), now: word(&change.revision) })
    }

    async fn put(&mut self, job: &mut Job<'_>, change: &mut ObjectChange, named: &Fields) -> Result<()> {
        let info = &K::INFO;
        let given: K = typed(named.clone().into_iter().filter(|(_, value)| value != "").collect())?;
        job.name = given.name();
        // Its refusal would otherwise look like one of a change.
        change.action = ObjectAction::Create;
        let given = given.identify(job).await?;
        let old = self.begin(job, change, given.name())?;
        let old_fields = old.as_ref().map(fields::of).unwrap_or_default();
        let mut new = fields::merged(info, &old_fields, named, fields::of(&given), self.request.query.exact);
        let is_named = |secret: &str| named.get(secret).is_some_and(|value| !value.is_null());
        if let Some(old) = &old {
            change.action = ObjectAction::Change;
            let without: K = typed(new.clone())?;
            for secret in info.secrets.iter().filter(|secret| !is_named(secret) && without.keeps(secret, old)) {
                new.extend(old_fields.get(*secret).map(|value| ((*secret).to_owned(), value.clone())));
            }
        }
        // Otherwise a dry run would say whether a guess of a secret is right.
        if info.secrets.iter().any(|secret| is_named(secret)) {
            K::WRITES.check(job.caller)?;
        }
        let is_same = new == old_fields;
        let mut new: K = typed(new)?;
        if !is_same {
            if let Some(node) = new.node().filter(|node| **node != job.app.name) {
                K::WRITES.check(job.caller)?;
                return self.put_at(job, change, node.clone(), named).await;
            }
            new = new.complete(job, old.as_ref()).await?;
        }
        let new_fields = fields::of(&new);
        change.fields = fields::differences(info, &old_fields, &new_fields);
        change.object = Some(object(&new, &self.key)?);
        if new_fields == old_fields {
            change.action = ObjectAction::Unchanged;
            return self.check_revision(&job.name, change);
        }
        K::WRITES.check(job.caller)?;
        self.check_revision(&job.name, change)?;
        new.put(job, old.as_ref()).await
    }

    async fn put_at(&self, job: &mut Job<'_>, change: &mut ObjectChange, node: NodeName, named: &Fields) -> Result<()> {
        let Request { app, caller, headers, query, batch, .. } = self.request;
        let node = look_up(app, move |view| view::find_node(view, &node)).await?.map_err(ControlError::Missing)?;
        let revisions = batch.revisions.get_key_value(&job.name).map(|(name, seen)| (name.clone(), seen.clone()));
        let revisions = revisions.into_iter().collect();
        let body = json!(ObjectBatch { put: vec![ObjectSpec(named.clone())], delete: Vec::new(), revisions });
        let request = http::Request::post(paths::queried(&paths::objects(K::INFO.kind), query));
        let request = request.header(header::CONTENT_TYPE, "application/json").body(body.to_string().into());
        let request = request.map_err(|_| ControlError::Internal("a path is invalid"))?;
        // The precondition is in the body.
        let mut headers = headers.clone();
        headers.remove(header::IF_MATCH);

        let (answer, body) = send_to(app, caller, &node, request, &headers, WHILE_ALIVE).await?.into_parts();
        let silent = |why: String| Failure::Silent { node: node.name.clone(), why };
        let body = to_bytes(body, ANSWER_MAX).await.map_err(|error| silent(error.to_string()))?;
        let problem = if answer.status.is_success() {
            let answered = serde_json::from_slice::<ObjectChanges>(&body).map_err(|error| silent(error.to_string()))?;
            *change = answered.changes.into_iter().next().unwrap_or_default();
            change.problem.take()
        } else {
            Some(serde_json::from_slice(&body).map_err(|error| silent(error.to_string()))?)
        };
        let index = answer.headers.get(waifud_api::headers::INDEX).and_then(|index| index.to_str().ok()?.parse().ok());
        job.index = index.unwrap_or_default();
        problem.map_or(Ok(()), |problem| Err(Failure::Forwarded(Box::new(problem))))
    }

    /// An object that is gone already counts as unchanged.
    async fn delete(&mut self, job: &mut Job<'_>, change: &mut ObjectChange, name: &str) -> Result<()> {
        K::WRITES.check(job.caller)?;
        let Some(old) = self.begin(job, change, name.to_owned())? else {
            change.action = ObjectAction::Unchanged;
            return Ok(());
        };
        change.action = ObjectAction::Delete;
        self.check_revision(name, change)?;
        old.delete(job).await
    }
}

fn typed<K: Served>(fields: Fields) -> Result<K> {
    parse(Value::Object(fields).to_string().as_bytes())
}
