//! No request opens a VM, ends its backups or brings its deletion nearer unless it says so.

use crate::{
    fixture::{Answer, Cluster, NOW, Node, json},
    limits::{bearer, web_vm},
};
use expect_test::expect;
use http::Method;
use serde_json::{Value, json as value};
use waifud_api::time::Time;
use waifud_model::{
    backup::{Access, BackupCommand, Damage, Proof, Verdict},
    command::{Actor, Command},
};

const FORWARDS: &str = "/api/v1/net/forwards";
const RULES: &str = "/api/v1/net/rules";

async fn with_db(more: Value) -> Cluster {
    let cluster = Cluster::start(1).await;
    let made = cluster.nodes[0].post("/api/v1/vms", &web_vm("db", more)).await;
    assert!(made.status.is_success(), "{}", made.text());
    cluster
}

async fn patch(node: &Node, query: &str, body: Value) -> Answer {
    node.call(json(Method::PATCH, &format!("/api/v1/vms/db{query}"), &body.to_string())).await
}

async fn warnings(node: &Node) -> String {
    let report = node.get("/api/v1/nodes/n1/doctor").await.json();
    let found = report["findings"].as_array().unwrap().iter();
    let found = found.filter(|one| one["topic"] == "open forwards" || one["topic"] == "backup coverage");
    found.map(|one| format!("{}: {}\n", one["verdict"], one["seen"])).collect()
}

async fn add_target(node: &Node, name: &str) {
    let access: Access =
        serde_json::from_value(value!({ "location": format!("/srv/{name}"), "password": "secret" })).unwrap();
    let (access, repository) = (Box::new(access), name[..1].repeat(64));
    let target =
        BackupCommand::SetTarget { name: name.parse().unwrap(), access, repository, rate: None, read_only: false };
    node.propose_as(Actor::Local { node: node.app.node, uid: 0 }, name, Command::Backup(target)).await;
}

fn outcome(answer: &Answer) -> String {
    if answer.status.is_success() { "accepted\n".to_owned() } else { format!("{}\n", answer.problem().detail) }
}

