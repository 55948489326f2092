//! Which host has a floating address, as a machine in the LAN sees it.

use super::{https_ca::admin, support::with_template};
use anyhow::{Result, ensure};
use std::time::Duration;
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS},
    lab::{Lab, eventually},
};

const CLIENT: usize = 4;
const SHARED: &str = "192.0.2.50";
const WHOLE: &str = "192.0.2.51";
const OTHER: &str = "192.0.2.52";

async fn cluster_with_vms() -> Result<Cluster> {
    let cluster = with_template(Cluster::start_on(Lab::plain(CLIENT)?, 3, WITHOUT_GUESTS).await?).await?;
    for (name, node) in [("a", 1), ("b", 2)] {
        ctl(&cluster, &format!("create -t disk -n {name} -m 64M -d 16M --node n{node} --label app=web --no-start"))?;
    }
    Ok(cluster)
}

fn ctl(cluster: &Cluster, line: &str) -> Result<String> {
    admin(cluster, &Vec::from_iter(line.split(' ')))
}

/// All that a command prints, also if it fails.
fn says(cluster: &Cluster, line: &str) -> String {
    let output = cluster.waifuctl(1, &Vec::from_iter(line.split(' '))).expect("waifuctl runs");
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

fn will_say(cluster: &Cluster, line: &str, words: &str) -> Result<()> {
    eventually(&format!("{line} to say: {words}"), SOON, || says(cluster, line).contains(words).then_some(()))
}

fn holders(cluster: &Cluster, address: &str) -> Vec<usize> {
    (1..CLIENT).filter(|host| cluster.host(*host).has_address(address)).collect()
}

fn held_by(cluster: &Cluster, address: &str, host: usize) -> Result<()> {
    eventually(&format!("only n{host} to hold {address}"), SOON, || (holders(cluster, address) == [host]).then_some(()))
}

/// How long the kernel will keep an address.
fn lifetime(cluster: &Cluster, host: usize, address: &str) -> Result<Duration> {
    let shown = cluster.host(host).exec("ip", ["-json", "address", "show", "to", address])?;
    let seconds = shown.split("\"valid_life_time\":").nth(1).and_then(|rest| rest.split(',').next());
    Ok(Duration::from_secs(seconds.unwrap_or("0").parse()?))
}

/// The hosts that answer the client's ARP.
fn answering(cluster: &Cluster, address: &str) -> Vec<usize> {
    let script = format!("busybox arping -b -c 1 -w 1 -I eth0 {address} || true");
    let answers = cluster.host(CLIENT).exec("sh", ["-c", &script]).expect("a shell runs");
    let mac = |host: usize| cluster.host(host).exec("cat", ["/sys/class/net/eth0/address"]).expect("it has a card");
    (1..CLIENT).filter(|host| answers.contains(mac(*host).trim())).collect()
}

/// The addresses that the kernel of n2 has heard other machines announce, if it has the table for that.
fn heard(cluster: &Cluster) -> Option<String> {
    cluster.host(2).exec("nft", ["list", "set", "arp", "waifud-floating", "taken"]).ok()
}

fn change(cluster: &Cluster, host: usize, verb: &str, address: &str) -> Result<()> {
    cluster.host(host).exec("ip", ["address", verb, &format!("{address}/24"), "dev", "eth0"]).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn address_stays_while_its_host_can_serve() -> Result<()> {
    let mut cluster = cluster_with_vms().await?;
    ctl(&cluster, "start b --no-wait")?;
    ctl(&cluster, &format!("net forward add app=web 80 --at {SHARED}"))?;
    held_by(&cluster, SHARED, 2)?;
    ctl(&cluster, "start a --no-wait")?;
    // When n1 holds a later address, it has decided on the first one too.
    ctl(&cluster, &format!("net forward add a --at {WHOLE}"))?;
    held_by(&cluster, WHOLE, 1)?;
    ensure!(holders(&cluster, SHARED) == [2], "it has followed the older VM");
    ensure!(lifetime(&cluster, 1, WHOLE)? > Duration::from_hours(24), "a crash would cut its guest off");

    cluster.daemon(2).terminate(SOON)?;
    ensure!(lifetime(&cluster, 2, SHARED)? > Duration::from_hours(24), "it ends without the daemon");
    will_say(&cluster, "node list", "silent")?;
    ctl(&cluster, &format!("net forward add a 80 --at {OTHER}"))?;
    held_by(&cluster, OTHER, 1)?;
    ensure!(holders(&cluster, SHARED) == [2] && answering(&cluster, SHARED) == [2], "it has left the stopped host");
    cluster.start_daemon(2)?;
    eventually("n2 to renew it", SOON, || {
        (lifetime(&cluster, 2, SHARED).ok()? < Duration::from_mins(1)).then_some(())
    })?;
    // News of n2 that came after the takeover would make n1 give the address back, and no host would announce it.
    eventually("n1 to hear n2", SOON, || says(&cluster, "node list").matches("alive").nth(2).map(drop))?;
    eventually("n2 to delete its first table", SOON, || heard(&cluster).is_none().then_some(()))?;
    ensure!(holders(&cluster, SHARED) == [2], "it has left the host that has returned");

    cluster.daemon(2).terminate(SOON)?;
    ensure!(heard(&cluster).is_some(), "n2 has left no table:\n{}", cluster.daemon(2).log());
    will_say(&cluster, "node list", "silent")?;
    cluster.host(2).link_down()?;
    eventually("n1 to take over", SOON, || cluster.host(1).has_address(SHARED).then_some(()))?;
    cluster.host(2).link_up()?;
    eventually("n2 to hear the new holder", SOON, || heard(&cluster).filter(|set| set.contains(SHARED)))?;
    ensure!(answering(&cluster, SHARED) == [1], "the kernel of n2 does not give way");
    cluster.start_daemon(2)?;
    held_by(&cluster, SHARED, 1)?;
    eventually("n2 to delete its table", SOON, || heard(&cluster).is_none().then_some(()))
}

#[tokio::test(flavor = "multi_thread")]
async fn address_of_another_machine_is_never_taken() -> Result<()> {
    let mut cluster = cluster_with_vms().await?;
    let refusal = says(&cluster, "net forward add a 80 --at 9.9.9.9");
    ensure!(refusal.contains("name the networks that may connect"), "{refusal}");
    for address in [SHARED, WHOLE, OTHER] {
        ctl(&cluster, &format!("net forward add a 80 --at {address}"))?;
    }
    ctl(&cluster, "delete a --yes")?;
    let is_free = |address: &&str| holders(&cluster, address).is_empty();
    eventually("the addresses to be free", SOON, || [SHARED, WHOLE].iter().all(is_free).then_some(()))?;
    change(&cluster, CLIENT, "add", SHARED)?;
    change(&cluster, 3, "add", WHOLE)?;
    let said = says(&cluster, "undelete a");
    for address in [SHARED, WHOLE] {
        ensure!(said.contains(&format!("without the forward 80/tcp at {address}, because")), "{said}");
    }
    let listed = ctl(&cluster, "net forward list")?;
    ensure!(listed.contains(OTHER) && !listed.contains(SHARED) && !listed.contains(WHOLE), "{listed}");

    // The hosts lose the address, and another machine gets it before they return.
    eventually("a holder", SOON, || holders(&cluster, OTHER).pop())?;
    for host in 1..CLIENT {
        cluster.daemon(host).kill9()?;
        cluster.host(host).exec("ip", ["address", "flush", "to", OTHER])?;
    }
    change(&cluster, CLIENT, "add", OTHER)?;
    (1..CLIENT).try_for_each(|host| cluster.start_daemon(host))?;
    will_say(&cluster, "doctor", &format!("another machine answers for {OTHER}"))?;
    ctl(&cluster, "net forward add a 80 --at 192.0.2.53")?;
    eventually("a later address", SOON, || holders(&cluster, "192.0.2.53").pop())?;
    ensure!(holders(&cluster, OTHER).is_empty(), "a host has taken it");
    change(&cluster, CLIENT, "delete", OTHER)?;
    let holder = eventually("a host to take it", SOON, || holders(&cluster, OTHER).pop())?;

    change(&cluster, holder % 3 + 1, "add", OTHER)?;
    will_say(&cluster, "doctor", &format!("{OTHER} is a host's own address"))
}
