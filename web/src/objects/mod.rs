//! Serves the kinds of [`waifud_api::object`]. A kind says who may use it, lists its objects, and proposes its commands; `change`
//! merges, compares and checks preconditions for all of them.
//!
//! A kind must not compare or merge fields itself, and must change nothing in a dry run.

mod alerts;
mod backup_target;
mod catalog;
mod change;
mod cloud_init;
pub(crate) mod device;
mod fields;
mod job;
mod peer;
pub(crate) mod pool;
mod safety_rule;
mod schedules;
pub(crate) mod settings;
mod sso;
mod storage_access;

pub(crate) use change::Request;

use crate::{app::App, auth::roles::Access, caller::Caller, problem::Failure};
use futures::future::BoxFuture;
use job::Job;
use std::collections::BTreeMap;
use waifud_api::{
    document::object_schema,
    object::{self as wire, Info, Kind, Object, ObjectChanges, ObjectKind},
    problem::ProblemCode,
};
use waifud_control::{error::ControlError, propose::Done};
use waifud_model::{name::NodeName, scope::Scope};

/// One for each of [`wire::KINDS`], in its order.
const SERVED: [Entry; wire::KINDS.len()] = [
    Entry::of::<wire::ClusterSpec>(),
    Entry::of::<wire::NodeSpec>(),
    Entry::of::<wire::DeviceSpec>(),
    Entry::of::<wire::PoolSpec>(),
    Entry::of::<wire::CatalogSpec>(),
    Entry::of::<wire::CloudInitSpec>(),
    Entry::of::<wire::PeerSpec>(),
    Entry::of::<wire::StorageAccessSpec>(),
    Entry::of::<wire::BackupTargetSpec>(),
    Entry::of::<wire::Alerts>(),
    Entry::of::<wire::Heartbeat>(),
    Entry::of::<wire::SafetyRuleSpec>(),
    Entry::of::<wire::BackupScheduleSpec>(),
    Entry::of::<wire::SnapshotScheduleSpec>(),
    Entry::of::<wire::SsoSpec>(),
];

type Result<T> = std::result::Result<T, Failure>;

/// The rules and the status of a kind. Its values have their secrets here.
trait Served: Kind {
    const READS: Access;
    const WRITES: Access;

    fn list(app: &App, scope: &Scope) -> impl Future<Output = Result<Vec<Found<Self>>>> + Send;

    /// Completes the keys of a request, and spells them as [`Self::list`] does.
    fn identify(self, _job: &Job<'_>) -> impl Future<Output = Result<Self>> + Send {
        async { Ok(self) }
    }

    /// The only node that can check and make a change.
    fn node(&self) -> Option<&NodeName> {
        None
    }

    /// Whether a stored secret stays when the request has none. It must not reach another server.
    fn keeps(&self, _secret: &str, _old: &Self) -> bool {
        true
    }

    /// Spells the other fields as [`Self::list`] would, so that equal objects compare as equal.
    fn complete(self, _job: &Job<'_>, _old: Option<&Self>) -> impl Future<Output = Result<Self>> + Send {
        async { Ok(self) }
    }

    /// Creates it, or changes `old`, from which it differs.
    fn put(&self, job: &mut Job<'_>, old: Option<&Self>) -> impl Future<Output = Result<()>> + Send;

    /// Kinds that are given need none.
    fn delete(&self, _job: &mut Job<'_>) -> impl Future<Output = Result<()>> + Send {
        let detail = format!("this route cannot delete a {}, only change it", Self::INFO.kind);
        let remedy = "set its fields to null".to_owned();
        async { Err(ControlError::Conflict { code: ProblemCode::Invalid, detail, remedy }.into()) }
    }
}

/// An object with its status.
struct Found<K> {
    spec: K,
    status: BTreeMap<String, String>,
}

impl<K> Found<K> {
    const fn new(spec: K) -> Self {
        Self { spec, status: BTreeMap::new() }
    }

    fn with(mut self, name: &str, value: Option<impl ToString>) -> Self {
        self.status.extend(value.map(|value| (name.to_owned(), value.to_string())));
        self
    }
}

/// A kind without its type.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub(crate) info: Info,
    reads: Access,
    writes: Access,
    list: for<'a> fn(&'a App, &'a Scope) -> BoxFuture<'a, Result<Vec<Object>>>,
    change: for<'a> fn(&'a Request) -> BoxFuture<'a, Result<Done<ObjectChanges>>>,
}

impl Entry {
    const fn of<K: Served>() -> Self {
        Self {
            info: K::INFO,
            reads: K::READS,
            writes: K::WRITES,
            list: |app, scope| Box::pin(change::shown::<K>(app, scope)),
            change: |request| Box::pin(change::run::<K>(request)),
        }
    }

    /// Finds a kind that the caller may read.
    pub(crate) fn find(caller: &Caller, kind: &str) -> Result<Self> {
        let entry = SERVED.into_iter().find(|entry| entry.info.kind == kind);
        let entry = entry.ok_or_else(|| missing(format!("there is no kind {:?}", crate::problem::cut(kind)), ""))?;
        entry.reads.check(caller).map(|()| entry)
    }

    pub(crate) async fn list(&self, app: &App, caller: &Caller) -> Result<Vec<Object>> {
        (self.list)(app, &caller.scope).await
    }

    pub(crate) async fn change(self, request: Request) -> Result<Done<ObjectChanges>> {
        // The password of a new repository would be lost if the work ended with its request.
        crate::app::request_id::detached(async move { (self.change)(&request).await }).await
    }

    pub(crate) fn missing(&self, name: &str) -> Failure {
        missing(format!("there is no {} {:?}", self.info.kind, crate::problem::cut(name)), self.info.kind)
    }
}

fn missing(detail: String, kind: &str) -> Failure {
    let remedy = format!("GET {} lists them", waifud_api::paths::objects(kind).trim_end_matches('/'));
    ControlError::Conflict { code: ProblemCode::NoSuchObject, detail, remedy }.into()
}

pub(crate) fn kinds(caller: &Caller) -> Vec<ObjectKind> {
    let texts = |names: &[&str]| names.iter().map(ToString::to_string).collect();
    let describe = |(row, entry): (&wire::Row, Entry)| ObjectKind {
        kind: row.info.kind.to_owned(),
        title: row.info.title.to_owned(),
        keys: texts(row.info.keys),
        secrets: texts(row.info.secrets),
        texts: texts(&[row.info.documents, row.info.texts].concat()),
        may_read: entry.reads.check(caller).is_ok(),
        may_change: entry.writes.check(caller).is_ok(),
        is_given: row.info.is_given,
        is_exclusive: row.info.is_exclusive,
        schema: object_schema(row),
        fields: row.fields(),
    };
    wire::KINDS.iter().zip(SERVED).map(describe).collect()
}

fn wrong(field: &'static str, why: impl Into<String>) -> Failure {
    ControlError::Field { field, why: why.into() }.into()
}

/// A field that every object of its kind has.
fn needed<T: Clone>(field: &'static str, value: Option<&T>) -> Result<T> {
    value.cloned().ok_or_else(|| wrong(field, "it is required"))
}

/// A field with a span of time.
fn seconds(field: &'static str, text: Option<&str>) -> Result<Option<u32>> {
    let read = |text| {
        waifud_model::time::seconds_in(text).ok_or_else(|| wrong(field, "give a time with its unit, such as 90s or 5m"))
    };
    text.map(read).transpose()
}
