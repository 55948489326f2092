//! Tests that an empty or narrowed value opens nothing, and that `apply` and `label` take nothing away by surprise.

use crate::{
    cluster::{Cluster, Files},
    fake::{Fake, ok, problem, vm},
};
use expect_test::expect;
use serde_json::{Value, json};
use waifud_api::problem::{Problem, ProblemCode};

const DB: &str = "{kind: vm, name: db, template: tiny, labels: {app: db}}";
const WIDE: &str = "{kind: rule, to: {app: db}, ports: 5432}";
const NARROW: &str = "{kind: rule, to: {app: db}, ports: 5432, from_network: 10.1.0.0/24}";

fn files(documents: &[&str]) -> Files {
    Files::of(&[("a.yaml", &documents.join("\n---\n"))])
}

async fn with(documents: &[&str]) -> (Cluster, Fake) {
    let cluster = Cluster::default();
    let fake = cluster.serve();
    let ended = files(documents).apply(&fake, &[]).await;
    assert_eq!(ended.code, 0, "{}", ended.err);
    (cluster, fake)
}

fn network(cluster: &Cluster) -> Vec<String> {
    let kept = cluster.kept();
    let forwards = kept.forwards.iter().map(|forward| forward["opening"].as_str().unwrap().to_owned());
    forwards.chain(kept.rules.iter().map(|rule| rule.text.clone())).collect()
}

