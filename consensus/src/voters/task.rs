//! Executes membership changes on the leader, one at a time, and checks the situation again after each.

use super::{
    Voters,
    plan::{Situation, Step, plan},
};
use crate::{
    database::{DatabaseError, chain},
    liveness::Liveness,
    raft::{Raft, applied::AppliedState, leads, types::Types},
    state::{self, View},
};
use openraft::{ChangeMembers, RaftMetrics, async_runtime::WatchReceiver};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};
use waifud_model::{ids::NodeId, node::Node};

/// A follower that is at most this many entries behind is ready to vote: it gets the rest before its first election.
const CAUGHT_UP: u64 = 100;

/// How often to check even if nothing seems to have changed: there is no notification about followers' progress.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The same while all nodes are alive and up to date.
const AT_REST: Duration = Duration::from_secs(5);

/// Changes within this time are handled together.
const SETTLE: Duration = Duration::from_millis(20);

/// A membership change that takes longer is waiting for a missing quorum. The next check decides again.
const STEP: Duration = Duration::from_secs(5);

/// How long a removed node still follows after its record is deleted. So it learns of its removal, and answers that
/// are on their way through it arrive.
const FAREWELL: Duration = Duration::from_secs(1);

/// Runs until it is aborted.
pub(crate) async fn run(voters: Voters) {
    let (me, raft) = (voters.me, &voters.raft);
    let mut liveness = voters.liveness.clone();
    let mut leaving = voters.leaving.subscribe();
    let mut server = raft.server_metrics();
    let mut setup = voters.state.watch_setup();
    let mut members = Members::default();
    let mut removed = Removed::default();
    loop {
        if leads(raft) {
            let metrics = raft.metrics().borrow_watched().clone();
            liveness.mark_unchanged();
            leaving.mark_unchanged();
            // Entries from before this node led may not be applied yet. Then a removed node could get a vote.
            let is_current = metrics.current_leader == Some(me) && voters.knows_its_term(&metrics);
            let index = *setup.borrow_and_update();
            let mut pause = CHECK_INTERVAL;
            match members.at(index, &voters.state).await {
                Ok(_) if !is_current => {}
                Ok(members) => {
                    let mut situation = voters.observe(&metrics, members);
                    situation.lingering = removed.lingering(&situation);
                    let step = wrong_clock(&situation, &liveness.borrow()).or_else(|| plan(&situation));
                    if let Some(step) = step {
                        execute(raft, step).await;
                    } else if situation.lingering.is_empty()
                        && situation.members.is_subset(&situation.caught_up)
                        && situation.dead.is_empty()
                    {
                        pause = AT_REST;
                    }
                }
                Err(error) => tracing::warn!(error = chain(&error), "could not read the node table"),
            }
            tokio::select! {
                // Always in this order, so that a simulation is reproducible.
                biased;
                changed = server.changed() => if changed.is_err() { return },
                Ok(()) = liveness.changed() => {}
                Ok(()) = leaving.changed() => {}
                Ok(()) = setup.changed() => {}
                () = sleep(pause) => {}
            }
            sleep(SETTLE).await;
        } else if server.changed().await.is_err() {
            return;
        }
    }
}

/// When this leader first saw each removed node that still follows.
#[derive(Debug, Default)]
struct Removed(BTreeMap<NodeId, Instant>);

