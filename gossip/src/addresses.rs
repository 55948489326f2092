//! Lets members find each other after their addresses change, without a quorum or an administrator.
//!
//! ```text
//!   Peers ──(actual addresses of members)──> published under KEY ──> other nodes dial them too
//!   no contact to a majority ──> announcements to the networks around this node
//!   addresses that others report for this node ──> its new address in the node table
//! ```
//!
//! Addresses from other nodes are not trusted: they are only tried, and the peer must prove its key.

use crate::{
    membership::{Gossip, Members, Observations},
    peers::Peers,
    table::PeerTable,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use waifud_model::ids::NodeId;

/// The gossip key under which a node publishes the addresses of members that have moved. It is present but empty if
/// all members are at their recorded addresses.
pub const KEY: &str = "node/moved";
/// Stands for a missing address: the member sends gossip, but cannot be reached anywhere.
const NOWHERE: &str = "-";
/// The delay of the first announcement, for every so many members. By then, those that have not moved have been heard. Every
/// member answers with a handshake, so a needless announcement would add to the load that has delayed their gossip.
const FIRST: (Duration, usize) = (Duration::from_secs(2), 3);
/// The longest pause between two announcements, for a node whose peers are off for weeks.
const LONGEST: Duration = Duration::from_secs(60);

/// The addresses of members, as this node has found out.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObservedAddresses {
    /// The address of each connected member.
    pub seen: BTreeMap<NodeId, SocketAddr>,
    /// Members that do not answer at their address in the node table, and the address where they do. None if they
    /// send gossip but cannot be reached at all.
    pub moved: BTreeMap<NodeId, Option<SocketAddr>>,
}

/// Shares addresses, and announces this node to the addresses from `around` while it hears from fewer than a majority
/// of the members. Runs until `stop`.
pub async fn maintain(
    peers: Peers,
    gossip: Gossip,
    around: impl Fn(&PeerTable) -> Vec<SocketAddr> + Send,
    stop: CancellationToken,
) {
    let all = async { tokio::join!(peers.survey(), peers.answer_announcements(), share(&peers, &gossip, around)) };
    // Ended by `stop`, or because the endpoint has closed.
    let _ = stop.run_until_cancelled(all).await;
}

async fn share(peers: &Peers, gossip: &Gossip, around: impl Fn(&PeerTable) -> Vec<SocketAddr> + Send) {
    let (mut observed_addresses, mut observations, mut members) =
        (peers.observed_addresses(), gossip.observations(), gossip.members());
    let (mut next, mut known) = (NextAnnouncement::default(), BTreeSet::new());
    loop {
        let moved = observed_addresses.borrow_and_update().clone();
        if let Err(error) = gossip.publish(KEY, to_text(&moved)) {
            tracing::warn!(%error, "could not publish the new addresses of members that moved");
        }
        let reports = reports(&observations.borrow_and_update());
        for (node, addr) in reports.difference(&known) {
            addr.iter().for_each(|addr| peers.hint(*node, *addr));
            // Its record changes only when all members have tried it, and most are not its neighbours.
            peers.connect_soon(*node);
        }
        known = reports;
        let alone = !hears_majority(&members.borrow_and_update());
        let table = peers.table().borrow().clone();
        if next.is_due(alone, table.len(), Instant::now()) {
            let targets = around(&table);
            tracing::debug!(?targets, "no contact to a majority of the nodes; announcing this one");
            peers.announce(&targets);
        }
        tokio::select! {
            () = sleep_until(next.0.map_or_else(Instant::now, |(at, _)| at)), if alone => {}
            Ok(()) = observed_addresses.changed() => {}
            Ok(()) = observations.changed() => {}
            Ok(()) = members.changed() => {}
            else => return,
        }
    }
}

/// Its time, and the pause before it. None while a majority is heard.
#[derive(Default)]
struct NextAnnouncement(Option<(Instant, Duration)>);

impl NextAnnouncement {
    fn is_due(&mut self, alone: bool, members: usize, now: Instant) -> bool {
        let after = |pause: Duration| (now + pause.min(LONGEST), pause.min(LONGEST));
        let (at, pause) = self.0.unwrap_or_else(|| after(FIRST.0 * (members / FIRST.1).max(1) as u32));
        self.0 = alone.then(|| if at <= now { after(pause * 2) } else { (at, pause) });
        alone && at <= now
    }
}

fn hears_majority(members: &Members) -> bool {
    members.values().filter(|member| member.alive).count() * 2 > members.len()
}

fn to_text(observed_addresses: &ObservedAddresses) -> String {
    let one = |(node, addr): (&NodeId, &Option<SocketAddr>)| match addr {
        Some(addr) if is_shared(*addr) => format!("{node}={addr}"),
        _ => format!("{node}={NOWHERE}"),
    };
    observed_addresses.moved.iter().map(one).collect::<Vec<_>>().join(" ")
}

