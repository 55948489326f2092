//! Finds out what a move would send, and what only the two nodes know against it. Changes nothing.

use super::{
    Migrator, MoveError,
    judge::Guest,
    link::{self, Request, Verdict},
    outgoing::sizes_of,
};
use crate::jobs::{JobError, Result};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use waifud_api::migration::Obstacle;
use waifud_common::causes::chain;
use waifud_control::ports::{Judgement, Survey};
use waifud_hypervisor::{HostFacts, libvirt::probe_xml};
use waifud_model::{
    failover::{is_shareable, is_shared},
    migration::{Migration, Mode},
    name::{PoolName, SnapshotName},
    node::Node,
    size::ByteSize,
    storage::{DiskSet, PoolKind, PoolRecord},
    vm::Vm,
};
use waifud_storage::volumes::{Disks, Payload, Route, SnapshotKind, VolumeError, Volumes as _};

/// Enough to fill a connection's window twice.
const PROBE: usize = 8 << 20;

const ANSWERS_WITHIN: Duration = Duration::from_secs(40);

/// How long the plan of a move waits for disks that are not made yet.
const MADE_WITHIN: Duration = Duration::from_secs(10);

/// What goes where.
#[derive(Debug)]
pub(crate) struct Load {
    pub(crate) payload: Payload,
    pub(crate) route: Route,
    pub(crate) leaves_snapshots: bool,
    /// The snapshots that stay behind in any case, because they lack a disk.
    pub(crate) incomplete: Vec<SnapshotName>,
    /// About how many bytes each pool of the target gets.
    pub(crate) needed: BTreeMap<PoolName, ByteSize>,
    /// The source and the target.
    pub(super) nodes: [Node; 2],
}

impl Load {
    pub(crate) fn bytes(&self) -> ByteSize {
        self.needed.values().copied().sum()
    }

    /// Why the disks cannot take this route, and the remedy.
    pub(crate) fn obstacle(&self, vm: &Vm, migration: &Migration) -> Option<Obstacle> {
        let name = &vm.name;
        let to = &migration.to_name;
        let Route { pools, shared, .. } = &self.route;
        let [here, there] = self.nodes.each_ref().map(|node| &node.pools);
        // An undone move could not tell its copies from the VM's own images there.
        let is_mixed =
            |(from, to): &(&PoolName, &PoolName)| from != to && pools.contains_key(*to) && is_shared([here, there], to);
        if let Some((from, pool)) = pools.iter().find(is_mixed) {
            let remedy = "move it without --pool; waifuctl disk move changes the pool of a disk".to_owned();
            return Some(Obstacle {
                why: format!("it has something in pool {pool} already, so what is in {from} cannot go there in a move"),
                remedy,
            });
        }
        if let Some(pool) = shared.first()
            && self.leaves_snapshots
        {
            let remedy = "move it without --pool and --without-snapshots, to a node with the same pools".to_owned();
            return Some(Obstacle {
                why: format!("its snapshots cannot stay behind, because {to} shares pool {pool}"),
                remedy,
            });
        }
        (self.leaves_snapshots && !migration.without_snapshots).then(|| {
            let uses_shared = pools.iter().any(|(from, to)| is_shareable(here, from) || is_shareable(there, to));
            let between = if uses_shared { "to or from a pool on Ceph or NFS" } else { "between a directory and ZFS" };
            let remedy = format!(
                "choose a pool of the same kind with --pool, or leave them behind: waifuctl migrate {name} --to {to} --without-snapshots"
            );
            Obstacle { why: format!("its snapshots cannot move {between}"), remedy }
        })
    }
}

impl Migrator {
    /// [`Self::survey`], which waits for the disks of a new VM. It does not wait for disks that were lost.
    pub async fn survey_when_ready(
        &self,
        vm: &Vm,
        migration: &Migration,
        measure: bool,
        earlier: &BTreeMap<PoolName, ByteSize>,
    ) -> Result<Survey> {
        let until = Instant::now() + MADE_WITHIN;
        while Instant::now() < until {
            let survey = self.survey(vm, migration, measure, earlier).await;
            let lacks_disk = matches!(survey, Err(JobError::Volume(VolumeError::NoDisk(_))));
            if !lacks_disk || self.jobs.pools.missing(vm.id).await? != Disks::default() {
                return survey;
            }
            sleep(MADE_WITHIN / 50).await;
        }
        Err(JobError::NotReady)
    }

