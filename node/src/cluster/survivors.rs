//! Asks the other nodes about their copies of the state, for a node whose daemon is stopped, and chooses the history to follow.
//!
//! In: this node's identity and the members it knows. Out: what each of them answers, or why it does not.

use super::{peer_http::PeerForwarder, recover::RecoverError};
use crate::host::layout::ClusterDir;
use axum::body::Body;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Limited};
use std::{collections::BTreeSet, error::Error, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use waifud_api::{
    event::{Event as ListedEvent, EventsQuery},
    headers,
    net::NetPeer,
    paths,
    select::ActorSelector,
    token::ApiToken,
};
use waifud_common::causes::chain;
use waifud_consensus::recover::{StateCopy, epoch, takeovers};
use waifud_gossip::{
    PeerTable,
    identity::Identity,
    peers::{PeerError, Peers},
};
use waifud_model::{
    command::Actor,
    event::Event,
    ids::{NodeId, TokenId},
    mesh::MeshKey,
    name::NodeName,
    token::Role,
};
use waifud_web::{caller::Caller, forwarder::Forwarder as _};

/// Time limit for one node, including the connection. Nodes answer from memory.
const WITHIN: Duration = Duration::from_secs(4);
/// How long to repeat the question, and the pause between two rounds. A node that has just started needs a moment to lead.
const PATIENCE: Duration = Duration::from_secs(6);
const AGAIN: Duration = Duration::from_millis(500);
/// Maximum size of an answer. A metrics page usually has some tens of kilobytes.
const PAGE_MAX: usize = 4 << 20;

#[derive(Debug, Clone, Default)]
pub struct Survey {
    /// The nodes that have a copy of the state.
    pub survivors: Vec<Survivor>,
    pub unasked: Vec<Unasked>,
}

/// A node that answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survivor {
    pub name: NodeName,
    /// The history of its copy.
    pub history: u64,
    pub last: u64,
    /// Whether it is in contact with a majority of the voters.
    pub quorum: bool,
    /// Whether it runs waifud 0.4 or older, whose log a node without a state cannot follow.
    pub is_older: bool,
    /// Whether it lacks the last event of the asking node's copy. Only a copy that needs a migration asks for that, and only
    /// a node of another history: one of the same history may only be behind.
    pub lacks_changes: bool,
    pub access: Option<Access>,
}

/// The tokens and laptops that a copy of the state admits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// The log index of that copy.
    pub applied: u64,
    pub tokens: BTreeSet<TokenId>,
    pub laptops: Vec<MeshKey>,
}

/// A node about whose copy nothing is known.
#[derive(Debug, Clone)]
pub struct Unasked {
    pub name: NodeName,
    pub why: String,
    pub refuses: bool,
    /// The history in which this node is no member, if that is why it refuses.
    pub no_member_in: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoHistory {
    /// No node answers, or the newest history has no leader.
    NoLeader,
    /// This other node counts, and does not know the asking one as a member.
    Removed(NodeName),
    /// These nodes belong to separate takeovers.
    Undecided(Vec<NodeName>),
}

impl Survey {
    pub fn with_history(&self, history: u64) -> impl Iterator<Item = &Survivor> {
        self.survivors.iter().filter(move |node| node.history == history)
    }

    /// A node through which `history` accepts changes.
    pub fn working(&self, history: u64) -> Option<&Survivor> {
        self.with_history(history).find(|node| node.quorum)
    }

    /// Whether the quorum of the asking node's `own` history may still count that node, as it does for some seconds after its stop.
    fn is_doubtful(&self, own: u64) -> bool {
        let members = self.survivors.len() + self.unasked.len() + 1;
        self.working(own).is_some() && self.with_history(own).count() * 2 <= members
    }

