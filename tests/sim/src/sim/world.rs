//! The state of a simulation: three hosts, the running daemons, the network and the client. The scenario acts on it, and it
//! checks the invariants.

use super::{
    Run,
    client::{Client, NodeAccess, TOKEN},
    clock::WallClock,
    fabric::Fabric,
    founding,
    gossip::{self, Gossip},
    host::{Host, join_data},
    invariants::{self, ClusterView, Invariant, Replica},
    node::Node,
    panics,
    planted::Planted,
    rng::SimRng,
    tally::Tally,
    trace::Trace,
};
use anyhow::{Context, Result, anyhow};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    task::AbortHandle,
    time::{Instant, sleep},
};
use waifud_consensus::{Handle, Proposal, Role};
use waifud_model::{
    command::{Actor, Command, Origin, RequestKey},
    digest::Blake3,
    ids::{ClusterId, NodeId, TokenId, VmId},
    level,
    name::NodeName,
    node::Capacity,
    scope::Scope,
    time::Timestamp,
    token::{ApiToken, Role as Rights},
};

const NODES: u8 = 3;

/// The limit for the nodes to become voters. It takes much less on a network without faults.
const VOTERS_READY: Duration = Duration::from_secs(30);

/// Everything that one run simulates.
#[derive(Debug)]
pub(crate) struct World {
    pub(crate) trace: Trace,
    pub(crate) rng: SimRng,
    pub(crate) fabric: Fabric,
    pub(crate) gossip: Gossip,
    pub(crate) hosts: Vec<Host>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) client: Client,
    pub(crate) planted: Option<Planted>,
    /// In one run of five, the last machine only votes.
    pub(crate) witness: Option<NodeId>,
    pub(crate) tally: Tally,
    invariants: Vec<Box<dyn Invariant>>,
    known: BTreeMap<NodeId, Replica>,
    began: Instant,
    rounds: AbortHandle,
}

impl World {
    /// Three machines, each with only a foreign domain.
    pub(crate) fn new(run: Run) -> Result<Self> {
        let began = Instant::now();
        let trace = Trace::new(run.echo);
        let mut rng = SimRng::new(run.seed);
        let fabric = Fabric::new(rng.fork(), trace.clone());
        let gossip = Gossip::default();
        let mut hosts = Vec::new();
        for number in 1..=NODES {
            let foreign = VmId::from_random(rng.bytes());
            hosts.push(Host::new(number, run.dir.join(format!("n{number}")), WallClock::new(began), foreign)?);
        }
        let rounds = tokio::spawn(rounds(gossip.clone(), fabric.clone(), hosts.clone())).abort_handle();
        Ok(Self {
            client: Client::new(trace.clone(), run.planted),
            trace,
            rng,
            fabric,
            gossip,
            witness: hosts.last().map(|host| host.id).filter(|_| run.seed % 5 == 4),
            hosts,
            nodes: BTreeMap::new(),
            planted: run.planted,
            tally: Tally::default(),
            invariants: invariants::all(),
            known: BTreeMap::new(),
            began,
            rounds,
        })
    }

    /// Creates a cluster of all machines.
    pub(crate) async fn create_cluster(&mut self) -> Result<()> {
        let hosts = self.hosts.clone();
        let founder = hosts.first().context("there are no hosts")?;
        self.start(founder).await?;
        self.handle(founder.id)?.bootstrap().await?;
        // Some clusters are in the middle of an upgrade from the last release until everything is repaired.
        let level = if self.rng.permille(700) { level::NEWEST } else { level::BASE };
        // The smallest subnets have room for thirteen guests a node, so that addresses are reused.
        let [init, join] =
            founding::init(ClusterId::from_random(self.rng.bytes()), 28, join_data(founder.number)?, level);
        self.as_root(founder.id, "init", init).await?;
        self.as_root(founder.id, "join-token", join).await?;
        let api = ApiToken {
            id: TokenId::from_random(TOKEN),
            description: "the client".to_owned(),
            hash: Blake3::of(b"secret"),
            role: Rights::Admin,
            expires_at: None,
            created_at: Timestamp(0),
            scope: Scope::default(),
            limits: None,
            session: None,
            person: None,
            creators: Vec::new(),
        };
        self.as_root(founder.id, "api-token", Command::CreateApiToken(Box::new(api))).await?;
        for host in &hosts[1..] {
            let mut new = join_data(host.number)?;
            if self.witness == Some(host.id) {
                new.capacity = Capacity::of_witness(new.capacity.arch);
            }
            self.start(host).await?;
            let add = founding::add_node(new);
            let joined = self.as_root(founder.id, &format!("add-{}", host.name), add).await?;
            self.fabric.joined(host.id, joined);
        }
        let voters = hosts.len();
        let mut status = self.handle(founder.id)?.status();
        let ready = status.wait_for(|status| status.voters.len() == voters && !status.membership_changing);
        tokio::time::timeout(VOTERS_READY, ready).await.context("the nodes do not become voters")??;
        Ok(())
    }

