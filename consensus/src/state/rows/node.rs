//! Nodes as rows.

use super::{
    super::{NodeBrief, stop::Stop},
    Cells, ReadError, number,
};
use rusqlite::{Connection, Row, params};
use serde::{Deserialize, Serialize};
use std::net::Ipv4Addr;
use waifud_model::{
    digest::Fingerprint,
    host::Host,
    ids::NodeId,
    labels::Labels,
    mesh::{MeshEnd, MeshKey},
    migration::Evacuation,
    name::BridgeName,
    node::{Arch, Capacity, Node, Platform},
    placement::{QEMU_MEMORY, Reserved},
    size::ByteSize,
    storage::NodePools,
    vm::Allocation,
};

pub(in super::super) const COLUMNS: &str = "id, name, advertise, fingerprint, cordoned, cpus, threads, memory, disk, subnet, mesh_key, mesh_port, joined_at, more";

pub(in super::super) const BRIEF_COLUMNS: &str = "id, name, advertise, fingerprint, subnet";

/// The fields that have no column.
#[derive(Serialize, Deserialize)]
struct More {
    labels: Labels,
    arch: Arch,
    kvm: bool,
    bridges: Vec<BridgeName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    platform: Option<Platform>,
    #[serde(default, skip_serializing_if = "NodePools::is_empty")]
    pools: NodePools,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    evacuation: Option<Evacuation>,
    #[serde(default, skip_serializing_if = "Host::is_empty")]
    host: Host,
}

/// The stored number of a node's id. Apply accepts only ids for which it is positive.
pub(in super::super) fn key(node: NodeId) -> i64 {
    node.get().cast_signed()
}

pub(in super::super) fn read(row: &Row<'_>) -> Result<Node, ReadError> {
    let mut cells = Cells::of("nodes", row);
    let id = cells.id("id", NodeId::new)?;
    let name = cells.parsed()?;
    let advertise = cells.parsed()?;
    let fingerprint = Fingerprint(cells.plain()?);
    let cordoned = cells.plain()?;
    let (cpus, threads, memory, disk) = (cells.plain()?, cells.plain()?, cells.size()?, cells.size()?);
    let subnet = cells.parsed()?;
    let (key, port): (Option<[u8; 32]>, Option<u16>) = (cells.plain()?, cells.plain()?);
    let mesh = key.zip(port).map(|(key, port)| MeshEnd { key: MeshKey(key), port });
    let joined_at = cells.time()?;
    let More { labels, arch, kvm, bridges, platform, pools, evacuation, host } = cells.packed()?;
    let capacity = Capacity { cpus, threads, memory, disk, arch, kvm, bridges };
    Ok(Node {
        id,
        name,
        advertise,
        fingerprint,
        labels,
        cordoned,
        capacity,
        subnet,
        mesh,
        joined_at,
        platform,
        pools,
        evacuation,
        host,
    })
}

pub(in super::super) fn read_brief(row: &Row<'_>) -> Result<NodeBrief, ReadError> {
    let mut cells = Cells::of("nodes", row);
    Ok(NodeBrief {
        id: cells.id("id", NodeId::new)?,
        name: cells.parsed()?,
        advertise: cells.parsed()?,
        fingerprint: Fingerprint(cells.plain()?),
        subnet: cells.parsed()?,
    })
}

/// Writes a new row. It does not use `REPLACE`, which would delete other rows with the same unique values.
pub(in super::super) fn insert(db: &Connection, node: &Node) -> Result<(), Stop> {
    write(
        db,
        node,
        "INSERT INTO nodes (id, name, advertise, fingerprint, cordoned, cpus, threads, memory, disk, subnet, joined_at, more,
         mesh_key, mesh_port) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14)",
    )
}

pub(in super::super) fn update(db: &Connection, node: &Node) -> Result<(), Stop> {
    write(
        db,
        node,
        "UPDATE nodes SET name = ?2, advertise = ?3, fingerprint = ?4, cordoned = ?5, cpus = ?6, threads = ?7, memory = ?8,
         disk = ?9, subnet = ?10, joined_at = ?11, more = ?12, mesh_key = ?13, mesh_port = ?14 WHERE id = ?1",
    )
}

