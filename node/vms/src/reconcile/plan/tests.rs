//! Golden tests of the planner: each maps a desired and an observed state to the planned steps.

mod live_changes;

use super::*;
use crate::reconcile::samples;
use DomainState::{Off, Paused, Running, ShuttingDown};
use OffReason::{Crashed, Destroyed, Failed, Migrated, Saved, ShutDown, Unknown};
use expect_test::{Expect, expect};
use std::{fmt::Write as _, net::Ipv4Addr};
use waifud_hypervisor::{Boot, PauseReason};
use waifud_model::vm::RestartPolicy;

fn idle() -> Recent {
    Recent::default()
}

const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn vm(generation: u64, desired: Desired) -> Vm {
    Vm { generation: Generation(generation), desired, ..samples::vm(1) }
}

fn deleting(generation: u64) -> Vm {
    Vm { phase: Phase::Deleting, ..vm(generation, Desired::Running) }
}

fn policy(restart: RestartPolicy) -> Vm {
    let mut vm = vm(2, Desired::Running);
    vm.spec.restart = restart;
    vm
}

/// Everything exists, and the domain is in this state.
fn all(state: DomainState, defined: u64, started: Option<u64>) -> Observed {
    let domain = Domain {
        vm: samples::vm(1).id,
        state,
        defined: Some(Generation(defined)),
        started: started.map(Generation),
        since: None,
        ip: Ipv4Addr::LOCALHOST,
        booted: Boot::default(),
        cloud_init_done: None,
        edited: false,
        died: None,
        disks: Vec::new(),
        live: None,
    };
    let roots = [1].into();
    Observed { domain: Some(domain), roots, image: true, reserved: true, ..Observed::default() }
}

fn show(plan: &Plan) -> String {
    let mut text = plan.state.to_string();
    for step in &plan.steps {
        write!(text, " {step:?}").unwrap();
    }
    if let Some(hold) = &plan.hold {
        write!(text, " ({hold:?})").unwrap();
    }
    for Pending { field, now, wanted, why, .. } in &plan.pending {
        write!(text, "\n    {field}: {now} → {wanted}: {why}").unwrap();
    }
    text
}

/// Compares one line for each situation: its name and the plan.
fn check(situations: &[(&str, Option<&Vm>, Observed, Recent)], expected: Expect) {
    let mut text = String::new();
    for (name, wanted, seen, recent) in situations {
        let plan = plan(*wanted, seen, recent, &GuestTimeouts::default());
        writeln!(text, "{name}: {}", show(&plan)).unwrap();
    }
    expected.assert_eq(&text);
}

