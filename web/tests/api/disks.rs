//! Disk lists of all nodes through any node, and restoring deleted VMs.

use crate::fixture::{Cluster, delete};
use serde_json::json;
use std::time::Duration;
use waifud_api::disk::HostDisk;
use waifud_model::{
    command::{Actor, Command},
    ids::VmId,
    vm::Vm,
};

pub(crate) fn disk(node: &str, vm: &Vm, standing: &str) -> HostDisk {
    HostDisk {
        pool: Default::default(),
        node: node.parse().unwrap(),
        file: format!("{}.qcow2", vm.id),
        size: vm.spec.disk,
        changed_at: vm.created_at.into(),
        standing: standing.to_owned(),
        vm_id: vm.id,
        vm: Some(vm.name.clone()),
        why: None,
        path: None,
        deleted_at: Some(vm.created_at.into()),
        kept_seconds: None,
        labels: vm.spec.labels.clone(),
    }
}

#[tokio::test]
async fn undelete_restores_the_vm_through_any_node() {
    let cluster = Cluster::start(3).await;
    let created =
        cluster.nodes[0].post("/api/v1/vms", r#"{"name":"web-1","template":"tiny","node":"n2"}"#).await.json();
    let id: VmId = created["vm"]["id"].as_str().unwrap().parse().unwrap();
    let (asked, owner) = (&cluster.nodes[2], &cluster.nodes[1]);
    let node = Actor::Node(owner.app.node);
    owner.consensus.linearize(Duration::from_secs(10)).await.unwrap();
    let vm = owner.consensus.read(move |view| view.vm(id)).await.unwrap().unwrap();
    owner.disks.files.lock().push(disk("n2", &vm, HostDisk::USED));
    let listed = asked.get("/api/v1/disks").await.json();
    assert_eq!((&listed["silent"], &listed["disks"][0]["standing"]), (&json!([]), &json!("used")));
    let path = format!("/api/v1/disks/n2/{id}.qcow2");
    assert_eq!(asked.call(delete(&path)).await.status, 400, "a VM uses it");

    assert_eq!(asked.call(delete("/api/v1/vms/web-1")).await.status, 202);
    owner.propose_as(node.clone(), &format!("{id} is gone"), Command::ConfirmVmGone { vm: id }).await;
    let unknown = asked.post("/api/v1/vms/web-1/undelete", "").await;
    assert_eq!((unknown.status.as_u16(), unknown.problem().code.as_str()), (404, "no_such_vm"));
    *owner.disks.files.lock() = vec![disk("n2", &vm, HostDisk::DELETED)];
    owner.disks.deleted.lock().insert(id, vm.clone());
    let back = asked.post("/api/v1/vms/web-1/undelete", "").await;
    assert_eq!(back.status.as_u16(), 201, "{}", back.text());
    for field in ["id", "ip", "node", "desired", "disk"] {
        assert_eq!(back.json()[field], created["vm"][field], "{field}");
    }

    *owner.disks.files.lock() = vec![disk("n2", &vm, HostDisk::UNCLAIMED)];
    assert_eq!(asked.call(delete(&path)).await.status, 204);
    assert!(owner.disks.files.lock().is_empty());
    let audit = asked.get("/api/v1/audit").await;
    assert!(audit.text().contains("delete_disk"), "{}", audit.text());
    cluster.isolate(2);
    assert_eq!(asked.get("/api/v1/disks").await.json()["silent"], json!(["n2"]));
}
