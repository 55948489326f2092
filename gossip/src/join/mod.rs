//! Joining a cluster: a machine with a token connects to any member and gets an identity.
//!
//! ```text
//!   joiner                                             member
//!     │── TLS, ALPN waifud-join/2: CA pinned, no client certificate ──>│
//!     │── token id, HMAC(key, session ‖ request), request ────────────>│ JoinHandler::token_key, check
//!     │                                                                │ JoinHandler::prepare: id and CA
//!     │                                                                │ sign
//!     │                                                                │ JoinHandler::admit: commit AddNode
//!     │<── HMAC(key, session ‖ welcome), welcome ──────────────────────│
//! ```
//!
//! Both sides prove for this TLS session that they know the token's key. Former members still have the CA's key and
//! could pose as a member, but without the token's key they learn nothing and cannot complete a join. The member
//! chooses the names in the certificate itself, and commits last, so that a join that fails earlier leaves nothing
//! behind. If only the answer is lost, the joining machine retries with the same key, at any member, and becomes the
//! same node.

mod handler;
mod pinned;
mod proof;
mod redeem;
mod token;
mod wire;

pub use handler::{Admission, Applicant, JoinHandler, JoinRefusal, Prepared};
pub use redeem::{AttemptError, JoinError, Joined, JoiningNode, redeem};
pub use token::{ADDRESSES_MAX, JoinToken, SECRET_LEN, TokenError, token_key};

pub(crate) use handler::serve;

#[cfg(test)]
mod tests;
