//! Decides what a host closes to its guests: all nodes at all their addresses, and the servers of pools and targets. Pure.
//!
//! A host closes a server when it first hears of it. If guests have a connection there, it waits until their exceptions are
//! in the state. From then on the server is *settled*, and a connection gives no exception any more.

use crate::ports::Observed;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};
use waifud_model::{
    firewall::{Closed, Knock, Server, StorageAccess, StorageClient},
    ids::NodeId,
    vm::{Desired, Vm},
};

/// The servers of each of a host's pools and targets, by its place.
pub type Places = BTreeMap<String, BTreeSet<Server>>;

/// A guest, and what it is connected to.
pub type Connection = (Ipv4Addr, Ipv4Addr, Knock);

/// What a host keeps across restarts, so that nothing opens while a node is off or a share is not mounted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Memory {
    addresses: BTreeMap<NodeId, BTreeSet<IpAddr>>,
    servers: BTreeMap<NodeId, BTreeSet<Server>>,
    places: Places,
    settled: BTreeSet<Server>,
}

impl Memory {
    /// Takes up what the members report. `found` is none until the host has looked for its own servers.
    pub fn update(&mut self, me: NodeId, members: &[NodeId], observed: &Observed, found: Option<&Places>) {
        self.addresses.retain(|id, _| members.contains(id));
        self.servers.retain(|id, _| members.contains(id));
        for (id, seen) in members.iter().filter_map(|id| Some((*id, observed.seen(*id)?))) {
            self.addresses.extend(seen.addresses.clone().map(|all| (id, all)));
            let servers = seen.borders.as_ref().filter(|_| id != me).map(|borders| borders.own_servers.clone());
            self.servers.extend(servers.map(|all| (id, all)));
        }
        if let Some(found) = found {
            self.places.retain(|place, _| found.contains_key(place));
            self.places.extend(found.clone().into_iter().filter(|(_, servers)| !servers.is_empty()));
        }
        let all = self.all_servers();
        self.settled.retain(|server| all.contains(server));
    }

    pub fn own_servers(&self) -> BTreeSet<Server> {
        self.places.values().flatten().copied().collect()
    }

    pub fn has_new_servers(&self) -> bool {
        self.all_servers() != self.settled
    }

    /// Settles the new servers that need no further exception, and returns the exceptions that the others wait for. `vms` are
    /// those of this host.
    pub fn settle(&mut self, access: &[StorageAccess], vms: &[Vm], connections: &[Connection]) -> Vec<StorageAccess> {
        let new = &self.all_servers() - &self.settled;
        let mut missing = Vec::new();
        for (guest, to, knock) in connections {
            let Some(server) = new.iter().find(|server| server.serves(*to, *knock)) else { continue };
            // The kernel remembers the connections of a guest that was powered off.
            let Some(vm) = vms.iter().find(|vm| vm.ip == *guest && vm.desired != Desired::Stopped) else { continue };
            if !access.iter().chain(&missing).any(|known| known.opens(*server, vm)) {
                missing.push(StorageAccess { storage: server.storage(), client: StorageClient::Vm(vm.id) });
            }
        }
        self.settled.extend(new.iter().filter(|server| missing.iter().all(|one| one.storage != server.storage())));
        missing
    }

    /// `nodes` are the addresses by which the nodes know each other.
    pub fn closed(&self, mut nodes: BTreeSet<IpAddr>, access: &[StorageAccess], vms: &[Vm]) -> Closed {
        let waiting = &self.all_servers() - &self.settled;
        let is_waiting = |address: &&IpAddr| waiting.iter().any(|server| server.1 == **address);
        nodes.extend(self.addresses.values().flatten().filter(|address| !is_waiting(address)));
        let mut opened = BTreeSet::new();
        for one in access {
            for server in self.settled.iter().filter(|server| server.storage() == one.storage) {
                opened.extend(vms.iter().filter(|vm| one.is_for(vm)).map(|vm| (vm.ip, *server)));
            }
        }
        Closed { nodes, servers: self.settled.clone(), opened, ipv6: None }
    }

