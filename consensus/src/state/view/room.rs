//! The settings of the cluster, and how much of each node is allocated.

use super::{
    super::rows::{Cells, named, node, vm},
    ReadError, View,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};
use waifud_model::{
    cluster_settings::ClusterSettings,
    ids::{NodeId, VmId},
    ipv6::Prefix,
    network,
    node::Node,
    placement::Reserved,
    size::ByteSize,
    vm::Mac,
};

impl View<'_> {
    pub fn settings(&self) -> Result<ClusterSettings, ReadError> {
        Ok(named::one(*self, "")?.unwrap_or_default())
    }

    /// The prefix of the VMs' IPv6 addresses; none while IPv6 is switched off.
    pub fn ipv6(&self) -> Result<Option<Prefix>, ReadError> {
        let cluster = if self.settings()?.ipv6 { self.cluster()? } else { None };
        Ok(cluster.map(|cluster| Prefix::of(cluster.id)))
    }

    /// The resources that are allocated to a node's VMs. VMs being deleted count until they are gone.
    pub fn reserved(&self, id: NodeId) -> Result<Reserved, ReadError> {
        let mut reserved = self.reserved_by_all(id)?;
        if self.node(id)?.is_some_and(|node| node.host.overcommit.running_only) {
            reserved.memory = reserved.memory.saturating_sub(self.idle_memory()?.remove(&id).unwrap_or_default());
        }
        Ok(reserved)
    }

    /// The same with the memory of stopped VMs, whether the node counts it or not.
    pub(in crate::state) fn reserved_by_all(&self, id: NodeId) -> Result<Reserved, ReadError> {
        let sql = format!("SELECT {} FROM nodes WHERE id = ?1", node::RESERVED_COLUMNS);
        let reserved = self.one(&sql, [node::key(id)], node::read_reserved)?.map(|(_, reserved)| reserved);
        Ok(reserved.unwrap_or_default().with_qemu())
    }

    pub fn reserved_by_node(&self) -> Result<BTreeMap<NodeId, Reserved>, ReadError> {
        let sql = format!("SELECT {} FROM nodes", node::RESERVED_COLUMNS);
        let lenient = Vec::from_iter(self.nodes()?.into_iter().filter(|node| node.host.overcommit.running_only));
        let mut idle = if lenient.is_empty() { BTreeMap::new() } else { self.idle_memory()? };
        idle.retain(|id, _| lenient.iter().any(|node| node.id == *id));
        let counted = |(node, reserved): (NodeId, Reserved)| {
            let all = reserved.with_qemu();
            (node, Reserved { memory: all.memory.saturating_sub(idle.remove(&node).unwrap_or_default()), ..all })
        };
        Ok(self.many(&sql, [], node::read_reserved)?.into_iter().map(counted).collect())
    }

    /// Whether so many new VMs can get an address of a node's subnet.
    pub fn has_free_addresses(&self, node: &Node, mut count: usize) -> Result<bool, ReadError> {
        let withheld = self.withheld_addresses(None)?;
        // A long plan would try the same addresses for each of its VMs. A VM takes at most two: its own, and that of its MAC.
        if count > 1 {
            let (first, last) = (node.subnet.network(), node.subnet.broadcast());
            let sql = "SELECT count(*) FROM vms WHERE ip BETWEEN ?1 AND ?2 OR mac BETWEEN ?3 AND ?4";
            let range = (first.to_bits(), last.to_bits(), Mac::of(first).0, Mac::of(last).0);
            let vms = self.one(sql, range, |row| Cells::of("vms", row).plain::<u32>())?.unwrap_or_default();
            let (size, _) = network::guest_addresses(node.subnet, None).size_hint();
            if size >= count + withheld.len() + 2 * vms as usize {
                return Ok(true);
            }
        }
        let mut addresses = network::guest_addresses(node.subnet, self.last_guest_ip(node.id)?);
        while count > 0 {
            let Some(ip) = addresses.next() else { return Ok(false) };
            if !withheld.contains(&ip) && !self.has_guest_ip(ip)? {
                count -= 1;
            }
        }
        Ok(true)
    }

    /// The addresses of the VMs that an older state lacks.
    pub(in crate::state) fn withheld_addresses(&self, except: Option<VmId>) -> Result<BTreeSet<Ipv4Addr>, ReadError> {
        let vms = self.all_ahead()?.into_iter().map(|ahead| ahead.vm).filter(|vm| Some(vm.id) != except);
        Ok(vms.flat_map(|vm| [vm.ip, vm.mac.last_octets()]).collect())
    }

    /// The memory that each node holds for stopped VMs: its own, their replicas, and those that move to it.
    pub fn idle_memory(&self) -> Result<BTreeMap<NodeId, ByteSize>, ReadError> {
        let sql = format!("SELECT {} FROM vms WHERE desired = 'stopped'", vm::BRIEF_COLUMNS);
        let mut idle = BTreeMap::<_, ByteSize>::new();
        for vm in self.many(&sql, [], vm::read_brief)?.into_iter().map(|brief| brief.vm) {
            for node in vm.holders() {
                let sum = idle.entry(node).or_default();
                *sum = *sum + vm.spec.memory_taken();
            }
        }
        Ok(idle)
    }
}
