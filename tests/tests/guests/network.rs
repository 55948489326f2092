//! What a guest can and cannot reach, tested from its own shell. The steps of `laptop` and `names` use the same cluster and guests.

use super::{
    guest::Guest,
    laptop, names,
    shell::Shell,
    support::{three_of, tiny},
};
use anyhow::{Context, Result};
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::{Host, Lab, Process, eventually},
};

/// An address outside the cluster's network. Nothing there has a route back to a guest's own address.
const OUTSIDE: &str = "198.51.100.1";
/// A machine on the nodes' network that is not a node.
const STRANGER: usize = 4;

#[tokio::test(flavor = "multi_thread")]
async fn guests_laptops_and_names_share_one_network() -> Result<()> {
    let lab = Lab::new(STRANGER)?;
    let _resolver = names::resolver(lab.host(1))?;
    let settings = format!("[network]\ndns = [\"{}\"]\n", lab.host(1).address());
    let mut cluster = three_of(lab, &settings).await?;
    // The second guest has an address of the first one's subnet.
    let net = cluster.client(1).net().await?.value;
    let foreign = net.nodes[1].subnet.hosts().nth(200).context("the subnet is too small")?.to_string();
    let foreign = ["--address", &foreign];
    let (inside, asker) =
        tokio::try_join!(tiny(&cluster, "inside", "n2", &[]), tiny(&cluster, "asker", "n3", &foreign))?;
    for (from, to) in [(&inside, &asker), (&asker, &inside)] {
        let page = Shell::open(&cluster, from)?.run(&format!("timeout 30 wget -q -O - http://{}/", to.name))?;
        assert_eq!(page.output, format!("Hello from {} at {}", to.name, to.ip));
    }
    the_outside_is_reached(&cluster, &asker, &mut Shell::open(&cluster, &asker)?)?;
    guest_reaches_the_outside_but_not_its_host(&cluster, &inside)?;
    laptop::mesh_peer_reaches_all_guests_but_no_node_api(&cluster, [&inside, &asker])?;
    names::vm_name_resolves_everywhere_until_it_is_deleted(&mut cluster, &asker).await
}

fn guest_reaches_the_outside_but_not_its_host(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let mut shell = Shell::open(cluster, guest)?;
    assert_eq!(shell.run("hostname")?.output, "inside");

    the_outside_is_reached(cluster, guest, &mut shell)?;
    the_host_is_not_reached(cluster, guest, &mut shell)?;
    other_nodes_are_not_reached(cluster, &mut shell)?;
    docker_does_not_cut_guests_off(cluster, guest, &mut shell)?;
    spoofed_source_address_is_dropped(guest, &mut shell)?;
    dhcp_server_in_a_guest_is_blocked(cluster, guest, &mut shell)
}

fn gateway(guest: &Guest) -> Result<String> {
    let (net, _) = guest.ip.rsplit_once('.').context("not an IPv4 address")?;
    Ok(format!("{net}.1"))
}

fn fetch(address: &str) -> String {
    format!("timeout 5 wget -q -O - http://{address}:8000/who")
}

/// Starts a web server that returns its host's name and logs the clients' addresses.
pub(crate) fn start_web_server(host: &Host) -> Result<Process> {
    std::fs::write(host.path("/var/lib/libvirt/who"), host.name())?;
    let server = host.spawn("busybox", ["httpd", "-f", "-v", "-p", "8000", "-h", "/var/lib/libvirt"])?;
    eventually("the web server", SOON, || {
        host.exec("curl", ["--silent", "--fail", "--max-time", "1", "http://127.0.0.1:8000/who"]).ok()
    })?;
    Ok(server)
}

fn the_outside_is_reached(cluster: &Cluster, guest: &Guest, shell: &mut Shell) -> Result<()> {
    let ping = shell.run(&format!("ping -c 1 -W 5 {OUTSIDE}"))?;
    assert!(ping.succeeded(), "{ping:?}");

    let server = start_web_server(cluster.host(STRANGER))?;
    let fetched = shell.run(&fetch(&cluster.host(STRANGER).address().to_string()))?;
    assert_eq!(fetched.output, "n4", "{fetched:?}");
    let log = server.log();
    let own = guest.host(cluster).address().to_string();
    assert!(log.contains(&own) && !log.contains(&guest.ip), "outside, the guest has its host's address: {log}");
    Ok(())
}

fn the_host_is_not_reached(cluster: &Cluster, guest: &Guest, shell: &mut Shell) -> Result<()> {
    let host = guest.host(cluster);
    let gateway = gateway(guest)?;
    let _server = start_web_server(host)?;
    for address in [&gateway, &host.address().to_string()] {
        let reached = host.exec("curl", ["--silent", "--fail", &format!("http://{address}:8000/who")])?;
        assert_eq!(reached, host.name(), "the host itself reaches {address}");
        let refused = shell.run(&fetch(address))?;
        assert!(!refused.succeeded() && !refused.output.contains(host.name()), "{address}: {refused:?}");
    }
    // The services that a guest needs from its host are allowed.
    let ping = shell.run(&format!("ping -c 1 -W 5 {gateway}"))?;
    assert!(ping.succeeded(), "{ping:?}");
    let name = shell.run(&format!("nslookup {}.waifu.internal {gateway}", guest.name))?;
    assert!(name.output.contains(&guest.ip), "{name:?}");
    Ok(())
}

