//! A VM for one person: what the role `user` sees, and which backups and deleted VMs a scope gets. The tests with real daemons
//! restore them.

use crate::{
    disks::disk,
    fixture::{Cluster, NOW, Node, delete, json},
    scope::{Bearer, make},
};
use http::Method;
use serde_json::{Value, json};
use waifud_api::disk::HostDisk;
use waifud_model::{
    backup::BackupCommand,
    command::{Actor, Command},
    ids::VmId,
};

#[tokio::test]
async fn user_runs_its_vms_and_sees_only_their_events() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let user = Bearer::of(node, "user").await;
    make(node, "web-1", "web").await;
    make(node, "db-1", "db").await;
    for verb in ["stop", "start", "reboot"] {
        assert_eq!(user.post(&format!("/api/v1/vms/web-1/{verb}"), "").await.status, 200, "{verb}");
        assert_eq!(user.post(&format!("/api/v1/vms/db-1/{verb}"), "").await.status, 404, "{verb}");
    }
    assert_eq!(user.get("/api/v1/vms").await.json().as_array().unwrap().len(), 1);
    let events = user.get("/api/v1/events?since=0").await.json();
    let subjects = Vec::from_iter(events.as_array().unwrap().iter().map(|event| &event["subject"]["name"]));
    assert_eq!(subjects, ["web-1"; 4]);
    assert_eq!(user.get("/api/v1/events?subject=node").await.status, 403);
    assert_eq!(user.post("/api/v1/session/links", "").await.status, 201);
    assert!(node.get("/api/v1/audit").await.text().contains(r#""role":"user""#));
}

#[tokio::test]
async fn both_rights_wait_for_the_fifth_level() {
    let cluster = Cluster::before_upgrade(1).await;
    let node = &cluster.nodes[0];
    let rights = [r#"{"role":"user"}"#, r#"{"role":"operator","scope":{"team":"web"},"backups":true}"#];
    for request in rights {
        let refused = node.post("/api/v1/tokens", request).await;
        assert!(!refused.status.is_success() && refused.text().contains("cannot do this yet"), "{}", refused.text());
    }
    node.upgrade().await;
    for request in rights {
        assert_eq!(node.post("/api/v1/tokens", request).await.status, 201);
    }
}

#[tokio::test]
async fn rules_of_single_sign_on_have_both_rights() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let family = json!({ "role": "operator", "scope": { "owner": "family" } });
    let mut with_backups = family.clone();
    with_backups["backups"] = true.into();
    let rights = |value: &Value| serde_json::from_value(value.clone()).unwrap();
    for (old, new, wider) in [
        (&json!({ "role": "viewer" }), &json!({ "role": "user" }), "--role"),
        (&json!({ "role": "user" }), &json!({ "role": "viewer" }), "--role"),
        (&family, &with_backups, "--backups"),
    ] {
        assert_eq!(waifud_api::token::widened(&rights(old), &rights(new)), [wider]);
        let rule = json!({ "group": "family", "rights": new }).to_string();
        let mapped = node.call(json(Method::PUT, "/api/v1/cluster/sso/rules", &rule)).await;
        assert_eq!(mapped.status, 200, "{}", mapped.text());
        let stored = node.get("/api/v1/cluster/sso").await.json()["rules"][0]["rights"].clone();
        assert_eq!(rights(&stored), rights(new));
    }
}

/// Records a backup of a VM, and returns its path.
async fn backup(node: &Node, n: u8, vm: VmId, labels: Value) -> String {
    let id = waifud_model::digest::Sha256([n; 32]);
    let of = json!({ "vm": vm, "guest": vm, "name": "any", "live": false, "frozen": false, "labels": labels });
    let record = json!({
        "id": id, "target": "nas", "of": of, "node": "n1", "at": NOW, "order": n, "scheduled": false, "disks": {}, "size": 0,
        "added": 0, "proof": {}, "deleted": false
    });
    let command = Command::Backup(BackupCommand::Record(serde_json::from_value(record).unwrap()));
    node.propose_as(Actor::Node(node.app.node), &format!("backup {n}"), command).await;
    format!("/api/v1/backups/{id}")
}

#[tokio::test]
async fn every_route_of_a_backup_checks_both_sets_of_labels() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let target =
        node.call(json(Method::PUT, "/api/v1/backup-targets/nas", r#"{"access":{"location":"/empty/nas"}}"#)).await;
    assert!(target.status.is_success(), "{}", target.text());
    let holder = Bearer::with_backups(node).await;
    let (ours, theirs) = (make(node, "web-1", "web").await.id, make(node, "db-1", "db").await.id);
    let gone = VmId::from_random([9; 16]);
    let (web, db) = (json!({ "team": "web" }), json!({ "team": "db" }));
    let refused = [
        (backup(node, 1, ours, db.clone()).await, 403),
        (backup(node, 2, theirs, web.clone()).await, 404),
        (backup(node, 3, gone, db).await, 404),
        (backup(node, 4, gone, Value::Null).await, 404),
    ];
    let document = node.get("/api/v1/openapi.json").await.json();
    for (template, item) in document["paths"].as_object().unwrap() {
        let Some(end) = template.strip_prefix("/api/v1/backups/{id}") else { continue };
        for (method, (path, status)) in
            item.as_object().unwrap().keys().flat_map(|method| refused.iter().map(move |one| (method, one)))
        {
            let answer = holder.ask(json(method.to_uppercase().parse().unwrap(), &format!("{path}{end}"), "")).await;
            assert!([403, *status].contains(&answer.status.as_u16()), "{method} {path}{end}: {}", answer.text());
        }
    }
    for (path, status) in &refused {
        assert_eq!(holder.get(&format!("{path}/directory")).await.status, *status, "{path}");
    }
    // Only these requests reach the target. The labels of the last backup are in its manifest there.
    for path in [
        backup(node, 5, ours, web.clone()).await,
        backup(node, 6, gone, web).await,
        backup(node, 7, ours, Value::Null).await,
    ] {
        assert!(holder.get(&format!("{path}/directory")).await.text().contains("the target does not answer"), "{path}");
    }
    let listed = holder.get("/api/v1/backups").await.json();
    let line = |backup: &Value| format!("{:.2} {}", backup["id"].as_str().unwrap(), backup["outside_scope"] == true);
    let mut lines = Vec::from_iter(listed.as_array().unwrap().iter().map(line));
    lines.sort();
    assert_eq!(lines, ["01 true", "05 false", "06 false", "07 false"]);
    assert_eq!(holder.get("/api/v1/session").await.json()["backup_targets"], json!(["nas"]));
}

#[tokio::test]
async fn holder_sees_and_undeletes_only_its_deleted_vms() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let holder = Bearer::with_backups(node).await;
    for (name, team) in [("web-1", "web"), ("db-1", "db")] {
        let id = make(node, name, team).await.id;
        let vm = node.consensus.read(move |view| view.vm(id)).await.unwrap().unwrap();
        assert_eq!(node.call(delete(&format!("/api/v1/vms/{name}"))).await.status, 202);
        node.propose_as(Actor::Node(node.app.node), name, Command::ConfirmVmGone { vm: id }).await;
        node.disks
            .files
            .lock()
            .extend([HostDisk::DELETED, HostDisk::UNCLAIMED].map(|standing| disk("n1", &vm, standing)));
        node.disks.deleted.lock().insert(id, vm);
    }
    let disks = holder.get("/api/v1/disks").await.json()["disks"].clone();
    assert_eq!((disks.as_array().unwrap().len(), &disks[0]["vm"]), (1, &json!("web-1")));
    assert_eq!(holder.post("/api/v1/vms/db-1/undelete", "").await.status, 404);
    assert_eq!(holder.post("/api/v1/vms/web-1/undelete", "").await.status, 201);
}
