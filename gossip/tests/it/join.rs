//! Tests of joining with valid and invalid tokens.

use crate::cluster::{Cluster, DEADLINE, Node, any_port, echo_of, id};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};
use tokio::time::timeout;
use waifud_gossip::{
    Peer, PeerTable,
    identity::{Ca, NodeKey},
    join::{
        Admission, Applicant, AttemptError, JoinError, JoinHandler, JoinRefusal, JoinToken, Joined, JoiningNode,
        Prepared, SECRET_LEN, redeem, token_key,
    },
};
use waifud_model::{
    digest::{Fingerprint, Sha256},
    ids::{ClusterId, NodeId, TokenId},
    node::{Arch, Capacity},
    size::ByteSize,
};

const SECRET: [u8; SECRET_LEN] = [7; SECRET_LEN];

/// A state with one token, as the node would store it in consensus.
struct TestHandler {
    ca: (Vec<u8>, Vec<u8>),
    table: tokio::sync::watch::Sender<Arc<PeerTable>>,
    state: Mutex<State>,
}

struct State {
    uses_left: u32,
    expired: bool,
    quorum: bool,
    /// The next admission is committed, but its answer is lost.
    lose_answer: bool,
    /// Another member admits the same machine between `prepare` and `admit`.
    race: bool,
    commits: Vec<Applicant>,
    next: u64,
}

impl TestHandler {
    fn open(cluster: &Cluster, member: &Node, uses_left: u32) -> Arc<Self> {
        let handler = Arc::new(Self {
            ca: (cluster.ca.certificate().to_vec(), cluster.ca.key_der()),
            table: cluster.table.clone(),
            state: Mutex::new(State {
                uses_left,
                expired: false,
                quorum: true,
                lose_answer: false,
                race: false,
                commits: Vec::new(),
                next: 100,
            }),
        });
        member.peers.accept_joins(handler.clone());
        handler
    }

    fn holder(&self, key: Fingerprint) -> Option<NodeId> {
        self.table.borrow().iter().find(|(_, peer)| peer.fingerprint == key).map(|(id, _)| *id)
    }

    fn mint(&self) -> NodeId {
        let mut state = self.state.lock();
        state.next += 1;
        id(state.next)
    }

    fn commit(&self, node: NodeId, applicant: &Applicant) {
        let mut state = self.state.lock();
        state.uses_left -= 1;
        state.commits.push(applicant.clone());
        let peer = Peer { name: applicant.name.clone(), addr: applicant.advertise, fingerprint: applicant.fingerprint };
        self.table.send_modify(|table| {
            Arc::make_mut(table).insert(node, peer);
        });
    }

    fn commits(&self) -> usize {
        self.state.lock().commits.len()
    }
}

#[async_trait]
impl JoinHandler for TestHandler {
    async fn token_key(&self, token: TokenId) -> Result<[u8; 32], JoinRefusal> {
        if token == TokenId::from_random(1) { Ok(token_key(&SECRET)) } else { Err(JoinRefusal::UnknownToken) }
    }

    async fn prepare(&self, _token: TokenId, applicant: &Applicant) -> Result<Prepared, JoinRefusal> {
        let ca = Ca::from_der(&self.ca.0, &self.ca.1).unwrap();
        if let Some(node) = self.holder(applicant.fingerprint) {
            return Ok(Prepared { node, ca });
        }
        {
            let state = self.state.lock();
            if state.expired {
                return Err(JoinRefusal::Expired);
            }
            if state.uses_left == 0 {
                return Err(JoinRefusal::UsedUp);
            }
        }
        Ok(Prepared { node: self.mint(), ca })
    }

    async fn admit(&self, _token: TokenId, node: NodeId, applicant: &Applicant) -> Result<Admission, JoinRefusal> {
        let (quorum, race) = {
            let state = self.state.lock();
            (state.quorum, state.race)
        };
        if !quorum {
            return Err(JoinRefusal::Unavailable("there is no quorum".into()));
        }
        if race && self.holder(applicant.fingerprint).is_none() {
            self.commit(self.mint(), applicant);
        }
        let node = match self.holder(applicant.fingerprint) {
            Some(holder) => holder,
            None => {
                self.commit(node, applicant);
                node
            }
        };
        let lose = std::mem::take(&mut self.state.lock().lose_answer);
        if lose {
            return Err(JoinRefusal::Unavailable("the answer was lost".into()));
        }
        Ok(Admission { node, peers: (**self.table.borrow()).clone(), extra: b"welcome".to_vec() })
    }
}

