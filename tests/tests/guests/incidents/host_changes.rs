//! Other tools change the host while guests run: firewalls reload, services die, settings are reset.

use crate::{
    guest::{Guest, virsh},
    shell::Shell,
    support::{ctl, tiny, until},
};
use anyhow::{Context, Result};
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS, wait},
    lab::{Lab, eventually, program, tiny_image},
};

/// Changes that administrators or their tools may make, all at once.
const RESET: &str = "nft flush ruleset
sysctl -q -w net.ipv4.ip_forward=0
ip address flush dev waifubr0
ip link set waifubr0 down
kill -s KILL $(cat /run/libvirt/network/waifud.pid)";
/// Checks everything that waifud and libvirt set up for the guests' network.
const CHECK: &str = "test $(cat /proc/sys/net/ipv4/ip_forward) = 1
nft list table inet waifud | grep -q guest_to_world
for port in /sys/class/net/vnet*; do
	nft list chain bridge nat PREROUTING | grep -q \"jump libvirt-I-${port##*/}\"
	test -e $port/master
done
ip -4 address show dev waifubr0 up | grep -q 10.77.0.1/24
test $(cat /proc/$(cat /run/libvirt/network/waifud.pid)/comm) = dnsmasq";

#[tokio::test(flavor = "multi_thread")]
async fn guest_network_is_restored_after_others_reset_it() -> Result<()> {
    let lab = Lab::new(1)?;
    lab.host(1).exec("ip", ["link", "add", "br0", "type", "bridge"])?;
    let mut cluster = Cluster::start(lab, &format!("{WITH_GUESTS}[network]\nbridges = [\"br0\"]\n")).await?;
    let image = tiny_image()?;
    ctl(&cluster, 1, &["template", "add", "tiny", "--file", image.to_str().context("the path is not UTF-8")?])?;
    let files = tempfile::tempdir()?;
    let user_data = |name: &str| -> Result<String> {
        let file = files.path().join(name);
        std::fs::write(&file, format!("#!/bin/sh\n# secret of {name}\n"))?;
        file.into_os_string().into_string().ok().context("the path is not UTF-8")
    };
    let (own, others) = (user_data("web-1")?, user_data("victim")?);
    // libvirt uses a separate filter for a network card on a bridge of the host.
    let (own, others) = (["--user-data", &own, "--bridge", "br0"], ["--user-data", &others]);
    let (guest, victim) =
        tokio::try_join!(tiny(&cluster, "web-1", "n1", &own), tiny(&cluster, "victim", "n1", &others))?;

    assert!(!cluster.daemon(1).log().contains("restored parts"), "nothing was missing yet");
    cluster.host(1).exec("sh", ["-euc", RESET])?;
    network_works(&cluster).await?;
    let parts = ["restored parts", "inet waifud", "vnet0", "ip_forward", "dnsmasq"];
    eventually("the log to name what was missing", SOON, || {
        let log = cluster.daemon(1).log();
        parts.iter().all(|part| log.contains(part)).then_some(())
    })?;
    spoofed_address_reads_no_user_data(&cluster, &guest, &victim)?;

    for command in ["virsh net-undefine waifud; virsh net-destroy waifud", "ip link delete waifubr0"] {
        cluster.host(1).exec("sh", ["-euc", command])?;
        network_works(&cluster).await.context(command)?;
        assert!(virsh(cluster.host(1), &["net-dumpxml", "waifud"])?.contains(&victim.ip), "{command}");
        victim.serves(&cluster).await?;
    }
    address_is_reserved_once_dnsmasq_runs(&mut cluster).await?;
    new_bridge_waits_for_guests(&mut cluster, &victim).await
}

async fn new_bridge_waits_for_guests(cluster: &mut Cluster, guest: &Guest) -> Result<()> {
    cluster.daemon(1).terminate(SOON)?;
    cluster.host(1).exec("nft", ["flush", "ruleset"])?;
    cluster.configure(1, &format!("{WITH_GUESTS}[network]\nbridges = [\"br0\"]\nbridge = \"other0\"\n"))?;
    cluster.start_daemon(1)?;
    network_works(cluster).await?;
    guest.serves(cluster).await?;
    wait("the doctor to name the setting", async || {
        let printed = cluster.waifuctl(1, &["doctor"]).ok()?.stdout;
        String::from_utf8_lossy(&printed).contains("[network] bridge is other0").then_some(())
    })
    .await
}

async fn network_works(cluster: &Cluster) -> Result<()> {
    wait("the guests' network to work", async || cluster.host(1).exec("sh", ["-euc", CHECK]).ok()).await.map(drop)
}

fn spoofed_address_reads_no_user_data(cluster: &Cluster, guest: &Guest, victim: &Guest) -> Result<()> {
    let mut shell = Shell::open(cluster, guest)?;
    let mut read_as = |ip: &str| {
        shell.run(&format!(
            "ip address flush dev eth0; ip address add {ip}/24 dev eth0; ip route add default via 10.77.0.1; \
             timeout 5 wget -q -O - http://169.254.169.254/latest/user-data"
        ))
    };
    let stolen = read_as(&victim.ip)?;
    assert!(!stolen.succeeded() && !stolen.output.contains("secret"), "{stolen:?}");
    let own = read_as(&guest.ip)?;
    assert!(own.output.contains("secret of web-1"), "the guest's own address gets an answer: {own:?}");
    Ok(())
}

/// libvirt records an address reservation before it starts dnsmasq, and keeps the record if the start fails.
async fn address_is_reserved_once_dnsmasq_runs(cluster: &mut Cluster) -> Result<()> {
    let host = cluster.host(1);
    host.exec("mount", ["--bind", "/bin/false", "/usr/sbin/dnsmasq"])?;
    host.exec("sh", ["-c", "kill -s KILL $(cat /run/libvirt/network/waifud.pid)"])?;
    ctl(cluster, 1, &["create", "-t", "tiny", "-n", "late", "-m", "256M", "--no-wait"])?;
    let client = cluster.client(1);
    let name = "late".parse()?;
    wait("the VM to report the missing address", async || client.vm(&name).await.ok()?.value.status.last_error).await?;
    eventually("the log to name the cause", SOON, || {
        cluster.daemon(1).log().contains("could not restore the guests' DHCP and DNS server").then_some(())
    })?;
    let host = cluster.host(1);
    host.exec("umount", ["--lazy", "/usr/sbin/dnsmasq"])?;
    let late = Guest::of(cluster, &until(&client, "late", VmState::Running).await?)?;
    late.serves(cluster).await?;
    assert!(virsh(host, &["net-dumpxml", "waifud"])?.contains(&late.ip));
    Ok(())
}

/// The address range of the VMs cannot be changed later, so `init` must check it.
#[test]
fn init_rejects_an_address_range_used_by_the_host() -> Result<()> {
    let lab = Lab::plain(1)?;
    let host = lab.host(1);
    host.exec("ip", ["address", "add", "10.77.5.1/24", "dev", "eth0"])?;
    let settings = host.path("/etc/waifud/waifud.toml");
    let node = "[node]\nname = \"n1\"\nadvertise = \"192.0.2.1:7443\"\n";
    std::fs::write(&settings, node)?;
    let refusal = host.exec(program("waifud")?, ["init"]).unwrap_err().to_string();
    assert!(refusal.contains("10.77.5.0/24 on eth0"), "{refusal}");
    let proposal = "cidr = \"10.78.0.0/16\"";
    assert!(refusal.contains(proposal), "{refusal}");
    std::fs::write(&settings, format!("{node}[network]\n{proposal}\n"))?;
    host.exec(program("waifud")?, ["init"]).map(drop)
}
