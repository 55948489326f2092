//! Nodes: list, cordon, label, remove, and inspect with the doctor.

use crate::fixture::{Answer, Cluster, delete, json};
use expect_test::expect;
use http::{Method, StatusCode};

#[tokio::test]
async fn cordoned_node_takes_no_vms_and_last_node_stays() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.post("/api/v1/vms", r#"{"name":"web-1","template":"tiny"}"#).await;
    expect![[r#"
        200
        [
          {
            "address": "192.0.2.1:7443",
            "alive": true,
            "arch": "x86_64",
            "capacity": {
              "cpus": 16,
              "disk": 107374182400,
              "memory": 8589934592
            },
            "cordoned": false,
            "fingerprint": "0101010101010101010101010101010101010101010101010101010101010101",
            "id": "0000000000000001",
            "joined_at": "2025-10-09T08:53:20.000Z",
            "kvm": true,
            "labels": {},
            "name": "n1",
            "panel": "https://192.0.2.1:7443",
            "reserved": {
              "cpus": 1,
              "disk": 10737418240,
              "memory": 1157627904
            },
            "role": "leader",
            "since": "2025-10-09T08:52:20.000Z",
            "subnet": "10.77.0.0/24",
            "threads": 4,
            "version": "0.1.0",
            "vms": 1
          }
        ]
    "#]]
    .assert_eq(&node.get("/api/v1/nodes").await.shown());

    let cordoned = node.post("/api/v1/nodes/n1/cordon", "").await;
    assert_eq!((cordoned.status.as_u16(), &cordoned.json()["cordoned"]), (200, &true.into()));
    let problems: String = [
        node.post("/api/v1/vms", r#"{"template":"tiny"}"#).await,
        node.call(delete("/api/v1/nodes/n1?force=true")).await,
        node.call(delete("/api/v1/nodes/n2")).await,
    ]
    .iter()
    .map(Answer::summary)
    .collect();
    expect![[r#"
        409 no_node_fits: node n1 cannot take the VM: it is cordoned
        → waifuctl node uncordon n1, or make room: waifuctl node list shows what is allocated
        409 last_node: this is the last node, and it holds the whole state
        → to give up the cluster, stop waifud and remove its data directory
        404 no_such_node: no node "n2"; did you mean "n1"?
        → waifuctl node list
    "#]]
    .assert_eq(&problems);
    assert_eq!(node.post("/api/v1/nodes/n1/uncordon", "").await.json()["cordoned"], false);
}

#[tokio::test]
async fn removal_of_a_silent_node_advises_no_evacuation() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    node.post("/api/v1/vms", r#"{"name":"web-1","template":"tiny","node":"n2"}"#).await;
    cluster.cut();
    let text = node.call(delete("/api/v1/nodes/n2?dry_run=true")).await.summary();
    assert!(
        text.contains("failover --from-node n2") && text.contains("--lost") && !text.contains("evacuate"),
        "{text}"
    );
}

#[tokio::test]
async fn removing_a_node_with_vms_requires_force() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    node.post("/api/v1/vms", r#"{"name":"web-1","template":"tiny","node":"n2"}"#).await;
    expect![[r#"
        409 in_use: node n2 has 1 VM, which would be lost with it
        → waifuctl node evacuate n2 moves them away; or delete them (waifuctl list --node n2), or waifuctl node remove n2 --force
    "#]]
    .assert_eq(&node.call(delete("/api/v1/nodes/n2")).await.summary());
    let tried = node.call(delete("/api/v1/nodes/n2?dry_run=true")).await;
    assert_eq!(tried.summary(), node.call(delete("/api/v1/nodes/n2")).await.summary());
    assert_eq!(node.call(delete("/api/v1/nodes/n2?force=true&dry_run=true")).await.status.as_u16(), 204);
    assert_eq!(node.get("/api/v1/nodes").await.json().as_array().unwrap().len(), 2, "a dry run removes nothing");
    assert_eq!(node.call(delete("/api/v1/nodes/n2?force=true")).await.status.as_u16(), 204);
    let last = node.call(delete("/api/v1/nodes/n1?force=true&dry_run=true")).await;
    assert_eq!(last.summary(), node.call(delete("/api/v1/nodes/n1?force=true")).await.summary());
    assert_eq!(node.get("/api/v1/vms").await.json(), serde_json::json!([]));
}

#[tokio::test]
async fn node_labels_are_changed_individually() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let patch = |body: &str| json(Method::PATCH, "/api/v1/nodes/n1", body);
    node.call(patch(r#"{"labels":{"rack":"a","disk":"ssd"}}"#)).await;
    let changed = node.call(patch(r#"{"labels":{"rack":"b","disk":null}}"#)).await;
    assert_eq!(changed.json()["labels"], serde_json::json!({ "rack": "b" }));
    assert_eq!(node.get("/api/v1/nodes/n1").await.json()["labels"], serde_json::json!({ "rack": "b" }));
    let history = node.get("/api/v1/history/node/n1").await.json();
    let last = history["objects"][0]["events"].as_array().unwrap().last().unwrap().clone();
    assert_eq!(last["command"], "set_node_labels");
    assert_eq!(last["changes"].as_array().unwrap().len(), 2, "{last}");
    for bad in [r#"{"labels":{"a b":"c"}}"#, r#"{"label":{}}"#, "[]"] {
        assert!(node.call(patch(bad)).await.status.is_client_error(), "{bad}");
    }
    assert_eq!(node.call(json(Method::PATCH, "/api/v1/nodes/n9", "{}")).await.status, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn doctor_findings_are_available_through_any_node() {
    let cluster = Cluster::start(2).await;
    let findings = cluster.nodes[0].get("/api/v1/nodes/n2/doctor").await;
    expect![[r#"
        200
        {
          "at": "2025-10-09T08:53:20.000Z",
          "findings": [
            {
              "check": "clock",
              "seen": "0.010 s ahead of the cluster's",
              "verdict": "well"
            },
            {
              "check": "disk",
              "means": "guests are paused",
              "remedy": "make room",
              "seen": "0 B of 100 GiB free",
              "verdict": "wrong"
            },
            {
              "check": "disks",
              "seen": "VM payroll has all its disks",
              "topic": "disks",
              "verdict": "well"
            }
          ],
          "node": "n2",
          "version": "0.1.0"
        }
    "#]]
    .assert_eq(&findings.shown());
    assert_eq!(cluster.nodes[1].get("/api/v1/nodes/n2/doctor").await.json(), findings.json());
    assert_eq!(cluster.nodes[0].get("/api/v1/nodes/n4/doctor").await.status.as_u16(), 404);
    cluster.cut();
    let silent = cluster.nodes[0].get("/api/v1/nodes/n2/doctor").await;
    assert_eq!(
        (silent.status.as_u16(), &silent.json()["code"]),
        (503, &"node_unreachable".into()),
        "{}",
        silent.summary()
    );
}