#[tokio::test]
async fn empty_limits_of_a_forward_are_refused() {
    let forwards = ["ports: 22\nfrom:", "ports: 22\nfrom: []", "at: 192.0.2.50\nports:", "ports: 22\nat:"];
    let forwards = forwards.map(|rest| format!("kind: forward\nvm: db\n{rest}"));
    let all = Vec::from_iter(forwards.iter().map(String::as_str).chain(["{kind: vm, name: db, expires: +2h}"]));
    let ended = files(&all).apply(&Cluster::default().serve(), &[]).await;
    assert_eq!(ended.code, 2);
    expect![[r#"
        error: a.yaml:4: from: it has no value; to allow everyone, leave it out
        error: a.yaml:9: from: it is empty; to allow everyone, leave it out
        error: a.yaml:14: ports: it has no value; to forward the whole address, leave it out
        error: a.yaml:19: at: it has no value; to open the ports on every host, leave it out
        error: a.yaml:21: expires: a file cannot add time; write the whole time from the VM's creation, without the plus
    "#]]
    .assert_eq(&ended.err);
}

#[tokio::test]
async fn wide_rule_and_forward_fail_the_run_until_pruned() {
    let other = "{kind: rule, to: {app: web}, ports: 80}";
    let (cluster, fake) = with(&[DB, WIDE, other, "{kind: forward, vm: db, ports: '2200:5432'}"]).await;
    let narrow = files(&[DB, NARROW, "{kind: forward, vm: db, ports: '2201:5432', from: 10.1.0.0/24}"]);
    let planned = narrow.apply(&fake, &["--dry-run"]).await;
    expect![[r#"
        + rule allow app=db 5432/tcp from 10.1.0.0/24  new
            note: this closes db-1
        + forward 2201/tcp                             to db, port 5432, from 10.1.0.0/24
        = vm db                                        unchanged
        ! forward 2200/tcp                             not in any file
            it admits more to db than the files do; add it to a file, or delete it with --prune
        ! rule allow app=db 5432/tcp from 0.0.0.0/0    not in any file
            it admits more to app=db than the files do; add it to a file, or delete it with --prune
        2 to create, 1 unchanged, 2 not in any file
    "#]]
    .assert_eq(&planned.out);
    assert_eq!([planned.code, narrow.apply(&fake, &[]).await.code, narrow.apply(&fake, &[]).await.code], [8; 3]);
    let asked = narrow.apply(&fake, &["--prune"]).await;
    assert_eq!((asked.code, network(&cluster).len()), (2, 5), "{}", asked.err);
    let pruned = narrow.apply(&fake, &["--prune", "--yes"]).await;
    expect![[r#"
        - forward 2200/tcp                             to db, port 5432, from all: not in any file
        - rule allow app=db 5432/tcp from 0.0.0.0/0    not in any file
            note: this closes db-1
        = forward 2201/tcp                             unchanged
        = rule allow app=db 5432/tcp from 10.1.0.0/24  unchanged
        = vm db                                        unchanged
        2 to delete, 3 unchanged
        in no file, and kept: rule allow app=web 80/tcp from 0.0.0.0/0; to see which of them would go: --exact --dry-run
        forward 2200/tcp is deleted
        rule allow app=db 5432/tcp from 0.0.0.0/0 is deleted
    "#]]
    .assert_eq(&pruned.err);
    let left = ["2201/tcp", "allow app=web 80/tcp from 0.0.0.0/0", "allow app=db 5432/tcp from 10.1.0.0/24"];
    assert_eq!((pruned.code, network(&cluster)), (0, left.map(str::to_owned).to_vec()));

    let widened = files(&[WIDE, "{kind: forward, vm: db, ports: 5432}"]).apply(&fake, &[]).await;
    assert_eq!((widened.code, widened.err.matches("admits no more to").count()), (0, 2), "{}", widened.err);
}

#[tokio::test]
async fn forward_by_name_is_surplus_beside_one_by_labels() {
    let (cluster, fake) =
        with(&[DB, "{kind: forward, vm: db, ports: 5432}", "{kind: forward, vm: db, ports: 80}"]).await;
    let narrow = files(&[DB, "{kind: forward, labels: {app: db}, ports: '5433:5432', from: 10.1.0.0/24}"]);
    assert_eq!(narrow.apply(&fake, &[]).await.code, 8);
    assert_eq!(narrow.apply(&fake, &["--prune", "--yes"]).await.code, 0);
    assert_eq!(network(&cluster), ["80/tcp", "5433/tcp"]);
}

#[tokio::test]
async fn shared_forward_is_named_and_pruned_only_once_it_serves_no_other() {
    let second = |app: &str| DB.replace("name: db", "name: second").replace("app: db", &format!("app: {app}"));
    let (cluster, fake) = with(&[DB, &second("db"), "{kind: forward, labels: {app: db}, ports: 5432}"]).await;
    let narrow = "{kind: forward, vm: db, ports: '5433:5432', from: 10.1.0.0/24}";
    let shared = files(&[narrow]).apply(&fake, &["--prune", "--yes"]).await;
    assert!(shared.code == 8 && shared.err.contains("serves others too"), "{shared:?}");
    assert_eq!(files(&[narrow, &second("web")]).apply(&fake, &["--prune", "--yes"]).await.code, 0);
    assert_eq!(network(&cluster), ["5433/tcp"]);
}

#[tokio::test]
async fn old_rule_stays_if_the_new_one_is_refused() {
    for refused in ["trial of rules", "new rules"] {
        let (cluster, fake) = with(&[WIDE]).await;
        cluster.kept().refused.push(refused);
        let ended = files(&[NARROW]).apply(&fake, &["--prune", "--yes"]).await;
        assert_ne!(ended.code, 0);
        assert_eq!(network(&cluster), ["allow app=db 5432/tcp from 0.0.0.0/0"], "{}", ended.err);
    }
}

#[tokio::test]
async fn narrowed_range_takes_the_place_of_the_wide_one() {
    let (cluster, fake) = with(&[DB, "{kind: forward, vm: db, ports: 5000-5010}"]).await;
    let ended = files(&["{kind: forward, vm: db, ports: 5000-5005}"]).apply(&fake, &["--prune", "--yes"]).await;
    assert_eq!((ended.code, network(&cluster)), (0, vec!["5000-5005/tcp".to_owned()]), "{}", ended.err);
}

#[tokio::test]
async fn forward_to_a_closed_vm_needs_networks() {
    let open = "{kind: forward, vm: db, ports: 5432}";
    let (cluster, fake) = with(&[DB, WIDE, open]).await;
    let narrowed = files(&[DB, NARROW, open]).apply(&fake, &["--prune", "--yes"]).await;
    assert!(narrowed.code == 8 && narrowed.err.contains("the firewall closes db"), "{narrowed:?}");
    cluster.kept().forwards.clear();
    for forward in [open, "{kind: forward, labels: {app: db}, ports: 22}"] {
        let ended = files(&[forward]).apply(&fake, &[]).await;
        assert!(ended.code == 2 && cluster.kept().forwards.is_empty(), "{ended:?}");
    }
}

#[tokio::test]
async fn new_rule_admits_a_forward_except_at_a_global_address() {
    let fake = Fake::serve(|line, _| match line {
        _ if line.starts_with("GET") => ok(json!([])),
        _ if line.contains("/rules") => ok(json!({ "rules": [], "notes": [] })),
        _ => problem(&Problem::new(ProblemCode::Invalid, "no").with_field("from", "name the networks")),
    });
    for (at, code) in [("192.0.2.50", 0), ("9.9.9.9", 8)] {
        let forward = format!("{{kind: forward, labels: {{app: db}}, ports: 5432, at: {at}}}");
        let planned = files(&[WIDE, &forward]).apply(&fake, &["--dry-run"]).await;
        assert_eq!(planned.code, code, "{planned:?}");
    }
}

#[tokio::test]
async fn prune_keeps_the_vms_that_a_file_needs() {
    let forward = "{kind: forward, vm: db, ports: 5432}";
    let (cluster, fake) = with(&[DB, forward]).await;
    let prune = ["--prune", "-l", "app=db", "--yes"];
    let waiting = "{kind: vm, name: web, template: tiny, start_after: db}";
    for document in [forward, "{kind: forward, labels: {app: db}, ports: 80}", waiting] {
        let ended = files(&[document]).apply(&fake, &prune).await;
        assert!(ended.code == 8 && ended.err.contains("is a file missing?"), "{ended:?}");
        assert!(cluster.kept().vms.contains_key("db"));
    }
    let successor = DB.replace("name: db", "name: db-2");
    let ended = files(&[&successor, "{kind: forward, labels: {app: db}, ports: 80}"]).apply(&fake, &prune).await;
    assert!(ended.code == 0 && ended.err.contains("its forward 5432/tcp is deleted with it"), "{ended:?}");
    assert!(!cluster.kept().vms.contains_key("db"));
}

#[tokio::test]
async fn longer_expiry_is_applied_and_exported() {
    let (cluster, fake) = with(&[DB]).await;
    cluster.kept().vms.get_mut("db").unwrap()["expires_at"] = json!("2026-03-01T14:00:00Z");
    assert!(fake.run(&["export", "db"]).await.out.contains("expires: 2h\n"));
    let shorter = files(&["{kind: vm, name: db, expires: 1h}"]).apply(&fake, &["-o", "json"]).await;
    assert!(shorter.out.contains("a file never shortens") && cluster.generation("db") == 1, "{shorter:?}");
    let longer = files(&["{kind: vm, name: db, expires: 5h}"]).apply(&fake, &[]).await;
    assert!(longer.err.contains("2026-03-01T14:00:00.000Z → 2026-03-01T17:00:00.000Z"), "{longer:?}");
    assert_eq!(cluster.kept().vms["db"]["expires"], "+ 3h");
}

/// Says that `db` loses its rules, and refuses that unless it is confirmed.
fn with_losses() -> Fake {
    Fake::serve(|line, body| {
        let mut db = vm("db", "running");
        db["labels"] = json!({ "app": "db" });
        let is_confirmed = serde_json::from_slice::<Value>(body).is_ok_and(|body| body["confirm_losses"] == true);
        match line {
            "GET /api/v1/net/rules" => ok(json!([])),
            "GET /api/v1/vms" => ok(json!([db])),
            _ if line.starts_with("POST /api/v1/net/rules") => {
                ok(json!({ "rules": [], "notes": [], "opened": ["db"] }))
            }
            _ if line.contains("dry_run=true") => {
                ok(json!({ "vm": db, "changes": [], "losses": [{ "of": "rules", "text": "this opens db" }] }))
            }
            _ if line.starts_with("GET") || is_confirmed => ok(db),
            _ => problem(&Problem::new(ProblemCode::Invalid, "no").with_field("confirm_losses", "this opens db")),
        }
    })
}

#[tokio::test]
async fn losing_a_protection_needs_a_yes() {
    let fake = with_losses();
    let moved = "{kind: vm, name: db, labels: {app: sql}}";
    let id = "0".repeat(16);
    for (yes, code) in [("--no-wait", 2), ("--yes", 0)] {
        for ended in [fake.run(&["label", "db", "app-", yes]).await, files(&[moved]).apply(&fake, &[yes]).await] {
            assert_eq!((ended.code, ended.err.contains("although this opens db?")), (code, code == 2), "{ended:?}");
        }
        assert_eq!(fake.run(&["net", "rule", "delete", &id, yes]).await.code, code);
    }
    let as_ansible = files(&[moved]).apply(&fake, &["--yes", "--refuse-losses"]).await;
    assert!(as_ansible.code == 2 && as_ansible.err.contains("set confirm_losses"), "{as_ansible:?}");
    let with_rule = files(&[moved, "{kind: rule, to: {app: sql}, ports: 22}"]).apply(&fake, &[]).await;
    assert!(!with_rule.err.contains("although"), "{with_rule:?}");
}

#[tokio::test]
async fn card_in_the_lan_beside_a_new_rule_needs_a_yes() {
    let bridged = "{kind: vm, name: db, bridges: [br0]}";
    let (_, fake) = with(&[DB]).await;
    let asked = files(&[bridged, NARROW]).apply(&fake, &[]).await;
    assert!(asked.code == 2 && asked.err.contains("this opens db to the LAN"), "{}", asked.err);
    let unrelated = files(&[bridged, "{kind: rule, to: {app: web}, ports: 80}"]).apply(&fake, &["--no-wait"]).await;
    assert_eq!(unrelated.code, 0, "{}", unrelated.err);
}

#[tokio::test]
async fn wider_forward_needs_a_yes() {
    let from = |networks: &str| files(&[&format!("{{kind: forward, vm: db, ports: 22{networks}}}")]);
    let (_, fake) = with(&[DB, "{kind: forward, vm: db, ports: 22, from: 10.1.0.0/16}"]).await;
    for wider in ["", ", from: 10.0.0.0/8"] {
        let asked = from(wider).apply(&fake, &[]).await;
        assert!(asked.code == 2 && asked.err.contains("forward 22/tcp to more than 10.1.0.0/16"), "{}", asked.err);
    }
    assert_eq!(from(", from: 10.1.0.0/24").apply(&fake, &[]).await.code, 0);
}
