//! DNS names of VMs. A name resolves on every node and in every guest as soon as the VM exists, stops resolving when the VM is
//! deleted, and needs no other node. Queries for other names go to the configured DNS servers.

use super::{
    guest::Guest,
    shell::Shell,
    support::{ctl, print_measurement},
};
use anyhow::{Context, Result};
use std::{net::Ipv4Addr, time::Instant};
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::{Host, Process, eventually},
};

/// A name outside the cluster, and its address.
const EXTERNAL: (&str, &str) = ("www.example.test", "192.0.2.77");

/// n1 must run [`resolver`], and be the cluster's DNS server. The guest is on n3; the other daemons are killed at the end.
pub(crate) async fn vm_name_resolves_everywhere_until_it_is_deleted(
    cluster: &mut Cluster,
    asker: &Guest,
) -> Result<()> {
    let gateways = gateways(cluster).await?;
    let mut shell = Shell::open(cluster, asker)?;

    other_names_are_forwarded(cluster, &gateways, &mut shell)?;
    let target = new_name_resolves_at_once(cluster, &gateways, &mut shell).await?;
    address_resolves_to_the_name(cluster, &gateways, &mut shell, target)?;
    name_is_deleted_with_its_vm(cluster, &gateways, &mut shell)?;
    lookups_need_no_peers(cluster, &gateways, &mut shell, asker)
}

/// An external DNS server that knows [`EXTERNAL`].
pub(crate) fn resolver(host: &Host) -> Result<Process> {
    let address = host.address().to_string();
    let (name, answer) = EXTERNAL;
    let arguments = [
        "--keep-in-foreground",
        "--conf-file=/dev/null",
        "--pid-file",
        "--user=root",
        "--no-resolv",
        "--no-hosts",
        "--bind-interfaces",
        "--except-interface=lo",
        &format!("--listen-address={address}"),
        &format!("--address=/{name}/{answer}"),
    ];
    let process = host.spawn("dnsmasq", arguments)?;
    eventually("the external server", SOON, || host.resolve(name, &address).ok().filter(|found| found == &[answer]))?;
    Ok(process)
}

/// The address of each node's DNS server, n1 first.
async fn gateways(cluster: &Cluster) -> Result<Vec<String>> {
    let net = cluster.client(1).net().await?.value;
    let of = |host: &Host| {
        let node = net.nodes.iter().find(|node| node.node.as_str() == host.name());
        node.map(|node| node.gateway.to_string()).with_context(|| format!("{} has no subnet", host.name()))
    };
    cluster.lab().hosts().iter().take(3).map(of).collect()
}

/// Queries the DNS server of each node on that node, until the output of `drill` contains the expected text.
fn query_on_nodes(cluster: &Cluster, gateways: &[String], question: &[&str], expected: &str) -> Result<()> {
    for (host, gateway) in cluster.lab().hosts().iter().zip(gateways) {
        let server = format!("@{gateway}");
        let arguments = [&[server.as_str()], question].concat();
        eventually(&format!("{expected} for {question:?} on {}", host.name()), SOON, || {
            host.exec("drill", &arguments).ok().filter(|answer| answer.contains(expected)).map(drop)
        })?;
    }
    Ok(())
}

/// Queries the DNS server that the guest got by DHCP, from inside the guest.
fn query_in_guest(shell: &mut Shell, question: &str, expected: &str) -> Result<()> {
    eventually(&format!("{expected} for {question} in a guest"), SOON, || {
        let result = shell.run(&format!("nslookup {question}")).ok()?;
        result.output.contains(expected).then_some(())
    })
}

/// The end of `drill`'s line for an A record.
fn record(address: impl std::fmt::Display) -> String {
    format!("\tIN\tA\t{address}\n")
}

fn other_names_are_forwarded(cluster: &Cluster, gateways: &[String], shell: &mut Shell) -> Result<()> {
    let (name, address) = EXTERNAL;
    query_on_nodes(cluster, gateways, &[name], &record(address))?;
    query_in_guest(shell, name, &format!("Address: {address}"))
}

async fn new_name_resolves_at_once(cluster: &Cluster, gateways: &[String], shell: &mut Shell) -> Result<Ipv4Addr> {
    // This answer must not be cached for longer than it is true.
    query_on_nodes(cluster, gateways, &["target.waifu.internal"], "rcode: NXDOMAIN")?;
    query_in_guest(shell, "target.waifu.internal", "NXDOMAIN")?;

    let started = Instant::now();
    ctl(cluster, 1, &["create", "-t", "tiny", "-n", "target", "-m", "256M", "-N", "n2", "--no-start", "--no-wait"])?;
    let created = Instant::now();
    let ip = cluster.client(1).vm(&"target".parse()?).await?.value.ip;
    query_on_nodes(cluster, gateways, &["target.waifu.internal"], &record(ip))?;
    let on_nodes = created.elapsed();
    query_in_guest(shell, "target.waifu.internal", &format!("Address: {ip}"))?;
    print_measurement(&format!(
        "a create took {:?}; the name resolved on all nodes {on_nodes:?} later and in a guest {:?} later",
        created - started,
        created.elapsed()
    ));
    Ok(ip)
}

fn address_resolves_to_the_name(cluster: &Cluster, gateways: &[String], shell: &mut Shell, ip: Ipv4Addr) -> Result<()> {
    query_on_nodes(cluster, gateways, &["-x", &ip.to_string()], "\tPTR\ttarget.waifu.internal.")?;
    query_in_guest(shell, &ip.to_string(), "name = target.waifu.internal")
}

fn name_is_deleted_with_its_vm(cluster: &Cluster, gateways: &[String], shell: &mut Shell) -> Result<()> {
    ctl(cluster, 3, &["delete", "target", "--yes"])?;
    let deleted = Instant::now();
    query_on_nodes(cluster, gateways, &["target.waifu.internal"], "rcode: NXDOMAIN")?;
    query_in_guest(shell, "target.waifu.internal", "NXDOMAIN")?;
    print_measurement(&format!("the name was gone everywhere {:?} after the delete", deleted.elapsed()));
    Ok(())
}

fn lookups_need_no_peers(cluster: &mut Cluster, gateways: &[String], shell: &mut Shell, asker: &Guest) -> Result<()> {
    cluster.daemon(1).kill9()?;
    cluster.daemon(2).kill9()?;
    query_in_guest(shell, "asker.waifu.internal", &format!("Address: {}", asker.ip))?;
    query_in_guest(shell, "n1.node.waifu.internal", &format!("Address: {}", gateways[0]))
}
