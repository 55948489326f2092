//! Measures how far this node's clock is from those of the other nodes. A leader whose clock is far off must not timestamp commands.
//!
//! In: the clock values that the others last published by gossip. Out: the difference to their median. A value takes up to a minute to
//! arrive, and the tolerance is minutes, so the delay is ignored. Liveness must not be derived from this.

use crate::host::clock;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use waifud_gossip::membership::Gossip;
use waifud_model::{ids::NodeId, time::Timestamp};
use waifud_tasks::{Next, Periodic};

/// The gossip key for a node's clock, in milliseconds since the epoch.
pub(crate) const CLOCK: &str = "node/clock";

/// Often enough to notice a clock that jumped before it has timestamped much, and rare enough to cost nothing.
const INTERVAL: Duration = Duration::from_secs(30);

/// Differences are rounded to this step, so that transmission delays do not look like changes.
const STEP_MS: i64 = 10_000;

/// Publishes this node's clock regularly. Never returns.
pub(crate) async fn publish(gossip: Gossip, periodic: Periodic) {
    let round = async move || Ok(gossip.publish_slowly(CLOCK, clock::now().0.to_string()).map(|()| Next::Interval)?);
    periodic.work("clock report", INTERVAL).run(round).await;
}

/// The other nodes' clocks, as received.
#[derive(Debug, Default)]
pub(crate) struct Skew(BTreeMap<NodeId, PublishedClock>);

#[derive(Debug)]
struct PublishedClock {
    value: String,
    /// How far this clock was ahead, in milliseconds. None if the age of the value is unknown.
    ahead: Option<i64>,
}

impl Skew {
    /// Records `value`, which `node` published; `now` is this node's clock. Only a value that replaces another one is
    /// known to be recent: the first may be left over from before its node died.
    pub(crate) fn record(&mut self, node: NodeId, value: &str, now: Timestamp) {
        let known = self.0.get(&node);
        if known.is_some_and(|known| known.value == value) {
            return;
        }
        let theirs = value.parse::<u64>().ok().filter(|_| known.is_some());
        let ahead = theirs.map(|theirs| i128::from(now.0) - i128::from(theirs)).and_then(|ahead| ahead.try_into().ok());
        self.0.insert(node, PublishedClock { value: value.to_owned(), ahead });
    }

    /// How far this node's clock is ahead of the median of its own and those of `alive`, in milliseconds. Of two median values, the one
    /// closer to this node's clock is used: if two clocks differ, nothing shows which one is wrong.
    pub(crate) fn offset_ms(&self, me: NodeId, alive: &BTreeSet<NodeId>) -> i64 {
        let others = self.0.iter().filter(|(node, _)| **node != me && alive.contains(node));
        let mut all: Vec<i64> = others.filter_map(|(_, heard)| heard.ahead).chain([0]).collect();
        all.sort_unstable();
        let (low, high) = (all[(all.len() - 1) / 2], all[all.len() / 2]);
        let median = if low.unsigned_abs() < high.unsigned_abs() { low } else { high };
        median / STEP_MS * STEP_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn node(n: u64) -> NodeId {
        NodeId::from_random(n)
    }

    /// The state of node 1 after the other nodes, from 2 on, have published their clocks twice.
    fn skew(ahead: &[i64]) -> Skew {
        let mut skew = Skew::default();
        let now = 1_700_000_000_000;
        for (n, ahead) in (2..).zip(ahead) {
            skew.record(node(n), "1", Timestamp(now));
            skew.record(node(n), &(now as i64 - ahead).to_string(), Timestamp(now));
        }
        skew
    }

    #[test]
    fn clock_is_wrong_only_if_most_others_disagree() {
        let check = |ahead: &[i64], alive: &[u64], expected| {
            let alive = alive.iter().copied().map(node).collect();
            assert_eq!(skew(ahead).offset_ms(node(1), &alive), expected, "{ahead:?} {alive:?}");
        };
        check(&[], &[1], 0);
        check(&[HOUR], &[1, 2], 0);
        check(&[HOUR, 0], &[1, 2, 3], 0);
        check(&[HOUR, HOUR], &[1, 2, 3], HOUR);
        check(&[-HOUR, -HOUR], &[1, 2, 3], -HOUR);
        check(&[HOUR, HOUR], &[1, 2], 0);
        check(&[HOUR, HOUR, 0], &[1, 2, 3, 4], 0);
        check(&[HOUR, HOUR, HOUR], &[1, 2, 3, 4], HOUR);
        check(&[3_000, 4_000], &[1, 2, 3], 0);
    }

    #[test]
    fn clock_values_of_unknown_age_are_ignored() {
        let alive = BTreeSet::from([node(1), node(2), node(3)]);
        let mut skew = Skew::default();
        for n in [2, 3] {
            skew.record(node(n), "5000", Timestamp(HOUR as u64));
            skew.record(node(n), "5000", Timestamp(HOUR as u64));
            skew.record(node(n), "nonsense", Timestamp(HOUR as u64));
        }
        assert_eq!(skew.offset_ms(node(1), &alive), 0);
        for n in [2, 3] {
            skew.record(node(n), "3600000", Timestamp(HOUR as u64));
        }
        assert_eq!(skew.offset_ms(node(1), &alive), 0);
    }
}
