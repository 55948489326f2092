//! HTTP between nodes: forwards requests over a peer stream to the node that must answer them, where the same router serves them.
//!
//! In: a request and its caller ([`Forwarder`]); streams of peers. Out: the answer, whose body is still being streamed. HTTP/1.1 runs on
//! the bare stream (RFC 9112), so upgrades and bodies of any length work. The receiver trusts a member's statement about the caller: that
//! member has authenticated the caller, and every node could do everything by itself anyway.

use async_trait::async_trait;
use axum::{Router, body::Body};
use http::{HeaderName, HeaderValue, Request, Response};
use hyper_util::{rt::TokioIo, service::TowerToHyperService};
use std::{
    io,
    net::{IpAddr, SocketAddr},
};
use tower::ServiceExt as _;
use waifud_control::ports::{FindError, Finder};
use waifud_gossip::peers::{PeerStream, Peers, Protocol, RequestSender, Service};
use waifud_model::{command::Actor, ids::NodeId};
use waifud_web::{
    caller::Caller,
    forwarder::{ForwardError, Forwarder},
};

const PEER_PORT: u16 = 7443;
/// Maximum number of addresses to try for one host name, because each may take seconds.
const ADDRESSES_MAX: usize = 2;
/// The header that counts how often a request was forwarded. A node forwards to the owner in its own replica, so two replicas that disagree
/// could forward a request in an endless loop.
const HOPS: HeaderName = HeaderName::from_static("waifu-hops");
/// One hop to the owner, and another one if the owner has just changed.
const HOPS_MAX: u8 = 2;

#[derive(Debug, Clone)]
pub(crate) struct PeerForwarder {
    peers: Peers,
}

impl PeerForwarder {
    pub(crate) fn new(peers: Peers) -> Self {
        Self { peers }
    }

    async fn exchange(
        &self,
        to: NodeId,
        request: Request<Body>,
    ) -> Result<Response<Body>, Box<dyn std::error::Error + Send + Sync>> {
        let PeerStream { send, recv } = self.peers.open(to, Protocol::Api).await?;
        // If the caller gives up, lost parts of the request may still arrive, but it must not be carried out then.
        let sender = RequestSender::on(send);
        let answered = sender.answered();
        let io = TokioIo::new(tokio::io::join(recv, sender));
        let (mut sender, connection) = hyper::client::conn::http1::handshake::<_, Body>(io).await?;
        // Drives the connection until both bodies are complete. Dropping the answer ends it.
        tokio::spawn(async move {
            if let Err(error) = connection.with_upgrades().await {
                tracing::debug!(%to, %error, "a forwarded request ended early");
            }
        });
        let answer = sender.send_request(request).await?;
        answered.set();
        Ok(answer.map(Body::new))
    }
}

#[async_trait]
impl Forwarder for PeerForwarder {
    async fn forward(
        &self,
        to: NodeId,
        caller: &Caller,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, ForwardError> {
        let failed = |source| ForwardError { to, source };
        let hops = hops(&request);
        if hops >= HOPS_MAX {
            return Err(failed(io::Error::other("the request was forwarded in a loop").into()));
        }
        let identity = HeaderValue::from_str(&caller.to_string()).map_err(|e| failed(e.into()))?;
        let headers = request.headers_mut();
        headers.insert(Caller::HEADER, identity);
        headers.insert(HOPS, HeaderValue::from(u16::from(hops) + 1));
        headers.insert(http::header::HOST, HeaderValue::from_static("waifud.internal"));
        self.exchange(to, request).await.map_err(failed)
    }
}

#[async_trait]
impl Finder for PeerForwarder {
    async fn find(&self, address: &str) -> Result<(NodeId, SocketAddr), FindError> {
        let with_port = if address.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6()) {
            format!("[{address}]:{PEER_PORT}")
        } else if address.parse::<SocketAddr>().is_ok() || address.contains(':') {
            address.to_owned()
        } else {
            format!("{address}:{PEER_PORT}")
        };
        let found: Vec<_> = tokio::net::lookup_host(&with_port)
            .await
            .map_err(|error| FindError(format!("{address:?} could not be resolved: {error}")))?
            .take(ADDRESSES_MAX)
            .collect();
        let mut last = format!("{address:?} has no address");
        for addr in found {
            match self.peers.connect_to(addr).await {
                Ok(node) => return Ok((node, addr)),
                Err(error) => last = error.to_string(),
            }
        }
        Err(FindError(last))
    }
}

fn hops<B>(request: &Request<B>) -> u8 {
    request.headers().get(HOPS).and_then(|v| v.to_str().ok()).and_then(|v| v.parse().ok()).unwrap_or(0)
}

/// Serves requests that other nodes forward.
#[derive(Debug)]
pub(crate) struct PeerHttp(pub Router);

#[async_trait]
impl Service for PeerHttp {
    async fn serve(&self, from: NodeId, PeerStream { send, recv }: PeerStream) {
        let router = self.0.clone();
        let service = tower::service_fn(move |request: Request<hyper::body::Incoming>| {
            let mut request = request.map(Body::new);
            if let Some(caller) = forwarded_caller(from, &mut request) {
                request.extensions_mut().insert(caller);
            }
            router.clone().oneshot(request)
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .serve_connection(TokioIo::new(tokio::io::join(recv, send)), TowerToHyperService::new(service))
            .with_upgrades();
        if let Err(error) = connection.await {
            tracing::debug!(%from, %error, "a peer's request ended early");
        }
    }
}

/// Removes the caller header from a request of `from`. Requests of users may come through any node, but a node can only act for itself.
fn forwarded_caller(from: NodeId, request: &mut Request<Body>) -> Option<Caller> {
    let caller: Caller = request.headers_mut().remove(Caller::HEADER)?.to_str().ok()?.parse().ok()?;
    match caller.actor {
        Actor::Node(claimed) if claimed != from => {
            tracing::warn!(%from, %claimed, "a node sent an HTTP request in the name of another node");
            None
        }
        _ => Some(caller),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_model::{scope::Scope, token::Role};

    #[test]
    fn caller_header_is_read_and_removed() {
        let from = NodeId::from_random(7);
        let actor = Actor::Local { node: NodeId::from_random(8), uid: 0 };
        let caller = Caller { actor, role: Role::Viewer, scope: Scope::default() };
        let mut request = request_of(&caller);
        assert_eq!(forwarded_caller(from, &mut request), Some(caller));
        assert!(request.headers().is_empty());
        assert_eq!(forwarded_caller(from, &mut request), None);
    }

    #[test]
    fn node_cannot_act_as_another_node() {
        let (from, other) = (NodeId::from_random(7), NodeId::from_random(8));
        let caller = |node| Caller { actor: Actor::Node(node), role: Role::Admin, scope: Scope::default() };
        assert_eq!(forwarded_caller(from, &mut request_of(&caller(from))), Some(caller(from)));
        assert_eq!(forwarded_caller(from, &mut request_of(&caller(other))), None);
    }

    fn request_of(caller: &Caller) -> Request<Body> {
        Request::builder().header(Caller::HEADER, caller.to_string()).body(Body::empty()).unwrap()
    }

    #[test]
    fn hops_are_counted() {
        let mut request = Request::new(());
        assert_eq!(hops(&request), 0);
        request.headers_mut().insert(HOPS, HeaderValue::from(2u16));
        assert_eq!(hops(&request), 2);
    }
}
