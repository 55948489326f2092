//! Computes the configuration of the mesh from the replica's records: the WireGuard peers and the host's routes.
//!
//! Every node is a peer of every other node, and every laptop is a peer of every node. A node's peers may use the
//! addresses of its subnet, and those of guests that run on it with an address from another node's subnet.

use ipnet::{IpNet, Ipv4Net};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
};
use waifud_mesh::{PeerConfig, PublicKey, host::Routing};
use waifud_model::{
    ids::NodeId,
    ipv6::{Family, Prefix},
    mesh::NetPeer,
    network,
    node::Node,
};

/// The keep-alive interval to a silent node, in seconds. Routers forget a UDP connection after 30 seconds at the
/// earliest, and the packets let others find a node that moved before its guests send anything.
const KEEPALIVE: u16 = 25;

/// The addresses from which the node of this subnet passes on the packets of laptops. WireGuard accepts each laptop's own
/// address only from the laptop. They are of the reserved block 240.0.0.0/8, and appear only in the mesh.
pub(super) fn alias(subnet: Ipv4Net) -> Ipv4Net {
    let [_, b, c, d] = subnet.network().octets();
    Ipv4Net::new_assert(Ipv4Addr::new(240, b, c, d), subnet.prefix_len())
}

/// The replica's records about the mesh.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Members {
    pub nodes: Vec<Node>,
    /// The peers that are not nodes, such as laptops.
    pub peers: Vec<NetPeer>,
    /// For each node, the addresses of its guests that are not of its subnet.
    pub foreign: BTreeMap<NodeId, Vec<Ipv4Addr>>,
    pub ipv6: Option<Prefix>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnNetwork {
    pub node: NodeId,
    pub interface: String,
    pub bridge: String,
    /// The MTU, in bytes.
    pub mtu: u16,
    pub cluster: Ipv4Net,
    pub subnet: Ipv4Net,
}

impl Members {
    /// The WireGuard configuration for all peers. Nodes that have not published their key yet are left out. `moved`
    /// contains the current addresses of nodes that differ from the recorded ones.
    pub fn peers(&self, own: &OwnNetwork, moved: &BTreeMap<NodeId, SocketAddr>) -> Vec<PeerConfig> {
        let others = self.nodes.iter().filter(|node| node.id != own.node);
        let nodes = others.filter_map(|node| {
            let end = node.mesh?;
            let allowed_ips = self.in_both(node.subnet).chain(self.besides_subnet(node)).collect();
            // Keep the whole socket address, because a link-local address includes its interface.
            let mut endpoint = moved.get(&node.id).copied().unwrap_or(node.advertise);
            endpoint.set_port(end.port);
            Some(PeerConfig {
                public_key: PublicKey::from_bytes(end.key.0),
                endpoint: Some(endpoint),
                allowed_ips,
                keepalive: Some(KEEPALIVE),
            })
        });
        let nodes: Vec<_> = nodes.collect();
        let laptops = self.peers.iter().map(|peer| PeerConfig {
            public_key: PublicKey::from_bytes(peer.key.0),
            // Laptops have no fixed address; they open the connection.
            endpoint: None,
            allowed_ips: vec![Ipv4Net::from(peer.ip).into()],
            keepalive: None,
        });
        nodes.into_iter().chain(laptops).collect()
    }

    pub fn routing(&self, own: &OwnNetwork) -> Routing {
        let others = || self.nodes.iter().filter(|node| node.id != own.node);
        // A subnet needs a route even if no node has it: the bridge answers ARP only for addresses that have one.
        let in_use = self.foreign.values().flatten().map(|ip| network::subnet_of(*ip, own.subnet.prefix_len()));
        let subnets: BTreeSet<_> = others().map(|node| node.subnet).chain(in_use).collect();
        let subnets =
            subnets.into_iter().filter(|subnet| *subnet != own.subnet).flat_map(|subnet| self.in_both(subnet));
        let laptops = self.peers.iter().map(|peer| Ipv4Net::from(peer.ip).into());
        Routing {
            interface: own.interface.clone(),
            mtu: own.mtu,
            bridge: own.bridge.clone(),
            ranges: self.in_both(own.cluster).chain([alias(own.cluster).into()]).collect(),
            gateway: network::gateway(own.subnet),
            remote: subnets.chain(laptops).chain(others().flat_map(|node| self.besides_subnet(node))).collect(),
            local: self.foreign_on(own.node).collect(),
        }
    }

