//! Template images are deleted by mistake, damaged by a faulty disk, lost with a node, or lose their template while VM disks still need
//! them. Guests keep running meanwhile and can be restarted afterwards.

use crate::{
    guest::Guest,
    support::{ctl, three_with_tiny, tiny, until},
};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};
use waifud_model::observed::VmState;
use waifud_tests::cluster::{Cluster, wait};

const IMAGES: &str = "/var/lib/waifud/images";

/// The node that took a new template is killed as soon as the template was added.
#[tokio::test(flavor = "multi_thread")]
async fn new_template_survives_the_loss_of_its_first_node() -> Result<()> {
    let mut cluster = three_with_tiny().await?;
    let copier = [2, 3].into_iter().find(|node| !images(&cluster, *node).is_empty());
    let copier = copier.context("no second copy when `template add` had returned")?;
    cluster.daemon(1).kill9()?;
    // The remaining node has to get the image from the second copy.
    let other = format!("n{}", 5 - copier);
    ctl(&cluster, copier, &["create", "-t", "tiny", "-n", "web-1", "-m", "256M", "-N", &other, "--no-wait"])?;
    let vm = until(&cluster.client(copier), "web-1", VmState::Running).await?;
    Guest::of(&cluster, &vm)?.serves(&cluster).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes minutes; tests/lab/test.sh incidents runs it"]
async fn images_in_use_are_kept_and_restored() -> Result<()> {
    let mut cluster = three_with_tiny().await?;
    let guest = tiny(&cluster, "web-1", "n2", &[]).await?;
    let process = guest.process(&cluster);
    let image = image(&cluster, 2).context("no image on n2")?;
    let original = fs::read(&image)?;

    // The images on n2 are deleted, and another node has a copy.
    fs::remove_dir_all(cluster.host(2).path(IMAGES))?;
    is_restored(&cluster, &image, &original).await?;
    // A faulty disk damages the image.
    File::options().write(true).open(&image)?.write_all_at(b"damage", 4096)?;
    is_restored(&cluster, &image, &original).await?;
    // All copies are deleted, and only the running guest still has the file open.
    for node in 1..=3 {
        fs::remove_dir_all(cluster.host(node).path(IMAGES))?;
    }
    is_restored(&cluster, &image, &original).await?;
    assert_eq!(guest.process(&cluster), process, "the guest did not notice");
    second_copy_is_made_again(&cluster).await?;
    ctl(&cluster, 1, &["reboot", "web-1"])?;
    guest.serves(&cluster).await?;

    copied_disk_keeps_its_image(&cluster, &guest, &image).await?;
    leaving_node_hands_over_its_templates(&mut cluster).await
}

/// The file of a node's only image.
fn image(cluster: &Cluster, node: usize) -> Option<PathBuf> {
    images(cluster, node).into_iter().next()
}

fn images(cluster: &Cluster, node: usize) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.host(node).path(IMAGES)).into_iter().flatten().flatten();
    let is_image = |path: &PathBuf| {
        let hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        !hidden && path.extension().is_some_and(|extension| extension != "obao")
    };
    entries.map(|entry| entry.path()).filter(is_image).collect()
}

async fn is_restored(cluster: &Cluster, image: &PathBuf, original: &[u8]) -> Result<()> {
    wait("the image to be restored", async || (fs::read(image).ok()? == original).then_some(())).await?;
    wait("the doctor to find no error", async || (templates(cluster).ok()? != "wrong").then_some(())).await
}

/// The worst verdict of the doctor about the templates on n2.
fn templates(cluster: &Cluster) -> Result<String> {
    let output = cluster.waifuctl(1, &["doctor", "-o", "json"])?;
    let all: Value = serde_json::from_slice(&output.stdout)?;
    let about = |finding: &&Value| finding["subject"] == "n2" && finding["check"] == "templates";
    let verdicts: Vec<_> =
        all.as_array().context("no list")?.iter().filter(about).map(|s| s["verdict"].as_str()).collect();
    ensure!(!verdicts.is_empty(), "no check of templates: {all:#}");
    let worst = ["wrong", "warning", "unknown"].into_iter().find(|verdict| verdicts.contains(&Some(verdict)));
    Ok(worst.unwrap_or("well").to_owned())
}

