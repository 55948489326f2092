//! Two VMs pass a disk of their host back and forth, while its daemon crashes.
//!
//! A running guest keeps the disk after its VM has lost it in the record. Two guests must never have it open, and the VM that has
//! it must get it once the other guest is off.

use super::{
    cluster::Cluster,
    daemon::Daemon,
    user::{TEMPLATES, User},
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::time::Duration;
use waifud_api::vm::VmCreated;
use waifud_hypervisor::fake::HOST_DISK;
use waifud_model::{
    command::Command,
    host::{DeviceSource, HostCommand},
    ids::VmId,
};

const ROUNDS: usize = 4;
const STARTS_WITHIN: Duration = Duration::from_mins(3);

pub(super) fn steps(user: &mut User) -> Result<()> {
    let node = user.cluster.hosts[0].node.id;
    let disk = DeviceSource::Disk(HOST_DISK.to_owned());
    user.cluster.propose(Command::Host(HostCommand::AddDevice(node, "data".parse()?, disk)))?;
    let mut vms = [create(user, "nas-1")?, create(user, "nas-2")?];
    for _ in 0..ROUNDS {
        let [from, to] = vms;
        user.cluster.tally.steps += 1;
        user.insist(&format!("PATCH vms/{from}"), &json!({ "devices": "" }))?;
        user.insist(&format!("PATCH vms/{to}"), &json!({ "devices": "data" }))?;
        user.insist(&format!("POST vms/{to}/start"), &Value::Null)?;
        watch(&mut user.cluster, user.rng.millis(0..3000), to)?;
        if user.rng.permille(400) {
            let Cluster { daemons, hosts, network, tally, .. } = &mut user.cluster;
            daemons[0] = None;
            daemons[0] = Some(Daemon::start(&hosts[0], network)?);
            tally.crashes += 1;
            watch(&mut user.cluster, user.rng.millis(0..5000), to)?;
        }
        user.insist(&format!("POST vms/{from}/stop"), &Value::Null)?;
        ensure!(watch(&mut user.cluster, STARTS_WITHIN, to)?, "VM {to} does not get the disk");
        vms.reverse();
    }
    Ok(())
}

fn create(user: &mut User, name: &str) -> Result<VmId> {
    let vm = json!({ "name": name, "template": TEMPLATES[0], "disk": "64M", "node": "n1", "start": false });
    Ok(serde_json::from_value::<VmCreated>(user.insist("POST vms", &vm)?)?.vm.id)
}

/// Waits until the guest of `vm` has the disk, and returns whether it has.
fn watch(cluster: &mut Cluster, most: Duration, vm: VmId) -> Result<bool> {
    let guests = |cluster: &Cluster| cluster.hosts[0].hypervisor.guests_with(HOST_DISK);
    let has_it = cluster.run_until(most, |cluster| guests(cluster).contains(&vm));
    ensure!(guests(cluster).len() < 2, "two guests have one disk of their host open");
    Ok(has_it)
}
