//! Decides whether a node that no leader has confirmed since its start may act on its copy of the state.
//!
//! It may if it is alone, so that guests start after a power failure even without quorum. It must not while it is connected to members with
//! newer state, or if they report that it was removed: it would start VMs that have been deleted or now run elsewhere.

use super::keys::APPLIED;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;
use waifud_gossip::{membership::Gossip, peers::Acceptance};

/// How long to wait for members with newer state if there is no leader, for example because the others failed in a power failure.
const LEADERLESS_MAX: Duration = Duration::from_secs(60);

/// The other members, as seen by a node that has just started.
#[derive(Debug)]
pub(crate) struct CopyCheck {
    gossip: Gossip,
    began: Instant,
    status: Mutex<CopyStatus>,
}

/// How this node's copy of the state compares with the other members'.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyStatus {
    /// No live member has applied more of the log.
    UpToDate,
    /// A live member has applied more of the log.
    Behind,
    /// Every member that answers reports that this node was removed.
    Removed,
    /// This machine is a copy of a node that runs elsewhere.
    Duplicate,
}

impl CopyCheck {
    /// Watches the members of `gossip` from now on.
    pub(crate) fn new(gossip: Gossip) -> Self {
        Self { gossip, began: Instant::now(), status: Mutex::new(CopyStatus::UpToDate) }
    }

    /// Whether this node may act on its copy of the state, which is applied up to `applied`. `led`: whether it knows a leader.
    pub(crate) fn may_act(&self, applied: u64, led: bool) -> bool {
        let mut status = self.status.lock();
        let now = judge(*status, &self.gossip.peers().acceptance(), applied, self.farthest());
        if std::mem::replace(&mut *status, now) != now {
            now.log(applied);
        }
        now == CopyStatus::UpToDate || (now == CopyStatus::Behind && !led && self.began.elapsed() > LEADERLESS_MAX)
    }

    /// The highest applied index among live members.
    fn farthest(&self) -> Option<u64> {
        let (members, observations) = (self.gossip.members(), self.gossip.observations());
        let (members, observations) = (members.borrow(), observations.borrow());
        let heard = members.iter().filter(|(_, member)| member.alive).filter_map(|(id, _)| observations.get(id));
        heard.filter_map(|published| published.get(APPLIED)?.parse().ok()).max()
    }
}

impl CopyStatus {
    fn log(self, applied: u64) {
        match self {
            Self::UpToDate => {}
            Self::Behind => {
                tracing::warn!(applied, "other nodes have newer state; this node starts no VM until it has caught up")
            }
            Self::Removed => {
                tracing::error!("other nodes report that this node was removed from the cluster: it starts no VM")
            }
            Self::Duplicate => tracing::error!("this machine is a copy of a running node: it starts no VM"),
        }
    }
}

fn judge(before: CopyStatus, acceptance: &Acceptance, applied: u64, farthest: Option<u64>) -> CopyStatus {
    match acceptance {
        Acceptance::NotAMember => CopyStatus::Removed,
        Acceptance::Duplicate => CopyStatus::Duplicate,
        // The report stays valid when the other nodes cannot be reached any more.
        Acceptance::Unanswered if before == CopyStatus::Removed => CopyStatus::Removed,
        Acceptance::Connected if farthest.is_some_and(|farthest| farthest > applied) => CopyStatus::Behind,
        Acceptance::Connected | Acceptance::Unanswered => CopyStatus::UpToDate,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_waits_only_for_connected_members_with_newer_state() {
        let judge = |acceptance, farthest| judge(CopyStatus::UpToDate, &acceptance, 5, farthest);
        assert_eq!(judge(Acceptance::Unanswered, Some(5)), CopyStatus::UpToDate);
        assert_eq!(judge(Acceptance::Connected, None), CopyStatus::UpToDate);
        assert_eq!(judge(Acceptance::Connected, Some(5)), CopyStatus::UpToDate);
        assert_eq!(judge(Acceptance::Connected, Some(6)), CopyStatus::Behind);
    }

    #[test]
    fn removed_node_stays_removed_until_a_member_lets_it_in() {
        let after = |before, acceptance| judge(before, &acceptance, 5, Some(5));
        assert_eq!(after(CopyStatus::UpToDate, Acceptance::NotAMember), CopyStatus::Removed);
        assert_eq!(after(CopyStatus::Removed, Acceptance::Unanswered), CopyStatus::Removed);
        assert_eq!(after(CopyStatus::Removed, Acceptance::Connected), CopyStatus::UpToDate);
    }
}
