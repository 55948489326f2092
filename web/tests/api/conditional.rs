//! Conditional requests: `If-None-Match` on reads and `If-Match` on changes. The paths come from the API's OpenAPI
//! document, so new operations are tested too.

use crate::fixture::{Answer, Cluster, NOW, Node, delete, get, json};
use axum::body::Body;
use expect_test::expect;
use http::{HeaderValue, Method, Request, StatusCode};
use serde_json::Value;
use std::sync::Arc;
use waifud_api::vm::Vm;
use waifud_model::{
    ids::Generation,
    mesh::MeshKey,
    observed::{VmObservation, VmState},
};

/// How often to try a path again whose answer changed between two requests.
const ATTEMPTS: usize = 5;

/// A node with a VM, a peer, an API token and a join token.
async fn with_objects() -> Cluster {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let peer = format!(r#"{{"name":"laptop","key":"{}"}}"#, MeshKey([1; 32]));
    for (path, body) in [
        ("/api/v1/vms", r#"{"name":"web-1","template":"tiny"}"#),
        ("/api/v1/net/peers", &peer),
        ("/api/v1/tokens", r#"{"role":"viewer"}"#),
        ("/api/v1/cluster/join-tokens", "{}"),
    ] {
        assert_eq!(node.post(path, body).await.status, StatusCode::CREATED, "{path}");
    }
    cluster
}

/// Replaces the placeholders in a path by the names of objects that exist.
fn filled(path: &str) -> String {
    let name = match path.split('/').nth(3) {
        Some("vms" | "history") => "web-1",
        Some("templates") => "tiny",
        Some("nodes") => "n1",
        Some("net" | "objects") => "laptop",
        _ => "",
    };
    let path = path.replace("objects/{kind}", "objects/peer");
    let filled =
        path.replace("{name}", name).replace("{kind}", "vm").replace("{snapshot}", "good").replace("{disk}", "a");
    assert!(!filled.contains('{') && !filled.contains("//"), "this test has no object for {path}");
    filled
}

/// All operations that accept this header: path, method, description.
async fn taking(node: &Node, header: &str) -> Vec<(String, Method, Value)> {
    let document = node.get("/api/v1/openapi.json").await.json();
    let mut found = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let takes = operation["parameters"].as_array().unwrap().iter().any(|one| one["name"] == header);
            if takes {
                found.push((path.clone(), method.to_uppercase().parse().unwrap(), operation.clone()));
            }
        }
    }
    found
}

async fn with(node: &Node, mut request: Request<Body>, header: &'static str, value: &str) -> Answer {
    request.headers_mut().insert(header, HeaderValue::try_from(value).unwrap());
    node.call(request).await
}

/// Reads a path, then repeats the request with every form of `If-None-Match` that matches and with one that does not.
/// The error describes the first unexpected answer.
async fn check_if_none_match(node: &Node, path: &str) -> Result<(), String> {
    let first = node.get(path).await;
    let tag = first.header("etag");
    assert!(!tag.is_empty() && first.status == 200, "{path}: {}", first.text());
    for known in [tag.to_owned(), format!("\"x\", W/{}", tag.trim_start_matches("W/")), "*".to_owned()] {
        let again = with(node, get(path), "if-none-match", &known).await;
        assert!(!again.header("waifu-applied").is_empty(), "{path}: the freshness headers are sent with 304 too");
        if (again.status, again.bytes.len(), again.header("etag")) != (StatusCode::NOT_MODIFIED, 0, tag) {
            return Err(format!("{known}: {} {}, after {tag}", again.status, again.header("etag")));
        }
    }
    let other = with(node, get(path), "if-none-match", "\"other\"").await;
    if (other.status, other.bytes.len()) == (StatusCode::OK, first.bytes.len()) {
        Ok(())
    } else {
        Err(format!("{} with {} bytes", other.status, other.bytes.len()))
    }
}

#[tokio::test]
async fn matching_if_none_match_returns_not_modified() {
    let cluster = with_objects().await;
    let node = &cluster.nodes[0];
    let operations = taking(node, "If-None-Match").await;
    assert!(operations.len() >= 17, "{operations:?}");
    for (path, _, operation) in &operations {
        assert!(operation["responses"]["304"]["headers"]["ETag"].is_object(), "{path}");
        let path = filled(path).replace("/net/obstacle", "/net/obstacle?ports=80");
        let path = path.replace("/net/check", "/net/check?from=n1&to=web-1&port=80");
        // The cluster status contains each node's applied index, which may change between two requests.
        let mut asked = Err(String::new());
        for _ in 0..ATTEMPTS {
            asked = check_if_none_match(node, &path).await;
            if asked.is_ok() {
                break;
            }
        }
        assert_eq!(asked, Ok(()), "{path}");
    }
}

#[tokio::test]
async fn all_json_endpoints_support_if_none_match() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let taken: Vec<String> = taking(node, "If-None-Match").await.into_iter().map(|(path, ..)| path).collect();
    let document = node.get("/api/v1/openapi.json").await.json();
    let json = |item: &Value| {
        let content = item["get"]["responses"]["200"]["content"].as_object();
        content.is_some_and(|content| content.keys().any(|kind| kind.ends_with("json")))
    };
    let paths = document["paths"].as_object().unwrap().iter();
    let left: Vec<&String> =
        paths.filter(|(path, item)| json(item) && !taken.contains(path)).map(|(path, _)| path).collect();
    assert_eq!(
        left,
        [
            "/api/v1/backup-targets/{name}/sheet",
            "/api/v1/backups/{id}",
            "/api/v1/backups/{id}/directory",
            "/api/v1/catalog/{name}/check",
            "/api/v1/disks",
            "/api/v1/domains",
            "/api/v1/nodes/{name}/devices",
            "/api/v1/nodes/{name}/doctor",
            "/api/v1/nodes/{name}/usage",
            "/api/v1/session",
            "/api/v1/session/codes/{code}",
            "/api/v1/sign-in",
            "/api/v1/tasks",
            "/api/v1/tasks/{id}",
            "/api/v1/vms/{name}/app",
            "/api/v1/vms/{name}/disks",
            "/api/v1/vms/{name}/snapshots",
            "/api/v1/vms/{name}/usage"
        ],
        "the result of a live inspection has no ETag"
    );
}

