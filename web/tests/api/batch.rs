//! Batches: each part is treated as the same request alone, and nothing else gets in.

use crate::{
    fixture::{Answer, Cluster, Node, json},
    scope::{Bearer, make},
};
use axum::body::Body;
use http::{Method, Request, StatusCode};
use serde_json::{Value, json};
use std::sync::Arc;
use waifud_model::token::Role;

fn part(method: &str, path: &str, body: Value) -> Value {
    json!({"method": method, "path": format!("/api/v1/{path}"), "body": body})
}

fn new_vm(name: &str, query: &str) -> Value {
    part("POST", &format!("vms{query}"), json!({"name": name, "template": "tiny", "memory": "64M"}))
}

fn forward(ports: &str) -> Value {
    part("POST", "net/forwards", json!({"vm": "web-1", "ports": ports}))
}

fn with(mut part: Value, header: &str, value: &str) -> Value {
    part["headers"] = json!({header: value});
    part
}

fn batch(parts: &[Value]) -> Request<Body> {
    json(Method::POST, "/api/v1/batch", &json!({"parts": parts}).to_string())
}

/// The answers to all parts. A busy machine may need several batches for them.
async fn answers(parts: &[Value], send: impl AsyncFn(Request<Body>) -> Answer) -> Vec<Value> {
    let (mut all, mut planned) = (Vec::new(), String::new());
    while all.len() < parts.len() {
        let mut request = batch(&parts[all.len()..]);
        if !planned.is_empty() {
            request.headers_mut().insert("waifu-planned", planned.parse().unwrap());
        }
        let answer = send(request).await;
        assert_eq!(answer.status, StatusCode::OK, "{}", answer.text());
        planned = answer.header("waifu-planned").to_owned();
        all.extend(answer.json()["parts"].as_array().unwrap().clone());
    }
    all
}

async fn as_admin(node: &Node, parts: &[Value]) -> Vec<Value> {
    answers(parts, async |request| node.call(request).await).await
}

fn statuses(answers: &[Value]) -> Vec<u64> {
    answers.iter().map(|answer| answer["status"].as_u64().unwrap()).collect()
}

#[tokio::test]
async fn parts_take_effect_in_their_order() {
    let cluster = Cluster::start(1).await;
    let show = || part("GET", "vms/web-1", Value::Null);
    let resize = || with(part("PATCH", "vms/web-1", json!({"cpus": 2})), "If-Match", "\"1\"");
    let parts = [show(), new_vm("web-1", ""), new_vm("web-1", ""), resize(), resize(), show()];
    let answers = as_admin(&cluster.nodes[0], &parts).await;
    assert_eq!(statuses(&answers), [404, 201, 409, 200, 412, 200]);
    assert_eq!(answers[1]["headers"]["location"], json!(["/api/v1/vms/web-1"]));
    assert_eq!((&answers[4]["body"]["code"], &answers[5]["body"]["cpus"]), (&json!("stale"), &json!(2)));
}

#[tokio::test]
async fn first_of_overlapping_forwards_wins() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    make(node, "web-1", "web").await;
    // Hosts that have reported their networks are asked, and these listen on port 22.
    node.observe(|observed| {
        observed.nodes.values_mut().for_each(|seen| Arc::make_mut(seen).networks = Some(Default::default()));
    });
    let parts = ["8000-8009", "21", "22", "23", "8005:80", "8005/udp", "8010", "8009-8010"].map(forward);
    let answers = as_admin(node, &parts).await;
    assert_eq!(statuses(&answers), [201, 201, 409, 201, 409, 201, 201, 409]);
    let delete = part("DELETE", &format!("net/forwards/{}", answers[0]["body"]["id"].as_str().unwrap()), Value::Null);
    assert_eq!(statuses(&as_admin(node, &[forward("8005:80"), delete, forward("8005:80")]).await), [409, 204, 201]);
}

