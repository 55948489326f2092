//! Watches this node's pools, and reports them to reconcile, the other nodes, the node's record and the doctor.

use super::{own_record::complete_record, pool_follower::PoolFollower};
use crate::doctor::WITHIN;
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};
use waifud_api::doctor::{Check, Finding};
use waifud_common::causes::chain;
use waifud_consensus::Handle;
use waifud_control::ports::{Diagnosis, PoolReadings, Probe};
use waifud_gossip::membership::Gossip;
use waifud_model::{
    command::Command,
    failover::{FenceRights, is_shareable, is_shared, unproven},
    ids::NodeId,
    name::VmName,
    node::Node,
    size::ByteSize,
    storage::{NodePools, PoolHealth, PoolReading, PoolRecord, StorageCommand},
};
use waifud_storage::volumes::{CHAIN_MAX, MissingRight, PoolStatus};
use waifud_tasks::{Next, Periodic, RoundError};
use waifud_vms::jobs::{Jobs, Problem};

/// The key in gossip for the readings, as JSON.
pub(crate) const POOLS: &str = "pools";
/// Guests must write 2.5 GiB in a second to use up half of the default reserve between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(2);
const SWEEP_EVERY: Duration = Duration::from_mins(5);
/// A change of less than this share of a pool's size is not published.
const NOTABLE_SHARE: u64 = 200;
const WARN_AT_PERCENT: u64 = 80;

/// Tells the other nodes how full this node's pools are.
pub trait PublishPools: Send + Sync + std::fmt::Debug {
    fn publish_pools(&self, readings: &PoolReadings) -> Result<(), RoundError>;
}

impl PublishPools for Gossip {
    fn publish_pools(&self, readings: &PoolReadings) -> Result<(), RoundError> {
        Ok(self.publish(POOLS, serde_json::json!(readings).to_string())?)
    }
}

#[derive(Debug)]
pub(crate) struct PoolMonitor {
    me: NodeId,
    jobs: Arc<Jobs>,
    consensus: Handle,
    readings: Arc<dyn PublishPools>,
    follower: PoolFollower,
    statuses: watch::Sender<Vec<PoolStatus>>,
    /// What other programs have put into the datasets of deleted VMs.
    foreign: Mutex<Vec<String>>,
}

impl PoolMonitor {
    pub(crate) fn new(me: NodeId, jobs: Arc<Jobs>, consensus: Handle, readings: Arc<dyn PublishPools>) -> Self {
        let follower = PoolFollower::new(me, jobs.pools.clone(), consensus.clone());
        Self { me, jobs, consensus, readings, follower, statuses: watch::Sender::default(), foreign: Mutex::default() }
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>, periodic: Periodic) {
        let this = Arc::clone(&self);
        let mut published = PoolReadings::new();
        let readings =
            periodic.work("pool readings", LOOK_EVERY).woken_by(self.consensus.setup()).run(async move || {
                // This comes first, or the record of a restored node would lose the ids of the cluster's pools.
                let followed = this.follower.round().await;
                this.read_pools(&mut published).await.and_then(|next| followed.map(|()| next))
            });
        let this = Arc::clone(&self);
        let sweep = periodic.work("pool sweep", SWEEP_EVERY).run(async move || {
            let foreign = this.jobs.pools.sweep().await?;
            *this.foreign.lock() = foreign;
            Ok(Next::Interval)
        });
        tokio::join!(readings, self.keep_record(), sweep);
    }

    async fn read_pools(&self, published: &mut PoolReadings) -> Result<Next, RoundError> {
        let statuses = self.jobs.pools.statuses().await;
        let reading = |pool: &PoolStatus| PoolReading {
            health: pool.health,
            size: pool.room.all,
            free: pool.room.free,
            reserve: pool.reserve(),
            is_shared: pool.is_shared,
        };
        let now: PoolReadings = statuses.iter().map(|pool| (pool.settings.name.clone(), reading(pool))).collect();
        let pairs = || published.values().zip(now.values());
        let has_changed = published.keys().ne(now.keys())
            || pairs().any(|(old, new)| (old.health, old.is_shared) != (new.health, new.is_shared));
        if has_changed {
            self.jobs.wake_all();
        }
        self.statuses.send_replace(statuses);
        if has_changed || pairs().any(|(old, new)| differs(old.free, new.free, new.size)) {
            self.readings.publish_pools(&now)?;
            *published = now;
        }
        Ok(Next::Interval)
    }

    async fn keep_record(&self) {
        let mut statuses = self.statuses.subscribe();
        statuses.mark_changed();
        // The level is zero until the cluster exists.
        if self.consensus.applied().wait_for(|applied| applied.level > 0).await.is_err() {
            return;
        }
        let mut compared = None;
        while statuses.changed().await.is_ok() {
            let now = (*self.consensus.setup().borrow(), records(&statuses.borrow(), &NodePools::new()));
            if compared.replace(now.clone()) == Some(now) {
                continue;
            }
            let lacks = |known: &Node| {
                let pools = records(&self.statuses.borrow(), &known.pools);
                (pools != known.pools && !pools.is_empty())
                    .then_some(Command::Storage(StorageCommand::SetPools { node: self.me, pools }))
            };
            if let Err(reject) = complete_record(self.me, &self.consensus, "pools", lacks).await {
                tracing::error!(%reject, "the cluster refused this node's pools");
                sleep(SWEEP_EVERY).await;
            }
        }
    }
}

