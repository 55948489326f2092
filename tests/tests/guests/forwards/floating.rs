//! Addresses of the LAN that follow a VM.

use super::{CLIENT, closes, fetch, fetch_in_guest, findings, net_forward, reaches};
use crate::{
    guest::Guest,
    network::start_web_server,
    shell::Shell,
    support::{ctl, print_measurement, refused, three_of, tiny},
};
use anyhow::{Context, Result};
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::{Host, Lab, Process, eventually},
};

const SHARED: &str = "192.0.2.50";

#[tokio::test(flavor = "multi_thread")]
async fn floating_address_follows_its_vm_and_survives_its_holder() -> Result<()> {
    let mut cluster = three_of(Lab::new(CLIENT)?, "").await?;
    let web = tiny(&cluster, "web", "n1", &["--label", "app=web", "--forward", "8080:80"]).await?;
    let spare = tiny(&cluster, "spare", "n2", &["--label", "app=web"]).await?;
    net_forward(&cluster, &format!("add app=web 80 --at {SHARED}"))?;
    net_forward(&cluster, &format!("add web 7007:7 8080:80 --at {SHARED}"))?;
    net_forward(&cluster, "add web 7007:7")?;
    only_free_addresses_are_taken(&cluster)?;
    whole_address_is_the_vms(&cluster, &spare)?;
    it_stays_while_waifud_restarts(&mut cluster)?;
    // An address follows only a VM that has it alone.
    ctl(&cluster, 1, &["label", "spare", "app-"])?;
    connections_survive_moves(&cluster, &web)?;
    ctl(&cluster, 1, &["label", "spare", "app=web"])?;

    let poller = poll(cluster.host(CLIENT), &format!("http://{SHARED}/"))?;
    longest_gap(&poller)?;
    // Without a cable, the host cannot say goodbye.
    cluster.host(3).link_down()?;
    cluster.host(3).cut_power()?;
    reaches(cluster.host(CLIENT), SHARED, "spare")?;
    print_measurement(&format!("holder killed: {:.1} s without service", longest_gap(&poller)?));
    cluster.host(3).link_up()?;
    cluster.boot(3)?;
    reaches(cluster.host(CLIENT), &format!("{SHARED}:8080"), "web")?;
    held_by(&cluster, SHARED, 2)
}

fn held_by(cluster: &Cluster, address: &str, holder: usize) -> Result<()> {
    let is_right = |index: usize| cluster.host(index).has_address(address) == (index == holder);
    eventually(&format!("only n{holder} to hold {address}"), SOON, || (1..CLIENT).all(is_right).then_some(()))
}

/// Fetches a page ten times a second, and logs the time of each success.
pub(super) fn poll(client: &Host, url: &str) -> Result<Process> {
    let script = format!("for _ in $(seq 9000); do curl -sf -m 0.5 -o /dev/null {url} && date +%s.%N; sleep 0.1; done");
    client.spawn("sh", ["-c", &script])
}

/// Waits for the next success, and returns the most seconds between two.
pub(super) fn longest_gap(poller: &Process) -> Result<f64> {
    let times = || Vec::from_iter(poller.log().lines().filter_map(|line| line.parse::<f64>().ok()));
    let known = times().len();
    let times = eventually("another page", SOON, || Some(times()).filter(|times| times.len() > known))?;
    Ok(times.windows(2).map(|pair| pair[1] - pair[0]).fold(0.0, f64::max))
}

fn only_free_addresses_are_taken(cluster: &Cluster) -> Result<()> {
    let add = |at, words| refused(cluster, 2, &["net", "forward", "add", "web", "22", "--at", at], words);
    add("192.0.2.4", "another machine answers for 192.0.2.4")?;
    add("192.0.2.3", "is the address of n3")?;
    add("203.0.113.9", "192.0.2.0/24")?;
    held_by(cluster, SHARED, 1)?;
    let change = |verb| cluster.host(CLIENT).exec("ip", ["address", verb, &format!("{SHARED}/32"), "dev", "eth0"]);
    change("add")?;
    let found = findings(cluster).context("no findings")?;
    assert!(found.contains(&format!("another machine answers for {SHARED}")), "{found}");
    change("delete").map(drop)
}

