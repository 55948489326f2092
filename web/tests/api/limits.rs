//! Limits of tokens with a scope: their bridges, and the quota for all VMs in the scope.

use crate::{
    fixture::{Answer, Cluster, NOW, Node, json},
    scope::Bearer,
};
use expect_test::expect;
use http::{Method, StatusCode};
use serde_json::{Value, json as value};
use waifud_model::{
    command::{Actor, Command},
    digest::Blake3,
    ids::TokenId,
    scope::Scope,
    token::{ApiToken, Role},
};

const LIMITED: &str =
    r#"{"role":"operator","scope":{"team":"web"},"bridges":["lan"],"max_vms":2,"max_cpus":3,"max_memory":"256M"}"#;

pub(crate) async fn bearer(node: &Node, token: &str) -> Bearer {
    let made = node.post("/api/v1/tokens", token).await;
    assert_eq!(made.status, StatusCode::CREATED, "{}", made.text());
    Bearer::with(node, made.json()["token"].as_str().unwrap())
}

/// A request for a small VM of the team, with these additional fields.
pub(crate) fn web_vm(name: &str, more: Value) -> String {
    let mut body = value!({ "name": name, "template": "tiny", "memory": "64M", "labels": { "team": "web" } });
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    body.to_string()
}

/// Sends a request as a dry run and then for real. Both must give the same refusal.
pub(crate) async fn refused(bearer: &Bearer, method: Method, path: &str, body: &str) -> String {
    let trial: Answer = bearer.ask(json(method.clone(), &format!("{path}?dry_run=true"), body)).await;
    let answer = bearer.ask(json(method, path, body)).await;
    assert!(!answer.status.is_success() && !trial.status.is_success(), "{} {}", trial.text(), answer.text());
    assert_eq!(trial.summary(), answer.summary());
    answer.summary()
}

