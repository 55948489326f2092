//! Tokens whose scope covers only some VMs: what each API operation allows and shows to them.

use crate::fixture::{Answer, Cluster, DEADLINE, FOREIGN_VM, Node, get, json, read_stream};
use axum::{Router, body::Body, middleware::from_fn_with_state};
use expect_test::expect;
use http::{Method, Request, Response, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use tower::ServiceExt;
use waifud_api::vm::Vm;
use waifud_model::{
    command::{Actor, Command},
    ids::Generation,
    observed::{VmObservation, VmState},
    vm::Desired,
};
use waifud_web::bearer;

/// How an operation treats a caller whose token has a scope.
#[derive(Debug, Clone, Copy)]
enum Rule {
    /// Concerns one VM; a VM outside the scope is not found. Holds a valid request body.
    Vm(&'static str),
    /// Lists only what is in the scope. Separate tests check the content.
    Lists,
    /// The body describes or names a VM, which must be in the scope.
    InBody,
    /// The contract of objects checks it for each kind.
    ByKind,
    /// Concerns only the caller's own token.
    Own,
    /// Returns data that every caller may read.
    Readable,
    /// Forbidden, unless the token has the right `backups`.
    Backups,
    /// Forbidden for tokens with a scope.
    Forbidden,
}

/// All operations with their rules. Those that delete a VM come after the others on VMs.
#[rustfmt::skip]
const OPERATIONS: [(&str, &str, Rule); 195] = [
    ("get", "/api/v1/vms/{name}", Rule::Vm("")),
    ("patch", "/api/v1/vms/{name}", Rule::Vm(r#"{"cpus":2}"#)),
    ("post", "/api/v1/vms/{name}/start", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/pause", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/resume", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/reboot", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/stop", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/rename", Rule::Vm(r#"{"name":"web-1"}"#)),
    ("post", "/api/v1/vms/{name}/reinit", Rule::Vm("")),
    ("get", "/api/v1/vms/{name}/cloud-init", Rule::Vm("")),
    ("put", "/api/v1/vms/{name}/cloud-init", Rule::Vm("{}")),
    ("get", "/api/v1/vms/{name}/console", Rule::Vm("")),
    ("get", "/api/v1/vms/{name}/vnc", Rule::Vm("")),
    ("get", "/api/v1/vms/{name}/logs", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/shell", Rule::Vm("")),
    ("get", "/api/v1/vms/{name}/app", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/app", Rule::Vm(r#"{"down":{}}"#)),
    ("post", "/api/v1/vms/{name}/exec", Rule::Vm(r#"{"command":["true"]}"#)),
    ("get", "/api/v1/vms/{name}/file", Rule::Vm("")),
    ("put", "/api/v1/vms/{name}/file", Rule::Vm("")),
    ("get", "/api/v1/vms/{name}/disks", Rule::Vm("")),
    ("get", "/api/v1/vms/{name}/usage", Rule::Vm("")),
    ("get", "/api/v1/vms/{name}/access", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/boot-cd", Rule::Vm("")),
    ("get", "/api/v1/vms/{name}/snapshots", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/snapshots", Rule::Vm("")),
    ("delete", "/api/v1/vms/{name}/snapshots/{snapshot}", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/snapshots/{snapshot}/restore", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/migrate", Rule::Vm("")),
    ("delete", "/api/v1/vms/{name}/migration", Rule::Vm("")),
    ("put", "/api/v1/vms/{name}/replica", Rule::Vm("")),
    ("delete", "/api/v1/vms/{name}/replica", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/failover", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/snapshots/{snapshot}/keep", Rule::Vm("")),
    ("post", "/api/v1/vms/{name}/copy", Rule::Vm("")),
    ("get", "/api/v1/history/{kind}/{name}", Rule::Vm("")),
    ("delete", "/api/v1/vms/{name}", Rule::Vm("")),
    ("get", "/api/v1/vms", Rule::Lists),
    ("get", "/api/v1/prometheus/targets", Rule::Lists),
    ("get", "/api/v1/events", Rule::Lists),
    ("get", "/api/v1/snapshot-schedules", Rule::Lists),
    ("put", "/api/v1/snapshot-schedules", Rule::InBody),
    ("post", "/api/v1/snapshot-schedules/now", Rule::InBody),
    ("post", "/api/v1/vms", Rule::InBody),
    ("post", "/api/v1/batch", Rule::InBody),
    ("post", "/api/v1/templates/{name}/from-vm", Rule::Forbidden),
    ("post", "/api/v1/imports", Rule::Forbidden),
    ("post", "/api/v1/imports/uploads", Rule::Forbidden),
    ("delete", "/api/v1/imports/uploads/{id}", Rule::Forbidden),
    ("post", "/api/v1/imports/uploads/plan", Rule::Forbidden),
    ("post", "/api/v1/imports/uploads/import", Rule::Forbidden),
    ("put", "/api/v1/nodes/{name}/acknowledged/{check}", Rule::Forbidden),
    ("delete", "/api/v1/nodes/{name}/acknowledged/{check}", Rule::Forbidden),
    ("get", "/api/v1/nodes/{name}/usage", Rule::Readable),
    ("get", "/api/v1/schema/vm-settings", Rule::Readable),
    ("put", "/api/v1/vms/{name}/snapshots/{snapshot}/note", Rule::Vm("")),
    ("post", "/api/v1/imports/preview", Rule::Forbidden),
    ("get", "/api/v1/session", Rule::Readable),
    ("post", "/api/v1/session", Rule::Own),
    ("delete", "/api/v1/session", Rule::Own),
    ("post", "/api/v1/session/links", Rule::Own),
    ("get", "/api/v1/session/codes/{code}", Rule::Own),
    ("post", "/api/v1/session/codes/{code}", Rule::Own),
    ("delete", "/api/v1/session/codes/{code}", Rule::Own),
    ("get", "/api/v1/sign-in", Rule::Readable),
    ("post", "/api/v1/sign-in/begin", Rule::Own),
    ("post", "/api/v1/sign-in/finish", Rule::Own),
    ("post", "/api/v1/sign-in/codes", Rule::Own),
    ("post", "/api/v1/sign-in/codes/poll", Rule::Own),
    ("get", "/api/v1/cluster/sso", Rule::Forbidden),
    ("patch", "/api/v1/cluster/sso", Rule::Forbidden),
    ("delete", "/api/v1/cluster/sso", Rule::Forbidden),
    ("put", "/api/v1/cluster/sso/rules", Rule::Forbidden),
    ("delete", "/api/v1/cluster/sso/rules", Rule::Forbidden),
    ("get", "/healthz", Rule::Readable),
    ("get", "/readyz", Rule::Readable),
    ("get", "/metrics", Rule::Readable),
    ("get", "/api/v1/cluster", Rule::Readable),
    ("get", "/api/v1/nodes", Rule::Readable),
    ("get", "/api/v1/nodes/{name}", Rule::Readable),
    ("get", "/api/v1/nodes/{name}/doctor", Rule::Readable),
    ("get", "/api/v1/templates", Rule::Readable),
    ("get", "/api/v1/templates/{name}", Rule::Readable),
    ("get", "/api/v1/net", Rule::Readable),
    ("get", "/api/v1/net/forwards", Rule::Lists),
    ("post", "/api/v1/net/forwards", Rule::InBody),
    ("delete", "/api/v1/net/forwards/{id}", Rule::InBody),
    ("get", "/api/v1/net/obstacle", Rule::InBody),
    ("get", "/api/v1/net/rules", Rule::Lists),
    ("post", "/api/v1/net/rules", Rule::Forbidden),
    ("get", "/api/v1/net/check", Rule::InBody),
    ("get", "/api/v1/net/storage", Rule::Readable),
    ("post", "/api/v1/net/storage", Rule::Forbidden),
    ("get", "/api/v1/net/peers", Rule::Readable),
    ("get", "/api/v1/net/peers/{name}", Rule::Readable),
    ("get", "/api/v1/backups", Rule::Lists),
    ("get", "/api/v1/backup-status", Rule::Lists),
    ("get", "/api/v1/safety", Rule::Lists),
    ("get", "/api/v1/backups/{id}", Rule::Forbidden),
    ("delete", "/api/v1/backups/{id}", Rule::Backups),
    ("post", "/api/v1/backups/{id}/verify", Rule::Forbidden),
    ("post", "/api/v1/backups/{id}/restore", Rule::Backups),
    ("post", "/api/v1/vms/{name}/undo-restore", Rule::Backups),
    ("get", "/api/v1/backups/{id}/directory", Rule::Backups),
    ("get", "/api/v1/backups/{id}/file", Rule::Backups),
    ("post", "/api/v1/vms/{name}/backups", Rule::Backups),
    ("post", "/api/v1/vms/{name}/restore-files", Rule::Backups),
    ("post", "/api/v1/cluster/backups", Rule::Forbidden),
    ("get", "/api/v1/backup-targets", Rule::Forbidden),
    ("put", "/api/v1/backup-targets/{name}", Rule::Forbidden),
    ("delete", "/api/v1/backup-targets/{name}", Rule::Forbidden),
    ("get", "/api/v1/backup-targets/{name}/sheet", Rule::Forbidden),
    ("post", "/api/v1/backup-targets/{name}/confirm", Rule::Forbidden),
    ("post", "/api/v1/backup-targets/{name}/prune", Rule::Forbidden),
    ("get", "/api/v1/backup-schedules", Rule::Forbidden),
    ("put", "/api/v1/backup-schedules", Rule::Forbidden),
    ("post", "/api/v1/backup-schedules/now", Rule::Forbidden),
    ("post", "/api/v1/backups/{id}/copy", Rule::Forbidden),
    ("get", "/api/v1/backups/{id}/screen", Rule::Forbidden),
    ("post", "/api/v1/backups/{id}/keep", Rule::Forbidden),
    ("get", "/api/v1/notify", Rule::Forbidden),
    ("put", "/api/v1/notify", Rule::Forbidden),
    ("post", "/api/v1/notify/test", Rule::Forbidden),
    ("get", "/api/v1/schema/apply.json", Rule::Readable),
    ("get", "/api/v1/catalog", Rule::Readable),
    ("get", "/api/v1/tasks", Rule::Readable),
    ("get", "/api/v1/tasks/{id}", Rule::Readable),
    ("put", "/api/v1/catalog/{name}", Rule::Forbidden),
    ("delete", "/api/v1/catalog/{name}", Rule::Forbidden),
    ("get", "/api/v1/catalog/{name}/check", Rule::Forbidden),
    ("delete", "/api/v1/tasks/{id}", Rule::Forbidden),
    ("post", "/api/v1/templates/{name}/from-catalog", Rule::Forbidden),
    ("post", "/api/v1/templates/{name}/refresh", Rule::Forbidden),
    ("put", "/api/v1/templates/{name}/settings", Rule::Forbidden),
    ("patch", "/api/v1/templates/{name}", Rule::Forbidden),
    ("delete", "/api/v1/templates/{name}", Rule::Forbidden),
    ("post", "/api/v1/templates/{name}/versions", Rule::Forbidden),
    ("patch", "/api/v1/nodes/{name}", Rule::Forbidden),
    ("delete", "/api/v1/nodes/{name}", Rule::Forbidden),
    ("post", "/api/v1/nodes/{name}/cordon", Rule::Forbidden),
    ("post", "/api/v1/nodes/{name}/uncordon", Rule::Forbidden),
    ("post", "/api/v1/nodes/{name}/evacuate", Rule::Forbidden),
    ("post", "/api/v1/nodes/{name}/restore", Rule::Forbidden),
    ("get", "/api/v1/drives", Rule::Forbidden),
    ("get", "/api/v1/nodes/{name}/power", Rule::Forbidden),
    ("patch", "/api/v1/nodes/{name}/settings", Rule::Forbidden),
    ("patch", "/api/v1/cluster/settings", Rule::Forbidden),
    ("get", "/api/v1/cluster/settings", Rule::Readable),
    ("get", "/api/v1/cluster/reboot", Rule::Forbidden),
    ("post", "/api/v1/cluster/reboot", Rule::Forbidden),
    ("delete", "/api/v1/cluster/reboot", Rule::Forbidden),
    ("post", "/api/v1/cluster/update", Rule::Forbidden),
    ("post", "/api/v1/cluster/shutdown", Rule::Forbidden),
    ("delete", "/api/v1/cluster/shutdown", Rule::Forbidden),
    ("post", "/api/v1/cluster/find", Rule::Forbidden),
    ("post", "/api/v1/cluster/upgrade", Rule::Forbidden),
    ("post", "/api/v1/cluster/https-ca", Rule::Forbidden),
    ("post", "/api/v1/cluster/https-ca/retire", Rule::Forbidden),
    ("post", "/api/v1/cluster/node-ca", Rule::Forbidden),
    ("post", "/api/v1/cluster/backup", Rule::Forbidden),
    ("get", "/api/v1/disks", Rule::Backups),
    ("delete", "/api/v1/disks/{node}/{file}", Rule::Forbidden),
    ("post", "/api/v1/disks/{node}/{file}/attach", Rule::Forbidden),
    ("post", "/api/v1/disks/{node}/{file}/copy", Rule::Forbidden),
    ("get", "/api/v1/disks/{node}/{file}/export", Rule::Forbidden),
    ("get", "/api/v1/vms/{name}/export", Rule::Forbidden),
    ("post", "/api/v1/vms/{name}/undelete", Rule::Backups),
    ("post", "/api/v1/vms/{name}/adopt", Rule::Forbidden),
    ("get", "/api/v1/unrecorded", Rule::Forbidden),
    ("post", "/api/v1/vms/{name}/release", Rule::Forbidden),
    ("post", "/api/v1/vms/{name}/disks/{disk}/detach", Rule::Forbidden),
    ("get", "/api/v1/domains", Rule::Forbidden),
    ("post", "/api/v1/nodes/{name}/pools/{pool}/trial", Rule::Forbidden),
    ("get", "/api/v1/nodes/{name}/devices", Rule::Forbidden),
    ("post", "/api/v1/nodes/{name}/devices/{device}", Rule::Forbidden),
    ("delete", "/api/v1/nodes/{name}/devices/{device}", Rule::Forbidden),
    ("post", "/api/v1/domains/{node}/{uuid}/import", Rule::Forbidden),
    ("get", "/api/v1/cluster/cloud-init", Rule::Forbidden),
    ("put", "/api/v1/cluster/cloud-init", Rule::Forbidden),
    ("get", "/api/v1/cluster/join-tokens", Rule::Forbidden),
    ("post", "/api/v1/cluster/join-tokens", Rule::Forbidden),
    ("delete", "/api/v1/cluster/join-tokens/{id}", Rule::Forbidden),
    ("post", "/api/v1/net/peers", Rule::Forbidden),
    ("delete", "/api/v1/net/peers/{name}", Rule::Forbidden),
    ("get", "/api/v1/tokens", Rule::Forbidden),
    ("post", "/api/v1/tokens", Rule::Forbidden),
    ("delete", "/api/v1/tokens/{id}", Rule::Forbidden),
    ("get", "/api/v1/objects", Rule::Readable),
    ("get", "/api/v1/objects/{kind}", Rule::ByKind),
    ("post", "/api/v1/objects/{kind}", Rule::ByKind),
    ("get", "/api/v1/objects/{kind}/{name}", Rule::ByKind),
    ("put", "/api/v1/objects/{kind}/{name}", Rule::ByKind),
    ("delete", "/api/v1/objects/{kind}/{name}", Rule::ByKind),
    ("get", "/api/v1/audit", Rule::Forbidden),
    ("get", "/api/v1/openapi.json", Rule::Readable),
];

/// A client with a bearer token, and the node's router behind the authentication layer.
pub(crate) struct Bearer {
    router: Router,
    token: String,
}

impl Bearer {
    /// Creates a token for the VMs with the label team=web.
    pub(crate) async fn of(node: &Node, role: &str) -> Self {
        let made = node.post("/api/v1/tokens", &format!(r#"{{"role":"{role}","scope":{{"team":"web"}}}}"#)).await;
        assert_eq!((made.status, &made.json()["info"]["scope"]), (StatusCode::CREATED, &json!({"team": "web"})));
        Self::with(node, made.json()["token"].as_str().unwrap())
    }

    /// The same for an operator with the right to use backups.
    pub(crate) async fn with_backups(node: &Node) -> Self {
        let made = node.post("/api/v1/tokens", r#"{"role":"operator","scope":{"team":"web"},"backups":true}"#).await;
        assert_eq!(made.json()["info"]["backups"], true, "{}", made.text());
        Self::with(node, made.json()["token"].as_str().unwrap())
    }

    /// Uses an existing token with a node.
    pub(crate) fn with(node: &Node, token: &str) -> Self {
        let router = node.router.clone().layer(from_fn_with_state(node.app.clone(), bearer::identify));
        Self { router, token: token.to_owned() }
    }

    async fn begin(&self, mut request: Request<Body>) -> Response<Body> {
        request.headers_mut().insert("authorization", format!("Bearer {}", self.token).parse().unwrap());
        tokio::time::timeout(DEADLINE, self.router.clone().oneshot(request)).await.expect("in time").unwrap()
    }

    pub(crate) async fn ask(&self, request: Request<Body>) -> Answer {
        Answer::read(self.begin(request).await).await
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        self.ask(get(path)).await
    }

    pub(crate) async fn post(&self, path: &str, body: &str) -> Answer {
        self.ask(json(Method::POST, path, body)).await
    }
}

/// Creates a VM with this team label as an admin.
pub(crate) async fn make(node: &Node, name: &str, team: &str) -> Vm {
    let body = format!(r#"{{"name":"{name}","template":"tiny","memory":"64M","labels":{{"team":"{team}"}}}}"#);
    let made = node.post("/api/v1/vms", &body).await;
    assert_eq!(made.status, StatusCode::CREATED, "{}", made.text());
    serde_json::from_value(made.json()["vm"].clone()).unwrap()
}

fn request(method: &str, path: &str, body: &str) -> Request<Body> {
    let mut request = json(method.to_uppercase().parse().unwrap(), path, body);
    if path.contains("/console") || path.contains("/vnc") {
        for (name, value) in [("connection", "Upgrade"), ("upgrade", "websocket"), ("host", "n1")] {
            request.headers_mut().insert(name, value.parse().unwrap());
        }
    }
    request
}

#[tokio::test]
async fn every_api_operation_has_a_scope_rule() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let document = node.get("/api/v1/openapi.json").await.json();
    let mut found = BTreeSet::from([("get".to_owned(), "/api/v1/openapi.json".to_owned())]);
    for (path, item) in document["paths"].as_object().unwrap() {
        found.extend(item.as_object().unwrap().keys().map(|method| (method.clone(), path.clone())));
    }
    let known: BTreeSet<_> = OPERATIONS.iter().map(|(m, p, _)| ((*m).to_owned(), (*p).to_owned())).collect();
    assert_eq!(known, found, "add new operations to OPERATIONS with their rule");
}

#[tokio::test]
async fn vm_outside_the_scope_is_not_found() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let bearer = Bearer::of(node, "operator").await;
    make(node, "web-1", "web").await;
    let other = make(node, "db-1", "db").await.id.to_string();
    let document = node.get("/api/v1/openapi.json").await.json();
    for (method, template, rule) in OPERATIONS {
        let Rule::Vm(body) = rule else { continue };
        let parameters = document["paths"][template][method]["parameters"].as_array().unwrap();
        let trials =
            if parameters.iter().any(|p| p["name"] == "dry_run") { &["?dry_run=true", "?"][..] } else { &["?"] };
        let required = if template.ends_with("/copy") { "&to=web-2" } else { "" };
        for query in trials {
            let path = |name: &str| {
                template.replace("{kind}", "vm").replace("{snapshot}", "good").replace("{name}", name)
                    + query
                    + required
            };
            let (outside, nowhere) = (
                bearer.ask(request(method, &path("db-1"), body)).await,
                bearer.ask(request(method, &path("qq-1"), body)).await,
            );
            assert_eq!(outside.status, StatusCode::NOT_FOUND, "{method} {template}{query}: {}", outside.text());
            let shown = |answer: &Answer, name: &str| answer.shown().replace(name, "NAME");
            assert_eq!(shown(&outside, "db-1"), shown(&nowhere, "qq-1"), "{method} {template}{query}");
            let by_id = bearer.ask(request(method, &path(&other), body)).await;
            assert!(
                by_id.status == StatusCode::NOT_FOUND && !by_id.text().contains("db-1"),
                "{method} {template}{query}"
            );
            let inside = bearer.ask(request(method, &path("web-1"), body)).await.status;
            assert!(
                ![StatusCode::NOT_FOUND, StatusCode::FORBIDDEN].contains(&inside),
                "{method} {template}{query}: {inside}"
            );
        }
    }
    let untouched: Vm = serde_json::from_value(node.get("/api/v1/vms/db-1").await.json()).unwrap();
    assert_eq!(untouched.generation, Generation(1));
}

#[tokio::test]
async fn scoped_token_reads_but_never_changes_cluster_objects() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let bearer = Bearer::of(node, "operator").await;
    let keeper = Bearer::with_backups(node).await;
    make(node, FOREIGN_VM, FOREIGN_VM).await;
    let schedule = format!(r#"{{"vm":"{FOREIGN_VM}","every":"1d","keep":"2d"}}"#);
    assert_eq!(node.call(request("put", "/api/v1/snapshot-schedules", &schedule)).await.status, StatusCode::OK);
    let disk = Command::DeleteDisk { node: node.app.node, disk: format!("{FOREIGN_VM}.qcow2") };
    node.propose_as(Actor::Local { node: node.app.node, uid: 0 }, "disk", disk).await;
    for (method, template, rule) in OPERATIONS {
        let name = if template.contains("templates") { "tiny" } else { "n1" };
        let path = template.replace("{name}", name).replace("{id}", "0000000000000001");
        let answer = bearer.ask(request(method, &path, "{}")).await;
        assert!(!answer.text().contains(FOREIGN_VM), "{method} {path}: {}", answer.text());
        let status = answer.status;
        if matches!(rule, Rule::Forbidden | Rule::Backups) {
            let is_refused = keeper.ask(request(method, &path, "{}")).await.status == StatusCode::FORBIDDEN;
            assert_eq!(is_refused, matches!(rule, Rule::Forbidden), "with the right: {method} {path}");
        }
        match rule {
            Rule::Forbidden | Rule::Backups => assert_eq!(status, StatusCode::FORBIDDEN, "{method} {path}"),
            // There is no such peer or task.
            Rule::Readable if path.ends_with("peers/n1") || path.contains("tasks/") => {
                assert_eq!(status, StatusCode::NOT_FOUND)
            }
            Rule::Readable | Rule::Lists => assert_eq!(status, StatusCode::OK, "{method} {path}"),
            Rule::Vm(_) | Rule::InBody | Rule::ByKind | Rule::Own => {}
        }
    }
    expect![[r#"
        403 not_allowed: the token is for some VMs only, and this request needs a token for all of them
        → use a token without a scope
    "#]]
    .assert_eq(&bearer.ask(request("delete", "/api/v1/templates/tiny", "")).await.summary());
}

/// The names in a list of VMs.
fn names(list: &Answer) -> Vec<String> {
    list.json().as_array().unwrap().iter().map(|vm| vm["name"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn lists_show_only_vms_in_the_scope() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let bearer = Bearer::of(node, "viewer").await;
    for (name, team) in [("web-1", "web"), ("db-1", "db"), ("web-2", "web"), ("web-3", "db")] {
        make(node, name, team).await;
    }
    assert_eq!(names(&bearer.get("/api/v1/vms").await), ["web-1", "web-2"]);
    assert_eq!(names(&bearer.get("/api/v1/vms?filter=web-").await), ["web-1", "web-2"]);
    assert_eq!(names(&bearer.get("/api/v1/vms?filter=label.team%3Ddb").await), Vec::<String>::new());
    // The cached list of all VMs is never returned to a token with a scope, whichever request comes first.
    assert_eq!(names(&node.get("/api/v1/vms").await).len(), 4);
    assert_eq!(names(&bearer.get("/api/v1/vms").await).len(), 2);

    let about = |events: &Value| {
        let subjects = events.as_array().unwrap().iter().map(|event| &event["subject"]);
        subjects.map(|s| format!("{}/{}", s["kind"].as_str().unwrap(), s["name"].as_str().unwrap_or("-"))).collect()
    };
    let events: BTreeSet<String> = about(&bearer.get("/api/v1/events?since=0").await.json());
    let all: BTreeSet<String> = about(&node.get("/api/v1/events?since=0").await.json());
    let hidden: Vec<_> = all.difference(&events).map(|s| s.split('/').next().unwrap().to_owned() + "/").collect();
    assert_eq!(hidden, ["token/", "vm/", "vm/"], "{all:?}");
    assert!(events.contains("template/tiny") && events.contains("vm/web-1"), "{events:?}");
    // Hidden events do not count towards the page size.
    assert_eq!(bearer.get("/api/v1/events?since=0&limit=2&subject=vm").await.json().as_array().unwrap().len(), 2);
    let token = node.get("/api/v1/tokens").await.json()[0]["id"].as_str().unwrap().to_owned();
    assert_eq!(bearer.get(&format!("/api/v1/history/token/{token}")).await.status, StatusCode::NOT_FOUND);
    assert_eq!(bearer.get("/api/v1/history/vm/web-1").await.json()["objects"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn schedules_stay_within_the_scope() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let bearer = Bearer::of(node, "operator").await;
    make(node, "web-1", "web").await;
    make(node, "db-1", "db").await;
    let path = "/api/v1/snapshot-schedules";
    let set = |target: &str| json(Method::PUT, path, &format!(r#"{{{target},"every":"1d","keep":"7d"}}"#));
    assert_eq!(node.call(set(r#""vm":"db-1""#)).await.status, 200);
    for (target, status) in [(r#""vm":"web-1""#, 200), (r#""vm":"db-1""#, 404), (r#""labels":{"team":"db"}"#, 403)] {
        assert_eq!(bearer.ask(set(target)).await.status, status, "{target}");
    }
    assert_eq!(bearer.get(path).await.json(), json!([{"vm": "web-1", "every": "1d", "keep": "7d"}]));
}

#[tokio::test]
async fn suggestions_never_name_vms_outside_the_scope() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let bearer = Bearer::of(node, "viewer").await;
    make(node, "builder", "db").await;
    assert!(node.get("/api/v1/vms/bulider").await.text().contains("builder"));
    expect![[r#"
        404 no_such_vm: no VM "bulider"
        → waifuctl list
    "#]]
    .assert_eq(&bearer.get("/api/v1/vms/bulider").await.summary());
    make(node, "builders", "web").await;
    expect![[r#"
        404 no_such_vm: no VM "builder"; did you mean "builders" on n1?
        → waifuctl list
    "#]]
    .assert_eq(&bearer.get("/api/v1/vms/builder").await.summary());
}

#[tokio::test]
async fn scoped_token_cannot_create_or_move_vms_outside_its_scope() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let bearer = Bearer::of(node, "operator").await;
    make(node, "db-1", "db").await;
    let body =
        |name: &str, labels: &str| format!(r#"{{"name":"{name}","template":"tiny","memory":"64M","labels":{labels}}}"#);
    for query in ["?dry_run=true", ""] {
        let path = format!("/api/v1/vms{query}");
        for labels in ["{}", r#"{"team":"db"}"#] {
            let refused = bearer.post(&path, &body("web-1", labels)).await;
            assert_eq!(refused.json()["errors"][0]["field"], "labels", "{}", refused.text());
            expect![[r#"
                403 not_allowed: labels: the token is for VMs with team=web only
                → give the VM what is missing of team=web, or use a token without a scope
            "#]]
            .assert_eq(&refused.summary());
        }
        let made = bearer.post(&path, &body("web-1", r#"{"team":"web","tier":"1"}"#)).await;
        assert!(made.status.is_success(), "{}", made.text());
    }
    for (patch, status) in [
        (r#"{"labels":{"team":"db"}}"#, StatusCode::FORBIDDEN),
        (r#"{"labels":{"team":null}}"#, StatusCode::FORBIDDEN),
        (r#"{"labels":{"tier":null}}"#, StatusCode::OK),
    ] {
        for query in ["?dry_run=true", ""] {
            let answer = bearer.ask(json(Method::PATCH, &format!("/api/v1/vms/web-1{query}"), patch)).await;
            assert_eq!(answer.status, status, "{patch}{query}: {}", answer.text());
            assert_eq!(status == StatusCode::OK, answer.json()["errors"][0]["field"] != "labels", "{}", answer.text());
        }
    }
    // The error reveals that the name is taken, but not the node of a VM outside the scope.
    expect![[r#"
        409 name_taken: there is a VM "db-1" already
        → choose another name
    "#]]
    .assert_eq(&bearer.post("/api/v1/vms", &body("db-1", r#"{"team":"web"}"#)).await.summary());
    assert!(bearer.post("/api/v1/vms", &body("web-1", r#"{"team":"web"}"#)).await.text().contains("already, on n1"));
}

#[tokio::test]
async fn admin_scope_and_empty_scope_are_rejected() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    expect![[r#"
        400 invalid: scope: an admin may make tokens without one; give a scope to the role operator or viewer
        → -
    "#]]
    .assert_eq(&node.post("/api/v1/tokens", r#"{"role":"admin","scope":{"team":"web"}}"#).await.summary());
    expect![[r#"
        400 invalid: scope: at least one label; leave it out for all VMs
        → -
    "#]]
    .assert_eq(&node.post("/api/v1/tokens", r#"{"role":"viewer","scope":{}}"#).await.summary());
}

#[tokio::test]
async fn event_stream_hides_vms_outside_the_scope() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let bearer = Bearer::of(node, "viewer").await;
    let mut live = get("/api/v1/events");
    live.headers_mut().insert("accept", "text/event-stream".parse().unwrap());
    let stream = bearer.begin(live).await;
    let inside = make(node, "web-1", "web").await;
    let outside = make(node, "db-1", "db").await;
    for vm in [outside.id, inside.id] {
        node.observe_vm(1, vm, VmObservation::new(VmState::Running, Generation(1), waifud_model::time::Timestamp(7)));
    }
    let text = read_stream(stream, |text| text.contains("event: observed")).await;
    assert!(text.contains("event: event") && text.contains("web-1"), "{text}");
    assert!(!text.contains("db-1") && !text.contains(&outside.id.to_string()), "{text}");
}

#[tokio::test]
async fn forwarded_requests_keep_the_scope() {
    let cluster = Cluster::start(3).await;
    let (asked, owner) = (&cluster.nodes[0], &cluster.nodes[1]);
    let bearer = Bearer::of(asked, "operator").await;
    let mut vms = Vec::new();
    for (name, team) in [("web-1", "web"), ("db-1", "db")] {
        let body = format!(r#"{{"name":"{name}","template":"tiny","labels":{{"team":"{team}"}},"node":"n2"}}"#);
        let made = asked.post("/api/v1/vms", &body).await;
        vms.push(serde_json::from_value::<Vm>(made.json()["vm"].clone()).unwrap());
    }
    let applied = asked.consensus.applied().borrow().index;
    assert!(owner.consensus.wait_applied(applied, DEADLINE).await);
    let before = cluster.forwarded().len();
    let logs = bearer.get("/api/v1/vms/web-1/logs").await;
    assert_eq!(logs.status, StatusCode::OK, "{}", logs.text());
    assert_eq!(cluster.forwarded().len(), before + 1, "the request was forwarded to the owner");
    assert_eq!(bearer.get("/api/v1/vms/db-1/logs").await.status, StatusCode::NOT_FOUND);

    // Without quorum, no command is applied, so the owner itself must check the scope.
    cluster.lose_quorum();
    let bearers = [asked, owner].map(|node| Bearer::with(node, &bearer.token));
    for bearer in &bearers {
        // As for a VM that does not exist.
        assert_eq!(bearer.post("/api/v1/vms/db-1/stop", "").await.status, StatusCode::SERVICE_UNAVAILABLE);
        let stopped = bearer.post("/api/v1/vms/web-1/stop", "").await;
        assert_eq!(stopped.status, StatusCode::OK, "{}", stopped.text());
    }
    let alone = [(vms[0].id, Desired::Stopped, None); 2];
    assert_eq!(*owner.reconciler.alone.lock(), alone);
}