fn other_nodes_are_not_reached(cluster: &Cluster, shell: &mut Shell) -> Result<()> {
    let address = cluster.host(1).address().to_string();
    let _server = start_web_server(cluster.host(1))?;
    let url = format!("http://{address}:8000/who");
    let reached = cluster.host(STRANGER).exec("curl", ["--silent", "--fail", "--max-time", "5", &url])?;
    assert_eq!(reached, "n1", "other machines reach it");
    let refused = shell.run(&fetch(&address))?;
    assert!(!refused.succeeded() && !refused.output.contains("n1"), "{refused:?}");
    let ping = shell.run(&format!("ping -c 1 -W 5 {address}"))?;
    assert!(ping.succeeded(), "{ping:?}");
    Ok(())
}

/// What Docker does to the packet filter when it starts on a host that forwards nothing yet.
pub(crate) const DOCKER: &str = "iptables -N DOCKER-USER; iptables -I FORWARD -j DOCKER-USER; \
    iptables -A DOCKER-USER -j RETURN; iptables -P FORWARD DROP";

fn docker_does_not_cut_guests_off(cluster: &Cluster, guest: &Guest, shell: &mut Shell) -> Result<()> {
    let _server = start_web_server(cluster.host(STRANGER))?;
    let outside = fetch(&cluster.host(STRANGER).address().to_string());
    let metadata = "timeout 5 wget -q -O - http://169.254.169.254/latest/meta-data/local-ipv4";
    guest.host(cluster).exec("sh", ["-ec", DOCKER])?;
    for (command, answer) in [(outside.as_str(), "n4"), (metadata, guest.ip.as_str())] {
        eventually(&format!("{command:?} to work beside Docker"), SOON, || {
            shell.run(command).ok().filter(|fetched| fetched.output == answer)
        })?;
    }
    Ok(())
}

fn spoofed_source_address_is_dropped(guest: &Guest, shell: &mut Shell) -> Result<()> {
    let gateway = gateway(guest)?;
    let (net, _) = gateway.rsplit_once('.').context("not an IPv4 address")?;
    let stolen = format!("{net}.250");
    let as_other = format!("ip address add {stolen}/32 dev eth0 && ! ping -c 1 -W 1 -I {stolen} {gateway}");
    let silence = shell.run(&as_other)?;
    assert!(silence.succeeded(), "{silence:?}");
    let own = shell.run(&format!("ip address del {stolen}/32 dev eth0 && ping -c 1 -W 5 {gateway}"))?;
    assert!(own.succeeded(), "{own:?}");
    Ok(())
}

/// Counts what guests send to the port of DHCP clients, before and after the guest's filter.
const COUNTERS: &str = "
add table bridge probe
add counter bridge probe sent
add counter bridge probe passed
add chain bridge probe before { type filter hook prerouting priority -400; }
add chain bridge probe after { type filter hook prerouting priority 100; }
add rule bridge probe before udp dport 68 counter name sent
add rule bridge probe after udp dport 68 counter name passed
";

const SERVER: &str = "start NET.200
end NET.210
interface eth0
lease_file /leases
pidfile /pid
option subnet 255.255.255.0
";

fn dhcp_server_in_a_guest_is_blocked(cluster: &Cluster, guest: &Guest, shell: &mut Shell) -> Result<()> {
    let host = guest.host(cluster);
    let (net, _) = guest.ip.rsplit_once('.').context("not an IPv4 address")?;
    let settings = SERVER.replace("NET", net).replace('\n', "\\n");
    let started = shell
        .run(&format!("printf '{settings}' > /conf && : > /leases && {{ udhcpd -f -a 1 /conf > /dev/null 2>&1 & }}"))?;
    assert!(started.succeeded(), "{started:?}");

    host.exec("nft", [COUNTERS])?;
    // Our own DHCP server ignores this unknown MAC address, so the client keeps asking and the guest's server answers.
    let _asking =
        host.spawn("busybox", ["udhcpc", "-f", "-n", "-i", "waifubr0", "-s", "/bin/true", "-t", "50", "-T", "1"])?;
    let count = |name| -> Option<u64> {
        let counter = host.exec("nft", ["list", "counter", "bridge", "probe", name]).ok()?;
        counter.split_once("packets ")?.1.split_whitespace().next()?.parse().ok()
    };
    eventually("the guest's DHCP packets", SOON, || count("sent").filter(|packets| *packets >= 2))?;
    // Clients accept answers from any port. This one is a request of another protocol, from a random port.
    shell.run("killall udhcpd")?;
    let before = count("sent");
    shell.run(&format!("timeout 2 tftp -g -l /answer -r answer {} 68", gateway(guest)?))?;
    assert!(count("sent") > before, "the packet was sent");
    assert_eq!(count("passed"), Some(0), "the filter drops a guest's DHCP server packets");
    Ok(())
}
