//! Tests `--dry-run` of destructive commands: the cluster only checks the request, and the exit code is that of the real command.

use crate::fake::{Fake, Reply, ok, problem, refuse, vm};
use expect_test::expect;
use http::StatusCode;
use serde_json::json;
use waifud_api::problem::{Problem, ProblemCode};

fn nothing() -> Reply {
    let mut reply = Reply::default();
    *reply.status_mut() = StatusCode::NO_CONTENT;
    reply
}

#[tokio::test]
async fn dry_run_reports_protected_vms() {
    let fake = Fake::serve(|line, _| match line {
        "DELETE /api/v1/vms/db-1?dry_run=true" => problem(
            &Problem::new(ProblemCode::Protected, "VM db-1 is protected: neither it nor a disk of it goes away")
                .with_remedy("waifuctl unprotect db-1"),
        ),
        "DELETE /api/v1/vms/web-1?dry_run=true" | "GET /api/v1/vms/web-1" => {
            let mut vm = vm("web-1", "running");
            vm["disks"] = json!({ "data": 1024 });
            ok(vm)
        }
        "GET /api/v1/vms/db-1" => {
            let mut vm = vm("db-1", "running");
            vm["protected"] = json!(true);
            ok(vm)
        }
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let ended = fake.run(&["delete", "--dry-run", "db-1", "-o", "name"]).await;
    assert_eq!((ended.code, ended.out.as_str()), (1, ""));
    expect![[r#"
        deleting db-1 on n2 (10 GiB) would be refused:
        error: VM db-1 is protected: neither it nor a disk of it goes away [protected]
        try: waifuctl unprotect db-1
    "#]]
    .assert_eq(&ended.err);
    let ended = fake.run(&["delete", "--dry-run", "web-1", "db-1", "-o", "name"]).await;
    assert_eq!((ended.code, ended.out.as_str()), (8, "web-1\n"), "{}", ended.err);
    assert!(
        ended.err.starts_with("would delete web-1 on n2 (10.0 GiB) with its root disk and data\n"),
        "{}",
        ended.err
    );
    assert!(!ended.err.contains("undone"), "{}", ended.err);
    let at_once = fake.run(&["delete", "--dry-run", "--now", "web-1"]).await;
    assert!(at_once.err.contains("that could not be undone"), "{}", at_once.err);
    let earnest = fake.run(&["delete", "db-1"]).await;
    assert_eq!(earnest.code, 1, "it is refused before the prompt: {}", earnest.err);
    assert!(earnest.err.contains("[protected]") && !earnest.err.contains("--yes"), "{}", earnest.err);
}

#[tokio::test]
async fn template_in_use_lists_its_vms() {
    let version = |digit: &str, vms: u32| {
        json!({
            "template": "tiny", "version": digit.repeat(64), "sha256": "0".repeat(64), "size": 1, "virtual_size": 1,
            "format": "raw", "url": null, "nodes": [], "vms": vms, "added_at": "2026-03-01T12:00:00Z"
        })
    };
    let fake = Fake::serve(move |line, _| match line {
        "GET /api/v1/templates/tiny" => ok(json!({ "name": "tiny", "versions": [version("9", 2), version("8", 0)] })),
        "DELETE /api/v1/templates/tiny?version=888888&dry_run=true" => nothing(),
        "DELETE /api/v1/templates/tiny?dry_run=true" => {
            problem(&Problem::new(ProblemCode::InUse, "template tiny is in use by 2 VMs"))
        }
        "GET /api/v1/vms" => ok(json!([vm("web-1", "running"), vm("web-2", "stopped")])),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let whole = fake.run(&["template", "delete", "tiny", "--dry-run", "--columns", "vms"]).await;
    assert_eq!((whole.code, whole.out.as_str()), (7, "2\n0\n"));
    expect![[r#"
        tiny is used by web-1, web-2
        error: template tiny is in use by 2 VMs [in_use]
    "#]]
    .assert_eq(&whole.err);
    let one = fake.run(&["template", "delete", "tiny@888888", "--dry-run", "--columns", "vms"]).await;
    assert_eq!((one.code, one.out.as_str(), one.err.as_str()), (0, "0\n", "would delete version tiny@888888\n"));
    let earnest = fake.run(&["template", "delete", "tiny"]).await;
    assert_eq!((earnest.code, earnest.err), (7, whole.err), "it is refused before the prompt");
}

#[tokio::test]
async fn template_in_a_cd_drive_is_to_be_ejected() {
    let fake = Fake::serve(|line, _| match line {
        "DELETE /api/v1/templates/iso?dry_run=true" => problem(
            &Problem::new(ProblemCode::InUse, "template iso is in use by 1 VM")
                .with_remedy("delete them first: waifuctl list template=iso"),
        ),
        "GET /api/v1/vms" => {
            let mut drive = vm("web-1", "running");
            drive["cd"] = json!({ "name": "iso", "version": "8".repeat(64) });
            ok(json!([drive, vm("web-2", "stopped")]))
        }
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let refused = fake.run(&["template", "delete", "iso"]).await;
    assert_eq!(refused.code, 7);
    expect![[r#"
        iso is in the CD drive of web-1
        error: template iso is in use by 1 VM [in_use]
        try: waifuctl cd eject web-1
    "#]]
    .assert_eq(&refused.err);
}

#[tokio::test]
async fn dry_run_of_node_removal_matches_the_real_one() {
    let fake = Fake::serve(|line, _| match line {
        "GET /api/v1/nodes/n2" => ok(json!({
            "name": "n2", "id": "0000000000000002", "address": "192.168.1.12:7443", "alive": true, "since": null,
            "cordoned": false, "role": "voter", "capacity": { "cpus": 4, "memory": 0, "disk": 0 },
            "reserved": { "cpus": 0, "memory": 0, "disk": 0 }, "threads": 4, "vms": 1, "subnet": "10.77.2.0/24",
            "kvm": true, "arch": "x86_64", "labels": {}, "version": null, "joined_at": "2026-03-01T12:00:00Z"
        })),
        "GET /api/v1/vms" | "GET /api/v1/vms?filter=node%3Dn2" => ok(json!([vm("web-1", "running")])),
        "DELETE /api/v1/nodes/n2?force=true&dry_run=true" => nothing(),
        "DELETE /api/v1/nodes/n2?dry_run=true" => {
            problem(&Problem::new(ProblemCode::InUse, "node n2 has 1 VM, which would be lost with it"))
        }
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let kept = fake.run(&["node", "remove", "n2", "--dry-run", "-o", "name"]).await;
    assert_eq!((kept.code, kept.out.as_str()), (7, "web-1\n"), "{}", kept.err);
    let lost = fake.run(&["node", "remove", "n2", "--dry-run", "--force", "-o", "name"]).await;
    assert_eq!((lost.code, lost.out.as_str()), (0, "web-1\n"));
    assert_eq!(lost.err, "would remove n2 from the cluster: the VM on it is lost\n");
    let earnest = fake.run(&["node", "remove", "n2"]).await;
    assert_eq!(earnest.code, 7, "it is refused before the prompt: {}", earnest.err);
    assert!(earnest.err.contains("[in_use]") && !earnest.err.contains("--yes"), "{}", earnest.err);
}

#[tokio::test]
async fn dry_run_keeps_tokens() {
    let fake = Fake::serve(|line, _| match line {
        "GET /api/v1/cluster/join-tokens" => ok(json!([{
            "id": "0000000000000001", "uses_left": 3, "expires_at": "2026-03-01T13:00:00Z",
            "created_at": "2026-03-01T12:00:00Z"
        }])),
        "GET /api/v1/tokens" => ok(json!([])),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let found = fake.run(&["cluster", "token", "revoke", "0000000000000001", "--dry-run", "-o", "name"]).await;
    assert_eq!((found.code, found.out.as_str()), (0, "0000000000000001\n"), "{}", found.err);
    const OTHER: &str = "0000000000000002";
    for line in [&["cluster", "token", "revoke", OTHER, "--dry-run"][..], &["token", "revoke", OTHER, "--dry-run"]] {
        let missing = fake.run(line).await;
        assert_eq!((missing.code, missing.out.as_str()), (3, ""), "{}", missing.err);
    }
    assert!(fake.asked().iter().all(|line| line.starts_with("GET ")));
}

#[tokio::test]
async fn outdated_node_is_not_evacuated() {
    let guest = vm("web", "running");
    let owner = guest["node"].as_str().unwrap().to_owned();
    let mut node = crate::apply::node(&owner, &json!({}));
    node["needs_version"] = json!("0.4.0");
    let fake = Fake::serve(move |line, _| ok(if line.contains("/nodes/") { node.clone() } else { json!([guest]) }));
    let refused = fake.run(&["node", "evacuate", &owner, "--yes"]).await;
    assert_eq!(refused.code, 1);
    assert!(refused.err.contains("install waifud 0.4.0"), "{}", refused.err);
}

#[tokio::test]
async fn evacuation_of_a_silent_node_advises_a_failover() {
    let fake = Fake::serve(|line, _| match line {
        "GET /api/v1/nodes/n2" => ok(json!({
            "name": "n2", "id": "0000000000000002", "address": "192.0.2.12:7443", "alive": false, "since": null,
            "cordoned": false, "role": "voter", "capacity": { "cpus": 4, "memory": 0, "disk": 0 },
            "reserved": { "cpus": 0, "memory": 0, "disk": 0 }, "threads": 4, "vms": 1, "subnet": "10.77.2.0/24",
            "kvm": true, "arch": "x86_64", "labels": {}, "version": null, "joined_at": "2026-03-01T12:00:00Z"
        })),
        "GET /api/v1/vms" => ok(json!([vm("web-1", "running")])),
        _ => refuse(ProblemCode::NodeUnreachable),
    });
    let ended = fake.run(&["node", "evacuate", "n2", "--dry-run"]).await;
    assert!(ended.code != 0 && ended.err.contains("waifuctl failover --from-node n2"), "{ended:?}");
}

#[tokio::test]
async fn token_with_a_scope_gets_no_plan_of_an_evacuation() {
    let fake = Fake::serve(|line, _| match line {
        "GET /api/v1/session" => ok(json!({ "name": "web", "role": "admin", "scope": { "a": "b" }, "cookie": false })),
        _ => refuse(ProblemCode::NoSuchEndpoint),
    });
    let ended = fake.run(&["node", "evacuate", "n2", "--dry-run"]).await;
    assert!(ended.code == 9 && ended.err.contains("for some VMs only"), "{ended:?}");
}

#[tokio::test]
async fn lower_factor_names_the_pools_over_its_limit() {
    let mut node = crate::apply::node("n1", &json!({}));
    node["pools"] = json!([{ "name": "fast", "kind": "dir", "health": "ok", "capacity": 1024, "allocated": 3072 }]);
    let fake = Fake::serve(move |line, _| match line {
        "GET /api/v1/nodes/n1" => ok(node.clone()),
        _ => ok(json!({ "running_only": false, "disk": 2 })),
    });
    for (factor, is_over) in [("2", true), ("3", false)] {
        let ended = fake.run(&["node", "set", "n1", "--overcommit-disk", factor]).await;
        assert_eq!((ended.code, ended.err.contains("pool fast of n1 has")), (0, is_over), "{ended:?}");
    }
}
