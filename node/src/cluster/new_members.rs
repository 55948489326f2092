//! Finds members that joined while this node was off.
//!
//! A node that returns only knows the members from before it stopped. If one that joined since is the leader, this node refuses it and
//! never receives the log that would introduce it. So when a node with a certificate of the cluster's CA is refused, this node asks some
//! members that it knows for the current list, over their authenticated links. Such a certificate alone must not be enough: removed nodes
//! keep theirs, and they had access to the CA's key. A refused certificate of an unknown CA causes the same question,
//! because the cluster may have replaced its CA.
//!
//! If all known members were replaced, there is none left to ask. Then a person vouches for the new ones with a join token of theirs:
//! `waifud join` writes the list that it received to a file.
//!
//! In: refused nodes, answers of members, that file. Out: [`Peers::introduce`].

use super::{
    history::{EPOCH, NO_EPOCH},
    keys, membership,
    peer_http::PeerForwarder,
};
use axum::body::Body;
use futures::{StreamExt as _, stream::FuturesUnordered};
use http::Request;
use std::{
    cmp::Reverse,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use waifud_api::{headers::APPLIED, node::Node, paths};
use waifud_common::retry::backoff;
use waifud_gossip::{Peer, PeerTable, membership::Gossip, peers::Peers};
use waifud_model::{command::Actor, ids::NodeId, scope::Scope, token::Role};
use waifud_web::{caller::Caller, forwarder::Forwarder as _};

/// Delay before asking, for every so many members. A replica that is only a batch of entries behind learns of a new member by itself.
const SETTLE: (Duration, usize) = (Duration::from_millis(300), 8);
/// The most members to ask. Many nodes may refuse the same one, and their questions would connect all pairs.
const ASKED: usize = 4;
/// How often to check for the file of `waifud join`, and how long the file is valid.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const VOUCHED: Duration = Duration::from_secs(60 * 60);
/// How long the replica may take to catch up before the members in the file are introduced again.
const CATCH_UP: Duration = Duration::from_secs(60);
const ANSWER: Duration = Duration::from_secs(3);
const LIST_MAX: usize = 16 << 20;
/// Delay between two rounds of requests.
const AGAIN: Duration = Duration::from_secs(2);
/// The longest delay between rounds without a new result: removed nodes keep trying to connect as long as they run.
const AGAIN_MAX: Duration = Duration::from_secs(60);

/// Where `waifud join` writes the list of members on a machine that is a member already.
pub(crate) fn file(cluster: &Path) -> PathBuf {
    cluster.join("introduction")
}

/// Looks for new members when unknown nodes are refused, or when `file` appears. Ends with `stop`.
pub(crate) async fn search(gossip: Gossip, file: PathBuf, stop: CancellationToken) {
    let peers = gossip.peers();
    let mut unknown_nodes = peers.unknown_nodes();
    let mut rounds = 1;
    let meeting = async {
        loop {
            let has_unknown_ca = tokio::select! {
                refused = unknown_nodes.wait_for(|unknown_nodes| !unknown_nodes.is_empty()) => match refused {
                    Ok(_) => false,
                    // The endpoint is gone.
                    Err(_) => return,
                },
                () = peers.refused_unknown_ca() => true,
            };
            let members = peers.table().borrow().len();
            tokio::time::sleep(SETTLE.0 * members.div_ceil(SETTLE.1) as u32).await;
            if unknown_nodes.borrow_and_update().is_empty() && !has_unknown_ca {
                continue;
            }
            if let Some(members) = members_from_join(&file) {
                if introduce(peers, members).await {
                    forget(&file);
                }
                continue;
            }
            if let Some(members) = newest(&gossip).await {
                peers.introduce(members);
            }
            rounds = if unknown_nodes.borrow().is_empty() && !has_unknown_ca { 1 } else { rounds + 1 };
            tokio::select! {
                () = tokio::time::sleep(backoff(AGAIN, AGAIN_MAX, rounds)) => {}
                // Both start another round at once. If the endpoint is gone, that round ends the loop.
                _ = unknown_nodes.changed() => {}
                () = appears(&file) => {}
            }
        }
    };
    stop.run_until_cancelled(meeting).await;
}

async fn appears(file: &Path) {
    while !file.exists() {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// The members in the file of `waifud join`, if it is recent.
fn members_from_join(file: &Path) -> Option<PeerTable> {
    let age = file.metadata().ok()?.modified().ok()?.elapsed().unwrap_or_default();
    if age > VOUCHED {
        forget(file);
        return None;
    }
    membership::read_first_table(file)
        .inspect_err(|error| tracing::warn!(%error, file = %file.display(), "could not read the introduction"))
        .ok()
}

/// Introduces `members`, and waits until the replica contains them. Returns false if that takes too long.
async fn introduce(peers: &Peers, members: PeerTable) -> bool {
    let mut table = peers.table();
    let known = table.borrow().clone();
    let new: Vec<NodeId> = members.keys().filter(|id| !known.contains_key(id)).copied().collect();
    tracing::info!(unknown = new.len(), "accepting members that a join token vouches for");
    peers.introduce(members);
    let caught_up = table.wait_for(|table| new.iter().all(|id| table.contains_key(id)));
    matches!(timeout(CATCH_UP, caught_up).await, Ok(Ok(_)))
}

fn forget(file: &Path) {
    if let Err(error) = std::fs::remove_file(file) {
        tracing::warn!(%error, file = %file.display(), "could not remove an introduction that is no longer needed");
    }
}

/// The list of members from the one that has applied most of the log. Members with another history are not asked: they may list nodes
/// that were removed.
async fn newest(gossip: &Gossip) -> Option<PeerTable> {
    let peers = gossip.peers();
    let observations = gossip.observations().borrow().clone();
    let history = |node: &NodeId| observations.get(node).and_then(|seen| seen.get(EPOCH)).unwrap_or("0");
    let own = history(&peers.me());
    let table = peers.table().borrow().clone();
    let (members, failures) = (gossip.members().borrow().clone(), peers.failures().borrow().clone());
    let progress = |id: &NodeId| {
        members.get(id).filter(|member| member.alive && !failures.contains_key(id))?;
        observations.get(id)?.get(keys::APPLIED)?.parse().ok()
    };
    let others = table.keys().filter(|id| **id != peers.me() && (own == NO_EPOCH || history(id) == own));
    let asked = furthest(others.map(|id| (*id, progress(id))).collect());
    let mut asked: FuturesUnordered<_> = asked.map(|id| timeout(ANSWER, ask(peers, id))).collect();
    let mut best: Option<(u64, Vec<Node>)> = None;
    while let Some(answer) = asked.next().await {
        match answer {
            Ok(Ok(answer)) if best.as_ref().is_none_or(|best| best.0 < answer.0) => best = Some(answer),
            Ok(Err(error)) => tracing::debug!(error = &*error, "a member did not list the nodes"),
            Ok(Ok(_)) | Err(_) => {}
        }
    }
    let mut members = PeerTable::new();
    for node in best?.1 {
        if !table.contains_key(&node.id) {
            tracing::info!(node = %node.id, name = %node.name, "found a node that joined while this one was off");
        }
        members.insert(node.id, Peer { name: node.name, addr: node.address, fingerprint: node.fingerprint? });
    }
    Some(members)
}

/// The members to ask, of these with the progress that they report. If none is heard, any may be the one that answers.
fn furthest(mut members: Vec<(NodeId, Option<u64>)>) -> impl Iterator<Item = NodeId> {
    members.sort_by_key(|(_, applied)| Reverse(*applied));
    if matches!(members[..], [(_, Some(_)), ..]) {
        members.truncate(ASKED);
    }
    members.into_iter().map(|(id, _)| id)
}

/// How far `member` has applied the log, and the nodes in its state.
async fn ask(peers: &Peers, member: NodeId) -> Result<(u64, Vec<Node>), Box<dyn std::error::Error + Send + Sync>> {
    let caller = Caller { actor: Actor::Node(peers.me()), role: Role::Viewer, scope: Scope::default() };
    let request = Request::get(paths::NODES).body(Body::empty())?;
    let answer = PeerForwarder::new(peers.clone()).forward(member, &caller, request).await?;
    let applied = answer.headers().get(APPLIED).and_then(|value| value.to_str().ok()?.parse().ok());
    let applied = applied.ok_or_else(|| format!("{member} did not report its progress: {}", answer.status()))?;
    let body = axum::body::to_bytes(answer.into_body(), LIST_MAX).await?;
    Ok((applied, serde_json::from_slice(&body)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_members_are_asked_unless_none_is_heard() {
        let asked = |heard| {
            let members = (1..=100).map(|n| (NodeId::from_random(n), (n <= heard).then_some(n)));
            furthest(members.collect()).map(NodeId::get).collect::<Vec<_>>()
        };
        assert_eq!(asked(50), [50, 49, 48, 47]);
        assert_eq!(asked(0).len(), 100);
    }
}