    pub(crate) async fn load(&self, vm: &Vm, migration: &Migration) -> Result<Load> {
        let payload = self.jobs.pools.payload(vm.id, &DiskSet::of(vm)).await?;
        let me = self.me;
        let to = migration.to;
        let image = vm.spec.image.clone();
        let read = self.jobs.consensus.read(move |view| {
            Ok((view.node(me)?.zip(view.node(to)?), view.template_version(&image.template, image.version)?))
        });
        let (nodes, image) = read.await?;
        let (source, target) = nodes.ok_or(MoveError::NodeRemoved)?;
        let pools: BTreeMap<_, _> = payload.kinds.keys().map(|pool| (pool.clone(), migration.pool_for(pool))).collect();
        let is_common =
            |(from, to): &(&PoolName, &PoolName)| from == to && is_shared([&source.pools, &target.pools], to);
        let shared: BTreeSet<_> = pools.iter().filter(is_common).map(|(pool, _)| pool.clone()).collect();
        // A pool that the target lacks is another obstacle.
        let keeps_kind = |(pool, kind): (_, &Option<PoolKind>)| {
            let is_alike = |there: &PoolRecord| Some(there.kind) == *kind && !there.kind.is_shareable();
            shared.contains(pool) || (kind.is_some() && target.pools.get(&pools[pool]).is_none_or(is_alike))
        };
        let is_whole = payload.kinds.iter().all(keeps_kind) && !(migration.without_snapshots && payload.snapshots > 0);
        // Only a directory's files stand on the target's own copy of the image.
        let root = &vm.spec.hardware.pool;
        let image = image.filter(|image| {
            image.least_disk() > ByteSize::ZERO && !(is_whole && payload.kinds.get(root) == Some(&Some(PoolKind::Dir)))
        });
        let snapshots = if is_whole { payload.snapshot_bytes.iter() } else { Default::default() };
        let mut needed = BTreeMap::<_, ByteSize>::new();
        for (pool, bytes) in
            payload.disk_bytes.iter().chain(snapshots).chain(image.as_ref().map(|image| (root, &image.size)))
        {
            let sum = needed.entry(migration.pool_for(pool)).or_default();
            *sum = *sum + *bytes;
        }
        needed.retain(|pool, _| !shared.contains(pool));
        if vm.has_replica_on(to) && payload.has_points {
            needed.values_mut().for_each(|bytes| *bytes = ByteSize::ZERO);
        }
        let leaves_snapshots = !is_whole && payload.snapshots > 0;
        let mut all = self.jobs.pools.snapshots(vm.id).await?;
        all.retain(|snapshot| {
            snapshot.incomplete && matches!(snapshot.kind, SnapshotKind::Manual | SnapshotKind::LostWrites)
        });
        Ok(Load {
            payload,
            incomplete: all.into_iter().map(|snapshot| snapshot.name).collect(),
            route: Route { pools, is_whole, point: None, shared },
            leaves_snapshots,
            needed,
            nodes: [source, target],
        })
    }

    /// With `measure`, it also sends a few MiB to find the speed. The target gets the `earlier` bytes of other VMs first.
    async fn survey(
        &self,
        vm: &Vm,
        migration: &Migration,
        measure: bool,
        earlier: &BTreeMap<PoolName, ByteSize>,
    ) -> Result<Survey> {
        let load = self.load(vm, migration).await?;
        let domain = self.jobs.hypervisor.find(vm.id).await?;
        let is_on = domain.as_ref().is_some_and(|domain| domain.state.is_active());
        let started_with = domain.and_then(|domain| domain.live?.extras.fixed.remove("devices"));
        let snapshots = u32::try_from(load.payload.snapshots).unwrap_or(u32::MAX);
        let mut survey = Survey {
            is_on,
            bytes: load.bytes(),
            needed: load.needed.clone(),
            incomplete: load.incomplete.clone(),
            snapshots,
            leaves_snapshots: load.leaves_snapshots,
            has_shared: !load.route.shared.is_empty(),
            ..Survey::default()
        };
        let name = &vm.name;
        let to = &migration.to_name;
        survey.obstacles.extend(load.obstacle(vm, migration));
        if let Err(error) = sizes_of(load.payload.images.iter()).await {
            survey.obstacles.push(Obstacle {
                why: format!("an image below its disks is missing: {}", chain(&error)),
                remedy: "waifuctl doctor".to_owned(),
            });
        }
        let with_earlier = |(pool, bytes): (&PoolName, &ByteSize)| {
            (pool.clone(), *bytes + earlier.get(pool).copied().unwrap_or_default())
        };
        let needed = load.needed.iter().map(with_earlier).collect();
        let ask = async {
            let link = self.links.connect(migration.to).await.map_err(VolumeError::Link)?;
            let request = if load.is_return(vm, migration) { Request::SurveyReturn } else { Request::Survey };
            let verdict: Verdict = link::open(&*link).await?.ask(&request(vm.id, needed)).await?;
            if measure {
                let mut wire = link::open(&*link).await?;
                let bytes = vec![1; PROBE];
                let began = Instant::now();
                wire.send(&Request::Probe).await?;
                wire.send_bytes(&bytes).await?;
                wire.reply::<()>().await?;
                survey.per_second = Some(ByteSize::bytes((PROBE as f64 / began.elapsed().as_secs_f64()) as u64));
            }
            Ok::<_, JobError>(verdict)
        };
        let (here, answer) = tokio::join!(self.jobs.hypervisor.host_facts(vm.id), timeout(ANSWERS_WITHIN, ask));
        let here = here?;
        match answer.map_err(|error| chain(&error)).and_then(|answer| answer.map_err(|error| chain(&error))) {
            Ok(Verdict { host, problems, erases, has }) => {
                survey.bytes = survey.bytes.saturating_sub(has);
                survey.erases = erases;
                let remedy = format!("choose another node, or another pool: waifuctl migrate {name} --pool POOL");
                survey.obstacles.extend(
                    problems.into_iter().map(|why| Obstacle { why: format!("{to} {why}"), remedy: remedy.clone() }),
                );
                if let Some(guest) = &here.guest
                    && migration.mode == Mode::Live
                {
                    survey.judgement = Some(match probe_xml(&guest.to_string()) {
                        Ok(xml) => self.ask_judgement(migration.to, Guest::Running(xml)).await,
                        Err(why) => Judgement::Unanswered(why.to_string()),
                    });
                }
                survey.live_obstacles = live_obstacles(vm, &load.nodes, [&here, &host], survey.judgement.as_ref());
                let devices = Some(vm.spec.hardware.devices.to_string()).filter(|names| !names.is_empty());
                survey.live_obstacles.extend(devices.or(started_with).map(|names| {
                    let why =
                        format!("the guest has devices of {} ({names}), which cannot follow it", load.nodes[0].name);
                    let remedy = format!(
                        "take them away with waifuctl set {name} --device '', and reboot it if that is pending"
                    );
                    Obstacle { why, remedy }
                }));
            }
            Err(why) => survey.obstacles.push(Obstacle {
                why: format!("{to} could not be asked: {why}"),
                remedy: "waifuctl doctor".to_owned(),
            }),
        }
        Ok(survey)
    }
}

