//! Forwards and floating addresses, as a machine in the hosts' LAN sees them.

mod floating;
mod ipv6;
mod speed;

use super::{
    guest::Guest,
    network::{DOCKER, start_web_server},
    shell::Shell,
    support::{ctl, refused, says, three_of, tiny},
};
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::{Host, Lab, eventually},
};

/// A machine in the LAN that is not a node.
const CLIENT: usize = 4;

#[tokio::test(flavor = "multi_thread")]
async fn ports_of_all_hosts_lead_to_vms() -> Result<()> {
    let mut cluster = three_of(Lab::new(CLIENT)?, "").await?;
    let (one, two, three) = tokio::try_join!(
        tiny(&cluster, "one", "n1", &["--label", "app=web", "--forward", "8080:80"]),
        tiny(&cluster, "two", "n2", &["--label", "app=web"]),
        tiny(&cluster, "three", "n3", &["--label", "app=web"]),
    )?;
    everyone_reaches_it_through_each_host(&cluster, &one, &two)?;
    only_named_networks_connect(&cluster, &one, &two)?;
    hosts_keep_their_ports(&cluster, &two)?;
    names_resolve_over_udp(&cluster, &two)?;
    only_vms_that_answer_share_a_port(&cluster, &three)?;
    it_goes_and_returns_with_its_vm(&cluster)?;
    export_brings_them_back(&cluster)?;
    it_outlasts_other_programs_and_other_nodes(&mut cluster)
}

fn net_forward(cluster: &Cluster, words: &str) -> Result<String> {
    says(cluster, &Vec::from_iter(["net", "forward"].into_iter().chain(words.split(' '))))
}

/// The name of the guest that answers.
fn name_in(page: &str) -> Option<String> {
    page.strip_prefix("Hello from ")?.split(' ').next().map(str::to_owned)
}

fn fetch(from: &Host, place: &str) -> Option<String> {
    from.exec("curl", ["--silent", "--fail", "--max-time", "2", &format!("http://{place}/")]).ok()
}

fn reaches(from: &Host, place: &str, name: &str) -> Result<()> {
    let what = format!("{name} at {place}, from {}", from.name());
    eventually(&what, SOON, || fetch(from, place).and_then(|page| name_in(&page)).filter(|found| found == name))?;
    Ok(())
}

fn closes(from: &Host, place: &str) -> Result<()> {
    eventually(&format!("{place} to close"), SOON, || fetch(from, place).is_none().then_some(()))
}

fn fetch_in_guest(shell: &mut Shell, place: &str) -> Result<String> {
    Ok(shell.run(&format!("timeout 10 wget -q -O - http://{place}"))?.output)
}

/// The doctor's findings about forwards.
fn findings(cluster: &Cluster) -> Option<String> {
    let all = String::from_utf8(cluster.waifuctl(1, &["doctor"]).ok()?.stdout).ok()?;
    Some(all.lines().filter(|line| line.contains("\tforwards\t")).collect())
}

fn everyone_reaches_it_through_each_host(cluster: &Cluster, one: &Guest, two: &Guest) -> Result<()> {
    let shown = says(cluster, &["show", "one"])?;
    for place in ["192.0.2.1:8080", "192.0.2.2:8080", "192.0.2.3:8080"] {
        assert!(shown.contains(&format!("http://{place}")), "{shown}");
        for from in cluster.lab().hosts() {
            reaches(from, place, "one")?;
        }
        let page = fetch_in_guest(&mut Shell::open(cluster, two)?, place)?;
        assert_eq!(name_in(&page).as_deref(), Some("one"), "two to {place}: {page}");
    }
    assert_eq!(fetch(cluster.host(1), "127.0.0.1:8080"), None);
    let mut shell = Shell::open(cluster, one)?;
    // The guest lists only the connections that it has closed first.
    eventually("the guest to see the client's address at its own node", SOON, || {
        fetch(cluster.host(CLIENT), "192.0.2.1:8080")?;
        shell.run("netstat -tn").ok()?.output.contains("192.0.2.4:").then_some(())
    })?;
    for value in [0, 1] {
        let setting = "/proc/sys/net/bridge/bridge-nf-call-iptables";
        cluster.host(1).exec("sh", ["-c", &format!("[ ! -e {setting} ] || echo {value} > {setting}")])?;
        let own_page = || name_in(&fetch_in_guest(&mut shell, "192.0.2.1:8080").ok()?);
        assert_eq!(eventually(&format!("its own page with {setting} at {value}"), SOON, own_page)?, "one");
    }
    Ok(())
}

fn only_named_networks_connect(cluster: &Cluster, one: &Guest, two: &Guest) -> Result<()> {
    net_forward(cluster, "add two 9000-9002:79-81 --from 192.0.2.4")?;
    for place in ["192.0.2.1:9001", "192.0.2.2:9001"] {
        reaches(cluster.host(CLIENT), place, &two.name)?;
        assert_eq!(fetch(cluster.host(CLIENT), &place.replace("9001", "9000")), None);
        assert_eq!(fetch(cluster.host(3), place), None);
        assert_eq!(name_in(&fetch_in_guest(&mut Shell::open(cluster, one)?, place)?), None);
    }
    net_forward(cluster, "delete two")?;
    closes(cluster.host(CLIENT), "192.0.2.2:9001")
}

