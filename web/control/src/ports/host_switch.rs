//! The port that reboots this machine or powers it off.

use async_trait::async_trait;
use std::fmt;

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

    /// May return before the machine goes down. The error is text for people.
    async fn switch(&self, switch: Switch) -> Result<(), String>;
}
