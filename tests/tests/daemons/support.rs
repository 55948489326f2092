//! Shared helpers: a cluster of three nodes with a template, and requests for it.

use anyhow::Result;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use waifud_api::{client::IdempotencyKey, vm::VmCreate};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::Lab,
};

/// A cluster of three daemons.
pub(crate) async fn three() -> Result<Cluster> {
    Cluster::start(Lab::plain(3)?, WITHOUT_GUESTS).await
}

/// A cluster of three daemons with the template `disk`.
pub(crate) async fn three_with_template() -> Result<Cluster> {
    with_template(three().await?).await
}

/// Adds the template `disk` to an existing cluster and waits until the first three nodes know it.
pub(crate) async fn with_template(cluster: Cluster) -> Result<Cluster> {
    let dir = tempfile::tempdir()?;
    let image = disk_image(dir.path())?;
    let added = cluster.waifuctl(1, &["template", "add", "disk", "--file", text(&image)])?;
    assert!(added.status.success(), "{}", String::from_utf8_lossy(&added.stderr));
    for index in 1..=3 {
        let client = cluster.client(index);
        wait("the template", async || client.template(&"disk".parse().ok()?).await.ok()).await?;
    }
    Ok(cluster)
}

/// Labels the node `at` through itself: a simple change that needs a quorum.
pub(crate) fn label(cluster: &Cluster, at: usize, round: usize) -> Result<()> {
    let output = cluster.waifuctl(at, &["node", "label", &format!("n{at}"), &format!("round={round}")])?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Runs a `waifud` command on a host, and returns all that it prints. That is the error if it fails.
pub(crate) fn waifud(cluster: &Cluster, at: usize, arguments: &[&str]) -> Result<String> {
    let output = cluster.waifud(at, arguments)?;
    let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
    anyhow::ensure!(output.status.success(), "{printed}");
    Ok(printed)
}

/// Runs a `waifud` command that must fail with a message that contains `words`, and returns the message.
pub(crate) fn refused(cluster: &Cluster, at: usize, arguments: &[&str], words: &str) -> Result<String> {
    let message = match waifud(cluster, at, arguments) {
        Ok(printed) => anyhow::bail!("{arguments:?} succeeded on n{at}: {printed}"),
        Err(error) => error.to_string(),
    };
    anyhow::ensure!(message.contains(words) && !message.contains("waifud init"), "{message}");
    Ok(message)
}

/// Waits until all these nodes have the same state at the same log index.
pub(crate) async fn same_state(cluster: &Cluster, nodes: &[usize]) -> Result<()> {
    wait(&format!("equal states on {nodes:?}"), async || {
        let mut states = BTreeSet::new();
        for index in nodes {
            let state = cluster.status(*index).await.ok()?.state;
            states.insert((state.index, state.digest));
        }
        (states.len() == 1).then_some(())
    })
    .await
}

/// A small disk with a partition table, the minimum that waifud accepts as an image.
pub(crate) fn disk_image(dir: &Path) -> Result<PathBuf> {
    let raw = dir.join("disk.raw");
    std::fs::write(&raw, [])?;
    run(Command::new("truncate").args(["-s", "4M"]).arg(&raw))?;
    let mut mbr = [0u8; 512];
    mbr[446 + 4] = 0x83;
    mbr[446 + 8..446 + 12].copy_from_slice(&2048u32.to_le_bytes());
    mbr[446 + 12..446 + 16].copy_from_slice(&4096u32.to_le_bytes());
    mbr[510..].copy_from_slice(&[0x55, 0xaa]);
    std::os::unix::fs::FileExt::write_all_at(&std::fs::File::options().write(true).open(&raw)?, &mbr, 0)?;
    let image = dir.join("disk.qcow2");
    run(Command::new("qemu-img").args(["convert", "-O", "qcow2"]).arg(&raw).arg(&image))?;
    Ok(image)
}

/// Runs a tool, and fails if it fails.
pub(crate) fn run(command: &mut Command) -> Result<()> {
    let output = command.output()?;
    anyhow::ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// A path as text. Paths in tests are always UTF-8.
pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("test paths are UTF-8")
}

/// The request for a small VM that is not started.
pub(crate) fn small(name: &str) -> VmCreate {
    let mut request = VmCreate::from_template("disk".parse().expect("a template's name"));
    request.name = Some(name.parse().expect("a VM's name"));
    request.memory = waifud_model::size::ByteSize::mib(64);
    request.disk = Some(waifud_model::size::ByteSize::mib(16));
    request.start = false;
    request
}

/// An idempotency key, used for one request and its retries.
pub(crate) fn key(text: &str) -> IdempotencyKey {
    text.parse().expect("an idempotency key")
}

/// The certificate of the CA for HTTPS, as n1 presents it.
pub(crate) async fn https_ca(cluster: &Cluster) -> Result<String> {
    let connect = ["s_client", "-showcerts", "-connect", "127.0.0.1:7443"];
    wait("HTTPS", async || last_certificate(&cluster.host(1).exec("openssl", connect).ok()?)).await
}

/// The certificate of the CA that signed a node's certificate for other nodes.
pub(crate) fn node_ca(cluster: &Cluster, node: usize) -> Result<String> {
    let files = std::fs::read_dir(cluster.host(node).path("/var/lib/waifud/cluster/identity"))?;
    let found = files.flatten().find_map(|file| last_certificate(&std::fs::read_to_string(file.path()).ok()?));
    found.ok_or_else(|| anyhow::anyhow!("n{node} has no certificate"))
}

fn last_certificate(text: &str) -> Option<String> {
    let end = "-----END CERTIFICATE-----";
    Some(format!("{}{end}\n", text.get(text.rfind("-----BEGIN CERTIFICATE-----")?..text.rfind(end)?)?))
}
