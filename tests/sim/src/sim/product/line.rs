//! The connections of a node to the others, for requests and for moves. They end when the network is cut.

use super::daemon::Network;
use async_trait::async_trait;
use axum::body::Body;
use http::{Request, Response};
use std::{io, time::Duration};
use tokio::{
    io::{copy_bidirectional, duplex},
    time::sleep,
};
use tokio_util::sync::{CancellationToken, DropGuard};
use waifud_model::ids::NodeId;
use waifud_node::daemon::{Link, Links};
use waifud_web::{
    Caller,
    forwarder::{ForwardError, Forwarder},
};

/// The bytes that a stream holds.
const WINDOW: usize = 64 << 10;

#[derive(Debug, Clone)]
pub(super) struct Line {
    pub(super) from: NodeId,
    pub(super) network: Network,
}

impl Line {
    async fn until_cut(&self, to: NodeId) {
        let fabric = &self.network.fabric;
        while fabric.reaches(self.from, to) && fabric.reaches(to, self.from) {
            sleep(Duration::from_secs(1)).await;
        }
    }
}

#[async_trait]
impl Forwarder for Line {
    async fn forward(
        &self,
        to: NodeId,
        caller: &Caller,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, ForwardError> {
        request.extensions_mut().insert(caller.clone());
        request.headers_mut().insert("waifu-hops", 1.into());
        let answer = tokio::select! {
            biased;
            () = self.until_cut(to) => None,
            answer = async { self.network.serve(to, request)?.await.ok() } => answer,
        };
        Ok(answer.ok_or_else(|| ForwardError { to, source: "the connection is lost".into() })?.map(Body::from))
    }
}

#[async_trait]
impl Links for Line {
    async fn connect(&self, to: NodeId) -> io::Result<Box<dyn Link>> {
        Ok(Box::new(Connection { line: self.clone(), to, open: CancellationToken::new().drop_guard() }))
    }
}

#[derive(Debug)]
struct Connection {
    line: Line,
    to: NodeId,
    open: DropGuard,
}

#[async_trait]
impl Link for Connection {
    async fn open(&self) -> io::Result<Box<dyn waifud_hypervisor::Line>> {
        let ((near, mut here), (mut there, far)) = (duplex(WINDOW), duplex(WINDOW));
        let (line, to, closed) = (self.line.clone(), self.to, self.open.token().clone());
        line.network.arrive(line.from, to, Box::new(far)).ok_or(io::ErrorKind::ConnectionRefused)?;
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = line.until_cut(to) => {}
                () = closed.cancelled() => {}
                _ = copy_bidirectional(&mut here, &mut there) => {}
            }
        });
        Ok(Box::new(near))
    }
}
