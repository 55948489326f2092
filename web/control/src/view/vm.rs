//! VMs: the desired state from the replica, merged with what the owner last reported.

use crate::{
    failover::replica::silenced,
    ports::{NodeSeen, Observed},
};
use std::collections::BTreeMap;
use waifud_api::{
    app::{AppHealth, AppState},
    migration::Migration as WireMigration,
    replica::{Protection, Replica as WireReplica},
    safety::Origins,
    user_data::UserDataInfo,
    vm::{Hardware as WireHardware, Silent, TemplateRef, Vm as WireVm, VmStatus},
};
use waifud_consensus::state::{DocumentBrief, ReadError, View, VmBrief};
use waifud_model::{
    hardware::Hardware,
    ids::NodeId,
    lease::Lease,
    migration::{Migration, MigrationPhase, Mode, Moves},
    name::NodeName,
    observed::VmState,
    replica::Replica,
    safety::{self, Origin, ReplicaOrigin},
    vm::{Desired, ImageRef, Phase, Vm},
    vm_value,
};

pub fn node_names(view: &View<'_>) -> Result<BTreeMap<NodeId, NodeName>, ReadError> {
    Ok(view.nodes()?.into_iter().map(|node| (node.id, node.name)).collect())
}

/// The VM as the API shows it.
pub fn merge(vm: &Vm, node: NodeName, observed: &Observed) -> WireVm {
    let cloud_init = &vm.spec.cloud_init;
    let documents =
        [&cloud_init.user_data, &cloud_init.network_config].map(|document| document.as_ref().map(Into::into));
    merge_with(vm, documents, node, observed)
}

/// The same as [`merge`], from the reduced record that lists read.
pub fn merge_brief(brief: &VmBrief, node: NodeName, observed: &Observed) -> WireVm {
    let info = |DocumentBrief { digest, size }| UserDataInfo { digest, size, keyed: false };
    let documents = [brief.user_data, brief.network_config].map(|document| document.map(info));
    merge_with(&brief.vm, documents, node, observed)
}

fn merge_with(
    vm: &Vm,
    [user_data, network_config]: [Option<UserDataInfo>; 2],
    node: NodeName,
    observed: &Observed,
) -> WireVm {
    let spec = &vm.spec;
    vm_value! {
        WireVm {
            id: vm.id,
            name: vm.name.clone(),
            node,
            status: status(vm, observed),
            desired: vm.desired,
            phase: vm.phase,
            cpus: spec.cpus,
            memory: spec.memory,
            disk: spec.disk,
            template: image(&spec.image),
            ip: vm.ip,
            mac: vm.mac,
            bridge_macs: vm.bridge_macs(),
            labels: spec.labels.clone(),
            hardware: hardware(&spec.hardware),
            ssh_keys: spec.cloud_init.ssh_keys.clone(),
            user_data,
            network_config,
            datasource: spec.cloud_init.datasource,
            imds: spec.cloud_init.imds,
            instance_id: vm.instance_id(),
            guest_id: Some(vm.guest_id()),
            generation: vm.generation,
            created_at: vm.created_at.into(),
            expires_at: vm.expiry.map(|expiry| expiry.at.into()),
            expiry_waits: vm.expiry.is_some_and(|expiry| expiry.waits(observed.newest_history().or(expiry.history))),
        } copied general from spec
    }
}

fn image(image: &ImageRef) -> TemplateRef {
    TemplateRef { name: image.template.clone(), version: image.version }
}

pub fn hardware(hardware: &Hardware) -> WireHardware {
    let names_pools = !hardware.pool.is_default() || !hardware.disk_pools.is_empty();
    let pooled = if names_pools { hardware.disks.iter() } else { [].iter() };
    vm_value! {
        WireHardware {
            memory_max: hardware.memory_max,
            disks: hardware.disks.iter().map(|disk| (disk.name.clone(), disk.size)).collect(),
            disk_pools: pooled.map(|disk| (disk.name.clone(), hardware.pool_of(&disk.name).clone())).collect(),
            cd: hardware.cd.as_ref().map(image),
            drivers_cd: hardware.drivers_cd.as_ref().map(image),
            bridges: hardware.bridges.clone(),
            default_user: hardware.inherited.user.as_ref().map(ToString::to_string),
            imported_from: hardware.imported.as_ref().map(|imported| imported.domain.clone()),
        } copied hardware from hardware
    }
}

fn migration(vm: &Vm, current: &Migration, state: Option<VmState>) -> WireMigration {
    let has_left = current.mode == Mode::Live && vm.desired == Desired::Running && state == Some(VmState::Paused);
    let phase = if has_left && current.phase == MigrationPhase::Copying {
        "switching".to_owned()
    } else {
        current.phase.to_string()
    };
    WireMigration {
        id: current.id,
        to: current.to_name.clone(),
        mode: current.mode.to_string(),
        phase,
        done: None,
        total: None,
    }
}