#[tokio::test]
async fn token_with_a_scope_has_a_quota_and_its_own_bridges() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.offer_bridges(&["br0", "lan"]).await;
    let made = node.post("/api/v1/tokens", LIMITED).await.json();
    assert_eq!(node.get("/api/v1/tokens").await.json(), value!([made["info"]]));
    let info = &made["info"];
    assert_eq!((&info["bridges"], &info["max_vms"], &info["max_cpus"]), (&value!(["lan"]), &value!(2), &value!(3)));
    assert_eq!((&info["max_memory"], &info["max_disk"]), (&value!(256 << 20), &Value::Null));
    let bearer = Bearer::with(node, made["token"].as_str().unwrap());

    let vms = "/api/v1/vms";
    let mut refusals = refused(&bearer, Method::POST, vms, &web_vm("web-1", value!({ "bridges": ["br0"] }))).await;
    let first = bearer.post(vms, &web_vm("web-1", value!({ "bridges": ["lan"] }))).await;
    assert_eq!(first.status, StatusCode::CREATED, "{}", first.text());
    assert_eq!(first.json()["vm"]["memory_max"], Value::Null, "the cluster must not use up the quota");
    refusals += &refused(&bearer, Method::POST, vms, &web_vm("web-2", value!({ "cpus": 3 }))).await;
    refusals += &refused(&bearer, Method::PATCH, "/api/v1/vms/web-1", r#"{"memory":"512M"}"#).await;
    // Others share the quota, but are not bound by it.
    for name in ["web-2", "web-3"] {
        let others = node.post(vms, &web_vm(name, value!({ "bridges": ["br0"] }))).await;
        assert_eq!(others.status, StatusCode::CREATED, "{}", others.text());
    }
    refusals += &refused(&bearer, Method::POST, vms, &web_vm("web-4", value!({}))).await;
    expect![[r#"
        403 not_allowed: bridges: the token cannot connect VMs to br0; its bridges: lan
        → ask an admin for a token that also has --bridge br0
        403 not_allowed: your quota for VMs with team=web is 3 CPUs (1 in use), and this needs 3 more
        → delete or shrink VMs, or ask an admin for a larger quota
        403 not_allowed: your quota for VMs with team=web is 256 MiB of memory (64 MiB in use), and this needs 448 MiB more
        → delete or shrink VMs, or ask an admin for a larger quota; a VM counts with the memory that it can grow to
        403 not_allowed: your quota for VMs with team=web is 2 VMs (3 in use), and this needs 1 more
        → delete or shrink VMs, or ask an admin for a larger quota
    "#]]
    .assert_eq(&refusals);
    let kept = bearer.ask(json(Method::PATCH, "/api/v1/vms/web-2", r#"{"description":"ours"}"#)).await;
    assert_eq!(kept.status, StatusCode::OK, "the card on br0 stays: {}", kept.text());
}

#[tokio::test]
async fn scoped_token_cannot_choose_an_address() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let (vms, admin) = ("/api/v1/vms", bearer(node, r#"{"role":"admin"}"#).await);
    let addressed = web_vm("web-1", value!({ "address": "10.77.9.9" }));
    let scoped = bearer(node, LIMITED).await;
    assert!(refused(&scoped, Method::POST, vms, &addressed).await.contains("cannot choose an address"));
    assert_eq!(admin.post(vms, &addressed).await.status, StatusCode::CREATED);
    assert!(node.get("/api/v1/net").await.text().contains("10.77.9.9"));
    let seen = scoped.ask(json(Method::GET, "/api/v1/net", "")).await;
    assert!(seen.status.is_success() && !seen.text().contains("10.77.9.9"), "{}", seen.text());
}

#[tokio::test]
async fn tokens_stored_without_limits_keep_their_rights() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.offer_bridges(&["br0"]).await;
    let id = TokenId::from_random(7);
    let stored = ApiToken {
        id,
        description: String::new(),
        hash: Blake3::of(&[7; 32]),
        role: Role::Operator,
        expires_at: None,
        created_at: NOW,
        scope: Scope::new(serde_json::from_value(value!({ "team": "web" })).unwrap()),
        limits: None,
        session: None,
        person: None,
        creators: Vec::new(),
    };
    let root = Actor::Local { node: node.app.node, uid: 0 };
    node.propose_as(root, "token", Command::CreateApiToken(Box::new(stored))).await;
    assert_eq!(node.get("/api/v1/tokens").await.json()[0]["bridges"], Value::Null);
    let early = Bearer::with(node, &format!("waifu_{id}_{}", "07".repeat(32)));
    let late = bearer(node, r#"{"role":"operator","scope":{"team":"web"}}"#).await;
    let connected = |name| web_vm(name, value!({ "bridges": ["br0"] }));
    assert_eq!(early.post("/api/v1/vms", &connected("web-1")).await.status, StatusCode::CREATED);
    expect![[r#"
        403 not_allowed: bridges: the token cannot connect VMs to br0; its bridges: none
        → ask an admin for a token that also has --bridge br0
    "#]]
    .assert_eq(&late.post("/api/v1/vms", &connected("web-2")).await.summary());
    expect![[r#"
        400 invalid: scope: a token with bridges or a quota needs one
        → -
    "#]]
    .assert_eq(&node.post("/api/v1/tokens", r#"{"role":"operator","max_cpus":8}"#).await.summary());
}

#[tokio::test]
async fn device_of_a_hidden_vm_does_not_look_free() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let path = format!("/api/v1/nodes/{}", node.app.name);
    assert_eq!(node.post(&format!("{path}/devices/stick?kind=usb&id=1-2"), "").await.status, 200);
    let made = node.post("/api/v1/vms", r#"{"template":"tiny","memory":"64M","devices":"stick"}"#).await;
    assert_eq!(made.status, 201, "{}", made.text());
    let shown = Bearer::of(node, "viewer").await.ask(crate::fixture::get(&path)).await.json();
    let expected = serde_json::json!([{ "name": "stick", "kind": "usb", "source": "hidden", "has_hidden_vm": true }]);
    assert_eq!(shown["devices"], expected);
}
