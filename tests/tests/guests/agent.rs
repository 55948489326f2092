//! Commands and files in a real Debian through its guest agent, also without a network; CPUs that it brings online, and
//! file systems that it freezes.
//! All requests go through a node that does not run the guest. A boot takes minutes, so the guest is that of
//! `datasources`.

use super::{guest::Guest, support::ctl};
use anyhow::{Context, Result, ensure};
use std::{
    fs,
    io::Write as _,
    process::{Command, Output, Stdio},
};
use waifud_tests::{
    cluster::{Cluster, SOON},
    lab::{eventually, program},
};

/// Twenty times what one request to the agent holds.
const LARGE: usize = 1_000_000;

/// Checks the guest `web-1`, which has one CPU and does not run on n1. Afterwards it has no network.
pub(super) fn check(cluster: &Cluster, guest: &Guest) -> Result<()> {
    // There is no SSH key here, so only the guest itself can report the result of its cloud-init.
    let waited = cluster.waifuctl(1, &["wait", "web-1", "--for", "cloud-init", "--timeout", "15m"])?;
    assert!(waited.status.success() && !String::from_utf8_lossy(&waited.stderr).contains("warning"), "{waited:?}");
    commands_behave_as_if_they_ran_here(cluster)?;
    files_are_copied_unchanged(cluster)?;
    agent_is_shown(cluster)?;
    new_cpu_is_online(cluster)?;
    snapshot_freezes_and_thaws(cluster)?;
    commands_are_in_the_audit_trail(cluster)?;
    commands_run_without_a_network(cluster, guest)
}

/// Runs a command in the guest, with this input.
fn exec(cluster: &Cluster, command: &[&str], stdin: &[u8]) -> Result<Output> {
    let mut child = Command::new(program("waifuctl")?)
        .env_clear()
        .env("WAIFU_HOST", cluster.endpoint(1).to_string())
        .args(["exec", "web-1", "--"])
        .args(command)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    child.stdin.take().context("no input")?.write_all(stdin)?;
    Ok(child.wait_with_output()?)
}

/// The output of a command that succeeds.
fn output_of(cluster: &Cluster, command: &[&str]) -> Result<String> {
    let output = exec(cluster, command, b"")?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {} {stderr}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn commands_behave_as_if_they_ran_here(cluster: &Cluster) -> Result<()> {
    let script = "printf '<%s>' \"$@\"; cat; echo oops >/dev/stderr; exit 42";
    let output = exec(cluster, &["sh", "-c", script, "sh", "a b", "*", "it's $HOME"], b"input")?;
    assert_eq!(String::from_utf8_lossy(&output.stdout), "<a b><*><it's $HOME>input");
    assert_eq!((String::from_utf8_lossy(&output.stderr).as_ref(), output.status.code()), ("oops\n", Some(42)));
    assert_eq!(output_of(cluster, &["id", "-un"])?, "root");
    assert_eq!(exec(cluster, &["/no/such/program"], b"")?.status.code(), Some(127));
    let large = vec![b'x'; LARGE];
    assert!(exec(cluster, &["cat"], &large)?.stdout == large, "large input and output arrive whole");

    let late = cluster.waifuctl(1, &["exec", "web-1", "--timeout", "3s", "--", "sleep", "1234"])?;
    assert_eq!(late.status.code(), Some(6), "{}", String::from_utf8_lossy(&late.stderr));
    eventually("the end of the command", SOON, || {
        let running = exec(cluster, &["pgrep", "-fx", "sleep 1234"], b"").ok()?;
        (running.status.code() == Some(1)).then_some(())
    })
}

fn files_are_copied_unchanged(cluster: &Cluster) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let local = dir.path().join("a file");
    let path = local.to_str().context("the path is not UTF-8")?;
    let contents: Vec<u8> = (0..LARGE).map(|n| n.to_le_bytes()[1]).collect();
    fs::write(&local, &contents)?;
    ctl(cluster, 1, &["file", "push", path, "web-1:/srv/", "--mode", "640"])?;
    assert_eq!(output_of(cluster, &["stat", "--format", "%a %U %s", "/srv/a file"])?, format!("640 root {LARGE}"));
    fs::remove_file(&local)?;
    ctl(cluster, 1, &["file", "pull", "web-1:/srv/a file", dir.path().to_str().context("the path is not UTF-8")?])?;
    assert!(fs::read(&local)? == contents);
    assert_eq!(ctl(cluster, 1, &["file", "pull", "web-1:/etc/hostname", "-"])?.trim(), "web-1");
    let missing = cluster.waifuctl(1, &["file", "pull", "web-1:/no/such/file", "-"])?;
    let stderr = String::from_utf8_lossy(&missing.stderr).into_owned();
    assert!(missing.status.code() == Some(2) && stderr.contains("No such file"), "{stderr}");
    Ok(())
}

fn agent_is_shown(cluster: &Cluster) -> Result<()> {
    let shown = || ctl(cluster, 1, &["show", "web-1"]).ok().filter(|shown| shown.contains("answers (version "));
    eventually("the agent's version", SOON, shown).map(drop)
}

/// Debian leaves a new CPU offline.
fn new_cpu_is_online(cluster: &Cluster) -> Result<()> {
    assert_eq!(output_of(cluster, &["nproc"])?, "1");
    ctl(cluster, 1, &["resize", "web-1", "-c", "2"])?;
    assert_eq!(output_of(cluster, &["nproc"])?, "2");
    Ok(())
}

fn snapshot_freezes_and_thaws(cluster: &Cluster) -> Result<()> {
    // A snapshot does not count as frozen if that takes more than ten seconds, which happens on a busy machine.
    eventually("a frozen snapshot", SOON, || {
        ctl(cluster, 1, &["snapshot", "create", "web-1", "-o", "json"])
            .ok()
            .filter(|taken| taken.contains("\"frozen\": true"))
    })?;
    // A frozen guest's agent runs no commands.
    output_of(cluster, &["sh", "-c", "touch /srv/thawed && sync"]).map(drop)
}

fn commands_are_in_the_audit_trail(cluster: &Cluster) -> Result<()> {
    let trail = || ctl(cluster, 1, &["audit", "--to", "vm/web-1", "--limit", "1000"]).ok();
    for opened in ["ssh", "command", "file (read)", "file (written)"] {
        let entry = format!("opened console={opened}");
        eventually(&format!("the entry for {opened}"), SOON, || trail().filter(|trail| trail.contains(&entry)))?;
    }
    Ok(())
}

fn commands_run_without_a_network(cluster: &Cluster, guest: &Guest) -> Result<()> {
    output_of(cluster, &["sh", "-c", "for card in /sys/class/net/e*; do ip link set ${card##*/} down; done"])?;
    let ping = guest.host(cluster).exec("ping", ["-c", "1", "-W", "1", &guest.ip]);
    assert!(ping.is_err(), "the guest has no network");
    assert_eq!(output_of(cluster, &["hostname"])?, "web-1");
    Ok(())
}