/// The replica of a VM, from what its node last reported.
pub fn replica(vm: &Vm, observed: &Observed) -> Option<WireReplica> {
    let replica = vm.moves.replica.as_ref()?;
    let at = observed.seen(replica.node).and_then(|seen| seen.replicas.get(&vm.id)).copied();
    let stale_at = at.map(|at| at.plus(replica.stale_after()).into());
    let at = at.map(Into::into);
    let next_node = vm.moves.next_replica.as_ref().map(|next| next.name.clone());
    Some(WireReplica { node: replica.name.clone(), every: replica.every, at, stale_at, problem: None, next_node })
}

pub(crate) fn protection(vm: &Vm, observed: &Observed) -> Option<Protection> {
    let Moves { replica, lease, .. } = &vm.moves;
    if vm.spec.failover.is_manual() || (replica.is_none() && lease.is_none()) {
        return None;
    }
    let is_silenced = observed.alive(vm.node).is_some_and(|owner| owner.silenced.contains(&vm.id));
    let ended = lease.as_ref().map_or(Some("it has no lease yet"), Lease::why_ended).map(str::to_owned);
    // Without a quorum, the record goes on showing a lease.
    let silent = replica.as_ref().filter(|replica| ended.is_none() && observed.alive(replica.node).is_none());
    let since = match silent {
        Some(replica) => observed.seen(replica.node).map(|seen| seen.since),
        None => lease.as_ref().map(|lease| lease.since).filter(|_| ended.is_some() || !is_silenced),
    };
    let lacking =
        ended.or(silent.map(Replica::does_not_answer)).or(is_silenced.then(|| "its lease has run out".to_owned()));
    Some(Protection {
        protected: lacking.is_none(),
        since: since.map(Into::into),
        why: lacking,
        max_loss: replica.as_ref().map(|replica| vm.max_loss(replica).as_secs()),
        silenced: is_silenced.then(|| silenced(vm)).map(|found| format!("{}; {}", found.seen, found.remedy)),
    })
}

fn origins(vm: &Vm) -> Option<Origins> {
    let safety::Origins { replica, failover, max_loss, .. } = vm.spec.origins;
    let of_replica = match replica {
        ReplicaOrigin::Off => Origin::Off,
        _ if replica.is_rule() => Origin::Rule,
        _ => Origin::Own,
    };
    let all = [(Origins::REPLICA, of_replica), (Origins::FAILOVER, failover), (Origins::MAX_LOSS, max_loss)];
    let with =
        |wanted| all.iter().filter(|(_, origin)| *origin == wanted).map(|(name, _)| (*name).to_owned()).collect();
    let found = Origins {
        by_rule: with(Origin::Rule),
        off: with(Origin::Off),
        awaited_replica: vm.own_safety().replica.flatten().filter(|_| vm.moves.replica.is_none()),
        replica_ends_at: match replica {
            ReplicaOrigin::Ended(since) if !vm.spec.protected => Some(since.plus(safety::KEPT_FOR).into()),
            _ => None,
        },
        unmet: vm.moves.unmet.clone(),
    };
    (found != Origins::default()).then_some(found)
}

pub fn status(vm: &Vm, observed: &Observed) -> VmStatus {
    VmStatus {
        replica: replica(vm, observed),
        protection: protection(vm, observed),
        origins: origins(vm),
        ..owners_status(vm, observed.seen(vm.node))
    }
}

/// True if the VM should run or be paused, and is neither. Nothing is claimed about a VM whose state is unknown.
pub fn is_down(vm: &Vm, state: VmState) -> bool {
    let wanted = vm.phase == Phase::Live && vm.desired != Desired::Stopped;
    wanted && state != VmState::of(vm.desired) && state != VmState::Unknown
}

fn app_health(vm: &Vm, owner: Option<&NodeSeen>) -> AppHealth {
    let mut health = owner.and_then(|owner| owner.apps.get(&vm.id)).cloned().unwrap_or_default();
    if vm.open_update().is_some() {
        health.state = AppState::Updating;
    }
    health.problems.extend(vm.failed_update().map(|_| "its last update has failed".to_owned()));
    health
}

