//! A cluster of three nodes: equal answers from all of them, lost quorum, metrics, readiness and upgrades.

use crate::fixture::{Answer, Cluster, NOW, delete, get, node_id};
use expect_test::expect;
use serde_json::{Value, json};
use std::sync::Arc;
use waifud_api::cluster::StateDigest;
use waifud_model::{
    command::{Actor, Command},
    digest::Blake3,
    ids::TaskId,
    level,
    migration::MigrationCommand,
    reboot::{Reboot, RebootCommand, Turn, TurnPhase},
    token::Role,
};

#[tokio::test]
async fn all_nodes_return_the_same_answers() {
    let cluster = Cluster::start(3).await;
    let created = cluster.nodes[1].post("/api/v1/vms", r#"{"name":"web-1","template":"tiny"}"#).await;
    assert_eq!(created.status.as_u16(), 201);
    let mut lists = Vec::new();
    for node in &cluster.nodes {
        let mut request = get("/api/v1/vms");
        request.headers_mut().insert("waifu-index", created.headers["waifu-index"].clone());
        let list = node.call(request).await;
        assert_eq!((list.header("waifu-stale"), list.json().as_array().unwrap().len()), ("", 1));
        lists.push(list.bytes);
    }
    assert!(lists.iter().all(|list| *list == lists[0]), "all nodes return the same list");
    let linearizable = cluster.nodes[2].get("/api/v1/vms/web-1?consistency=linearizable").await;
    assert_eq!(linearizable.status.as_u16(), 200);

    let mut status = cluster.nodes[0].get("/api/v1/cluster").await.json();
    assert_eq!(status["state"]["digest"].as_str().unwrap().len(), 64);
    for field in ["state", "leader", "term"] {
        status.as_object_mut().unwrap().remove(field);
    }
    for member in status["members"].as_array_mut().unwrap() {
        for field in ["role", "applied"] {
            member.as_object_mut().unwrap().remove(field);
        }
    }
    expect![[r#"
        {
          "advice": [],
          "answered_by": "n1",
          "ca": "4B:F5:12:2F:34:45:54:C5:3B:DE:2E:BB:8C:D2:B7:E3:D1:60:0A:D6:31:C3:85:A5:D7:CC:E2:3C:77:85:45:9A",
          "cidr": "10.77.0.0/16",
          "feature_level": 5,
          "id": "01010101-0101-4101-8101-010101010101",
          "members": [
            {
              "alive": true,
              "name": "n1",
              "since": "2025-10-09T08:52:20.000Z",
              "version": "0.1.0"
            },
            {
              "alive": true,
              "name": "n2",
              "since": "2025-10-09T08:52:20.000Z",
              "version": "0.1.0"
            },
            {
              "alive": true,
              "name": "n3",
              "since": "2025-10-09T08:52:20.000Z",
              "version": "0.1.0"
            }
          ],
          "quorum": true,
          "vms": 1
        }"#]]
    .assert_eq(&serde_json::to_string_pretty(&status).unwrap());
    let metrics = cluster.nodes[0].get("/metrics").await;
    assert!(metrics.text().contains("waifud_cluster_nodes{state=\"alive\"} 3"), "{}", metrics.text());
    let commits =
        metrics.text().lines().find_map(|line| line.strip_prefix("waifud_raft_log_commits_total ")?.parse().ok());
    assert!(commits.is_some_and(|commits: u64| commits > 0), "{}", metrics.text());
    assert!(
        metrics
            .text()
            .contains("waifud_http_requests_total{method=\"GET\",route=\"/api/v1/cluster\",status=\"200\"} 1")
    );
}

#[tokio::test]
async fn reads_work_and_writes_fail_without_quorum() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[1];
    node.post("/api/v1/vms", r#"{"name":"web-1","template":"tiny","node":"n3"}"#).await;
    cluster.cut();
    let list = node.get("/api/v1/vms").await;
    assert_eq!(list.header("waifu-stale"), "no_quorum");
    assert_eq!(list.header("waifu-age"), "5000");
    assert_eq!(list.json()[0]["status"]["silent"]["since"], "2025-10-09T08:53:15.000Z");

    let answers = [
        node.post("/api/v1/vms", r#"{"name":"web-2","template":"tiny"}"#).await,
        node.call(delete("/api/v1/vms/web-1")).await,
        node.upload("other", b"bytes").await,
        node.get("/api/v1/vms?consistency=linearizable").await,
        node.get("/readyz").await,
    ];
    let problems: String = answers.iter().map(Answer::summary).collect();
    expect![[r#"
        503 no_quorum: 1 of 3 voters are heard, and 2 are needed to agree on a change. VMs run on, and everything can be looked at on any node; creating, changing and deleting must wait
        → bring a missing voter back; waifuctl cluster status names them
        503 no_quorum: 1 of 3 voters are heard, and 2 are needed to agree on a change. VMs run on, and everything can be looked at on any node; creating, changing and deleting must wait
        → bring a missing voter back; waifuctl cluster status names them
        503 no_quorum: 1 of 3 voters are heard, and 2 are needed to agree on a change. VMs run on, and everything can be looked at on any node; creating, changing and deleting must wait
        → bring a missing voter back; waifuctl cluster status names them
        503 no_quorum: 1 of 3 voters are heard, and 2 are needed to agree on a change. VMs run on, and everything can be looked at on any node; creating, changing and deleting must wait
        → bring a missing voter back; waifuctl cluster status names them
        503 no_quorum: 1 of 3 voters are heard, and 2 are needed to agree on a change. VMs run on, and everything can be looked at on any node; creating, changing and deleting must wait
        → bring a missing voter back; waifuctl cluster status names them
    "#]].assert_eq(&problems);
    let reasons =
        |answer: &Answer| -> Vec<String> { answer.problem().errors.into_iter().map(|error| error.field).collect() };
    assert_eq!(reasons(&answers[4])[0], "quorum");
    assert_eq!(node.get("/healthz").await.status, 200, "a node without quorum must not be restarted");
    assert!(!node.images.held.lock().contains(&waifud_model::digest::Blake3::of(b"bytes")));

    let advice = node.get("/api/v1/cluster").await.json()["advice"].clone();
    expect![[r#"
        [
          {
            "code": "no_quorum",
            "message": "1 of 3 voters are heard: VMs run on, but nothing can be created, changed or deleted",
            "remedy": "switch one of these on: n1, n3. Only if the missing voters will never come back, on one remaining node: systemctl stop waifud; waifud recover; systemctl start waifud"
          },
          {
            "code": "node_silent",
            "message": "node n1 is silent since 2025-10-09T08:53:15.000Z; it has no VMs",
            "remedy": "see that the machine is on and its network cable is plugged in, that waifud runs there, that no firewall blocks UDP 7443 between the nodes, and that its address is still 192.0.2.1 (a new one: waifuctl node find ADDRESS). Only if it will never come back, once there is a quorum again: waifuctl node remove n1",
            "silent_node": "n1"
          },
          {
            "code": "node_silent",
            "message": "node n3 is silent since 2025-10-09T08:53:15.000Z; it has 1 VM, and what they do is not known",
            "remedy": "see that the machine is on and its network cable is plugged in, that waifud runs there, that no firewall blocks UDP 7443 between the nodes, and that its address is still 192.0.2.3 (a new one: waifuctl node find ADDRESS). To restore its VMs from backups: waifuctl backup restore --lost --from-node n3. Only if it will never come back, once there is a quorum again: waifuctl node remove n3 --force, which gives up 1 VM with all disks",
            "silent_node": "n3"
          }
        ]"#]]
    .assert_eq(&serde_json::to_string_pretty(&advice).unwrap());
}

#[tokio::test]
async fn only_the_host_that_reboots_in_its_turn_needs_no_help() {
    let cluster = Cluster::start(3).await;
    let (node, id) = (&cluster.nodes[1], TaskId::from_random(1));
    let reboot = Reboot {
        id,
        history: node.consensus.history().unwrap(),
        restart: false,
        stop: false,
        turns: vec![Turn { node: node_id(1), boot: String::new(), phase: TurnPhase::Waiting }],
        since: NOW,
        has_cordoned: false,
        stopped: None,
        update: None,
    };
    for (actor, command) in [
        (Actor::Local { node: node_id(1), uid: 0 }, RebootCommand::Begin(reboot.into())),
        (Actor::Node(node_id(1)), RebootCommand::Advance(id, node_id(1), TurnPhase::Rebooting)),
    ] {
        cluster.nodes[0].propose_as(actor, command.verb(), Command::Migration(MigrationCommand::Reboot(command))).await;
    }
    node.get("/api/v1/vms?consistency=linearizable").await;
    cluster.cut();
    let advice = node.get("/api/v1/cluster").await.json()["advice"].clone();
    let remedy = |name: &str| {
        let found = advice.as_array().unwrap().iter().find(|advice| advice["silent_node"] == name);
        found.unwrap()["remedy"].as_str().unwrap().to_owned()
    };
    assert_eq!(remedy("n1"), "wait until n1 has rebooted");
    assert!(remedy("n3").starts_with("see that the machine is on"));
}

#[tokio::test]
async fn one_node_returns_metrics_of_the_whole_cluster() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    cluster.stall(3);
    let mut request = get("/metrics?cluster=true");
    request.headers_mut().insert("x-request-id", "scrape-1".parse().unwrap());
    let answer = node.call_as(Role::Viewer, request).await;
    assert_eq!(answer.header("content-type"), "application/openmetrics-text; version=1.0.0; charset=utf-8");
    let metrics = answer.text();
    let samples = |family: &str| -> Vec<&str> { metrics.lines().filter(|line| line.starts_with(family)).collect() };
    assert_eq!(
        samples("waifud_up"),
        ["waifud_up{node=\"n1\"} 1", "waifud_up{node=\"n2\"} 1", "waifud_up{node=\"n3\"} 0"]
    );
    assert_eq!(
        samples("waifud_build_info"),
        ["waifud_build_info{node=\"n1\",version=\"0.1.0\"} 1", "waifud_build_info{node=\"n2\",version=\"0.1.0\"} 1"]
    );
    let leaders: u32 = samples("waifud_raft_leader").iter().map(|l| l[l.len() - 1..].parse::<u32>().unwrap()).sum();
    assert!(samples("waifud_raft_leader").len() == 2 && leaders <= 1, "{metrics}");
    assert_eq!(metrics.matches("# TYPE waifud_raft_leader").count(), 1, "one TYPE line for each family: {metrics}");
    assert!(metrics.ends_with("\n# EOF\n") && metrics.matches("# EOF").count() == 1, "{metrics}");
    let forwarded = [2, 3].map(|n| (node_id(n), "scrape-1".to_owned()));
    assert_eq!(cluster.forwarded(), forwarded, "all nodes log the same request id");

    cluster.isolate(2);
    let alone = node.get("/metrics?cluster=true").await;
    for (n, up) in [(1, 1), (2, 0), (3, 0)] {
        assert!(alone.text().contains(&format!("waifud_up{{node=\"n{n}\"}} {up}\n")), "{}", alone.text());
    }

    let alone = node.get("/metrics").await;
    assert!(!alone.text().contains("waifud_up"), "{}", alone.text());
    assert_eq!(node.get("/metrics?cluster=maybe").await.status.as_u16(), 400);
    let stranger = node.send(get("/metrics?cluster=true")).await;
    assert_eq!(stranger.status.as_u16(), 401, "{}", stranger.text());
}

#[tokio::test]
async fn lagging_node_is_not_ready() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.nodes[0].consensus.status().borrow().leader.unwrap();
    let node = cluster.nodes.iter().find(|node| node.app.node != leader).unwrap();
    assert_eq!(node.get("/readyz").await.text(), "ready\n");
    let applied = node.consensus.applied().borrow().index;
    let observe_leader_at = |applied: u64| {
        node.observe(|observed| Arc::make_mut(observed.nodes.get_mut(&leader).unwrap()).applied = Some(applied));
    };
    observe_leader_at(applied + 1_000_000);
    let behind = node.get("/readyz").await;
    assert_eq!((behind.status.as_u16(), behind.problem().errors[0].field.as_str()), (503, "caught_up"));
    assert!(behind.problem().errors[0].message.contains(&(applied + 1_000_000).to_string()), "{}", behind.text());
    observe_leader_at(applied + 1);
    assert_eq!(node.get("/readyz").await.text(), "ready\n", "one entry behind is still ready");
}

#[tokio::test]
async fn cluster_is_upgraded_once_all_nodes_know_the_next_level() {
    let cluster = Cluster::before_upgrade(3).await;
    let node = &cluster.nodes[0];
    let set_level = |n: u64, level: u32| {
        node.observe(|observed| {
            let seen = Arc::make_mut(observed.nodes.get_mut(&node_id(n)).unwrap());
            (seen.level.level, seen.version) = (level, Some(format!("0.{level}.0")));
        });
    };
    set_level(1, level::FIFTH);
    set_level(2, level::FIFTH);
    set_level(3, level::BASE);
    let early = node.post("/api/v1/cluster/upgrade", "").await.json();
    let reason = "it runs 0.4.0";
    assert_eq!(early, json!({ "feature_level": 4, "newest": 5, "waits_for": [{ "node": "n3", "reason": reason }] }));
    set_level(3, level::FIFTH);
    let trial = node.post("/api/v1/cluster/upgrade?dry_run=true", "").await.json();
    assert_eq!(trial, json!({ "feature_level": 4, "newest": 5, "waits_for": [] }));
    let done = node.post("/api/v1/cluster/upgrade", "").await.json();
    assert_eq!(done, json!({ "feature_level": 5, "newest": 5, "waits_for": [] }));

    set_level(3, level::BASE);
    assert_eq!(node.get("/api/v1/nodes/n3").await.json()["needs_version"], "0.5.0");
    assert_eq!(node.get("/api/v1/nodes/n2").await.json()["needs_version"], Value::Null);
    expect![[r#"[{"code":"node_outdated","message":"node n3 runs waifud 0.4.0, which does not know what the cluster uses since its upgrade: it takes no part in changes and shows old data; its VMs run on","remedy":"install waifud 0.5.0 on n3"}]"#]].assert_eq(&node.get("/api/v1/cluster").await.json()["advice"].to_string());
    node.observe(|observed| {
        Arc::make_mut(observed.nodes.get_mut(&node_id(3)).unwrap()).halted = Some("too old".into())
    });
    let halted = &node.get("/api/v1/cluster").await.json()["advice"][0];
    assert_eq!([&halted["code"], &halted["remedy"]], ["node_halted", "install waifud 0.5.0 on n3"]);
}

#[tokio::test]
async fn diverging_state_copies_are_reported() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let report = |n: u64, index: u64, state: &[u8]| {
        let copy = StateDigest { index, digest: Blake3::of(state) };
        node.observe(|observed| Arc::make_mut(observed.nodes.get_mut(&node_id(n)).unwrap()).copy = Some(copy));
    };
    report(1, 10, b"a");
    report(2, 9, b"b");
    report(3, 10, b"a");
    assert_eq!(node.get("/api/v1/cluster").await.json()["advice"], json!([]), "no other node reports index 9");
    report(2, 10, b"b");
    let history = |history| {
        node.observe(|observed| Arc::make_mut(observed.nodes.get_mut(&node_id(2)).unwrap()).history = history);
    };
    history(Some(1 << 20));
    assert_eq!(node.get("/api/v1/cluster").await.json()["advice"], json!([]), "other histories have other states");
    history(None);
    expect![[r#"[{"code":"copies_differ","message":"the nodes have different copies of the cluster's state at 10: n1, n3 / n2. Machines were put back to images of different times, a disk has changed what was written to it, or waifud made a mistake","remedy":"change nothing until it is clear which copy is right: compare `waifuctl -H NODE list` of each, look for errors of the disks, and report it. Then on a node with a wrong copy: systemctl stop waifud; waifud rejoin; systemctl start waifud"}]"#]].assert_eq(&node.get("/api/v1/cluster").await.json()["advice"].to_string());
}

#[tokio::test]
async fn both_sides_of_a_takeover_warn() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    node.post("/api/v1/vms", r#"{"name":"web-1","template":"tiny"}"#).await;
    let (one, another) = (1 << 20, (1 << 20) | 1);
    for (own, theirs, expected) in [(0, one, "are lost"), (one, another, "are lost"), (one, 0, "not rejoined")] {
        for (n, history) in [(1, own), (2, theirs)] {
            node.observe(|observed| {
                Arc::make_mut(observed.nodes.get_mut(&node_id(n)).unwrap()).history = Some(history)
            });
        }
        assert!(node.get("/api/v1/vms").await.header("waifu-warning").contains(expected));
        let planned = node.call(delete("/api/v1/vms/web-1?dry_run=true")).await;
        assert!(planned.status.is_success() && planned.header("waifu-warning").contains(expected));
    }
}
