//! The most common problems, caused on real hosts one after the other. `waifuctl doctor`, run against a healthy node, reports each
//! with its meaning and remedy, and reports success again once it is fixed. Two of the ten problems cannot be caused here, because
//! the hosts share a clock and a build: clock differences and version differences.

use super::support::{ctl, refused, three_of};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::fs;
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::{Lab, eventually},
};

/// Another program on the name server's port, which sends every packet back.
const ECHO: &str = "import socket\ns=socket.socket(socket.AF_INET,socket.SOCK_DGRAM)\ns.bind(('127.0.0.1',7453))\n\
                    while True: s.sendto(*s.recvfrom(512))\n";
const CERTIFICATE: &str = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3 -subj /CN=n2 \
                           -addext subjectAltName=DNS:n2 -keyout /etc/waifud/n2.key -out /etc/waifud/n2.crt";

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_common_problems_and_their_remedies() -> Result<()> {
    let mut cluster = three_of(Lab::new(3)?, "").await?;
    all_checks_pass(&cluster).await?;
    emulation_can_be_acknowledged(&cluster)?;
    libvirt_is_gone(&cluster).await?;
    a_route_overlaps_the_vm_range(&cluster).await?;
    the_disk_is_full(&cluster).await?;
    the_configuration_is_wrong(&mut cluster).await?;
    nodes_fall_silent(&mut cluster).await
}

fn emulation_can_be_acknowledged(cluster: &Cluster) -> Result<()> {
    let acknowledged = || ctl(cluster, 3, &["doctor", "-o", "json"]).map(|all| all.matches("\"acknowledged\"").count());
    ctl(cluster, 1, &["doctor", "--acknowledge", "kvm"])?;
    assert_eq!(acknowledged()?, 3);
    ctl(cluster, 1, &["doctor", "--unacknowledge", "kvm", "--node", "n2"])?;
    assert_eq!(acknowledged()?, 2);
    refused(cluster, 1, &["doctor", "--acknowledge", "libvirt"], "no node that answers has a warning")
}

/// One result of the doctor.
#[derive(Debug, PartialEq)]
struct Finding {
    verdict: String,
    seen: String,
    remedy: Option<String>,
}

/// The result of one check of a subject, through n1, and the exit code of `waifuctl`.
fn check_result(cluster: &Cluster, subject: &str, check: &str) -> Result<(Finding, Option<i32>)> {
    let output = cluster.waifuctl(1, &["doctor", "-o", "json"])?;
    let all: Value =
        serde_json::from_slice(&output.stdout).with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
    let is_it = |finding: &&Value| finding["subject"] == subject && finding["check"] == check;
    let one = all.as_array().context("no list")?.iter().find(is_it).with_context(|| format!("no {check}: {all:#}"))?;
    let text = |key: &str| one[key].as_str().map(str::to_owned);
    let finding = Finding {
        verdict: text("verdict").context("no verdict")?,
        seen: text("seen").context("no finding")?,
        remedy: text("remedy"),
    };
    Ok((finding, output.status.code()))
}

/// Waits until this check of n2 has this verdict, and returns the result.
async fn has_verdict(cluster: &Cluster, check: &str, verdict: &str) -> Result<Finding> {
    let (finding, code) = wait(&format!("{check} to be {verdict}"), async || {
        check_result(cluster, "n2", check).ok().filter(|(finding, _)| finding.verdict == verdict)
    })
    .await
    .with_context(|| format!("{:?}", check_result(cluster, "n2", check)))?;
    ensure!((verdict == "wrong") <= (code == Some(1)), "{finding:?} ends with {code:?}");
    ensure!((verdict != "well") == finding.remedy.is_some(), "{finding:?}");
    Ok(finding)
}

async fn all_checks_pass(cluster: &Cluster) -> Result<()> {
    for check in ["clock", "disk", "libvirt", "routes", "dns", "certificates", "redis"] {
        has_verdict(cluster, check, "well").await?;
    }
    // Its verdict depends on the machine: without KVM, the test emulates its guests.
    check_result(cluster, "n2", "kvm")?;
    for check in ["quorum", "versions"] {
        let (finding, code) = check_result(cluster, "cluster", check)?;
        assert_eq!((finding.verdict.as_str(), code), ("well", Some(0)), "{finding:?}");
    }
    Ok(())
}

