//! Tests of members that are not at their address in the node table.

use crate::cluster::{Cluster, Node, echo_of, eventually, id};
use std::{
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    sync::Arc,
};
use tokio_util::sync::CancellationToken;
use waifud_gossip::{
    addresses::{self, AddressStatus},
    membership::Gossip,
};

/// Gives all members new addresses, so that the current ones no longer work.
fn everybody_moves(cluster: &Cluster) {
    // Keep all sockets open until each member has an address, so that no two get the same.
    let sockets: Vec<_> =
        cluster.table.borrow().keys().map(|_| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap()).collect();
    cluster.table.send_modify(|table| {
        for (peer, socket) in Arc::make_mut(table).values_mut().zip(&sockets) {
            peer.addr = socket.local_addr().unwrap();
        }
    });
}

/// Runs gossip on a node that announces itself to `around`.
fn follows(cluster: &Cluster, node: &Node, around: Vec<SocketAddr>) -> Gossip {
    let gossip = node.gossip(cluster);
    let keep =
        addresses::maintain(node.peers.clone(), gossip.clone(), move |_| around.clone(), CancellationToken::new());
    node.runtime.spawn(keep);
    gossip
}

#[test]
fn moved_members_find_each_other_by_announcements() {
    let cluster = Cluster::new();
    let [one, two, three] = [1, 2, 3].map(|n| cluster.member(n));
    everybody_moves(&cluster);
    // Only one member gets the announcements, as if its address were the broadcast address. It informs the others.
    let gossip = [&one, &two, &three].map(|node| follows(&cluster, node, vec![two.addr]));
    eventually("each hears all others", || {
        gossip.iter().all(|gossip| gossip.members().borrow().values().filter(|member| member.alive).count() == 3)
    });
    eventually("the first reaches the third", || one.echo(id(3)) == echo_of(id(1)));
    for (node, gossip) in [&one, &two, &three].into_iter().zip(&gossip) {
        eventually("the others know better than the record", || {
            let (members, observations) = (gossip.members(), gossip.observations());
            addresses::address_status(node.id, &members.borrow(), &observations.borrow())
                == AddressStatus::Moved(node.addr)
        });
    }
}

#[test]
fn address_given_by_user_is_stored() {
    let cluster = Cluster::new();
    let [one, two] = [1, 2].map(|n| cluster.member(n));
    everybody_moves(&cluster);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("addresses");
    one.peers.remember_addresses(file.clone()).unwrap();
    let gossip = follows(&cluster, &one, Vec::new());
    assert!(one.block(one.peers.connect_to(one.addr)).unwrap_err().to_string().contains("this node itself"));
    assert_eq!(one.block(one.peers.connect_to(two.addr)).unwrap(), id(2));
    assert_eq!(two.echo(id(1)), echo_of(id(2)));
    eventually("it is on disk", || {
        std::fs::read_to_string(&file).is_ok_and(|text| text.contains(&two.addr.to_string()))
    });

    // Gossip holds the endpoint and thus the port.
    drop(gossip);
    let (node, key, addr) = one.kill();
    let back = Node::bind(&cluster, node, key, addr);
    back.peers.remember_addresses(file).unwrap();
    eventually("it is dialled there after a restart", || back.echo(id(2)) == echo_of(id(1)));
}

#[test]
fn meeting_a_stranger_fails() {
    let (ours, theirs) = (Cluster::new(), Cluster::with_id(waifud_model::ids::ClusterId::from_random([2; 16])));
    let (one, stranger) = (ours.member(1), theirs.member(2));
    let error = one.block(one.peers.connect_to(stranger.addr)).unwrap_err();
    assert!(error.to_string().contains("no other member of this cluster"), "{error}");
}

#[test]
fn failed_dial_is_no_error_if_the_member_has_connected() {
    let cluster = Cluster::new();
    let [one, two] = [1, 2].map(|n| cluster.member(n));
    everybody_moves(&cluster);
    let peers = one.peers.clone();
    let dial = one.runtime.spawn(async move { peers.open(id(2), waifud_gossip::peers::Protocol::Api).await.is_ok() });
    assert_eq!(two.block(two.peers.connect_to(one.addr)).unwrap(), id(1));
    one.block(dial).unwrap();
    eventually("no error is left", || one.peers.failures().borrow().is_empty());
}
