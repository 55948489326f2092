//! OpenTofu manages every kind of object, and returns removed attributes to their defaults.

use super::{small, vm};
use crate::{
    lines::{ctl, shows},
    support::disk_image,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::fs;
use waifud_api::object::{KINDS, ObjectQuery};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab, Tofu, WebServer},
};

/// `HERE` is a directory. All secrets contain `covert`.
const EVERY_KIND: &str = r##"
resource "waifud_cluster" "it" {
  time_zone       = "europe/berlin"
  overcommit_disk = 2
}
resource "waifud_node" "it" {
  name         = "n1"
  labels       = { room = "a" }
  count_memory = "running"
}
resource "waifud_device" "it" {
  name = "media"
  node = "n1"
  dir  = "SHARED"
}
resource "waifud_pool" "it" {
  name    = "big"
  dir     = "/var/lib/waifud/"
  nodes   = ["n1"]
  reserve = "1024M"
}
resource "waifud_safety_rule" "it" {
  labels   = { env = "prod" }
  replica  = "60s"
  failover = "automatic"
}
resource "waifud_catalog" "it" {
  name = "own"
  url  = "https://images.invalid/own.qcow2"
  sums = "SUMS"
}
resource "waifud_cloud_init" "it" {
  user_data = "#cloud-config\npassword: covert\n"
}
resource "waifud_peer" "it" {
  name = "laptop"
  key  = "xTIBA5rboUvnH4htodjb6e697QjLERt1NAB4mZqp8Dg="
}
resource "waifud_storage_access" "it" {
  storage = "ceph"
  labels  = { app = "k8s" }
}
resource "waifud_backup_target" "it" {
  name     = "nas"
  location = "HERE"
  password = "a covert password"
  rate     = "1024M"
}
resource "waifud_alerts" "it" {
  name    = "rack"
  webhook = "http://127.0.0.1:8098/covert"
}
resource "waifud_heartbeat" "it" {
  url = "http://127.0.0.1:8099/?covert"
}
resource "waifud_backup_schedule" "it" {
  target = waifud_backup_target.it.name
  vm     = waifud_vm.db.name
  every  = "24h"
  keep   = "7d"
}
resource "waifud_snapshot_schedule" "it" {
  labels = { app = "db" }
  at     = "03:00"
  keep   = "3d"
}
resource "waifud_sso" "it" {
  issuer          = "http://127.0.0.1:8099"
  client_id       = "waifud"
  client_secret   = "covert"
  session_seconds = 600
  rules = jsonencode([
    { group = "admins", role = "admin" },
    { group = "web", role = "operator", scope = { team = "web" }, max_memory = "4G" },
  ])
}
"##;

/// Prints what is posted to it.
const WEBHOOK: &str = "
from http.server import *
class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        print(self.rfile.read(int(self.headers['Content-Length'])).decode(), flush=True)
        self.send_response(204)
        self.end_headers()
HTTPServer(('127.0.0.1', 8098), Handler).serve_forever()
";

async fn one_node() -> Result<Cluster> {
    let (cluster, directory) = (Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?, tempfile::tempdir()?);
    ctl(&cluster, &format!("template add disk --file {}", disk_image(directory.path())?.display()))?;
    Ok(cluster)
}

