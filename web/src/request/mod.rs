//! What requests have in common: their paths, headers and bodies, the layers around them, and their way to other nodes.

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
