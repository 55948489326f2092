//! Decides whether a peer may connect. Pure: it uses the certificate that TLS has verified and the peer table.
//!
//! TLS has already checked that the cluster's CA or a member's key stands behind the certificate. The former proves only
//! that a holder of the CA's key issued it, and all current and former members have that key. So the peer's own key is
//! compared here.

use crate::{
    identity::{Certificate, RunId, Subject},
    table::PeerTable,
};
use rustls::pki_types::CertificateDer;
use std::net::SocketAddr;
use waifud_model::{
    digest::Fingerprint,
    ids::{ClusterId, NodeId},
};

/// Why a peer is refused. The text is sent to the peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("a member must show its certificate")]
    NoCertificate,
    #[error("the certificate is not one of a waifud node")]
    NotANode,
    #[error("that is a node of cluster {0}")]
    OtherCluster(ClusterId),
    #[error("node {0} is not a member of this cluster")]
    NotAMember(NodeId),
    #[error("the cluster knows node {0} by another key")]
    OtherKey(NodeId),
    #[error("that is this node itself")]
    Myself,
    #[error("node {found} answers where node {meant} should be")]
    OtherNode { meant: NodeId, found: NodeId },
    #[error("no protocol was agreed on")]
    NoProtocol,
    #[error("another machine with the identity of this node is connected from {0}")]
    Duplicate(SocketAddr),
    #[error(
        "an older connection of this node, from another address, has not ended yet; it can connect in a few seconds"
    )]
    Unsettled,
}

/// Separates the refusal of a node that is not a member from the last change that the refusing node knows.
const AS_OF: &str = ", as of change ";

/// Precedes the history of the refusing node. A refusal with it counts as a removal, whatever its change is.
const OF_HISTORY: &str = " of history ";

impl Refusal {
    /// The text for the peer, from a node that has applied the log up to `applied`. A `history` of zero is not named.
    pub(super) fn as_of(&self, applied: u64, history: u64) -> String {
        match self {
            Self::NotAMember(_) if history > 0 => format!("{self}{AS_OF}{applied}{OF_HISTORY}{history}"),
            Self::NotAMember(_) => format!("{self}{AS_OF}{applied}"),
            _ => self.to_string(),
        }
    }

    /// True if the peer's reason `why` says that `me` was removed. This node has applied the log up to `applied`. A
    /// peer that has applied less may only not know yet that this node joined. The index of a peer that names a history
    /// is not compared.
    pub(super) fn says_removed(why: &str, me: NodeId, applied: u64) -> bool {
        let rest = why.strip_prefix(&Self::NotAMember(me).to_string());
        rest.is_some_and(|rest| {
            let theirs = rest.strip_prefix(AS_OF).and_then(|index| index.parse::<u64>().ok());
            theirs.is_none_or(|theirs| theirs >= applied)
        })
    }

    /// The history in which the peer does not know this node, if that is its reason `why`. Zero if it names none.
    pub(super) fn no_member_in(why: &str) -> Option<u64> {
        let (_, rest) = why.split_once(AS_OF)?;
        rest.split_once(OF_HISTORY).map_or(Some(0), |(_, history)| history.parse().ok())
    }

    /// The address of the other machine, if the peer's reason `why` is a [`Refusal::Duplicate`].
    pub(super) fn duplicate_at(why: &str) -> Option<SocketAddr> {
        why.strip_prefix("another machine with the identity of this node is connected from ")?.parse().ok()
    }
}

fn chain(connection: &quinn::Connection) -> Option<Vec<CertificateDer<'static>>> {
    connection.peer_identity().and_then(|any| any.downcast::<Vec<_>>().ok()).map(|chain| *chain)
}

/// The id of the peer's run of the daemon. None if it sends none.
pub(super) fn run_id(connection: &quinn::Connection) -> Option<RunId> {
    RunId::of_chain(&chain(connection)?)
}

