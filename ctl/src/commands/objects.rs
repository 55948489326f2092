//! Reads and changes single objects, for the commands that have one kind as their subject.

use crate::{context::Context, exit::Failure, wait};
use serde_json::{Value, json};
use waifud_api::{
    client::ClientError,
    object::{Fields, Kind, ObjectBatch, ObjectChange, ObjectQuery},
};

pub(super) async fn list<K: Kind>(context: &Context) -> Result<Vec<K>, Failure> {
    let objects = context.value(context.client.objects(K::INFO.kind).await?);
    let specs = objects.into_iter().map(|object| serde_json::from_value(object.spec.0.into()));
    specs.collect::<Result<_, _>>().map_err(|error| Failure::Io { what: "the answer", source: error.into() })
}

pub(super) fn fields(object: &impl Kind) -> Fields {
    if let Value::Object(fields) = json!(object) { fields } else { Fields::new() }
}

/// Sends the change of one object, and fails if it is refused.
pub(super) async fn send(
    context: &Context,
    kind: &str,
    batch: &ObjectBatch,
    query: ObjectQuery,
) -> Result<ObjectChange, Failure> {
    let answer = wait::accepted(context.client.change_objects(kind, batch, query)).await?;
    let mut change = context.value(answer).changes.pop().unwrap_or_default();
    let Some(problem) = change.problem.take() else { return Ok(change) };
    change.notes.iter().for_each(|line| context.hint(line));
    Err(ClientError::Problem(Box::new(problem)).into())
}