#[tokio::test]
async fn stale_if_match_is_rejected_by_every_operation() {
    let cluster = with_objects().await;
    let node = &cluster.nodes[0];
    let operations = taking(node, "If-Match").await;
    assert!(operations.len() >= 16, "{operations:?}");
    for (path, method, _) in operations {
        let path = filled(&path);
        // VMs and cloud-init documents have a generation as their ETag, all other objects a digest.
        let body = match path.rsplit('/').next() {
            Some("rename") => r#"{"name":"web-2"}"#,
            Some("laptop") => r#"{"name":"laptop","key":"CCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCA="}"#,
            _ => "{}",
        };
        let stale = ["/vms/", "/cloud-init"].iter().any(|generations| path.contains(generations));
        let tag = if stale { "\"99\"" } else { "\"r0000000000000000\"" };
        let refused = with(node, json(method.clone(), &path, body), "if-match", tag).await;
        assert_eq!(
            (refused.status, &refused.json()["code"]),
            (StatusCode::PRECONDITION_FAILED, &"stale".into()),
            "{method} {path}"
        );
        let unread = with(node, json(method.clone(), &path, body), "if-match", "3").await;
        assert_eq!(unread.status, StatusCode::BAD_REQUEST, "{method} {path}");
    }
}

#[tokio::test]
async fn etag_is_valid_for_one_change() {
    let cluster = with_objects().await;
    let node = &cluster.nodes[0];
    let seen = node.get("/api/v1/nodes/n1").await.header("etag").to_owned();
    node.observe(|observed| {
        observed.nodes.values_mut().for_each(|node| Arc::make_mut(node).version = Some("9.9.9".to_owned()));
    });
    assert_ne!(node.get("/api/v1/nodes/n1").await.header("etag"), seen, "a client that polls sees the observation");
    let label = |rack: &str| json(Method::PATCH, "/api/v1/nodes/n1", &format!(r#"{{"labels":{{"rack":"{rack}"}}}}"#));
    let mut first = label("a");
    first.headers_mut().insert("idempotency-key", HeaderValue::from_static("once"));
    let changed = with(node, first, "if-match", &seen).await;
    assert_eq!(changed.status, StatusCode::OK);
    let refused = with(node, label("b"), "if-match", &seen).await;
    expect![[r#"
        412 stale: it was changed in between: it is at revision r3e0663a4806b89d1, and the request was made for r511402aba5d6e3d0
        → read it again, and make the change to what is there now
    "#]].assert_eq(&refused.summary());
    // A client that missed the answer repeats the request with the same key and gets the original result.
    let mut again = label("a");
    again.headers_mut().insert("idempotency-key", HeaderValue::from_static("once"));
    assert_eq!(with(node, again, "if-match", &seen).await.status, StatusCode::OK);
    assert_eq!(with(node, label("b"), "if-match", changed.header("etag")).await.status, StatusCode::OK);
    assert_eq!(with(node, label("c"), "if-match", "*").await.status, StatusCode::OK);

    let seen = node.get("/api/v1/templates/tiny").await.header("etag").to_owned();
    assert_eq!(node.upload("tiny", b"newer").await.status, StatusCode::CREATED);
    let refused = with(node, delete("/api/v1/templates/tiny"), "if-match", &seen).await;
    assert_eq!(refused.status, StatusCode::PRECONDITION_FAILED, "the caller has not seen the newest version");

    let peer = node.get("/api/v1/net/peers/laptop").await.header("etag").to_owned();
    let gone = with(node, delete("/api/v1/net/peers/laptop"), "if-match", &peer).await;
    assert_eq!(gone.status, StatusCode::NO_CONTENT);
}

#[tokio::test]
async fn polling_a_vm_sees_it_start_and_its_etag_stays_valid_for_a_change() {
    let cluster = with_objects().await;
    let node = &cluster.nodes[0];
    let pending = node.get("/api/v1/vms/web-1").await;
    let seen = pending.header("etag").to_owned();
    assert_eq!(with(node, get("/api/v1/vms/web-1"), "if-none-match", &seen).await.status, StatusCode::NOT_MODIFIED);
    let vm: Vm = serde_json::from_value(pending.json()).unwrap();
    node.observe_vm(1, vm.id, VmObservation::new(VmState::Running, Generation(1), NOW));
    let polled = with(node, get("/api/v1/vms/web-1"), "if-none-match", &seen).await;
    assert_eq!((polled.status, &polled.json()["status"]["state"]), (StatusCode::OK, &"running".into()));

    let describe = |text: &str| json(Method::PATCH, "/api/v1/vms/web-1", &format!(r#"{{"description":"{text}"}}"#));
    assert_eq!(with(node, describe("a"), "if-match", &seen).await.status, StatusCode::OK, "nobody changed the VM");
    assert_eq!(with(node, describe("b"), "if-match", &seen).await.status, StatusCode::PRECONDITION_FAILED);
    let head = Request::head("/api/v1/vms/web-1").body(Body::empty()).unwrap();
    let now = node.get("/api/v1/vms/web-1").await.header("etag").to_owned();
    assert_eq!(with(node, head, "if-none-match", &now).await.status, StatusCode::NOT_MODIFIED);
}

#[tokio::test]
async fn if_match_accepts_lists_and_weak_tags() {
    let cluster = with_objects().await;
    let node = &cluster.nodes[0];
    let change = || json(Method::PATCH, "/api/v1/vms/web-1?dry_run=true", "{}");
    for tags in ["\"9\", W/\"1-5f\", \"0\"", "W/\"1\"", "\"odd\",\"1\""] {
        let answer = with(node, change(), "if-match", tags).await;
        assert_eq!(answer.status, StatusCode::OK, "{tags}: {}", answer.text());
    }
    let refused = with(node, change(), "if-match", "\"odd\"").await;
    expect![[r#"
        412 stale: VM web-1 was changed in between: it is at generation 1, and the request was made for another object
        → look at it again (waifuctl show web-1), then send the change with its new ETag
    "#]]
    .assert_eq(&refused.summary());
    let revision = node.get("/api/v1/nodes/n1").await.header("etag").trim_matches('"').to_owned();
    let cordon = || json(Method::POST, "/api/v1/nodes/n1/cordon", "");
    let listed = format!("\"other\", W/\"{revision}\"");
    assert_eq!(with(node, cordon(), "if-match", &listed).await.status, StatusCode::OK);
    assert_eq!(with(node, cordon(), "if-match", &listed).await.status, StatusCode::PRECONDITION_FAILED);
}
