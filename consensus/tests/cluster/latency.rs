//! Simulates connections with long round trips, and peers with slow disks.

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use waifud_consensus::{RpcKind, Transport, TransportError};
use waifud_model::ids::NodeId;

/// Heartbeats are smaller than this; messages with a command are larger.
const HEARTBEAT_MAX: usize = 100;

/// The additional time for each message to or from a node, and for each write to its disk.
#[derive(Debug, Clone, Default)]
pub(crate) struct Latencies(Arc<Mutex<BTreeMap<NodeId, Duration>>>, Arc<Mutex<BTreeMap<NodeId, Duration>>>);

impl Latencies {
    pub(crate) fn set(&self, node: NodeId, way: Duration) {
        self.0.lock().insert(node, way);
    }

    pub(crate) fn slow_down_disk(&self, node: NodeId, write: Duration) {
        self.1.lock().insert(node, write);
    }

    /// Adds the delays to the connection `line` of node `from`. Later changes of the delays apply too.
    pub(crate) fn add_latency<T: Transport>(&self, from: NodeId, line: T) -> Arc<Delayed<T>> {
        Arc::new(Delayed { from, line, latencies: self.clone() })
    }
}

#[derive(Debug)]
pub(crate) struct Delayed<T> {
    from: NodeId,
    line: T,
    latencies: Latencies,
}

impl<T> Delayed<T> {
    async fn travel(&self, to: NodeId) {
        let way: Duration = {
            let latencies = self.latencies.0.lock();
            [self.from, to].iter().filter_map(|node| latencies.get(node)).sum()
        };
        if !way.is_zero() {
            sleep(way).await;
        }
    }
}

#[async_trait]
impl<T: Transport> Transport for Delayed<T> {
    async fn call(&self, to: NodeId, kind: RpcKind, body: Bytes, within: Duration) -> Result<Bytes, TransportError> {
        let call = async {
            self.travel(to).await;
            let writes = kind == RpcKind::AppendEntries && body.len() > HEARTBEAT_MAX;
            let answer = self.line.call(to, kind, body, within).await;
            let disk = self.latencies.1.lock().get(&to).copied().filter(|_| writes);
            if let Some(disk) = disk {
                sleep(disk).await;
            }
            self.travel(to).await;
            answer
        };
        timeout(within, call).await.unwrap_or(Err(TransportError::Timeout { node: to, after: within }))
    }

    async fn send_snapshot(&self, to: NodeId, header: Bytes, file: PathBuf) -> Result<Bytes, TransportError> {
        self.travel(to).await;
        let answer = self.line.send_snapshot(to, header, file).await;
        self.travel(to).await;
        answer
    }
}
