//! Finds a node for a VM from a backup. If no node can take it as it was, it gives up what ties it to its old node.

use crate::{
    app::App,
    ops::{place, replica, vm_change::owner_name},
    problem::Failure,
};
use waifud_control::{
    error::ControlError,
    placement::{
        candidates::{self, Need},
        planned::Planned,
    },
    ports::draw,
};
use waifud_model::{
    failover::{FailoverPolicy, NODES_MIN},
    hardware::CardMacs,
    ids::{TaskId, VmId},
    level,
    limits::TokenLimits,
    name::{DeviceName, NodeName, PoolName},
    node::Arch,
    placement::{Decision, Request},
    replica::Replica,
    scope::Scope,
    size::ByteSize,
    storage::ZFS_BLOCK,
    vm::{Vm, VmSpec},
};

/// Where a VM may go.
#[derive(Debug, Clone)]
pub(super) struct Wishes {
    pub(super) arch: Arch,
    pub(super) starts: bool,
    pub(super) node: Option<NodeName>,
    /// The node that it gets if it fits there unchanged.
    pub(super) preferred: Option<NodeName>,
    pub(super) replaces: Option<VmId>,
    /// The pool that all disks must get.
    pub(super) pool: Option<PoolName>,
    pub(super) planned: Planned,
}

