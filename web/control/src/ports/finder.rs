//! The port through which a node connects to another one at an address that a person gives.
//!
//! The node that runs this API adds it to the router as an extension; nothing else in this crate needs it.

use async_trait::async_trait;
use std::{fmt, net::SocketAddr};
use waifud_model::ids::NodeId;

/// Looks for members of the cluster where a person says they are.
#[async_trait]
pub trait Finder: Send + Sync + fmt::Debug {
    /// Connects to whatever member is at `address` (an address or host name, with or without a port). Returns the member, and
    /// where it answered.
    async fn find(&self, address: &str) -> Result<(NodeId, SocketAddr), FindError>;
}

/// No member answers at the address. The text is a sentence for the person who gave it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct FindError(pub String);
