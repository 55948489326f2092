//! The HTTP server of the metadata service: answers a guest's requests with its own documents.
//!
//! ```text
//!   Listener ──> run ──> router ──> Limiter ──> Guests::by_address(the accepted socket's remote address)
//!                                   too many      │ none: 404 for everything
//!                                   asked: 429    └─ Documents ──> token? ──┬─> nocloud, ec2, openstack
//!                                                                     POST: └─> phone_home ──> Guests::cloud_init_done
//! ```
//!
//! The service identifies a guest by the remote address of the accepted socket. No header, host name or path can
//! change that. Requests create no state: IMDSv2 tokens are not stored, but are MACs over their owner and expiry
//! time.
//!
//! A VM that accepts only IMDSv2 gets only EC2's documents, and all of them require a token. NoCloud and OpenStack
//! have no tokens, so their documents could be read through a server in the guest that fetches URLs for others
//! (SSRF).

mod answer;
mod connections;
mod phone_home;
#[cfg(test)]
pub(crate) mod tests;
mod token;

use async_trait::async_trait;
use std::{net::Ipv4Addr, sync::Arc};
use waifud_cloudinit::Documents;

pub use answer::{Service, router};
pub use connections::run;
pub use token::Tokens;
pub use waifud_common::rate::Rate;

/// The usual limit for each guest. A booting cloud-init sends some 50 requests at once; an agent that polls sends one
/// every few seconds.
pub const GUEST_RATE: Rate = Rate { per_second: 100, burst: 400 };

/// The VMs that may use the service: those whose taps are on this node's bridge.
#[async_trait]
pub trait Guests: Send + Sync + 'static {
    /// The documents of the VM with this address; none if no VM of this node has it. Called for every request, so it
    /// should answer from memory; the deadline is two seconds. After an error the guest is asked to retry.
    async fn by_address(&self, address: Ipv4Addr) -> Result<Option<Arc<Documents>>, GuestsError>;

    /// Called for each request of a VM with this address: it shows that the VM runs and uses its address. Must not
    /// block.
    fn asked(&self, address: Ipv4Addr);

    /// Called when the guest of these documents reports that its cloud-init has finished, for their `instance`
    /// number. The guest may report this repeatedly. After an error it is asked to retry.
    async fn cloud_init_done(&self, documents: &Documents) -> Result<(), GuestsError>;
}

#[derive(Debug, thiserror::Error)]
#[error("the node could not read or record a guest's state")]
pub struct GuestsError(#[source] pub Box<dyn std::error::Error + Send + Sync>);
