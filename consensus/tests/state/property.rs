//! Random logs compared with the simple model: the same replies and states, regardless of batches and crashes.

use crate::{
    fixture::*,
    moving_scenario,
    reference::{Reference, plain},
    scenario::logs,
};
use proptest::{
    collection::vec,
    prelude::*,
    strategy::ValueTree,
    test_runner::{TestCaseResult, TestRunner},
};
use std::{collections::BTreeMap, path::Path};
use waifud_consensus::state::{self, Accepted, ApplyCache, EventQuery, View, VmBrief};
use waifud_model::{
    backup::Backup,
    command::{Command, Envelope},
    digest::Blake3,
    ids::{Generation, VmId},
    invariant::{self, Violation},
    name::DiskName,
    reject::Reject,
    size::ByteSize,
    state::ClusterState,
    vm::{Desired, Phase},
};

type Outcome = Result<Accepted, Reject>;
/// A disk that a VM had (the root disk has no name), and the generation in which it was added.
type Disk = (VmId, Option<(DiskName, Generation)>);

/// Applies a log one command at a time and compares everything after each. Returns the outcomes and the last digest.
fn compare(log: &[Envelope]) -> Result<(Vec<Outcome>, Blake3), TestCaseError> {
    let mut bench = Bench::empty();
    let mut model = Reference::default();
    let mut outcomes = Vec::new();
    let mut disks = BTreeMap::new();
    for envelope in log {
        let outside = model.outside(&envelope.actor);
        let outcome = bench.apply(envelope).map_err(|halt| TestCaseError::fail(format!("{halt:?}")))?;
        let expected = model.apply(bench.index, envelope);
        let found = outcome.clone().map(|a| (a.reply, a.replayed)).map_err(plain);
        prop_assert_eq!(found, expected, "{:?}", envelope);
        let whole = bench.view().whole().map_err(|e| TestCaseError::fail(e.to_string()))?;
        prop_assert_eq!(&whole, &model.state, "{:?}", envelope);
        // In any case, a scoped token must not change VMs outside its scope.
        for vm in outside {
            prop_assert_eq!(whole.vms.get(&vm.id), Some(&vm), "{:?}", envelope);
        }
        let brief = bench.view().vms_brief().map_err(|e| TestCaseError::fail(e.to_string()))?;
        let vms = bench.view().vms().map_err(|e| TestCaseError::fail(e.to_string()))?;
        prop_assert_eq!(&brief, &vms.into_iter().map(VmBrief::from).collect::<Vec<_>>(), "{:?}", envelope);
        let names = bench.view().vm_names().map_err(|e| TestCaseError::fail(e.to_string()))?;
        prop_assert_eq!(names, brief.into_iter().map(|b| (b.vm.name, b.vm.node)).collect::<Vec<_>>());
        prop_assert_eq!(invariant::check(&whole), []);
        given_up(bench.view(), &whole, &mut disks, matches!(envelope.command, Command::Storage(_)))?;
        let overbooked = invariant::overbooked(&whole);
        let blameless = |v: &Violation| matches!(v, Violation::Overbooked { node, .. } if model.shrunk.contains(node));
        prop_assert!(overbooked.iter().all(blameless), "{:?}", overbooked);
        outcomes.push(outcome);
    }
    agree(bench.view(), &model)?;
    let digest = bench.view().digest().map_err(|e| TestCaseError::fail(e.to_string()))?;
    Ok((outcomes, digest))
}

