//! The lease by which a VM with a replica fails over by itself.
//!
//! While a lease is held, the guest's frames pass only as long as the replica's node renews it. So that node knows when the guest
//! is off the network, and may take the VM over. Ending a lease is always safe, because that only forbids a takeover.

use crate::{
    failover::TRIES,
    ids::{Generation, TaskId, VmId},
    replica::{Point, Replica},
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr, time::Duration};

/// How long a renewal lasts, from before the owner asked for it.
pub const LASTS: Duration = Duration::from_secs(20);

/// Whether every automatic failover could lose more than `most`, if a round is `every` so many seconds.
pub fn is_too_strict(most: Duration, every: u32) -> bool {
    most <= Duration::from_secs(every.into()) + LASTS
}
/// How long after a renewal the replica's node starts no guest. The margin is for clocks that run at different rates.
pub const PROMISED: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Each new lease has a higher one, so a late command cannot bring back one that has ended.
    pub number: u64,
    pub standing: Standing,
    /// When it was taken, or when the last one that was held has ended.
    pub since: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Standing {
    Held,
    /// With the reason why the VM has none.
    Ended(String),
    /// A failover has ended it, so the old guest may be on the network for up to [`PROMISED`].
    TakenOver,
}

impl Lease {
    /// Why the VM would not fail over by itself.
    pub fn why_ended(&self) -> Option<&str> {
        match &self.standing {
            Standing::Held => None,
            Standing::Ended(why) => Some(why),
            Standing::TakenOver => Some("it has just failed over"),
        }
    }

    #[must_use]
    pub fn ended(self, standing: Standing, now: Timestamp) -> Self {
        Self { since: if self.standing == Standing::Held { now } else { self.since }, standing, ..self }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseCommand {
    /// By the owner, after this replica's node has renewed the lease, and the kernel enforces it.
    Take { vm: VmId, number: u64, replica: TaskId, expect: Generation },
    /// By the owner. It also ends all earlier ones.
    End { vm: VmId, number: u64, why: String },
    /// By the replica's node. Only one of this and `End` can succeed.
    FailOver {
        vm: VmId,
        number: u64,
        point: Box<Point>,
        /// The seconds from that point to the end of the lease.
        lost: u32,
        expect: Generation,
        /// As in [`MigrationCommand::FailOver`](crate::migration::MigrationCommand::FailOver).
        any_platform: bool,
    },
}

impl Replica {
    /// Why its VM has no lease while its node is away.
    pub fn does_not_answer(&self) -> String {
        format!("{}, which has its replica, does not answer", self.name)
    }
}

impl Vm {
    /// The number of the lease that it holds.
    pub fn held_lease(&self) -> Option<u64> {
        self.moves.lease.as_ref().filter(|lease| lease.standing == Standing::Held).map(|lease| lease.number)
    }

    pub fn last_lease(&self) -> u64 {
        self.moves.lease.as_ref().map_or(0, |lease| lease.number)
    }

    pub fn has_ended_lease(&self, number: u64) -> bool {
        self.last_lease() >= number && self.held_lease() != Some(number)
    }

    /// Its replica, or why its record allows no automatic failover to one.
    pub fn replica_to_lease(&self, now: Timestamp) -> Result<&Replica, String> {
        Err(match &self.moves.replica {
            _ if self.spec.failover.is_manual() => "its failover is manual".to_owned(),
            None => "it has no replica".to_owned(),
            _ if self.phase != Phase::Live || self.desired == Desired::Stopped => "it is stopped".to_owned(),
            _ if self.moves.current.is_some() => "it is moving".to_owned(),
            _ if self.has_used_its_tries(now) => format!("it has failed over {TRIES} times within an hour"),
            Some(replica) => return Ok(replica),
        })
    }

    /// The most that an automatic failover to this replica may lose.
    pub fn max_loss(&self, replica: &Replica) -> Duration {
        self.spec.max_loss.get().unwrap_or(replica.stale_after() + LASTS)
    }

    /// Why an automatic failover may not use this point, if it loses the writes of so long.
    pub fn flaw_of(&self, replica: &Replica, point: &Point, lost: Duration) -> Option<String> {
        if !point.undone_in(self).is_empty() {
            return Some("its replica lacks a change of its disks".to_owned());
        }
        let most = self.max_loss(replica);
        (lost > most).then(|| format!("a failover could lose more than {} s of writes", most.as_secs()))
    }
}

/// The setting `max_loss`: a time such as `5m`, which is empty for the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct MaxLoss(Option<u32>);

impl MaxLoss {
    pub fn get(self) -> Option<Duration> {
        self.0.map(|seconds| Duration::from_secs(seconds.into()))
    }
}

impl FromStr for MaxLoss {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if matches!(text, "" | "default") {
            return Ok(Self(None));
        }
        match crate::time::seconds_in(text) {
            Some(seconds @ 40..) => Ok(Self(Some(seconds))),
            Some(_) => Err("give more than the time between two rounds and a lease of 20s together, and at least 40s"),
            None => Err("give a time with its unit, such as 90s, 5m or 1h"),
        }
    }
}

impl fmt::Display for MaxLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0.map(crate::time::with_unit).unwrap_or_default())
    }
}

crate::stored_as_text!(MaxLoss);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn max_loss_needs_a_unit_and_room_for_a_round() {
        for (text, shown) in [("90s", "90s"), ("120s", "2m"), ("5 min", "5m"), ("24h", "1d"), ("default", "")] {
            assert_eq!(text.parse::<MaxLoss>().unwrap().to_string(), shown);
        }
        for text in ["300", "20s", "5ms", "99999999d", "-1m"] {
            assert!(text.parse::<MaxLoss>().is_err(), "{text}");
        }
    }
}
