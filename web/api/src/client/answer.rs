//! The answer of a call: the value and its freshness, or a problem.

use super::{ClientError, Endpoint, error::plain, newer};
use crate::{
    headers,
    problem::{Problem, ProblemCode},
};
use reqwest::{Response, header::HeaderMap};
use serde::de::DeserializeOwned;
use std::time::Duration;
use waifud_model::ids::Generation;

/// The largest problem document accepted. Real ones are at most a page long.
const PROBLEM_MAX: usize = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer<T> {
    pub value: T,
    pub freshness: Freshness,
}

impl<T> Answer<T> {
    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> Answer<U> {
        Answer { value: f(self.value), freshness: self.freshness }
    }
}

/// What the answering node reports about its state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Freshness {
    /// The node that answered.
    pub node: Option<String>,
    /// How long ago the node last knew that it was up to date.
    pub age: Option<Duration>,
    /// The log index that the node had applied.
    pub applied: Option<u64>,
    /// The log index of the write, if the request was one.
    pub index: Option<u64>,
    /// Why the data may be out of date, as a code. `None` if it is up to date.
    pub stale: Option<String>,
    /// The generation of the answer's object: a VM, or the cluster's cloud-init defaults.
    pub generation: Option<Generation>,
    /// The id of the request in the node's log.
    pub request_id: Option<String>,
    pub warnings: Vec<String>,
}

impl Freshness {
    pub(super) fn of(map: &HeaderMap) -> Self {
        let text = |name: &str| map.get(name).and_then(|value| value.to_str().ok());
        let warnings = map.get_all(headers::WARNING).into_iter();
        let number = |name: &str| text(name).and_then(|value| value.parse::<u64>().ok());
        Self {
            node: text(headers::NODE).map(str::to_owned),
            age: number(headers::AGE).map(Duration::from_millis),
            applied: number(headers::APPLIED),
            index: number(headers::INDEX),
            stale: text(headers::STALE).map(str::to_owned),
            generation: text(headers::ETAG).and_then(generation),
            request_id: text(headers::REQUEST_ID).map(str::to_owned),
            warnings: warnings.filter_map(|value| value.to_str().ok()).map(str::to_owned).collect(),
        }
    }
}

/// The generation at the beginning of an `ETag`. Weak tags are digests.
fn generation(tag: &str) -> Option<Generation> {
    let tag = tag.strip_circumfix('"', '"')?;
    tag.split('-').next()?.parse().ok().map(Generation)
}

pub(super) async fn json<T: DeserializeOwned>(
    endpoint: &Endpoint,
    response: Response,
) -> Result<Answer<T>, ClientError> {
    let mut freshness = Freshness::of(response.headers());
    let fault = |what: String| ClientError::Protocol { endpoint: endpoint.clone(), what };
    let path = response.url().path().to_owned();
    let body = response.bytes().await.map_err(|e| fault(format!("the answer is incomplete: {}", plain(&e))))?;
    let read = newer::read(&body).map_err(|e| fault(format!("its answer to {path} could not be parsed: {e}")));
    let (value, warnings) = read?;
    freshness.warnings.extend(warnings);
    Ok(Answer { value, freshness })
}

/// Reads an unsuccessful answer. Anything that is not a problem document is turned into one, so that callers only have
/// one kind of error.
pub(super) async fn problem(mut response: Response) -> Problem {
    let status = response.status();
    let mut body = Vec::new();
    while let Ok(Some(chunk)) = response.chunk().await {
        body.extend_from_slice(&chunk);
        if body.len() > PROBLEM_MAX {
            break;
        }
    }
    serde_json::from_slice(&body).unwrap_or_else(|_| {
        let text: String = String::from_utf8_lossy(&body).chars().filter(|c| !c.is_control()).take(200).collect();
        let detail =
            if text.is_empty() { format!("the answer is {status}") } else { format!("the answer is {status}: {text}") };
        Problem { status: status.as_u16(), ..Problem::new(ProblemCode::Other, detail) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etag_begins_with_the_generation() {
        for (tag, number) in [("\"3\"", Some(3)), ("\"3-5f0c\"", Some(3)), ("W/\"12\"", None), ("\"r5f-12\"", None)] {
            assert_eq!(generation(tag), number.map(Generation), "{tag}");
        }
    }
}