fn from_text(text: &str) -> BTreeMap<NodeId, Option<SocketAddr>> {
    let one = |word: &str| {
        let (node, addr) = word.split_once('=')?;
        Some((node.parse().ok()?, addr.parse().ok()))
    };
    text.split_whitespace().filter_map(one).collect()
}

fn reports(observations: &Observations) -> BTreeSet<(NodeId, Option<SocketAddr>)> {
    observations.values().filter_map(|seen| seen.get(KEY)).flat_map(from_text).collect()
}

/// Whether a node's recorded address is right, according to the other members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressStatus {
    /// At least one member reaches it there, or no member can tell.
    Stays,
    /// No member reaches it there, but some do at this address.
    Moved(SocketAddr),
    /// No member reaches it there, and none knows another address.
    Lost,
}

/// The live members' verdict on the recorded address of `me`. A node changes its record only because of this: behind
/// a router it does not know the address where others reach it.
pub fn address_status(me: NodeId, members: &Members, observations: &Observations) -> AddressStatus {
    let living = members.iter().filter(|(node, member)| **node != me && member.alive);
    // Releases that do not publish this are not counted, neither for nor against the address.
    judge(me, living.filter_map(|(node, _)| observations.get(node)?.get(KEY)))
}

fn judge<'a>(me: NodeId, reports: impl Iterator<Item = &'a str>) -> AddressStatus {
    let mut votes: BTreeMap<SocketAddr, usize> = BTreeMap::new();
    let mut address_status = AddressStatus::Stays;
    for report in reports.map(from_text) {
        match report.get(&me) {
            None => return AddressStatus::Stays,
            Some(None) => address_status = AddressStatus::Lost,
            Some(Some(addr)) => {
                address_status = AddressStatus::Lost;
                *votes.entry(*addr).or_default() += 1;
            }
        }
    }
    let most = votes.into_iter().max_by_key(|(addr, votes)| (*votes, std::cmp::Reverse(*addr)));
    most.map_or(address_status, |(addr, _)| AddressStatus::Moved(addr))
}

/// Whether `addr` is valid on other machines. A link-local address refers to an interface of this machine.
fn is_shared(addr: SocketAddr) -> bool {
    match addr.ip().to_canonical() {
        IpAddr::V4(ip) => !ip.is_link_local(),
        IpAddr::V6(ip) => !ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u64) -> NodeId {
        NodeId::from_random(n)
    }

    fn at(host: u8) -> SocketAddr {
        ([10, 0, 0, host], 7443).into()
    }

    #[test]
    fn node_among_many_waits_longer_before_it_announces_itself() {
        let seconds = |members, alone: std::ops::Range<u64>| {
            let (mut next, start) = (NextAnnouncement::default(), Instant::now());
            let is_due = |at: &u64| next.is_due(alone.contains(at), members, start + Duration::from_secs(*at));
            (0..200).filter(is_due).collect::<Vec<_>>()
        };
        assert_eq!(seconds(2, 0..200), [2, 6, 14, 30, 62, 122, 182]);
        assert_eq!(seconds(100, 0..130), [60, 120]);
        assert!(seconds(100, 100..130).is_empty(), "the wait begins when the majority is lost");
    }

    #[test]
    fn moved_addresses_round_trip_as_text() {
        assert!(is_shared(at(1)) && is_shared("[fd00::1]:7443".parse().unwrap()));
        assert!(!is_shared("169.254.1.1:7443".parse().unwrap()));
        let moved = BTreeMap::from([(id(1), Some(at(1))), (id(2), None)]);
        let observed_addresses = ObservedAddresses { seen: BTreeMap::new(), moved: moved.clone() };
        assert_eq!(from_text(&to_text(&observed_addresses)), moved);
        let local = ObservedAddresses {
            moved: [(id(1), "[fe80::1%2]:7443".parse().ok())].into(),
            ..ObservedAddresses::default()
        };
        assert_eq!(from_text(&to_text(&local)), [(id(1), None)].into(), "it means nothing elsewhere");
        assert_eq!(from_text("x =1 0=2"), BTreeMap::new());
    }

    #[test]
    fn record_changes_only_if_unreachable_for_all() {
        let judge = |reports: &[&str]| judge(id(1), reports.iter().copied());
        let (new, other, lost) =
            (format!("{}={}", id(1), at(5)), format!("{}={}", id(1), at(6)), format!("{}=-", id(1)));
        assert_eq!(judge(&[&new, &lost]), AddressStatus::Moved(at(5)));
        assert_eq!(judge(&[&other, &new, &new]), AddressStatus::Moved(at(5)), "where most reach it");
        assert_eq!(judge(&[&new, ""]), AddressStatus::Stays, "one member reaches it");
        assert_eq!(judge(&[&lost]), AddressStatus::Lost);
        assert_eq!(judge(&[]), AddressStatus::Stays, "there are no reports");
    }
}