fn hosts_keep_their_ports(cluster: &Cluster, two: &Guest) -> Result<()> {
    refused(cluster, 1, &["net", "forward", "add", "one", "7443:80"], "listens on 7443/tcp")?;
    let server = start_web_server(cluster.host(3))?;
    refused(cluster, 1, &["net", "forward", "add", "one", "8000:80"], "n3 listens on 8000/tcp")?;
    drop(server);
    refused(cluster, 1, &["net", "forward", "add", "one", "8000:80", "7999-8001"], "7999-8001/tcp is given twice")?;
    net_forward(cluster, "add one 8000:80")?;
    reaches(cluster.host(CLIENT), "192.0.2.3:8000", "one")?;

    let _server = start_web_server(cluster.host(3))?;
    let own = || cluster.host(CLIENT).exec("curl", ["--silent", "--fail", "http://192.0.2.3:8000/who"]).ok();
    assert_eq!(eventually("n3 to take its port back", SOON, own)?, "n3");
    reaches(cluster.host(CLIENT), "192.0.2.2:8000", "one")?;
    let found = findings(cluster).context("no findings")?;
    assert!(found.contains("listens on 8000/tcp"), "{found}");
    let page = fetch_in_guest(&mut Shell::open(cluster, two)?, "192.0.2.3:8000")?;
    assert_eq!(name_in(&page).as_deref(), Some("one"), "a guest never gets the node's service: {page}");
    net_forward(cluster, "delete one 8000").map(drop)
}

/// The tiny guest has no name server, so it gets the host's dnsmasq with its libraries.
fn names_resolve_over_udp(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let mut shell = Shell::open(cluster, guest)?;
    shell.run("(nc -l -p 9 -e tar x -C / &); sleep 1")?;
    let files = "/usr/sbin/dnsmasq $(ldd /usr/sbin/dnsmasq | grep -o '/[^ ]*')";
    guest.host(cluster).exec("sh", ["-ec", &format!("tar -ch {files} | busybox nc {} 9", guest.ip)])?;
    shell.run("echo nobody:x:1:1::/: > /etc/passwd")?;
    shell.run("(/usr/sbin/dnsmasq -d -R -h --address=/shop.example/203.0.113.7 2> /dev/null &)")?;
    net_forward(cluster, "add two 53/udp")?;
    for server in ["192.0.2.1", "192.0.2.2", "192.0.2.3"] {
        let ask = || cluster.host(CLIENT).resolve("shop.example", server).ok().filter(|found| !found.is_empty());
        assert_eq!(eventually(&format!("an answer from {server}"), SOON, ask)?, ["203.0.113.7"]);
    }
    Ok(())
}

fn only_vms_that_answer_share_a_port(cluster: &Cluster, three: &Guest) -> Result<()> {
    net_forward(cluster, "add -l app=web 8081:80")?;
    let shared_by = |names: &[&str]| {
        eventually(&format!("only {names:?} to answer"), SOON, || {
            let name =
                |number: usize| name_in(&fetch(cluster.host(CLIENT), &format!("192.0.2.{}:8081", 1 + number % 3))?);
            let found: BTreeSet<_> = (0..30).map(name).collect::<Option<_>>()?;
            found.iter().eq(names).then_some(())
        })
    };
    shared_by(&["one", "three", "two"])?;
    ctl(cluster, 1, &["stop", "two"])?;
    let signal = |name| {
        let pid = three.process(cluster).context("the guest does not run")?;
        three.host(cluster).exec("sh", ["-c", &format!("kill -s {name} {pid}")])
    };
    signal("STOP")?;
    shared_by(&["one"])?;
    signal("CONT")?;
    shared_by(&["one", "three"])?;
    let copied = says(cluster, &["copy", "two", "twin", "--no-start"])?;
    assert!(copied.contains("twin is passive"), "{copied}");
    Ok(())
}

fn it_goes_and_returns_with_its_vm(cluster: &Cluster) -> Result<()> {
    let deleted = says(cluster, &["delete", "one", "--yes"])?;
    assert!(deleted.contains("these forwards go with one: 8080:80"), "{deleted}");
    closes(cluster.host(CLIENT), "192.0.2.2:8080")?;
    assert!(!ctl(cluster, 1, &["net", "forward", "list"])?.contains("8080"));
    ctl(cluster, 1, &["undelete", "one"])?;
    ctl(cluster, 1, &["start", "one", "--no-wait"])?;
    reaches(cluster.host(CLIENT), "192.0.2.2:8080", "one")
}

fn export_brings_them_back(cluster: &Cluster) -> Result<()> {
    let list = || ctl(cluster, 1, &["net", "forward", "list", "--columns", "open,vm,port,from"]);
    let before = list()?;
    let file = tempfile::Builder::new().suffix(".yaml").tempfile()?;
    std::fs::write(&file, ctl(cluster, 1, &["export", "--all"])?)?;
    for target in ["two", "app=web"] {
        net_forward(cluster, &format!("delete {target}"))?;
    }
    assert_eq!(list()?.lines().count(), 1);
    ctl(cluster, 1, &["apply", "-f", file.path().to_str().context("the path is not UTF-8")?])?;
    assert_eq!(list()?, before);
    Ok(())
}

fn it_outlasts_other_programs_and_other_nodes(cluster: &mut Cluster) -> Result<()> {
    for script in ["nft flush ruleset", DOCKER] {
        for index in [1, 2] {
            cluster.host(index).exec("sh", ["-ec", script])?;
        }
        for place in ["192.0.2.1:8080", "192.0.2.2:8080"] {
            reaches(cluster.host(CLIENT), place, "one")?;
        }
    }
    cluster.daemon(2).kill9()?;
    cluster.daemon(3).kill9()?;
    cluster.daemon(1).terminate(SOON)?;
    reaches(cluster.host(CLIENT), "192.0.2.1:8080", "one").context("while waifud restarts")?;
    cluster.start_daemon(1)?;
    cluster.reboot(1)?;
    reaches(cluster.host(CLIENT), "192.0.2.1:8080", "one").context("after a reboot, without a quorum")
}
