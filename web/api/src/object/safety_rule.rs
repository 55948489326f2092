//! The rules that give VMs a replica and automatic failover.

use super::{Info, Kind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::{failover::FailoverPolicy, firewall::spelled, labels::Labels, lease::MaxLoss};

/// A rule that gives VMs a replica and automatic failover, unless they have settings of their own. It has either `labels` or `all`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SafetyRuleSpec {
    /// It is for the VMs with all of these labels, also later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<std::collections::BTreeMap<String, String>>)]
    pub labels: Option<Labels>,
    /// It is for all VMs, also later ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub all: Option<bool>,
    /// They get a replica, with this time between two rounds: `10s` to `1d`. VMs on Ceph or NFS need none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<String>,
    /// With `automatic`, another node starts them when theirs is lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub failover: Option<FailoverPolicy>,
    /// The most writes that an automatic failover to a replica may lose, as a time such as `5m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub max_loss: Option<MaxLoss>,
}

impl SafetyRuleSpec {
    /// The rule for these labels, or without any for all VMs.
    pub fn of(labels: Labels) -> Self {
        Self {
            all: labels.is_empty().then_some(true),
            labels: (!labels.is_empty()).then_some(labels),
            ..Self::default()
        }
    }
}

impl Kind for SafetyRuleSpec {
    const INFO: Info = Info::new("safety_rule", "Safety rules", &["labels", "all"]);

    fn name(&self) -> String {
        self.labels.as_ref().filter(|labels| !labels.is_empty()).map_or_else(|| "@all".to_owned(), spelled)
    }
}
