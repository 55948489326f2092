//! `ETag`, `If-Match` and `If-None-Match`: they prevent lost updates, and save clients from reading unchanged data
//! again.
//!
//! ```text
//!   one VM                      "3-ec2…-5f…"     its generation, its id, and the digest of the answer
//!   one node, template, peer    "r5f…-81…"       the digest of its desired state, and that of the answer
//!   cloud-init, and changes     "3-ec2…", "r5f…" without the digest of the answer
//!   everything else                 W/"5f…"      the digest of the answer
//! ```
//!
//! `If-None-Match` compares the whole tag, so a client that polls an object also sees its observed state change.
//! `If-Match` ignores the digest of the answer. Otherwise every observation between reading and writing would refuse a
//! change.

use crate::problem::Failure;
use axum::{
    body::{Body, to_bytes},
    extract::{FromRequestParts, Request},
    middleware::Next,
    response::{IntoResponse, Response},
};
use http::{Extensions, HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header, request::Parts};
use serde::Serialize;
use std::{fmt, time::Duration};
use waifud_consensus::Handle;
use waifud_control::error::ControlError;
use waifud_model::{
    digest::Blake3,
    ids::{Generation, VmId},
};

/// How long a change waits until the replica has applied all acknowledged writes.
pub(crate) const CATCH_UP: Duration = Duration::from_secs(1);

/// The tags of a header. `None` if the header is absent or `*`.
///
/// `W/` is ignored, also in `If-Match`, for which RFC 9110 demands a strong comparison. That is for changes of bytes,
/// and here the state of an object is compared. A proxy that compresses answers makes their tags weak, and clients
/// behind it must still be able to make conditional changes.
fn tags(headers: &HeaderMap, name: HeaderName) -> Result<Option<Vec<String>>, Malformed> {
    let lines = headers.get_all(name).into_iter().map(|line| line.to_str().map_err(|_| Malformed));
    let lines = lines.collect::<Result<Vec<_>, _>>()?;
    match lines.join(",").trim() {
        "*" => Ok(None),
        _ if lines.is_empty() => Ok(None),
        list => parse(list).map(Some).ok_or(Malformed),
    }
}

/// The header is no list of entity tags.
#[derive(Debug)]
struct Malformed;

/// The texts in a list of entity tags (RFC 9110, 5.6.1 and 8.8.3).
fn parse(list: &str) -> Option<Vec<String>> {
    let mut tags = Vec::new();
    let mut rest = list.trim_start_matches([',', ' ', '\t']);
    while !rest.is_empty() {
        let quoted = rest.trim_prefix("W/").strip_prefix('"')?;
        let (tag, after) = quoted.split_once('"')?;
        tags.push(tag.to_owned());
        let after = after.trim_start();
        if !after.is_empty() && !after.starts_with(',') {
            return None;
        }
        rest = after.trim_start_matches([',', ' ', '\t']);
    }
    Some(tags).filter(|tags| !tags.is_empty())
}

pub(crate) fn if_match(headers: &HeaderMap) -> Result<Option<Vec<String>>, Failure> {
    tags(headers, header::IF_MATCH).map_err(|Malformed| Failure::Header {
        name: "If-Match",
        why: "it must be ETags as answers contain them, with their quotes, or *".to_owned(),
    })
}

/// The part of a tag that represents the desired state.
pub(crate) fn desired(tag: &str) -> &str {
    tag.split_once('-').map_or(tag, |(desired, _)| desired)
}

/// What the tags of a VM begin with. The id keeps them from matching a later VM with its name.
pub(crate) fn of_vm(id: VmId, generation: Generation) -> String {
    format!("{generation}-{}", id.get().simple())
}

pub(crate) fn vm_in(tag: &str) -> Option<VmId> {
    tag.split('-').nth(1)?.parse().ok()
}

