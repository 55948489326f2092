//! The port through which a request reaches another node.

use crate::caller::Caller;
use async_trait::async_trait;
use axum::body::Body;
use std::fmt;
use waifud_model::ids::NodeId;

/// Sends an HTTP request to the same router on another node.
#[async_trait]
pub trait Forwarder: Send + Sync + fmt::Debug {
    /// Sends `request` on behalf of `caller` and returns the answer, whose body is still streaming.
    ///
    /// The caller's identity is sent in [`Caller::HEADER`]. The other node accepts it because the stream is
    /// authenticated as a member's. There is no timeout: the caller of this function drops the future to give up. All
    /// headers are passed on unchanged, including the request's id.
    ///
    /// If the node cannot be reached, or disconnects before the head of the answer.
    async fn forward(
        &self,
        to: NodeId,
        caller: &Caller,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, ForwardError>;
}

#[derive(Debug, thiserror::Error)]
#[error("node {to} did not answer")]
pub struct ForwardError {
    pub to: NodeId,
    #[source]
    pub source: Box<dyn std::error::Error + Send + Sync>,
}
