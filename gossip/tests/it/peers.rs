//! Tests of connections between members: calls, simultaneous dials, dead peers, restarts, new certificates.

use crate::cluster::{Cluster, DEADLINE, Node, any_port, echo_of, eventually, id, members};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    net::{SocketAddr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};
use tokio::{io::AsyncWriteExt as _, time::timeout};
use waifud_gossip::{
    Peer,
    identity::{Ca, Identity, NodeKey},
    peers::{Acceptance, DIAL_TIMEOUT, PeerError, PeerStream, Protocol, RequestSender, Service},
};
use waifud_model::ids::NodeId;

#[test]
fn service_knows_the_calling_member() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=2);
    assert_eq!(nodes[&1].echo(id(2)), echo_of(id(1)));
    assert_eq!(nodes[&2].echo(id(1)), echo_of(id(2)));
}

#[test]
fn simultaneous_dials_work() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=2);
    let (one, two) = (&nodes[&1], &nodes[&2]);
    let call = |from: &Node, to| {
        let peers = from.peers.clone();
        from.runtime.spawn(async move {
            peers.call(to, Protocol::Api, Bytes::from_static(b"ping"), Duration::from_secs(5), 100).await
        })
    };
    let calls: Vec<_> = (0..20).flat_map(|_| [(id(1), call(one, id(2))), (id(2), call(two, id(1)))]).collect();
    for (from, call) in calls {
        assert_eq!(one.block(call).unwrap(), echo_of(from));
    }
}

#[test]
fn unreachable_peer_fails_before_anything_is_sent() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    let (dead, ..) = cluster.member(2).kill();
    let first = one.echo(dead).unwrap_err();
    assert!(matches!(first, PeerError::Unreachable { .. }) && first.never_sent(), "{first}");
    // Simultaneous callers share one dial and its result. With a dial for each in turn, they would miss the deadline.
    let outcomes = one.block(async {
        let calls =
            (0..2 * DEADLINE.div_duration_f64(DIAL_TIMEOUT) as usize).map(|_| one.peers.open(dead, Protocol::Api));
        timeout(DEADLINE, futures::future::join_all(calls)).await.unwrap()
    });
    assert!(outcomes.iter().all(|outcome| matches!(outcome, Err(PeerError::Unreachable { .. }))));
}

#[test]
fn dial_continues_after_caller_gives_up() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=2);
    let one = &nodes[&1];
    // The caller gives up before a handshake can finish, but the next caller can use the connection.
    // It runs on the node's only worker thread, so the handshake cannot advance while it polls.
    let peers = one.peers.clone();
    let hasty = async move { futures::FutureExt::now_or_never(peers.open(id(2), Protocol::Api)).is_none() };
    assert!(one.block(async { tokio::spawn(hasty).await }).unwrap());
    let next = one.peers.call(id(2), Protocol::Api, Bytes::from_static(b"ping"), Duration::from_secs(5), 100);
    assert_eq!(one.block(next), echo_of(id(1)));
}

#[test]
fn restarted_peer_is_reached_before_idle_timeout() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    let two = cluster.member(2);
    assert_eq!(one.echo(id(2)), echo_of(id(1)));
    let mut old = one.block(one.peers.open(id(2), Protocol::Api)).unwrap();
    let (node, key, addr) = two.kill();
    let back = Node::bind(&cluster, node, key, addr);
    // The first request on the old connection is answered with a reset. A later one uses a new connection.
    let short = Duration::from_millis(500);
    eventually("the restarted peer answers", || {
        let call = one.peers.call(id(2), Protocol::Api, Bytes::from_static(b"ping"), short, 100);
        one.block(call) == echo_of(id(1))
    });
    let error = one.block(old.recv.read_to_end(100)).unwrap_err();
    assert!(!format!("{error:?}").contains("TimedOut"), "{error:?}");
    assert_eq!(back.echo(id(1)), echo_of(id(2)));
}

#[test]
fn orderly_shutdown_is_detected_at_once() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=2);
    let mut stream = nodes[&1].block(nodes[&1].peers.open(id(2), Protocol::Api)).unwrap();
    nodes[&2].block(nodes[&2].peers.shutdown());
    assert!(nodes[&1].block(stream.recv.read_to_end(100)).is_err());
    assert_eq!(nodes[&2].echo(id(1)), Err(PeerError::ShuttingDown));
}

