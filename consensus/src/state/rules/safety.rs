//! Rules for the safety rules, and what they make of a VM's record.

use super::{super::view::View, RuleError, bad, migrations, nodes, replicas, specification};
use waifud_model::{
    failover::{FailoverPolicy, NODES_MIN},
    ids::{Generation, VmId},
    lease::{LASTS, is_too_strict},
    reject::Reject,
    replica::{EVERY, Replica},
    safety::{Follow, KEPT_FOR, Origin, Place, RULES_MAX, ReplicaOrigin, SafetyRule, Wanted},
    time::{Timestamp, with_unit},
    vm::{Desired, Vm, VmSpec},
};

/// Whether a rule may be added or replaced.
pub(in crate::state) fn may_set(view: View<'_>, rule: &SafetyRule) -> Result<(), RuleError> {
    if rule.replica.is_none() && !rule.is_automatic && rule.max_loss.get().is_none() {
        bad("replica", "a rule needs one of replica, failover: automatic and max_loss")?;
    }
    if rule.replica.is_some_and(|every| !EVERY.contains(&every)) {
        bad("replica", "give a time from 10s to 1d")?;
    }
    if let Some((every, most)) = rule.replica.zip(rule.max_loss.get())
        && is_too_strict(most, every)
    {
        let least = u64::from(every) + LASTS.as_secs();
        let (every, lease) = (with_unit(every), LASTS.as_secs());
        bad(
            "max_loss",
            format!(
                "the rule allows {} s, but a failover can lose the {every} between two rounds, and {lease} s; allow more than {least}s",
                most.as_secs()
            ),
        )?;
    }
    if view.settings()?.safety_rules.iter().filter(|other| other.labels != rule.labels).count() >= RULES_MAX {
        bad("labels", format!("there are {RULES_MAX} rules already, and no more are possible"))?;
    }
    Ok(())
}

fn wanted(view: View<'_>, vm: &Vm) -> Result<Wanted, RuleError> {
    Ok(Wanted::of(vm, &view.settings()?.safety_rules, &nodes::find(view, vm.node)?.pools))
}

/// A VM whose replica is left to the rules, and whether that replica may stay.
pub(in crate::state) fn may_reset(
    view: View<'_>,
    id: VmId,
    expect: Option<Generation>,
) -> Result<(Vm, bool), RuleError> {
    let mut vm = migrations::may_leave(view, id, expect)?;
    vm.spec.origins.replica = ReplicaOrigin::Rule;
    let stays = vm.moves.replica.is_some() && wanted(view, &vm)?.replica.is_some();
    if !stays {
        replicas::may_set(view, id, None, expect)?;
        vm.spec.origins.replica = ReplicaOrigin::Own;
    }
    Ok((vm, stays))
}

/// A VM before and after it follows what is wanted.
pub(in crate::state) fn may_follow(view: View<'_>, follow: &Follow, now: Timestamp) -> Result<[Vm; 2], RuleError> {
    let before = migrations::may_leave(view, follow.vm, None)?;
    let after = followed(view, &before, wanted(view, &before)?, follow, now)?;
    Ok([before, after])
}

/// This reads nothing for a VM that has what is wanted.
pub(in crate::state) fn followed(
    view: View<'_>,
    before: &Vm,
    wanted: Wanted,
    Follow { place, obstacle, .. }: &Follow,
    now: Timestamp,
) -> Result<Vm, RuleError> {
    let mut vm = before.clone();
    let own = before.own_safety();
    if let Some(place) = place {
        place_replica(view, &mut vm, wanted, place)?;
    }
    if own.replica.is_none() {
        follow_with_replica(&mut vm, wanted, now);
    }
    if own.max_loss.is_none() {
        vm.spec.max_loss = wanted.max_loss;
        vm.spec.origins.max_loss = if wanted.max_loss.get().is_some() { Origin::Rule } else { Origin::Own };
    }
    let mut unmet = obstacle.as_deref().map(|why| migrations::cut(why).to_owned());
    if own.is_automatic.is_none() && !wanted.is_automatic {
        (vm.spec.failover, vm.spec.origins.failover) = (FailoverPolicy::Manual, Origin::Own);
    } else if own.is_automatic.is_none() && vm.spec.failover.is_manual() && unmet.is_none() {
        unmet = why_not_automatic(view, before, wanted)?;
        if unmet.is_none() && (wanted.is_all_shared || before.moves.replica.is_some()) {
            (vm.spec.failover, vm.spec.origins.failover) = (FailoverPolicy::Automatic, Origin::Rule);
        }
    }
    vm.moves.unmet = unmet;
    Ok(vm)
}

