//! Compares the replica and the failover of a document with what a person has set for the VM. What a safety rule has given is no
//! difference.

use super::{Difference, Finder};
use crate::{time::parse_every, views::replica::interval};
use waifud_api::{
    document::VmDocument,
    replica::ReplicateQuery,
    safety::{DEFAULT, Origins},
    vm::Vm,
    vm_change::VmUpdate,
};
use waifud_model::failover::FailoverPolicy;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ReplicaChange {
    Set(ReplicateQuery),
    Off,
    /// It is left to the safety rules.
    Reset,
}

/// Takes an automatic failover out of a request if it needs the replica that the same document asks for. Returns the change that
/// sets it afterwards.
pub(crate) fn after_replica(document: &VmDocument, failover: &mut Option<FailoverPolicy>) -> Option<VmUpdate> {
    let asks_for_one = matches!(replica(document), Ok(Some(ReplicaChange::Set(_))));
    let failover = failover.take_if(|policy| !policy.is_manual() && asks_for_one)?;
    Some(VmUpdate { failover: Some(failover), ..VmUpdate::default() })
}

/// What a document says about the replica, or why that is invalid.
pub(crate) fn replica(document: &VmDocument) -> Result<Option<ReplicaChange>, String> {
    let to = document.replica_node.clone();
    match document.replica_every.as_ref().map(Option::as_deref) {
        None if to.is_some() => Err("replica_node: it needs replica_every, such as 1m".to_owned()),
        None => Ok(None),
        Some(None) => Ok(Some(ReplicaChange::Off)),
        Some(Some(DEFAULT)) => Ok(Some(ReplicaChange::Reset)),
        Some(Some(every)) => {
            let every = Some(parse_every(every).map_err(|why| format!("replica_every: {why}"))?);
            Ok(Some(ReplicaChange::Set(ReplicateQuery { to, every, ..ReplicateQuery::default() })))
        }
    }
}

/// Whether a document switches something off that the VM lacks only by default. A later rule would give it that.
pub(crate) fn names_default(document: &VmDocument, vm: &Vm) -> bool {
    let own = vm.own_safety();
    (document.failover == Some(FailoverPolicy::Manual) && own.is_automatic.is_none())
        || (document.replica_every == Some(None) && own.replica.is_none())
}

impl Finder {
    /// The VM with the failover and the limit that a request would have to name.
    pub(super) fn as_set(&self, document: &VmDocument, vm: &Vm) -> Vm {
        let is_off_enough =
            !self.records_off && document.failover == Some(vm.failover) && !vm.is_by_rule(Origins::FAILOVER);
        let failover = if is_off_enough { vm.failover } else { vm.own_failover() };
        Vm { failover, max_loss: vm.own_safety().max_loss.unwrap_or_default(), ..vm.clone() }
    }

    pub(super) fn replica(&mut self, document: &VmDocument, vm: &Vm) {
        let mut change = match replica(document) {
            Ok(Some(change)) => change,
            Ok(None) => return,
            Err(why) => return self.difference.cannot.push(why),
        };
        let has_one = vm.status.replica.is_some();
        let new = match &mut change {
            ReplicaChange::Set(query) => {
                // A move or a failover turns the direction round, and the file must still apply.
                query.to.take_if(|to| has_one || *to == vm.node);
                Some(query.every)
            }
            ReplicaChange::Off => Some(None),
            ReplicaChange::Reset => None,
        };
        let old = vm.own_safety().replica;
        if old == new || (new == Some(None) && old.is_none() && !has_one && !self.records_off) {
            return;
        }
        let text = |setting: Option<Option<u32>>, other| match setting {
            Some(Some(every)) => Some(interval(every)),
            // Beside an interval, it is plain that the VM has no replica.
            None if !has_one && matches!(other, Some(Some(_))) => None,
            Some(None) if matches!(other, Some(Some(_))) => None,
            Some(None) => Some("off".to_owned()),
            None => Some(DEFAULT.to_owned()),
        };
        self.field(Origins::REPLICA, text(old, new), text(new, old));
        let Difference { replica, loses_replica, .. } = &mut self.difference;
        *loses_replica = has_one && !matches!(change, ReplicaChange::Set(_));
        *replica = Some(change);
    }
}
