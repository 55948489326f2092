//! Where new VMs are placed, and the defaults that they get from the nodes.

use crate::fixture::{Cluster, DEADLINE, NOW, Node, json};
use http::Method;
use serde_json::Value;
use waifud_model::{
    command::{Actor, Command},
    ids::Generation,
    network,
    node::Platform,
    observed::{VmObservation, VmState},
};

/// Reports what the node can give to its guests, and waits until `other` has applied it.
async fn report(node: &Node, cpu_model: &str, machine: &str, other: &Node) {
    let nodes = node.consensus.read(|view| view.nodes()).await.unwrap();
    let known = nodes.into_iter().find(|known| known.id == node.app.node).unwrap();
    let (cpu_model, features) = cpu_model.split_once('+').unwrap_or((cpu_model, ""));
    let platform = Some(Platform {
        cpu_model: cpu_model.parse().ok(),
        machine: machine.parse().unwrap(),
        cpu_features: features.parse().unwrap(),
    });
    let (advertise, capacity) = (known.advertise, known.capacity);
    let update = Command::UpdateNode { node: known.id, advertise, capacity, platform };
    node.propose_as(Actor::Node(known.id), "platform", update).await;
    let applied = node.consensus.applied().borrow().index;
    assert!(other.consensus.wait_applied(applied, DEADLINE).await);
}

async fn created(node: &Node, body: &str) -> Value {
    let answer = node.post("/api/v1/vms", body).await;
    assert_eq!(answer.status.as_u16(), 201, "{}", answer.text());
    answer.json()["vm"].clone()
}