/// A protected VM gets another replica too, because the present one stays until that is complete.
fn place_replica(view: View<'_>, vm: &mut Vm, wanted: Wanted, place: &Place) -> Result<(), RuleError> {
    let Place { replica, beside_at_most } = place;
    let Some(every) = wanted.replica.filter(|_| replica.node != vm.node) else {
        return Ok(bad("replica", "another command has changed it")?);
    };
    match vm.any_replica_on(replica.node) {
        Some(known) if known.id == replica.id => {}
        Some(_) => bad("replica", "another command has changed it")?,
        None if view.reserved(replica.node)?.memory > *beside_at_most => {
            return Err(Reject::Crowded(replica.node).into());
        }
        None => replicas::may_begin(view, vm, replica.node)?,
    }
    let moves = &mut vm.moves;
    let comparisons = moves.replica.as_ref().map_or(0, |present| present.comparisons);
    [moves.replica, moves.next_replica] =
        Replica { every, comparisons, ..replica.clone() }.beside(moves.replica.as_ref());
    moves.is_healing = moves.next_replica.is_some();
    Ok(())
}

/// For a VM whose replica no person has set.
fn follow_with_replica(vm: &mut Vm, wanted: Wanted, now: Timestamp) {
    let (moves, origin) = (&mut vm.moves, &mut vm.spec.origins.replica);
    *origin = match (wanted.replica, *origin) {
        _ if moves.replica.is_none() => ReplicaOrigin::Own,
        (Some(every), _) => {
            moves.replica.iter_mut().chain(&mut moves.next_replica).for_each(|replica| replica.every = every);
            ReplicaOrigin::Rule
        }
        (None, ReplicaOrigin::Ended(since)) if now.since(since) >= KEPT_FOR && !vm.spec.protected => {
            (moves.replica, moves.next_replica, moves.is_healing) = (None, None, false);
            ReplicaOrigin::Own
        }
        (None, ReplicaOrigin::Ended(since)) => ReplicaOrigin::Ended(since),
        (None, _) => ReplicaOrigin::Ended(now),
    };
}

/// Why a VM cannot have automatic failover, apart from a replica that is on its way.
fn why_not_automatic(view: View<'_>, vm: &Vm, wanted: Wanted) -> Result<Option<String>, RuleError> {
    if !wanted.is_all_shared && wanted.replica.is_none() {
        return Ok(Some("automatic failover needs a replica, Ceph or NFS, and no rule gives it a replica".to_owned()));
    }
    if view.nodes()?.len() < NODES_MIN {
        return Ok(Some("automatic failover needs three nodes that vote; a witness can be the third".to_owned()));
    }
    if !wanted.is_all_shared && vm.moves.replica.is_none() {
        return Ok(None);
    }
    if !wanted.is_all_shared && (vm.spec.hardware.any_mac || !vm.spec.hardware.devices.is_empty()) {
        let what = if vm.spec.hardware.any_mac { "cards with any_mac" } else { "devices" };
        return Ok(Some(format!("automatic failover to a replica could not cut its {what} off the network")));
    }
    let spec = VmSpec { failover: FailoverPolicy::Automatic, ..vm.spec.clone() };
    match specification::fits(view, &nodes::find(view, vm.node)?, vm.id, &spec, Desired::Stopped, Some(&vm.spec)) {
        Ok(()) => Ok(None),
        Err(RuleError::Reject(reject)) => Ok(Some(format!("it can have no automatic failover: {reject}"))),
        Err(error) => Err(error),
    }
}