    /// The history that a node should follow: the one with the most takeovers. Between separate takeovers, a node that asks has decided
    /// against its `own`.
    pub fn to_follow(&self, own: Option<u64>) -> Result<u64, NoHistory> {
        let refusing = || self.unasked.iter().filter_map(|node| Some((node.no_member_in?, &node.name)));
        let all: Vec<_> = self.survivors.iter().map(|node| (node.history, &node.name)).chain(refusing()).collect();
        let most = all.iter().map(|(history, _)| takeovers(*history)).max();
        let mut newest: BTreeSet<_> = all.iter().map(|one| one.0).filter(|one| Some(takeovers(*one)) == most).collect();
        if newest.len() > 1 {
            newest.retain(|history| Some(*history) != own);
        }
        if newest.len() > 1 {
            let names = all.iter().filter(|(history, _)| newest.contains(history)).map(|(_, name)| (*name).clone());
            return Err(NoHistory::Undecided(names.collect()));
        }
        let history = newest.pop_first().ok_or(NoHistory::NoLeader)?;
        if self.working(history).is_some() {
            return Ok(history);
        }
        // Without a named history, the refusal may come from a node that is only behind.
        let is_sure = history > 0 || self.survivors.is_empty();
        let removed = refusing().find(|(theirs, _)| is_sure && *theirs == history);
        Err(removed.map_or(NoHistory::NoLeader, |(_, name)| NoHistory::Removed(name.clone())))
    }
}

/// Asks all of `members` except this one at the same time, and for some seconds again until the answers are `enough`. `own` is
/// this node's copy of the state.
pub(crate) async fn ask(
    listen: SocketAddr,
    cluster: &ClusterDir,
    identity: Identity,
    members: &PeerTable,
    own: Option<&StateCopy>,
    enough: impl Fn(&Survey) -> bool,
) -> Result<Survey, RecoverError> {
    let (_identity, shown) = watch::channel(Arc::new(identity));
    let (_table, in_force) = watch::channel(Arc::new(members.clone()));
    let peers = Peers::bind(listen, shown, in_force)?;
    let path = cluster.addresses();
    peers.remember_addresses(path.clone()).map_err(|source| RecoverError::Io { path, source })?;
    let older = own.filter(|own| own.migrated_from.is_some());
    let began = Instant::now();
    loop {
        let others = members.iter().filter(|(id, _)| **id != peers.me());
        let asked = others.map(|(id, peer)| ask_one(&peers, *id, &peer.name, older));
        let mut survey = Survey::default();
        for answer in futures::future::join_all(asked).await {
            match answer {
                Ok(survivor) => survey.survivors.push(survivor),
                Err(unasked) => survey.unasked.push(unasked),
            }
        }
        let is_enough = enough(&survey) && !own.is_some_and(|own| survey.is_doubtful(own.history));
        if members.len() < 2 || is_enough || began.elapsed() > PATIENCE {
            peers.shutdown().await;
            survey.survivors.sort_by(|one, other| one.name.cmp(&other.name));
            survey.unasked.sort_by(|one, other| one.name.cmp(&other.name));
            return Ok(survey);
        }
        sleep(AGAIN).await;
    }
}

async fn ask_one(peers: &Peers, node: NodeId, name: &NodeName, older: Option<&StateCopy>) -> Result<Survivor, Unasked> {
    let why = match timeout(WITHIN, get(peers, node, "/metrics")).await {
        Ok(Ok(page)) => match survivor(name, page.body()) {
            Some(mut survivor) => {
                survivor.access = timeout(WITHIN, access(peers, node)).await.ok().flatten();
                let compared = older.filter(|own| !survivor.is_older && survivor.history != own.history);
                let Some(event) = compared.and_then(|own| own.last_event.as_ref()) else { return Ok(survivor) };
                match timeout(WITHIN, lacks(peers, node, event)).await {
                    Ok(Ok(lacks_changes)) => return Ok(Survivor { lacks_changes, ..survivor }),
                    Ok(Err(error)) => chain(&*error),
                    Err(_) => "no answer".to_owned(),
                }
            }
            None => "it reports no copy of the state".to_owned(),
        },
        Ok(Err(error)) => chain(&*error),
        Err(_) => "no answer".to_owned(),
    };
    let failure = peers.failures().borrow().get(&node).cloned();
    Err(Unasked {
        name: name.clone(),
        why: failure.as_ref().map_or(why, ToString::to_string),
        refuses: matches!(failure, Some(PeerError::Refused { .. })),
        no_member_in: failure.as_ref().and_then(PeerError::no_member_in),
    })
}

async fn get(peers: &Peers, node: NodeId, path: &str) -> Result<Response<String>, Box<dyn Error + Send + Sync>> {
    let caller = Caller { actor: Actor::Node(peers.me()), role: Role::Admin, scope: Default::default() };
    let request = Request::get(path).body(Body::empty())?;
    let (head, body) = PeerForwarder::new(peers.clone()).forward(node, &caller, request).await?.into_parts();
    let body = Limited::new(body, PAGE_MAX).collect().await?.to_bytes();
    Ok(Response::from_parts(head, String::from_utf8(body.to_vec())?))
}

async fn access(peers: &Peers, node: NodeId) -> Option<Access> {
    let listed = get(peers, node, paths::TOKENS).await.ok()?;
    let tokens: Vec<ApiToken> = serde_json::from_str(listed.body()).ok()?;
    let laptops: Vec<NetPeer> = serde_json::from_str(get(peers, node, paths::NET_PEERS).await.ok()?.body()).ok()?;
    Some(Access {
        applied: listed.headers().get(headers::APPLIED)?.to_str().ok()?.parse().ok()?,
        tokens: tokens.iter().map(|token| token.id).collect(),
        laptops: laptops.into_iter().map(|laptop| laptop.key).collect(),
    })
}

/// Whether the node's history went on without this event. If it no longer stores events that are so old, the answer is no.
async fn lacks(peers: &Peers, node: NodeId, own: &Event) -> Result<bool, Box<dyn Error + Send + Sync>> {
    let before = format!("{}.0", own.index + 1).parse()?;
    // The events of people and those of nodes are dropped separately.
    let actor = Some(if own.authority.is_some() { ActorSelector::People } else { ActorSelector::Nodes });
    let query = EventsQuery { before: Some(before), limit: Some(1), actor, ..EventsQuery::default() };
    let listed = get(peers, node, &paths::queried(paths::EVENTS, &query)).await?;
    let theirs: Vec<ListedEvent> = serde_json::from_str(listed.body())?;
    Ok(theirs.first().is_some_and(|theirs| theirs.at.0 != own.at))
}

/// Parses the answer of `/metrics`.
fn survivor(name: &NodeName, page: &str) -> Option<Survivor> {
    let line = |metric: &str| page.lines().find(|line| line.split(['{', ' ']).next() == Some(metric));
    let number = |metric: &str| -> Option<u64> { line(metric)?.split_whitespace().next_back()?.parse().ok() };
    let (_, version) = line("waifud_build_info")?.split_once("version=\"")?;
    let mut version = version.split('.').map_while(|part| part.parse::<u32>().ok());
    Some(Survivor {
        name: name.clone(),
        history: epoch(number("waifud_raft_term")?),
        last: number("waifud_raft_last_log_index").filter(|last| *last > 0)?,
        quorum: number("waifud_raft_quorum")? == 1,
        is_older: (version.next()?, version.next()?) < (0, 5),
        lacks_changes: false,
        access: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: u64 = (1 << 20) | 1;
    const OTHER: u64 = (1 << 20) | 2;

    /// Nodes n1 and so on, each with its history and its quorum.
    fn survey(nodes: &[(u64, bool)]) -> Survey {
        let node = |(n, &(history, quorum))| Survivor {
            name: format!("n{n}").parse().unwrap(),
            history,
            last: 9,
            quorum,
            is_older: false,
            lacks_changes: false,
            access: None,
        };
        Survey { survivors: (1..).zip(nodes).map(node).collect(), unasked: Vec::new() }
    }

    #[test]
    fn newest_history_is_followed_only_with_a_leader() {
        assert_eq!(survey(&[(0, true), (0, true), (ONE, true)]).to_follow(Some(0)), Ok(ONE));
        assert_eq!(survey(&[(0, true), (0, true), (ONE, false)]).to_follow(Some(0)), Err(NoHistory::NoLeader));
        assert_eq!(survey(&[]).to_follow(None), Err(NoHistory::NoLeader));
    }

    #[test]
    fn quorum_that_needs_the_asking_node_is_doubted() {
        assert!(survey(&[(0, true), (ONE, true)]).is_doubtful(0));
        assert!(!survey(&[(0, true), (0, true)]).is_doubtful(0));
    }

    #[test]
    fn only_a_side_of_two_takeovers_can_choose() {
        let both = survey(&[(ONE, true), (OTHER, true)]);
        assert_eq!(both.to_follow(Some(OTHER)), Ok(ONE));
        assert!(matches!(both.to_follow(Some(0)), Err(NoHistory::Undecided(names)) if names.len() == 2));
    }
}