/// Checks which disks were deleted on request. Those of a node that is removed by force do not count, nor those that a
/// restore replaces or a user detaches. `disks` has `None` for a data disk that its VM still has.
fn given_up(
    view: View<'_>,
    now: &ClusterState,
    disks: &mut BTreeMap<Disk, Option<bool>>,
    is_restore: bool,
) -> TestCaseResult {
    // Ids are reused in these logs.
    disks.retain(|(vm, disk), _| disk.is_none() || now.vms.contains_key(vm));
    for vm in now.vms.values() {
        let data = vm.spec.hardware.disks.iter().map(|disk| Some((disk.name.clone(), disk.born)));
        for disk in data.chain([None]) {
            disks.entry((vm.id, disk)).or_default();
        }
    }
    for ((id, disk), given_up) in disks {
        match (disk, now.vms.get(id)) {
            (None, record) => {
                // A release is no deletion by itself.
                *given_up = record.map_or(*given_up, |vm| (!vm.is_released()).then_some(vm.phase == Phase::Deleting));
                let was_deleted = view.was_deleted(*id).unwrap();
                prop_assert!(given_up.is_none_or(|wanted| wanted == was_deleted), "{:?}", id);
            }
            (Some((name, born)), Some(vm)) => {
                let is_gone = vm.spec.hardware.disk(name).is_none_or(|disk| disk.born != *born);
                let is_removed = is_gone && *given_up.get_or_insert(!is_restore);
                prop_assert_eq!(view.was_disk_removed(*id, name, *born).unwrap(), is_removed, "{:?} {}", id, name);
            }
            (Some(_), None) => {}
        }
    }
    Ok(())
}

/// Compares everything that can also be read in other ways than as a whole.
fn agree(view: View<'_>, model: &Reference) -> TestCaseResult {
    let events = view.events(&EventQuery::first(u32::MAX)).unwrap();
    let traces: Vec<_> = events.iter().map(|e| (e.index, e.seq, e.subject.clone(), e.kind)).collect();
    prop_assert_eq!(&traces, &model.events);
    let fate = |backup: &Backup| (backup.id, (backup.deleted, backup.scheduled, backup.proof.damage.clone()));
    let backups: BTreeMap<_, _> = view.backups().unwrap().iter().map(fate).collect();
    prop_assert_eq!(backups, model.backups.all.values().map(fate).collect::<BTreeMap<_, _>>());
    for name in (0..2).map(template) {
        prop_assert_eq!(view.newest_version(&name).unwrap().map(|v| v.version), model.newest(&name));
    }
    for node in model.state.nodes.values() {
        prop_assert_eq!(view.node_by_name(&node.name).unwrap(), Some(node.clone()));
        let on: Vec<_> = view.vms_on(node.id).unwrap();
        let expected = model.state.vms.values().filter(|vm| vm.node == node.id);
        prop_assert_eq!(on.len(), expected.count());
        prop_assert!(on.windows(2).all(|pair| pair[0].name < pair[1].name));
        let reserved = view.reserved(node.id).unwrap();
        let held = model.held_on(node.id);
        let replicas = model.state.vms.values().filter(|vm| vm.has_replica_on(node.id)).count();
        prop_assert_eq!(reserved.vms as usize, held.len() - replicas);
        let counted = held.iter().filter(|(_, desired)| *desired != Desired::Stopped);
        prop_assert_eq!(reserved.cpus, counted.map(|(vm, _)| u64::from(vm.spec.cpus)).sum::<u64>());
        let qemu = ByteSize::mib(80 * held.len() as u64);
        prop_assert_eq!(reserved.memory, held.iter().map(|(vm, _)| vm.spec.memory_promised()).sum::<ByteSize>() + qemu);
        prop_assert_eq!(reserved.disk, held.iter().map(|(vm, _)| vm.spec.allocated_in(&Default::default())).sum());
        prop_assert_eq!(view.reserved_by_node().unwrap().get(&node.id).copied(), Some(reserved));
    }
    for vm in model.state.vms.values() {
        prop_assert_eq!(view.vm(vm.id).unwrap(), Some(vm.clone()));
        prop_assert_eq!(view.vm_by_name(&vm.name).unwrap(), Some(vm.clone()));
        prop_assert_eq!(view.vm_by_ip(vm.ip).unwrap(), Some(vm.clone()));
    }
    Ok(())
}