/// The VMs whose tags `If-Match` has. Empty if a tag fits any VM.
pub(crate) fn vms_in_if_match(headers: &HeaderMap) -> Result<Vec<VmId>, Failure> {
    Ok(if_match(headers)?.iter().flatten().map(|tag| vm_in(tag)).collect::<Option<_>>().unwrap_or_default())
}

/// The generation in `If-Match`. `None` if the header is absent or `*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct IfMatch(pub(crate) Option<Generation>);

/// A short digest of the desired state of an object that has no generation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Revision(String);

impl Revision {
    /// Computes the revision of the desired state. `wanted` must not contain observations.
    pub(crate) fn of(wanted: &impl Serialize) -> Result<Self, Failure> {
        let json = serde_json::to_vec(wanted).map_err(|_| ControlError::Internal("a revision cannot be written"))?;
        // The letter distinguishes it from a generation.
        Ok(Self(format!("r{}", short(&json))))
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn short(bytes: &[u8]) -> String {
    Blake3::of(bytes).to_string().chars().take(16).collect()
}

/// The revisions in `If-Match`, for objects without generations. `None` if the header is absent or `*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IfRevision(Option<Vec<Revision>>);

impl IfRevision {
    /// For a change without `If-Match`.
    pub(crate) const ANY: Self = Self(None);
}

impl<S: Sync> FromRequestParts<S> for IfRevision {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let tags = if_match(&parts.headers)?;
        Ok(Self(tags.map(|tags| tags.iter().map(|tag| Revision(desired(tag).to_owned())).collect())))
    }
}

impl IfRevision {
    /// Waits until the replica has applied every acknowledged change. Call this before reading the object to compare.
    pub(crate) async fn settle(&self, consensus: &Handle) -> Result<(), Failure> {
        if self.0.is_none() {
            return Ok(());
        }
        Ok(consensus.linearize(CATCH_UP).await.map(drop).map_err(ControlError::Linearize)?)
    }

    /// Refuses the request if the object has changed since the client read it.
    pub(crate) fn check(&self, now: &Revision) -> Result<(), Failure> {
        match &self.0 {
            Some(seen) if !seen.contains(now) => {
                let seen: Vec<&str> = seen.iter().map(|revision| revision.0.as_str()).collect();
                Err(Failure::Changed { seen: seen.join(", ").chars().take(80).collect(), now: now.to_string() })
            }
            _ => Ok(()),
        }
    }
}

/// Adds the `ETag` of a generation or a revision to an answer that shows no observations, or to that of a change.
pub(crate) fn tag(headers: &mut HeaderMap, of: impl fmt::Display) {
    put(headers, format!("\"{of}\""));
}

/// Adds the `ETag` of a whole answer. For callers that compute the tag once for many answers.
pub(crate) fn tag_whole(headers: &mut HeaderMap, of: &Whole) {
    put(headers, of.0.clone());
}

/// The generation or revision of the object in an answer. [`layer`] completes it to an `ETag`.
#[derive(Debug, Clone)]
struct Shown(String);

/// Makes [`layer`] add an `ETag` that covers the object's desired state and everything else in the answer.
pub(crate) fn tag_shown(extensions: &mut Extensions, of: impl fmt::Display) {
    extensions.insert(Shown(of.to_string()));
}

/// The digest of an answer.
#[derive(Debug, Clone)]
pub(crate) struct Whole(String);

impl Whole {
    pub(crate) fn of(json: &[u8]) -> Self {
        Self(format!("W/\"{}\"", short(json)))
    }
}

fn put(headers: &mut HeaderMap, tag: String) {
    if let Ok(value) = HeaderValue::try_from(tag) {
        headers.insert(header::ETAG, value);
    }
}

/// The layer around JSON routes. It adds an `ETag` to every answer to a read, and answers 304 if the client already
/// has it.
pub(crate) async fn layer(request: Request, next: Next) -> Response {
    let known = known(request.headers());
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let response = next.run(request).await;
    let json = |kind: &HeaderValue| kind.to_str().is_ok_and(|kind| kind.ends_with("json"));
    if !reads || response.status() != StatusCode::OK || !response.headers().get(header::CONTENT_TYPE).is_some_and(json)
    {
        return response;
    }
    let (mut parts, mut body) = response.into_parts();
    if !parts.headers.contains_key(header::ETAG) {
        // These answers are already in memory, so they need no size limit.
        let Ok(bytes) = to_bytes(body, usize::MAX).await else {
            return Failure::from(ControlError::Internal("an answer is incomplete")).into_response();
        };
        match parts.extensions.remove::<Shown>() {
            Some(Shown(desired)) => put(&mut parts.headers, format!("\"{desired}-{}\"", short(&bytes))),
            None => tag_whole(&mut parts.headers, &Whole::of(&bytes)),
        }
        body = Body::from(bytes);
    }
    parts.headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("private, no-cache"));
    if parts.headers.get(header::ETAG).is_some_and(|tag| known.covers(tag)) {
        parts.status = StatusCode::NOT_MODIFIED;
        parts.headers.remove(header::CONTENT_TYPE);
        parts.headers.remove(header::CONTENT_LENGTH);
        body = Body::empty();
    }
    Response::from_parts(parts, body)
}