/// Something that a VM can give up, and the note for the user.
type Concession = (fn(&mut VmSpec), &'static str);

const POOLS: Concession = (
    |spec| set_pool(spec, &PoolName::default()),
    "its disks are in the default pool, because no node could take them in their own",
);
const PLATFORM: Concession = (
    |spec| spec.hardware.take_any_platform(),
    "it gets the CPU model and the machine type of its node, because no node could give it its own",
);
const BRIDGES: Concession = (
    |spec| {
        spec.hardware.bridges.clear();
        spec.hardware.inherited.bridges.clear();
        spec.hardware.macs = CardMacs::default();
        spec.hardware.vlans = Default::default();
    },
    "it has no network cards on bridges, because no node could give it those; add them with waifuctl set --bridge",
);
const DEVICES: Concession = (
    |spec| spec.hardware.devices = Default::default(),
    "it has no devices, because no node had its own free; add them with waifuctl set --device",
);

/// Takes away what leads past the firewall.
pub(super) fn disconnect(spec: &mut VmSpec) {
    for (give_up, _) in [BRIDGES, DEVICES] {
        give_up(spec);
    }
}

/// Takes away what a token with a scope cannot give to a VM, unless the `replaced` one has it. Returns notes on that.
pub(super) fn to_token(
    spec: &mut VmSpec,
    replaced: Option<&VmSpec>,
    scope: &Scope,
    limits: &TokenLimits,
) -> Vec<String> {
    let had = replaced.map(|old| old.hardware.clone()).unwrap_or_default();
    let mut lost = Vec::new();
    let is_confined = replaced.is_none() && !limits.outside.is_all() && !spec.hardware.bridges.is_empty();
    if is_confined || limits.forbidden_card(&had, &spec.hardware).is_some() {
        BRIDGES.0(spec);
        lost.push("its cards in the LAN".to_owned());
    }
    if spec.hardware.macs.chosen().any(|mac| had.macs.chosen().all(|old| old != mac)) {
        spec.hardware.macs = CardMacs::default();
        lost.push("its chosen MAC addresses".to_owned());
    }
    let is_allowed = |name: &DeviceName| had.devices.contains(name) || limits.devices.contains(name);
    let (kept, refused): (Vec<_>, Vec<_>) = spec.hardware.devices.iter().cloned().partition(is_allowed);
    spec.hardware.devices = kept.into_iter().collect();
    lost.extend(refused.iter().map(|name| format!("the device {name}")));
    let mut notes = Vec::new();
    match replaced {
        Some(old) => spec.also_reaches.clone_from(&old.also_reaches),
        None => {
            if !spec.further_addresses.is_empty() || spec.hardware.any_mac {
                (spec.further_addresses, spec.hardware.any_mac) = Default::default();
                lost.push("its further addresses".to_owned());
            }
            // It may name VMs that the caller cannot see.
            spec.start_after = Default::default();
            if limits.confine_copy(scope, spec) {
                notes.push(format!("like every new VM of this token, it has --outside {}", spec.outside));
            }
        }
    }
    notes.extend((!lost.is_empty()).then(|| format!("it lacks what the token cannot give: {}", lost.join(", "))));
    notes
}

/// The possible replicas of a restored VM whose predecessor has one, the best first. Placement chooses only living nodes. The
/// last two may be silent, and get their copy when they are back, as after a failover.
pub(super) async fn replicas(app: &App, old: &Vm, new: &Vm, planned: &Planned) -> Result<Vec<Replica>, Failure> {
    let is_possible = app.consensus.check_level(level::FIFTH).is_ok() && !app.backups.is_drill();
    let Some(had) = old.moves.replica.as_ref().filter(|_| is_possible) else { return Ok(Vec::new()) };
    let mut nodes = Vec::new();
    for wish in [Some(had.name.clone()), None] {
        nodes.extend(replica::choose(app, new, wish, planned).await.ok());
    }
    nodes.extend([(had.node, had.name.clone()), (old.node, owner_name(app, old).await?)]);
    let id = TaskId::from_random(u64::from_be_bytes(draw(app.random.as_ref())));
    Ok(nodes.into_iter().map(|(node, name)| Replica { id, node, name, every: had.every, comparisons: 0 }).collect())
}

fn set_pool(spec: &mut VmSpec, pool: &PoolName) {
    if spec.disks().any(|(old, _)| old != pool) {
        spec.failover = FailoverPolicy::Manual;
    }
    let hardware = &mut spec.hardware;
    hardware.pool = pool.clone();
    hardware.disk_pools =
        hardware.disks.iter().filter(|_| !pool.is_default()).map(|disk| (disk.name.clone(), pool.clone())).collect();
}

/// Chooses a node. Returns the specification that fits there, and adds notes on what has changed.
pub(super) async fn choose(
    app: &App,
    mut spec: VmSpec,
    wishes: &Wishes,
    notes: &mut Vec<String>,
) -> Result<(VmSpec, Decision), Failure> {
    if app.consensus.read(|view| view.nodes()).await?.len() < NODES_MIN {
        spec.failover = FailoverPolicy::Manual;
    }
    let mut concessions = vec![POOLS, PLATFORM, BRIDGES, DEVICES];
    if let Some(pool) = &wishes.pool {
        concessions.remove(0);
        set_pool(&mut spec, pool);
        // The pool may be on ZFS.
        let sizes = std::iter::once(&mut spec.disk).chain(spec.hardware.disks.iter_mut().map(|disk| &mut disk.size));
        sizes.for_each(|size| *size = ByteSize::bytes(size.as_bytes().next_multiple_of(ZFS_BLOCK)));
    }
    if let (None, Some(preferred)) = (&wishes.node, &wishes.preferred)
        && let Ok(decision) = attempt(app, &spec, wishes, Some(preferred)).await
        && !app.observer.is_libvirt_down(decision.node)
    {
        return Ok((spec, decision));
    }
    let refusal = match attempt(app, &spec, wishes, wishes.node.as_ref()).await {
        Err(refusal @ Failure::Control(ControlError::Refused(_))) => refusal,
        placed => return Ok((spec, placed?)),
    };
    // Each number is a set of concessions, and smaller sets come first.
    let mut sets: Vec<u32> = (1..1 << concessions.len()).collect();
    sets.sort_by_key(|set| set.count_ones());
    for set in sets {
        let chosen =
            || (0..).zip(&concessions).filter(|(bit, _)| set & (1 << bit) != 0).map(|(_, concession)| concession);
        let mut changed = spec.clone();
        chosen().for_each(|(change, _)| change(&mut changed));
        if changed != spec
            && let Ok(decision) = attempt(app, &changed, wishes, wishes.node.as_ref()).await
        {
            notes.extend(chosen().map(|(_, note)| (*note).to_owned()));
            return Ok((changed, decision));
        }
    }
    Err(refusal)
}

async fn attempt(app: &App, spec: &VmSpec, wishes: &Wishes, pin: Option<&NodeName>) -> Result<Decision, Failure> {
    let need =
        Need { starts: wishes.starts, replaces: wishes.replaces, planned: wishes.planned.clone(), ..Need::default() };
    // A named node is tried in any case: the VM may get its former address.
    let need = Need { takes_address: wishes.replaces.is_none() && wishes.node.is_none(), ..need };
    let (mut candidates, _) = candidates::all(app, spec, need).await?;
    let mut bridges = spec.hardware.bridges.clone();
    // On its own node, an imported VM may stay on bridges that the node does not offer.
    if pin.is_some() && pin == wishes.preferred.as_ref() {
        bridges.retain(|bridge| !spec.hardware.inherited.bridges.contains(bridge));
    }
    let request = Request { arch: Some(wishes.arch), pin: pin.cloned(), bridges, ..Request::of(spec) };
    Ok(place::on_answering_node(app, spec, &mut candidates, |all| waifud_model::placement::place(&request, all))
        .await
        .map_err(ControlError::Refused)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_model::{firewall::Outside, vm::ImageRef};

    #[test]
    fn restore_gives_only_what_the_token_or_the_old_vm_has() {
        let mut saved = VmSpec::new(1, ByteSize::ZERO, ByteSize::ZERO, ImageRef::none());
        saved.hardware.bridges = vec!["br0".parse().unwrap()];
        saved.hardware.devices = ["gpu", "media"].iter().map(|name| name.parse().unwrap()).collect();
        saved.hardware.any_mac = true;
        let restored = |replaced, limits: &TokenLimits| {
            let mut spec = saved.clone();
            let notes = to_token(&mut spec, replaced, &Scope::default(), limits);
            (spec, notes.join("; "))
        };
        let mut limits = TokenLimits { devices: ["media".parse().unwrap()].into(), ..TokenLimits::default() };
        let (VmSpec { hardware, .. }, notes) = restored(None, &limits);
        assert!(hardware.bridges.is_empty() && !hardware.any_mac);
        assert!(hardware.devices.iter().eq(&limits.devices));
        assert!(notes.ends_with("its cards in the LAN, the device gpu, its further addresses"), "{notes}");
        assert_eq!(restored(Some(&saved), &limits), (saved.clone(), String::new()));

        limits.bridges = saved.hardware.bridges.iter().cloned().collect();
        assert_eq!(restored(None, &limits).0.hardware.bridges, saved.hardware.bridges);
        // A card would lead around the token's limit.
        limits.outside = Outside::None;
        let (spec, _) = restored(None, &limits);
        assert!(spec.hardware.bridges.is_empty() && spec.outside == Outside::None);
    }
}
