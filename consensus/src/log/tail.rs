//! The end of the log in memory: entries that are not on disk yet, and the most recent ones that are.
//!
//! Replication and apply nearly always read entries that were just appended, so nearly all reads are answered from
//! here. This is plain data, without locks or database access.

use crate::raft::types::{Entry, LogId};
use openraft::{EntryPayload, entry::RaftEntry};
use std::{collections::VecDeque, ops::Range};

/// Entries on disk are kept here while all entries together are smaller than this, …
const BYTES: usize = 8 << 20;
/// … and fewer than this. Followers that lag further behind get their entries from the disk.
const ENTRIES: usize = 1024;
/// So many remain when memory is released.
const ENTRIES_AT_REST: usize = 16;

/// Consecutive entries, up to the last of the log.
#[derive(Debug, Default)]
pub(super) struct Tail {
    entries: VecDeque<Entry>,
    /// The number of entries, from the front, that are on disk.
    durable: usize,
    bytes: usize,
}

impl Tail {
    /// Adds the entry that follows the last one. If there is a gap, which only an installed snapshot causes, all
    /// earlier entries are dropped.
    pub(super) fn push(&mut self, entry: Entry) {
        if self.entries.back().is_some_and(|last| last.index() + 1 != entry.index()) {
            self.clear();
        }
        self.bytes += size(&entry);
        self.entries.push_back(entry);
    }

    /// Records that all entries up to `id` are on disk, so that they can be dropped.
    pub(super) fn durable(&mut self, id: &LogId) {
        let Some(place) = self.place(id.index()) else { return };
        // If another entry has this index, the old one was truncated while it was being written.
        if self.entries.get(place).map(RaftEntry::log_id) == Some(*id) {
            self.durable = self.durable.max(place + 1);
            self.limit_to(ENTRIES);
        }
    }

    pub(super) fn shrink(&mut self) {
        self.limit_to(ENTRIES_AT_REST);
        self.entries.shrink_to_fit();
    }

    fn limit_to(&mut self, entries: usize) {
        while self.durable > 0 && (self.bytes > BYTES || self.entries.len() > entries) {
            self.drop_first();
        }
    }

    /// Drops all entries from `index` on, including that one.
    pub(super) fn truncate(&mut self, index: u64) {
        while self.entries.back().is_some_and(|last| last.index() >= index) {
            if let Some(entry) = self.entries.pop_back() {
                self.bytes -= size(&entry);
            }
        }
        self.durable = self.durable.min(self.entries.len());
    }

    /// Drops all entries up to `index`, including that one.
    pub(super) fn purge(&mut self, index: u64) {
        while self.entries.front().is_some_and(|first| first.index() <= index) {
            self.drop_first();
        }
    }

    /// The index of the first entry in memory, if there is one.
    pub(super) fn first(&self) -> Option<u64> {
        self.entries.front().map(RaftEntry::index)
    }

    pub(super) fn read(&self, range: &Range<u64>) -> Vec<Entry> {
        let Some(first) = self.first() else { return Vec::new() };
        let place =
            |index: u64| usize::try_from(index.saturating_sub(first)).unwrap_or(usize::MAX).min(self.entries.len());
        self.entries.range(place(range.start)..place(range.end).max(place(range.start))).cloned().collect()
    }

    fn place(&self, index: u64) -> Option<usize> {
        usize::try_from(index.checked_sub(self.first()?)?).ok()
    }

    fn drop_first(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= size(&entry);
            self.durable = self.durable.saturating_sub(1);
        }
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The approximate size of an entry in memory. Only commands can be large.
pub(super) fn size(entry: &Entry) -> usize {
    const OVERHEAD: usize = 96;
    OVERHEAD
        + match &entry.payload {
            EntryPayload::Normal(logged) => logged.bytes().len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{LeaderId, Logged};
    use openraft::vote::RaftLeaderId;
    use waifud_model::ids::NodeId;

    fn entry(term: u64, index: u64, bytes: usize) -> Entry {
        let leader = LeaderId::new(term, NodeId::from_random(1));
        Entry { log_id: LogId::new(leader, index), payload: EntryPayload::Normal(Logged::from(vec![0; bytes])) }
    }

    fn tail(range: Range<u64>) -> Tail {
        let mut tail = Tail::default();
        range.for_each(|index| tail.push(entry(1, index, 0)));
        tail
    }

    fn indexes(tail: &Tail, range: Range<u64>) -> Vec<u64> {
        tail.read(&range).iter().map(RaftEntry::index).collect()
    }

    #[test]
    fn shrinking_keeps_what_is_not_on_disk() {
        let mut tail = tail(0..100);
        for (durable, first) in [(9, 10), (99, 84)] {
            tail.durable(&entry(1, durable, 0).log_id);
            tail.shrink();
            assert_eq!(tail.first(), Some(first));
        }
    }

    #[test]
    fn reads_return_only_existing_entries() {
        let tail = tail(5..9);
        assert_eq!(indexes(&tail, 0..100), [5, 6, 7, 8]);
        assert_eq!(indexes(&tail, 6..8), [6, 7]);
        assert_eq!(indexes(&tail, 9..12), [0_u64; 0]);
        assert_eq!(indexes(&tail, 0..5), [0_u64; 0]);
        #[expect(clippy::reversed_empty_ranges, reason = "a reader may ask for it")]
        let reversed = 8..6;
        assert_eq!(indexes(&tail, reversed), [0_u64; 0]);
        assert_eq!(indexes(&Tail::default(), 0..9), [0_u64; 0]);
    }

    #[test]
    fn truncate_and_purge_remove_entries() {
        let mut tail = tail(5..9);
        tail.truncate(8);
        tail.purge(5);
        assert_eq!(indexes(&tail, 0..100), [6, 7]);
        tail.push(entry(2, 8, 0));
        assert_eq!(tail.read(&(8..9)), [entry(2, 8, 0)]);
        tail.truncate(0);
        assert_eq!((tail.first(), tail.bytes, tail.durable), (None, 0, 0));
    }

    #[test]
    fn only_durable_entries_are_dropped() {
        let mut tail = Tail::default();
        for index in 0..20 {
            tail.push(entry(1, index, BYTES / 10));
        }
        assert_eq!(tail.first(), Some(0), "nothing is on disk yet");
        tail.durable(&entry(1, 4, 0).log_id());
        assert_eq!(tail.first(), Some(5));
        tail.durable(&entry(1, 19, 0).log_id());
        assert_eq!(tail.first(), Some(11), "what fits stays");
        assert!(tail.bytes <= BYTES);
    }

    #[test]
    fn many_small_entries_are_bounded_too() {
        let last = ENTRIES as u64 + 99;
        let mut tail = tail(0..last + 1);
        tail.durable(&entry(1, last, 0).log_id());
        assert_eq!(tail.entries.len(), ENTRIES);
    }

    #[test]
    fn late_sync_of_truncated_entry_is_ignored() {
        let mut tail = tail(0..3);
        tail.truncate(2);
        tail.push(entry(2, 2, 0));
        tail.durable(&entry(1, 2, 0).log_id());
        assert_eq!(tail.durable, 0);
        tail.durable(&entry(2, 2, 0).log_id());
        assert_eq!(tail.durable, 3);
    }

    #[test]
    fn entries_before_a_gap_are_dropped() {
        let mut tail = tail(0..3);
        tail.push(entry(1, 10, 0));
        assert_eq!(indexes(&tail, 0..100), [10]);
    }
}
