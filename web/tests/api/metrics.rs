//! `/metrics`: series that can be summed, both text formats, and the alert rules and the dashboard that use them.

use crate::{
    fixture::{Cluster, DEADLINE, get, json, node_id},
    vms::web_1,
};
use axum::body::Body;
use http::{HeaderValue, Method, Request};
use std::sync::Arc;
use waifud_model::{
    app::{Update, UpdatePhase},
    backup::{Access, BackupCommand},
    command::{Actor, Command},
    ids::SnapshotId,
    migration::MigrationCommand,
    replica::Point,
    scope::Scope,
    storage::{DiskSet, StorageCommand},
    token::Role,
};
use waifud_web::Caller;

/// The files in the package that refer to metrics.
const USERS: [&str; 2] = [
    include_str!("../../../node/package/monitoring/alerts.yml"),
    include_str!("../../../node/package/monitoring/dashboard.json"),
];

/// The sum of all samples of a family, as `sum()` of Prometheus computes it.
fn sum(metrics: &str, family: &str) -> f64 {
    let samples = metrics.lines().filter(|line| line.split(['{', ' ']).next() == Some(family));
    samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

#[tokio::test]
async fn sums_over_the_cluster_count_each_vm_once() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    web_1(node, "n2", node).await;
    let applied = node.consensus.applied().borrow().index;
    for other in &cluster.nodes {
        assert!(other.consensus.wait_applied(applied, DEADLINE).await);
    }
    let answer = node.get("/metrics?cluster=true").await;
    let metrics = answer.text();
    for (family, total) in
        [("waifud_cluster_vms", 1.0), ("waifud_vms", 1.0), ("waifud_vm_down", 1.0), ("waifud_cluster_nodes", 3.0)]
    {
        assert!((sum(metrics, family) - total).abs() < 0.1, "{family}: {metrics}");
    }
    assert!(metrics.contains("waifud_vm_down{node=\"n2\",vm=\"web-1\"} 1\n"), "{metrics}");

    // Names of VMs outside the scope are not shown.
    let labels = serde_json::from_str(r#"{"team":"web"}"#).unwrap();
    let actor = Actor::Local { node: node_id(2), uid: 0 };
    let mut request = get("/metrics");
    request.extensions_mut().insert(Caller { actor, role: Role::Viewer, scope: Scope::new(labels) });
    let scoped = cluster.nodes[1].send(request).await;
    assert!(scoped.text().contains("waifud_vms{") && !scoped.text().contains("web-1"), "{}", scoped.text());
}

#[tokio::test]
async fn alerts_and_dashboard_use_existing_metrics() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    let id = web_1(node, "n2", node).await.id;
    // Without a target there are no metrics of backups.
    let (location, password) = ("/mnt/nas".to_owned(), "secret".to_owned());
    let access = Box::new(Access { location, password, user: None, secret: None, region: None, ca: None });
    let target = BackupCommand::SetTarget {
        name: "nas".parse().unwrap(),
        access,
        repository: "r1".to_owned(),
        rate: None,
        read_only: false,
    };
    node.propose_as(Actor::Local { node: node_id(1), uid: 0 }, "target", Command::Backup(target)).await;
    // The same holds for replicas.
    let replicated = node.call(Request::put("/api/v1/vms/web-1/replica").body(Body::empty()).unwrap()).await;
    assert_eq!(replicated.status, 200, "{}", replicated.text());
    assert!(node.consensus.wait_applied(replicated.header("waifu-index").parse().unwrap(), DEADLINE).await);
    let vm = node.consensus.read(move |view| view.vm(id)).await.unwrap().unwrap();
    let point = Box::new(Point { snapshot: SnapshotId::from_random(1), at: vm.created_at, disks: DiskSet::of(&vm) });
    let failover =
        Command::Migration(MigrationCommand::FailOver { vm: id, point, expect: vm.generation, any_platform: false });
    node.propose_as(Actor::Local { node: node_id(1), uid: 0 }, "failover", failover).await;
    node.post(
        "/api/v1/vms",
        r#"{"name":"stuck","template":"tiny","node":"n1","labels":{"upkeep":"fails","danger":"x"}}"#,
    )
    .await;
    node.upload("apps", b"apps image").await;
    let app = node.post("/api/v1/vms", r#"{"name":"shop","template":"apps","node":"n1"}"#).await.json();
    let id = app["vm"]["id"].as_str().unwrap().parse().unwrap();
    let (phase, why) = (UpdatePhase::Failed, String::new());
    let update = Update { at: vm.created_at, snapshot: None, rolls_back: false, within: 1, phase, why };
    let failed = Command::Storage(StorageCommand::NoteUpdate(id, Box::new(update)));
    node.propose_as(Actor::Node(node_id(1)), "update", failed).await;
    // No node heals here, so that VM stays short of this rule.
    let rule = json(Method::PUT, "/api/v1/objects/safety_rule/@all", r#"{"all":true,"replica":"1m"}"#);
    assert!(node.call(rule).await.status.is_success());
    let drive =
        serde_json::from_str(r#"{"node":"n1","name":"sda","model":"m","serial":"a\"b","health":"failing"}"#).unwrap();
    node.observe(|all| Arc::make_mut(all.nodes.get_mut(&node_id(1)).unwrap()).drives.push(drive));
    let answer = node.get("/metrics?cluster=true").await;
    let metrics = answer.text();
    let words = USERS.iter().flat_map(|text| text.split(|c: char| !c.is_ascii_lowercase() && c != '_'));
    let names = words.filter(|word| word.starts_with("waifud_"));
    let mut count = 0;
    for name in names {
        count += 1;
        assert!(metrics.lines().any(|line| line.split('{').next() == Some(name)), "there is no {name}: {metrics}");
    }
    assert!(metrics.contains(r#"drive="sda",id="a_b",health="failing"} 1"#), "{metrics}");
    assert!(count > 20, "{count}");
}

#[tokio::test]
async fn accept_chooses_the_text_format() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let open_metrics = node.get("/metrics").await;
    assert!(open_metrics.header("content-type").starts_with("application/openmetrics-text"));
    let mut request = get("/metrics");
    request.headers_mut().insert("accept", HeaderValue::from_static("text/plain;version=0.0.4"));
    let text = node.call(request).await;
    assert_eq!(text.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    assert!(text.text().contains("# TYPE waifud_http_requests_total counter\n"), "{}", text.text());
    assert!(!text.text().contains("# EOF"), "{}", text.text());
}

#[tokio::test]
#[ignore = "needs promtool; tests/lab/contract.sh runs it"]
async fn promtool_accepts_the_metrics() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    web_1(node, "n1", node).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    for path in ["/metrics", "/metrics?cluster=true"] {
        let mut request = get(path);
        request.headers_mut().insert("accept", HeaderValue::from_static("text/plain;version=0.0.4"));
        std::fs::write(file.path(), node.call(request).await.text()).unwrap();
        let mut promtool = tokio::process::Command::new("promtool");
        crate::openapi::run(promtool.args(["check", "metrics"]).stdin(file.reopen().unwrap())).await;
    }
}