fn token(cluster: &Cluster, addresses: Vec<SocketAddr>) -> JoinToken {
    JoinToken::new(cluster.ca.cluster(), cluster.ca.pin(), TokenId::from_random(1), SECRET, addresses).unwrap()
}

fn joining_node(advertise: SocketAddr) -> JoiningNode {
    let size: ByteSize = "1GiB".parse().unwrap();
    let capacity =
        Capacity { cpus: 4, threads: 2, memory: size, disk: size, arch: Arch::X86_64, kvm: false, bridges: Vec::new() };
    JoiningNode { name: "newcomer".parse().unwrap(), advertise, capacity }
}

fn join(member: &Node, token: &JoinToken, key: &NodeKey) -> Result<Joined, JoinError> {
    // With its own runtime, so that the member can answer meanwhile.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let advertise = SocketAddr::new("0.0.0.0".parse().unwrap(), member.addr.port() ^ 1);
    runtime.block_on(async { timeout(DEADLINE, redeem(token, &joining_node(advertise), key)).await.unwrap() })
}

fn failed_attempts(error: JoinError) -> BTreeMap<SocketAddr, AttemptError> {
    match error {
        JoinError::Nobody(attempts) => attempts.into_iter().collect(),
        other => panic!("{other}"),
    }
}

#[test]
fn machine_with_token_becomes_a_member() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    let handler = TestHandler::open(&cluster, &one, 1);
    let key = NodeKey::generate().unwrap();
    let joined = join(&one, &token(&cluster, vec![one.addr]), &key).unwrap();
    assert_eq!(joined.extra, b"welcome");
    assert_eq!(joined.identity.subject().cluster, cluster.ca.cluster());
    assert_eq!(joined.identity.fingerprint(), key.fingerprint());
    // It sent no address of its own, so the member used the one it connected from.
    assert_eq!(joined.peers[&joined.identity.node()].addr.ip(), one.addr.ip());
    assert_eq!(handler.commits(), 1);
    // The new identity can be used to connect to members.
    let node = Node::bind_as(joined.identity, key, any_port(), cluster.table.subscribe());
    assert_eq!(node.echo(id(1)), echo_of(node.id));
}

#[test]
fn token_of_another_ca_finds_no_member() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    let handler = TestHandler::open(&cluster, &one, 1);
    let pin = Sha256([9; 32]);
    let wrong = JoinToken::new(cluster.ca.cluster(), pin, TokenId::from_random(1), SECRET, vec![one.addr]).unwrap();
    let attempts = failed_attempts(join(&one, &wrong, &NodeKey::generate().unwrap()).unwrap_err());
    let error = &attempts[&one.addr];
    assert!(matches!(error, AttemptError::NotTheCluster(why) if why.contains("CA")), "{error}");
    assert_eq!(handler.commits(), 0);
}

#[test]
fn token_of_another_cluster_finds_no_member() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    TestHandler::open(&cluster, &one, 1);
    let other = ClusterId::from_random([8; 16]);
    let wrong = JoinToken::new(other, cluster.ca.pin(), TokenId::from_random(1), SECRET, vec![one.addr]).unwrap();
    let attempts = failed_attempts(join(&one, &wrong, &NodeKey::generate().unwrap()).unwrap_err());
    let error = &attempts[&one.addr];
    assert!(matches!(error, AttemptError::NotTheCluster(why) if why.contains("another cluster")), "{error}");
}

#[test]
fn wrong_token_secret_is_refused() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    let handler = TestHandler::open(&cluster, &one, 1);
    let addresses = vec![one.addr, one.addr];
    let (ca, id) = (&cluster.ca, TokenId::from_random(1));
    let wrong = JoinToken::new(ca.cluster(), ca.pin(), id, [8; SECRET_LEN], addresses.clone()).unwrap();
    let error = join(&one, &wrong, &NodeKey::generate().unwrap()).unwrap_err();
    assert!(matches!(error, JoinError::Refused { refusal: JoinRefusal::WrongSecret, .. }), "{error}");

    let unknown = JoinToken::new(ca.cluster(), ca.pin(), TokenId::from_random(2), SECRET, addresses).unwrap();
    let attempts = failed_attempts(join(&one, &unknown, &NodeKey::generate().unwrap()).unwrap_err());
    assert!(matches!(attempts[&one.addr], AttemptError::Refused(JoinRefusal::UnknownToken)));
    assert_eq!(handler.commits(), 0);
}

