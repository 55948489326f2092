//! Computes the gauges for `/metrics` from the state at the time of the scrape.

use super::list::VmList;
use crate::{
    app::{App, metrics::Gauges},
    problem::Failure,
    view,
};
use std::collections::BTreeMap;
use waifud_consensus::Role;
use waifud_control::view::{quorum_status, vm::is_down};
use waifud_model::{observed::VmState, scope::Scope};

/// Counts VMs and nodes by state.
///
/// All nodes know all VMs, but each reports only its own by name, so that sums over the nodes are right. VMs outside
/// the scope are counted and not named.
pub(crate) async fn gauges(app: &App, list: &VmList, scope: &Scope) -> Result<Gauges, Failure> {
    let observed = app.observed();
    let records = list.records(&app.consensus).await?;
    let nodes = app.consensus.read(|view| view.nodes()).await?;
    let status = app.consensus.status().borrow().clone();
    let quorum_status = quorum_status::of(&status, &observed, app.clock.now());
    let counted = app.consensus.metrics();
    let mut gauges = Gauges {
        version: app.version.to_owned(),
        node: app.name.to_string(),
        applied: status.applied,
        last_log: status.last_log,
        log_commits: counted.log_commits,
        proposals: counted.proposals,
        term: status.term,
        leads: status.role == Role::Leader,
        quorum: quorum_status.quorum,
        voters: BTreeMap::from([
            ("alive", quorum_status.alive.into()),
            ("silent", (quorum_status.voters - quorum_status.alive).into()),
        ]),
        host: waifud_control::ports::HostReadings { pools: app.observer.pools(app.node), ..app.doctor.readings() },
        drives: app
            .observed()
            .seen(app.node)
            .filter(|_| scope.is_whole())
            .map(|seen| seen.drives.clone())
            .unwrap_or_default(),
        updates: app.observed().seen(app.node).filter(|_| scope.is_whole()).and_then(|seen| seen.updates.clone()),
        backups: view::backup_status::own(app, scope).await?,
        periodic: app.periodic.last_rounds(),
        ..Gauges::default()
    };
    let own = records.vms().filter(|vm| vm.node == app.node && vm.phase == waifud_model::vm::Phase::Live);
    let own = Vec::from_iter(own.filter(|vm| scope.has(&vm.spec.labels)));
    let short = waifud_control::safety::shortfall::alarming(app, own).await?;
    gauges.short = short.iter().map(|vm| vm.name.to_string()).collect();
    for vm in records.vms() {
        let seen = view::vm_status(vm, &observed);
        let state = if seen.silent.is_some() { VmState::Unknown } else { seen.state };
        *gauges.vms.entry(state.to_string()).or_default() += 1;
        // Both nodes report it, because either may be the one that is off.
        if (vm.node == app.node || vm.has_replica_on(app.node)) && scope.has(&vm.spec.labels) {
            gauges.replicas.extend(seen.replica.map(|replica| (vm.name.to_string(), replica)));
        }
        if vm.node == app.node {
            *gauges.own_vms.entry(state.to_string()).or_default() += 1;
            if is_down(vm, state) && scope.has(&vm.spec.labels) {
                gauges.down.push(vm.name.to_string());
            }
            if seen.app.is_some_and(|health| !health.problems.is_empty()) && scope.has(&vm.spec.labels) {
                gauges.sick_apps.push(vm.name.to_string());
            }
            let counters = app.observer.counters(vm.id).filter(|_| scope.has(&vm.spec.labels));
            gauges
                .guests
                .extend(counters.map(|counters| (vm.name.to_string(), (vm.spec.cpus, vm.spec.memory), counters)));
            let last = vm.moves.failovers.last().filter(|_| scope.has(&vm.spec.labels));
            gauges.failovers.extend(last.map(|last| (vm.name.to_string(), last.at.0 / 1000)));
            if app.disk_status.danger(vm).is_some() && scope.has(&vm.spec.labels) {
                gauges.in_danger.push(vm.name.to_string());
            }
            if app.disk_status.upkeep_has_failed(vm) && scope.has(&vm.spec.labels) {
                gauges.upkeep_failed.push(vm.name.to_string());
            }
        }
    }
    for node in &nodes {
        let heard = node.id == app.node || observed.alive(node.id).is_some();
        *gauges.nodes.entry(if heard { "alive" } else { "silent" }).or_default() += 1;
    }
    Ok(gauges)
}
