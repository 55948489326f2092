//! The contract that every kind of object keeps, and the rules of single kinds.

use crate::{
    fixture::{Answer, Cluster, Log, Node, get, json},
    scope::{Bearer, make},
    sso::provider::{Key, Provider},
};
use expect_test::expect;
use http::{Method, StatusCode};
use serde_json::{Value, json};
use std::fmt::Write as _;
use waifud_api::object::{KINDS, Row};

/// Every secret of the examples contains this.
const SECRET: &str = "s3cret";

/// An object of one kind, and a change of it.
struct Example {
    row: &'static Row,
    first: Value,
    change: Value,
}

impl Example {
    fn list(&self) -> String {
        format!("/api/v1/objects/{}", self.row.info.kind)
    }

    fn path(&self) -> String {
        format!("{}/{}", self.list(), (self.row.read)(&self.first).unwrap())
    }
}

fn examples(issuer: &str) -> Vec<Example> {
    let key = |byte: char| format!("{}A=", byte.to_string().repeat(42));
    let of = |kind: &str| match kind {
        "cluster" => (json!({ "overcommit_disk": 2 }), json!({ "count_memory": "running" })),
        "node" => (json!({ "name": "n1", "labels": { "zone": "a" } }), json!({ "cordoned": true })),
        "device" => (json!({ "name": "stick", "node": "n2", "usb": "1-2" }), json!({ "usb": "1-3" })),
        "pool" => (json!({ "name": "nas", "nfs": "nas:/vms", "nodes": ["n2"] }), json!({ "reserve": "50G" })),
        "catalog" => (
            json!({ "name": "own", "arch": "x86_64", "url": "https://example.org/a.qcow2" }),
            json!({ "title": "Ours" }),
        ),
        "cloud_init" => (json!({ "user_data": "#cloud-config\n{}\n" }), json!({ "vendor_data": "#!/bin/sh\n" })),
        "peer" => (json!({ "name": "laptop", "key": key('B') }), json!({ "key": key('C') })),
        "storage_access" => (json!({ "storage": "ceph", "labels": { "team": "web" } }), Value::Null),
        "safety_rule" => {
            (json!({ "labels": { "env": "prod" }, "replica": "1m" }), json!({ "replica": "10s", "max_loss": "1m" }))
        }
        "backup_target" => (
            json!({ "name": "nas", "location": "/empty/a", "password": "s3cret-1", "user": "me", "secret": "s3cret-2" }),
            json!({ "rate": "1M", "secret": "s3cret-3" }),
        ),
        "alerts" => (
            json!({ "webhook": "https://example.org/s3cret", "mail_server": "smtps://me:s3cret@example.org", "mail_to": "me@example.org" }),
            json!({ "name": "rack", "ntfy": "https://example.org/s3cret-2" }),
        ),
        "heartbeat" => {
            (json!({ "url": "https://example.org/s3cret" }), json!({ "url": "https://example.org/s3cret-2" }))
        }
        "backup_schedule" => {
            (json!({ "target": "nas", "all": true, "at": "03:00", "keep": "7d" }), json!({ "keep": "9d" }))
        }
        "snapshot_schedule" => (json!({ "vm": "web-1", "every": "1d", "keep": "2d" }), json!({ "at": "04:00" })),
        "sso" => (
            json!({ "issuer": issuer, "client_id": "waifud", "client_secret": "s3cret", "urls": ["https://n1:7443"] }),
            json!({ "rules": [{ "group": "admins", "role": "admin" }] }),
        ),
        other => panic!("the kind {other} needs an example"),
    };
    KINDS
        .iter()
        .map(|row| (row, of(row.info.kind)))
        .map(|(row, (first, change))| Example { row, first, change })
        .collect()
}

async fn start() -> (Cluster, Provider, Vec<Example>) {
    let (cluster, provider) = (Cluster::start(3).await, Provider::start(&Key::new()).await);
    make(&cluster.nodes[0], "web-1", "web").await;
    let examples = examples(&provider.issuer);
    (cluster, provider, examples)
}

async fn put(node: &Node, path: &str, body: &Value) -> Answer {
    node.call(json(Method::PUT, path, &body.to_string())).await
}

async fn put_all(node: &Node, examples: &[Example]) {
    for example in examples {
        let answer = put(node, &example.path(), &example.first).await;
        assert_eq!(answer.status, StatusCode::OK, "{}", answer.text());
    }
}

