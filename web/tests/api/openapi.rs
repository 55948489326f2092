//! The OpenAPI document: valid for other people's tools, and the same for programs that were written for a released
//! version.

use crate::fixture::{Cluster, node_id};
use axum::Extension;
use serde_json::Value;
use std::{collections::BTreeMap, path::Path};
use tokio::{net::TcpListener, process::Command};
use waifud_model::{command::Actor, scope::Scope, token::Role};
use waifud_web::Caller;

/// The document of the last release.
const RELEASED: &str = include_str!("../../../tests/released/4fdd1a4/openapi.json");

/// All operations by their ids.
fn operations(document: &Value) -> BTreeMap<String, Vec<(String, &Value)>> {
    let mut found: BTreeMap<String, Vec<(String, &Value)>> = BTreeMap::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let id = operation["operationId"].as_str().unwrap().to_owned();
            found.entry(id).or_default().push((format!("{method} {path}"), operation));
        }
    }
    found
}

async fn document() -> Value {
    Cluster::start(1).await.nodes[0].get("/api/v1/openapi.json").await.json()
}

#[tokio::test]
async fn every_operation_has_its_own_id_and_described_answers() {
    let document = document().await;
    for (id, operations) in operations(&document) {
        let [(place, operation)] = &operations[..] else { panic!("{id} is the id of {operations:?}") };
        for (status, answer) in operation["responses"].as_object().unwrap() {
            let is_described = answer["description"].as_str().is_some_and(|text| !text.is_empty());
            assert!(is_described || answer["$ref"].is_string(), "{place} {status}");
        }
    }
    let text = document.to_string();
    assert!(!text.contains("[`") && !text.contains("](crate"), "descriptions contain links to code");
}

#[tokio::test]
async fn only_schemas_of_requests_forbid_further_fields() {
    let document = document().await;
    let further = |name: &str| document["components"]["schemas"][name].get("additionalProperties");
    for name in ["Schedule", "BackupSchedule", "NotifySettings", "MailSettings", "ApiTokenCreate"] {
        assert_eq!(further(name), None, "{name}");
    }
    assert_eq!(further("SsoMap"), Some(&Value::Bool(false)));
}

#[tokio::test]
async fn released_operation_ids_and_schemas_stay() {
    let released: Value = serde_json::from_str(RELEASED).unwrap();
    let today = document().await;
    let now = operations(&today);
    for (id, operations) in operations(&released) {
        // Ids that several operations shared were of no use to a program.
        if let [(place, _)] = &operations[..] {
            let places = now.get(&id).map(|now| now.iter().map(|(place, _)| place).collect::<Vec<_>>());
            assert_eq!(places, Some(vec![place]), "{id}");
        }
    }
    for name in released["components"]["schemas"].as_object().unwrap().keys() {
        assert!(today["components"]["schemas"][name].is_object(), "{name}");
    }
}

pub(crate) async fn run(command: &mut Command) {
    let output = command.output().await.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    assert!(output.status.success(), "{command:?}\n{stdout}{stderr}");
}

#[tokio::test]
#[ignore = "needs openapi-spec-validator and openapi-python-client; tests/lab/contract.sh runs it"]
async fn generated_client_works() {
    let dir = tempfile::tempdir().unwrap();
    let (document, generated) = (dir.path().join("openapi.json"), dir.path().join("generated"));
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    std::fs::write(&document, &node.get("/api/v1/openapi.json").await.bytes).unwrap();
    run(Command::new("openapi-spec-validator").arg(&document)).await;
    let mut generate = Command::new("openapi-python-client");
    run(generate.args(["generate", "--meta", "none", "--path"]).arg(&document).arg("--output-path").arg(&generated))
        .await;

    let caller =
        Caller { actor: Actor::Local { node: node_id(1), uid: 0 }, role: Role::Admin, scope: Scope::default() };
    let router = node.router.clone().layer(Extension(caller));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, router).await });
    let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/api/generated_client.py");
    run(Command::new("python3").arg(program).arg(dir.path()).arg(url)).await;
}
