//! Nodes: the record, the capacity allocated to VMs, and the observed state.

use crate::{app::App, problem::Failure, request::conditional::Revision};
use waifud_api::{device::Device, node as wire, node::Resources};
use waifud_consensus::state::{ReadError, View};
use waifud_control::{
    error::ControlError,
    view::{find_node, quorum_status},
};
use waifud_model::{
    host::DeviceSource,
    name::PoolName,
    name::{DeviceName, NodeName},
    node::{Node, Platform},
    placement::Reserved,
    scope::Scope,
    storage::PoolHealth,
};

/// All nodes, by name.
pub(crate) async fn list(app: &App) -> Result<Vec<wire::Node>, Failure> {
    let owned = app.clone();
    Ok(app.consensus.read(move |view| view.nodes()?.iter().map(|node| show(&owned, view, node)).collect()).await?)
}

pub(crate) async fn one(app: &App, name: NodeName) -> Result<(wire::Node, Revision), Failure> {
    let owned = app.clone();
    let read = app.consensus.read(move |view| match find_node(view, &name)? {
        Ok(node) => Ok(Ok((show(&owned, view, &node)?, node))),
        Err(missing) => Ok(Err(missing)),
    });
    let (shown, node) = read.await?.map_err(ControlError::Missing)?;
    Ok((shown, revision(&node)?))
}

/// The revision of a node. It covers only desired state, not what the node reports about itself at every start.
pub(crate) fn revision(node: &Node) -> Result<Revision, Failure> {
    Revision::of(&(node.id, node.cordoned, &node.labels))
}

/// Where browsers find a node's panel.
pub(crate) fn panel_url(app: &App, node: &Node) -> String {
    format!("https://{}", app.observer.panel_authority(node.id).unwrap_or_else(|| node.advertise.to_string()))
}

fn device((name, source): (&DeviceName, &DeviceSource)) -> Device {
    Device { name: name.clone(), kind: source.kind().to_owned(), source: source.to_string(), has_hidden_vm: false }
}

/// Hides the paths and updates of hosts from a token with a scope, and shows it which devices are not free.
pub(crate) async fn limit_to_scope(app: &App, scope: &Scope, nodes: &mut [wire::Node]) -> Result<(), Failure> {
    if scope.is_whole() {
        return Ok(());
    }
    nodes.iter_mut().for_each(|node| node.updates = None);
    nodes.iter_mut().flat_map(|node| &mut node.pools).for_each(|pool| pool.source = None);
    if nodes.iter().all(|node| node.devices.is_empty()) {
        return Ok(());
    }
    let mut hidden = app.consensus.read(|view| view.vms_brief()).await?;
    hidden.retain(|brief| !brief.vm.spec.hardware.devices.is_empty() && !scope.has(&brief.vm.spec.labels));
    for wire::Node { id, devices, .. } in nodes {
        for device in devices {
            let mut here = hidden.iter().map(|brief| &brief.vm).filter(|vm| vm.node == *id || vm.has_replica_on(*id));
            device.has_hidden_vm = here.any(|vm| vm.spec.hardware.devices.contains(&device.name));
            "hidden".clone_into(&mut device.source);
        }
    }
    Ok(())
}

fn pools(app: &App, view: &View<'_>, node: &Node, reserved: &Reserved) -> Result<Vec<wire::Pool>, ReadError> {
    let allocated = if node.pools.keys().all(|pool| pool.is_default()) {
        Default::default()
    } else {
        view.allocated_by_pool(node.id)?
    };
    let of_cluster = view.settings()?.pools;
    let source = |name: &PoolName| of_cluster.iter().find(|pool| pool.name == *name && pool.is_on(node.id));
    let source = |name: &PoolName| source(name).map(|pool| pool.source.to_string());
    let readings = app.observed().alive(node.id).map(|_| app.observer.pools(node.id)).unwrap_or_default();
    let shown = node.pools.iter().map(|(name, pool)| {
        let reading = readings.get(name);
        let space = reading.filter(|reading| reading.health != PoolHealth::Unavailable);
        let (capacity, allocated) = if name.is_default() {
            (node.capacity.disk, reserved.disk)
        } else {
            (pool.capacity, allocated.get(name).copied().unwrap_or_default())
        };
        wire::Pool {
            name: name.clone(),
            kind: pool.kind.to_string(),
            source: source(name),
            health: reading.map_or_else(|| "unknown".to_owned(), |reading| reading.health.to_string()),
            capacity,
            allocated,
            size: space.map(|space| space.size),
            free: space.map(|space| space.free),
        }
    });
    // A pool that has never worked is missing in the record.
    let refused = readings
        .iter()
        .filter(|(name, pool)| pool.health == PoolHealth::Unavailable && !node.pools.contains_key(*name));
    let refused = refused.map(|(name, pool)| wire::Pool {
        name: name.clone(),
        kind: "unknown".to_owned(),
        source: source(name),
        health: pool.health.to_string(),
        capacity: Default::default(),
        allocated: Default::default(),
        size: None,
        free: None,
    });
    Ok(shown.chain(refused).collect())
}

fn staying(view: &View<'_>, node: &Node) -> Result<Option<u32>, ReadError> {
    let Some(evacuation) = &node.evacuation else { return Ok(None) };
    let count = view.vms_on(node.id)?.iter().map(|vm| u32::from(!evacuation.takes(vm))).sum();
    Ok(Some(count).filter(|count| *count > 0))
}

fn show(app: &App, view: &View<'_>, node: &Node) -> Result<wire::Node, ReadError> {
    let reserved = view.reserved(node.id)?;
    let status = &app.consensus.status().borrow().clone();
    let level = app.consensus.applied().borrow().level;
    let observed = app.observed();
    let seen = observed.seen(node.id);
    let capacity = &node.capacity;
    let Platform { cpu_model, cpu_features, machine } = node.platform.clone().unwrap_or_default();
    Ok(wire::Node {
        pools: pools(app, view, node, &reserved)?,
        devices: node.host.devices.iter().map(device).collect(),
        used: observed.alive(node.id).and_then(|_| app.observer.node_usage(node.id)),
        updates: observed.alive(node.id).and_then(|seen| seen.updates.clone()),
        panel: Some(panel_url(app, node)),
        name: node.name.clone(),
        id: node.id,
        address: node.advertise,
        fingerprint: Some(node.fingerprint),
        alive: node.id == status.node || seen.is_some_and(|seen| seen.alive),
        since: seen.map(|seen| seen.since.into()),
        cordoned: node.cordoned,
        evacuated: node.evacuation.is_some(),
        witness: node.is_witness(),
        role: quorum_status::role(status, node.id),
        capacity: Resources { cpus: capacity.cpus, memory: capacity.memory, disk: capacity.disk },
        reserved: Resources {
            cpus: u32::try_from(reserved.cpus).unwrap_or(u32::MAX),
            memory: reserved.memory,
            disk: reserved.disk,
        },
        overcommit: Some(node.host.overcommit).filter(|of| !of.is_none()).map(Into::into),
        threads: capacity.threads,
        vms: reserved.vms,
        vms_staying: staying(view, node)?,
        subnet: node.subnet,
        kvm: capacity.kvm,
        arch: capacity.arch,
        cpu_model,
        cpu_features,
        machine,
        bridges: capacity.bridges.clone(),
        labels: node.labels.clone(),
        version: seen.and_then(|seen| seen.version.clone()),
        needs_version: observed.needed_version(status.node, node.id, level).map(str::to_owned),
        joined_at: node.joined_at.into(),
    })
}