#[test]
fn removed_node_is_disconnected_at_once() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=3);
    let (one, two) = (&nodes[&1], &nodes[&2]);
    let mut dialled = one.block(one.peers.open(id(2), Protocol::Api)).unwrap();
    assert_eq!(two.echo(id(3)), echo_of(id(2)));
    cluster.remove(id(2));
    let error = one.block(dialled.recv.read_to_end(100)).unwrap_err();
    assert!(format!("{error:?}").contains("Closed"), "{error:?}");
    assert_eq!(one.echo(id(2)), Err(PeerError::Unknown(id(2))));
    assert_eq!(one.echo(id(3)), echo_of(id(1)), "the others go on");
}

#[test]
fn removed_node_with_old_table_is_refused() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    // It has its own table, which still contains all members.
    let own_table = tokio::sync::watch::channel(Arc::default()).0;
    let key = waifud_gossip::identity::NodeKey::generate().unwrap();
    let two = Node::bind_as(cluster.identity(id(2), key.clone()), key, any_port(), own_table.subscribe());
    cluster.admit(&two);
    own_table.send_replace(cluster.table.borrow().clone());
    assert_eq!(two.echo(id(1)), echo_of(id(2)));
    cluster.remove(id(2));
    let mut last = None;
    eventually("the removed node is refused", || {
        last = Some(two.echo(id(1)));
        matches!(last, Some(Err(PeerError::Refused { .. })))
    });
    let text = last.unwrap().unwrap_err().to_string();
    assert!(text.contains("not a member"), "{text}");
    drop(one);
}

#[test]
fn certificate_renewal_keeps_connections() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=3);
    let (one, two, three) = (&nodes[&1], &nodes[&2], &nodes[&3]);
    let mut stream = one.block(one.peers.open(id(2), Protocol::Api)).unwrap();
    let renewed = two.identity.borrow().renew(&cluster.ca, SystemTime::now()).unwrap();
    two.identity.send_replace(Arc::new(renewed));
    one.block(async {
        stream.send.write_all(b"ping").await.unwrap();
        stream.send.finish().unwrap();
        assert_eq!(stream.recv.read_to_end(100).await.unwrap(), format!("{}: ping", id(1)).as_bytes());
    });
    assert_eq!(three.echo(id(2)), echo_of(id(3)), "new connections see the new certificate");
    assert_eq!(two.echo(id(3)), echo_of(id(2)));
}

#[test]
fn members_accept_each_other_whichever_ca_signed_them() {
    let cluster = Cluster::new();
    let (one, three) = (cluster.member(1), cluster.member(3));
    let (other, key) = (Ca::generate(cluster.ca.cluster()).unwrap(), NodeKey::generate().unwrap());
    let identity = Identity::issue(&other, id(2), key.clone(), SystemTime::now()).unwrap();
    let two = Node::bind_as(identity, key, any_port(), cluster.table.subscribe());
    assert!(matches!(two.echo(id(1)), Err(PeerError::Impostor { .. } | PeerError::Refused { .. })));
    cluster.admit(&two);
    assert_eq!(two.echo(id(3)), echo_of(id(2)));
    eventually("the other direction", || one.echo(id(2)) == echo_of(id(1)));
    drop(three);
}

#[test]
fn rotated_key_is_accepted_after_commit() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=3);
    let (one, two, three) = (&nodes[&1], &nodes[&2], &nodes[&3]);
    let mut stream = one.block(one.peers.open(id(2), Protocol::Api)).unwrap();
    let rotated = Identity::issue(&cluster.ca, id(2), NodeKey::generate().unwrap(), SystemTime::now()).unwrap();
    two.identity.send_replace(Arc::new(rotated));
    // The new key is not committed yet, so no node accepts it.
    assert!(matches!(two.echo(id(3)), Err(PeerError::Refused { .. })));
    eventually("peers that dial it see a stranger", || matches!(three.echo(id(2)), Err(PeerError::Impostor { .. })));
    cluster.admit(two);
    eventually("the new key is accepted", || two.echo(id(3)) == echo_of(id(2)));
    assert_eq!(three.echo(id(2)), echo_of(id(3)));
    one.block(async {
        stream.send.write_all(b"ping").await.unwrap();
        stream.send.finish().unwrap();
        assert_eq!(stream.recv.read_to_end(100).await.unwrap(), format!("{}: ping", id(1)).as_bytes());
    });
}

