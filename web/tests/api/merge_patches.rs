//! `PATCH` with a JSON merge patch (RFC 7396), in which `null` removes something, and with plain JSON.

use crate::fixture::{Cluster, Node, json};
use expect_test::expect;
use http::{HeaderValue, Method, StatusCode};
use serde_json::{Value, json as value};

/// Sends a merge patch and returns the changed object.
async fn patch(node: &Node, path: &str, body: &str) -> Value {
    let mut request = json(Method::PATCH, path, body);
    request.headers_mut().insert("content-type", HeaderValue::from_static("application/merge-patch+json"));
    let answer = node.call(request).await;
    assert_eq!(answer.status, StatusCode::OK, "{body}: {}", answer.text());
    answer.json()
}

#[tokio::test]
async fn null_resets_settings_of_a_vm() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let create =
        r#"{"name":"web-1","template":"tiny","description":"web","autostart":false,"labels":{"a":"1","b":"2"}}"#;
    assert_eq!(node.post("/api/v1/vms", create).await.status, StatusCode::CREATED);
    let path = "/api/v1/vms/web-1";
    let plain = node.call(json(Method::PATCH, path, r#"{"description":null,"autostart":null}"#)).await.json();
    assert_eq!((&plain["description"], &plain["autostart"]), (&value!("web"), &value!(false)), "plain JSON keeps them");
    let changed = patch(node, path, r#"{"description":null,"autostart":null,"labels":{"a":null}}"#).await;
    assert_eq!((&changed["description"], &changed["autostart"]), (&Value::Null, &value!(true)));
    assert_eq!(changed["labels"], value!({ "b": "2" }));
    assert_eq!(patch(node, path, r#"{"labels":null}"#).await["labels"], value!({}));
}

#[tokio::test]
async fn null_removes_all_labels_of_a_node() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    patch(node, "/api/v1/nodes/n1", r#"{"labels":{"rack":"a","disk":"ssd"}}"#).await;
    assert_eq!(patch(node, "/api/v1/nodes/n1", r#"{"labels":null}"#).await["labels"], value!({}));
}

#[tokio::test]
async fn required_values_and_disks_cannot_be_removed_by_one_null() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    assert_eq!(node.post("/api/v1/vms", r#"{"name":"web-1","template":"tiny"}"#).await.status, StatusCode::CREATED);
    let mut request = json(Method::PATCH, "/api/v1/vms/web-1", r#"{"cpus":null,"disks":null}"#);
    request.headers_mut().insert("content-type", HeaderValue::from_static("application/merge-patch+json"));
    expect![[r#"
        422 invalid: cpus: every VM has it, so it cannot be removed; disks: name each disk to delete, for example {"data": null}
        → -
    "#]]
    .assert_eq(&node.call(request).await.summary());
}