/// The observed state of a VM, from what its owner last reported.
fn owners_status(vm: &Vm, owner: Option<&NodeSeen>) -> VmStatus {
    let report = owner.and_then(|owner| owner.vms.get(&vm.id));
    let silent = match owner {
        Some(owner) if owner.alive => None,
        heard => Some(Silent { since: heard.map(|owner| owner.since.into()) }),
    };
    let runs = silent.is_none() && report.is_some_and(|report| report.state == VmState::Running);
    let of_running = if runs { owner } else { None };
    let usage = of_running.and_then(|owner| owner.usage.get(&vm.id)).copied().unwrap_or_default();
    VmStatus {
        state: report.map_or(VmState::Pending, |report| report.state),
        since: report.map(|report| report.since.into()),
        pending: report.is_none_or(|report| report.generation < vm.generation),
        waits: report.map(|report| report.waits.iter().collect()).unwrap_or_default(),
        changes: Vec::new(),
        fetching: None,
        boot_warning: None,
        deletion_is_final: None,
        doing: None,
        held: None,
        ahead: None,
        migration: vm.moves.current.as_deref().map(|current| migration(vm, current, report.map(|report| report.state))),
        home: vm.moves.home.as_ref().map(|home| home.name.clone()),
        stays: vm.moves.stays.as_ref().map(|stay| stay.why.clone()),
        replica: None,
        protection: None,
        origins: None,
        restarts: 0,
        agent: None,
        app: vm.spec.hardware.is_app.then(|| app_health(vm, of_running)),
        cpu_percent: usage.cpu,
        memory_used: usage.memory,
        met: report.map(|report| report.seen_by.iter().collect()).unwrap_or_default(),
        ipv6: of_running.and_then(|owner| owner.ipv6_of(vm.id)),
        lan_addresses: of_running.and_then(|owner| owner.lan.get(&vm.id)).cloned().unwrap_or_default(),
        unseen: runs && report.is_some_and(|report| report.unseen),
        // A report about an older generation may be from before the VM was recreated.
        cloud_init_done: report.is_some_and(|report| report.cloud_init_done && report.generation >= vm.generation),
        silent,
        last_error: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;
    use waifud_model::{
        command::CreateVm,
        digest::Blake3,
        ids::{Generation, VmId},
        name::TemplateName,
        observed::{VmObservation, VmUsage},
        size::ByteSize,
        time::Timestamp,
        vm::{Desired, VmSpec},
    };

    fn record() -> Vm {
        let image = ImageRef { template: TemplateName::new("tiny").unwrap(), version: Blake3::of(b"tiny") };
        let create = CreateVm {
            id: VmId::from_random([1; 16]),
            name: "web-1".parse().unwrap(),
            node: NodeId::from_random(1),
            spec: VmSpec::new(1, ByteSize::mib(512), ByteSize::gib(10), image),
            desired: Desired::Running,
            past: None,
            beside_at_most: None,
            forwards: Vec::new(),
            expiry: None,
            address: None,
        };
        Vm { generation: Generation(2), ..create.record(Ipv4Addr::new(10, 77, 1, 2), Timestamp(0)) }
    }

    fn owner(alive: bool, seen: Option<(VmState, u64)>) -> NodeSeen {
        let reports = seen.map(|(state, generation)| {
            let report = VmObservation::new(state, Generation(generation), Timestamp(5));
            (record().id, report)
        });
        NodeSeen {
            alive,
            since: Timestamp(9),
            vms: reports.into_iter().collect(),
            replicas: BTreeMap::new(),
            usage: [(record().id, VmUsage { cpu: Some(12), memory: Some(ByteSize::mib(300)) })].into(),
            ..NodeSeen::default()
        }
    }

    #[test]
    fn status_is_the_owners_last_report() {
        let status = |owner: Option<&NodeSeen>| owners_status(&record(), owner);
        let fresh = status(Some(&owner(true, Some((VmState::Running, 2)))));
        assert_eq!((fresh.state, fresh.pending, &fresh.silent), (VmState::Running, false, &None));
        let used = |status: &VmStatus| (status.cpu_percent, status.memory_used);
        assert_eq!(used(&fresh), (Some(12), Some(ByteSize::mib(300))));

        let behind = status(Some(&owner(true, Some((VmState::Stopped, 1)))));
        assert_eq!((behind.state, behind.pending), (VmState::Stopped, true));
        assert_eq!(used(&behind), (None, None), "usage was measured before the VM stopped");

        for (generation, known) in [(1, false), (2, true)] {
            let mut owner = owner(true, Some((VmState::Running, generation)));
            owner.vms.values_mut().for_each(|report| report.cloud_init_done = true);
            assert_eq!(
                status(Some(&owner)).cloud_init_done,
                known,
                "an older generation may be from before the VM was recreated"
            );
        }

        let silent = status(Some(&owner(false, Some((VmState::Running, 2)))));
        assert_eq!(
            (silent.state, silent.silent.clone()),
            (VmState::Running, Some(Silent { since: Some(Timestamp(9).into()) }))
        );
        assert_eq!(used(&silent), (None, None), "the current usage is unknown");

        let unheard = status(None);
        assert_eq!(
            (unheard.state, unheard.pending, unheard.silent),
            (VmState::Pending, true, Some(Silent { since: None }))
        );
    }
}