impl Removed {
    fn lingering(&mut self, now: &Situation) -> BTreeSet<NodeId> {
        self.0.retain(|node, _| now.learners.contains(node));
        for node in now.learners.difference(&now.members) {
            self.0.entry(*node).or_insert_with(Instant::now);
        }
        let lingers = |(node, since): (&NodeId, &Instant)| {
            (now.alive.contains(node) && since.elapsed() < FAREWELL).then_some(*node)
        };
        self.0.iter().filter_map(lingers).collect()
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ObserveError {
    #[error("the state cannot be opened")]
    Database(#[from] DatabaseError),
    #[error("the state does not read")]
    State(#[from] state::ReadError),
}

/// The members of the cluster at an index. They are read again only when the state has changed, which is rare.
#[derive(Debug, Default)]
struct Members {
    known: Option<(u64, Vec<Node>)>,
}

impl Members {
    async fn at(&mut self, index: u64, state: &AppliedState) -> Result<&[Node], ObserveError> {
        let known = match self.known.take().filter(|(at, _)| *at == index) {
            Some(known) => known,
            None => (index, members(state).await?),
        };
        Ok(&self.known.insert(known).1)
    }
}

/// The members of the cluster, according to the local replica.
pub(super) async fn members(state: &AppliedState) -> Result<Vec<Node>, ObserveError> {
    state.read(|db| Ok::<_, ObserveError>(View::new(db).nodes()?)).await
}

impl Voters {
    /// Whether the local replica has applied everything that was committed before this term.
    fn knows_its_term(&self, metrics: &RaftMetrics<Types>) -> bool {
        self.state.progress().last.is_some_and(|id| id.committed_leader_id().term >= metrics.current_term)
    }

    /// Collects the inputs of `plan`.
    pub(super) fn observe(&self, metrics: &RaftMetrics<Types>, nodes: &[Node]) -> Situation {
        let members = nodes.iter().map(|node| node.id).collect();
        let membership = metrics.membership_config.membership();
        let joint = membership.get_joint_config();
        let now = Instant::now();
        let last = metrics.last_log_index.unwrap_or(0);
        let near = |matched: u64| matched + CAUGHT_UP >= last;
        let matched = metrics.replication.iter().flatten();
        let liveness = self.liveness.borrow();
        let mut alive = liveness.alive.clone();
        alive.insert(self.me);
        Situation {
            me: self.me,
            leaving: self.leaving().intersection(&members).copied().collect(),
            members,
            witnesses: nodes.iter().filter(|node| node.is_witness()).map(|node| node.id).collect(),
            voters: joint.last().cloned().unwrap_or_default(),
            unfinished: joint.len() > 1,
            learners: membership.learner_ids().collect(),
            alive,
            dead: liveness.dead_since.keys().copied().collect(),
            long_dead: liveness
                .dead_since
                .iter()
                .filter(|(_, since)| now.saturating_duration_since(**since) >= self.rule.replace_dead_after)
                .map(|(node, _)| *node)
                .collect(),
            caught_up: matched.filter(|(_, id)| id.is_some_and(|id| near(id.index()))).map(|(node, _)| *node).collect(),
            lingering: BTreeSet::new(),
        }
    }
}

/// A leader that may not stamp commands must hand over its leadership.
fn wrong_clock(now: &Situation, liveness: &Liveness) -> Option<Step> {
    let others = now.voters.iter().filter(|node| **node != now.me && now.alive.contains(node));
    let successor = others.min_by_key(|node| now.witnesses.contains(node))?;
    liveness.clock_is_wrong().then_some(Step::HandOver(*successor))
}

async fn execute(raft: &Raft, step: Step) {
    tracing::info!(?step, "changing the membership");
    let change = match &step {
        Step::HandOver(successor) => {
            if let Err(error) = raft.trigger().transfer_leader(*successor).await {
                tracing::warn!(%error, "could not hand over leadership");
            }
            return;
        }
        Step::AddLearners(nodes) => ChangeMembers::AddNodes(nodes.iter().map(|node| (*node, ())).collect()),
        Step::SetVoters(nodes) => ChangeMembers::ReplaceAllVoters(nodes.clone()),
        Step::Remove(nodes) => ChangeMembers::RemoveNodes(nodes.clone()),
    };
    // Former voters stay as learners; a later step removes those that have left.
    match timeout(STEP, raft.change_membership(change, true)).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => tracing::warn!(?step, %error, "the membership did not change"),
        Err(_) => tracing::warn!(?step, "the membership change has not finished yet"),
    }
}
