//! Lets a burst of requests for stopped VMs end before their disks and domains are made. That work takes several times the CPU
//! of a request, and would delay the remaining answers. Pure.

use std::time::Duration;
use tokio::time::Instant;

/// So many new VMs in one read of the state are a burst.
const AT_LEAST: usize = 4;
/// A burst ends after this time without a new VM. The state announces its changes more often.
const QUIET: Duration = Duration::from_millis(400);
const LONGEST: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
pub(super) struct Burst {
    began: Instant,
    /// When the waiting VMs are taken up, unless more come.
    pub(super) ends: Instant,
    waiting: usize,
}

impl Burst {
    /// The burst after a read that has found so many stopped VMs without a task.
    pub(super) fn next(before: Option<Self>, waiting: usize, now: Instant) -> Option<Self> {
        let began = before.map_or(now, |before| before.began);
        let ends = before.filter(|before| waiting <= before.waiting).map_or(now + QUIET, |before| before.ends);
        let ends = ends.min(began + LONGEST);
        (waiting >= AT_LEAST && now < ends).then_some(Self { began, ends, waiting })
    }
}