fn differs(old: ByteSize, new: ByteSize, size: ByteSize) -> bool {
    old.as_bytes().abs_diff(new.as_bytes()) > size.as_bytes() / NOTABLE_SHARE
}

/// What the node's record should say. An unavailable pool keeps its entry.
fn records(statuses: &[PoolStatus], known: &NodePools) -> NodePools {
    let record = |pool: &PoolStatus| {
        let known = known.get(&pool.settings.name);
        if pool.health == PoolHealth::Unavailable {
            return known.cloned();
        }
        // The size of a ZFS dataset changes with the use of its neighbours.
        let now = pool.room.all.saturating_sub(pool.reserve());
        let capacity = known.map(|known| known.capacity).filter(|old| !differs(*old, now, now)).unwrap_or(now);
        Some(PoolRecord {
            kind: pool.settings.kind,
            id: pool.id.clone(),
            capacity,
            chains_snapshots: pool.chains_snapshots,
            is_unproven: pool.is_unproven,
        })
    };
    statuses.iter().filter_map(|pool| Some((pool.settings.name.clone(), record(pool)?))).collect()
}

fn judge(pool: &PoolStatus) -> Finding {
    let name = &pool.settings.name;
    let used = (pool.room.all.saturating_sub(pool.room.free).as_bytes() * 100)
        .checked_div(pool.room.all.as_bytes())
        .unwrap_or(0);
    let seen = format!("pool {name} is {used} % full: {} of {} are free", pool.room.free, pool.room.all);
    let remedy = "delete snapshots or unclaimed disks (waifuctl disk list --unclaimed), move disks (waifuctl disk move), or enlarge it";
    let problem = pool.problem.clone().unwrap_or_default();
    let reserve = pool.reserve();
    match pool.health {
        PoolHealth::Unavailable => {
            Finding::wrong(Check::Pools, format!("pool {name} is unavailable"), "its VMs wait", problem)
        }
        PoolHealth::Full => Finding::wrong(Check::Pools, seen, "its VMs are paused until there is room", remedy),
        _ if pool.is_stuck => Finding::wrong(
            Check::Pools,
            format!("pool {name} reads, but does not write"),
            "the writes of its guests hang",
            problem,
        ),
        PoolHealth::Low if pool.settings.ceph.is_some() => Finding::warning(
            Check::Pools,
            seen,
            "it takes no new disks and scheduled snapshots; when it is full, its guests stand still",
            remedy,
        ),
        _ if pool.is_shared => Finding::warning(
            Check::Pools,
            format!("pool {name} shares its directory"),
            "its VMs work, but it takes no new disks",
            problem,
        ),
        PoolHealth::Low => {
            let means = format!(
                "it takes no new disks and scheduled snapshots; at half of its reserve of {reserve}, its VMs are paused"
            );
            Finding::warning(Check::Pools, seen, means, remedy)
        }
        PoolHealth::Degraded => Finding::warning(
            Check::Pools,
            format!("pool {name} is degraded"),
            "it may not survive another failure",
            problem,
        ),
        PoolHealth::Ok if used >= WARN_AT_PERCENT => Finding::warning(
            Check::Pools,
            seen,
            format!("with less than {reserve} free, it takes no new disks"),
            remedy,
        ),
        PoolHealth::Ok => Finding::well(Check::Pools, seen),
    }
}

/// Shared disks are listed by the node that they are named for, so those of a removed one would be listed nowhere.
fn judge_leftovers(mut held: Vec<(String, NodeId)>, nodes: &[Node]) -> Option<Finding> {
    held.retain(|(_, holder)| nodes.iter().all(|node| node.id != *holder));
    let (first, holder) = held.first()?;
    let (what, list, delete) = match first.rsplit_once('/')? {
        (dir, _) if dir.starts_with('/') => ("directories on NFS", format!("ls {dir}"), "rm -r DIRECTORY"),
        (pool, _) => ("images on Ceph", format!("rbd ls {pool}"), "rbd snap purge IMAGE && rbd rm IMAGE"),
    };
    Some(Finding::warning(
        Check::Pools,
        format!("{} {what} are named for nodes that this cluster does not have, such as {first}", held.len()),
        "they are of a removed node or of another cluster, and waifud keeps them",
        format!("list them: {list} | grep _{holder}_; delete one that you do not need: {delete}"),
    ))
}

/// One host alone can prove nothing, and needs no proof.
fn judge_proof(pool: &PoolStatus, nodes: &[Node]) -> Option<Finding> {
    let name = &pool.settings.name;
    let hosts = nodes.iter().filter(|node| node.pools.contains_key(name)).count();
    (pool.is_unproven && hosts > 1).then(|| {
        let remedy = "switch locking on at the server; the hosts try again by themselves";
        Finding::warning(Check::Pools, unproven(name), "its VMs cannot fail over by themselves", remedy)
    })
}

