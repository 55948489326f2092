//! The invariants that must hold after every step, each in its own file. An invariant may keep data between checks, but must not
//! change the simulation.

mod acknowledged;
mod addresses;
mod agreement;
mod election;
mod foreign;
mod gone;
mod not_halted;
mod once;
mod one_runner;
mod owners;
mod rules;

use super::{host::Host, oracle::Oracle};
use std::{fmt::Debug, sync::Arc};
use waifud_model::{digest::Blake3, ids::NodeId, state::ClusterState};

#[derive(Debug, Clone)]
pub(crate) struct Replica {
    pub(crate) node: NodeId,
    pub(crate) index: u64,
    pub(crate) digest: Blake3,
    pub(crate) state: Arc<ClusterState>,
    /// The term in which the node considers itself the leader.
    pub(crate) leads: Option<u64>,
    /// Why consensus has halted on the node, if it has.
    pub(crate) halted: Option<String>,
}

#[derive(Debug)]
pub(crate) struct ClusterView<'a> {
    pub(crate) replicas: &'a [Replica],
    pub(crate) hosts: &'a [Host],
    pub(crate) oracle: &'a Oracle,
}

pub(crate) trait Invariant: Debug {
    /// The name for reports.
    fn name(&self) -> &'static str;

    /// Checks the invariant. The error describes the violation.
    fn check(&mut self, view: &ClusterView<'_>) -> Result<(), String>;
}

pub(crate) fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(not_halted::NotHalted),
        Box::new(election::Election::default()),
        Box::new(agreement::Agreement::default()),
        Box::new(rules::Rules),
        Box::new(acknowledged::Acknowledged::default()),
        Box::new(once::Once::default()),
        Box::new(addresses::Addresses::default()),
        Box::new(one_runner::OneRunner),
        Box::new(owners::Owners),
        Box::new(foreign::Foreign),
        Box::new(gone::Gone::default()),
    ]
}
