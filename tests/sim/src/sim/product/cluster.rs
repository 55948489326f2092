//! Three machines whose daemons take turns, and the way to their API.

use super::daemon::{CLUSTER, Daemon, Host, Network};
use crate::sim::{Planted, Run, SimRng, Tally, clock, fabric::Fabric, founding, trace::Trace};
use anyhow::{Context as _, Result, bail};
use axum::body::Body;
use futures::FutureExt as _;
use http::{Request, Response};
use serde_json::Value;
use std::time::Duration;
use tokio_util::task::AbortOnDropHandle;
use waifud_api::headers;
use waifud_consensus::{Proposal, ProposeError};
use waifud_model::{
    command::{Actor, Command, Origin, RequestKey},
    digest::Blake3,
    ids::ClusterId,
    level,
    scope::Scope,
    token::Role,
};
use waifud_storage::volumes::fake_ceph::FakeCeph;
use waifud_web::Caller;

/// How long each daemon runs before it is the next one's turn.
pub(super) const TICK: Duration = Duration::from_millis(20);
/// Longer than any request takes that gets an answer.
const PATIENCE: Duration = Duration::from_mins(4);

/// A request that a node is serving.
pub(super) type Pending = AbortOnDropHandle<Response<Vec<u8>>>;

#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) trace: Trace,
    pub(super) rng: SimRng,
    pub(super) tally: Tally,
    pub(super) hosts: Vec<Host>,
    pub(super) daemons: Vec<Option<Daemon>>,
    pub(super) network: Network,
    /// The host whose alarm has gone off. No time passes until this is taken.
    pub(super) alarm: Option<usize>,
    /// The highest log index in any answer, as a client keeps it.
    pub(super) index: u64,
    /// The time by the machines' monotonic clocks.
    pub(super) uptime: Duration,
    /// How long a [`TICK`] is by the monotonic clock of each machine.
    pub(super) ticks: [Duration; 3],
    /// For each frozen daemon, how long it has stood still.
    frozen: [Option<Duration>; 3],
    pub(super) planted: Option<Planted>,
}

impl Cluster {
    pub(super) fn create(run: Run, ceph: Option<FakeCeph>) -> Result<Self> {
        clock::simulate();
        let (trace, mut rng) = (Trace::new(run.echo), SimRng::new(run.seed));
        let network = Network::new(Fabric::new(rng.fork(), trace.clone()));
        let host = |number| Host::new(number, &run.dir, run.planted, ceph.as_ref().map(|ceph| ceph.for_host(number)));
        let hosts = (1..=3).map(host).collect::<Result<Vec<_>>>()?;
        if run.planted == Some(Planted::IgnoredWatchers) {
            ceph.iter().for_each(FakeCeph::hide_watchers);
        }
        if matches!(run.planted, Some(Planted::EarlyResume | Planted::RunBeforeRegister)) {
            hosts.iter().for_each(|host| host.hypervisor.run_at_once());
        }
        let daemons = hosts.iter().map(|host| Daemon::start(host, &network).map(Some)).collect::<Result<_>>()?;
        let tally = Tally::default();
        let (alarm, index, uptime, frozen) = Default::default();
        let (ticks, planted) = ([TICK; 3], run.planted);
        let mut cluster =
            Self { trace, rng, tally, hosts, daemons, network, alarm, index, uptime, ticks, frozen, planted };
        let founder = cluster.daemon(0)?.consensus.clone();
        cluster.finish(0, async move { founder.bootstrap().await })??;
        for command in founding::init(ClusterId::from_random(CLUSTER), 24, cluster.hosts[0].node.clone(), level::NEWEST)
        {
            cluster.propose(command)?;
        }
        for at in 1..3 {
            cluster.propose(founding::add_node(cluster.hosts[at].node.clone()))?;
        }
        let status = cluster.daemon(0)?.consensus.status();
        cluster.run_until(PATIENCE, |_| status.borrow().voters.len() == 3 && !status.borrow().membership_changing);
        Ok(cluster)
    }

