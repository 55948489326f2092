//! Proposes the deletion of this node's VMs whose time has passed.
//!
//! A clock may be wrong, so the node must also have run for that time, as for the disks of deleted VMs. Every node counts for all
//! VMs, so that a move does not begin the count again.

use crate::{Control, ports::Probe, propose::Author};
use async_trait::async_trait;
use std::{collections::BTreeMap, io, path::PathBuf, time::Duration};
use tokio::time::Instant;
use waifud_api::doctor::{Check, Finding};
use waifud_common::{causes::chain, side_file::write_json};
use waifud_consensus::{Handle, ReadError, recover::takeovers};
use waifud_model::{
    command::Command,
    expiry::Expiry,
    failover::is_shareable,
    ids::{NodeId, VmId},
    name::PoolName,
    side_files::EXPIRIES,
    vm::{Desired, Vm},
};
use waifud_tasks::{Next, RoundError};

const INTERVAL: Duration = Duration::from_secs(5);
const PACE: Duration = Duration::from_secs(1);
/// A restart loses at most so much of the count.
const SAVE_EVERY: Duration = Duration::from_mins(1);

/// For each VM, its expiry and how long this node has still to run.
type Counts = BTreeMap<VmId, (Expiry, Duration)>;

/// `dir` keeps the counts. Runs until it is dropped.
pub async fn maintain(control: Control, dir: PathBuf) {
    let counts = EXPIRIES.read_json_or_warn(&dir.join(EXPIRIES.name()));
    let work = control.periodic.work("expiry", INTERVAL).woken_by(control.consensus.applied()).at_most_every(PACE);
    let now = Instant::now();
    let mut counter = Counter { control, dir, counts: counts.unwrap_or_default(), counted: now, saved: now };
    work.run(async move || counter.round().await).await;
}

struct Counter {
    control: Control,
    dir: PathBuf,
    counts: Counts,
    counted: Instant,
    saved: Instant,
}

impl Counter {
    async fn round(&mut self) -> Result<Next, RoundError> {
        let vms = self.control.consensus.read(|view| view.expiring_vms()).await?;
        let run = std::mem::replace(&mut self.counted, Instant::now()).elapsed();
        self.counts = counted(&self.counts, &vms, run);
        if self.counts.is_empty() {
            return Ok(Next::WhenWoken);
        }
        if self.saved.elapsed() >= SAVE_EVERY {
            self.save().await;
        }
        let (control, history) = (&self.control, self.control.consensus.history());
        // Nodes that a takeover has left out may still have a quorum, but not the extensions since.
        let is_left_out = control.observed().newest_history().map(takeovers) > history.map(takeovers);
        for vm in vms.iter().filter(|vm| vm.node == control.node && !is_left_out) {
            if let Some(&(expiry, Duration::ZERO)) = self.counts.get(&vm.id)
                && expiry.at <= control.clock.now()
                && !expiry.waits(history)
            {
                // The cluster would refuse it until the VM is adopted.
                let id = vm.id;
                if control.consensus.read(move |view| view.ahead(id)).await?.is_some() {
                    continue;
                }
                // A deletion that cannot be undone needs a person, so the VM is only stopped until there is room.
                let command = match (pool_without_room(control, vm).await?, vm.desired) {
                    (None, _) => Command::ExpireVm { vm: id, expiry },
                    (Some(_), Desired::Stopped) => continue,
                    (Some(_), _) => {
                        let expect = Some(vm.generation);
                        Command::SetPower { vm: id, desired: Desired::Stopped, grace: None, expect, asked: None }
                    }
                };
                Author::node(control).propose(&control.consensus, command).await?;
            }
        }
        Ok(Next::Interval)
    }

    /// The count goes on if it cannot be stored: a full disk must not keep VMs.
    async fn save(&mut self) {
        self.saved = Instant::now();
        let (dir, counts) = (self.dir.clone(), self.counts.clone());
        let stored = tokio::task::spawn_blocking(move || write_json(&dir, EXPIRIES.name(), &counts)).await;
        if let Err(error) = stored.map_err(io::Error::other).flatten() {
            tracing::warn!(%error, "could not store how long VMs have left");
        }
    }
}

/// A pool of a VM that would not keep its disks after a deletion. In a shared one, nothing is erased early.
pub async fn pool_without_room(control: &Control, vm: &Vm) -> Result<Option<PoolName>, ReadError> {
    let node = vm.node;
    let Some(owner) = control.consensus.read(move |view| view.node(node)).await? else { return Ok(None) };
    let readings = control.observer.pools(node);
    let is_full = |pool: &&PoolName| {
        !is_shareable(&owner.pools, pool) && readings.get(*pool).is_some_and(|pool| pool.health.keeps_no_deleted())
    };
    Ok(vm.spec.disks().map(|(pool, _)| pool).find(is_full).cloned())
}

/// The counts after this node has run for some more time. That of a new expiry begins now.
fn counted(earlier: &Counts, vms: &[Vm], run: Duration) -> Counts {
    let count = |vm: &Vm| {
        let expiry = vm.expiry?;
        let left = earlier.get(&vm.id).filter(|(known, _)| *known == expiry).map(|(_, left)| left.saturating_sub(run));
        Some((vm.id, (expiry, left.unwrap_or(Duration::from_secs(expiry.seconds.into())))))
    };
    vms.iter().filter_map(count).collect()
}

/// Reports this node's VMs whose expiry waits for a person.
#[derive(Debug)]
pub struct ExpiryProbe(pub Handle, pub NodeId);

#[async_trait]
impl Probe for ExpiryProbe {
    fn check(&self) -> Check {
        Check::Expiry
    }

    async fn findings(&self) -> Vec<Finding> {
        let Self(consensus, me) = self;
        let vms = match consensus.read(|view| view.expiring_vms()).await {
            Ok(vms) => vms,
            Err(error) => return vec![Finding::unknown(Check::Expiry, chain(&error))],
        };
        let waits = |vm: &&Vm| vm.node == *me && vm.expiry.is_some_and(|expiry| expiry.waits(consensus.history()));
        let finding = |Vm { name, .. }: &Vm| {
            let seen = format!("the expiry of {name} waits, because an older state was put back");
            let remedy = format!("waifuctl set {name} --expires TIME (or never), or waifuctl delete {name}");
            Finding::warning(Check::Expiry, seen, "it may have been extended since, so the VM is kept", remedy)
        };
        vms.iter().filter(waits).map(finding).collect()
    }
}
