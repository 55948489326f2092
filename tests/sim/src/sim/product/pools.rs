//! A pool of the cluster is added, used and deleted again and again, under faults.
//!
//! It must not be deleted while a VM has a disk there. A host must keep it while it has the disk of a deleted VM, also if the host was
//! away when the pool was deleted. Once it is empty, all hosts must close it, and its name must serve for another place.

use super::user::{InDoubt, TEMPLATES, User};
use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};
use std::{fs, time::Duration};
use waifud_api::{node::Node, vm::VmCreated};

const ROUNDS: usize = 2;
const POOL: &str = "objects/pool/more";
const LOOKS: usize = 120;
const LOOK_EVERY: Duration = Duration::from_secs(5);

pub(super) fn steps(user: &mut User) -> Result<()> {
    for round in 0..ROUNDS {
        user.cluster.tally.steps += 1;
        let dir = user.cluster.hosts[0].dir.with_file_name(format!("drive-{round}"));
        fs::create_dir_all(&dir)?;
        under_fault(user, &format!("PUT {POOL}"), &json!({ "dir": dir }))?;
        user.insist(&format!("PUT {POOL}"), &json!({ "dir": dir, "reserve": "1M" }))?;
        until(user, "all hosts have the pool", |user| Ok(holders(user)?.len() == 3))?;

        let node = format!("n{}", user.rng.within(1..4));
        let vm = json!({ "name": format!("in-{round}"), "template": TEMPLATES[0], "disk": "64M", "node": node, "pool": "more", "start": false });
        let vm = serde_json::from_value::<VmCreated>(user.insist("POST vms", &vm)?)?.vm.id;
        let own = dir.join("waifud").join(&node);
        until(user, "the disk exists", |_| Ok(own.join(format!("{vm}.qcow2")).exists()))?;
        ensure!(!under_fault(user, &format!("DELETE {POOL}"), &Value::Null)?, "a pool with a VM was deleted");

        user.insist(&format!("DELETE vms/{vm}"), &Value::Null)?;
        until(user, "the VM is gone", |user| Ok(user.list::<Vec<Value>>("vms")?.is_empty()))?;
        under_fault(user, &format!("DELETE {POOL}"), &Value::Null)?;
        user.cluster.run_for(Duration::from_secs(30));
        // A full pool erases it early.
        if own.join("deleted").join(vm.to_string()).exists() {
            ensure!(holders(user)?.contains(&node), "{node} has closed a pool with the disk of a deleted VM");
            user.insist(&format!("DELETE disks/{node}/{vm}.qcow2"), &Value::Null)?;
        }
        if user.get::<Value>(POOL)?.is_some() {
            user.insist(&format!("DELETE {POOL}"), &Value::Null)?;
        }
        until(user, "no host has the pool", |user| Ok(holders(user)?.is_empty()))?;
        ensure!(own.join("pool-id").exists(), "a file of the pool was removed");
    }
    Ok(())
}

/// Returns whether the command is known to be carried out.
fn under_fault(user: &mut User, line: &str, body: &Value) -> Result<bool> {
    user.cause_fault()?;
    user.cluster.run_for(user.rng.millis(0..30_000));
    let answer = user.command(line, body, InDoubt::Leave)?;
    user.end_faults()?;
    Ok(answer.is_some())
}

/// The hosts that list the pool.
fn holders(user: &mut User) -> Result<Vec<String>> {
    let has_it = |node: &Node| node.pools.iter().any(|pool| pool.name.as_str() == "more");
    Ok(user.list::<Vec<Node>>("nodes")?.into_iter().filter(has_it).map(|node| node.name.to_string()).collect())
}

fn until(user: &mut User, what: &str, mut holds: impl FnMut(&mut User) -> Result<bool>) -> Result<()> {
    for _ in 0..LOOKS {
        if holds(user)? {
            return Ok(());
        }
        user.cluster.run_for(LOOK_EVERY);
    }
    bail!("in vain, it was expected that {what}")
}