    pub(super) fn daemon(&self, at: usize) -> Result<&Daemon> {
        self.daemons[at].as_ref().with_context(|| format!("the daemon of n{} does not run", at + 1))
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|at| self.daemons[*at].is_some()).collect()
    }

    /// Runs until the condition holds, the time is over or an alarm goes off. Returns whether it holds.
    pub(super) fn run_until(&mut self, most: Duration, mut condition: impl FnMut(&Self) -> bool) -> bool {
        let end = self.uptime + most;
        while !condition(self) {
            if self.uptime >= end || self.alarm.is_some() {
                return false;
            }
            for (at, daemon) in self.daemons.iter().enumerate() {
                let tick = self.ticks[at];
                self.hosts[at].network.leases.lock().now += tick;
                if let Some(missed) = &mut self.frozen[at] {
                    *missed += tick;
                } else if daemon
                    .as_ref()
                    .is_some_and(|daemon| daemon.process.run(async { tokio::time::sleep(tick).await }).is_none())
                {
                    self.alarm = Some(at);
                }
            }
            clock::advance(TICK);
            self.uptime += TICK;
        }
        true
    }

    pub(super) fn run_for(&mut self, time: Duration) {
        self.run_until(time, |_| false);
    }

    pub(super) fn freeze(&mut self, at: usize) {
        if self.daemons[at].is_some() {
            self.frozen[at].get_or_insert_default();
        }
    }

    pub(super) fn thaw(&mut self, at: usize) {
        self.daemons[at].iter().zip(self.frozen[at].take()).for_each(|(daemon, missed)| daemon.skip(missed));
    }

    /// Lets time pass in which no daemon does anything.
    pub(super) fn skip(&mut self, time: Duration) {
        self.hosts.iter().for_each(|host| host.network.leases.lock().now += time);
        self.daemons.iter().flatten().for_each(|daemon| daemon.skip(time));
        clock::advance(time);
        self.uptime += time;
    }

    fn finish<T: Send + 'static>(&mut self, at: usize, work: impl Future<Output = T> + Send + 'static) -> Result<T> {
        let task = self.daemon(at)?.process.handle().spawn(work);
        self.run_until(PATIENCE, |_| task.is_finished());
        Ok(task.now_or_never().context("a call to the replica does not end")??)
    }

    /// Proposes a command for which the simulation lacks the way through the API, and waits for a quorum if necessary.
    pub(super) fn propose(&mut self, command: Command) -> Result<()> {
        let key = self.rng.number().to_string();
        let request = RequestKey { body: Blake3::of(key.as_bytes()), key, origin: Origin::Client };
        let actor = self.root(0).actor;
        let proposal = Proposal { request, actor, command, request_id: None };
        let end = self.uptime + PATIENCE;
        loop {
            let (consensus, proposal) = (self.daemon(0)?.consensus.clone(), proposal.clone());
            match self.finish(0, async move { consensus.propose(proposal).await })? {
                Ok(committed) => {
                    self.index = self.index.max(committed.index);
                    return Ok(());
                }
                Err(error) if self.uptime > end || matches!(error, ProposeError::Rejected { .. }) => {
                    bail!("the cluster takes no command: {error:?}")
                }
                Err(_) => self.run_for(Duration::from_millis(200)),
            }
        }
    }

    fn root(&self, at: usize) -> Caller {
        Caller {
            actor: Actor::Local { node: self.hosts[at].node.id, uid: 0 },
            role: Role::Admin,
            scope: Scope::default(),
        }
    }

    /// Sends a request such as `GET vms` to a node.
    pub(super) fn send(&self, at: usize, line: &str, body: &Value, key: u64) -> Result<Pending> {
        let (method, path) = line.split_once(' ').context("a request without a method")?;
        let request = Request::builder().method(method).uri(format!("/api/v1/{path}")).extension(self.root(at));
        let request = request.header(headers::INDEX, self.index).header(headers::IDEMPOTENCY_KEY, key);
        let request = match body {
            Value::Null => request.body(Body::empty())?,
            _ => request.header("content-type", "application/json").body(body.to_string().into())?,
        };
        self.network.serve(self.hosts[at].node.id, request).context("the daemon does not run")
    }

    /// Waits for an answer, or for an alarm.
    pub(super) fn wait_for(&mut self, pending: &Pending) {
        self.run_until(PATIENCE, |_| pending.is_finished());
    }

    /// The status and the body. The status is 0 without an answer.
    pub(super) fn answer(&mut self, pending: Pending) -> (u16, Value) {
        let Some(Ok(response)) = pending.now_or_never() else { return (0, Value::Null) };
        let index = response.headers().get(headers::INDEX).and_then(|index| index.to_str().ok()?.parse().ok());
        self.index = self.index.max(index.unwrap_or(0));
        (response.status().as_u16(), serde_json::from_slice(response.body()).unwrap_or_default())
    }

    pub(super) fn count(&self) -> Tally {
        let (messages, snapshots) = self.network.fabric.counts();
        Tally { messages, snapshots, millis: self.uptime.as_millis() as u64, ..self.tally }
    }
}
