//! Runs the panel's browser tests, which are in `web/panel/test/browser`, in a real Chromium.
//!
//! `real.mjs` uses three nodes and one guest over HTTPS, and asks this test to kill daemons. `invented.mjs` needs no node:
//! it serves the built panel with answers that real nodes do not give on demand. `real-app.mjs` uses a real app.

use super::support::ctl;
use anyhow::{Context, Result, ensure};
use std::{
    io::{BufRead as _, BufReader, Read as _},
    path::Path,
    process::{Command, Stdio},
    thread,
};
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{Lab, Registry, Tailscaled, apps_image, tiny_image},
};

const PANEL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../web/panel");

/// Runs a script with `node`, passes each line of its output to `on_line`, and fails with all output if the script fails.
fn run_script(mut node: Command, script: &str, mut on_line: impl FnMut(&str) -> Result<()>) -> Result<()> {
    ensure!(Path::new(PANEL).join("node_modules").is_dir(), "playwright is missing: run tests/lab/build.sh");
    let mut child = node
        .arg(Path::new(PANEL).join("test/browser").join(script))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("cannot run node")?;
    let stdout = child.stdout.take().context("its output is a pipe")?;
    let mut stderr = child.stderr.take().context("its error output is a pipe")?;
    // A thread of its own, so that a long report cannot fill the pipe and block the script.
    let errors = thread::spawn(move || {
        let mut text = String::new();
        stderr.read_to_string(&mut text).map(|_| text)
    });
    let mut steps = Vec::new();
    for line in BufReader::new(stdout).lines() {
        let line = line?;
        on_line(&line)?;
        steps.push(line);
    }
    let status = child.wait()?;
    let errors = errors.join().ok().context("reading the error output panicked")??;
    ensure!(status.success(), "{script} ended with {status}:\n{}\n{errors}", steps.join("\n"));
    ensure!(steps.iter().any(|line| line.starts_with("ok: ")), "{script} ran no step");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn panel_manages_a_guest_and_outlives_its_node() -> Result<()> {
    let image = tiny_image()?;
    // The browser gets a host of its own: Chromium aborts requests when an interface appears, such as a guest's tap.
    let lab = Lab::new(4)?;
    let _tailscaled = Tailscaled::start(lab.host(1))?;
    let settings = format!("{WITH_GUESTS}[images]\nallow_private_urls = true\n");
    let mut cluster = Cluster::start_on(lab, 3, &settings).await?;
    let by_name = format!("https://{}:7443", Tailscaled::NAME);
    wait("n1 to have Tailscale's certificate", async || {
        let node = cluster.client(1).node(&"n1".parse().ok()?).await.ok()?.value;
        (node.panel? == by_name).then_some(())
    })
    .await?;
    let created = cluster.waifuctl(1, &["token", "create", "--role", "admin", "--for", "browser"])?;
    ensure!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));
    let by_address = |index| format!("https://{}:7443", cluster.host(index).address());
    let origins = [by_name, by_address(2), by_address(3)];
    // The script shares this directory.
    cluster.host(3).exec("mount", ["-t", "tmpfs", "-o", "nosuid,nodev", "none", "/media"])?;

    let mut node = cluster.host(4).command("node");
    node.env("PANEL_NODES", origins.join(" "))
        .env("PANEL_N1", cluster.host(1).address().to_string())
        .env("PANEL_SELF", cluster.host(4).address().to_string())
        .env("PANEL_TOKEN", String::from_utf8(created.stdout)?.trim())
        .env("PANEL_IMAGE", &image);
    run_script(node, "real.mjs", |line| {
        if let Some(index) = line.strip_prefix("kill: ") {
            cluster.daemon(index.parse()?).kill9()?;
        }
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh apps_panel runs it"]
async fn panel_runs_a_real_app() -> Result<()> {
    let image = apps_image()?.display().to_string();
    let cluster = Cluster::start_on(Lab::new(2)?, 1, WITH_GUESTS).await?;
    let laptop = cluster.host(2);
    let _registry = Registry::start(laptop)?;
    ctl(&cluster, 1, &["template", "add", "apps", "--file", &image])?;
    let mut node = laptop.command("node");
    node.env("PANEL_N1", cluster.host(1).address().to_string())
        .env("PANEL_REGISTRY", format!("{}:5000", laptop.address()))
        .env("PANEL_TOKEN", ctl(&cluster, 1, &["token", "create", "--role", "operator"])?.trim());
    Registry::push(laptop, "web", "1")?;
    run_script(node, "real-app.mjs", |line| match line.strip_prefix("push: ") {
        Some(version) => Registry::push(laptop, "web", version),
        None => Ok(()),
    })
}

#[test]
fn panel_copes_with_unusual_answers() -> Result<()> {
    run_script(Command::new("node"), "invented.mjs", |_| Ok(()))
}
