//! Members that are not in the table yet, but were introduced by one that is.
//!
//! A node that was off while others joined admits them this way until its replica contains them. An introduction is
//! valid for a limited time, so that a node that was removed in the meantime does not stay admitted.

use crate::table::PeerTable;
use parking_lot::RwLock;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long an introduction is valid: long enough to copy the whole state over a slow connection.
pub(super) const VALID: Duration = Duration::from_secs(5 * 60);

/// The last introduction and when it expires.
#[derive(Default)]
pub(super) struct Introduced(RwLock<Option<(Instant, PeerTable)>>);

impl Introduced {
    pub(super) fn set(&self, members: PeerTable, now: Instant) {
        *self.0.write() = Some((now + VALID, members));
    }

    /// `table` with the introduced members that are missing in it.
    pub(super) fn complete(&self, table: Arc<PeerTable>, now: Instant) -> Arc<PeerTable> {
        let introduced = self.0.read();
        let Some((_, members)) = introduced.as_ref().filter(|(end, _)| now < *end) else { return table };
        if members.keys().all(|id| table.contains_key(id)) {
            return table;
        }
        let mut whole = members.clone();
        whole.extend(table.iter().map(|(id, peer)| (*id, peer.clone())));
        Arc::new(whole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Peer;
    use waifud_model::{digest::Fingerprint, ids::NodeId};

    fn table(nodes: impl IntoIterator<Item = u8>, key: u8) -> PeerTable {
        let peer = |n: u8| Peer {
            name: format!("n{n}").parse().unwrap(),
            addr: ([10, 0, 0, n], 7443).into(),
            fingerprint: Fingerprint([key; 32]),
        };
        nodes.into_iter().map(|n| (NodeId::from_random(n.into()), peer(n))).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn introduced_members_expire_and_change_no_others() {
        let (introduced, own) = (Introduced::default(), Arc::new(table(1..=2, 1)));
        let now = Instant::now();
        assert_eq!(introduced.complete(own.clone(), now), own);
        introduced.set(table(1..=3, 9), now);
        let whole = introduced.complete(own.clone(), now);
        assert_eq!(whole.len(), 3);
        assert_eq!(whole[&NodeId::from_random(1)], own[&NodeId::from_random(1)], "the table takes precedence");
        assert_eq!(introduced.complete(own.clone(), now + VALID), own);
    }
}