/// The node that a connection's certificate was issued for, and its key.
pub(super) fn certified(connection: &quinn::Connection) -> Result<(Subject, Fingerprint), Refusal> {
    let chain = chain(connection);
    let certificate = chain.as_ref().and_then(|chain| chain.first()).ok_or(Refusal::NoCertificate)?;
    let certificate = Certificate::parse(certificate).map_err(|_| Refusal::NotANode)?;
    Ok((certificate.subject, certificate.fingerprint))
}

/// Checks that `subject` with the key `shown` is a member other than `myself`.
pub(super) fn admit(
    table: &PeerTable,
    myself: Subject,
    subject: Subject,
    shown: Fingerprint,
) -> Result<NodeId, Refusal> {
    if subject.cluster != myself.cluster {
        return Err(Refusal::OtherCluster(subject.cluster));
    }
    if subject.node == myself.node {
        return Err(Refusal::Myself);
    }
    match table.get(&subject.node) {
        None => Err(Refusal::NotAMember(subject.node)),
        Some(peer) if peer.fingerprint != shown => Err(Refusal::OtherKey(subject.node)),
        Some(_) => Ok(subject.node),
    }
}

/// Checks that `subject` with the key `shown` is the member `meant`.
pub(super) fn admit_only(
    table: &PeerTable,
    myself: Subject,
    subject: Subject,
    shown: Fingerprint,
    meant: NodeId,
) -> Result<NodeId, Refusal> {
    match admit(table, myself, subject, shown)? {
        found if found == meant => Ok(found),
        found => Err(Refusal::OtherNode { meant, found }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Peer;

    fn subject(cluster: u8, node: u64) -> Subject {
        Subject { cluster: ClusterId::from_random([cluster; 16]), node: NodeId::from_random(node) }
    }

    fn table() -> PeerTable {
        let peer = |n: u8| Peer {
            name: format!("n{n}").parse().unwrap(),
            addr: ([127, 0, 0, n], 7000).into(),
            fingerprint: Fingerprint([n; 32]),
        };
        (1..=3).map(|n| (NodeId::from_random(n.into()), peer(n))).collect()
    }

    #[test]
    fn only_members_with_their_own_key_are_admitted() {
        let (table, myself) = (table(), subject(1, 1));
        let admit = |who: Subject, key: u8| admit(&table, myself, who, Fingerprint([key; 32]));
        assert_eq!(admit(subject(1, 2), 2), Ok(NodeId::from_random(2)));
        assert_eq!(admit(subject(1, 2), 3), Err(Refusal::OtherKey(NodeId::from_random(2))));
        assert_eq!(admit(subject(1, 9), 9), Err(Refusal::NotAMember(NodeId::from_random(9))));
        assert_eq!(admit(subject(2, 2), 2), Err(Refusal::OtherCluster(subject(2, 2).cluster)));
        assert_eq!(admit(myself, 1), Err(Refusal::Myself));
    }

    #[test]
    fn refusal_of_a_duplicate_is_recognised_by_its_text() {
        let addr = ([10, 0, 0, 1], 7443).into();
        assert_eq!(Refusal::duplicate_at(&Refusal::Duplicate(addr).to_string()), Some(addr));
        assert_eq!(Refusal::duplicate_at(&Refusal::Unsettled.to_string()), None);
    }

    #[test]
    fn peers_behind_cannot_report_a_removal() {
        let me = NodeId::from_random(1);
        let says_removed = |why: &str| Refusal::says_removed(why, me, 50);
        assert!(says_removed(&Refusal::NotAMember(me).as_of(50, 0)));
        assert!(!says_removed(&Refusal::NotAMember(me).as_of(49, 0)));
        assert!(says_removed(&Refusal::NotAMember(me).as_of(49, 7)), "indexes of two histories cannot be compared");
        assert!(!says_removed(&Refusal::NotAMember(NodeId::from_random(2)).as_of(50, 0)));
    }

    #[test]
    fn dialled_peer_must_be_the_intended_node() {
        let (table, meant, found) = (table(), NodeId::from_random(2), NodeId::from_random(3));
        let verdict = admit_only(&table, subject(1, 1), subject(1, 3), Fingerprint([3; 32]), meant);
        assert_eq!(verdict, Err(Refusal::OtherNode { meant, found }));
    }
}
