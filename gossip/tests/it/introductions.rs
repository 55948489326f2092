//! Tests of a node that was off while others joined.

use crate::cluster::{Cluster, Node, any_port, echo_of, eventually, id};
use std::sync::Arc;
use tokio::sync::watch;
use waifud_gossip::{PeerTable, identity::NodeKey, peers::PeerError};

/// Member 3, with a table from before member 5 joined, and member 5.
fn returned(cluster: &Cluster) -> (Node, Node, watch::Sender<Arc<PeerTable>>) {
    let old = watch::channel(cluster.table.borrow().clone()).0;
    let key = NodeKey::generate().unwrap();
    let three = Node::bind_as(cluster.identity(id(3), key.clone()), key, any_port(), old.subscribe());
    cluster.admit(&three);
    (cluster.member(5), three, old)
}

#[test]
fn introduced_member_is_admitted() {
    let cluster = Cluster::new();
    let _one = cluster.member(1);
    let (five, three, _old) = returned(&cluster);
    let error = five.echo(id(3)).unwrap_err();
    assert!(matches!(&error, PeerError::Refused { why, .. } if why.contains("not a member")), "{error}");
    let unknown_nodes = three.peers.unknown_nodes().borrow().clone();
    assert_eq!(unknown_nodes[&id(5)].fingerprint, five.key.fingerprint());
    assert_eq!(unknown_nodes[&id(5)].addr, five.addr);

    three.block(async { three.peers.introduce((**cluster.table.borrow()).clone()) });
    assert!(three.peers.unknown_nodes().borrow().is_empty());
    eventually("the new member is let in", || five.echo(id(3)) == echo_of(id(5)));
    assert_eq!(three.echo(id(5)), echo_of(id(3)));
}

#[test]
fn certificate_alone_does_not_introduce_a_node() {
    let cluster = Cluster::new();
    let _one = cluster.member(1);
    let (five, three, _old) = returned(&cluster);
    cluster.remove(id(5));
    three.block(async { three.peers.introduce((**cluster.table.borrow()).clone()) });
    assert!(three.echo(id(5)).is_err());
    assert!(five.echo(id(3)).is_err());
}
