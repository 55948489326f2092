//! A real Debian brings up its cards in the LAN, and answers clients behind the LAN's router.

use super::{
    BOOT, Bench, Case, OBSERVER, completion_is_reported, created, documents_were_applied, finished,
    short_names_resolve, written,
};
use crate::{
    guest::Guest,
    support::{ctl, print_measurement, refused},
};
use anyhow::Result;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS},
    lab::{Lab, debian_image, eventually},
};

/// The LAN's router and DHCP server.
const ROUTER: usize = 4;
/// An address behind the router.
const REMOTE: &str = "203.0.113.7";
/// `br0` is in the LAN, and `quiet` has no DHCP server.
const BRIDGES: &str = "ip link add quiet up type bridge
    ip link add br0 address $(cat /sys/class/net/eth0/address) up type bridge
    ip address flush eth0; ip link set eth0 master br0
    ip address add 192.0.2.2/24 dev br0; ip route add default via 192.0.2.254";

const WITH_CARDS: Case = Case("both", "n2", &["--bridge", "br0", "--bridge", "quiet"], "nocloud", true);
const WITHOUT_CARD: Case = Case("late", "n2", &[], "nocloud", true);

#[tokio::test(flavor = "multi_thread")]
async fn debian_brings_up_its_cards_in_the_lan() -> Result<()> {
    let lab = Lab::new(ROUTER)?;
    lab.host(2).exec("sh", ["-ec", BRIDGES])?;
    lab.host(ROUTER).exec("ip", ["address", "add", REMOTE, "dev", "lo"])?;
    let options = "-d -C /dev/null -p 0 -9 -i eth0 -F 192.0.2.100,192.0.2.150 -O option:router,192.0.2.4";
    let _dhcp = lab.host(ROUTER).spawn("/usr/sbin/dnsmasq", options.split(' '))?;
    let settings = format!("{WITH_GUESTS}[network]\nbridges = [\"br0\", \"quiet\"]\n");
    let bench = Bench::on(Cluster::start_on(lab, 3, &settings).await?, &debian_image()?)?;
    let Bench { cluster, directory, key } = &bench;

    let both = created(cluster, directory.path(), key, &WITH_CARDS).await?;
    let late = created(cluster, directory.path(), key, &WITHOUT_CARD).await?;
    finished(cluster, &both, 1)?;
    documents_were_applied(cluster, key, &WITH_CARDS, &both)?;
    short_names_resolve(cluster, key, &both).await?;
    completion_is_reported(cluster, &WITH_CARDS).await?;
    answers_behind_the_router(cluster, "both")?;
    finished(cluster, &late, 1)?;
    for guest in [&both, &late] {
        let on = |command| key.run(cluster.host(OBSERVER), "tester", &guest.ip, command);
        assert_eq!(on("systemctl show --value --property Result systemd-networkd-wait-online")?, "success\n");
        print_measurement(&format!("{}: {}", guest.name, on("systemd-analyze blame | grep wait-online || true")?));
    }
    ctl(cluster, 1, &["net", "forward", "add", "both", "2222:22"])?;
    for host in ["192.0.2.1", "192.0.2.2"] {
        greets(cluster, "192.0.2.4", host, 2222)?;
    }
    key.run(cluster.host(OBSERVER), "tester", &both.ip, &format!("head -c 4 < /dev/tcp/{}/22", late.ip))?;
    ctl(cluster, 1, &["delete", "both", "--yes"])?;

    let public = written(directory.path(), "key.pub", key.public())?;
    let alone = "create -t golden -n alone -m 1G -N n2 --bridge br0 --cluster-card no --no-wait --ssh-key";
    ctl(cluster, 1, &Vec::from_iter(alone.split(' ').chain([public.as_str()])))?;
    ctl(cluster, 1, &["set", "late", "--bridge", "br0"])?;
    ctl(cluster, 1, &["stop", "late"])?;
    ctl(cluster, 1, &["start", "late", "--no-wait"])?;
    answers_behind_the_router(cluster, "late")?;
    finished(cluster, &Guest::named(cluster, "alone")?, 1)?;
    let address = answers_behind_the_router(cluster, "alone")?;
    assert_eq!(key.run(cluster.host(ROUTER), "debian", &address, "hostname; ip -o link | wc -l")?, "alone\n2\n");
    refused(cluster, 1, &["ssh", "alone"], "--cluster-card yes")
}

/// Returns the guest's address in the LAN.
fn answers_behind_the_router(cluster: &Cluster, name: &str) -> Result<String> {
    let lan = || ctl(cluster, 1, &["ip", name, "--lan"]).ok()?.lines().find(|ip| ip.contains('.')).map(str::to_owned);
    let address = eventually(&format!("the address of {name} in the LAN"), BOOT, lan)?;
    greets(cluster, REMOTE, &address, 22)?;
    Ok(address)
}

/// Waits until an SSH server greets a client with this address.
fn greets(cluster: &Cluster, client: &str, address: &str, port: u16) -> Result<()> {
    let script = format!("curl --silent --max-time 5 --interface {client} telnet://{address}:{port} | grep SSH-");
    let what = format!("{address}:{port} to answer {client}");
    eventually(&what, BOOT, || cluster.host(ROUTER).exec("sh", ["-c", &script]).ok()).map(drop)
}
