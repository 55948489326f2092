//! Templates: upload, download, verification and deletion. A rejected image leaves nothing behind.

use crate::fixture::{Answer, Cluster, delete, json, node_id};
use axum::body::Body;
use expect_test::expect;
use http::{Method, Request};
use std::collections::BTreeSet;
use waifud_control::ports::ImageCopies;
use waifud_model::{
    command::{Actor, Command},
    digest::Blake3,
    name::TemplateName,
    template::{Source, TemplateVersion},
};

#[tokio::test]
async fn template_versions_can_be_added_and_deleted() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let added = node.upload("debian-12", b"first").await;
    expect![[r#"
        201
        {
          "added_at": "2025-10-09T08:53:20.000Z",
          "format": "raw",
          "nodes": [
            "n1"
          ],
          "sha256": "22896bcbc3d1c76a0b90c4c3523dbea532ad63196fafdbd52cced52200d3dae4",
          "sha512": "22222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222222",
          "size": 5,
          "template": "debian-12",
          "url": null,
          "user": "debian",
          "version": "22896bcbc3d1c76a0b90c4c3523dbea532ad63196fafdbd52cced52200d3dae4",
          "virtual_size": 2147483648,
          "vms": 0
        }
    "#]]
    .assert_eq(&added.shown());
    node.upload("debian-12", b"second").await;
    let versions = node.get("/api/v1/templates/debian-12").await.json()["versions"].clone();
    assert_eq!(versions[0]["version"], Blake3::of(b"second").to_string(), "the newest comes first");

    let names = |list: &serde_json::Value| -> Vec<String> {
        list.as_array().unwrap().iter().map(|t| t["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(names(&node.get("/api/v1/templates").await.json()), ["debian-12", "tiny"]);

    let first = Blake3::of(b"first").short();
    let gone = node.call(delete(&format!("/api/v1/templates/debian-12?version={first}"))).await;
    assert_eq!((gone.status.as_u16(), gone.text()), (204, ""));
    let tried = node.call(delete("/api/v1/templates/debian-12?dry_run=true")).await;
    assert_eq!((tried.status.as_u16(), tried.text()), (204, ""));
    assert_eq!(node.get("/api/v1/templates/debian-12").await.json()["versions"].as_array().unwrap().len(), 1);

    node.post("/api/v1/vms", r#"{"template":"debian-12"}"#).await;
    expect![[r#"
        409 in_use: template debian-12 is in use by 1 VM
        → waifuctl template delete debian-12 --dry-run names them
    "#]]
    .assert_eq(&node.call(delete("/api/v1/templates/debian-12")).await.summary());
    for what in ["debian-12?dry_run=true", "nope?dry_run=true"] {
        let [tried, done] = [what, what.split('?').next().unwrap()].map(|what| format!("/api/v1/templates/{what}"));
        assert_eq!(node.call(delete(&tried)).await.summary(), node.call(delete(&done)).await.summary());
    }
}

#[tokio::test]
async fn answer_names_the_copies_of_a_new_image() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    let nodes = BTreeSet::from([node_id(1), node_id(2)]);
    *node.images.copies.lock() = ImageCopies { nodes, missing: None };
    let added = node.upload("debian-12", b"first").await.json();
    assert_eq!((&added["nodes"], added.get("warnings")), (&serde_json::json!(["n1", "n2"]), None));

    let missing = Some("no other node is alive".to_owned());
    *node.images.copies.lock() = ImageCopies { missing, nodes: [node_id(1)].into() };
    let added = node.upload("debian-12", b"second").await.json();
    assert_eq!(added["nodes"], serde_json::json!(["n1"]));
    assert_eq!(added["warnings"], serde_json::json!(["only n1 has the image so far: no other node is alive"]));
}

#[tokio::test]
async fn rejected_image_is_not_kept() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let held = node.images.held.lock().clone();
    let wrong = "0".repeat(64);
    let upload = |query: &str, kind: &str, body: &'static str| {
        let request = Request::post(format!("/api/v1/templates/other/versions{query}")).header("content-type", kind);
        request.body(Body::from(body)).unwrap()
    };
    let octets = "application/octet-stream";
    let answers = [
        node.call(upload(&format!("?sha256={wrong}"), octets, "bytes")).await,
        node.call(upload("", octets, "!truncated")).await,
        node.call(upload("?sha256=12", octets, "bytes")).await,
        node.call(upload("", "text/plain", "bytes")).await,
        node.post("/api/v1/templates/other/versions", &format!(r#"{{"url":"http://127.0.0.1/x","sha256":"{wrong}"}}"#))
            .await,
        node.post("/api/v1/templates/other/versions", r#"{"url":"http://images.test/x"}"#).await,
        node.upload("tiny", b"tiny image").await,
        node.upload("Tiny", b"tiny image").await,
    ];
    let problems: String = answers.iter().map(Answer::summary).collect();
    expect![[r#"
        422 checksum_mismatch: the bytes have SHA-256 df19b1f105ff929191ce49d0bbfdc5b4edc2a71a40f502dc955359eb33649e24, not 0000000000000000000000000000000000000000000000000000000000000000
        → get the file and its published checksum again; nothing of this one was kept
        422 bad_image: not a usable image: it is empty or truncated
        → give one qcow2, raw, vmdk or vdi file, or an ISO; it may be compressed
        400 invalid: the query is not valid: sha256: "12" is not a SHA-256 digest (64 hex digits)
        → -
        415 unsupported_media: the body must be application/octet-stream or application/json, as Content-Type says it
        → -
        422 url_not_allowed: http://127.0.0.1/x leads into the nodes' own networks
        → give an http or https URL outside the nodes' own networks, or download it and add the file
        422 invalid: url: without a checksum, only https is accepted
        → -
        409 version_exists: template tiny has these bytes already, as version b6e5e0473460…
        → to give it to new VMs again: waifuctl template set tiny@b6e5e0473460 --newest
        400 invalid: "Tiny" is not a template name: only lower-case letters, digits, '-' and '.' are allowed
        → -
    "#]].assert_eq(&problems);
    assert_eq!(*node.images.held.lock(), held, "no image was added or removed");
    let list = node.get("/api/v1/templates").await.json();
    assert_eq!(list.as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn template_is_downloaded_from_its_url() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let sha256 = Blake3::of(b"debian.raw");
    let body = format!(r#"{{"url":"https://images.test/debian.raw","sha256":"{sha256}"}}"#);
    let added = node.call(json(Method::POST, "/api/v1/templates/debian-12/versions", &body)).await;
    assert_eq!(added.status.as_u16(), 201);
    assert_eq!(added.json()["url"], "https://images.test/debian.raw");
}

#[tokio::test]
async fn secrets_in_template_urls_are_neither_stored_nor_shown() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let url = "https://images.test/debian.raw?signature=hunter2";
    let sha256 = Blake3::of(b"debian.raw?signature=hunter2");
    let added =
        node.post("/api/v1/templates/signed/versions", &format!(r#"{{"url":"{url}","sha256":"{sha256}"}}"#)).await;
    assert_eq!((added.status.as_u16(), &added.json()["url"]), (201, &"https://images.test/debian.raw".into()));
    let stored = async |name: &str| {
        let name: TemplateName = name.parse().unwrap();
        node.consensus.read(move |view| view.newest_version(&name)).await.unwrap().unwrap()
    };
    let record = stored("signed").await;
    assert_eq!(record.source, Source::Url("https://images.test/debian.raw".to_owned()));

    // Earlier versions stored the whole URL.
    let source = Source::Url("https://ci:hunter2@images.test/old.raw?signature=hunter2".to_owned());
    let old = TemplateVersion { template: "old".parse().unwrap(), source, ..record };
    let admin = Actor::Local { node: node.app.node, uid: 0 };
    node.propose_as(admin, "old", Command::AddTemplateVersion(Box::new(old))).await;
    let shown = node.get("/api/v1/templates/old").await;
    assert_eq!(shown.json()["versions"][0]["url"], "https://images.test/old.raw");
    for path in ["/api/v1/templates", "/api/v1/events", "/api/v1/history/template/old"] {
        let answer = node.get(path).await;
        assert!(answer.text().contains("old.raw") && !answer.text().contains("hunter2"), "{}", answer.text());
    }
    let refused = format!(r#"{{"url":"ftp://ci:hunter2@x","sha256":"{sha256}"}}"#);
    let refused = node.post("/api/v1/templates/x/versions", &refused).await;
    assert!(refused.text().contains("ftp://x") && !refused.text().contains("hunter2"), "{}", refused.text());
}

#[tokio::test]
async fn checksums_are_read_again_if_the_image_was_just_replaced() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let list = |bytes: &[u8]| format!("{}  a+b.raw", Blake3::of(bytes));
    *node.images.texts.lock() = vec![list(b"older"), list(b"a%2Bb.raw")];
    let body = r#"{"url":"https://images.test/a%2Bb.raw","sums":"https://images.test/SUMS"}"#;
    let added = node.post("/api/v1/templates/a/versions", body).await;
    assert_eq!((added.status.as_u16(), added.json().get("warnings")), (201, None), "{}", added.text());
}

#[tokio::test]
async fn https_download_without_a_checksum_causes_a_warning() {
    let cluster = Cluster::start(1).await;
    let added =
        cluster.nodes[0].post("/api/v1/templates/a/versions", r#"{"url":"https://images.test/a"}"#).await.json();
    let warning = added["warnings"][0].as_str().unwrap();
    assert!(warning.starts_with("no checksum confirms") && warning.ends_with(added["sha256"].as_str().unwrap()));
}

#[tokio::test]
async fn user_of_an_image_can_be_given_and_changed() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let add = node.post("/api/v1/templates/a/versions", r#"{"url":"https://images.test/a","user":"ops"}"#).await;
    let change = node.call(json(Method::PATCH, "/api/v1/templates/tiny", r#"{"user":"ops"}"#)).await;
    for accepted in [add, change] {
        assert_eq!(accepted.json()["user"], "ops");
    }
}

#[tokio::test]
async fn refresh_without_new_content_writes_nothing_to_the_log() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let sum = Blake3::of(b"a").to_string();
    *node.images.texts.lock() = [&sum, &sum, "b-1", "b-1", "b-1 b-2"].map(str::to_owned).into();
    let refresh = async || node.post("/api/v1/templates/a/refresh", "").await.json();
    for body in [r#"{"url":"https://images.test/a","sums":"SUMS"}"#, r#"{"url":"https://images.test/b-*"}"#] {
        node.post("/api/v1/templates/a/versions", body).await;
        let before = node.consensus.applied().borrow().index;
        assert_eq!(refresh().await["changed"], false, "{body}");
        assert_eq!(node.consensus.applied().borrow().index, before, "{body}");
    }
    assert_eq!(refresh().await["newest"]["version"], Blake3::of(b"b-2").to_string());
}

#[tokio::test]
async fn url_with_a_secret_is_not_kept_for_refreshes() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let added = node.post("/api/v1/templates/a/versions", r#"{"url":"https://images.test/a?hunter2"}"#).await;
    assert!(added.text().contains("cannot be refreshed"), "{}", added.text());
    let state = node.consensus.read(|view| view.whole()).await.unwrap();
    assert!(!format!("{state:?}").contains("hunter2"));
}

#[tokio::test]
async fn disk_of_a_vm_is_hidden_from_other_teams() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.upload("tiny", b"an image").await;
    let name: TemplateName = "tiny".parse().unwrap();
    let record = node.consensus.read(move |view| view.newest_version(&name)).await.unwrap().unwrap();
    for team in ["web", "shop"] {
        let only_for = Some(serde_json::from_str(&format!(r#"{{"team":"{team}","app":"db"}}"#)).unwrap());
        let version = TemplateVersion { template: format!("{team}-base").parse().unwrap(), only_for, ..record.clone() };
        let admin = Actor::Local { node: node.app.node, uid: 0 };
        node.propose_as(admin, team, Command::AddTemplateVersion(Box::new(version))).await;
    }
    let web = crate::scope::Bearer::of(node, "operator").await;
    let create = async |name: &str, template: &str| {
        let body = format!(r#"{{"name":"{name}","template":"{template}","memory":"64M","labels":{{"team":"web"}}}}"#);
        web.post("/api/v1/vms", &body).await
    };
    assert_eq!(create("own", "web-base").await.status.as_u16(), 201);
    assert_eq!(create("other", "shop-base").await.status.as_u16(), 404);
    assert!(!create("other", "shop-bas").await.text().contains("shop-base"));
    assert_eq!(web.post("/api/v1/vms/own/reinit?template=shop-base", "").await.status.as_u16(), 404);
    assert_eq!(web.ask(crate::fixture::get("/api/v1/templates/shop-base")).await.status.as_u16(), 404);
    for path in ["/api/v1/templates", "/api/v1/events"] {
        let seen = web.ask(crate::fixture::get(path)).await;
        assert!(seen.text().contains("web-base") && !seen.text().contains("shop-base"), "{}", seen.text());
    }
    node.call(crate::fixture::json(http::Method::PATCH, "/api/v1/templates/shop-base", r#"{"shared":true}"#)).await;
    assert_eq!(create("other", "shop-base").await.status.as_u16(), 201);
}
