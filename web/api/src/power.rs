//! Updates and reboots of hosts in turn, and the shutdown of the cluster.

use crate::time::Time;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{ids::TaskId, name::NodeName, reboot::TurnPhase};

/// What a node says about rebooting its host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostPower {
    /// The id of its present boot.
    pub boot: String,
    /// Why installed updates need a reboot, if they do.
    pub needs_reboot: Option<String>,
    /// False if its configuration forbids a reboot.
    pub may_reboot: bool,
    /// False if its configuration forbids a shutdown.
    pub may_power_off: bool,
    /// True if the cluster can upgrade its packages.
    #[serde(default)]
    pub may_update: bool,
    /// True if it is rebooting or shutting down at the cluster's request.
    pub going_down: bool,
}

/// The query of `POST /cluster/reboot`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RebootQuery {
    /// The nodes in their order, separated by commas. The default is all.
    pub nodes: String,
    /// Leave out the hosts whose updates need no reboot.
    pub if_needed: bool,
    /// Restart the guests that cannot move live.
    pub restart: bool,
    /// Guests that cannot move shut down with their host. Otherwise the reboot stops there.
    pub stop: bool,
    /// Only plan it.
    pub dry_run: bool,
}

/// The query of `POST /cluster/update`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct UpdateQuery {
    /// The nodes in their order, separated by commas. The default is all.
    pub nodes: String,
    /// Empty, reboot and refill each host whose updates need that.
    pub reboot_if_needed: bool,
    /// For such a reboot, restart the guests that cannot move live.
    pub restart: bool,
    /// For such a reboot, guests that cannot move shut down with their host. Otherwise the update stops there.
    pub stop: bool,
    /// Begin at the next such time in the cluster's time zone, such as `sun 04:00`. It happens once.
    pub at: Option<String>,
    /// Only plan it.
    pub dry_run: bool,
}

/// The last reboot or update of hosts in turn, or the plan for one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Reboot {
    /// Absent in a plan, and if there is no reboot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub id: Option<TaskId>,
    /// The hosts in their order.
    pub hosts: Vec<RebootHost>,
    /// Why it does not go on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<String>,
    /// What else the user should know about a plan, as text for people.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// Present for an update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub update: Option<HostUpdate>,
}

/// What makes a [`Reboot`] an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostUpdate {
    /// True if the hosts reboot whose updates need that.
    pub reboot_if_needed: bool,
    /// When it begins, if that is in the future.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begins_at: Option<Time>,
}

impl Reboot {
    /// What users call it, which is also its command.
    pub const fn noun(&self) -> &'static str {
        if self.update.is_some() { "update" } else { "reboot" }
    }

    /// The hosts that are not done.
    pub fn open(&self) -> impl Iterator<Item = &RebootHost> {
        self.hosts.iter().filter(|host| host.phase != TurnPhase::Done.to_string())
    }

    /// How to go on after it has stopped.
    pub fn remedy(&self) -> String {
        let names = Vec::from_iter(self.open().map(|host| host.node.as_str())).join(" ");
        let option = if self.update.is_some_and(|update| update.reboot_if_needed) { " --reboot-if-needed" } else { "" };
        format!("remove the cause, then: waifuctl cluster {} {names}{option}", self.noun())
    }
}

/// One host of a [`Reboot`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RebootHost {
    /// Its node.
    #[schema(value_type = String)]
    pub node: NodeName,
    /// `waiting`, `updating`, `emptying`, `rebooting`, `refilling` or `done`. Newer servers may add values.
    pub phase: String,
    /// Why its updates need a reboot, or which updates it waits for. Only in a plan.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The query of `POST /cluster/shutdown`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(default, deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct ShutdownQuery {
    /// After so many seconds, from 10 to 3600, the hosts begin to power off at the latest. The default is 300.
    pub within: Option<u32>,
    /// Only plan it.
    pub dry_run: bool,
}

/// The nodes that a shutdown, or its cancellation, has reached.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct Shutdown {
    /// Those that have taken the request.
    #[schema(value_type = Vec<String>)]
    pub nodes: Vec<NodeName>,
    /// The others, each with the reason.
    pub left_out: Vec<crate::problem::NodeEvidence>,
}