async fn libvirt_is_gone(cluster: &Cluster) -> Result<()> {
    cluster.host(2).libvirtd_kill()?;
    let finding = has_verdict(cluster, "libvirt", "wrong").await?;
    assert!(finding.remedy.is_some_and(|remedy| remedy.contains("systemctl start libvirtd")));
    let plan = |more: &[&str]| {
        ctl(cluster, 1, &[&["create", "-t", "tiny", "-m", "256M", "--dry-run", "-o", "json"], more].concat())
    };
    let is_avoided = || plan(&[]).ok().map(|plan| plan.contains("cannot reach its libvirt"));
    wait("new VMs to avoid n2", async || is_avoided()?.then_some(())).await?;
    assert!(plan(&["--node", "n2"])?.contains("waits until libvirt is back"));
    cluster.host(2).libvirtd_start()?;
    wait("n2 to get VMs again", async || (!is_avoided()?).then_some(())).await?;
    has_verdict(cluster, "libvirt", "well").await.map(drop)
}

async fn a_route_overlaps_the_vm_range(cluster: &Cluster) -> Result<()> {
    let route = |verb: &str| cluster.host(2).exec("ip", ["route", verb, "10.77.200.0/24", "dev", "lo"]);
    route("add")?;
    let finding = has_verdict(cluster, "routes", "warning").await?;
    assert!(finding.seen.contains("10.77.200.0/24"), "{finding:?}");
    route("delete")?;
    has_verdict(cluster, "routes", "well").await.map(drop)
}

/// Mounts a small file system over the data directory for a moment. The daemon keeps using the files that it has open, and may have
/// opened others there by the time that it is unmounted.
async fn the_disk_is_full(cluster: &Cluster) -> Result<()> {
    let dir = "/var/lib/waifud";
    cluster.host(2).exec("mount", ["-t", "tmpfs", "-o", "size=64m", "tmpfs", dir])?;
    let finding = has_verdict(cluster, "disk", "wrong").await;
    cluster.host(2).exec("umount", ["--lazy", dir])?;
    let finding = finding?;
    assert!(finding.seen.contains("64 MiB") && finding.seen.contains(dir), "{finding:?}");
    has_verdict(cluster, "disk", "well").await.map(drop)
}

/// A certificate that expires soon, a Redis that does not exist, and another program on the name server's port.
async fn the_configuration_is_wrong(cluster: &mut Cluster) -> Result<()> {
    cluster.daemon(2).terminate(waifud_tests::cluster::SOON)?;
    let host = cluster.host(2);
    let mut words = CERTIFICATE.split_whitespace();
    host.exec(words.next().context("no program")?, words)?;
    let mut other_program = host.spawn("python3", ["-c", ECHO])?;
    eventually("the port to be taken", waifud_tests::cluster::SOON, || {
        host.exec("sh", ["-c", "ss -lnu | grep 127.0.0.1:7453"]).ok()
    })?;
    let file = host.path("/etc/waifud/waifud.toml");
    let before = fs::read_to_string(&file)?;
    let more = "[api]\ntls_cert = \"/etc/waifud/n2.crt\"\ntls_key = \"/etc/waifud/n2.key\"\n\
                [cache]\nredis_url = \"redis://127.0.0.1:6390\"\n";
    fs::write(&file, format!("{before}{more}"))?;
    cluster.start_daemon(2)?;

    let finding = has_verdict(cluster, "certificates", "warning").await?;
    assert!(finding.seen.contains("n2.crt is valid for 2 days"), "{finding:?}");
    has_verdict(cluster, "redis", "warning").await?;
    let finding = has_verdict(cluster, "dns", "wrong").await?;
    assert!(finding.remedy.is_some_and(|remedy| remedy.contains("sport = :7453")), "{}", finding.seen);

    other_program.kill9()?;
    has_verdict(cluster, "dns", "well").await?;
    cluster.daemon(2).terminate(waifud_tests::cluster::SOON)?;
    fs::write(&file, before)?;
    cluster.start_daemon(2)?;
    for check in ["certificates", "redis"] {
        has_verdict(cluster, check, "well").await?;
    }
    Ok(())
}

async fn nodes_fall_silent(cluster: &mut Cluster) -> Result<()> {
    cluster.daemon(3).kill9()?;
    wait("n3 to be reported as silent", async || {
        let output = cluster.waifuctl(1, &["doctor", "-o", "json"]).ok()?;
        String::from_utf8_lossy(&output.stdout).contains("n3 is silent").then_some(())
    })
    .await?;
    assert_eq!(check_result(cluster, "cluster", "quorum")?.0.verdict, "well");
    cluster.daemon(2).kill9()?;
    let (finding, code) = wait("the missing quorum to be reported", async || {
        check_result(cluster, "cluster", "quorum").ok().filter(|(finding, _)| finding.verdict == "wrong")
    })
    .await?;
    assert_eq!(code, Some(1));
    assert!(finding.seen.contains("n2, n3") && finding.remedy.is_some(), "{finding:?}");
    Ok(())
}
