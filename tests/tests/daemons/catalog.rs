//! The stock catalog, against a server that has the layouts of all distributions.

use super::{
    https_ca::admin, refresh::with_entry, support::disk_image, template_versions::versions, templates::refused,
};
use anyhow::{Context, Result};
use std::fs;
use waifud_api::catalog::CatalogEntry;
use waifud_model::hardware::Firmware;
use waifud_tests::lab::WebServer;

const STOCK: &str = include_str!("../../../web/control/src/templates/catalog/stock.toml");
const FILE: &str = "/etc/waifud/catalog.toml";

/// Publishes an entry's image with this version number, and its checksum as its distribution writes it.
fn publish(server: &WebServer, entry: &CatalogEntry, number: &str) -> Result<()> {
    let path = entry.url.replace(&server.url(""), "").replace('*', number);
    let (directory, file) = path.rsplit_once('/').context("no directory")?;
    let sum = match entry.name.as_str().split('-').next() {
        Some("debian") => "sha512sum $f",
        Some("ubuntu") => "sha256sum --binary $f",
        Some("alpine") => "sha512sum $f | cut -c -128",
        Some("fedora" | "centos" | "rocky") => "echo \"# $f: 1 bytes\"; sha256sum --tag $f",
        _ => "sha256sum $f",
    };
    let sums = entry.sums.as_deref().unwrap_or("/dev/null").replace("{file}", file);
    server
        .publish(&format!("d={directory} f={file}; mkdir -p $d; ln -f disk.qcow2 $d/$f; cd $d; ({sum}) >> {sums}"))
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_stock_layout_is_checked_and_can_be_added() -> Result<()> {
    let (cluster, server) = &with_entry(1, &format!("catalog = '{FILE}'")).await?;
    admin(cluster, &["template", "catalog", "delete", "base"])?;
    refused(cluster, &["template", "catalog"], &[FILE, "no such file"])?;

    disk_image(&server.root)?;
    let pinned = server.publish("sha256sum disk.qcow2 | head -c 64")?;
    let mirrored = STOCK.lines().map(|line| match line.split_once(".sha256 = ") {
        Some((arch, _)) => format!("{arch}.sha256 = '{pinned}'"),
        // A file without a checksum is not fetched over http.
        None if line.contains("haos_ova") => {
            format!("{}\r\nx86_64.sums = 'SUMS'", line.replace("https://", &server.url("")))
        }
        None => line.replace("https://", &server.url("")),
    });
    fs::write(cluster.host(1).path(FILE), mirrored.collect::<Vec<_>>().join("\r\n"))?;
    let mut entries = cluster.client(1).catalog().await?.value;
    // It is built, and has no file on a server.
    entries.retain(|entry| entry.name.as_str() != "apps");
    for entry in entries {
        assert_eq!(entry.origin, "file", "{entry:?}");
        ["9", "10"].into_iter().try_for_each(|number| publish(server, &entry, number))?;
    }
    admin(cluster, &["template", "catalog", "--all", "--check"])?;

    for name in ["debian-13", "fedora-45", "alpine-3.22"] {
        admin(cluster, &["template", "add", name])?;
    }
    assert!(versions(cluster, "alpine-3.22").await?[0].url.as_ref().is_some_and(|url| url.contains("3.22.10-")));
    admin(cluster, &["create", "-t", "alpine-3.22", "-n", "a", "--no-start", "--no-wait"])?;
    assert_eq!(cluster.client(1).vm(&"a".parse()?).await?.value.hardware.firmware, Firmware::Uefi);
    refused(cluster, &["set", "a", "--firmware", "bios"], &["does not start with a bios"])?;
    admin(cluster, &["template", "add", "arm", "--catalog", "opensuse-leap-16.0", "--arch", "arm64"])?;
    let arm = versions(cluster, "arm").await?.remove(0);
    assert!(arm.user == "sles".parse().ok() && arm.url.is_some_and(|url| url.contains("aarch64")));

    refused(cluster, &["template", "add", "homeassistant"], &["did you mean \"haos\""])?;
    refused(cluster, &["template", "add", "debain-13"], &["did you mean \"debian-13\""])?;
    server.publish("find . -path '*trixie*' -name '*.qcow2' -delete")?;
    refused(cluster, &["template", "catalog", "debian", "--check"], &["1 of 5 entries failed"])
}
