//! Nodes get other addresses, one by one or all at once, without any change of their configuration.

use super::super::support::three;
use anyhow::{Context, Result, ensure};
use std::{fs, net::SocketAddr};
use waifud_tests::{
    cluster::{Cluster, SOON, wait},
    lab::Host,
};

/// First a new router while all nodes are off, then new DHCP leases one after the other, and finally networks in which nodes cannot
/// discover each other.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_survives_new_addresses_of_all_nodes() -> Result<()> {
    let mut cluster = three().await?;
    for index in 1..=3 {
        // As on most machines, no address is configured.
        let file = cluster.host(index).path("/etc/waifud/waifud.toml");
        let text = fs::read_to_string(&file)?;
        let lines = text.lines().filter(|line| !line.starts_with("advertise"));
        fs::write(&file, lines.collect::<Vec<_>>().join("\n"))?;
    }

    // A new router, while all nodes are off.
    for index in 1..=3 {
        cluster.daemon(index).terminate(SOON)?;
    }
    for index in 1..=3 {
        readdress(cluster.host(index), &format!("10.9.0.{index}/24"))?;
        cluster.start_daemon(index)?;
    }
    for index in 1..=3 {
        accepts_changes(&cluster, index, "router").await?;
        knows_addresses(&cluster, index, &["10.9.0.1", "10.9.0.2", "10.9.0.3"]).await?;
    }

    // New DHCP leases, one after the other while the daemons run. Then the node that kept its address is switched off.
    for (index, address) in [(3, "10.9.0.103"), (2, "10.9.0.102")] {
        readdress(cluster.host(index), &format!("{address}/24"))?;
        knows_addresses(&cluster, 1, &[address]).await?;
    }
    cluster.daemon(1).kill9()?;
    for index in [2, 3] {
        accepts_changes(&cluster, index, "leases").await?;
    }

    // Each node is in its own network, where announcements do not arrive. `node find` with one address is enough.
    for index in [2, 3] {
        cluster.daemon(index).terminate(SOON)?;
        let host = cluster.host(index);
        host.exec("sysctl", ["-qw", "net.ipv6.conf.eth0.disable_ipv6=1"])?;
        readdress(host, &format!("10.{index}.0.1/32"))?;
        host.exec("ip", ["route", "replace", "10.0.0.0/8", "dev", "eth0"])?;
        cluster.start_daemon(index)?;
    }
    let unknown = cluster.waifuctl(2, &["node", "find", "10.99.0.1"])?;
    let stderr = String::from_utf8_lossy(&unknown.stderr).into_owned();
    ensure!(!unknown.status.success() && stderr.contains("no node answers at 10.99.0.1:7443"), "{stderr}");
    let found = cluster.waifuctl(2, &["node", "find", "10.3.0.1"])?;
    let stderr = String::from_utf8_lossy(&found.stderr).into_owned();
    ensure!(found.status.success() && stderr.contains("n3 answers at 10.3.0.1:7443"), "{stderr}");
    ensure!(stderr.contains("repeat this for nodes that stay silent"), "{stderr}");
    for index in [2, 3] {
        accepts_changes(&cluster, index, "found").await?;
        knows_addresses(&cluster, index, &["10.2.0.1", "10.3.0.1"]).await?;
    }
    Ok(())
}

/// Replaces all addresses of a host, as a DHCP client does.
fn readdress(host: &Host, address: &str) -> Result<()> {
    host.exec("ip", ["-4", "address", "flush", "dev", "eth0"])?;
    host.exec("ip", ["address", "add", address, "dev", "eth0"])?;
    Ok(())
}

/// Waits until the cluster accepts a change through this node.
async fn accepts_changes(cluster: &Cluster, index: usize, value: &str) -> Result<()> {
    let label = format!("seen-{index}={value}");
    wait(&format!("a change through n{index}"), async || {
        let name = cluster.host(index).name();
        let output = cluster.waifuctl(index, &["node", "label", name, &label]).ok()?;
        output.status.success().then_some(())
    })
    .await
}

/// Waits until this node's replica has nodes with all these addresses.
async fn knows_addresses(cluster: &Cluster, index: usize, addresses: &[&str]) -> Result<()> {
    let wanted: Vec<SocketAddr> =
        addresses.iter().map(|ip| format!("{ip}:7443").parse()).collect::<Result<_, _>>().context("not an address")?;
    let client = cluster.client(index);
    wait(&format!("n{index} to know nodes at {addresses:?}"), async || {
        let nodes = client.nodes().await.ok()?.value;
        wanted.iter().all(|addr| nodes.iter().any(|node| node.address == *addr)).then_some(())
    })
    .await
}