/// A name can stand for different pools on different nodes, which then share nothing.
fn judge_namesakes(me: NodeId, nodes: &[Node]) -> Option<Finding> {
    let own = &nodes.iter().find(|node| node.id == me)?.pools;
    let mut pairs = nodes.iter().flat_map(|node| own.keys().map(move |pool| (node, pool)));
    let (other, pool) = pairs.find(|(node, pool)| {
        is_shareable(own, pool) && is_shareable(&node.pools, pool) && !is_shared([own, &node.pools], pool)
    })?;
    Some(Finding::warning(
        Check::Pools,
        format!("pool {pool} is another one than the one that {} calls so", other.name),
        "VMs cannot fail over between the two nodes",
        "compare which servers they reach, their /etc/ceph/ceph.conf, and any [[pool]] of that name in their waifud.toml",
    ))
}

fn judge_upkeep(vm: &VmName, Problem { cause, is_merge }: Problem, is_at_limit: bool) -> Finding {
    let seen = format!("VM {vm}: {cause}");
    if !is_merge {
        let means = "a scheduled snapshot or a move fails, and is retried every minute";
        return Finding::warning(Check::Pools, seen, means, format!("waifuctl snapshot list {vm}"));
    }
    let remedy = format!(
        "remove the cause; if only the running guest is in the way: waifuctl stop {vm}, and start it when this is gone"
    );
    if is_at_limit {
        return Finding::wrong(Check::Pools, seen, "its snapshots and backups fail until files are merged", remedy);
    }
    let means = format!(
        "deleted snapshots keep their files; when a disk has {CHAIN_MAX}, its snapshots and backups fail. The merge is retried \
         every minute"
    );
    Finding::warning(Check::Pools, seen, means, remedy)
}

#[async_trait]
impl Probe for PoolMonitor {
    fn check(&self) -> Check {
        Check::Pools
    }

    async fn findings(&self) -> Vec<Finding> {
        let hanging = self.jobs.pools.hanging();
        let mut statuses = self.statuses.borrow().clone();
        statuses.retain(|pool| hanging.iter().all(|other| other.settings.name != pool.settings.name));
        let mut findings: Vec<_> = hanging.iter().chain(&statuses).map(judge).collect();
        findings.extend(self.follower.findings());
        findings.extend(self.foreign.lock().first().map(|dataset| {
            let seen = format!("another program has created {dataset} on a disk that is deleted now");
            Finding::warning(
                Check::Pools,
                seen,
                "its space is not freed",
                format!(
                    "if you do not need it: {} {dataset}",
                    if dataset.contains("/waifud-trash_") { "rbd snap rm" } else { "zfs destroy" }
                ),
            )
        }));
        let me = self.me;
        match self.consensus.read(move |view| Ok((view.vms_on(me)?, view.nodes()?))).await {
            Ok((vms, nodes)) => {
                findings.extend(judge_leftovers(self.jobs.pools.holders(), &nodes));
                findings.extend(statuses.iter().filter_map(|pool| judge_proof(pool, &nodes)));
                findings.extend(judge_namesakes(me, &nodes));
                findings.extend(vms.iter().filter_map(|vm| {
                    let Diagnosis { seen, remedy } = self.jobs.danger(vm.id)?;
                    Some(Finding::wrong(Check::Pools, format!("VM {}: {seen}", vm.name), "it may lose data", remedy))
                }));
                for (vm, problem) in vms.iter().filter_map(|vm| Some((vm, self.jobs.problem_of(vm)?))) {
                    let is_at_limit = hanging.is_empty()
                        && self.jobs.pools.longest_chain(vm.id).await.is_ok_and(|files| files >= CHAIN_MAX);
                    findings.push(judge_upkeep(&vm.name, problem, is_at_limit));
                }
            }
            Err(error) => findings.push(Finding::unknown(Check::Pools, chain(&error))),
        }
        findings
    }
}

/// A probe of its own, because it waits for Ceph.
#[derive(Debug)]
pub(crate) struct FenceProbe {
    pub(crate) jobs: Arc<Jobs>,
    /// What the last attempt has found. One that takes too long for the doctor counts the next time.
    pub(crate) missing: Arc<Mutex<Option<MissingRight>>>,
}

#[async_trait]
impl Probe for FenceProbe {
    fn check(&self) -> Check {
        Check::Fence
    }

    async fn findings(&self) -> Vec<Finding> {
        let pools = self.jobs.pools.clone();
        let missing = self.missing.clone();
        let attempt = tokio::spawn(async move {
            let found = pools.missing_right(|_| true, FenceRights::All).await;
            *missing.lock() = found;
        });
        let _late = tokio::time::timeout(WITHIN * 9 / 10, attempt).await;
        let missing = self.missing.lock().clone();
        let means = "a VM on Ceph may not start after a failover or a crash";
        Vec::from_iter(missing.map(|MissingRight { seen, remedy }| Finding::wrong(Check::Fence, seen, means, remedy)))
    }
}
