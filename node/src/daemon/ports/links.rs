//! Carries the moves of VMs over QUIC.

use crate::{
    daemon::Arrivals,
    hypervisor::Line,
    jobs::{Link, Links},
};
use async_trait::async_trait;
use std::io;
use waifud_gossip::peers::{BulkConnection, PeerStream, Peers, Protocol, Service};
use waifud_model::ids::NodeId;

#[derive(Debug)]
pub(crate) struct PeerLinks(pub(crate) Peers);

fn line(PeerStream { send, recv }: PeerStream) -> Box<dyn Line> {
    Box::new(tokio::io::join(recv, send))
}

#[async_trait]
impl Links for PeerLinks {
    async fn connect(&self, to: NodeId) -> io::Result<Box<dyn Link>> {
        Ok(Box::new(self.0.connect_bulk(to).await.map_err(io::Error::other)?))
    }
}

#[async_trait]
impl Link for BulkConnection {
    async fn open(&self) -> io::Result<Box<dyn Line>> {
        Self::open(self, Protocol::Migration).await.map(line).map_err(io::Error::other)
    }
}

#[async_trait]
impl Service for Arrivals {
    async fn serve(&self, from: NodeId, stream: PeerStream) {
        Self::serve(self, from, line(stream)).await;
    }
}