/// Publishes as much of an OpenID Connect provider as the cluster tests before it accepts one.
fn publish_provider(server: &WebServer) -> Result<()> {
    let issuer = "http://127.0.0.1:8099";
    let configuration = json!({
        "issuer": issuer, "authorization_endpoint": issuer, "token_endpoint": issuer, "jwks_uri": format!("{issuer}/keys"),
    });
    let key = json!({ "kty": "OKP", "crv": "Ed25519", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo" });
    fs::create_dir(server.root.join(".well-known"))?;
    fs::write(server.root.join(".well-known/openid-configuration"), configuration.to_string())?;
    Ok(fs::write(server.root.join("keys"), json!({ "keys": [key] }).to_string())?)
}

/// The fields of the objects of a kind, by their names.
async fn objects(cluster: &Cluster, kind: &str) -> Result<Value> {
    Ok(cluster.client(1).objects(kind).await?.value.into_iter().map(|found| (found.name, json!(found.spec))).collect())
}

async fn everything(cluster: &Cluster) -> Result<Value> {
    let mut all = json!({});
    for row in KINDS {
        all[row.info.kind] = objects(cluster, row.info.kind).await?;
    }
    Ok(all)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn every_kind_is_applied_imported_and_destroyed() -> Result<()> {
    let (cluster, targets) = (one_node().await?, BackupTargets::new()?);
    let (tofu, host) = (Tofu::new(&cluster, &[1])?, cluster.host(1));
    let server = WebServer::start(host)?;
    publish_provider(&server)?;
    let webhook = host.spawn("python3", ["-c", WEBHOOK])?;
    let directory = tempfile::tempdir_in("/var/tmp")?;
    let shared = directory.path().to_str().context("no text")?;
    host.exec("mount", ["--rbind", "-o", "nosuid,nodev", shared, shared])?;
    let apply = |words: &str| {
        let shown = tofu.apply(words)?;
        ensure!(!shown.contains("covert") && !shown.contains("could not be compared"), "{shown}");
        anyhow::Ok(shown)
    };

    tofu.write(&(EVERY_KIND.replace("HERE", &targets.text("nas")).replace("SHARED", shared) + &small("db", "")))?;
    assert!(apply(&format!("{} added", KINDS.len() + 1))?.contains("keep its recovery sheet"));
    tofu.run("plan -refresh-only -detailed-exitcode")?;
    let first = everything(&cluster).await?;
    ctl(&cluster, "backup create db")?;
    shows(&cluster, "backup status", "db\tn1\tok").await?;
    wait("the test message", async || ctl(&cluster, "notify test").ok()).await?;
    assert!(webhook.log().contains("rack"), "{}", webhook.log());

    // Drift, also of a secret and of a cloud-init document.
    let other = serde_json::from_value(json!({ "put": [{ "user_data": "#cloud-config\n" }] }))?;
    cluster.client(1).change_objects("cloud_init", &other, ObjectQuery::default()).await?;
    for line in [
        "node label n1 room=b",
        "notify set --webhook http://127.0.0.1:8098/other",
        "cluster sso unmap web",
        "net storage close ceph app=k8s",
    ] {
        ctl(&cluster, line)?;
    }
    apply("1 added, 4 changed, 0 destroyed")?;
    assert_eq!(everything(&cluster).await?, first);

    fs::remove_file(tofu.path().join("terraform.tfstate"))?;
    tofu.refused("apply -auto-approve -target waifud_backup_target.it", "tofu import 'ADDRESS' 'nas'")?;
    let mut imports = "import {\nto = waifud_vm.db\nid = \"db\"\n}\n".to_owned();
    for (kind, all) in first.as_object().context("no kinds")? {
        let name = all.as_object().and_then(|all| all.keys().next()).with_context(|| format!("no {kind}"))?;
        imports += &format!("import {{\nto = waifud_{kind}.it\nid = \"{name}\"\n}}\n");
    }
    fs::write(tofu.path().join("imports.tf"), imports)?;
    apply(&format!("{} imported, 0 added", KINDS.len() + 1))?;
    fs::remove_file(tofu.path().join("imports.tf"))?;
    assert_eq!(everything(&cluster).await?, first);

    for line in ["overcommit_disk = 2", "rate     = \"1024M\"", "session_seconds = 600", "name    = \"rack\""] {
        tofu.edit(line, "")?;
    }
    tofu.edit("location =", "# location =")?;
    tofu.edit("password =", "# password =")?;
    tofu.edit("\"7d\"", "\"2d\"")?;
    tofu.edit("labels = { app = \"db\" }", "vm = \"db\"")?;
    assert!(apply("0 added, 6 changed, 0 destroyed")?.contains("protects less than before"));
    let now = everything(&cluster).await?;
    assert_eq!(now["cluster"]["default"]["overcommit_disk"], 1);
    assert_eq!(now["backup_target"]["nas"], json!({ "name": "nas", "location": targets.text("nas"), "rate": "100M" }));
    assert_eq!((&now["sso"]["default"]["session_seconds"], &now["alerts"]), (&json!(43200), &json!({ "default": {} })));
    assert_eq!(now["snapshot_schedule"], json!({ "db": { "vm": "db", "at": "03:00", "keep": "3d" } }));

    tofu.edit("http://127.0.0.1:8098/covert", "ftp://covert")?;
    let (succeeded, shown) = tofu.attempt(None, "plan")?;
    assert!(!succeeded && !shown.contains("covert"), "{shown}");
    tofu.edit("ftp://covert", "http://127.0.0.1:8098/covert")?;

    assert!(tofu.run("destroy -auto-approve")?.contains("the cluster sends no more alerts"));
    let left = everything(&cluster).await?;
    for info in KINDS.iter().map(|row| row.info) {
        assert_eq!(left[info.kind], if info.is_given { now[info.kind].clone() } else { json!({}) }, "{}", info.kind);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn objects_pass_between_resources() -> Result<()> {
    let cluster = Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?;
    let tofu = Tofu::new(&cluster, &[1])?;
    let write = |apps: &[&str]| {
        let labels = format!("count = {}\nlabels = {{ app = {apps:?}[count.index] }}", apps.len());
        let terms = "every = \"1d\"\nkeep = \"${count.index + 2}d\"\nat = count.index == 0 ? \"03:00\" : null";
        tofu.write(&format!("resource \"waifud_snapshot_schedule\" \"it\" {{\n{labels}\n{terms}\n}}\n"))
    };
    for apps in [&["a", "b", "c"][..], &["b", "c"], &["c", "b"]] {
        write(apps)?;
        tofu.apply("Apply complete")?;
        let all = objects(&cluster, "snapshot_schedule").await?;
        assert_eq!(all.as_object().map(serde_json::Map::len), Some(apps.len()), "{all}");
        assert!(all[format!("app={}", apps[1])]["at"].is_null(), "{all}");
    }
    write(&["d", "d"])?;
    tofu.refused("apply -auto-approve", "two resources describe snapshot_schedule app=d")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs OpenTofu: tests/lab/contract.sh tofu"]
async fn removed_attributes_return_to_their_defaults() -> Result<()> {
    let cluster = one_node().await?;
    let (tofu, server) = (Tofu::new(&cluster, &[1])?, WebServer::start(cluster.host(1))?);
    disk_image(&server.root)?;
    server.publish("sha256sum disk.qcow2 > SUMS")?;
    let write = |of_vm: &str, of_template: &str| {
        let source = format!("upstream = \"{}\"\nsums = \"{}\"", server.url("disk.qcow2"), server.url("SUMS"));
        let template =
            format!("resource \"waifud_template\" \"base\" {{\nname = \"base\"\n{source}\n{of_template}\n}}");
        tofu.write(&(small("db", of_vm) + &template))
    };
    let settings = async || {
        let template = cluster.client(1).template(&"base".parse()?).await?.value;
        anyhow::Ok((template.keep.map(u32::from), template.manual_refresh))
    };
    let kept = "disks = { data = \"8M\" }\nuser_data = \"#cloud-config\"\nprotected = true";
    write(&format!("autostart = false\nlabels = {{ app = \"db\" }}\n{kept}"), "keep = 5\nmanual_refresh = true")?;
    tofu.apply("2 added")?;
    assert_eq!(settings().await?, (Some(5), true));
    ctl(&cluster, "set db --description mine")?;
    write("", "")?;
    tofu.apply("2 changed")?;
    let now = vm(&cluster, "db").await?;
    assert!(now.autostart && now.labels.is_empty() && now.description.as_str() == "mine", "{now:?}");
    assert!(now.protected && now.user_data.is_some() && now.hardware.disks.len() == 1, "{now:?}");
    assert_eq!(settings().await?, (Some(5), false));

    // An attribute also counts if the VM had its value already.
    write("description = \"mine\"", "")?;
    tofu.apply("1 changed")?;
    write("autostart = false", "")?;
    tofu.apply("1 changed")?;
    assert_eq!(vm(&cluster, "db").await?.description.to_string(), "");

    // The provider of 0.4.0 wrote the same private state, and none of these attributes.
    let file = tofu.path().join("terraform.tfstate");
    let mut state: Value = serde_json::from_slice(&fs::read(&file)?)?;
    for resource in state["resources"].as_array_mut().context("no resources")? {
        let attributes = resource["instances"][0]["attributes"].as_object_mut().context("no attributes")?;
        attributes.retain(|name, _| !["configured", "keep", "manual_refresh"].contains(&name.as_str()));
    }
    fs::write(&file, state.to_string())?;
    ctl(&cluster, "template set base --auto-refresh no")?;
    write("", "")?;
    tofu.run("plan -refresh=false -detailed-exitcode")?;
    tofu.apply("No changes")?;
    write("description = \"first\"", "")?;
    tofu.apply("1 changed")?;
    write("", "")?;
    tofu.apply("1 changed")?;
    let now = vm(&cluster, "db").await?;
    assert!(!now.autostart && now.description.to_string().is_empty() && settings().await?.1, "{now:?}");
    Ok(())
}
