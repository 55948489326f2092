//! Carries the moves of VMs over QUIC.

use crate::{daemon::Arrivals, host::threads::PeerThread};
use async_trait::async_trait;
use std::io;
use tokio::sync::OnceCell;
use waifud_gossip::peers::{BulkConnection, PeerStream, Peers, Protocol, Service};
use waifud_hypervisor::Line;
use waifud_model::ids::NodeId;
use waifud_vms::moves::{Link, Links};

#[derive(Debug)]
pub(crate) struct PeerLinks {
    peers: Peers,
    /// A busy connection yields after every few packets. Among the workers, that would wake another one each time.
    thread: OnceCell<PeerThread>,
}

impl PeerLinks {
    pub(crate) fn new(peers: Peers) -> Self {
        Self { peers, thread: OnceCell::new() }
    }
}

fn line(PeerStream { send, recv }: PeerStream) -> Box<dyn Line> {
    Box::new(tokio::io::join(recv, send))
}

#[async_trait]
impl Links for PeerLinks {
    async fn connect(&self, to: NodeId) -> io::Result<Box<dyn Link>> {
        let thread = self.thread.get_or_try_init(async || PeerThread::start("waifud-bulk")).await?;
        let peers = self.peers.clone();
        let connection = thread.run(async move { peers.connect_bulk(to).await }).await.map_err(io::Error::other)?;
        Ok(Box::new(PeerLink(connection)))
    }
}

#[derive(Debug)]
struct PeerLink(BulkConnection);

#[async_trait]
impl Link for PeerLink {
    async fn open(&self) -> io::Result<Box<dyn Line>> {
        self.0.open(Protocol::Migration).await.map(line).map_err(io::Error::other)
    }
}

#[async_trait]
impl Service for Arrivals {
    async fn serve(&self, from: NodeId, stream: PeerStream) {
        Self::serve(self, from, line(stream)).await;
    }
}