#[test]
fn plan_for_a_desired_running_guest() {
    let run = vm(2, Desired::Running);
    let run = Some(&run);
    check(
        &[
            ("nothing exists", run, Observed::default(), idle()),
            ("the image exists", run, Observed { image: true, ..Observed::default() }, idle()),
            ("a disk is left over", run, Observed { image: true, roots: [1].into(), ..Observed::default() }, idle()),
            ("defined", run, all(Off(Unknown), 2, None), idle()),
            ("runs", run, all(Running, 2, Some(2)), idle()),
            (
                "runs, its address is not reserved",
                run,
                Observed { reserved: false, ..all(Running, 2, Some(2)) },
                idle(),
            ),
            ("runs, the image is gone", run, Observed { image: false, ..all(Running, 2, Some(2)) }, idle()),
            ("runs on an older definition", run, all(Running, 1, Some(1)), idle()),
            ("runs, start not recorded", run, all(Running, 2, Some(1)), idle()),
            ("runs, undefined by another tool", run, undefined(Running), idle()),
            ("runs, the record is stale", run, all(Running, 3, Some(3)), idle()),
            ("paused", run, all(Paused(PauseReason::DiskError), 2, Some(2)), idle()),
            ("going down", run, all(ShuttingDown, 2, Some(2)), idle()),
            ("was off, must run again", run, all(Off(ShutDown), 1, Some(1)), idle()),
            ("the host was rebooted", run, all(Off(Unknown), 2, Some(2)), idle()),
            ("its memory was saved", run, all(Off(Saved), 2, Some(2)), idle()),
            ("moved to another host", run, all(Off(Migrated), 2, Some(2)), idle()),
            ("its disk is missing", run, Observed { roots: BTreeSet::new(), ..all(Off(Unknown), 2, Some(1)) }, idle()),
        ],
        expect![[r#"
            nothing exists: fetching EnsureImage EnsureRoot ReserveAddress DefineDomain Start
            the image exists: preparing EnsureRoot ReserveAddress DefineDomain Start
            a disk is left over: preparing EnsureRoot ReserveAddress DefineDomain Start
            defined: preparing EnsureRoot DefineDomain Start
            runs: running
            runs, its address is not reserved: running ReserveAddress
            runs, the image is gone: running
            runs on an older definition: running DefineDomain Start
            runs, start not recorded: running Start
            runs, undefined by another tool: running DefineDomain
            runs, the record is stale: running (Behind { domain: Generation(3) })
            paused: paused Resume
            going down: stopping
            was off, must run again: preparing EnsureRoot DefineDomain Start
            the host was rebooted: preparing EnsureRoot DefineDomain Start
            its memory was saved: preparing EnsureRoot DefineDomain Start
            moved to another host: failed (MovedAway)
            its disk is missing: failed (RootMissing(None))
        "#]],
    );
}

fn undefined(state: DomainState) -> Observed {
    let mut seen = all(state, 2, Some(2));
    if let Some(domain) = &mut seen.domain {
        domain.defined = None;
    }
    seen
}

#[test]
fn plan_for_a_guest_that_stopped_by_itself() {
    let on_failure = policy(RestartPolicy::OnFailure);
    let always = policy(RestartPolicy::Always);
    let never = policy(RestartPolicy::Never);
    let on_failure = Some(&on_failure);
    let always = Some(&always);
    let never = Some(&never);
    let soon = Recent { restart_in: secs(4), ..idle() };
    let reported = Recent { reported_stopped: Some(Generation(2)), ..idle() };
    let off = |reason| all(Off(reason), 2, Some(2));
    check(
        &[
            ("shut down from inside", on_failure, off(ShutDown), idle()),
            ("shut down from inside, reported", on_failure, off(ShutDown), reported.clone()),
            ("shut down from inside, never", never, off(ShutDown), idle()),
            ("shut down from inside, always", always, off(ShutDown), idle()),
            ("shut down from inside, always, backing off", always, off(ShutDown), soon.clone()),
            ("crashed", on_failure, off(Crashed), idle()),
            ("crashed, backing off", on_failure, off(Crashed), soon.clone()),
            ("crashed, never", never, off(Crashed), idle()),
            ("killed from outside", on_failure, off(Destroyed), idle()),
            ("could not start", on_failure, off(Failed), soon.clone()),
        ],
        expect![[r#"
            shut down from inside: stopped ReportShutDown
            shut down from inside, reported: stopped (Reported)
            shut down from inside, never: stopped ReportShutDown
            shut down from inside, always: preparing EnsureRoot DefineDomain Start
            shut down from inside, always, backing off: crashed (Restart(4s))
            crashed: preparing EnsureRoot DefineDomain Start
            crashed, backing off: crashed (Restart(4s))
            crashed, never: crashed
            killed from outside: preparing EnsureRoot DefineDomain Start
            could not start: crashed (Restart(4s))
        "#]],
    );
}

#[test]
fn plan_for_a_desired_stopped_guest() {
    let patient = vm(2, Desired::Stopped);
    let stop = Vm { grace: Some(60), ..patient.clone() };
    let (stop, patient) = (Some(&stop), Some(&patient));
    let away = Some(Obstacle::Unavailable("no pool".to_owned()));
    let stuck = Observed { obstacle: away, ..all(Paused(PauseReason::DiskError), 1, Some(1)) };
    let asked = |first, last| Recent { asked: Some((secs(first), secs(last))), ..idle() };
    let tried = |secs_ago| Recent { stopping: Some(secs(secs_ago)), ..idle() };
    let running = all(Running, 1, Some(1));
    check(
        &[
            ("was never created", stop, Observed::default(), idle()),
            ("runs", stop, running.clone(), idle()),
            ("asked just now", stop, running.clone(), asked(1, 1)),
            ("asked, no reaction", stop, running.clone(), asked(10, 10)),
            ("asked often, grace period nearly over", stop, running.clone(), asked(57, 7)),
            ("no grace period, asked for long", patient, running.clone(), asked(3600, 4)),
            ("no grace period, paused without its pool", patient, stuck.clone(), tried(3600)),
            ("paused without its pool", stop, stuck, idle()),
            ("grace period over", stop, running, asked(60, 5)),
            ("paused, grace period over", stop, all(Paused(PauseReason::Asked), 1, Some(1)), asked(60, 0)),
            ("going down", stop, all(ShuttingDown, 1, Some(1)), asked(20, 20)),
            ("going down by itself", stop, all(ShuttingDown, 1, Some(1)), idle()),
            ("cannot be asked", stop, all(Running, 1, Some(1)), tried(59)),
            ("could not be asked, grace period over", stop, all(Running, 1, Some(1)), tried(60)),
            ("off", stop, all(Off(ShutDown), 1, Some(1)), idle()),
            ("off, up to date", stop, all(Off(ShutDown), 2, Some(1)), idle()),
            (
                "its disk is missing",
                stop,
                Observed { roots: BTreeSet::new(), ..all(Off(ShutDown), 2, Some(1)) },
                idle(),
            ),
        ],
        expect![[r#"
            was never created: fetching EnsureImage EnsureRoot ReserveAddress DefineDomain
            runs: stopping Shutdown
            asked just now: stopping (Asked(9s))
            asked, no reaction: stopping Shutdown
            asked often, grace period nearly over: stopping (Asked(3s))
            no grace period, asked for long: stopping (StillOn(6s))
            no grace period, paused without its pool: stopping (Storage("no pool"))
            paused without its pool: stopping ForceStop
            grace period over: stopping ForceStop
            paused, grace period over: stopping ForceStop
            going down: stopping (Asked(40s))
            going down by itself: stopping (Asked(60s))
            cannot be asked: stopping Shutdown
            could not be asked, grace period over: stopping ForceStop
            off: stopped EnsureRoot DefineDomain
            off, up to date: stopped
            its disk is missing: failed (RootMissing(None))
        "#]],
    );
}

#[test]
fn plan_for_a_guest_wanted_again_during_shutdown() {
    let run = vm(3, Desired::Running);
    let run = Some(&run);
    let asked = |first| Recent { asked: Some((secs(first), secs(first))), ..Recent::default() };
    check(
        &[
            ("asked for the last generation, still running", run, all(Running, 2, Some(1)), asked(5)),
            ("it shut down", run, all(Off(ShutDown), 2, Some(1)), asked(6)),
            ("it never reacted", run, all(Running, 2, Some(1)), asked(60)),
        ],
        expect![[r#"
            asked for the last generation, still running: stopping (Asked(55s))
            it shut down: preparing EnsureRoot DefineDomain Start
            it never reacted: running DefineDomain Start
        "#]],
    );
}

#[test]
fn plan_for_a_deleted_guest() {
    let gone = deleting(3);
    let gone = Some(&gone);
    let reported = Recent { reported_gone: true, ..idle() };
    check(
        &[
            ("runs", gone, all(Running, 2, Some(2)), idle()),
            ("off", gone, all(Off(ShutDown), 2, Some(2)), idle()),
            ("only its disk is left", gone, Observed { roots: [1].into(), ..Observed::default() }, idle()),
            ("nothing is left", gone, Observed::default(), idle()),
            (
                "nothing is left, the image stays",
                gone,
                Observed { image: true, ..Observed::default() },
                reported.clone(),
            ),
            (
                "reported, but a disk came back",
                gone,
                Observed { roots: [1].into(), ..Observed::default() },
                reported.clone(),
            ),
            ("unknown to the cluster, runs", None, all(Running, 2, Some(2)), idle()),
            ("unknown to the cluster, nothing is left", None, Observed::default(), idle()),
        ],
        expect![[r#"
            runs: deleting ForceStop RemoveVolumes ReleaseAddress Undefine ConfirmGone
            off: deleting RemoveVolumes ReleaseAddress Undefine ConfirmGone
            only its disk is left: deleting RemoveVolumes ConfirmGone
            nothing is left: deleting ConfirmGone
            nothing is left, the image stays: deleting (Reported)
            reported, but a disk came back: deleting RemoveVolumes ConfirmGone
            unknown to the cluster, runs: deleting ForceStop RemoveVolumes ReleaseAddress Undefine
            unknown to the cluster, nothing is left: deleting
        "#]],
    );
}

/// Generation 2 of a VM, with this change.
fn changed(change: impl FnOnce(&mut Vm)) -> Vm {
    let mut vm = vm(2, Desired::Running);
    change(&mut vm);
    vm
}

#[test]
fn plan_for_pause_and_resume() {
    let pause = vm(2, Desired::Paused);
    let run = vm(2, Desired::Running);
    let stop = vm(2, Desired::Stopped);
    let pause = Some(&pause);
    let run = Some(&run);
    let stop = Some(&stop);
    let paused = |reason| all(Paused(reason), 2, Some(2));
    let resumed = |ago| Recent { resumed: Some(secs(ago)), ..idle() };
    check(
        &[
            ("nothing exists", pause, Observed::default(), idle()),
            ("runs", pause, all(Running, 1, Some(1)), idle()),
            ("paused", pause, paused(PauseReason::Asked), idle()),
            ("its disk is full", pause, paused(PauseReason::DiskError), idle()),
            ("shut down in between", pause, all(Off(ShutDown), 2, Some(2)), idle()),
            ("died", pause, all(Off(Crashed), 2, Some(2)), idle()),
            ("paused, must run", run, all(Paused(PauseReason::Asked), 1, Some(1)), idle()),
            ("paused by another tool", run, paused(PauseReason::Asked), idle()),
            ("a snapshot is taken", run, paused(PauseReason::Busy), idle()),
            ("its disk is full, must run", run, paused(PauseReason::DiskError), idle()),
            ("its disk is still full", run, paused(PauseReason::DiskError), resumed(10)),
            ("its disk is full after a while", run, paused(PauseReason::DiskError), resumed(30)),
            ("paused, must be off", stop, paused(PauseReason::Asked), idle()),
            ("its disk is full, must be off", stop, paused(PauseReason::DiskError), idle()),
            ("a snapshot is taken, must be off", stop, paused(PauseReason::Busy), idle()),
        ],
        expect![[r#"
            nothing exists: fetching EnsureImage EnsureRoot ReserveAddress DefineDomain Start
            runs: running DefineDomain Suspend Start
            paused: paused
            its disk is full: paused
            shut down in between: stopped ReportShutDown
            died: preparing EnsureRoot DefineDomain Start
            paused, must run: paused DefineDomain Resume Start
            paused by another tool: paused Resume
            a snapshot is taken: paused (Busy)
            its disk is full, must run: paused Resume
            its disk is still full: paused (DiskError(20s))
            its disk is full after a while: paused Resume
            paused, must be off: stopping Resume Shutdown
            its disk is full, must be off: stopping Resume Shutdown
            a snapshot is taken, must be off: stopping (Job(10s))
        "#]],
    );
}

#[test]
fn plan_without_autostart_after_host_reboot() {
    let manual = changed(|vm| vm.spec.autostart = false);
    let always = changed(|vm| (vm.spec.autostart, vm.spec.restart) = (false, RestartPolicy::Always));
    let reported = Recent { reported_stopped: Some(Generation(2)), ..idle() };
    let off = |reason| all(Off(reason), 2, Some(2));
    check(
        &[
            ("the host was rebooted", Some(&manual), off(Unknown), idle()),
            ("the host was rebooted, reported", Some(&manual), off(Unknown), reported),
            ("the host was rebooted, restart policy always", Some(&always), off(Unknown), idle()),
            ("it crashed", Some(&manual), off(Crashed), idle()),
            ("it was asked to start before the reboot", Some(&manual), all(Off(Unknown), 2, Some(1)), idle()),
        ],
        expect![[r#"
            the host was rebooted: stopped ReportNotStarted
            the host was rebooted, reported: stopped (Reported)
            the host was rebooted, restart policy always: stopped ReportNotStarted
            it crashed: preparing EnsureRoot DefineDomain Start
            it was asked to start before the reboot: preparing EnsureRoot DefineDomain Start
        "#]],
    );
}

#[test]
fn plan_for_a_local_power_override() {
    let run = vm(2, Desired::Running);
    let overridden = |at| Recent { overridden_at: Some(Timestamp(at)), ..idle() };
    let mut off = all(Off(ShutDown), 2, Some(2));
    if let Some(domain) = &mut off.domain {
        domain.since = Some(Timestamp(100));
    }
    check(
        &[
            ("started, shut itself down", Some(&run), off.clone(), overridden(100)),
            ("was off, must run again", Some(&run), off, overridden(101)),
        ],
        expect![[r#"
            started, shut itself down: stopped ReportShutDown
            was off, must run again: preparing EnsureRoot DefineDomain Start
        "#]],
    );
}
