//! The port that updates this machine, reboots it or powers it off.

use async_trait::async_trait;
use std::fmt;
use waifud_model::ids::TaskId;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Switch {
    Reboot,
    PowerOff,
    /// The same in a way that the host's other programs cannot refuse.
    ForceOff,
}

#[async_trait]
pub trait HostSwitch: Send + Sync + fmt::Debug {
    /// What tells this boot of the machine from all others.
    fn boot(&self) -> String;

    /// Whether the node's configuration allows it.
    fn allows(&self, switch: Switch) -> bool;

    /// Why installed updates need a reboot, if they do.
    async fn needs_reboot(&self) -> Option<String>;

    /// Whether its packages can be upgraded.
    fn can_update(&self) -> bool {
        false
    }

    /// Begins to upgrade its packages, once in each boot for this id, and returns whether that has ended. The upgrade outlives the
    /// daemon. The error is text for people.
    async fn update(&self, _id: TaskId) -> Result<bool, String> {
        Err("there is no apt".to_owned())
    }

    /// May return before the machine goes down. The error is text for people.
    async fn switch(&self, switch: Switch) -> Result<(), String>;
}
