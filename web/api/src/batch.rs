//! Many requests about VMs and forwards in one. Each part is checked and answered as if it had been sent alone.

use crate::{headers, paths};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::time::Duration;
use utoipa::ToSchema;

pub const PARTS_MAX: usize = 1000;

/// After this time a node begins no further part, so that clients can tell a busy node from one that hangs.
pub const BEGUN_WITHIN: Duration = Duration::from_secs(2);

/// The headers that a part may have. None of them names a caller or a node.
pub const HEADERS: [&str; 5] =
    ["content-type", headers::IDEMPOTENCY_KEY, headers::IF_MATCH, headers::UNCHECKED, headers::VM_ID];

/// The routes that a part may have. Each answers soon, with at most one object in JSON.
const ROUTES: [(&str, &[&str]); 8] = [
    (paths::VMS, &["POST"]),
    (paths::VM, &["GET", "PATCH", "DELETE"]),
    (paths::VM_START, &["POST"]),
    (paths::VM_STOP, &["POST"]),
    (paths::VM_REPLICA, &["PUT", "DELETE"]),
    (paths::VM_CLOUD_INIT, &["GET", "PUT"]),
    (paths::NET_FORWARDS, &["POST"]),
    (paths::NET_FORWARD, &["DELETE"]),
];

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Batch {
    #[schema(max_items = 1000)]
    pub parts: Vec<BatchPart>,
}

/// One request of a batch.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchPart {
    pub method: String,
    /// The path with its query, such as `/api/v1/vms?dry_run=true`.
    pub path: String,
    /// Any of `Content-Type`, `Idempotency-Key`, `If-Match`, `Waifu-Unchecked` and `Waifu-Vm-Id`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    // Unparsed, because a repeated request must have the same bytes, whether it is sent alone or in a batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub body: Option<Box<RawValue>>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BatchAnswer {
    /// The answers to the first parts, at least one, in their order. The other parts were not begun.
    pub parts: Vec<BatchPartAnswer>,
}

/// The answer to one request of a batch.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BatchPartAnswer {
    pub status: u16,
    /// The values of each header, by its name in lower case.
    pub headers: BTreeMap<String, Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Object>)]
    pub body: Option<Box<RawValue>>,
}

/// Whether a request can be a part of a batch. `path` may have a query.
pub fn takes(method: &str, path: &str) -> bool {
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    let is_name =
        |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-.".contains(&b));
    let fits = |route: &str| match route.split_once('{') {
        None => path == route,
        Some((before, rest)) => {
            let after = rest.split_once('}').map_or("", |(_, after)| after);
            path.strip_circumfix(before, after).is_some_and(is_name)
        }
    };
    ROUTES.iter().any(|(route, methods)| methods.contains(&method) && fits(route))
}
