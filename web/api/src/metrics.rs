//! The query of `/metrics`. The answer is text for monitoring systems, so it has no types here.

use serde::{Deserialize, Serialize};
use utoipa::IntoParams;

/// The query of `/metrics`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct MetricsQuery {
    /// Show the metrics of all nodes. The answering node asks the others, which have one second to reply.
    #[serde(default)]
    pub cluster: bool,
}

/// The query of `GET /prometheus/targets`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ScrapeTargetsQuery {
    /// Only VMs that match this filter: `label.app=shop`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The port to scrape; 9100 by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[param(maximum = 65535)]
    pub port: Option<u16>,
}

/// One VM, as Prometheus' HTTP service discovery reads it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ScrapeTargets {
    /// Its address, with the port.
    pub targets: Vec<String>,
    /// `__meta_waifud_vm`, `__meta_waifud_id`, `__meta_waifud_node`, and `__meta_waifud_label_KEY` for each label.
    pub labels: std::collections::BTreeMap<String, String>,
}
