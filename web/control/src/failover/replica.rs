//! The texts that explain why a VM with a replica has no lease, stays down, or is cut off the network. Pure.

use crate::{error::ControlError, ports::Diagnosis};
use waifud_api::{
    doctor::{Check, Finding},
    problem::ProblemCode,
};
use waifud_model::{lease::Standing, vm::Vm};

/// Why a VM with a replica stays down, and the command for a person.
pub(crate) fn stays(Vm { name, .. }: &Vm, detail: String) -> ControlError {
    let remedy = format!("see what is lost, and start it: waifuctl failover {name}");
    ControlError::Conflict { code: ProblemCode::Invalid, detail, remedy }
}

/// Why a VM had no lease when its node was lost.
pub(crate) fn why_unprotected(vm: &Vm) -> Option<String> {
    let why = vm.moves.lease.as_ref().map_or(Some("it has never had a lease"), |lease| lease.why_ended())?;
    Some(format!("it was not ready to fail over: {why}"))
}

/// The doctor's finding about a VM of this node that should be ready to fail over, and is not.
pub(super) fn finding(vm: &Vm, is_silenced: bool) -> Option<Finding> {
    let name = &vm.name;
    if is_silenced {
        let Diagnosis { seen, remedy } = silenced(vm);
        return Some(Finding::wrong(Check::Failover, seen, "it runs, but cannot be reached", remedy));
    }
    // The finding about its safety has the cause.
    let Standing::Ended(why) = &vm.moves.lease.as_ref().filter(|_| vm.moves.unmet.is_none())?.standing else {
        return None;
    };
    let remedy = match vm.moves.replica {
        Some(_) => format!("remove the cause; waifuctl show {name} has the state of its replica"),
        None => format!("waifuctl replicate {name}"),
    };
    Some(Finding::warning(
        Check::Failover,
        format!("{name} is not ready to fail over: {why}"),
        "if this node is lost, it stays down",
        remedy,
    ))
}

/// Why a guest is off the network, and the remedy.
pub(crate) fn silenced(Vm { name, moves, .. }: &Vm) -> Diagnosis {
    let other = moves.replica.as_ref().map_or("the node of its replica", |replica| replica.name.as_str());
    Diagnosis {
        seen: format!(
            "{name} is cut off the network: its node reaches neither {other} nor a quorum, so {other} may have taken it over"
        ),
        remedy: format!(
            "bring one of them back. If you know that {other} is off, run on the node of {name}: waifud end-lease {name}"
        ),
    }
}