#[tokio::test]
async fn parts_have_the_role_and_scope_of_the_caller() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    make(node, "web-1", "web").await;
    make(node, "db-1", "db").await;
    let parts = [
        part("GET", "vms/web-1", Value::Null),
        part("GET", "vms/db-1", Value::Null),
        part("GET", "vms/web-1/cloud-init", Value::Null),
        part("PATCH", "vms/web-1", json!({"cpus": 2})),
        part("PATCH", "vms/db-1", json!({"cpus": 2})),
        forward("8080"),
    ];
    let of_viewer = answers(&parts, async |request| node.call_as(Role::Viewer, request).await).await;
    assert_eq!(statuses(&of_viewer), [200, 200, 403, 403, 403, 403]);
    let bearer = Bearer::of(node, "operator").await;
    assert_eq!(
        statuses(&answers(&parts, async |request| bearer.ask(request).await).await),
        [200, 404, 200, 200, 404, 403]
    );
    assert_eq!(node.send(batch(&parts)).await.status, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn batch_with_a_wrong_part_changes_nothing() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let routes = [
        ("POST", "batch"),
        ("GET", "vms"),
        ("GET", "events"),
        ("POST", "tokens"),
        ("GET", "vms/web-1/console"),
        ("GET", "vms/../tokens"),
        ("GET", "vms/web-1%2Flogs"),
        ("GET", "vms/web-1?a b"),
        ("get", "vms/web-1"),
    ];
    let routes = routes.map(|(method, path)| part(method, path, Value::Null));
    let headers = ["authorization", "cookie", "waifu-hops", "waifu-from-witness", "upgrade"];
    let headers = headers.map(|name| with(new_vm("web-2", ""), name, "1"));
    for wrong in routes.into_iter().chain(headers).chain([with(new_vm("web-2", ""), "if-match", "two\nlines")]) {
        let answer = node.call(batch(&[new_vm("web-1", ""), wrong.clone()])).await;
        assert!(answer.status.is_client_error() && answer.text().contains("part 2: "), "{wrong}: {}", answer.text());
    }
    for count in [0, 1001] {
        let answer = node.call(batch(&vec![new_vm("web-1", ""); count])).await;
        assert!(answer.status.is_client_error() && answer.text().contains("1 to 1000"), "{}", answer.text());
    }
    let large = part("PATCH", "vms/web-1", json!({"description": "x".repeat(1 << 20)}));
    assert_eq!(node.call(batch(&[new_vm("web-1", ""), large])).await.status, StatusCode::PAYLOAD_TOO_LARGE);
    assert_eq!(node.get("/api/v1/vms").await.json(), json!([]));
}

#[tokio::test]
async fn key_of_a_part_also_holds_for_the_request_alone() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let body = r#"{ "template": "tiny",  "memory": "64M" }"#;
    let part = format!(r#"{{"method":"POST","path":"/api/v1/vms","headers":{{"Idempotency-Key":"k"}},"body":{body}}}"#);
    let first = node.post("/api/v1/batch", &format!(r#"{{"parts":[{part}]}}"#)).await.json();
    let mut alone = json(Method::POST, "/api/v1/vms", body);
    alone.headers_mut().insert("idempotency-key", "k".parse().unwrap());
    let again = node.call(alone).await;
    assert_eq!(
        (again.status, &again.json()["vm"]["id"]),
        (StatusCode::CREATED, &first["parts"][0]["body"]["vm"]["id"])
    );
}

#[tokio::test]
async fn dry_runs_count_earlier_parts_and_batches() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    let trials = ["a", "b"].map(|name| new_vm(name, "?dry_run=true"));
    let node_of = |answer: &Value| answer["body"]["placement"]["node"].as_str().unwrap().to_owned();
    let together = as_admin(node, &trials).await;
    assert_ne!(node_of(&together[0]), node_of(&together[1]));

    let first = node.call(batch(&trials[..1])).await;
    let mut second = batch(&trials[1..]);
    second.headers_mut().insert("waifu-planned", first.header("waifu-planned").parse().unwrap());
    assert_ne!(node_of(&first.json()["parts"][0]), node_of(&node.call(second).await.json()["parts"][0]));
}