#[tokio::test]
async fn every_kind_has_the_same_verbs_and_hides_secrets() {
    // While there is only one subscriber, other threads turn off the lines that they reach first.
    let _second = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new());
    let (mut log, _guard) = Log::here();
    let (cluster, _provider, examples) = start().await;
    let node = &cluster.nodes[0];
    let mut said = String::new();
    let mut call = async |method: Method, path: &str, body: &Value, tag: &str| {
        let mut request = json(method, path, &body.to_string());
        if !tag.is_empty() {
            request.headers_mut().insert("if-match", tag.parse().unwrap());
        }
        let answer = node.call(request).await;
        said += &answer.shown();
        answer
    };
    for example @ Example { row, first, change } in &examples {
        let (kind, path, none) = (row.info.kind, example.path(), Value::Null);
        let before = call(Method::GET, &example.list(), &none, "").await.json();
        let tried = call(Method::PUT, &format!("{path}?dry_run=true"), first, "").await.json();
        assert_eq!(tried["action"], if row.info.is_given { "change" } else { "create" }, "{kind}: {tried}");
        assert_eq!(call(Method::GET, &example.list(), &none, "").await.json(), before, "{kind}");
        let made = call(Method::PUT, &path, first, "").await.json();
        assert_eq!((&made["action"], &made["fields"]), (&tried["action"], &tried["fields"]), "{kind}: {made}");
        assert_eq!(call(Method::PUT, &path, first, "").await.json()["action"], "unchanged", "{kind}");

        let shown = call(Method::GET, &path, &none, "").await;
        let (tag, spec) = (shown.header("etag"), &shown.json()["spec"]);
        assert_eq!(shown.json()["revision"], made["object"]["revision"], "{kind}");
        let exact = call(Method::PUT, &format!("{path}?exact=true"), spec, tag).await.json();
        assert_eq!(exact["action"], "unchanged", "{kind}: {exact}");
        let stale = if change.is_null() {
            "\"r0\""
        } else {
            assert_eq!(
                call(Method::PUT, &path, change, "\"r0\"").await.status,
                StatusCode::PRECONDITION_FAILED,
                "{kind}"
            );
            let changed = call(Method::PUT, &path, change, tag).await.json();
            assert_eq!(changed["action"], "change", "{kind}: {changed}");
            assert_eq!(
                changed["object"]["secrets"].as_array().unwrap().is_empty(),
                row.info.secrets.is_empty(),
                "{kind}"
            );
            tag
        };
        assert_eq!(call(Method::DELETE, &path, &none, stale).await.status, StatusCode::PRECONDITION_FAILED, "{kind}");
        assert_eq!(
            call(Method::PUT, &path, &json!({ "nonsense": SECRET }), "").await.problem().errors[0].field,
            "nonsense"
        );
    }
    for example in examples.iter().rev() {
        let (info, path) = (example.row.info, example.path());
        call(Method::DELETE, &format!("{path}?dry_run=true"), &Value::Null, "").await;
        assert_eq!(node.get(&path).await.status, StatusCode::OK, "{}", info.kind);
        let deleted = call(Method::DELETE, &path, &Value::Null, "").await;
        assert_eq!(deleted.status.is_success(), !info.is_given, "{}", deleted.text());
        assert_eq!(node.get(&path).await.status == StatusCode::NOT_FOUND, !info.is_given, "{}", info.kind);
    }
    let (events, audit) =
        (node.get("/api/v1/events?since=0&limit=1000").await, node.get("/api/v1/audit?limit=1000").await);
    assert!(events.text().contains("backup_target") && audit.text().contains("set_notify"));
    let logged: String = std::iter::from_fn(|| log.try_recv().ok()).collect();
    assert!(logged.contains("the cluster agreed"));
    for text in [&said, events.text(), audit.text(), &logged] {
        assert!(!text.contains(SECRET), "{text}");
    }
}