    fn all_servers(&self) -> BTreeSet<Server> {
        self.servers.values().chain(self.places.values()).flatten().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::NodeSeen;
    use std::sync::Arc;
    use waifud_model::{
        command::CreateVm,
        firewall::{Borders, ServerKind, Storage},
        ids::VmId,
        size::ByteSize,
        vm::{ImageRef, VmSpec},
    };

    const NAS: Server = Server(ServerKind::Nfs, Ipv4Addr::new(192, 0, 2, 5));
    const CEPH: [Server; 2] =
        [Server(ServerKind::Ceph, Ipv4Addr::new(192, 0, 2, 33)), Server(ServerKind::Ceph, Ipv4Addr::new(192, 0, 2, 7))];

    fn vm(last: u8) -> Vm {
        let id = VmId::from_random([last; 16]);
        let create = CreateVm {
            id,
            name: id.into(),
            node: NodeId::from_random(1),
            spec: VmSpec::new(1, ByteSize::gib(1), ByteSize::gib(1), ImageRef::none()),
            desired: Desired::Running,
            past: None,
            beside_at_most: None,
            address: None,
            forwards: Vec::new(),
            expiry: None,
        };
        create.record(Ipv4Addr::new(10, 77, 0, last), Default::default())
    }

    /// The other node has two addresses and a pool on Ceph, and is one of its servers. This one mounts a target.
    fn informed() -> (Memory, [NodeId; 2]) {
        let members = [1, 2].map(NodeId::from_random);
        let seen = NodeSeen {
            addresses: Some([CEPH[0].1.into(), [100, 64, 0, 2].into()].into()),
            borders: Some(Borders { own_servers: CEPH.into(), ..Borders::default() }),
            ..NodeSeen::default()
        };
        let observed = Observed { nodes: [(members[1], Arc::new(seen))].into(), ..Observed::default() };
        let mut memory = Memory::default();
        memory.update(members[0], &members, &observed, Some(&[("/mnt/nas".to_owned(), [NAS].into())].into()));
        (memory, members)
    }

    #[test]
    fn silent_node_and_unmounted_share_stay_closed() {
        let (mut memory, members) = informed();
        memory.settle(&[], &[], &[]);
        let closed = memory.closed(BTreeSet::new(), &[], &[]);
        assert_eq!((closed.nodes.len(), closed.servers.len()), (2, 3));
        let mut memory: Memory = serde_json::from_str(&serde_json::to_string(&memory).unwrap()).unwrap();
        for found in [None, Some(&[("/mnt/nas".to_owned(), BTreeSet::new())].into())] {
            memory.update(members[0], &members, &Observed::default(), found);
            assert_eq!(memory.closed(BTreeSet::new(), &[], &[]), closed);
        }
        memory.update(members[0], &members[..1], &Observed::default(), Some(&Places::new()));
        assert_eq!(memory.closed(BTreeSet::new(), &[], &[]), Closed::default());
    }

    #[test]
    fn only_connections_of_that_moment_give_an_exception() {
        let ((mut memory, _), vms) = (informed(), [vm(2), vm(3)]);
        let to = |vm: &Vm, server: Server, port: &str| -> Connection { (vm.ip, server.1, port.parse().unwrap()) };
        let open = [to(&vms[0], CEPH[1], "3300"), to(&vms[0], CEPH[1], "6801"), to(&vms[1], NAS, "443")];
        let access = memory.settle(&[], &vms, &open);
        assert_eq!(access, [StorageAccess { storage: Storage::Ceph, client: StorageClient::Vm(vms[0].id) }]);
        let waiting = memory.closed(BTreeSet::new(), &[], &vms);
        assert!(waiting.servers == [NAS].into() && !waiting.nodes.contains(&CEPH[0].1.into()), "{waiting:?}");

        assert_eq!(memory.settle(&access, &vms, &open), []);
        let closed = memory.closed(BTreeSet::new(), &access, &vms);
        assert!(closed.nodes.contains(&CEPH[0].1.into()) && !memory.has_new_servers());
        assert_eq!(closed.opened, CEPH.map(|server| (vms[0].ip, server)).into());
        assert_eq!(memory.settle(&[], &vms, &open), [], "an exception that was deleted does not return");
    }
}
