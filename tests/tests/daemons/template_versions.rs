//! Versions of a template from a web server: published checksums, the system in the image, and the way back.

use super::{
    https_ca::admin,
    support::{disk_image, text, three},
    templates::refused,
};
use anyhow::Result;
use std::fs;
use waifud_api::template::TemplateVersion;
use waifud_model::node::Arch;
use waifud_tests::cluster::Cluster;
use waifud_tests::lab::WebServer;

pub(crate) async fn versions(cluster: &Cluster, template: &str) -> Result<Vec<TemplateVersion>> {
    Ok(cluster.client(1).template(&template.parse()?).await?.value.versions)
}

#[tokio::test(flavor = "multi_thread")]
async fn downloads_are_verified_described_and_can_be_taken_back() -> Result<()> {
    let mut cluster = three().await?;
    let server = WebServer::start(cluster.host(1))?;
    disk_image(&server.root)?;
    let line = server.publish("mv disk.qcow2 debian-arm64.qcow2; sha512sum d* > SUMS; grep arm64 SUMS")?;
    let [image, sums] = ["debian-arm64.qcow2", "SUMS"].map(|file| server.url(file));
    let add = ["template", "add", "base", "--url", &image, "--sums", &sums];
    admin(&cluster, &add)?;
    admin(&cluster, &[&add[..], &["--if-not-exists"]].concat())?;
    let first = versions(&cluster, "base").await?.remove(0);
    assert_eq!((&first.user, first.arch), (&Some("debian".parse()?), Some(Arch::Aarch64)));
    refused(&cluster, &["create", "-t", "base"], &["aarch64"])?;

    // A document finds the version by its SHA-512, and corrects the user.
    let file = server.root.join("base.yaml");
    fs::write(&file, format!("kind: template\nname: base\nurl: {image}\nuser: admin\nsha512: {line}"))?;
    admin(&cluster, &["apply", "-f", text(&file)])?;
    assert!(admin(&cluster, &["apply", "-f", text(&file), "--dry-run"])?.contains("1 unchanged"));
    assert!(admin(&cluster, &["export", "template/base"])?.contains("user: admin"));

    server.publish("qemu-img resize -q debian-arm64.qcow2 8M; echo '<html>' > login; truncate -s 5M large")?;
    refused(&cluster, &[&add[..2], &["other"], &add[3..]].concat(), &["sha-512"])?;
    refused(&cluster, &add[..5], &["only https"])?;
    refused(
        &cluster,
        &[&add[..6], &[&server.url("login")]].concat(),
        &["no sha-256 or sha-512 for debian-arm64.qcow2"],
    )?;
    refused(&cluster, &[&add[..6], &[&server.url("large")]].concat(), &["no file of checksums"])?;
    refused(&cluster, &[&add[..4], &[&server.url("login"), "--checksum", &line]].concat(), &["web page"])?;
    server.publish("sha256sum --tag d* > SUMS")?;
    admin(&cluster, &add)?;
    let second = versions(&cluster, "base").await?.remove(0);
    assert!(second.version != first.version && second.user == "admin".parse().ok(), "{second:?}");

    cluster.daemon(3).kill9()?;
    admin(&cluster, &["template", "set", &format!("base@{}", first.version), "--newest", "--arch", "amd64"])?;
    admin(&cluster, &["create", "-t", "base", "-n", "old", "--no-start", "--no-wait"])?;
    assert_eq!(cluster.client(1).vm(&"old".parse()?).await?.value.template.version, first.version);
    Ok(())
}
