//! The reference for durable writes: an etcd cluster with default settings on the hosts of a lab, with its data on the same disk.

use super::{
    gap::{self, Gap},
    grpc::{Connection, Puts},
    http,
    idle::{self, Usage},
    load::{self, Measured},
    scale::Scale,
};
use anyhow::{Context, Result};
use std::{fs, path::PathBuf, time::Duration};
use waifud_tests::{
    cluster::wait,
    lab::{Lab, Process},
};

/// A directory that each host has for itself.
const DIR: &str = "/var/lib/waifud/etcd";
/// The file name of etcd's socket in its working directory. etcd derives it from the URL `unix://127.0.0.1:2379`.
const SOCKET: &str = "127.0.0.1:2379";
/// The maximum number of connections to a node. More clients share them, like in etcd's own load generator.
const CONNECTIONS: usize = 16;

/// The running etcd processes, killed when dropped.
pub(super) struct Etcd<'a> {
    lab: &'a Lab,
    nodes: Vec<Process>,
}

impl<'a> Etcd<'a> {
    pub(super) async fn start(lab: &'a Lab) -> Result<Self> {
        let mut etcd = Self { lab, nodes: Vec::new() };
        for index in 1..=lab.hosts().len() {
            let process = etcd.spawn(index)?;
            etcd.nodes.push(process);
        }
        etcd.ready().await?;
        Ok(etcd)
    }

    fn spawn(&self, index: usize) -> Result<Process> {
        let host = self.lab.host(index);
        fs::create_dir_all(host.path(DIR))?;
        let peer = |host: &waifud_tests::lab::Host| format!("http://{}:2380", host.address());
        let members: Vec<_> = self.lab.hosts().iter().map(|host| format!("{}={}", host.name(), peer(host))).collect();
        let command = format!(
            // A killed etcd leaves its socket behind, and a new one cannot bind to it.
            "cd {DIR} && rm -f {SOCKET} && exec etcd --name {} --data-dir data \
             --listen-client-urls unix://{SOCKET} --advertise-client-urls unix://{SOCKET} \
             --listen-peer-urls {peer} --initial-advertise-peer-urls {peer} --initial-cluster {}",
            host.name(),
            members.join(","),
            peer = peer(host),
        );
        host.spawn("sh", ["-c", &command]).context("etcd does not run: is etcd-server installed?")
    }

    async fn ready(&self) -> Result<()> {
        for index in 1..=self.nodes.len() {
            wait("etcd to take writes", async || {
                Connection::open(&self.socket(index)).await.ok()?.put(b"ready", b"").await.ok()
            })
            .await
            .with_context(|| self.nodes[index - 1].log())?;
        }
        Ok(())
    }

    fn socket(&self, index: usize) -> PathBuf {
        self.lab.host(index).path(DIR).join(SOCKET)
    }

    /// A connection to a node that does not lead.
    pub(super) async fn follower(&self) -> Result<Connection> {
        let follower = 1 + self.leader().await? % self.nodes.len();
        Connection::open(&self.socket(follower)).await
    }

    async fn leader(&self) -> Result<usize> {
        wait("etcd's leader", async || {
            for index in 1..=self.nodes.len() {
                let Ok(text) = http::metrics(&self.socket(index)).await else { continue };
                if http::metric(&text, "etcd_server_is_leader") == Some(1.0) {
                    return Some(index);
                }
            }
            None
        })
        .await
    }

    /// The number of syncs of all nodes' write-ahead logs until now.
    async fn syncs(&self) -> Result<f64> {
        let mut sum = 0.0;
        for index in 1..=self.nodes.len() {
            let text = http::metrics(&self.socket(index)).await?;
            sum +=
                http::metric(&text, "etcd_disk_wal_fsync_duration_seconds_count").context("etcd has no sync metric")?;
        }
        Ok(sum)
    }

    /// Measures writes by this many clients, spread over the nodes; a single client uses the leader. Also returns the number of
    /// syncs for each write and node.
    pub(super) async fn load(&self, clients: usize, scale: &Scale) -> Result<(Measured, f64)> {
        let nodes = self.nodes.len();
        let leader = self.leader().await?;
        let mut connections = Vec::new();
        for client in 0..clients.min(nodes * CONNECTIONS) {
            let node = if clients == 1 { leader } else { 1 + client % nodes };
            connections.push(Connection::open(&self.socket(node)).await?);
        }
        let writers = (0..clients).map(|c| Puts::new(connections[c % connections.len()].clone(), c)).collect();
        let before = self.syncs().await?;
        let measured = load::drive(writers, scale.pace).await?;
        let syncs = self.syncs().await? - before;
        let each = syncs / nodes as f64 / measured.written();
        Ok((measured, each))
    }

    /// Kills or terminates the leader, measures the gap, and restarts the node.
    pub(super) async fn lose_leader(&mut self, kill: bool) -> Result<Gap> {
        let leader = self.leader().await?;
        let socket = self.socket(if leader == 1 { 2 } else { 1 });
        let probe = move || {
            let socket = socket.clone();
            async move { Connection::open(&socket).await?.put(b"probe", b"").await }
        };
        let process = &mut self.nodes[leader - 1];
        let gap = gap::around(probe, || {
            if kill { process.kill9() } else { process.terminate(Duration::from_secs(20)).map(drop) }
        })
        .await?;
        self.nodes[leader - 1] = self.spawn(leader)?;
        self.ready().await?;
        Ok(gap)
    }

    pub(super) async fn idle(&self, scale: &Scale) -> Result<Usage> {
        idle::measure(&self.nodes.iter().map(Process::pid).collect::<Vec<_>>(), scale).await
    }

    /// Stops all nodes and removes their data.
    pub(super) fn end(self) -> Result<()> {
        drop(self.nodes);
        for host in self.lab.hosts() {
            fs::remove_dir_all(host.path(DIR))?;
        }
        Ok(())
    }
}