#[tokio::test]
async fn node_that_does_not_answer_gets_no_vm() {
    let cluster = Cluster::start(3).await;
    let asked = &cluster.nodes[1];
    // Gossip has not noticed yet that this node is off.
    cluster.stall(1);
    assert_eq!(created(asked, r#"{"template":"tiny"}"#).await["node"], "n2");
    let pinned = asked.post("/api/v1/vms", r#"{"template":"tiny","node":"n1"}"#).await;
    assert_eq!(pinned.problem().detail, "node n1 cannot take the VM: it is not reachable");
}

#[tokio::test]
async fn stopped_vms_spread_where_only_running_ones_count() {
    let cluster = Cluster::start(3).await;
    let node = &cluster.nodes[0];
    let set = node.call(json(Method::PATCH, "/api/v1/cluster/settings", r#"{"running_only":true}"#)).await;
    assert!(set.status.is_success(), "{}", set.text());
    let mut nodes = Vec::new();
    // Twice as much memory as the nodes have.
    for _ in 0..12 {
        nodes.push(created(node, r#"{"template":"tiny","memory":"4G","start":false}"#).await["node"].clone());
    }
    assert_eq!(["n1", "n2", "n3"].map(|name| nodes.iter().filter(|node| *node == name).count()), [4; 3]);
}

/// Two nodes that count only running VMs. On n1, `waiting` does not fit beside `running`.
async fn with_full_node() -> Cluster {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    let set = node.call(json(Method::PATCH, "/api/v1/cluster/settings", r#"{"running_only":true}"#)).await;
    assert!(set.status.is_success(), "{}", set.text());
    created(node, r#"{"name":"running","template":"tiny","node":"n1","memory":"4G"}"#).await;
    created(node, r#"{"name":"waiting","template":"tiny","node":"n1","memory":"4G","start":false}"#).await;
    cluster
}

#[tokio::test]
async fn refused_start_names_no_silent_node() {
    let cluster = with_full_node().await;
    let refusal = async || cluster.nodes[0].post("/api/v1/vms/waiting/start", "").await.summary();
    assert!(refusal().await.contains("waifuctl migrate waiting --to n2"));
    cluster.cut();
    let text = refusal().await;
    assert!(text.contains("stop some of running") && !text.contains("n2"), "{text}");
}

#[tokio::test]
async fn failed_vm_is_lost_unless_it_waits_for_memory() {
    let cluster = with_full_node().await;
    let node = &cluster.nodes[0];
    let id = serde_json::from_value(node.get("/api/v1/vms/running").await.json()["id"].clone()).unwrap();
    for lacks_memory in [false, true] {
        let failed = VmObservation::new(VmState::Failed, Generation::FIRST, NOW);
        node.observe_vm(1, id, VmObservation { lacks_memory, ..failed });
        // The cluster's state comes first.
        let status = node.get("/api/v1/backup-status").await.json()[1].clone();
        assert_eq!(status["lost"].is_null(), lacks_memory, "{status}");
    }
}

#[tokio::test]
async fn node_without_a_free_address_gets_no_vm() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    // The VMs on n2 take all addresses of n1, which so has the most room.
    let subnet = node.consensus.read(|view| view.nodes()).await.unwrap()[0].subnet;
    let lenient = r#"{"running_only":true,"overcommit_disk":100}"#;
    assert!(node.call(json(Method::PATCH, "/api/v1/cluster/settings", lenient)).await.status.is_success());
    for address in network::guest_addresses(subnet, None) {
        let body = serde_json::json!({ "template": "tiny", "node": "n2", "memory": "64M", "start": false, "address": address });
        created(node, &body.to_string()).await;
    }
    let answer = node.post("/api/v1/vms", r#"{"template":"tiny"}"#).await.json();
    assert_eq!(answer["vm"]["node"], "n2", "{answer}");
    assert_eq!(answer["placement"]["rejected"][0]["reason"], format!("has no address left in its subnet {subnet}"));
}

#[tokio::test]
async fn new_vm_can_grow_and_outgrow_its_maximum() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let vm = created(node, r#"{"template":"tiny","name":"new","memory":"512M"}"#).await;
    assert_eq!(vm["memory_max"], 1_u64 << 30);
    let grown = node.call(json(Method::PATCH, "/api/v1/vms/new", r#"{"memory":"2G"}"#)).await;
    assert_eq!((grown.status.as_u16(), grown.json().get("memory_max")), (200, None), "{}", grown.text());
}

#[tokio::test]
async fn new_vm_gets_the_hardware_that_all_nodes_have() {
    let cluster = Cluster::start(2).await;
    let [first, second] = [&cluster.nodes[0], &cluster.nodes[1]];
    report(first, "x86-64-v3.spec-ctrl.ssbd", "pc-q35-10.0", second).await;
    report(second, "x86-64-v2-AES.ssbd", "pc-q35-9.2", first).await;
    let vm = created(first, r#"{"template":"tiny"}"#).await;
    assert_eq!((&vm["cpu_model"], &vm["machine"]), (&"x86-64-v2-AES.ssbd".into(), &"pc-q35-9.2".into()));
    let own = created(first, r#"{"template":"tiny","cpu_model":"host"}"#).await;
    assert_eq!(own["cpu_model"], "host");
    assert_eq!(created(first, r#"{"template":"tiny","machine":"newest"}"#).await.get("machine"), None);

    assert_eq!(first.upload("rocky-10", b"rocky image").await.status.as_u16(), 201);
    let vm = created(first, r#"{"template":"rocky-10"}"#).await;
    assert_eq!((&vm["node"], &vm["cpu_model"]), (&"n1".into(), &"x86-64-v3.ssbd".into()));
    let refused = first.post("/api/v1/vms", r#"{"template":"rocky-10","node":"n2"}"#).await;
    assert!(refused.problem().detail.contains("all features of x86-64-v3"), "{}", refused.text());
}

#[tokio::test]
async fn hardware_that_cannot_start_is_refused() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    report(node, "x86-64-v2-AES", "pc-q35-9.2", node).await;
    assert_eq!(node.upload("rocky-10", b"rocky image").await.status.as_u16(), 201);
    created(node, r#"{"template":"tiny","name":"a"}"#).await;
    for (method, path, body, why) in [
        (Method::POST, "", r#"{"template":"tiny","machine":"pc-q35-10.0"}"#, "too old for the machine type"),
        (Method::POST, "", r#"{"template":"rocky-10","cpu_model":"x86-64-v2"}"#, "does not start on x86-64-v2"),
        (Method::POST, "/a/reinit?template=rocky-10", "", "does not start on x86-64-v2-AES"),
        (Method::PATCH, "/a", r#"{"cpu_model":"x86-64-v3"}"#, "all features of x86-64-v3"),
        (Method::PATCH, "/a?dry_run=true", r#"{"machine":"pc-q35-10.0"}"#, "too old for the machine type"),
    ] {
        let refused = node.call(json(method, &format!("/api/v1/vms{path}"), body)).await;
        assert!(refused.status.is_client_error() && refused.text().contains(why), "{body}: {}", refused.text());
    }
}

#[tokio::test]
async fn chosen_node_is_asked() {
    let cluster = Cluster::start(2).await;
    let node = &cluster.nodes[0];
    let refused = node.post("/api/v1/vms", r#"{"template":"tiny","cpu_model":"Unknown"}"#).await;
    assert_eq!(refused.problem().detail.matches("cannot start the guest: Unknown CPU model").count(), 2);
    let unasked = node.post("/api/v1/vms", r#"{"template":"tiny","cpu_model":"Silent"}"#).await.json();
    let reason = unasked["placement"]["reason"].as_str().unwrap();
    assert!(reason.ends_with("so the guest may not start: libvirt hangs"), "{reason}");
}

#[tokio::test]
async fn dry_runs_of_new_settings_wait_for_the_upgrade() {
    let cluster = Cluster::before_upgrade(1).await;
    let node = &cluster.nodes[0];
    created(node, r#"{"template":"tiny","name":"old"}"#).await;
    let create = || node.post("/api/v1/vms?dry_run=true", r#"{"template":"tiny","virtio_mem":true}"#);
    let change = || node.call(json(Method::PATCH, "/api/v1/vms/old?dry_run=true", r#"{"virtio_mem":true}"#));
    for refused in [create().await, change().await] {
        assert!(refused.text().contains("cluster upgrade"), "{}", refused.text());
    }
    node.upgrade().await;
    for accepted in [create().await, change().await] {
        assert!(accepted.status.is_success(), "{}", accepted.text());
    }
}

#[tokio::test]
async fn only_new_and_upgraded_vms_get_todays_hardware() {
    let cluster = Cluster::start(2).await;
    let [node, other] = [&cluster.nodes[0], &cluster.nodes[1]];
    let hardware = |vm: Value| {
        ["cpu_model", "cpu_features", "multiqueue", "generation_id"].map(|field| vm[field].to_string()).join(" ")
    };
    let set = async |name, body| node.call(json(Method::PATCH, &format!("/api/v1/vms/{name}"), body)).await;
    let upgrade = r#"{"upgrade_hardware":true}"#;
    created(node, r#"{"template":"tiny","name":"old","node":"n1","multiqueue":false,"generation_id":false}"#).await;
    report(node, "x86-64-v3.ssbd+pclmulqdq,sha-ni", "pc-q35-7.2", other).await;
    assert_eq!(hardware(set("old", r#"{"cpus":1}"#).await.json()), r#""host" null false false"#);
    let todays = r#""x86-64-v3.ssbd" "pclmulqdq,sha-ni" true true"#;
    assert_eq!(hardware(set("old", upgrade).await.json()), todays);
    assert_eq!(hardware(created(node, r#"{"template":"tiny","name":"new","node":"n1"}"#).await), todays);
    let named = created(node, r#"{"template":"tiny","cpu_model":"x86-64-v3","multiqueue":false}"#).await;
    assert_eq!(hardware(named), r#""x86-64-v3" null false true"#);

    report(other, "x86-64-v3+pclmulqdq,rdrand", "pc-q35-7.2", node).await;
    let findings = other.get("/api/v1/nodes/n2/doctor").await.text().to_owned();
    assert!(findings.contains("the CPU of n2 lacks sha-ni, ssbd, which new and 1 more have"), "{findings}");
    assert_eq!(hardware(set("new", upgrade).await.json()), r#""x86-64-v3" "pclmulqdq" true true"#);
    assert_eq!(hardware(set("old", r#"{"cpu_model":"x86-64-v2"}"#).await.json()), r#""x86-64-v2" null true true"#);
    assert!(
        set("old", r#"{"cpu_features":"vaes"}"#).await.problem().detail.contains("vaes cannot be added to x86-64-v2")
    );
}
