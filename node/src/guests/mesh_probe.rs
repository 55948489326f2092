//! Checks whether the mesh carries packets from this node to every other one, up to the largest size.
//!
//! In: the running mesh, and which nodes are alive. Out: findings that name the port or setting to fix. Each node tests the outgoing
//! direction, so the reports of all nodes together cover both.
//!
//! The packets go to a UDP port on the other node's mesh address on which nothing listens. Its filter rejects them (`mesh_to_host` in
//! `net/firewall.rs`), or else its kernel does, and the rejection proves that the packet arrived. So this works with every release, and
//! needs no port or permission of its own. After the first six, Linux sends only one rejection a second, so few packets must be enough.

use super::mesh::Running;
use async_trait::async_trait;
use futures::future::join_all;
use std::{
    collections::BTreeSet,
    io::{self, ErrorKind},
    net::{Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};
use tokio::{net::UdpSocket, sync::watch, time::timeout};
use waifud_api::doctor::{Check, Finding, Verdict};
use waifud_consensus::Liveness;
use waifud_control::ports::Probe;
use waifud_mesh::PeerStatus;
use waifud_model::{name::NodeName, network};
use waifud_net::OwnNetwork;

/// Time limit for the largest packet, and then for all others together. Both fit within the limit of a probe.
const LARGEST_WITHIN: Duration = Duration::from_millis(800);
const OTHERS_WITHIN: Duration = Duration::from_millis(900);
/// Packets get lost occasionally, so each is sent again after this time.
const AGAIN: Duration = Duration::from_millis(250);
/// The size of the IPv4 and UDP headers.
const HEADERS: u16 = 28;
/// A packet size that passes if any does.
const SHORT: u16 = 100;
/// The step between the sizes that are tried when the largest is lost, and the smallest of them: even a VPN in a VPN allows more. WireGuard
/// pads to multiples of 16.
const STEP: u16 = 32;
const LEAST: u16 = 32 * STEP;
/// The smallest allowed value of `[network] mtu`.
const MTU_MIN: u16 = 576;
/// Tunnels are established within this time after a start.
const SETTLED: Duration = Duration::from_secs(30);
/// The port of the discard service (RFC 863), which nobody runs.
const DISCARD: u16 = 9;

#[derive(Debug)]
pub(crate) struct MeshProbe {
    own: OwnNetwork,
    running: watch::Receiver<Option<Running>>,
    liveness: watch::Receiver<Liveness>,
    began: Instant,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Way {
    /// The largest packets arrive.
    Open,
    /// Packets up to this size do.
    Narrow(u16),
    /// Packets up to this size arrive.
    Unanswered,
    /// The tunnel is up, but no test packet is rejected.
    Blocked(u16),
    /// The node has not published its key.
    Keyless,
}

impl MeshProbe {
    pub(crate) fn new(
        own: OwnNetwork,
        running: watch::Receiver<Option<Running>>,
        liveness: watch::Receiver<Liveness>,
    ) -> Self {
        Self { own, running, liveness, began: Instant::now() }
    }
}

#[async_trait]
impl Probe for MeshProbe {
    fn check(&self) -> Check {
        Check::Mesh
    }

    async fn findings(&self) -> Vec<Finding> {
        let Some(running) = self.running.borrow().clone() else {
            return vec![Finding::unknown(Check::Mesh, "the mesh is not up; waifud's log shows why")];
        };
        let Ok(before) = running.mesh.status().await else {
            return vec![Finding::unknown(Check::Mesh, "could not read the status of the mesh")];
        };
        let alive = self.liveness.borrow().alive.clone();
        let others = running.members.nodes.iter().filter(|node| node.id != self.own.node && alive.contains(&node.id));
        let ways = join_all(others.clone().map(|node| {
            let there = SocketAddr::from((network::gateway(node.subnet), DISCARD));
            passes(there, self.own.mtu)
        }));
        let answered = ways.await;
        let status = match running.mesh.status().await {
            Ok(status) => status,
            Err(error) => return vec![Finding::unknown(Check::Mesh, error.to_string())],
        };
        let ways = others.zip(answered).map(|(node, answered)| {
            let way = match node.mesh {
                None => Way::Keyless,
                Some(end) => {
                    let received = |status: &[PeerStatus]| {
                        status.iter().find(|peer| *peer.key.as_bytes() == end.key.0).map_or(0, |peer| peer.rx)
                    };
                    judge(answered, self.own.mtu, received(&status) > received(&before), end.port)
                }
            };
            (node.name.clone(), way)
        });
        let findings = report(&ways.collect::<Vec<_>>(), self.own.mtu);
        if self.began.elapsed() >= SETTLED {
            return findings;
        }
        // Tunnels to other nodes may not be established yet.
        let soft = |finding: Finding| match finding.verdict {
            Verdict::Wrong => {
                let seen = format!("{}, but waifud has just started here; ask again in a moment", finding.seen);
                Finding::unknown(Check::Mesh, seen)
            }
            _ => finding,
        };
        findings.into_iter().map(soft).collect()
    }
}

/// The largest packet that arrives at `there`, if any does.
async fn passes(there: SocketAddr, largest: u16) -> Option<u16> {
    if arrives(there, largest, LARGEST_WITHIN).await {
        return Some(largest);
    }
    // Largest first, because only the first few rejections are sent.
    let sizes = (LEAST..largest).filter(|size| size % STEP == 0).rev().chain([SHORT]);
    let tried = join_all(sizes.map(async |size| arrives(there, size, OTHERS_WITHIN).await.then_some(size))).await;
    tried.into_iter().flatten().max()
}

/// Whether the machine at `there` rejects a packet of `size` bytes, IP and UDP headers included.
async fn arrives(there: SocketAddr, size: u16, within: Duration) -> bool {
    match timeout(within, refused(there, size)).await {
        Ok(Ok(())) => true,
        Ok(Err(error)) => {
            tracing::debug!(%there, size, %error, "a test packet could not be sent");
            false
        }
        Err(_) => false,
    }
}

/// Sends the packet repeatedly until it is rejected.
async fn refused(there: SocketAddr, size: u16) -> io::Result<()> {
    // One socket for each size, because a rejection does not show which packet it is for.
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    socket.connect(there).await?;
    let packet = vec![0; usize::from(size.saturating_sub(HEADERS))];
    loop {
        let sent = socket.send(&packet).await.map(drop);
        let back = match sent {
            Ok(()) => timeout(AGAIN, socket.recv(&mut [0])).await,
            // The rejection of the previous packet.
            Err(error) => Ok(Err(error)),
        };
        match back {
            // Rejected by the kernel or by a filter. If the packet is too large for an interface, the error is a different one.
            Ok(Err(error)) if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::HostUnreachable) => {
                return Ok(());
            }
            Ok(Err(error)) => return Err(error),
            Ok(Ok(_)) | Err(_) => {}
        }
    }
}

fn judge(answered: Option<u16>, largest: u16, received: bool, port: u16) -> Way {
    match answered {
        Some(size) if size >= largest => Way::Open,
        Some(size) => Way::Narrow(size),
        None if received => Way::Unanswered,
        None => Way::Blocked(port),
    }
}

fn report(ways: &[(NodeName, Way)], mtu: u16) -> Vec<Finding> {
    let names = |wanted: fn(&Way) -> bool| {
        let names: Vec<_> = ways.iter().filter(|(_, way)| wanted(way)).map(|(name, _)| name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(", "))
    };
    let mut findings = Vec::new();
    if let Some(names) = names(|way| matches!(way, Way::Blocked(_))) {
        let ports: BTreeSet<_> = ways
            .iter()
            .filter_map(|(_, way)| if let Way::Blocked(port) = way { Some(port.to_string()) } else { None })
            .collect();
        let ports = ports.into_iter().collect::<Vec<_>>().join(", ");
        findings.push(Finding::wrong(
            Check::Mesh,
            format!("no WireGuard packet comes back from {names}"),
            "VMs on this node and VMs there cannot reach each other",
            format!(
                "open UDP port {ports} in both directions between this node and {names}, in every firewall and router"
            ),
        ));
    }
    let narrowest =
        ways.iter().filter_map(|(_, way)| if let Way::Narrow(size) = way { Some(*size) } else { None }).min();
    if let (Some(size), Some(names)) = (narrowest, names(|way| matches!(way, Way::Narrow(_)))) {
        findings.push(Finding::wrong(
            Check::Mesh,
            format!("packets of {mtu} bytes to {names} are lost, and those of {size} bytes arrive"),
            "between VMs of these nodes ping works, and larger transfers hang",
            format!(
                "set `mtu = {}` in [network] of waifud.toml on all nodes, and restart waifud there",
                size.max(MTU_MIN)
            ),
        ));
    }
    if let Some(names) = names(|way| *way == Way::Unanswered) {
        findings.push(Finding::unknown(
            Check::Mesh,
            format!("the tunnel to {names} is up, and test packets get no answer: a firewall there may drop them"),
        ));
    }
    if let Some(names) = names(|way| *way == Way::Keyless) {
        findings.push(Finding::unknown(Check::Mesh, format!("{names} has not published its key for the mesh yet")));
    }
    if findings.is_empty() {
        findings.push(match ways.len() {
            0 => Finding::unknown(Check::Mesh, "no other node is heard"),
            1 => Finding::well(Check::Mesh, format!("the other node answers, also to packets of {mtu} bytes")),
            count => {
                Finding::well(Check::Mesh, format!("all {count} other nodes answer, also to packets of {mtu} bytes"))
            }
        });
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[tokio::test]
    async fn rejected_packet_counts_as_arrived() {
        let silent = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let there = silent.local_addr().unwrap();
        assert!(!arrives(there, 1_420, AGAIN).await);
        drop(silent);
        assert_eq!(passes(there, 1_420).await, Some(1_420));
    }

    #[test]
    fn findings_name_the_port_or_mtu_to_change() {
        let name = |name: &str| NodeName::new(name).unwrap();
        let output = |ways: &[(NodeName, Way)]| {
            let line = |finding: &Finding| {
                let remedy = finding.remedy.clone().unwrap_or_default();
                format!("{} {}: {} -> {remedy}\n", finding.name(), finding.verdict, finding.seen)
            };
            report(ways, 1_420).iter().map(line).collect::<String>()
        };
        let ways = [
            (name("n2"), Way::Blocked(7444)),
            (name("n3"), Way::Narrow(1_360)),
            (name("n4"), Way::Narrow(1_340)),
            (name("n5"), Way::Unanswered),
            (name("n6"), Way::Open),
        ];
        expect![[r#"
            mesh wrong: no WireGuard packet comes back from n2 -> open UDP port 7444 in both directions between this node and n2, in every firewall and router
            mesh wrong: packets of 1420 bytes to n3, n4 are lost, and those of 1340 bytes arrive -> set `mtu = 1340` in [network] of waifud.toml on all nodes, and restart waifud there
            mesh unknown: the tunnel to n5 is up, and test packets get no answer: a firewall there may drop them -> 
        "#]]
        .assert_eq(&output(&ways));
        expect![[r#"
            mesh well: all 2 other nodes answer, also to packets of 1420 bytes -> 
        "#]]
        .assert_eq(&output(&[(name("n2"), Way::Open), (name("n3"), Way::Open)]));
    }

    #[test]
    fn unanswered_tunnel_differs_from_blocked_port() {
        assert_eq!(judge(None, 1_420, true, 7444), Way::Unanswered);
        assert_eq!(judge(None, 1_420, false, 7444), Way::Blocked(7444));
        assert_eq!(judge(Some(1_328), 1_420, true, 7444), Way::Narrow(1_328));
        assert_eq!(judge(Some(1_420), 1_420, true, 7444), Way::Open);
    }
}
