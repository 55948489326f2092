//! Golden tests for changes of a running guest: those that it can apply live, and those that need a restart.

use super::*;
use crate::reconcile::domain_spec;
use waifud_hypervisor::{Cpus, Live, LiveDisk, Memory};
use waifud_model::{
    cloud_init::Datasource,
    hardware::{DataDisk, Firmware},
    size::ByteSize,
};

/// The guest runs with the hardware of `vm`, started for generation 1, with the reboots and disk life of `vm`.
fn live(vm: &Vm) -> Observed {
    let disk = |slot, size, name: &str| LiveDisk { slot, size, path: PathBuf::from(name) };
    let mut disks = vec![disk(None, vm.spec.disk, "/root")];
    let mut here = BTreeMap::new();
    for data in &vm.spec.hardware.disks {
        let path = format!("/{}", data.name);
        disks.push(disk(Some(data.slot), data.size, &path));
        here.insert(DataVolume::from(data), PathBuf::from(path));
    }
    let live = Live {
        is_emulated: false,
        cpus: Cpus { current: vm.spec.cpus, most: 4 },
        memory: Memory { current: vm.spec.memory, most: vm.spec.memory_promised() },
        disks,
        cd: None,
        cards: Vec::new(),
        firmware: vm.spec.hardware.firmware,
        cpu_model: vm.spec.hardware.cpu_model.clone(),
        machine: vm.spec.hardware.machine,
        disk_bus: vm.spec.hardware.disk_bus,
        card_model: vm.spec.hardware.card_model,
        boot_order: Default::default(),
        smbios: domain_spec::smbios(vm),
        seed: false,
        extras: Default::default(),
    };
    let mut seen = Observed { disks: here, ..all(Running, 1, Some(1)) };
    if let Some(domain) = &mut seen.domain {
        domain.booted = Boot { reboots: vm.reboots, disk_life: vm.disk_life };
        domain.live = Some(live);
    }
    seen
}

fn state(mut seen: Observed, state: DomainState) -> Observed {
    if let Some(domain) = &mut seen.domain {
        domain.state = state;
        if !state.is_active() {
            domain.live = None;
        }
    }
    seen
}

fn tried(tried: &[(Adjust, Attempt)]) -> Recent {
    Recent { adjusted: tried.iter().cloned().collect(), ..idle() }
}