#[test]
fn call_errors_are_specific() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=2);
    let one = &nodes[&1];
    let call = |protocol, limit| {
        one.block(one.peers.call(id(2), protocol, Bytes::from_static(b"ping"), Duration::from_secs(5), limit))
    };
    assert_eq!(call(Protocol::Api, 3), Err(PeerError::TooLong { node: id(2), limit: 3 }));
    assert!(matches!(call(Protocol::Raft, 100), Err(PeerError::Reset { .. } | PeerError::Lost { .. })));
    assert_eq!(one.echo(id(1)), Err(PeerError::Myself(id(1))));
    assert_eq!(one.echo(id(9)), Err(PeerError::Unknown(id(9))));
}

/// A network between `one` and `other` that can lose all packets. Packets to its address from one of them reach the
/// other.
struct Wire {
    cut: AtomicBool,
    socket: UdpSocket,
}

impl Wire {
    fn between(one: SocketAddr, other: SocketAddr) -> Arc<Self> {
        let wire = Arc::new(Self { cut: AtomicBool::new(false), socket: UdpSocket::bind(any_port()).unwrap() });
        let weak = Arc::downgrade(&wire);
        wire.socket.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        std::thread::spawn(move || {
            let mut packet = [0; 1 << 16];
            while let Some(wire) = weak.upgrade() {
                if let Ok((length, from)) = wire.socket.recv_from(&mut packet)
                    && !wire.cut.load(Ordering::Relaxed)
                {
                    let to = if from == one { other } else { one };
                    wire.socket.send_to(&packet[..length], to).unwrap();
                }
            }
        });
        wire
    }
}

/// Records the requests that it gets.
#[derive(Default)]
struct RequestLog(Mutex<Vec<Vec<u8>>>);

#[async_trait]
impl Service for RequestLog {
    async fn serve(&self, _: NodeId, mut stream: PeerStream) {
        let Ok(request) = stream.recv.read_to_end(100).await else { return };
        self.0.lock().push(request);
        let _ = stream.send.write_all(b"done").await;
    }
}

#[test]
fn abandoned_request_is_not_carried_out_later() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=2);
    let (one, two) = (&nodes[&1], &nodes[&2]);
    let wire = Wire::between(one.addr, two.addr);
    let there = Peer { addr: wire.socket.local_addr().unwrap(), ..two.as_peer() };
    cluster.table.send_modify(|table| drop(Arc::make_mut(table).insert(two.id, there)));
    let request_log = Arc::new(RequestLog::default());
    two.peers.register(Protocol::Raft, request_log.clone());
    let call = |word: &'static [u8], patience| {
        one.block(one.peers.call(two.id, Protocol::Raft, Bytes::from_static(word), patience, 100))
    };
    call(b"first", DEADLINE).unwrap();
    wire.cut.store(true, Ordering::Relaxed);
    let lost = call(b"lost", Duration::from_millis(300)).unwrap_err();
    assert!(matches!(lost, PeerError::Timeout { .. }), "{lost}");
    one.block(async {
        let mut sender = RequestSender::on(one.peers.open(two.id, Protocol::Raft).await.unwrap().send);
        sender.write_all(b"lost").await.unwrap();
        sender.shutdown().await.unwrap();
    });
    wire.cut.store(false, Ordering::Relaxed);
    // Each answer shows that earlier data was lost, which QUIC would then send again.
    for _ in 0..10 {
        call(b"later", DEADLINE).unwrap();
    }
    let asked = request_log.0.lock();
    assert_eq!((asked[0].as_slice(), asked.len()), (&b"first"[..], 11));
    assert!(asked[1..].iter().all(|word| word == b"later"), "{asked:?}");
}

