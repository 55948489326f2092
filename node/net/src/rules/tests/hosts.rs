//! Real packets from guests to the nodes' further addresses, and to the servers of pools and targets.

use super::*;
use crate::exposed::{address_changes, connections, own_addresses};
use waifud_model::firewall::{Server, ServerKind};

/// A further address of the second node, which is also a server of Ceph; and an NFS server in the LAN.
const FURTHER: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 33);
const NAS: Ipv4Addr = Ipv4Addr::new(192, 168, 10, 2);

fn close(closed: &Closed) {
    for node in [1, 2] {
        load(node, &firewall::ruleset(&layout(node), &Access::default(), closed));
    }
}

fn connect(guest: &str, to: Ipv4Addr, port: u16) -> Option<TcpStream> {
    enter(guest);
    TcpStream::connect_timeout(&SocketAddr::from((to, port)), Duration::from_secs(1)).ok()
}

#[tokio::test]
async fn nodes_and_storage_are_closed_except_to_chosen_guests() {
    if !is_inside("hosts::nodes_and_storage_are_closed_except_to_chosen_guests") {
        return;
    }
    enter("n2");
    let mut changes = address_changes();
    // Lets its task open the socket in this namespace.
    tokio::task::yield_now().await;
    let added = Command::new("ip").args(["address", "add", "198.51.100.33/24", "dev", "up0"]).status();
    assert!(added.unwrap().success());
    tokio::time::timeout(Duration::from_secs(20), changes.changed()).await.unwrap().unwrap();
    let nodes = own_addresses().unwrap();
    let _on_node = [22, 3300, 6801, 7443].map(|port| TcpListener::bind((FURTHER, port)).unwrap());
    enter(LAN);
    let _on_nas = [2049, 445].map(|port| TcpListener::bind((NAS, port)).unwrap());

    let [first, second, on_server] = [GUESTS[0], GUESTS[1], GUESTS[3]];
    let ip = |guest: &str| guest.parse::<Ipv4Addr>().unwrap();
    // New links need a moment.
    assert!((0..20).any(|_| connect(first, FURTHER, 22).is_some()), "before its address is closed");
    let _mounted = connect(first, NAS, 2049).unwrap();
    assert!(connect(second, NAS, 111).is_none());
    enter("n1");
    let mut open = connections().unwrap();
    open.retain(|(_, to, _)| *to == NAS);
    assert_eq!(open, [(ip(first), NAS, Knock::Port(2049, Protocol::Tcp))]);

    let [nas, ceph] = [Server(ServerKind::Nfs, NAS), Server(ServerKind::Ceph, FURTHER)];
    let opened = [(ip(first), nas), (ip(second), ceph), (ip(on_server), ceph)].into();
    close(&Closed { nodes, servers: [nas, ceph].into(), opened, ipv6: None });
    let ends = [(NAS, 2049), (NAS, 445), (FURTHER, 3300), (FURTHER, 6801), (FURTHER, 22), (FURTHER, 7443)];
    let reached =
        |guest| Vec::from_iter(ends.iter().filter(|(to, port)| connect(guest, *to, *port).is_some()).map(|end| end.1));
    assert_eq!(reached(first), [2049, 445]);
    assert_eq!(reached(second), [445, 3300, 6801]);
    assert_eq!(reached(on_server), [445, 3300, 6801]);
    assert_eq!(reached(GUESTS[4]), [445]);
    enter(first);
    fs::write("/proc/sys/net/ipv4/ping_group_range", "0 0").unwrap();
    assert!(answers(FURTHER.into(), Knock::Ping, true));
}
