//! VMs: creation, placement, power, deletion and status, with retries, dry runs and lost quorum.

use crate::fixture::{BIOS_CD, Cluster, DEADLINE, NOW, Node, delete, get, json};
use expect_test::expect;
use http::Method;
use waifud_api::vm::{Fetching, LastError, Vm};
use waifud_control::ports::OwnerDetails;
use waifud_model::{
    ids::Generation,
    observed::{VmObservation, VmState},
    size::ByteSize,
    time::Timestamp,
    vm::Desired,
};

const WEB_1: &str = r##"{"name":"web-1","template":"tiny","cpus":2,"memory":"1G","labels":{"env":"prod"},"user_data":"#cloud-config\npackages: [vim]\n"}"##;

/// Creates web-1 on the node `on` through the node `through`, and waits until `other` has applied it.
pub(crate) async fn web_1(through: &Node, on: &str, other: &Node) -> Vm {
    let created = through.post("/api/v1/vms", &format!(r#"{{"name":"web-1","template":"tiny","node":"{on}"}}"#)).await;
    let index = created.header("waifu-index").parse().unwrap();
    assert!(other.consensus.wait_applied(index, DEADLINE).await);
    serde_json::from_value(created.json()["vm"].clone()).unwrap()
}

#[tokio::test]
async fn vm_lifecycle_from_creation_to_deletion() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];

    let created = node.post("/api/v1/vms", WEB_1).await;
    expect![[r#"
        201
        {
          "placement": {
            "node": "n1",
            "reason": "the only node",
            "rejected": []
          },
          "vm": {
            "any_mac": false,
            "autostart": true,
            "boot_order": "disk,cd",
            "card_model": "virtio",
            "cluster_card": true,
            "cpu_model": "host",
            "cpus": 2,
            "created_at": "2025-10-09T08:53:20.000Z",
            "datasource": "no_cloud",
            "desired": "running",
            "disk": 10737418240,
            "disk_bus": "virtio",
            "disk_iops": 0,
            "failover": "manual",
            "firmware": "bios",
            "generation": 1,
            "generation_id": true,
            "guest_id": "ec200001-0000-4004-8000-000100000004",
            "id": "ec200001-0000-4004-8000-000100000004",
            "imds": "any",
            "instance_id": "i-48000000100000005",
            "ip": "10.77.0.2",
            "labels": {
              "env": "prod"
            },
            "mac": "52:54:0a:4d:00:02",
            "memory": 1073741824,
            "memory_max": 2147483648,
            "multiqueue": true,
            "name": "web-1",
            "nested": false,
            "node": "n1",
            "os": "other",
            "outside": "all",
            "passive": false,
            "phase": "live",
            "pool": "default",
            "protected": false,
            "restart": "on_failure",
            "secure_boot": false,
            "ssh_keys": [],
            "status": {
              "pending": true,
              "since": null,
              "state": "pending"
            },
            "template": {
              "name": "tiny",
              "version": "b6e5e04734605702cde343adf496cf5f0703018615b2a6805bf42db982d77a1f"
            },
            "tpm": false,
            "update_system": false,
            "user_data": {
              "digest": "44a7aa615851ed828929d5a31adb55d30d53c0ae1cd151fbd5e17f68300f66d6",
              "size": 30
            },
            "virtio_mem": true
          }
        }
    "#]]
    .assert_eq(&created.shown());
    assert_eq!(created.header("location"), "/api/v1/vms/web-1");
    assert_eq!(created.header("etag"), "\"1-ec200001000040048000000100000004\"");
    assert_eq!(created.header("waifu-node"), "n1");
    assert!(created.header("waifu-index").parse::<u64>().unwrap() > 0);

    let vm: Vm = serde_json::from_value(created.json()["vm"].clone()).unwrap();
    let observation = VmObservation::new(VmState::Running, Generation(1), NOW);
    node.observe_vm(1, vm.id, observation);
    let shown = node.get("/api/v1/vms/web-1").await;
    assert!(shown.header("etag").starts_with("\"1-"), "{}", shown.header("etag"));
    assert_eq!(shown.json()["status"]["state"], "running");

    let list = node.get("/api/v1/vms?filter=status%3Drunning%20label.env%3Dprod").await;
    assert_eq!(list.json(), serde_json::json!([shown.json()]));
    assert_eq!(node.get("/api/v1/vms?filter=label.env%3Dtest").await.json(), serde_json::json!([]));

    let stopped = node.post("/api/v1/vms/web-1/stop", "").await;
    assert_eq!((stopped.status.as_u16(), stopped.header("etag")), (200, "\"2-ec200001000040048000000100000004\""));
    assert_eq!(stopped.json()["status"]["pending"], true, "the owner has not reported the new generation");

    let mut late = json(Method::POST, "/api/v1/vms/web-1/start", "");
    late.headers_mut().insert("if-match", "\"1\"".parse().unwrap());
    expect![[r#"
        412 stale: VM web-1 was changed in between: it is at generation 2, and the request was made for 1
        → look at it again (waifuctl show web-1), then send the change with its new ETag
    "#]]
    .assert_eq(&node.call(late).await.summary());

    let gone = node.call(delete("/api/v1/vms/web-1")).await;
    assert_eq!((gone.status.as_u16(), gone.json()["phase"].as_str()), (202, Some("deleting")));
    let again = node.post("/api/v1/vms/web-1/start", "").await;
    expect![[r#"
        409 being_deleted: VM web-1 is being deleted
        → waifuctl show web-1 tells how far it is
    "#]]
    .assert_eq(&again.summary());
}

#[tokio::test]
async fn dry_run_returns_the_same_errors_as_the_request() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    assert_eq!(node.post("/api/v1/vms", r#"{"name":"web-1","template":"tiny"}"#).await.status.as_u16(), 201);
    let mut problems = String::new();
    for body in [
        r#"{"name":"web-1","template":"tiny"}"#,
        r#"{"name":"web-2","template":"tiny","cd":"tiny"}"#,
        r#"{"name":"web-2","template":"tiny","memory":"1025K"}"#,
    ] {
        let tried = node.post("/api/v1/vms?dry_run=true", body).await.summary();
        assert_eq!(tried, node.post("/api/v1/vms", body).await.summary());
        problems += &tried;
    }
    expect![[r#"
        409 name_taken: there is a VM "web-1" already, on n1
        → choose another name, or delete it first: waifuctl delete web-1
        400 invalid: cd: template tiny is not a CD (ISO 9660)
        → waifuctl template list -o wide shows the format of each
        400 invalid: memory: 1.0 MiB given; at least 64 MiB, in whole MiB, such as 64M
        → -
    "#]]
    .assert_eq(&problems);
    assert_eq!(node.post("/api/v1/vms?dry_run=true", r#"{"template":"tiny"}"#).await.status.as_u16(), 200);
    assert_eq!(node.get("/api/v1/vms").await.json().as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn retry_with_the_same_idempotency_key_runs_once() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let keyed = |method, path: &str, body: &str| {
        let mut request = json(method, path, body);
        request.headers_mut().insert("idempotency-key", format!("key for {path}").parse().unwrap());
        request
    };
    let nameless = r#"{"template":"tiny"}"#;
    let first = node.call(keyed(Method::POST, "/api/v1/vms", nameless)).await;
    let second = node.call(keyed(Method::POST, "/api/v1/vms", nameless)).await;
    assert_eq!((first.status.as_u16(), second.status.as_u16()), (201, 201));
    assert_eq!(first.json()["vm"], second.json()["vm"]);
    assert_eq!(second.json()["placement"]["reason"], "placed by an earlier request with the same key");
    assert_eq!(node.get("/api/v1/vms").await.json().as_array().unwrap().len(), 1);

    let other = node.call(keyed(Method::POST, "/api/v1/vms", r#"{"template":"tiny","cpus":2}"#)).await;
    expect![[r#"
        422 key_reused: the Idempotency-Key was used for another request within the last 24 hours
        → send a fresh key with each new request
    "#]]
    .assert_eq(&other.summary());

    // No node accepts new VMs now, but a retry still returns the answer of the first request.
    node.post("/api/v1/nodes/n1/cordon", "").await;
    let third = node.call(keyed(Method::POST, "/api/v1/vms", nameless)).await;
    assert_eq!((third.status.as_u16(), &third.json()["vm"]), (201, &first.json()["vm"]));

    let name = first.json()["vm"]["name"].as_str().unwrap().to_owned();
    assert!(name.contains('-'), "{name} is a generated name");
}

#[tokio::test]
async fn duplicate_vm_name_is_rejected() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    assert_eq!(node.post("/api/v1/vms", WEB_1).await.status.as_u16(), 201);
    expect![[r#"
        409 name_taken: there is a VM "web-1" already, on n1
        → choose another name, or delete it first: waifuctl delete web-1
    "#]]
    .assert_eq(&node.post("/api/v1/vms", WEB_1).await.summary());
    let (one, two) = tokio::join!(
        node.post("/api/v1/vms", r#"{"name":"twin","template":"tiny"}"#),
        node.post("/api/v1/vms", r#"{"name":"twin","template":"tiny"}"#),
    );
    let mut statuses = [one.status.as_u16(), two.status.as_u16()];
    statuses.sort_unstable();
    assert_eq!(statuses, [201, 409], "only one of two concurrent requests succeeds");
}

#[tokio::test]
async fn misspelled_names_get_suggestions() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.post("/api/v1/vms", WEB_1).await;
    let problems: String = [
        node.get("/api/v1/vms/wbe-1").await,
        node.get("/api/v1/vms/elsewhere").await,
        node.get("/api/v1/vms/Web_1").await,
        node.post("/api/v1/vms", r#"{"template":"tinny"}"#).await,
        node.post("/api/v1/vms", r#"{"template":"tiny@abcdef"}"#).await,
        node.get("/api/v1/nodes/m1").await,
    ]
    .iter()
    .map(crate::fixture::Answer::summary)
    .collect();
    expect![[r#"
        404 no_such_vm: no VM "wbe-1"; did you mean "web-1" on n1?
        → waifuctl list
        404 no_such_vm: no VM "elsewhere"
        → waifuctl list
        400 invalid: "Web_1" is not a VM name: only lower-case letters, digits and '-' are allowed
        → -
        404 no_such_template: no template "tinny"; did you mean "tiny"?
        → waifuctl template list, or add it: waifuctl template add tinny [--file IMAGE]
        404 no_such_version: template tiny has no version abcdef
        → waifuctl template show tiny
        404 no_such_node: no node "m1"; did you mean "n1"?
        → waifuctl node list
    "#]]
    .assert_eq(&problems);
}

#[tokio::test]
async fn dry_run_creates_no_vm() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    let preview = node.post("/api/v1/vms?dry_run=true", WEB_1).await;
    expect![[r#"
        200
        {
          "cpus": 2,
          "disk": 10737418240,
          "hardware": {
            "any_mac": false,
            "boot_order": "disk,cd",
            "card_model": "virtio",
            "cluster_card": true,
            "cpu_model": "host",
            "disk_bus": "virtio",
            "disk_iops": 0,
            "firmware": "bios",
            "generation_id": true,
            "memory_max": 2147483648,
            "multiqueue": true,
            "nested": false,
            "os": "other",
            "pool": "default",
            "secure_boot": false,
            "tpm": false,
            "virtio_mem": true
          },
          "memory": 1073741824,
          "placement": {
            "node": "n1",
            "reason": "the only node",
            "rejected": []
          },
          "template": {
            "name": "tiny",
            "version": "b6e5e04734605702cde343adf496cf5f0703018615b2a6805bf42db982d77a1f"
          }
        }
    "#]]
    .assert_eq(&preview.shown());
    assert_eq!(node.get("/api/v1/vms").await.json(), serde_json::json!([]));
}

#[tokio::test]
async fn unknown_bridge_error_lists_available_bridges() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    node.post("/api/v1/vms", WEB_1).await;
    let set_bridge = async |bridge: &str| {
        let body = format!(r#"{{"bridges":["{bridge}"]}}"#);
        node.call(json(Method::PATCH, "/api/v1/vms/web-1", &body)).await
    };
    let none = set_bridge("br0").await.summary();
    node.offer_bridges(&["br0", "lan"]).await;
    assert_eq!(node.get("/api/v1/nodes/n1").await.json()["bridges"], serde_json::json!(["br0", "lan"]));
    expect![[r#"
        400 invalid: bridges: node n1 lets VMs on no bridge of the name br0; it lets them on none
        → waifuctl node show n1 tells which there are; [network] bridges in its waifud.toml allows more
        400 invalid: bridges: node n1 lets VMs on no bridge of the name br1; did you mean br0?
        → waifuctl node show n1 tells which there are; [network] bridges in its waifud.toml allows more
        400 invalid: bridges: node n1 lets VMs on no bridge of the name dmz; there are br0, lan
        → waifuctl node show n1 tells which there are; [network] bridges in its waifud.toml allows more
    "#]]
    .assert_eq(&[none, set_bridge("br1").await.summary(), set_bridge("dmz").await.summary()].concat());
    assert_eq!(set_bridge("lan").await.status, 200);
}

#[tokio::test]
async fn placement_error_gives_the_reason_for_each_node() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    expect![[r#"
        409
        {
          "code": "no_node_fits",
          "detail": "node n1 cannot take the VM: it has 7.9 GiB of memory unallocated (stopped VMs keep theirs), 64 GiB are needed",
          "nodes": [
            {
              "node": "n1",
              "reason": "has 7.9 GiB of memory unallocated (stopped VMs keep theirs), 64 GiB are needed"
            }
          ],
          "remedy": "choose a smaller VM, or delete one: waifuctl node list shows what is allocated. Stopped VMs take no memory after: waifuctl node set n1 --count-memory running",
          "status": 409,
          "title": "No node can take the VM",
          "type": "urn:waifud:problem:no_node_fits"
        }
    "#]]
    .assert_eq(&node.post("/api/v1/vms", r#"{"template":"tiny","memory":"64G"}"#).await.shown());
    let problems: String = [
        node.post("/api/v1/vms", r#"{"template":"tiny","cpus":64}"#).await,
        node.post("/api/v1/vms", r#"{"template":"tiny","node":"n9"}"#).await,
        node.post("/api/v1/vms", r#"{"template":"tiny","memory":0}"#).await,
        node.post("/api/v1/vms", r#"{"template":"tiny","disk":"1G"}"#).await,
    ]
    .iter()
    .map(crate::fixture::Answer::summary)
    .collect();
    expect![[r#"
        409 no_node_fits: node n1 cannot take the VM: it has 4 CPU threads, one VM cannot have 64 CPUs there
        → choose a smaller VM, or delete one: waifuctl node list shows what is allocated
        404 no_such_node: no node "n9"
        → waifuctl node list
        400 invalid: memory: 0 B given; at least 64 MiB, in whole MiB, such as 64M
        → -
        400 invalid: disk: the template's disk has 2 GiB, and 1 GiB is less
        → give at least 2 GiB, or leave it out
    "#]]
    .assert_eq(&problems);
}

#[tokio::test]
async fn vm_status_shows_the_owners_last_error() {
    let cluster = Cluster::start(2).await;
    let [near, far] = [&cluster.nodes[0], &cluster.nodes[1]];
    let vm = web_1(near, "n2", far).await;

    let failed = VmObservation::new(VmState::Failed, Generation(1), Timestamp(NOW.0 + 1));
    far.observe_vm(2, vm.id, failed);
    let message = "no space left on device".to_owned();
    let known = OwnerDetails {
        last_error: Some(LastError { message, at: None, attempts: Some(3), next_try: None }),
        doing: Some("making the root disk".to_owned()),
        restarts: 2,
        ..OwnerDetails::default()
    };
    far.reconciler.known.lock().insert(vm.id, known);

    let shown = near.get("/api/v1/vms/web-1").await.json();
    expect![[r#"
        {
          "doing": "making the root disk",
          "last_error": {
            "attempts": 3,
            "message": "no space left on device"
          },
          "pending": false,
          "restarts": 2,
          "since": "2025-10-09T08:53:20.001Z",
          "state": "failed"
        }"#]]
    .assert_eq(&serde_json::to_string_pretty(&shown["status"]).unwrap());

    cluster.cut();
    let unheard = near.call(get("/api/v1/vms/web-1")).await.json();
    expect![[r#"
        {
          "pending": true,
          "silent": {
            "since": "2025-10-09T08:53:15.000Z"
          },
          "since": null,
          "state": "pending"
        }"#]]
    .assert_eq(&serde_json::to_string_pretty(&unheard["status"]).unwrap());
}

#[tokio::test]
async fn vm_status_shows_template_download_progress() {
    let cluster = Cluster::start(2).await;
    let [near, far] = [&cluster.nodes[0], &cluster.nodes[1]];
    let vm = web_1(near, "n2", far).await;
    let half = Fetching { done: ByteSize::mib(1), total: ByteSize::mib(2) };
    far.images.fetching.lock().insert(vm.template.version, half);
    assert_eq!(near.get("/api/v1/vms/web-1").await.json()["status"].get("fetching"), None, "not begun yet");
    far.observe_vm(2, vm.id, VmObservation::new(VmState::Fetching, Generation(1), Timestamp(NOW.0 + 1)));
    let shown = near.get("/api/v1/vms/web-1").await.json();
    assert_eq!(shown["status"]["fetching"], serde_json::json!({ "done": 1_048_576, "total": 2_097_152 }));
}

/// The desired state of a crashed VM is still "running", so a start must create a new generation for the owner to act on,
/// unless the owner restarts the VM by itself.
#[tokio::test]
async fn starting_a_crashed_vm_creates_a_new_generation() {
    let cluster = Cluster::start(2).await;
    let [near, far] = [&cluster.nodes[0], &cluster.nodes[1]];
    let vm = web_1(near, "n2", far).await;
    let never = near.call(json(Method::PATCH, "/api/v1/vms/web-1", r#"{"restart":"never"}"#)).await.json();
    assert_eq!(never["generation"], 2);
    let start = async |state, seen| {
        far.observe_vm(2, vm.id, VmObservation::new(state, Generation(seen), Timestamp(NOW.0 + seen)));
        near.observe_vm(2, vm.id, VmObservation::new(state, Generation(seen), Timestamp(NOW.0 + seen)));
        near.post("/api/v1/vms/web-1/start", "").await.json()["generation"].as_u64().unwrap()
    };
    assert_eq!(start(VmState::Running, 2).await, 2, "the VM runs, so nothing changes");
    assert_eq!(start(VmState::Crashed, 1).await, 2, "the crash belongs to an older generation");
    assert_eq!(start(VmState::Crashed, 2).await, 3, "a new generation makes the owner start it");
    assert_eq!(start(VmState::Crashed, 2).await, 3, "the owner has not seen the new generation yet");
    near.call(json(Method::PATCH, "/api/v1/vms/web-1", r#"{"restart":"always"}"#)).await;
    assert_eq!(start(VmState::Crashed, 4).await, 4, "the owner restarts it by itself");
}

/// The cluster's state still says that the VM is stopped, so it would reject the pause after quorum returns.
#[tokio::test]
async fn vm_started_without_quorum_cannot_be_paused() {
    let cluster = Cluster::start(3).await;
    let [owner, other] = [&cluster.nodes[0], &cluster.nodes[1]];
    let vm = web_1(owner, "n1", other).await;
    assert_eq!(owner.post("/api/v1/vms/web-1/stop", "").await.json()["desired"], "stopped");
    cluster.lose_quorum();
    assert_eq!(owner.post("/api/v1/vms/web-1/pause", "").await.json()["code"], "not_running");
    assert_eq!(owner.post("/api/v1/vms/web-1/start", "").await.status, 200);
    let refused = owner.post("/api/v1/vms/web-1/pause", "").await;
    assert_eq!(refused.json()["code"], "no_quorum", "{}", refused.text());
    assert_eq!(*owner.reconciler.alone.lock(), [(vm.id, Desired::Running, None)]);
}

#[tokio::test]
async fn reachable_owner_starts_and_stops_vms_without_quorum() {
    let cluster = Cluster::start(3).await;
    let [owner, other] = [&cluster.nodes[0], &cluster.nodes[1]];
    let vm = web_1(owner, "n1", other).await;
    cluster.lose_quorum();

    let stopped = owner.post("/api/v1/vms/web-1/stop?grace=5", "").await;
    assert_eq!(stopped.status, 200, "{}", stopped.text());
    assert!(stopped.header("waifu-warning").contains("could not agree"));
    assert_eq!((&stopped.json()["desired"], &stopped.json()["generation"]), (&"stopped".into(), &1.into()));
    // Another node forwards the request to the owner. A request for another generation is rejected.
    let started = other.post("/api/v1/vms/web-1/start", "").await;
    assert_eq!(started.status, 200, "{}", started.text());
    assert!(started.header("waifu-warning").contains("could not agree"));
    let stale =
        http::Request::post("/api/v1/vms/web-1/stop").header("if-match", "\"7\"").body(axum::body::Body::empty());
    assert_eq!(other.call(stale.unwrap()).await.status, 412);
    assert_eq!(*owner.reconciler.alone.lock(), [(vm.id, Desired::Stopped, Some(5)), (vm.id, Desired::Running, None)]);

    // Only the owner may do this: a disconnected node cannot know what the owner does.
    cluster.cut();
    let refused = other.post("/api/v1/vms/web-1/stop", "").await;
    assert_eq!(refused.json()["code"], "no_quorum");
    assert!(other.reconciler.alone.lock().is_empty());
}

#[tokio::test]
async fn uefi_vm_with_a_bios_cd_gets_a_warning() {
    let cluster = Cluster::start(1).await;
    let node = &cluster.nodes[0];
    assert_eq!(node.upload("old", BIOS_CD).await.status, 201);
    for (firmware, is_warned) in [("uefi", true), ("bios", false)] {
        let body = format!(r#"{{"name":"{firmware}","template":"old","firmware":"{firmware}"}}"#);
        let created = node.post("/api/v1/vms", &body).await;
        assert_eq!(created.status, 201, "{}", created.text());
        let vm: Vm = serde_json::from_value(created.json()["vm"].clone()).unwrap();
        node.observe_vm(1, vm.id, VmObservation::new(VmState::Running, Generation(1), NOW));
        let shown = node.get(&format!("/api/v1/vms/{firmware}")).await;
        assert_eq!(shown.text().contains("its CD starts only with a BIOS"), is_warned, "{}", shown.text());
    }
}
