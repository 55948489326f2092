//! `/prometheus/targets`: the VMs in the format of Prometheus' HTTP service discovery.

use super::vms::filter_of;
use crate::{app::App, auth::roles::Viewer, problem::Failure, request::extract::Query, view::VmList};
use axum::{Extension, Json, extract::State};
use std::sync::Arc;
use waifud_api::{
    metrics::{ScrapeTargets, ScrapeTargetsQuery},
    page::PageQuery,
    vm::Vm,
};
use waifud_model::vm::{Desired, Phase};

/// That of Prometheus' node exporter.
const PORT: u16 = 9100;

/// List the VMs that should run in the cluster's network, for Prometheus' `http_sd_configs`. A token with a scope sees only the VMs in its scope.
#[utoipa::path(get, path = "/api/v1/prometheus/targets", tag = "health", operation_id = "list_scrape_targets",
    params(ScrapeTargetsQuery), responses((status = 200, body = Vec<ScrapeTargets>)))]
pub(super) async fn targets(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Extension(list): Extension<Arc<VmList>>,
    Query(query): Query<ScrapeTargetsQuery>,
) -> Result<Json<Vec<ScrapeTargets>>, Failure> {
    let (filter, all) = (filter_of(query.filter)?, PageQuery { limit: None, after: None });
    let vms = list.matching(&app, &caller, &filter, &all).await?.items;
    let wanted =
        vms.iter().filter(|vm| vm.phase == Phase::Live && vm.desired == Desired::Running && vm.hardware.cluster_card);
    Ok(Json(wanted.map(|vm| target(vm, query.port.unwrap_or(PORT))).collect()))
}

fn target(vm: &Vm, port: u16) -> ScrapeTargets {
    let facts = [("vm", vm.name.to_string()), ("id", vm.id.to_string()), ("node", vm.node.to_string())];
    let facts = facts.into_iter().map(|(name, value)| (name.to_owned(), value));
    let labels = vm.labels.iter().map(|(key, value)| (format!("label_{key}"), value.to_string()));
    let named = |name: String| format!("__meta_waifud_{}", name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
    let labels = facts.chain(labels).map(|(name, value)| (named(name), value)).collect();
    ScrapeTargets { targets: vec![format!("{}:{port}", vm.ip)], labels }
}