#[tokio::test]
async fn roles_and_scopes_limit_every_kind() {
    let (cluster, _provider, examples) = start().await;
    let node = &cluster.nodes[0];
    put_all(node, &examples).await;
    let mut callers = Vec::new();
    for role in ["viewer", "operator"] {
        let made = node.post("/api/v1/tokens", &json!({ "role": role }).to_string()).await;
        callers.extend([Bearer::of(node, role).await, Bearer::with(node, made.json()["token"].as_str().unwrap())]);
    }
    let mut table = "scoped viewer, viewer, scoped operator, operator\n".to_owned();
    for (place, example) in examples.iter().enumerate() {
        for caller in &callers {
            let may = async |method, path: &str, body: &Value| {
                caller.ask(json(method, path, &body.to_string())).await.status != StatusCode::FORBIDDEN
            };
            let (path, tried) = (example.path(), format!("{}?dry_run=true", example.path()));
            let (reads, changes) =
                (may(Method::GET, &path, &Value::Null).await, may(Method::DELETE, &tried, &Value::Null).await);
            assert_eq!(may(Method::GET, &example.list(), &Value::Null).await, reads, "{path}");
            if !example.change.is_null() {
                assert_eq!(may(Method::PUT, &tried, &example.change).await, changes, "{path}");
            }
            if !changes {
                assert!(
                    !may(Method::PUT, &path, &example.first).await
                        && !may(Method::POST, &example.list(), &json!({})).await
                );
                // A right guess of a secret would count as no difference.
                assert_eq!(
                    may(Method::PUT, &tried, &example.first).await,
                    reads && example.row.info.secrets.is_empty(),
                    "{path}"
                );
            }
            let described = &caller.ask(get("/api/v1/objects")).await.json()[place];
            assert_eq!((&described["may_read"], &described["may_change"]), (&json!(reads), &json!(changes)), "{path}");
            table += if changes {
                "change "
            } else if reads {
                "read   "
            } else {
                "-      "
            };
        }
        writeln!(table, "{}", example.row.info.kind).unwrap();
    }
    expect![[r#"
        scoped viewer, viewer, scoped operator, operator
        read   read   read   read   cluster
        read   read   read   read   node
        -      read   -      read   device
        -      read   -      read   pool
        read   read   read   change catalog
        -      -      -      read   cloud_init
        read   read   read   read   peer
        -      read   -      read   storage_access
        -      -      -      -      backup_target
        -      -      -      -      alerts
        -      -      -      -      heartbeat
        -      read   -      change safety_rule
        -      read   -      change backup_schedule
        read   read   change change snapshot_schedule
        -      -      -      -      sso
    "#]]
    .assert_eq(&table);

    make(node, "db-1", "db").await;
    let (path, schedule) =
        ("/api/v1/objects/snapshot_schedule/db-1", json!({ "vm": "db-1", "every": "1d", "keep": "2d" }));
    assert_eq!(put(node, path, &schedule).await.status, StatusCode::OK);
    let scoped = &callers[2];
    assert!(!scoped.ask(get("/api/v1/objects/snapshot_schedule")).await.text().contains("db-1"));
    assert_eq!(scoped.ask(json(Method::PUT, path, &schedule.to_string())).await.status, StatusCode::NOT_FOUND);
    assert_eq!(scoped.ask(json(Method::DELETE, path, "")).await.json()["action"], "unchanged");
    assert_eq!(node.get(path).await.status, StatusCode::OK);
}

#[tokio::test]
async fn every_kind_is_read_but_not_changed_without_quorum() {
    let (cluster, _provider, examples) = start().await;
    let node = &cluster.nodes[0];
    put_all(node, &examples).await;
    cluster.cut();
    let one = async |example: &Example| {
        let (path, before) = (example.path(), node.get(&example.path()).await);
        assert_eq!((before.status, before.header("waifu-stale")), (StatusCode::OK, "no_quorum"), "{path}");
        let change = if example.change.is_null() { &example.first } else { &example.change };
        for answer in [put(node, &path, change).await, node.call(json(Method::DELETE, &path, "")).await] {
            assert_eq!(answer.problem().code.as_str(), "no_quorum", "{path}");
        }
        assert_eq!(node.get(&path).await.json(), before.json());
    };
    futures::future::join_all(examples.iter().map(one)).await;
}

#[tokio::test]
async fn batch_refuses_single_objects_and_names_the_others() {
    let (cluster, _provider, examples) = start().await;
    let node = &cluster.nodes[0];
    put_all(node, &examples).await;
    let schedule = |vm: &str| json!({ "target": "nas", "vm": vm, "every": "1d", "keep": "7d" });
    let less = json!({ "target": "nas", "all": true, "keep": "3d" });
    let batch = json!({ "put": [schedule("web-9"), schedule("web-1"), schedule("web-1"), { "target": "nas" }] });
    let path = "/api/v1/objects/backup_schedule";
    let tried = node.post(&format!("{path}?dry_run=true"), &batch.to_string()).await.json();
    assert_eq!(tried["others"][0]["name"], "nas:@all");
    let done = node.post(path, &batch.to_string()).await.json();
    let codes = Vec::from_iter((0..4).map(|n| done["changes"][n]["problem"]["code"].as_str()));
    assert_eq!(codes, [Some("no_such_vm"), None, Some("invalid"), Some("invalid")]);
    assert_eq!(node.get("/api/v1/backup-schedules").await.json().as_array().unwrap().len(), 2);
    let losses = &put(node, &format!("{path}/nas:@all?dry_run=true"), &less).await.json()["losses"];
    assert!(losses[0].as_str().unwrap().contains("protects less"), "{losses}");
    assert_eq!(put(node, &format!("{path}/nas:@cluster"), &less).await.status, StatusCode::BAD_REQUEST);
}

#[tokio::test]
async fn interval_that_a_time_implies_follows_it() {
    let (cluster, _provider, _) = start().await;
    let node = &cluster.nodes[0];
    for (at, every) in [("sun 03:00", "1w"), ("03:00", "1d")] {
        let schedule = json!({ "vm": "web-1", "at": at, "keep": "4w" });
        assert_eq!(
            put(node, "/api/v1/objects/snapshot_schedule/web-1", &schedule).await.json()["object"]["spec"],
            schedule
        );
        assert_eq!(node.get("/api/v1/snapshot-schedules").await.json()[0]["every"], every);
    }
}

#[tokio::test]
async fn stored_secrets_do_not_follow_to_another_server() {
    let (cluster, _provider, examples) = start().await;
    let node = &cluster.nodes[0];
    put_all(node, &examples).await;
    let other = Provider::start(&Key::new()).await;
    for (kind, moved, secret) in [
        ("sso", json!({ "issuer": other.issuer }), "client_secret"),
        ("backup_target", json!({ "name": "nas", "location": "/empty/b" }), "secret"),
    ] {
        let batch = json!({ "put": [moved] }).to_string();
        let tried = node.post(&format!("/api/v1/objects/{kind}?dry_run=true"), &batch).await.json();
        let removal = json!({ "field": secret, "old": "a secret" });
        assert!(tried["changes"][0]["fields"].as_array().unwrap().contains(&removal), "{tried}");
    }
}

#[tokio::test]
async fn values_without_a_default_cannot_be_removed_and_refusals_hide_passwords() {
    let (cluster, _provider, examples) = start().await;
    let node = &cluster.nodes[0];
    put_all(node, &examples).await;
    for (kind, fields) in [
        ("cluster", json!({ "time_zone": null })),
        ("backup_target", json!({ "name": "nas", "password": "" })),
        ("backup_target", json!({ "name": "nas", "location": "rest:http://u:hush@nas.invalid/", "password": "wrong" })),
    ] {
        let tried = node.post(&format!("/api/v1/objects/{kind}"), &json!({ "put": [fields] }).to_string()).await;
        assert!(
            tried.json()["changes"][0]["problem"].is_object() && !tried.text().contains("hush"),
            "{}",
            tried.text()
        );
    }
}

#[tokio::test]
async fn nodes_keep_their_own_values_when_those_of_the_cluster_change() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    put(node, "/api/v1/objects/node/n1", &json!({ "overcommit_disk": 3 })).await;
    put(node, "/api/v1/objects/cluster/default", &json!({ "overcommit_disk": 4, "count_memory": "running" })).await;
    assert_eq!(node.get("/api/v1/objects/node/n1").await.json()["spec"], json!({ "name": "n1", "overcommit_disk": 3 }));
}

#[tokio::test]
async fn more_rights_for_a_group_count_as_a_loss() {
    let cluster = Cluster::start(1).await;
    let (node, path) = (&cluster.nodes[0], "/api/v1/objects/sso/default");
    let rules = |role: &str| json!({ "rules": [{ "group": "web", "role": role }] });
    put(node, path, &rules("viewer")).await;
    assert_eq!(
        put(node, path, &rules("admin")).await.json()["losses"],
        json!(["the people of web are allowed more: --role"])
    );
}

#[tokio::test]
async fn rules_of_single_sign_on_keep_their_order() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for groups in ["a b c", "c a b", "b d", "d b a", ""] {
        let rules = Vec::from_iter(groups.split_whitespace().map(|group| json!({ "group": group, "role": "viewer" })));
        let answer = put(node, "/api/v1/objects/sso/default", &json!({ "rules": rules })).await;
        assert_eq!(answer.status, StatusCode::OK, "{}", answer.text());
        let now = node.get("/api/v1/cluster/sso").await.json();
        let now = Vec::from_iter(now["rules"].as_array().unwrap().iter().map(|rule| rule["group"].as_str().unwrap()));
        assert_eq!(now.join(" "), groups);
    }
}

#[test]
fn table_of_kinds_names_only_their_fields() {
    for row in KINDS {
        let (info, fields) = (row.info, row.fields());
        let schema = waifud_api::document::object_schema(row);
        assert_eq!(fields.len(), schema["properties"].as_object().unwrap().len(), "{}", info.kind);
        for field in [info.keys, info.secrets, info.documents, info.texts, info.kept].concat() {
            assert!(fields.iter().any(|known| known == field), "{} has no {field}", info.kind);
        }
    }
}
