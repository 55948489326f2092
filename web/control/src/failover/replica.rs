//! The automatic failover of a VM to the replica that this node has. Its [lease](waifud_model::lease) decides, and gossip does not.

use super::judged;
use crate::{
    Control,
    error::{ControlError, failure_of},
    placement::candidates::unhealthy_pool,
    ports::Judgement,
    propose::Author,
};
use waifud_api::{
    doctor::{Check, Finding},
    problem::ProblemCode,
};
use waifud_model::{
    command::Command,
    lease::{LeaseCommand, Standing},
    migration::MigrationCommand,
    placement::{NO_LIBVIRT, NodeRejection},
    replica::Point,
    storage::PoolHealth,
    vm::Vm,
};

/// Why a VM with a replica stays down, and the command for a person.
pub(crate) fn stays(Vm { name, .. }: &Vm, detail: String) -> ControlError {
    let remedy = format!("see what is lost, and start it: waifuctl failover {name}");
    ControlError::Conflict { code: ProblemCode::Invalid, detail, remedy }
}

/// Why a VM had no lease when its node was lost.
pub(crate) fn why_unprotected(vm: &Vm) -> Option<String> {
    let why = vm.moves.lease.as_ref().map_or(Some("it has never had a lease"), |lease| lease.why_ended())?;
    Some(format!("it was not protected: {why}"))
}

/// Takes over a VM whose lease has run out, or whose node has lost its pool.
pub(super) async fn take_over(control: &Control, vm: &Vm) -> Result<(), ControlError> {
    why_unprotected(vm).map_or(Ok(()), |why| Err(stays(vm, why)))?;
    let replica = vm.replica_to_lease(control.clock.now()).map_err(|why| stays(vm, why))?;
    let loss = |point: Option<Point>| {
        let given = control.storage.given_leases().remove(&vm.id).filter(|given| Some(given.number) == vm.held_lease());
        let given = given.ok_or_else(|| stays(vm, "its node has given its lease back".to_owned()))?;
        let point = point.ok_or_else(|| stays(vm, "its replica has no complete copy".to_owned()))?;
        // An earlier run of the daemon has renewed it only within the limit.
        let lost = given.until.map_or(vm.max_loss(replica), |until| until.since(point.at));
        vm.flaw_of(replica, &point, lost).map_or(Ok(()), |why| Err(stays(vm, why)))?;
        Ok::<_, ControlError>((given.number, Box::new(point), lost.as_millis().div_ceil(1000) as u32))
    };
    loss(control.storage.replica_point(vm, false).await.map_err(failure_of(vm))?)?;
    let any_platform = check_node(control, vm).await?;
    // From here on, the lease can no longer change.
    let (number, point, lost) = loss(control.storage.replica_point(vm, true).await.map_err(failure_of(vm))?)?;
    let command = LeaseCommand::FailOver { vm: vm.id, number, point, lost, expect: vm.generation, any_platform };
    Author::node(control).propose(&control.consensus, Command::Migration(MigrationCommand::Lease(command))).await?;
    Ok(())
}

/// Fails unless this node could start the guest. Returns whether the VM must give up its platform for that.
async fn check_node(control: &Control, vm: &Vm) -> Result<bool, ControlError> {
    let refuse = |why: String| ControlError::Conflict {
        code: ProblemCode::NoNodeFits,
        detail: format!("{} {why}", control.name),
        remedy: format!("mend that on {}; it then starts by itself", control.name),
    };
    if control.observer.is_libvirt_down(control.node) {
        return Err(refuse(NO_LIBVIRT.to_owned()));
    }
    let mut pools = control.observer.pools(control.node);
    pools.retain(|_, pool| pool.health >= PoolHealth::Full);
    unhealthy_pool(&pools, vm.spec.disks().map(|(pool, _)| pool)).map_or(Ok(()), |why| Err(refuse(why)))?;
    match judged(control, vm).await {
        (Some(Judgement::Refused(why)), _) => Err(refuse(NodeRejection::CannotStart(why).to_string())),
        (_, any_platform) => Ok(any_platform),
    }
}

/// The doctor's finding about a VM of this node that should be protected, and is not.
pub(super) fn finding(vm: &Vm, is_silenced: bool) -> Option<Finding> {
    let name = &vm.name;
    if is_silenced {
        let (seen, remedy) = silenced(vm);
        return Some(Finding::wrong(Check::Other, seen, "it runs, but nobody reaches it", remedy));
    }
    let Standing::Ended(why) = &vm.moves.lease.as_ref()?.standing else { return None };
    let remedy = match vm.moves.replica {
        Some(_) => format!("remove the cause; waifuctl show {name} has the state of its replica"),
        None => format!("waifuctl replicate {name}"),
    };
    Some(Finding::warning(
        Check::Other,
        format!("{name} is not protected: {why}"),
        "if this node is lost, it stays down",
        remedy,
    ))
}

/// Why a guest is off the network, and the remedy.
pub(crate) fn silenced(Vm { name, moves, .. }: &Vm) -> (String, String) {
    let other = moves.replica.as_ref().map_or("the node of its replica", |replica| replica.name.as_str());
    (
        format!(
            "{name} is cut off the network: its node reaches neither {other} nor a quorum, so {other} may have taken it over"
        ),
        format!(
            "bring one of them back. If you know that {other} is off, run on the node of {name}: waifud end-lease {name}"
        ),
    )
}