#[test]
fn plan_for_live_changes_of_a_running_guest() {
    let before = vm(1, Desired::Running);
    let more = changed(|vm| (vm.spec.cpus, vm.spec.disk) = (2, ByteSize::gib(20)));
    let less = changed(|vm| vm.spec.memory = ByteSize::mib(512));
    let too_much = changed(|vm| (vm.spec.cpus, vm.spec.memory) = (8, ByteSize::gib(2)));
    let room = changed(|vm| vm.spec.hardware.memory_max = Some(ByteSize::gib(4)));
    let machine = changed(|vm| {
        vm.spec.hardware.firmware = Firmware::Uefi;
        vm.spec.hardware.machine = "pc-q35-7.2".parse().unwrap();
        vm.spec.cloud_init.datasource = Datasource::Ec2;
    });
    let cd = changed(|vm| vm.spec.hardware.cd = Some(vm.spec.image.clone()));
    let lan = changed(|vm| vm.spec.hardware.bridges = vec!["br0".parse().unwrap()]);
    let memory = Adjust::Memory(ByteSize::mib(512));
    let requested = |secs_ago| tried(&[(memory, Attempt::Requested(secs(secs_ago)))]);
    let refused = tried(&[(Adjust::Cpus(2), Attempt::Refused("it has no driver".to_owned()))]);
    let with_cd = Observed { cd: Some("/cd".into()), ..live(&before) };
    let roomy = Vm { generation: Generation(1), ..room.clone() };
    let mut odd = roomy.clone();
    odd.spec.memory = ByteSize::mib(1300);
    let beyond = changed(|vm| vm.spec.memory = ByteSize::gib(8));
    let stuck = tried(&[(memory, Attempt::Refused("its driver does not react".to_owned()))]);
    let booted = |memory| Recent { boot_memory: Some(memory), ..idle() };
    check(
        &[
            ("more CPUs, a larger disk", Some(&more), live(&before), idle()),
            ("one of them refused", Some(&more), live(&before), refused),
            ("less memory", Some(&less), live(&before), idle()),
            ("less memory, just requested", Some(&less), noted(live(&before)), requested(1)),
            ("less memory, requested a while ago", Some(&less), noted(live(&before)), requested(40)),
            ("less memory, requested again", Some(&less), noted(live(&before)), requested(60)),
            ("less memory, refused", Some(&less), noted(live(&before)), stuck),
            ("more than its maximum", Some(&too_much), live(&before), idle()),
            ("more than its headroom", Some(&beyond), live(&odd), idle()),
            ("a higher maximum", Some(&room), live(&before), idle()),
            ("its balloon driver does not run yet", Some(&roomy), deflated(&roomy), booted(roomy.spec.memory)),
            ("less memory than it booted with", Some(&roomy), deflated(&roomy), booted(ByteSize::gib(2))),
            ("started by the first release", Some(&before), first_release(live(&before)), idle()),
            ("firmware and datasource", Some(&machine), live(&before), idle()),
            ("a CD with a missing image", Some(&cd), live(&before), idle()),
            ("a CD", Some(&cd), with_cd.clone(), idle()),
            ("a card", Some(&lan), live(&before), idle()),
            ("less memory, going down", Some(&less), state(live(&before), ShuttingDown), idle()),
            ("its definition was edited", Some(&before), edited(live(&before)), idle()),
        ],
        expect![[r#"
            more CPUs, a larger disk: running DefineDomain Adjust(Cpus(2)) Adjust(Grow(None, 20 GiB)) Start
            one of them refused: running DefineDomain Adjust(Grow(None, 20 GiB)) Start
                cpus: 1 → 2: it has no driver
            less memory: running DefineDomain Adjust(Memory(512 MiB)) Start
            less memory, just requested: running (Adjusting(2s))
                memory: 1 GiB → 512 MiB: the change was requested, and the guest has not applied it yet
            less memory, requested a while ago: running (Adjusting(20s))
                memory: 1 GiB → 512 MiB: the change was requested, and the guest has not applied it yet
            less memory, requested again: running Adjust(Memory(512 MiB))
            less memory, refused: running (Adjusting(20s))
                memory: 1 GiB → 512 MiB: its driver does not react
            more than its maximum: running DefineDomain Start
                cpus: 1 → 8: the guest was started with room for 4 CPUs
                memory: 1 GiB → 2 GiB: the guest was started with room for 1 GiB; --memory-max sets how much
            more than its headroom: running DefineDomain Start
                memory: 1300 MiB → 8 GiB: the guest was started with room for 4 GiB; --memory-max sets how much
                memory_max: 4 GiB → 8 GiB: the guest's maximum memory is set when it starts
            a higher maximum: running DefineDomain Start
                memory_max: 1 GiB → 4 GiB: the guest's maximum memory is set when it starts
            its balloon driver does not run yet: running
            less memory than it booted with: running Adjust(Memory(1 GiB))
            started by the first release: running
            firmware and datasource: running DefineDomain Start
                firmware: bios → uefi: the guest's hardware is set when it starts
                machine:  → pc-q35-7.2: the guest's hardware is set when it starts
                datasource: waifud VM → ec2: cloud-init learns its data source from the firmware when the guest starts
            a CD with a missing image: running EnsureCd DefineDomain Start
            a CD: running DefineDomain Adjust(Cd) Start
            a card: running DefineDomain Adjust(AttachCard(0)) Start
            less memory, going down: stopping DefineDomain Start
            its definition was edited: running DefineDomain
        "#]],
    );
}

/// The guest has all memory that it booted with.
fn deflated(vm: &Vm) -> Observed {
    let mut seen = live(vm);
    if let Some(live) = seen.domain.as_mut().and_then(|domain| domain.live.as_mut()) {
        live.memory.current = live.memory.most;
    }
    seen
}

/// The guest was started with the serial number that the first release wrote.
fn first_release(mut seen: Observed) -> Observed {
    if let Some(live) = seen.domain.as_mut().and_then(|domain| domain.live.as_mut()) {
        live.smbios.serial = "ds=nocloud-net;s=http://169.254.169.254/".to_owned();
    }
    seen
}

/// The domain is recorded as satisfying generation 2.
fn noted(mut seen: Observed) -> Observed {
    if let Some(domain) = &mut seen.domain {
        domain.defined = Some(Generation(2));
        domain.started = Some(Generation(2));
    }
    seen
}

fn edited(mut seen: Observed) -> Observed {
    if let Some(domain) = &mut seen.domain {
        domain.edited = true;
    }
    seen
}

fn data(slot: u8, name: &str) -> DataDisk {
    DataDisk { name: name.parse().unwrap(), slot, size: ByteSize::gib(1), born: Generation::FIRST }
}

#[test]
fn plan_for_data_disks() {
    let without = vm(1, Desired::Running);
    let with = |disks: &[DataDisk]| changed(|vm| vm.spec.hardware.disks = disks.to_vec());
    let a = with(&[data(0, "a")]);
    let other = with(&[data(0, "b")]);
    let again = [DataDisk { born: Generation(2), ..data(0, "a") }];
    let stopped_again = Vm { desired: Desired::Stopped, ..with(&again) };
    let again = with(&again);
    let none = with(&[]);
    let larger = changed(|vm| vm.spec.hardware.disks = vec![DataDisk { size: ByteSize::gib(2), ..data(0, "a") }]);
    let more = changed(|vm| (vm.spec.cpus, vm.spec.hardware.disks) = (2, vec![data(0, "a")]));
    let reboot = changed(|vm| (vm.reboots, vm.spec.hardware.disks) = (1, vec![data(0, "a")]));
    let lost = |vm: &Vm| {
        let Observed { domain, disks: data, .. } = live(vm);
        Observed { domain, named: Disks { data, ..Disks::default() }, ..live(&without) }
    };
    let made = Observed { disks: live(&a).disks, ..live(&without) };
    let detached = |vm: &Vm| Observed { disks: live(vm).disks, ..live(&without) };
    let still_used = tried(&[(Adjust::Detach(0), Attempt::Requested(secs(30)))]);
    let stopped = |disks: &[DataDisk]| Vm { desired: Desired::Stopped, ..with(disks) };
    let stopped_with = stopped(&[data(0, "a")]);
    let stopped_without = stopped(&[]);
    check(
        &[
            ("added, not created", Some(&a), live(&without), idle()),
            ("added, created", Some(&a), made.clone(), idle()),
            ("grown", Some(&larger), live(&a), idle()),
            ("removed", Some(&none), live(&a), idle()),
            ("removed, detached", Some(&none), detached(&a), idle()),
            ("removed, the guest still uses it", Some(&none), noted(live(&a)), still_used.clone()),
            ("replaced", Some(&other), live(&a), idle()),
            ("replaced by one of the same name", Some(&again), live(&a), idle()),
            ("replaced by one of the same name, off", Some(&stopped_again), state(live(&a), Off(ShutDown)), idle()),
            ("removed, live state unknown", Some(&none), blind(live(&a)), idle()),
            ("added, off", Some(&stopped_with), state(live(&without), Off(ShutDown)), idle()),
            ("removed, off", Some(&stopped_without), state(live(&a), Off(ShutDown)), idle()),
            ("to be started, with one added", Some(&a), state(live(&without), Off(ShutDown)), idle()),
            ("missing, runs", Some(&a), noted(lost(&a)), idle()),
            ("missing, runs, other change", Some(&more), lost(&a), idle()),
            ("missing, to be rebooted", Some(&reboot), noted(lost(&a)), idle()),
            ("missing, off", Some(&stopped_with), noted(state(lost(&a), Off(ShutDown))), idle()),
            ("missing, to be started", Some(&a), state(lost(&a), Off(ShutDown)), idle()),
            ("missing, removed", Some(&none), lost(&a), idle()),
            ("missing, replaced by one of the same name", Some(&again), lost(&a), idle()),
        ],
        expect![[r#"
            added, not created: running EnsureDisk(0) DefineDomain Start
            added, created: running DefineDomain Adjust(Attach(0)) Start
            grown: running DefineDomain Adjust(Grow(Some(0), 2 GiB)) Start
            removed: running DefineDomain Adjust(Detach(0)) Start
            removed, detached: running RemoveDisk(DataVolume { slot: 0, name: "a", born: Generation(1) }) DefineDomain Start
            removed, the guest still uses it: running (Adjusting(30s))
                disks.a: 1 GiB → none: the change was requested, and the guest has not applied it yet
            replaced: running EnsureDisk(0) DefineDomain Adjust(Detach(0)) Start
            replaced by one of the same name: running EnsureDisk(0) DefineDomain Adjust(Detach(0)) Start
            replaced by one of the same name, off: stopped EnsureRoot RemoveDisk(DataVolume { slot: 0, name: "a", born: Generation(1) }) EnsureDisk(0) DefineDomain
            removed, live state unknown: running DefineDomain Start
            added, off: stopped EnsureRoot EnsureDisk(0) DefineDomain
            removed, off: stopped EnsureRoot RemoveDisk(DataVolume { slot: 0, name: "a", born: Generation(1) }) DefineDomain
            to be started, with one added: preparing EnsureRoot EnsureDisk(0) DefineDomain Start
            missing, runs: running (DiskMissing("a", "/a"))
            missing, runs, other change: running Adjust(Cpus(2)) Start
            missing, to be rebooted: running (DiskMissing("a", "/a"))
            missing, off: failed (DiskMissing("a", "/a"))
            missing, to be started: failed (DiskMissing("a", "/a"))
            missing, removed: running DefineDomain Adjust(Detach(0)) Start
            missing, replaced by one of the same name: running EnsureDisk(0) DefineDomain Adjust(Detach(0)) Start
        "#]],
    );
}

fn blind(mut seen: Observed) -> Observed {
    if let Some(domain) = &mut seen.domain {
        domain.live = None;
    }
    seen
}

#[test]
fn plan_for_reboot_and_recreate() {
    let before = vm(1, Desired::Running);
    let reboot = changed(|vm| vm.reboots = 1);
    let hard = changed(|vm| (vm.reboots, vm.grace) = (1, Some(0)));
    let recreate = changed(|vm| vm.disk_life = 2);
    let recreate_with_data = changed(|vm| {
        vm.disk_life = 2;
        vm.spec.hardware.disks = vec![data(0, "a")];
    });
    let later = changed(|vm| (vm.reboots, vm.desired) = (1, Desired::Paused));
    let asked = |first| Recent { asked: Some((secs(first), secs(first))), ..idle() };
    let both = Observed { roots: [1, 2].into(), ..live(&before) };
    let done = Observed { roots: [1, 2].into(), ..live(&recreate) };
    let off = |seen| state(seen, Off(Destroyed));
    let stopped = Vm { desired: Desired::Stopped, ..recreate.clone() };
    let gone = Observed { roots: BTreeSet::new(), ..off(live(&recreate)) };
    check(
        &[
            ("to be rebooted", Some(&reboot), live(&before), idle()),
            ("to be rebooted, asked", Some(&reboot), live(&before), asked(5)),
            ("to be rebooted, no reaction", Some(&reboot), live(&before), asked(60)),
            ("to be rebooted at once", Some(&hard), live(&before), idle()),
            ("to be rebooted, already off", Some(&reboot), state(live(&before), Off(ShutDown)), idle()),
            (
                "to be rebooted, but paused",
                Some(&later),
                state(noted(live(&before)), Paused(PauseReason::Asked)),
                idle(),
            ),
            ("to be rebooted, no image", Some(&reboot), Observed { image: false, ..live(&before) }, idle()),
            ("was rebooted", Some(&reboot), noted(live(&reboot)), idle()),
            ("to be recreated", Some(&recreate), live(&before), idle()),
            ("to be recreated, new disk exists, runs", Some(&recreate), both, idle()),
            ("to be recreated, with data", Some(&recreate_with_data), live(&before), idle()),
            ("to be recreated, off", Some(&recreate), off(live(&before)), idle()),
            (
                "to be recreated, new disk exists",
                Some(&recreate),
                Observed { roots: [1, 2].into(), ..off(live(&before)) },
                idle(),
            ),
            ("was recreated", Some(&recreate), noted(done), idle()),
            ("to be recreated, to be off", Some(&stopped), off(live(&before)), idle()),
            (
                "recreated, to be off",
                Some(&stopped),
                noted(Observed { roots: [1, 2].into(), ..off(live(&before)) }),
                idle(),
            ),
            ("was recreated, and its disk is missing", Some(&recreate), noted(gone), idle()),
        ],
        expect![[r#"
            to be rebooted: stopping Shutdown
            to be rebooted, asked: stopping (Asked(5s))
            to be rebooted, no reaction: stopping Shutdown
            to be rebooted at once: stopping ForceStop
            to be rebooted, already off: preparing EnsureRoot DefineDomain Start
            to be rebooted, but paused: paused
            to be rebooted, no image: running EnsureImage
            was rebooted: running
            to be recreated: running EnsureRoot
            to be recreated, new disk exists, runs: stopping ForceStop
            to be recreated, with data: running EnsureRoot EnsureDisk(0)
            to be recreated, off: preparing EnsureRoot DefineDomain Start
            to be recreated, new disk exists: preparing EnsureRoot DefineDomain Start
            was recreated: running RemoveOldRoots
            to be recreated, to be off: stopped EnsureRoot DefineDomain
            recreated, to be off: stopped RemoveOldRoots
            was recreated, and its disk is missing: failed (RootMissing(None))
        "#]],
    );
}
