//! Nodes change their address, ports are blocked and large packets are lost while guests use the mesh.

use super::super::{
    guest::Guest,
    support::{three_of, tiny},
};
use anyhow::{Context, Result};
use serde_json::Value;
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::{Host, Lab},
};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh incidents runs it"]
async fn doctor_reports_mesh_problems_and_moved_nodes_stay_reachable() -> Result<()> {
    let cluster = three_of(Lab::new(3)?, "").await?;
    let guest = tiny(&cluster, "web", "n3", &[]).await?;
    doctor_reports(&cluster, "n1", "well", "all 2 other nodes answer, also to packets of 1420 bytes").await?;

    // The firewall allows the cluster's port, but not that of the mesh.
    let blocked = Filter::on(cluster.host(3), "udp dport 7444 drop")?;
    doctor_reports(&cluster, "n1", "wrong", "open UDP port 7444 in both directions between this node and n3").await?;
    drop(blocked);
    doctor_reports(&cluster, "n1", "well", "all 2 other nodes answer").await?;

    // A VPN on the path drops large packets without reporting its MTU. Without segmentation offload, packets have the size that they
    // would have on a real cable.
    for host in cluster.lab().hosts() {
        host.exec("ip", ["link", "set", "eth0", "gso_max_segs", "1"])?;
    }
    let narrow = Filter::on(cluster.host(3), "meta length > 1400 drop")?;
    doctor_reports(&cluster, "n1", "wrong", "set `mtu = 1312` in [network]").await?;
    drop(narrow);
    doctor_reports(&cluster, "n1", "well", "all 2 other nodes answer").await?;

    // The node gets another DHCP lease. Guests on other nodes must reach its guests again, although those send nothing by themselves.
    let moved = cluster.host(3);
    moved.exec("ip", ["-4", "address", "flush", "dev", "eth0"])?;
    moved.exec("ip", ["address", "add", "192.0.2.103/24", "dev", "eth0"])?;
    wait("the guest to be reached from n1", async || page(cluster.host(1), &guest)).await?;
    doctor_reports(&cluster, "n1", "well", "all 2 other nodes answer").await
}

/// A firewall rule for incoming packets of a host. It is removed on drop.
struct Filter<'a>(&'a Host);

impl<'a> Filter<'a> {
    fn on(host: &'a Host, rule: &str) -> Result<Self> {
        let chain = "add table netdev block\n\
                     add chain netdev block in { type filter hook ingress device eth0 priority 0; }\n";
        host.exec("nft", [format!("{chain}add rule netdev block in {rule}")])?;
        Ok(Self(host))
    }
}

impl Drop for Filter<'_> {
    fn drop(&mut self) {
        // If it stays, the next step of the test fails.
        let _ = self.0.exec("nft", ["delete table netdev block"]);
    }
}

fn page(from: &Host, guest: &Guest) -> Option<()> {
    let url = format!("http://{}/", guest.ip);
    from.exec("curl", ["--silent", "--fail", "--max-time", "2", &url]).ok().map(drop)
}

/// Waits until the doctor has this verdict and text for a node's view of the mesh.
async fn doctor_reports(cluster: &Cluster, node: &str, verdict: &str, expected: &str) -> Result<()> {
    let findings = || -> Result<Vec<Value>> {
        let output = cluster.waifuctl(2, &["doctor", "-o", "json"])?;
        let all: Vec<Value> = serde_json::from_slice(&output.stdout)?;
        Ok(all.into_iter().filter(|finding| finding["subject"] == node && finding["check"] == "mesh").collect())
    };
    let text = |finding: &Value| format!("{} {}", finding["seen"], finding["remedy"]);
    wait(&format!("the mesh of {node} to be {verdict}: {expected}"), async || {
        let found = findings().ok()?;
        found.iter().any(|finding| finding["verdict"] == verdict && text(finding).contains(expected)).then_some(())
    })
    .await
    .with_context(|| format!("{:#?}", findings()))
}