#[test]
fn expired_and_used_up_tokens_are_refused() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    let handler = TestHandler::open(&cluster, &one, 0);
    let token = token(&cluster, vec![one.addr]);
    let error = join(&one, &token, &NodeKey::generate().unwrap()).unwrap_err();
    assert!(matches!(error, JoinError::Refused { refusal: JoinRefusal::UsedUp, .. }), "{error}");
    handler.state.lock().expired = true;
    let error = join(&one, &token, &NodeKey::generate().unwrap()).unwrap_err();
    assert!(matches!(error, JoinError::Refused { refusal: JoinRefusal::Expired, .. }), "{error}");
    assert!(error.to_string().contains("waifuctl cluster token create"), "{error}");
}

#[test]
fn failed_join_can_be_repeated() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    let handler = TestHandler::open(&cluster, &one, 1);
    handler.state.lock().quorum = false;
    let (token, key) = (token(&cluster, vec![one.addr]), NodeKey::generate().unwrap());
    let attempts = failed_attempts(join(&one, &token, &key).unwrap_err());
    assert!(matches!(attempts[&one.addr], AttemptError::Refused(JoinRefusal::Unavailable(_))));
    assert_eq!((handler.commits(), cluster.table.borrow().len()), (0, 1));
    handler.state.lock().quorum = true;
    join(&one, &token, &key).unwrap();
    assert_eq!((handler.commits(), cluster.table.borrow().len()), (1, 2));
}

#[test]
fn join_with_lost_answer_can_be_repeated() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    let handler = TestHandler::open(&cluster, &one, 1);
    handler.state.lock().lose_answer = true;
    let (token, key) = (token(&cluster, vec![one.addr]), NodeKey::generate().unwrap());
    failed_attempts(join(&one, &token, &key).unwrap_err());
    assert_eq!(handler.commits(), 1);
    // The only use of the token is taken, so other machines are refused.
    let other = join(&one, &token, &NodeKey::generate().unwrap()).unwrap_err();
    assert!(matches!(other, JoinError::Refused { refusal: JoinRefusal::UsedUp, .. }), "{other}");
    let joined = join(&one, &token, &key).unwrap();
    assert_eq!(handler.commits(), 1);
    assert_eq!(joined.peers[&joined.identity.node()].fingerprint, key.fingerprint());
}

#[test]
fn simultaneous_joins_give_one_id() {
    let cluster = Cluster::new();
    let one = cluster.member(1);
    let handler = TestHandler::open(&cluster, &one, 1);
    handler.state.lock().race = true;
    let key = NodeKey::generate().unwrap();
    let joined = join(&one, &token(&cluster, vec![one.addr]), &key).unwrap();
    assert_eq!(handler.commits(), 1);
    assert_eq!(joined.peers[&joined.identity.node()].fingerprint, key.fingerprint());
}

#[test]
fn failed_join_lists_every_address() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.member(1), cluster.member(2));
    TestHandler::open(&cluster, &one, 2);
    let closed = std::net::UdpSocket::bind(any_port()).unwrap();
    let silent = closed.local_addr().unwrap();
    // The first address does not answer, the second does not allow joins, the third does.
    let key = NodeKey::generate().unwrap();
    join(&one, &token(&cluster, vec![silent, two.addr, one.addr]), &key).unwrap();

    let error = join(&one, &token(&cluster, vec![silent, two.addr]), &key).unwrap_err();
    let text = error.to_string();
    let attempts = failed_attempts(error);
    assert!(matches!(attempts[&silent], AttemptError::NoAnswer), "{text}");
    assert!(matches!(&attempts[&two.addr], AttemptError::Ended(why) if why.contains("cannot let others join")));
    assert!(text.contains(&silent.to_string()) && text.contains(&two.addr.to_string()), "{text}");
}
