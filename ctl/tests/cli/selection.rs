//! Tests of commands for many VMs, which are selected by patterns and labels, and of commands that scripts can repeat.

use crate::fake::{Fake, created, ended, ok, problem, refuse, vm};
use expect_test::expect;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use waifud_api::problem::{Problem, ProblemCode};

/// A public key.
const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIObQF0q3CvKNguaAdeDzcJvwHosivEDPnI2txZSL0nsn me@laptop";

/// A cluster whose VMs follow every command at once.
fn cluster(names: &[&str]) -> Fake {
    let vms: BTreeMap<_, _> = names.iter().map(|name| ((*name).to_owned(), vm(name, "running"))).collect();
    let vms = Arc::new(Mutex::new(vms));
    Fake::serve_whole(move |head, body| {
        let mut vms = vms.lock();
        let path = head.uri.path().trim_start_matches("/api/v1/");
        if path == "vms" {
            return ok(vms.values().cloned().collect());
        }
        let Some((name, verb)) = path.strip_prefix("vms/").map(|rest| rest.split_once('/').unwrap_or((rest, "")))
        else {
            return refuse(ProblemCode::NoSuchEndpoint);
        };
        let Some(vm) = vms.get_mut(name) else {
            return problem(&Problem::new(ProblemCode::NoSuchVm, format!("no VM \"{name}\"")));
        };
        match (head.method.as_str(), verb) {
            ("POST", "stop") => {
                vm["desired"] = json!("stopped");
                vm["status"]["state"] = json!("stopped");
            }
            ("PATCH", "") => {
                let patch: Value = serde_json::from_slice(body).unwrap();
                for (field, value) in patch.as_object().unwrap() {
                    vm[field] = value.clone();
                }
            }
            ("DELETE", "") if head.uri.query() != Some("dry_run=true") => {
                let mut leaving = vms.remove(name).unwrap();
                leaving["phase"] = json!("deleting");
                return ok(leaving);
            }
            _ => {}
        }
        ok(vm.clone())
    })
}

/// Removes durations such as `(0.1s)`.
fn without_times(text: &str) -> String {
    text.lines().map(|line| format!("{}\n", line.split(" (0.").next().unwrap())).collect()
}

