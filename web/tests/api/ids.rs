//! A name is no identity, and a refusal is true.

use crate::fixture::{Cluster, Node, delete, json};
use axum::body::Body;
use futures::future::join_all;
use http::{Method, Request};
use std::collections::{BTreeMap, BTreeSet};

struct Created {
    id: String,
    tag: String,
}

async fn create(node: &Node, name: &str) -> Created {
    let made = node.post("/api/v1/vms", &format!(r#"{{"name":"{name}","template":"tiny","memory":"64M"}}"#)).await;
    assert_eq!(made.status, 201, "{}", made.text());
    Created { id: made.json()["vm"]["id"].as_str().unwrap().to_owned(), tag: made.header("etag").to_owned() }
}

fn with(name: &'static str, value: &str, mut request: Request<Body>) -> Request<Body> {
    request.headers_mut().insert(name, value.parse().unwrap());
    request
}

#[tokio::test]
async fn request_for_one_vm_never_reaches_its_successor() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let Created { id: first, tag } = create(node, "db").await;
    let read = node.get("/api/v1/vms/db").await.header("etag").to_owned();
    assert_eq!(node.post(&format!("/api/v1/vms/{first}/rename"), r#"{"name":"db-old"}"#).await.status, 200);
    let second = create(node, "db").await.id;
    for (header, value) in [("if-match", &tag), ("if-match", &read), ("waifu-vm-id", &first)] {
        assert_eq!(node.call(with(header, value, delete("/api/v1/vms/db"))).await.status, 412, "{header}: {value}");
    }
    assert_eq!(node.get(&format!("/api/v1/vms?filter=id={first}")).await.json()[0]["name"], "db-old");
    assert_eq!(node.call(with("waifu-vm-id", &second, delete("/api/v1/vms/db"))).await.status, 202);
}

#[tokio::test]
async fn name_that_looks_like_an_id_wins_unless_that_id_is_expected() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let id = create(node, "db").await.id;
    create(node, &id).await;
    let path = format!("/api/v1/vms/{id}");
    assert_eq!(node.get(&path).await.json()["name"], *id);
    assert_eq!(node.call(with("waifu-vm-id", &id, delete(&path))).await.json()["name"], "db");
}

#[tokio::test]
async fn node_that_is_cut_off_refuses_no_write_with_its_old_state() {
    let cluster = Cluster::start(3).await;
    let is_leader = |node: &&std::sync::Arc<Node>| node.consensus.status().borrow().leader == Some(node.app.node);
    let leader = cluster.nodes.iter().find(is_leader).unwrap();
    let behind = cluster.nodes.iter().find(|node| !is_leader(node)).unwrap();
    cluster.isolate(behind.app.node.get());
    create(leader, "web").await;
    let requests = [
        delete("/api/v1/vms/web"),
        delete("/api/v1/vms/web?dry_run=true"),
        json(Method::PATCH, "/api/v1/vms/web", r#"{"cpus":2}"#),
        json(Method::POST, "/api/v1/vms/web/stop", ""),
        json(Method::POST, "/api/v1/vms/web/snapshots", ""),
        json(Method::POST, "/api/v1/vms/web/undelete", ""),
    ];
    for answer in join_all(requests.map(|request| behind.call(request))).await {
        assert_eq!(answer.status, 503, "{}", answer.text());
    }
    assert_eq!(leader.call(delete("/api/v1/vms/other")).await.status, 404);
}

#[tokio::test]
async fn vms_that_are_created_at_once_are_spread() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let body = r#"{"template":"tiny","memory":"64M"}"#;
    let mut counts = BTreeMap::<_, u32>::new();
    for made in join_all((0..9).map(|_| node.post("/api/v1/vms", body))).await {
        *counts.entry(made.json()["vm"]["node"].to_string()).or_default() += 1;
    }
    // A VM counts twice between its commit and the answer.
    assert!(counts.len() == 3 && counts.values().all(|count| *count >= 2), "{counts:?}");
}

#[tokio::test]
async fn only_a_burst_draws_lots_among_equal_nodes() {
    let create = async |cluster: &Cluster| {
        let made = cluster.nodes[0].post("/api/v1/vms", r#"{"template":"tiny","memory":"64M"}"#).await;
        made.json()["placement"]["reason"].to_string()
    };
    assert!(create(&Cluster::start(3).await).await.contains("first by name"));
    // In an empty cluster, the second VM of the burst finds two equal nodes.
    let cluster = Cluster::start(3).await;
    let reasons = join_all((0..30).map(|_| create(&cluster))).await;
    assert!(reasons.iter().any(|reason| reason.contains("equally good")), "{reasons:?}");
}

#[tokio::test]
async fn vms_that_are_created_at_once_through_different_nodes_are_spread() {
    let cluster = Cluster::start(3).await;
    let made = join_all(cluster.nodes.iter().map(|node| node.post("/api/v1/vms", r#"{"template":"tiny"}"#))).await;
    let vms: Vec<_> = made.iter().map(|made| made.json()["vm"].clone()).collect();
    assert_eq!(vms.iter().map(|vm| vm["node"].as_str().unwrap()).collect::<BTreeSet<_>>().len(), 3, "{vms:?}");
    assert!(vms.iter().all(|vm| vm.get("memory_max").is_some()), "another try keeps the headroom");
}

#[tokio::test]
async fn vm_in_a_body_must_be_the_expected_one() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let first = create(node, "db-old").await.id;
    create(node, "db").await;
    for path in ["/api/v1/snapshot-schedules", "/api/v1/backup-schedules"] {
        let answer = node.call(with("waifu-vm-id", &first, json(Method::PUT, path, r#"{"vm":"db"}"#))).await;
        assert_eq!(answer.status, 412, "{path}: {}", answer.text());
    }
}

#[tokio::test]
async fn delete_does_not_follow_a_rename() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for round in 0..4 {
        let path = format!("/api/v1/vms/db-{round}");
        create(node, &format!("db-{round}")).await;
        let rename = async { node.post(&format!("{path}/rename"), &format!(r#"{{"name":"saved-{round}"}}"#)).await };
        let (renamed, deleted) = tokio::join!(rename, node.call(delete(&path)));
        assert_ne!(renamed.status.is_success(), deleted.status.is_success(), "{}", deleted.text());
    }
}