    fn besides_subnet(&self, node: &Node) -> impl Iterator<Item = IpNet> {
        self.foreign_on(node.id).chain((!self.peers.is_empty()).then(|| alias(node.subnet).into()))
    }

    fn foreign_on(&self, node: NodeId) -> impl Iterator<Item = IpNet> {
        self.foreign.get(&node).into_iter().flatten().flat_map(|ip| self.in_both((*ip).into()))
    }

    fn in_both(&self, network: Ipv4Net) -> impl Iterator<Item = IpNet> {
        Family::all(self.ipv6).map(move |family| family.network(network))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use waifud_model::{
        digest::Fingerprint,
        labels::Labels,
        mesh::{MeshEnd, MeshKey},
        node::{Arch, Capacity},
        size::ByteSize,
        time::Timestamp,
    };

    fn node(n: u8, key: Option<u8>) -> Node {
        let memory = ByteSize::gib(1);
        let disk = ByteSize::gib(1);
        Node {
            pools: Default::default(),
            id: NodeId::from_random(u64::from(n)),
            name: format!("n{n}").parse().unwrap(),
            advertise: ([192, 0, 2, n], 7443).into(),
            fingerprint: Fingerprint([n; 32]),
            labels: Labels::default(),
            cordoned: false,
            evacuation: None,
            host: Default::default(),
            capacity: Capacity {
                cpus: 1,
                threads: 1,
                memory,
                disk,
                arch: Arch::X86_64,
                kvm: false,
                bridges: Vec::new(),
            },
            subnet: format!("10.77.{n}.0/24").parse().unwrap(),
            mesh: key.map(|key| MeshEnd { key: MeshKey([key; 32]), port: 7444 }),
            joined_at: Timestamp(0),
            platform: None,
        }
    }

    fn members() -> Members {
        let laptop = NetPeer {
            name: "laptop".parse().unwrap(),
            key: MeshKey([9; 32]),
            ip: [10, 77, 255, 2].into(),
            created_at: Timestamp(0),
        };
        let at = |ip: [u8; 4], n: u8| (NodeId::from_random(u64::from(n)), vec![Ipv4Addr::from(ip)]);
        Members {
            nodes: vec![node(1, Some(1)), node(2, Some(2)), node(3, None)],
            peers: vec![laptop],
            // A guest of our subnet on n2, one here of n2's, and one of a subnet without a node.
            foreign: [at([10, 77, 1, 3], 2), at([10, 77, 2, 7], 1), at([10, 77, 9, 9], 3)].into(),
            ipv6: None,
        }
    }

    fn own() -> OwnNetwork {
        OwnNetwork {
            node: NodeId::from_random(1),
            interface: "waifu0".to_owned(),
            bridge: "waifubr0".to_owned(),
            mtu: 1420,
            cluster: "10.77.0.0/16".parse().unwrap(),
            subnet: "10.77.1.0/24".parse().unwrap(),
        }
    }

    #[test]
    fn peers_have_their_subnet_and_foreign_guest_addresses() {
        let shown: Vec<String> = members()
            .peers(&own(), &[(NodeId::from_random(2), "198.51.100.7:40000".parse().unwrap())].into())
            .iter()
            .map(|peer| format!("{} {:?} {:?}", &peer.public_key.to_string()[..4], peer.endpoint, peer.allowed_ips))
            .collect();
        expect![[r#"
            [
                "AgIC Some(198.51.100.7:7444) [10.77.2.0/24, 10.77.1.3/32, 240.77.2.0/24]",
                "CQkJ None [10.77.255.2/32]",
            ]
        "#]]
        .assert_debug_eq(&shown);
    }

    #[test]
    fn routes_cover_all_remote_addresses() {
        let routing = members().routing(&own());
        let shown = |nets: &[IpNet]| nets.iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(
            shown(&routing.remote).join(" "),
            "10.77.2.0/24 10.77.3.0/24 10.77.9.0/24 10.77.255.2/32 10.77.1.3/32 240.77.2.0/24 10.77.9.9/32 240.77.3.0/24"
        );
        assert_eq!(shown(&routing.local), ["10.77.2.7/32"]);
        assert_eq!(routing.gateway, Ipv4Addr::new(10, 77, 1, 1));
    }
}
