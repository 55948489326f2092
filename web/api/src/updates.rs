//! The updates that a host's packages wait for.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What apt would do on a host, by its last lists of packages.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Updates {
    /// How many packages it would upgrade.
    pub pending: u32,
    /// How many of them come from an archive for security.
    pub security: u32,
    /// The names of up to 20 of them, those for security first.
    pub packages: Vec<String>,
    /// How many more it leaves alone, because they are on hold, or their upgrade would remove a package.
    pub kept_back: u32,
    /// The names of up to 20 of those.
    pub kept_packages: Vec<String>,
    /// Why installed updates need a reboot, if they do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub needs_reboot: Option<String>,
    /// apt's words, if it cannot upgrade, or an upgrade is not finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl Updates {
    /// A few words, such as `12 pending, 3 for security, needs a reboot`.
    pub fn summary(&self) -> String {
        let counts = [(self.pending, "pending"), (self.security, "for security"), (self.kept_back, "kept back")];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}"));
        let states = [(&self.problem, "apt needs attention"), (&self.needs_reboot, "needs a reboot")];
        let all = Vec::from_iter(
            counts.chain(states.into_iter().filter(|(why, _)| why.is_some()).map(|(_, it)| it.to_owned())),
        );
        if all.is_empty() { "none".to_owned() } else { all.join(", ") }
    }
}
