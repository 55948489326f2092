//! A template from the catalog while its server changes the image, changes nothing, or misbehaves.

use super::{
    https_ca::admin,
    support::text,
    template_versions::versions,
    templates::{refused, stored},
};
use anyhow::Result;
use std::fs;
use waifud_model::digest::Blake3;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::{Lab, WebServer},
};

pub(crate) const IMAGE: &str = "base.vmdk.gz";
const REFRESH: [&str; 3] = ["template", "refresh", "base"];

/// A cluster with these `[images]` settings, whose catalog has `base` on a server. Only the lab's hosts are allowed.
pub(crate) async fn with_entry(nodes: usize, settings: &str) -> Result<(Cluster, WebServer)> {
    let lab = Lab::plain(nodes)?;
    let allowed = format!("allowed_hosts = ['{}']\n{settings}", lab.host(1).address());
    let cluster = Cluster::start(lab, &WITHOUT_GUESTS.replace("allow_private_urls = true", &allowed)).await?;
    let server = WebServer::start(cluster.host(1))?;
    admin(&cluster, &["template", "catalog", "add", "base", "--url", &server.url(IMAGE), "--sums", "SUMS"])?;
    Ok((cluster, server))
}

/// Publishes release `n` under the one URL, and returns its version.
pub(crate) fn release(server: &WebServer, n: u8) -> Result<Blake3> {
    server.publish(&format!(
        "[ -e {n}.gz ] || {{ head -c 512K /dev/urandom > raw; qemu-img convert -f raw -O vmdk raw {n}; gzip {n}; }}
         cp {n}.gz new; mv new {IMAGE}; sha512sum {IMAGE} > new; mv new SUMS"
    ))?;
    Ok(Blake3::of(&fs::read(server.root.join(IMAGE))?))
}

pub(crate) async fn listed(cluster: &Cluster) -> Result<Vec<Blake3>> {
    Ok(versions(cluster, "base").await?.iter().map(|version| version.version).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn template_follows_the_content_behind_its_url() -> Result<()> {
    let (cluster, server) = &with_entry(2, "").await?;
    let first = release(server, 1)?;
    admin(cluster, &["template", "add", "base"])?;
    assert!(stored(cluster, 2).iter().any(|name| name.ends_with(".qcow2")), "a second node has it");
    admin(cluster, &["create", "-t", "base", "-n", "old", "--no-start", "--no-wait"])?;
    admin(cluster, &["template", "add", "base"])?;
    admin(cluster, &REFRESH[..2])?;
    assert_eq!(server.answers("SUMS"), ["200", "200", "304"]);
    assert_eq!(server.answers(IMAGE), ["200"]);

    let second = release(server, 2)?;
    bad_answers_change_nothing(cluster, server)?;
    server.publish(&format!("touch {IMAGE}.cut"))?;
    admin(cluster, &REFRESH)?;
    assert!(server.answers(IMAGE).pop().is_some_and(|last| last.starts_with("206")));
    assert_eq!(listed(cluster).await?, [second, first]);

    // An operator goes back with the old file, and a refresh does not undo that.
    admin(cluster, &["template", "add", "base", "--file", text(&server.root.join("1.gz"))])?;
    admin(cluster, &REFRESH)?;
    admin(cluster, &["template", "add", "base", "--if-not-exists"])?;
    assert_eq!(listed(cluster).await?, [first, second]);

    // Content that returns is not downloaded again. Three versions stay, and the one that a VM uses.
    let downloads = server.answers(IMAGE).len();
    for n in [3, 4, 3, 5] {
        release(server, n)?;
        admin(cluster, &REFRESH)?;
    }
    assert_eq!(server.answers(IMAGE).len(), downloads + 3);
    let newest = release(server, 5)?;
    assert_eq!(listed(cluster).await?, [newest, release(server, 3)?, release(server, 4)?, first]);
    assert_eq!(admin(cluster, &["template", "delete", "--unused", "--dry-run", "-o", "name"])?.lines().count(), 2);
    admin(cluster, &["template", "delete", "--unused", "--yes"])?;
    assert_eq!(listed(cluster).await?, [newest, first]);

    admin(cluster, &["template", "add", "base", "--file", text(&server.root.join("2.gz"))])?;
    refused(cluster, &REFRESH, &["no source"])
}

fn bad_answers_change_nothing(cluster: &Cluster, server: &WebServer) -> Result<()> {
    for (fault, reason) in [
        (format!("touch {IMAGE}.short"), "sha-512"),
        (format!("echo more >> {IMAGE}"), "sha-512"),
        (format!("echo http://127.0.0.1:8099/2.gz > {IMAGE}.redirect"), "own networks"),
    ] {
        server.publish(&fault)?;
        refused(cluster, &REFRESH, &[reason])?;
        server.publish(&format!("rm -f {IMAGE}.*; cp 2.gz {IMAGE}"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn templates_refresh_by_themselves_and_doctor_names_failures() -> Result<()> {
    let (cluster, server) = &with_entry(1, "refresh_every = '500ms'").await?;
    release(server, 1)?;
    admin(cluster, &["template", "add", "base"])?;
    admin(cluster, &["template", "set", "base", "--keep", "1"])?;
    let doctor_warns = async |expected| {
        wait("the doctor", async || {
            let report = String::from_utf8(cluster.waifuctl(1, &["doctor"]).ok()?.stdout).ok()?;
            (report.contains("could not refresh base") == expected).then_some(())
        })
        .await
    };
    server.publish("rm SUMS")?;
    doctor_warns(true).await?;
    admin(cluster, &["template", "set", "base", "--auto-refresh", "no"])?;
    doctor_warns(false).await?;
    let second = release(server, 2)?;
    admin(cluster, &["template", "set", "base", "--auto-refresh", "yes"])?;
    wait("the new version alone", async || (listed(cluster).await.ok()? == [second]).then_some(())).await
}
