//! The intervals, timeouts and limits of reconcile, each with its reason.

use super::plan::GuestTimeouts;
use std::time::Duration;

#[derive(Debug, Clone)]
pub struct Settings {
    pub timeouts: GuestTimeouts,
    /// The delay before a failed step is retried: at first, and at most.
    pub retry: (Duration, Duration),
    /// The delay before a guest that died is started again: at first, and at most.
    pub restart: (Duration, Duration),
    /// A guest that ran this long counts as stable: its restart delay begins again at the lowest value.
    pub stable_after: Duration,
    /// How often all domains are listed, to find changes that no event reported.
    pub sweep: Duration,
    /// How often each VM is observed without a reason, to find changes that no listing shows, such as a lost disk or reservation.
    pub look_again: Duration,
    /// Changes of the replicated state within this time are handled together.
    pub settle: Duration,
    /// The timeout for observing a VM and for each step, after which it is retried. Fetching an image has no timeout. Everything with
    /// a timeout of its own ends earlier: libvirt within half a minute, `qemu-img` within seconds. This one is for a file system that
    /// hangs.
    pub step_within: Duration,
    /// How many VMs are changed at the same time. More would only compete for the disk and for libvirt.
    pub at_once: usize,
    /// A number that differs at every start of the daemon, so that keys of reports are never reused.
    pub boot: u64,
}

impl Settings {
    /// The defaults of a node.
    pub fn new(boot: u64) -> Self {
        Self {
            timeouts: GuestTimeouts::default(),
            retry: (Duration::from_secs(1), Duration::from_secs(60)),
            restart: (Duration::from_secs(1), Duration::from_mins(5)),
            stable_after: Duration::from_mins(10),
            sweep: Duration::from_secs(30),
            look_again: Duration::from_mins(5),
            settle: Duration::from_millis(20),
            step_within: Duration::from_mins(2),
            at_once: 4,
            boot,
        }
    }
}