/// The answers that a client already has, from `If-None-Match`.
#[derive(Debug, PartialEq)]
enum Known {
    Any,
    Listed(Vec<String>),
}

fn known(headers: &HeaderMap) -> Known {
    match tags(headers, header::IF_NONE_MATCH) {
        Ok(None) if headers.contains_key(header::IF_NONE_MATCH) => Known::Any,
        Ok(tags) => Known::Listed(tags.unwrap_or_default()),
        // The client gets the whole answer, as without the header.
        Err(Malformed) => Known::Listed(Vec::new()),
    }
}

impl Known {
    /// True if the client has the answer with this tag. Weak and strong tags are equal here (RFC 9110, 13.1.2).
    fn covers(&self, tag: &HeaderValue) -> bool {
        let tag = tag.to_str().ok().and_then(parse);
        match self {
            Self::Any => true,
            Self::Listed(known) => tag.is_some_and(|tag| tag.iter().any(|tag| known.contains(tag))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: HeaderName, text: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_static(text))])
    }

    #[test]
    fn lists_and_weak_tags_are_parsed() {
        for (text, tags) in
            [(r#""3""#, vec!["3"]), (r#"W/"3-5f""#, vec!["3-5f"]), (r#""a,b" , W/"c",,"" "#, vec!["a,b", "c", ""])]
        {
            assert_eq!(if_match(&headers(header::IF_MATCH, text)).unwrap().unwrap(), tags, "{text}");
        }
        for all in [headers(header::IF_MATCH, " * "), HeaderMap::new()] {
            assert_eq!(if_match(&all).unwrap(), None);
        }
        for bad in ["3", "\"3", "w/\"3\"", "\"3\" \"4\"", "\"3\", *", "", ","] {
            assert!(if_match(&headers(header::IF_MATCH, bad)).is_err(), "{bad}");
        }
    }

    #[test]
    fn if_none_match_compares_weakly() {
        let covers = |known: &'static str, tag| {
            super::known(&headers(header::IF_NONE_MATCH, known)).covers(&HeaderValue::from_static(tag))
        };
        for (text, tag) in [("\"3\"", "\"3\""), ("\"1\", W/\"3\"", "\"3\""), ("\"a\"", "W/\"a\""), ("*", "\"3\"")] {
            assert!(covers(text, tag), "{text} {tag}");
        }
        for (text, tag) in [("\"3\"", "\"33\""), ("3", "\"3\""), ("", "\"3\""), ("\"3\"", "\"3-5f\"")] {
            assert!(!covers(text, tag), "{text} {tag}");
        }
        assert_eq!(super::known(&HeaderMap::new()), Known::Listed(Vec::new()));
    }
}
