//! The names of the headers with a special meaning in this API. They are in lower case, as HTTP/2 requires.

/// Request: a text of the client's choice (1 to 128 visible ASCII characters). For 24 hours, a repeated request with
/// the same key and body gets the first answer and has no further effect. The same key with another body is refused
/// with [`KeyReused`](crate::problem::ProblemCode::KeyReused).
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// Answer to a write: its index in the log. If a client sends it with later requests, the node answers from a state
/// that has applied at least this index, and waits for that at most one second. So clients can read their own writes
/// on any node.
pub const INDEX: &str = "waifu-index";

/// Answer: how many milliseconds ago the answering node last knew that it was up to date with a quorum.
pub const AGE: &str = "waifu-age";

/// Answer: the log index the answering node had applied.
pub const APPLIED: &str = "waifu-applied";

/// Answer: present if the data may be out of date. The value is the reason: `no_quorum` or `lagging`.
pub const STALE: &str = "waifu-stale";

/// Answer: a warning about a request that succeeded, as a sentence.
pub const WARNING: &str = "waifu-warning";

/// Answer: the value of `after` for the next page of a list. Absent on the last page.
pub const NEXT: &str = "waifu-next";

/// Answer: the nodes whose part of a list is missing because they did not answer, separated by commas.
pub const SILENT: &str = "waifu-silent";

/// Answer: the name of the node that answered.
pub const NODE: &str = "waifu-node";

/// Answer over HTTPS: the CAs that clients should trust, as base64 of their certificates (DER), separated by commas. The
/// first one has signed the node's certificate, and a second one will replace it.
pub const CAS: &str = "waifu-cas";

/// Request: `local` (the default) or `linearizable`. A linearizable answer includes every write that was acknowledged
/// before the request began.
pub const CONSISTENCY: &str = "waifu-consistency";

/// Request: `true` stores the user-data and network-config of a VM even if they fail the checks. The errors become
/// warnings.
pub const UNCHECKED: &str = "waifu-unchecked";

/// Request: the id of the VM that the request is meant for. If the name in its path belongs to another VM, it is refused
/// with [`Stale`](crate::problem::ProblemCode::Stale).
pub const VM_ID: &str = "waifu-vm-id";

/// Response to a dry run that places a VM. The next dry run counts that VM if it has this header with the same value.
pub const PLANNED: &str = "waifu-planned";

/// Upload of an image: the name of its file, which may show the system in it.
pub const FILE_NAME: &str = "waifu-file-name";

/// Request and answer: identifies a request in answers, problems and logs.
pub const REQUEST_ID: &str = "x-request-id";

/// Answer: identifies the answer. For a VM and for the cluster's cloud-init defaults, it begins with the generation:
/// `"3"`, or `"3-…"` if more follows.
pub const ETAG: &str = "etag";

/// Request: refuse with [`Stale`](crate::problem::ProblemCode::Stale) unless the object is at the generation of this
/// `ETag`.
pub const IF_MATCH: &str = "if-match";

/// Request for the event stream: the id of the last event received.
pub const LAST_EVENT_ID: &str = "last-event-id";

/// The media type of a problem (RFC 9457).
pub const PROBLEM_JSON: &str = "application/problem+json";

pub const EVENT_STREAM: &str = "text/event-stream";

pub const OCTET_STREAM: &str = "application/octet-stream";