#[tokio::test]
async fn empty_limits_are_refused() {
    let cluster = with_db(value!({})).await;
    let mut said = String::new();
    for (path, body) in [
        (FORWARDS, r#"{"vm":"db","ports":"80","from":[]}"#),
        (FORWARDS, r#"{"vm":"db","ports":"80","at":null}"#),
        (FORWARDS, r#"{"vm":"db","ports":null,"at":"192.0.2.50"}"#),
        (RULES, r#"{"add":[{"to":{"app":"db"},"ports":"80","from":null}]}"#),
        (RULES, r#"{"add":[{"to":{"app":"db"},"ports":"80","from":{}}]}"#),
        (RULES, r#"{"add":[{"to":{"app":"db"},"ports":"80","from_network":null}]}"#),
    ] {
        said += &outcome(&cluster.nodes[0].post(path, body).await);
    }
    expect![[r#"
        from: it is empty; to allow everyone, leave it out
        at: it has no value; to open the ports on every host, leave it out
        ports: it has no value; to forward the whole address, leave it out
        add[0].from: it has no value; to allow everyone, leave it out
        from: at least one label
        add[0].from_network: it has no value; to allow everyone, leave it out
    "#]]
    .assert_eq(&said);
}

#[tokio::test]
async fn forward_to_a_closed_port_needs_networks() {
    let cluster = with_db(value!({ "labels": { "app": "db" }, "forwards": ["2200:22"] })).await;
    let node = &cluster.nodes[0];
    let rules = value!({ "add": [
        { "to": { "app": "db" }, "ports": "5432", "from": { "app": "web" } },
        { "to": { "app": "db" }, "ports": "80" },
    ] });
    let mut said =
        format!("{}\n", node.post(RULES, &rules.to_string()).await.json()["notes"].as_array().unwrap().last().unwrap());
    for forward in [
        r#"{"vm":"db","ports":"80:5432"}"#,
        r#"{"labels":{"app":"db"},"ports":"5432"}"#,
        r#"{"labels":{"app":"db","env":"later"},"ports":"5432"}"#,
        r#"{"vm":"db","ports":"5432","from":["10.1.0.0/24"]}"#,
        r#"{"vm":"db","ports":"8080:80"}"#,
        r#"{"vm":"db","ports":"2200:22"}"#,
    ] {
        said += &outcome(&node.post(FORWARDS, forward).await);
    }
    said += &outcome(&node.post(&format!("{FORWARDS}?replace=true"), r#"{"vm":"db","ports":"5432"}"#).await);
    let new = web_vm("new", value!({ "labels": { "app": "db" }, "forwards": ["2201:22"] }));
    said += &outcome(&node.post("/api/v1/vms", &new).await);
    expect![[r#"
        "the firewall closes db, so the forward 2200/tcp admits only what a rule allows; to name its clients: waifuctl net forward add db 2200:22/tcp --from NETWORK --replace"
        from: the firewall closes db, but this forward would admit everyone; name the networks that may connect, or add a rule that allows 5432/tcp from anywhere
        from: the firewall closes db, but this forward would admit everyone; name the networks that may connect, or add a rule that allows 5432/tcp from anywhere
        from: the firewall closes app=db,env=later, but this forward would admit everyone; name the networks that may connect, or add a rule that allows 5432/tcp from anywhere
        accepted
        accepted
        accepted
        from: the firewall closes db, but this forward would admit everyone; name the networks that may connect, or add a rule that allows 5432/tcp from anywhere
        forwards: the firewall closes new, but this forward would admit everyone; create the VM without this forward, and add it with the networks that may connect, or add a rule that allows 22/tcp from anywhere
        "warning": "no backup: db"
        "warning": "the firewall closes db, so the forward 2200/tcp admits only what a rule allows"
    "#]].assert_eq(&(said + &warnings(node).await));
}

#[tokio::test]
async fn rules_close_older_forwards_except_those_open_at_the_upgrade() {
    let cluster = Cluster::before_upgrade(1).await;
    let node = &cluster.nodes[0];
    let db = web_vm("db", value!({ "labels": { "app": "db" }, "forwards": ["2200:22", "8080:80"] }));
    assert!(node.post("/api/v1/vms", &db).await.status.is_success());
    let open = node.post(RULES, r#"{"add":[{"to":{"app":"db"},"ports":"80"}]}"#).await.json()["rules"][0]["id"].clone();
    node.post(RULES, r#"{"add":[{"to":{"app":"db"},"ports":"80","from_network":"10.1.0.0/24"}]}"#).await;
    let admitted = async || {
        let mut all = Vec::new();
        for (from, port) in [("9.9.9.9", 2200), ("9.9.9.9", 8080), ("10.1.0.9", 8080)] {
            let check = node.get(&format!("/api/v1/net/check?from={from}&to=n1&port={port}")).await.json();
            all.push(check["allowed"].as_bool().unwrap());
        }
        all
    };
    node.upgrade().await;
    assert_eq!(admitted().await, [true, true, true]);
    node.post(RULES, &value!({ "delete": [open] }).to_string()).await;
    assert_eq!(admitted().await, [true, false, true]);
    expect![[r#"
        "warning": "no backup: db"
        "warning": "the forward 2200/tcp admits everyone to db, which the firewall closes"
        "warning": "the firewall closes db, so the forward 8080/tcp admits only what a rule allows"
    "#]]
    .assert_eq(&warnings(node).await);

    let limited = r#"{"vm":"db","ports":"2200:22","from":["10.1.0.0/24"]}"#;
    assert!(node.post(&format!("{FORWARDS}?replace=true"), limited).await.status.is_success());
    assert_eq!(admitted().await, [false, false, true]);
    assert!(node.app.consensus.read(|view| view.settings()).await.unwrap().open_forwards.is_empty());
}

#[tokio::test]
async fn label_names_the_forward_that_it_closes() {
    let cluster = with_db(value!({ "forwards": ["2200:22"] })).await;
    let node = &cluster.nodes[0];
    node.post(RULES, r#"{"add":[{"to":{"app":"db"},"ports":"80"}]}"#).await;
    let labelled = patch(node, "", value!({ "labels": { "app": "db" } })).await;
    let warning = labelled.header(waifud_api::headers::WARNING);
    expect!["the firewall closes db, so the forward 2200/tcp admits only what a rule allows; to name its clients: waifuctl net forward add db 2200:22/tcp --from NETWORK --replace"].assert_eq(warning);
    assert_eq!(node.get(FORWARDS).await.json()[0]["warnings"][0], warning);
}

#[tokio::test]
async fn team_forwards_nothing_past_the_rules_of_others() {
    let cluster = with_db(value!({ "labels": { "app": "db", "team": "web" } })).await;
    let node = &cluster.nodes[0];
    let team = bearer(node, r#"{"role":"operator","scope":{"team":"web"},"forwards":["8000-8009"]}"#).await;
    let forward = async |port: u16, from: &str| {
        let body = value!({ "vm": "db", "ports": format!("{port}:80"), "from": [from] }).to_string();
        outcome(&team.post(FORWARDS, &body).await)
    };
    node.post(RULES, r#"{"add":[{"to":{"team":"web"},"ports":"22"}]}"#).await;
    let mut said = forward(8000, "0.0.0.0/0").await;
    node.post(RULES, r#"{"add":[{"to":{"app":"db"},"ports":"80","from_network":"10.1.0.0/16"}]}"#).await;
    said += &(forward(8001, "0.0.0.0/0").await + &forward(8002, "10.1.2.0/24").await);
    expect![[r#"
        accepted
        from: rules outside the token's scope keep 0.0.0.0/0 from 80/tcp of db
        accepted
    "#]]
    .assert_eq(&said);
}

#[tokio::test]
async fn labels_take_no_last_rule_or_schedule_unconfirmed() {
    let cluster = with_db(value!({ "labels": { "app": "db", "env": "prod", "tier": "1" } })).await;
    let node = &cluster.nodes[0];
    node.post(RULES, r#"{"add":[{"to":{"app":"db"},"ports":"80"}]}"#).await;
    add_target(node, "nas").await;
    for labels in [value!({ "env": "prod" }), value!({ "tier": "1" })] {
        let schedule = value!({ "labels": labels, "target": "nas", "every": "1d", "keep": "7d" });
        let set = node.call(json(Method::PUT, "/api/v1/backup-schedules", &schedule.to_string())).await;
        assert!(set.status.is_success(), "{}", set.text());
    }
    let mut said = String::new();
    for labels in [value!({ "tier": null }), value!({ "env": "test" }), value!({ "app": null })] {
        said += &outcome(&patch(node, "", value!({ "labels": labels })).await);
    }
    expect![[r#"
        accepted
        confirm_losses: this leaves db without a backup schedule, and so without new backups
        confirm_losses: this leaves db without its firewall rules, and so open on every port
    "#]]
    .assert_eq(&said);
    node.offer_bridges(&["br0"]).await;
    let bridged = patch(node, "", value!({ "bridges": ["br0"] })).await;
    assert!(outcome(&bridged).starts_with("confirm_losses: this opens db to the LAN"), "{}", bridged.text());
    let labels = value!({ "app": null, "env": null });
    let losses = patch(node, "?dry_run=true", value!({ "labels": labels })).await.json()["losses"].take();
    assert_eq!([&losses[0]["of"], &losses[1]["of"]], ["rules", "backups"]);
    let confirmed = patch(node, "", value!({ "labels": labels, "confirm_losses": true })).await;
    assert_eq!(confirmed.json()["labels"], value!({}));
}

#[tokio::test]
async fn backups_in_one_target_hide_no_overdue_other() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    for (name, days, state) in [("cellar", 0, "unproven"), ("far", 3, "overdue")] {
        add_target(node, name).await;
        let schedule = value!({ "cluster": true, "target": name, "every": "1d", "keep": "7d" });
        let set = node.call(json(Method::PUT, "/api/v1/backup-schedules", &schedule.to_string())).await;
        assert!(set.status.is_success(), "{}", set.text());
        let at = NOW.0 - days * 86_400_000;
        let backup = value!({
            "id": name[..1].repeat(64), "target": name, "node": "n1", "at": at, "order": at, "scheduled": true, "disks": {},
            "size": 0, "added": 0, "proof": Proof::default(), "deleted": false,
        });
        let found = vec![serde_json::from_value(backup).unwrap()];
        let sync = BackupCommand::Sync { target: name.parse().unwrap(), found, gone: Vec::new() };
        node.propose_as(Actor::Node(node.app.node), name, Command::Backup(sync)).await;
        assert_eq!(node.get("/api/v1/backup-status").await.json()[0]["state"], state);
    }
    let rarer = value!({ "cluster": true, "target": "far", "every": "1w", "keep": "7d" });
    node.call(json(Method::PUT, "/api/v1/backup-schedules?replace=true", &rarer.to_string())).await;
    assert_eq!(node.get("/api/v1/backup-status").await.json()[0]["state"], "unproven");
    let damage = BackupCommand::Verify("f".repeat(64).parse().unwrap(), Verdict::Damaged(Damage::Vanished));
    node.propose_as(Actor::Node(node.app.node), "damage", Command::Backup(damage)).await;
    assert_eq!(node.get("/api/v1/backup-status").await.json()[0]["state"], "overdue");
}

#[tokio::test]
async fn advised_schedule_names_its_target() {
    let cluster = with_db(value!({})).await;
    let node = &cluster.nodes[0];
    add_target(node, "cellar").await;
    add_target(node, "far").await;
    let report = node.get("/api/v1/nodes/n1/doctor").await;
    assert!(report.text().contains("--all --every 1d --keep 7d,4w,6mo --target cellar"), "{}", report.text());
}

#[tokio::test]
async fn plus_adds_to_an_expiry() {
    let cluster = with_db(value!({ "expires": "7d" })).await;
    let node = &cluster.nodes[0];
    let end = |answer: Answer| serde_json::from_value::<Time>(answer.json()["expires_at"].take()).unwrap();
    let first = end(node.get("/api/v1/vms/db").await);
    for (more, hours) in [("+2h", 2), ("+ 1d", 26)] {
        assert_eq!(first.age(end(patch(node, "", value!({ "expires": more })).await)).as_secs(), hours * 3600);
    }
    assert_eq!(warnings(node).await, "", "a VM that expires needs no backup");
    patch(node, "", value!({ "expires": "never" })).await;
    expect![[r#"
        expires: db does not expire, so nothing can be added; 2h without the plus counts from now
    "#]]
    .assert_eq(&outcome(&patch(node, "", value!({ "expires": "+2h" })).await));
}