fn write(db: &Connection, node: &Node, sql: &str) -> Result<(), Stop> {
    let Capacity { cpus, threads, memory, disk, arch, kvm, bridges } = node.capacity.clone();
    let more = More {
        labels: node.labels.clone(),
        arch,
        kvm,
        bridges,
        platform: node.platform.clone(),
        pools: node.pools.clone(),
        evacuation: node.evacuation,
        host: node.host.clone(),
    };
    db.prepare_cached(sql)?.execute(params![
        key(node.id),
        node.name.as_str(),
        node.advertise.to_string(),
        node.fingerprint.0,
        node.cordoned,
        cpus,
        threads,
        number("memory", memory.as_bytes())?,
        number("disk", disk.as_bytes())?,
        node.subnet.to_string(),
        number("joined_at", node.joined_at.0)?,
        rmp_serde::to_vec_named(&more)?,
        node.mesh.map(|end| end.key.0),
        node.mesh.map(|end| end.port),
    ])?;
    Ok(())
}

pub(in super::super) fn delete(db: &Connection, node: NodeId) -> Result<(), Stop> {
    db.prepare_cached("DELETE FROM nodes WHERE id = ?1")?.execute([key(node)])?;
    Ok(())
}

pub(in super::super) fn last_ip(row: &Row<'_>) -> Result<Option<Ipv4Addr>, ReadError> {
    let bits: Option<u32> = Cells::of("nodes", row).plain()?;
    Ok(bits.map(Ipv4Addr::from_bits))
}

/// Updates a node's totals when a VM is added, changed or removed, from what it took before and takes now. `given` is a
/// newly allocated address.
pub(in super::super) fn recount(
    db: &Connection,
    node: NodeId,
    [before, after]: [Option<Allocation>; 2],
    given: Option<Ipv4Addr>,
) -> Result<(), Stop> {
    // A replica is no VM of its node, so it takes no CPUs, and its QEMU's memory is not counted by the number of VMs.
    let nothing = Allocation { cpus: 0, memory: ByteSize::ZERO, disk: ByteSize::ZERO, replicas: [None; 2] };
    let held = |of: Allocation| Allocation { memory: of.memory + QEMU_MEMORY, disk: of.disk, ..nothing };
    let on_replicas = |of: Allocation| of.replicas.into_iter().flatten().map(move |node| (node, held(of)));
    for (node, old) in before.into_iter().flat_map(on_replicas) {
        recount(db, node, [Some(old), Some(nothing)], None)?;
    }
    for (node, new) in after.into_iter().flat_map(on_replicas) {
        recount(db, node, [Some(nothing), Some(new)], None)?;
    }
    let difference = |what: &str, of: fn(Allocation) -> u64| {
        let of = |allocation: Option<Allocation>| number(what, allocation.map_or(0, of));
        Ok::<_, Stop>(of(after)? - of(before)?)
    };
    db.prepare_cached(
        "UPDATE nodes SET vms = vms + ?2, vms_cpus = vms_cpus + ?3, vms_memory = vms_memory + ?4,
         vms_disk = vms_disk + ?5, last_ip = coalesce(?6, last_ip) WHERE id = ?1",
    )?
    .execute(params![
        key(node),
        i64::from(after.is_some()) - i64::from(before.is_some()),
        difference("cpus", |allocation| allocation.cpus.into())?,
        difference("memory", |allocation| allocation.memory.as_bytes())?,
        difference("disk", |allocation| allocation.disk.as_bytes())?,
        given.map(Ipv4Addr::to_bits),
    ])?;
    Ok(())
}

pub(in super::super) const RESERVED_COLUMNS: &str = "id, vms_cpus, vms_memory, vms_disk, vms";

/// The resources that are allocated to a node's VMs.
pub(in super::super) fn read_reserved(row: &Row<'_>) -> Result<(NodeId, Reserved), ReadError> {
    let mut cells = Cells::of("nodes", row);
    let id = cells.id("id", NodeId::new)?;
    let (cpus, memory, disk, vms) = (cells.unsigned()?, cells.size()?, cells.size()?, cells.plain()?);
    Ok((id, Reserved { cpus, memory, disk, vms }))
}