    /// Raises the cluster's feature level, unless it is that high already.
    pub(crate) async fn raise_level(&mut self, wanted: u32) -> Result<()> {
        let node = *self.running().first().context("no node runs")?;
        let handle = self.handle(node)?.clone();
        let level = handle.applied().borrow().level;
        for level in level + 1..=wanted {
            let key = format!("level-{level}-{}", self.rng.number());
            let request = RequestKey { body: Blake3::of(key.as_bytes()), key, origin: Origin::Internal };
            let command = Command::RaiseFeatureLevel(level);
            handle.propose(Proposal { request, actor: Actor::Node(node), command, request_id: None }).await?;
        }
        Ok(())
    }

    async fn as_root(&self, node: NodeId, key: &str, command: Command) -> Result<u64> {
        let request = RequestKey { key: key.to_owned(), body: Blake3::of(key.as_bytes()), origin: Origin::Client };
        let actor = Actor::Local { node, uid: 0 };
        Ok(self.handle(node)?.propose(Proposal { request, actor, command, request_id: None }).await?.index)
    }

    pub(crate) async fn start(&mut self, host: &Host) -> Result<()> {
        let boot = self.rng.number();
        let node = Node::start(host, &self.fabric, &self.gossip, boot, self.planted).await?;
        self.trace.line(format_args!("{} starts", host.name));
        self.nodes.insert(host.id, node);
        Ok(())
    }

    pub(crate) fn access(&self, node: NodeId) -> Result<NodeAccess> {
        let running = self.nodes.get(&node).ok_or_else(|| anyhow!("node {node} does not run"))?;
        let host = self.hosts.iter().find(|host| host.id == node).context("a node without a host")?;
        Ok(NodeAccess {
            handle: running.handle.clone(),
            node,
            alive_nodes: self.gossip.alive_nodes(node),
            overrides: running.overrides.clone(),
            stop: running.stop.clone(),
            clock: host.clock.clone(),
        })
    }

    pub(crate) fn handle(&self, node: NodeId) -> Result<&Handle> {
        self.nodes.get(&node).map(|node| &node.handle).ok_or_else(|| anyhow!("node {node} does not run"))
    }

    /// All nodes, running or not.
    pub(crate) fn names(&self) -> Vec<(NodeId, NodeName)> {
        self.hosts.iter().map(|host| (host.id, host.name.clone())).collect()
    }

    pub(crate) fn running(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// The current replicas of all running nodes.
    pub(crate) async fn replicas(&mut self) -> Result<Vec<Replica>> {
        let mut replicas = Vec::new();
        for (id, node) in &self.nodes {
            let status = node.handle.status().borrow().clone();
            let leads = (status.role == Role::Leader).then_some(status.term);
            let halted = status.halted;
            self.tally.terms = self.tally.terms.max(status.term);
            let index = node.handle.applied().borrow().index;
            let replica = match self.known.remove(id) {
                Some(known) if known.index == index => Replica { leads, halted, ..known },
                _ => Replica { leads, halted, ..read(*id, &node.handle).await? },
            };
            replicas.push(replica);
        }
        self.known = replicas.iter().map(|replica| (replica.node, replica.clone())).collect();
        Ok(replicas)
    }

    /// Checks all invariants and returns the first violation.
    pub(crate) async fn check(&mut self) -> Result<Option<String>> {
        if let Some(panic) = panics::take() {
            return Ok(Some(format!("a panic: {panic}")));
        }
        let replicas = self.replicas().await?;
        for Replica { node, index, digest, leads, .. } in &replicas {
            let leads = leads.map_or(String::new(), |term| format!(", leads term {term}"));
            self.trace.line(format_args!("{node} at {index} {}{leads}", digest.short()));
        }
        self.tally.steps += 1;
        let oracle = self.client.oracle.lock();
        let view = ClusterView { replicas: &replicas, hosts: &self.hosts, oracle: &oracle };
        for invariant in &mut self.invariants {
            if let Err(what) = invariant.check(&view) {
                return Ok(Some(format!("{}: {what}", invariant.name())));
            }
        }
        Ok(None)
    }

    pub(crate) fn count(&mut self) -> Tally {
        let oracle = self.client.oracle.lock();
        (self.tally.messages, self.tally.snapshots) = self.fabric.counts();
        self.tally.writes = oracle.writes;
        self.tally.refused = oracle.refused;
        self.tally.unanswered = oracle.unanswered;
        self.tally.alone = oracle.alone;
        self.tally.vms = oracle.created().count() as u64;
        self.tally.millis = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.tally
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.rounds.abort();
    }
}

/// A consistent copy of a replica. If an entry was applied between the two reads, it reads again.
async fn read(node: NodeId, handle: &Handle) -> Result<Replica> {
    loop {
        let (index, digest) = handle.state_digest().await?;
        let (state, same) = handle.read(|view| Ok((view.whole()?, view.digest()?))).await?;
        if same == digest {
            return Ok(Replica { node, index, digest, state: Arc::new(state), leads: None, halted: None });
        }
    }
}

async fn rounds(gossip: Gossip, fabric: Fabric, hosts: Vec<Host>) {
    loop {
        hosts.iter().for_each(|host| gossip.receive(host.id, &fabric, gossip::offset(host, &hosts)));
        sleep(gossip::ROUND).await;
    }
}