/// Why a running guest cannot go from the first host to the second, each with a remedy other than a restart.
fn live_obstacles(
    vm: &Vm,
    nodes: &[Node; 2],
    [here, there]: [&HostFacts; 2],
    judgement: Option<&Judgement>,
) -> Vec<Obstacle> {
    let [source, Node { name: to, .. }] = nodes;
    let of_guest = |path| here.guest.as_ref().and_then(|guest| guest.get(path));
    let kvm = of_guest("@type") == Some("kvm");
    let other_node = || "choose another node".to_owned();
    let mut found = Vec::new();
    if here.uuid == there.uuid {
        let remedy = format!(
            "on {to}, put a new one from uuidgen into /etc/libvirt/libvirtd.conf as host_uuid, and restart libvirtd"
        );
        found.push(Obstacle {
            why: format!("{to} has the same host UUID as {}, as cloned machines do", source.name),
            remedy,
        });
    }
    found.extend(
        (kvm && here.cpu_vendor != there.cpu_vendor)
            .then(|| Obstacle { why: format!("{to} has a CPU of another vendor"), remedy: other_node() }),
    );
    match judgement {
        Some(Judgement::Refused(why)) => {
            found.push(Obstacle { why: format!("{to} cannot take the running guest: {why}"), remedy: other_node() })
        }
        // libvirt does not list the features of a guest that has all of its host's, as on Arm and in the emulator.
        Some(Judgement::Starts) if of_guest("cpu@mode") == Some("custom") => {}
        _ => found.extend(guessed_obstacles(vm, kvm, &nodes[1], [here, there])),
    }
    found
}

/// What the descriptions of the two hosts suggest. Versions of libvirt name the same CPU differently, so this refuses too much.
fn guessed_obstacles(vm: &Vm, kvm: bool, target: &Node, [here, there]: [&HostFacts; 2]) -> Vec<Obstacle> {
    let name = &vm.name;
    let to = &target.name;
    let hardware = &vm.spec.hardware;
    let has_host_cpu =
        hardware.cpu_model.named().is_none() || (hardware.nested && hardware.cpu_model.baseline().is_some());
    let baseline = format!("waifuctl set {name} --cpu-model x86-64-v2, and reboot it");
    let (major, minor) = there.qemu;
    let machine = here.guest_machine.as_ref().filter(|machine| !there.machines.contains(*machine));
    let has_cpu = here.cpu.0 == there.cpu.0 && here.cpu.1.is_subset(&there.cpu.1);
    let all = [
        (kvm && !target.capacity.kvm)
            .then(|| Obstacle { why: format!("{to} has no KVM"), remedy: "choose another node".to_owned() }),
        (kvm && has_host_cpu && !has_cpu).then(|| Obstacle {
            why: format!("the guest has its host's CPU model, and {to} has another one"),
            remedy: baseline.clone(),
        }),
        (has_host_cpu && there.qemu < here.qemu).then(|| Obstacle {
            why: format!("the guest has its host's CPU model, and {to} has the older QEMU {major}.{minor}"),
            remedy: format!("upgrade QEMU on {to}; or {baseline}"),
        }),
        machine.map(|machine| Obstacle {
            why: format!("QEMU {major}.{minor} on {to} lacks the guest's machine type {machine}"),
            remedy: format!("upgrade QEMU on {to}"),
        }),
    ];
    all.into_iter().flatten().collect()
}
