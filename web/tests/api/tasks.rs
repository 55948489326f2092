//! Listing and cancelling the tasks of all nodes.

use crate::{
    fixture::{Answer, Cluster, delete, get, node_id},
    scope::{Bearer, make},
};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use waifud_api::{headers::SILENT, paths::TASKS, task::Task};
use waifud_model::ids::VmId;
use waifud_tasks::{Kind, Object};

const ALL: &str = "/api/v1/tasks?all=true";

/// The kind, object and result of each task, sorted.
fn summary(answer: &Answer) -> Vec<String> {
    let tasks: Vec<Task> = serde_json::from_value(answer.json()).unwrap();
    let line = |task: Task| format!("{} {} {}", task.kind, task.object, task.result.as_deref().unwrap_or("running"));
    let mut lines: Vec<_> = tasks.into_iter().map(line).collect();
    lines.sort();
    lines
}

#[tokio::test]
async fn finished_tasks_and_imports_need_the_parameter() {
    let cluster = Cluster::start(3).await;
    let (node, tasks) = (&cluster.nodes[0], &cluster.nodes[1].app.tasks);
    let backup = tasks.begin(Kind::Backup, Object::Cluster, "to nas", None);
    let path = format!("{TASKS}/{}", tasks.records()[0].id);
    let _import = tasks.begin(Kind::Import, Object::NewVm("old".parse().unwrap()), "", None);
    assert_eq!(summary(&node.get(TASKS).await), ["backup cluster running"]);
    assert_eq!(node.get(&path).await.json()["node"], "n2");

    backup.log("reading");
    backup.end(Some("the target is full".to_owned()));
    assert_eq!(node.get(&path).await.status, 404);
    assert!(summary(&node.get(TASKS).await).is_empty());
    assert_eq!(summary(&node.get(ALL).await), ["backup cluster failed", "import vm/old running"]);
    assert_eq!(summary(&node.get(&format!("{ALL}&running=true")).await), ["import vm/old running"]);
    let found = node.get(&format!("{ALL}&id={}", tasks.records()[0].id)).await.json();
    assert_eq!(found.as_array().unwrap().len(), 1);
    assert_eq!([&found[0]["error"], &found[0]["log"][0]["text"]], ["the target is full", "reading"]);
}

#[tokio::test]
async fn any_node_cancels_a_task_without_a_quorum() {
    let cluster = Cluster::start(3).await;
    let tasks = &cluster.nodes[1].app.tasks;
    let import = tasks.begin(Kind::Import, Object::NewVm("old".parse().unwrap()), "", None);
    let path = format!("{TASKS}/{}", tasks.records()[0].id);
    cluster.lose_quorum();
    assert_eq!(cluster.nodes[0].call(delete(&path)).await.status, 204);
    assert!(import.is_cancelled());
}

#[tokio::test]
async fn list_names_the_nodes_that_do_not_answer() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    assert!(!node.get(TASKS).await.headers.contains_key(SILENT));
    node.observe(|observed| Arc::make_mut(observed.nodes.get_mut(&node_id(3)).unwrap()).alive = false);
    assert_eq!(node.get(TASKS).await.header(SILENT), "n3");
}

#[tokio::test]
async fn scope_hides_the_tasks_of_other_objects() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    let objects = [
        Object::Vm(make(node, "mine", "web").await.id),
        Object::Vm(make(node, "other", "db").await.id),
        Object::Vm(VmId::from_random([7; 16])),
        Object::NewVm("new".parse().unwrap()),
        Object::Target("nas".parse().unwrap()),
        Object::Cluster,
    ];
    let bearer = Bearer::of(node, "viewer").await;
    cluster.nodes[1].consensus.linearize(Duration::from_secs(10)).await.unwrap();
    for object in objects {
        cluster.nodes[1].app.tasks.begin(Kind::Copy, object, "", None).end(None);
    }
    assert_eq!(summary(&node.get(ALL).await).len(), 6);
    assert_eq!(summary(&bearer.ask(get(ALL)).await), ["copy vm/mine done"]);
}

#[tokio::test]
async fn download_leaves_its_result_without_the_secret() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.post("/api/v1/templates/good/versions", r#"{"url":"https://images.test/a?secret"}"#).await;
    node.post("/api/v1/templates/bad/versions", r#"{"url":"https://other.test/a?secret"}"#).await;
    let all = node.get(ALL).await;
    assert!(!all.text().contains("secret"), "{}", all.text());
    assert!(summary(&all).contains(&"download template/good done".to_owned()), "{}", all.text());
    assert_eq!(node.app.tasks.records()[1].end.as_ref().unwrap().outcome.name(), "failed");
}

#[tokio::test]
async fn doctor_and_metrics_show_failing_periodic_work() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let (rounds, mut counted) = watch::channel(0);
    let work = node.app.periodic.work("sweep", Duration::from_millis(1)).run(async || {
        rounds.send_modify(|rounds| *rounds += 1);
        Err("the pool is gone".into())
    });
    tokio::select! {
        biased;
        _ = counted.wait_for(|rounds| *rounds == 3) => {}
        () = work => {}
    }
    let report = node.get("/api/v1/nodes/n1/doctor").await.json();
    let finding =
        report["findings"].as_array().unwrap().iter().find(|found| found["topic"] == "periodic work").unwrap();
    assert_eq!([&finding["verdict"], &finding["seen"]], ["warning", "sweep failed 3 times in a row: the pool is gone"]);
    assert!(node.get("/metrics").await.text().contains("waifud_periodic_failures{work=\"sweep\"} 3\n"));
}