#[test]
fn garbage_is_ignored() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=2);
    let target = nodes[&2].addr;
    let socket = UdpSocket::bind(any_port()).unwrap();
    let mut noise = 0x9e37_79b9_7f4a_7c15_u64;
    for round in 0..2_000_usize {
        let datagram: Vec<u8> = (0..(round * 7) % 1_400)
            .map(|_| {
                noise ^= noise << 13;
                noise ^= noise >> 7;
                noise ^= noise << 17;
                noise as u8
            })
            .collect();
        // Every fourth datagram looks like the first packet of a QUIC connection, except for its cryptography.
        let datagram = if round % 4 == 0 { forged_initial(&datagram) } else { datagram };
        // The receive buffer may be full, which does not matter here.
        let _ = socket.send_to(&datagram, target);
    }
    // The first packets of the member may be lost among the garbage.
    eventually("a member gets through", || nodes[&1].echo(id(2)) == echo_of(id(1)));
}

/// A packet with a long header, version 1, connection ids and a length, followed by random data (RFC 9000, section
/// 17.2.2).
fn forged_initial(noise: &[u8]) -> Vec<u8> {
    let mut packet = vec![0xc3, 0, 0, 0, 1, 8, 1, 2, 3, 4, 5, 6, 7, 8, 8, 8, 7, 6, 5, 4, 3, 2, 1, 0, 0x44, 0x80];
    packet.extend_from_slice(noise);
    packet.resize(1_200, 0xa5);
    packet
}

#[test]
fn members_can_connect_during_a_flood() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=2);
    let two = &nodes[&2];
    // More at once than are admitted without proof of their address.
    let flood = two.runtime.spawn({
        let target = two.addr;
        async move {
            let strangers: Vec<_> =
                (0..40).map(|_| quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap()).collect();
            let tries = strangers.iter().map(|stranger| {
                let config = super::refusals::stranger_config(b"waifud/1");
                stranger.connect_with(config, target, "x.node.waifud.internal").unwrap()
            });
            timeout(DEADLINE, futures::future::join_all(tries)).await.unwrap().into_iter().filter(Result::is_ok).count()
        }
    });
    assert_eq!(nodes[&1].echo(id(2)), echo_of(id(1)));
    two.block(flood).unwrap();
    assert_eq!(nodes[&1].echo(id(2)), echo_of(id(1)));
}

/// Answers later than an unused connection is closed.
struct Slow;

#[async_trait]
impl Service for Slow {
    async fn serve(&self, _: NodeId, mut stream: PeerStream) {
        tokio::time::sleep(Duration::from_secs(65)).await;
        stream.send.write_all(b"late").await.unwrap();
    }
}

#[test]
fn unused_connection_is_closed_but_not_one_with_a_long_request() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=3);
    nodes[&2].peers.register(Protocol::Image, Arc::new(Slow));
    assert_eq!(nodes[&1].echo(id(3)), echo_of(id(1)));
    let call = nodes[&1].peers.call(id(2), Protocol::Image, Bytes::new(), Duration::from_mins(5), 100);
    assert_eq!(nodes[&1].runtime.block_on(call).unwrap(), "late");
    eventually("the connection is closed", || nodes[&3].peers.acceptance() == Acceptance::Unanswered);
    assert_eq!(nodes[&1].echo(id(3)), echo_of(id(1)));
}

#[test]
fn raft_is_served_while_the_other_services_hang() {
    let cluster = Cluster::new();
    let nodes = members(&cluster, 1..=2);
    let never_run = tokio::runtime::Builder::new_current_thread().build().unwrap();
    for protocol in [Protocol::Raft, Protocol::Image] {
        let _inside = never_run.enter();
        nodes[&2].peers.register(protocol, Arc::new(RequestLog::default()));
    }
    let call = |protocol, patience| nodes[&1].block(nodes[&1].peers.call(id(2), protocol, Bytes::new(), patience, 100));
    assert!(matches!(call(Protocol::Image, Duration::from_millis(500)), Err(PeerError::Timeout { .. })));
    call(Protocol::Raft, DEADLINE).unwrap();
}