#[tokio::test]
async fn vms_are_selected_by_pattern_and_label() {
    let fake = cluster(&["db-1", "web-1", "web-2"]);
    let stopped = fake.run(&["stop", "web-*"]).await;
    expect![[r#"
        selected: web-1, web-2
        web-1 is stopped: 10.77.2.14
        web-2 is stopped: 10.77.2.14
    "#]]
    .assert_eq(&without_times(&stopped.err));
    assert_eq!((stopped.code, stopped.out.as_str()), (0, ""));
    let labelled = fake.run(&["label", "-l", "app=shop", "-l", "env=prod", "tier=web"]).await;
    assert_eq!(labelled.code, 0, "{}", labelled.err);
    assert_eq!(labelled.err.matches("is labelled: tier=web").count(), 3, "{}", labelled.err);
    let asked = fake.asked();
    assert!(asked.contains(&"GET /api/v1/vms?filter=label.app%3Dshop+label.env%3Dprod".to_owned()), "{asked:?}");
    assert_eq!(fake.run(&["protect", "*-1"]).await.code, 0);
    let none = fake.run(&["stop", "mail-*"]).await;
    assert_eq!(none.code, 3);
    assert_eq!(none.err, "error: there is no VM mail-*\ntry: waifuctl list\n");
    assert_eq!(fake.run(&["stop", "mail-*", "db-1"]).await.code, 8);
    assert_eq!(fake.run(&["label", "web-1"]).await.code, 2, "nothing to change");
    assert_eq!(fake.run(&["label", "tier=web"]).await.code, 2, "no VM");
}

#[tokio::test]
async fn destructive_actions_on_a_selection_ask_once() {
    let fake = cluster(&["a-1", "a-2", "a-3", "a-4", "a-5", "b"]);
    let asked = fake.run(&["delete", "a-*"]).await;
    assert_eq!(asked.code, 2);
    assert!(asked.err.contains("a-1 on n2 (10 GiB)") && asked.err.contains("Delete these 5 VMs"), "{}", asked.err);
    let force = fake.run(&["stop", "--force", "a-*"]).await;
    assert_eq!(force.code, 2);
    assert!(force.err.contains("Power off a-1, a-2, a-3, a-4, a-5?"), "{}", force.err);
    let is_harmless = |line: &String| line.starts_with("GET ") || line.ends_with("?dry_run=true");
    assert!(fake.asked().iter().all(is_harmless), "{:?}", fake.asked());
    let deleted = fake.run(&["rm", "-f", "a-*"]).await;
    assert_eq!((deleted.code, deleted.err.matches("is deleted").count()), (0, 5), "{}", deleted.err);
    assert_eq!(fake.run(&["ls", "-o", "name"]).await.out, "b\n");
}

#[tokio::test]
async fn missing_vms_are_no_failure_with_if_exists() {
    let fake = cluster(&["web-1"]);
    for line in [
        &["delete", "--yes", "web-9"][..],
        &["stop", "web-9"],
        &["start", "mail-*"],
        &["protect", "-l", "app=none", "mail-1"],
        &["label", "web-9", "a=b"],
    ] {
        assert_eq!(fake.run(line).await.code, 3, "{line:?}");
        let allowed = fake.run(&[line, &["--if-exists"]].concat()).await;
        assert_eq!(allowed.code, 0, "{line:?}: {}", allowed.err);
        assert!(allowed.err.contains("there is no VM "), "{line:?}: {}", allowed.err);
    }
    let both = fake.run(&["stop", "web-1", "web-9", "--if-exists"]).await;
    assert_eq!(both.code, 0, "{}", both.err);
}

#[tokio::test]
async fn sizes_grow_by_an_amount() {
    let fake = cluster(&["web-1"]);
    let grown = fake.run(&["resize", "web-1", "-d", "+5G", "-m", "+512M"]).await;
    assert_eq!(grown.code, 0, "{}", grown.err);
    let vm: Value = serde_json::from_str(&fake.run(&["show", "web-1", "-o", "json"]).await.out).unwrap();
    assert_eq!((&vm["disk"], &vm["memory"]), (&json!(15_u64 << 30), &json!(1 << 30)));
    let patch = fake.heads().into_iter().find(|head| head.method == "PATCH").unwrap();
    assert_eq!(patch.headers["if-match"], "\"1\"", "a change in between would add the amount to another size");
}

#[tokio::test]
async fn existing_vm_is_no_failure_with_if_not_exists() {
    let fake = Fake::serve(|line, _| match line {
        "GET /api/v1/vms/web-1" => ok(vm("web-1", "running")),
        "GET /api/v1/vms/web-2" => refuse(ProblemCode::NoSuchVm),
        "POST /api/v1/vms" => ok(created("web-2")),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let line = ["create", "-t", "tiny", "-n", "web", "--count", "2", "--if-not-exists", "--no-wait"];
    let done = fake.run(&line).await;
    assert_eq!((done.code, done.out.as_str()), (0, "web-1\nweb-2\n"), "{}", done.err);
    assert!(done.err.starts_with("there is a VM web-1 on n2 already; it is not changed\n"), "{}", done.err);
    assert_eq!(fake.asked().iter().filter(|line| line.starts_with("POST")).count(), 1);
}

#[tokio::test]
async fn existing_version_is_not_sent_again() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "abc").unwrap();
    let sha256 = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let fake = Fake::serve(move |line, _| match line {
        "GET /api/v1/templates/tiny" => ok(json!({ "name": "tiny", "versions": [{
            "template": "tiny", "version": "9".repeat(64), "sha256": sha256, "size": 3, "virtual_size": 512,
            "format": "raw", "url": null, "nodes": ["n1"], "vms": 0, "added_at": "2026-03-01T12:00:00Z"
        }] })),
        "DELETE /api/v1/templates/gone?dry_run=true" => refuse(ProblemCode::NoSuchTemplate),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let path = file.path().to_str().unwrap();
    let line = ["template", "add", "tiny", "--file", path, "--if-not-exists", "-o", "name"];
    let done = fake.run(&line).await;
    assert_eq!((done.code, done.out), (0, format!("tiny@{}\n", "9".repeat(64))), "{}", done.err);
    let sum = format!("SHA256 (tiny.img) = {}", sha256.to_uppercase());
    let line = ["template", "add", "tiny", "--url", "https://x/y", "--sha256", &sum, "--if-not-exists"];
    assert_eq!(fake.run(&line).await.code, 0);
    assert!(fake.asked().iter().all(|line| line.starts_with("GET ")), "{:?}", fake.asked());
    assert_eq!(fake.run(&["template", "delete", "gone"]).await.code, 3);
    assert_eq!(fake.run(&["template", "delete", "gone", "--if-exists"]).await.code, 0);
}

#[tokio::test]
async fn default_ssh_keys_are_used_and_named() {
    let fake = Fake::serve(|line, body| match line {
        "POST /api/v1/vms" => {
            let request: Value = serde_json::from_slice(body).unwrap();
            let mut made = created("web-1");
            made["vm"]["description"] = request.get("ssh_keys").map_or(json!("none"), |keys| keys[0].clone());
            ok(made)
        }
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let home = tempfile::tempdir().unwrap();
    let key = home.path().join("id.pub");
    std::fs::write(&key, format!("{KEY}\n")).unwrap();
    let run = async |args: &[&str]| {
        let mut command = fake.command(args);
        command.env("XDG_CONFIG_HOME", home.path()).current_dir(home.path());
        ended(command).await
    };
    std::fs::write(home.path().join("empty"), "\n").unwrap();
    assert_eq!(run(&["config", "set", "ssh-keys", "empty"]).await.code, 2);
    let set = run(&["config", "set", "ssh-keys", "id.pub"]).await;
    assert_eq!(set.code, 0, "{}", set.err);
    let create = ["create", "-t", "tiny", "--no-wait", "-o", "json"];
    let made = run(&create).await;
    assert_eq!(made.code, 0, "{}", made.err);
    assert!(made.out.contains(KEY), "{}", made.out);
    let named = format!("SSH keys from {}: ssh-ed25519 me@laptop\n", key.canonicalize().unwrap().display());
    assert!(made.err.starts_with(&named), "{} {named}", made.err);
    let without = run(&[&create[..], &["--no-ssh-key"]].concat()).await;
    assert!(without.out.contains("\"description\": \"none\"") && !without.err.contains("SSH keys"), "{}", without.err);
}