/// Applies a log to a file in batches. Before each batch is committed, a part of it is applied and lost in a crash.
/// At most `together` commands share a cache and a savepoint.
fn batched(path: &Path, log: &[Envelope], batches: &[(usize, usize)], together: usize) -> (Vec<Outcome>, Blake3) {
    let mut outcomes = Vec::new();
    let mut batches = batches.iter().copied().cycle();
    let mut rest: Vec<(u64, Envelope)> = (1..).zip(log.iter().cloned()).collect();
    while !rest.is_empty() {
        let (size, lost) = batches.next().unwrap();
        let batch: Vec<_> = rest.drain(..size.min(rest.len())).collect();
        {
            let mut db = state::open(path).unwrap();
            let tx = db.transaction().unwrap();
            for (index, envelope) in batch.iter().take(lost) {
                state::apply(&tx, &mut ApplyCache::default(), *index, envelope).unwrap().ok();
            }
        }
        let mut db = state::open(path).unwrap();
        let tx = db.transaction().unwrap();
        for commands in batch.chunks(together) {
            outcomes.extend(state::apply_all(&tx, &mut ApplyCache::default(), commands).unwrap());
        }
        tx.commit().unwrap();
    }
    let reader = state::open_reader(path).unwrap();
    (outcomes, View::new(&reader).digest().unwrap())
}

proptest! {
    #[test]
    fn apply_matches_the_reference_model(log in logs()) {
        compare(&log)?;
    }

    #[test]
    fn moves_failovers_and_backups_match_the_reference_model(log in moving_scenario::logs()) {
        compare(&log)?;
    }
}

proptest! {
    // Files and their fsyncs are slow, and the test above already compares the rules.
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn batches_and_crashes_do_not_change_the_state(
        log in logs(),
        batches in vec((1..20_usize, 0..20_usize), 1..6),
    ) {
        let (outcomes, digest) = compare(&log)?;
        for together in [1, usize::MAX] {
            let dir = tempfile::tempdir().unwrap();
            let (again, same) = batched(&dir.path().join("state.db"), &log, &batches, together);
            prop_assert_eq!(&outcomes, &again);
            prop_assert_eq!(digest, same);
        }
    }
}

/// The comparison proves nothing about rules that the logs never trigger. This test uses only the simple model, so it
/// is fast.
#[test]
fn random_logs_trigger_every_reject() {
    let mut runner = TestRunner::deterministic();
    let mut met: BTreeMap<String, u32> = BTreeMap::new();
    for _ in 0..400 {
        let log = logs().new_tree(&mut runner).unwrap().current();
        let mut model = Reference::default();
        for (index, envelope) in (1..).zip(&log) {
            let name = match model.apply(index, envelope) {
                Ok((_, replayed)) => if replayed { "replayed" } else { "accepted" }.to_owned(),
                Err(reject) => format!("{reject:?}").split([' ', '(']).next().unwrap_or_default().to_owned(),
            };
            *met.entry(name).or_default() += 1;
        }
    }
    let all: u32 = met.values().sum();
    assert!(met["accepted"] * 4 > all && met["replayed"] > 100, "{met:?}");
    // All except `Constraint`, which is for cases that apply does not foresee.
    let expected = [
        "AlreadyInitialised",
        "NotInitialised",
        "UnknownActor",
        "NotAllowed",
        "VmsOnly",
        "OutsideScope",
        "OverQuota",
        "NotYours",
        "NodesOnly",
        "KeyReused",
        "NoSuchNode",
        "NodeNameTaken",
        "NodeTaken",
        "NodeHasVms",
        "LastNode",
        "Cordoned",
        "BadJoinToken",
        "NoSuchToken",
        "IdTaken",
        "NoSuchVm",
        "VmNameTaken",
        "VmDeleting",
        "Stale",
        "NotDeleting",
        "BadSpec",
        "DoesNotFit",
        "NoSubnet",
        "NoAddress",
        "NoSuchTemplate",
        "NoSuchVersion",
        "DiskTooSmall",
        "VersionExists",
        "TemplateInUse",
        "BadFeatureLevel",
        "ClaimChanged",
        "NoUpstream",
        "NoSuchEntry",
    ];
    let missed: Vec<&str> = expected.into_iter().filter(|name| !met.contains_key(*name)).collect();
    assert!(missed.is_empty(), "never met: {missed:?}; met: {met:?}");
}