/// Only n2 has the image, until another node copies it.
async fn second_copy_is_made_again(cluster: &Cluster) -> Result<()> {
    let is_copied = || [1, 3].into_iter().any(|node| !images(cluster, node).is_empty());
    wait("a second copy", async || is_copied().then_some(())).await?;
    wait("the doctor to find it", async || (templates(cluster).ok()? == "well").then_some(())).await
}

/// A user copies a disk and then deletes the VM and its template. The copy still needs the image.
async fn copied_disk_keeps_its_image(cluster: &Cluster, guest: &Guest, image: &Path) -> Result<()> {
    let copy = guest.disk(cluster).with_file_name("mine.qcow2");
    fs::copy(guest.disk(cluster), &copy)?;
    ctl(cluster, 1, &["delete", "web-1", "--yes", "--now"])?;
    let empty = cluster.host(2).path("/var/lib/waifud/empty.qcow2");
    cluster.host(2).exec("qemu-img", ["create", "-q", "-f", "qcow2", "/var/lib/waifud/empty.qcow2", "1M"])?;
    ctl(cluster, 2, &["template", "add", "empty", "--file", empty.to_str().context("the path is not UTF-8")?])?;
    assert_eq!(images(cluster, 2).len(), 2);

    ctl(cluster, 1, &["template", "delete", "tiny", "--yes"])?;
    ctl(cluster, 1, &["template", "delete", "empty", "--yes"])?;
    wait("the unused image to be deleted", async || (images(cluster, 2) == [image]).then_some(())).await?;
    wait("the same on n1", async || images(cluster, 1).is_empty().then_some(())).await?;
    cluster.host(2).exec("qemu-img", ["check", "/var/lib/waifud/volumes/mine.qcow2"])?;
    fs::remove_file(copy)?;
    wait("the last image to be deleted", async || images(cluster, 2).is_empty().then_some(())).await
}

/// Removing the only node that has a template must not lose it. The template is copied if the node is up; otherwise the removal is
/// refused and the error names the template.
async fn leaving_node_hands_over_its_templates(cluster: &mut Cluster) -> Result<()> {
    // Cordoned nodes make no second copy.
    for node in ["n1", "n2"] {
        ctl(cluster, 3, &["node", "cordon", node])?;
    }
    let file = cluster.host(2).path("/var/lib/waifud/empty.qcow2");
    let file = file.to_str().context("the path is not UTF-8")?;
    let added = cluster.waifuctl(3, &["template", "add", "last", "--file", file])?;
    let stderr = String::from_utf8_lossy(&added.stderr);
    ensure!(added.status.success() && stderr.contains("only n3 has the image so far"), "{stderr}");
    let client = cluster.client(1);
    let name = "last".parse()?;
    wait("n1 to know where the template is", async || {
        let template = client.template(&name).await.ok()?.value;
        (template.versions.first()?.nodes.iter().map(|node| node.as_str()).eq(["n3"])).then_some(())
    })
    .await?;

    cluster.daemon(3).kill9()?;
    wait("an error that names the template", async || {
        let output = cluster.waifuctl(1, &["node", "remove", "n3", "--dry-run"]).ok()?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        (!output.status.success() && stderr.contains("n3 is off and has the only copies of last@")).then_some(())
    })
    .await?;
    cluster.start_daemon(3)?;
    wait("n3 to be alive again", async || cluster.status(1).await.ok()?.members.iter().all(|m| m.alive).then_some(()))
        .await?;

    ctl(cluster, 1, &["node", "remove", "n3", "--yes"])?;
    assert_eq!(images(cluster, 1).len(), 1, "n1 has it now");
    Ok(())
}
