//! Rules between real guests, through moves, failovers and faults of their hosts.

mod hosts;
mod outside;
mod speed;

use super::{
    guest::Guest,
    shell::Shell,
    support::{ctl, print_measurement, says, three_of, tiny, words},
};
use anyhow::{Context, Result};
use std::time::Instant;
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::{Host, Lab, eventually, promptly},
};

/// A machine in the LAN that is not a node. The nodes let it reach guests at their own addresses.
const CLIENT: usize = 4;
const ROUTED: &str = "[network]\nno_masquerade = [\"192.0.2.0/24\"]\ndns = [\"192.0.2.4\"]\n";

fn run(cluster: &Cluster, line: &str) -> Result<String> {
    says(cluster, &words(line))
}

fn fetches(from: &Host, place: &str) -> bool {
    from.exec("curl", ["--silent", "--fail", "--max-time", "2", &format!("http://{place}/")]).is_ok()
}

fn guest_fetches(shell: &mut Shell, place: &str) -> bool {
    shell.run(&format!("timeout 10 wget -q -O /dev/null http://{place}")).is_ok_and(|done| done.succeeded())
}

fn becomes(what: &str, wanted: bool, mut is: impl FnMut() -> bool) -> Result<()> {
    eventually(&format!("{what} to be {wanted}"), SOON, || (is() == wanted).then_some(()))
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_vm_stays_closed_wherever_it_runs() -> Result<()> {
    let mut cluster = three_of(Lab::new(CLIENT)?, ROUTED).await?;
    let (db, web, other) = tokio::try_join!(
        tiny(&cluster, "db", "n1", &["--label", "app=db", "--forward", "8080:80"]),
        tiny(&cluster, "web", "n2", &["--label", "app=web"]),
        tiny(&cluster, "other", "n2", &[]),
    )?;
    cluster.host(CLIENT).exec("ip", ["route", "add", &db.ip, "via", "192.0.2.1"])?;
    only_what_a_rule_allows_gets_in(&cluster, &db, [&web, &other])?;
    outside::root_reaches_only_what_its_setting_leaves(&cluster, &other, &web, &db)?;
    rules_return_after_a_flush(&cluster, &db)?;
    guests_start_while_the_rules_change(&cluster)?;

    // The LAN routes it to the first node, also when it runs elsewhere.
    let knock = format!("timeout 1 busybox wget -q -O - http://{}", db.ip);
    let from_lan =
        cluster.host(CLIENT).spawn("sh", ["-c", &format!("for _ in $(seq 30000); do {knock}; sleep 0.02; done")])?;
    Shell::open(&cluster, &other)?
        .run(&format!("(for _ in $(seq 9000); do {knock}; sleep 0.2; done > /knocks 2>&1 &)"))?;
    connection_survives_moves(&cluster, &db, &web)?;
    run(&cluster, "replicate db --to n2 --every 10s")?;
    eventually("the replica", SOON, || run(&cluster, "failover db --force --dry-run").ok())?;
    cluster.host(3).cut_power()?;
    eventually("the failover", SOON, || run(&cluster, "failover db --force --yes").ok())?;
    becomes("the page for web", true, || {
        Shell::open(&cluster, &web).is_ok_and(|mut web| guest_fetches(&mut web, &db.ip))
    })?;
    let knocks = Shell::open(&cluster, &other)?.run("sort -u /knocks")?.output;
    assert!(knocks.contains("refused") && !knocks.contains("Hello"), "{knocks}");

    // With a replica, it would wait for a quorum after the boot.
    run(&cluster, "replicate db --off --yes --no-wait")?;
    cluster.daemon(2).terminate(SOON)?;
    cluster.host(CLIENT).exec("ip", ["route", "replace", &db.ip, "via", "192.0.2.2"])?;
    assert!(
        fetches(cluster.host(CLIENT), "192.0.2.2:8080") && !fetches(cluster.host(CLIENT), &db.ip),
        "without waifud"
    );
    cluster.start_daemon(2)?;
    cluster.daemon(1).kill9()?;
    cluster.reboot(2)?;
    becomes("the page after a boot without a quorum", true, || fetches(cluster.host(2), &db.ip))?;
    assert!(!fetches(cluster.host(CLIENT), &db.ip));
    assert!(from_lan.log().contains("refused") && !from_lan.log().contains("Hello"));
    Ok(())
}

fn only_what_a_rule_allows_gets_in(cluster: &Cluster, db: &Guest, guests: [&Guest; 2]) -> Result<()> {
    let client = cluster.host(CLIENT);
    becomes("the open page", true, || fetches(client, &db.ip))?;
    let added = run(cluster, "net allow app=db 80 7 --from app=web")?;
    assert!(added.contains("this closes db"), "{added}");
    becomes("the closed page", false, || fetches(client, &db.ip))?;
    for (guest, is_allowed) in guests.into_iter().zip([true, false]) {
        let mut shell = Shell::open(cluster, guest)?;
        for place in [&db.ip, "192.0.2.1:8080", "192.0.2.2:8080", "192.0.2.3:8080"] {
            assert_eq!(guest_fetches(&mut shell, place), is_allowed, "{} to {place}", guest.name);
        }
        assert_eq!(ctl(cluster, 2, &["net", "check", &guest.name, "db", "80"]).is_ok(), is_allowed);
    }
    assert!(guest_fetches(&mut Shell::open(cluster, db)?, "192.0.2.1:8080"), "its own forward");
    for node in 1..CLIENT {
        assert!(fetches(cluster.host(node), &db.ip), "from n{node}");
    }
    let through_forward = |passes| {
        for node in 1..CLIENT {
            becomes("the forward", passes, || fetches(client, &format!("192.0.2.{node}:8080")))?;
            assert_eq!(run(cluster, &format!("net check 192.0.2.{CLIENT} 192.0.2.{node} 8080")).is_ok(), passes);
        }
        anyhow::Ok(())
    };
    through_forward(false)?;
    run(cluster, "net allow app=db 80 --from 192.0.2.0/24")?;
    through_forward(true)?;
    run(cluster, "net rule delete app=db 80 --from 192.0.2.0/24")?;
    through_forward(false)?;
    run(cluster, "net forward add db 8080:80 --from 0.0.0.0/0 --replace --yes")?;
    through_forward(true)
}

fn rules_return_after_a_flush(cluster: &Cluster, db: &Guest) -> Result<()> {
    let host = db.host(cluster);
    let began = Instant::now();
    host.exec("nft", ["flush", "ruleset"])?;
    for (what, sign) in
        [("the rules", "waifud-rules"), ("the host's own filter", "inet waifud"), ("libvirt's filters", "libvirt-I-")]
    {
        promptly(what, SOON, || host.exec("nft", ["list", "ruleset"]).ok().filter(|all| all.contains(sign)))?;
        print_measurement(&format!("after a flush, {what}: back within {:.2?}", began.elapsed()));
    }
    // A flush in the middle of one of waifud's own changes is not reported.
    eventually("the doctor's warning", SOON, || {
        let findings = String::from_utf8(cluster.waifuctl(1, &["doctor"]).ok()?.stdout).ok()?;
        if findings.contains("another program removed the rules") {
            return Some(());
        }
        host.exec("nft", ["delete table ip waifud-rules"]).ok().and(None)
    })
}

/// A change of any table can break the ebtables that libvirt runs for a new guest.
fn guests_start_while_the_rules_change(cluster: &Cluster) -> Result<()> {
    run(cluster, "create -t tiny -n late -m 256M -N n3 --label app=db --no-start")?;
    for _ in 0..5 {
        run(cluster, "start late --no-wait")?;
        promptly("its start", SOON, || {
            ["net allow app=db 99", "net rule delete app=db 99"]
                .into_iter()
                .try_for_each(|line| run(cluster, line).map(drop))
                .ok()?;
            ctl(cluster, 1, &words("list -o name status=running")).ok().filter(|running| running.contains("late"))
        })?;
        run(cluster, "stop late --force")?;
    }
    let history = ctl(cluster, 1, &words("history late -o table"))?;
    assert!(!history.contains("failed"), "{history}");
    run(cluster, "delete late --yes").map(drop)
}

/// The client only listens, so the server is the first to send on each new node.
fn connection_survives_moves(cluster: &Cluster, db: &Guest, web: &Guest) -> Result<()> {
    Shell::open(cluster, db)?.run("(nc -l -p 7 -e sh -c 'while echo; do sleep 0.1; done' &); sleep 1")?;
    let mut shell = Shell::open(cluster, web)?;
    shell.run(&format!("(sleep 9000 | nc {} 7 > /heard &)", db.ip))?;
    let mut heard = || shell.run("wc -l < /heard").ok()?.output.trim().parse::<usize>().ok();
    eventually("the connection", SOON, || heard().filter(|lines| *lines > 0))?;
    // The second time, every packet of both is judged.
    for (node, outside) in [("n2", "all"), ("n3", "none")] {
        run(cluster, &format!("set db web --outside {outside}"))?;
        run(cluster, &format!("migrate db --to {node}"))?;
        let before = heard().context("the guest does not answer")?;
        eventually("the connection to go on", SOON, || heard().filter(|lines| *lines > before + 10))?;
    }
    Ok(())
}