fn whole_address_is_the_vms(cluster: &Cluster, spare: &Guest) -> Result<()> {
    let _own = start_web_server(cluster.host(1))?;
    assert_eq!(fetch(cluster.host(CLIENT), &format!("{SHARED}:8000/who?")), None, "the holder's services are closed");
    net_forward(cluster, "add spare --at 192.0.2.51")?;
    net_forward(cluster, "add --cluster --at 192.0.2.10")?;
    for from in cluster.lab().hosts() {
        reaches(from, "192.0.2.51", "spare")?;
    }
    let server = start_web_server(cluster.host(CLIENT))?;
    let mut shell = Shell::open(cluster, spare)?;
    assert_eq!(fetch_in_guest(&mut shell, "192.0.2.4:8000/who")?, "n4");
    assert!(server.log().contains("192.0.2.51"), "{}", server.log());
    assert!(fetch_in_guest(&mut shell, &format!("{SHARED}:8080"))?.starts_with("Hello from web"));
    assert!(!shell.run("nc -w 3 192.0.2.10 7443 -e true")?.succeeded(), "the cluster's address is closed to guests");
    Ok(())
}

fn it_stays_while_waifud_restarts(cluster: &mut Cluster) -> Result<()> {
    let poller = poll(cluster.host(CLIENT), "http://192.0.2.51/")?;
    longest_gap(&poller)?;
    cluster.daemon(2).kill9()?;
    let is_silent = || ctl(cluster, 1, &["node", "list"]).ok().filter(|nodes| nodes.contains("silent"));
    eventually("n2 to be silent", SOON, is_silent)?;
    assert!(fetch(cluster.host(CLIENT), "192.0.2.51").is_some());
    cluster.start_daemon(2)?;
    held_by(cluster, "192.0.2.51", 2)?;
    print_measurement(&format!("waifud restarted: {:.1} s without service", longest_gap(&poller)?));
    net_forward(cluster, "delete spare")?;
    closes(cluster.host(CLIENT), "192.0.2.51")
}

fn connections_survive_moves(cluster: &Cluster, web: &Guest) -> Result<()> {
    let client = cluster.host(CLIENT);
    Shell::open(cluster, web)?.run("(nc -ll -p 7 -e cat &); sleep 1")?;
    let script = format!("for n in $(seq 9000); do echo $n; sleep 0.1; done | busybox nc {SHARED} 7007");
    let echo = client.spawn("sh", ["-c", &script])?;
    let mut through_host = client.spawn("sh", ["-c", &script.replace(SHARED, "192.0.2.1")])?;
    eventually("an echo through n1", SOON, || through_host.log().lines().any(|line| line == "1").then_some(()))?;
    let places = [SHARED, "192.0.2.1", "192.0.2.2", "192.0.2.3"];
    let pollers = places.map(|place| poll(client, &format!("http://{place}:8080/")));
    let direct = poll(cluster.host(1), &format!("http://{}/", web.ip))?;
    for node in [2, 3] {
        ctl(cluster, 1, &["migrate", "web", "--to", &format!("n{node}")])?;
        held_by(cluster, SHARED, node)?;
        let before = echo.log().lines().count();
        let goes_on = || (echo.log().lines().count() > before + 10).then_some(());
        eventually("the open connection to go on", SOON, goes_on).with_context(|| echo.log())?;
    }
    through_host.wait(SOON).context("a connection through the old host is reset, and does not hang")?;
    for (place, poller) in places.iter().zip(pollers) {
        print_measurement(&format!("two moves, through {place}: {:.1} s without service", longest_gap(&poller?)?));
    }
    print_measurement(&format!("two moves, without a forward: {:.1} s without service", longest_gap(&direct)?));
    Ok(())
}
