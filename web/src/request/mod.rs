//! What requests have in common: their paths, headers and bodies, the layers around them, and their way to other nodes.
//!
//! The `ETag` of one object has two parts. The first represents the desired state: a VM's generation and id, or a digest of a
//! node's, template's or peer's record. The second is a digest of the whole answer, so that a client which polls with
//! `If-None-Match` also sees observations change. `If-Match` ignores the second part: otherwise each observation between
//! reading and writing would refuse a change. The answer to a change, and cloud-init documents, have only the first part.
//!
//! Names are reused, so commands contain ids. The node that turns a name into an id checks it against the one that the client
//! expects (`web/src/request/vm_ref.rs`), and `waifuctl` expects the first one that it has read. A write is refused only from a
//! state that the leader has confirmed (`web/src/request/refusal.rs`).
//!
//! `apply` compares the generation of a VM. For other objects, the accepting node compares the digest after it has caught up
//! with all acknowledged changes, and before it proposes. Two changes at the same moment can therefore both succeed, in the
//! log's order. `If-Match` also accepts weak tags, against RFC 9110: a proxy that compresses answers makes all tags weak, but
//! does not change a generation.

pub(crate) mod conditional;
pub(crate) mod extract;
pub(crate) mod field_errors;
pub(crate) mod forward;
pub(crate) mod freshness;
pub(crate) mod idempotency;
pub(crate) mod layers;
pub(crate) mod lookup;
pub(crate) mod merge_patch;
pub(crate) mod planned;
pub(crate) mod refusal;
pub(crate) mod unread_body;
pub(crate) mod upload;
pub(crate) mod vm_ref;
pub(crate) mod witness;
