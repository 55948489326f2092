//! Authentication and roles: every operation of the API is tried without a caller and as each role.

use crate::fixture::{Cluster, get, json};
use http::{Method, StatusCode};
use serde_json::Value;
use waifud_model::token::Role;

/// Endpoints that need no authentication.
const PUBLIC: [&str; 2] = ["/healthz", "/readyz"];

/// Paths on which an operator may make changes; all other changes need an admin.
const OPERATORS: [&str; 10] = [
    "/api/v1/net/rules",
    "/api/v1/net/forwards",
    "/api/v1/backups/",
    "/api/v1/backup-schedules",
    "/api/v1/snapshot-schedules",
    "/api/v1/vms",
    "/api/v1/imports",
    "/api/v1/templates",
    "/api/v1/catalog",
    "/api/v1/tasks",
];

/// All that the role `user` may do, beside its own sessions.
const USERS: [&str; 8] = [
    "GET /api/v1/vms",
    "GET /api/v1/vms/web-1",
    "GET /api/v1/vms/web-1/console",
    "GET /api/v1/vms/web-1/vnc",
    "GET /api/v1/events",
    "POST /api/v1/vms/web-1/start",
    "POST /api/v1/vms/web-1/stop",
    "POST /api/v1/vms/web-1/reboot",
];

/// Every operation that the API's OpenAPI document lists.
async fn operations(cluster: &Cluster) -> Vec<(Method, String)> {
    let document: Value = cluster.nodes[0].get("/api/v1/openapi.json").await.json();
    let paths = document["paths"].as_object().unwrap();
    let of_path = |(path, item): (&String, &Value)| {
        let path = path.replace("{kind}", "vm").replace("{name}", "web-1").replace("{id}", "0000000000000001");
        let methods = item.as_object().unwrap().keys().filter_map(|m| m.to_uppercase().parse().ok());
        methods.map(|method| (method, path.clone())).collect::<Vec<(Method, String)>>()
    };
    // These lead to a token, and have tests of their own.
    paths.iter().filter(|(path, _)| !path.starts_with("/api/v1/sign-in")).flat_map(of_path).collect()
}

#[tokio::test]
async fn unauthenticated_requests_reach_only_public_endpoints() {
    let cluster = Cluster::start(1).await;
    let operations = operations(&cluster).await;
    assert!(operations.len() > 20, "{operations:?}");
    for (method, path) in operations {
        let answer = cluster.nodes[0].send(json(method.clone(), &path, "{}")).await;
        if PUBLIC.contains(&path.as_str()) {
            assert_eq!(answer.status, StatusCode::OK, "{method} {path}");
        } else {
            assert_eq!(answer.status, StatusCode::UNAUTHORIZED, "{method} {path}");
            assert_eq!(answer.header("www-authenticate"), "Bearer realm=\"waifud\"");
            assert_eq!(answer.header("waifu-applied"), "", "{method} {path} reveals nothing about the state");
        }
    }
    assert_eq!(cluster.nodes[0].send(get("/api/v1/openapi.json")).await.status, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn roles_limit_every_operation() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    // The contract of objects has the roles of each kind.
    for (method, path) in operations(&cluster).await.into_iter().filter(|(_, path)| !path.contains("/objects/")) {
        // Every caller may sign its own browsers in and out.
        let reads = method == Method::GET || path.starts_with("/api/v1/session");
        // The parts of a batch are checked one by one.
        let reads = reads || path == "/api/v1/batch";
        // Domains name paths of their host, and the address of a webhook may contain a key.
        let secrets = [
            "tokens",
            "audit",
            "domains",
            "devices",
            "sheet",
            "notify",
            "{file}/export",
            "/power",
            "cluster/reboot",
            "/sso",
        ]
        .iter()
        .any(|end| path.ends_with(end));
        let documents = path.ends_with("cloud-init");
        // Viewers may not see a guest's output, and a console gives access to the guest.
        let consoles = ["/console", "/vnc", "/logs", "/file", "/directory", "/export", "/screen"]
            .iter()
            .any(|end| path.ends_with(end));
        let downloads = (path.ends_with("/check") && !path.contains("/net/")) || path.ends_with("/obstacle");
        let viewer = node.call_as(Role::Viewer, json(method.clone(), &path, "{}")).await.status;
        assert_eq!(
            viewer == StatusCode::FORBIDDEN,
            !reads && !PUBLIC.contains(&path.as_str()) || secrets || documents || consoles || downloads,
            "viewer {method} {path}"
        );
        let operator = node.call_as(Role::Operator, json(method.clone(), &path, "{}")).await.status;
        let may = reads && !secrets || OPERATORS.iter().any(|prefix| path.starts_with(prefix));
        let may = may && !path.ends_with("/release") || path.ends_with("/prune");
        assert_eq!(operator == StatusCode::FORBIDDEN, !may, "operator {method} {path}");
    }
}

#[tokio::test]
async fn user_is_refused_all_but_a_few_operations() {
    let cluster = Cluster::start(1).await;
    let mut operations = operations(&cluster).await;
    operations.push((Method::GET, "/api/v1/openapi.json".to_owned()));
    for (method, path) in operations {
        let status = cluster.nodes[0].call_as(Role::User, json(method.clone(), &path, "{}")).await.status;
        let is_own = path.starts_with("/api/v1/session") || PUBLIC.contains(&path.as_str());
        let may = is_own || USERS.contains(&format!("{method} {path}").as_str());
        assert_eq!(status == StatusCode::FORBIDDEN, !may, "{method} {path}: {status}");
    }
}

#[tokio::test]
async fn viewers_can_read_the_apply_schema() {
    let cluster = Cluster::start(1).await;
    let answer = cluster.nodes[0].call_as(Role::Viewer, get("/api/v1/schema/apply.json")).await;
    assert_eq!((answer.status, answer.header("content-type")), (StatusCode::OK, "application/schema+json"));
    assert_eq!(answer.json(), waifud_api::document::json_schema());
}

/// Collects all `$ref` values of a document.
fn references<'a>(value: &'a Value, found: &mut Vec<&'a str>) {
    match value {
        Value::Object(object) => {
            found.extend(object.get("$ref").and_then(Value::as_str));
            object.values().for_each(|value| references(value, found));
        }
        Value::Array(items) => items.iter().for_each(|value| references(value, found)),
        _ => {}
    }
}

#[tokio::test]
async fn openapi_references_resolve() {
    let cluster = Cluster::start(1).await;
    let document: Value = cluster.nodes[0].get("/api/v1/openapi.json").await.json();
    let mut found = Vec::new();
    references(&document, &mut found);
    assert!(found.len() > 100, "{}", found.len());
    for reference in found {
        assert!(document.pointer(reference.trim_start_matches('#')).is_some(), "{reference} does not resolve");
    }
}
