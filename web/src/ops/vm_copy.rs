//! Makes a new VM or a template version from the disks of a VM, on its owner.

use super::{
    snapshots::find_complete,
    vm_change::{expiry, limits, shown, within_limits},
    vm_with_disks,
};
use crate::{app::App, caller::Caller, problem::Failure};
use std::net::Ipv4Addr;
use waifud_api::{snapshot::CopyQuery, template, vm as wire};
use waifud_control::{
    error::{ControlError, failure_of},
    ports::draw,
    propose::{self, Author, Done, vm_of},
    templates::versions::{self, NewImage},
};
use waifud_model::{
    command::{Command, CreateVm},
    expiry::Life,
    failover::FailoverPolicy,
    hardware::{CardMacs, Firmware},
    ids::{Generation, SnapshotId, VmId},
    level,
    name::{SnapshotName, TemplateName},
    storage::DiskSet,
    template::{GuestSystem, ImageFormat, Source, TemplateVersion},
    vm::{Desired, Vm, VmSpec},
};
use waifud_tasks::{Kind, Object};

struct Original {
    snapshot: Option<SnapshotId>,
    disks: DiskSet,
    version: Option<TemplateVersion>,
}

async fn original(app: &App, vm: &Vm, snapshot: Option<&SnapshotName>) -> Result<Original, Failure> {
    // A missing quorum is better reported before the copy than after it.
    app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let (snapshot, disks) = match snapshot {
        Some(name) => find_complete(app, vm, name).await.map(|found| (Some(found.id), found.disks))?,
        None => (None, DiskSet::of(vm)),
    };
    let image = disks.image.clone();
    let version = app.consensus.read(move |view| view.template_version(&image.template, image.version)).await?;
    Ok(Original { snapshot, disks, version })
}

/// Whether a VM that comes to stand beside its original begins passive. Without labels, it has nothing to act by.
pub(super) fn is_passive(app: &App, spec: &VmSpec) -> bool {
    !spec.labels.is_empty() && app.consensus.check_level(level::FIFTH).is_ok()
}

/// What the user must know of a new VM that is passive.
pub(super) fn passive_note(Vm { name, spec, .. }: &Vm) -> Option<String> {
    spec.passive.then(|| {
        format!("it is passive, so its labels bring it no connections of a forward and no rights as a source until: waifuctl set {name} --passive no")
    })
}

pub(crate) async fn to_vm(
    app: &App,
    caller: &Caller,
    author: &Author,
    vm: &Vm,
    query: CopyQuery,
) -> Result<Done<wire::Vm>, Failure> {
    if let Some(committed) = author.replay(&app.consensus).await? {
        return shown(app, &author.scope, propose::expect(committed, vm_of)?).await;
    }
    let Original { snapshot, disks, version } = original(app, vm, query.snapshot.as_ref()).await?;
    let id = VmId::from_random(draw(app.random.as_ref()));
    let limits = limits(app, &caller.actor).await?;
    let create = |disks: &DiskSet| {
        let mut spec = disks.applied(vm.spec.clone(), Generation::FIRST);
        spec.leave_template(version.as_ref());
        spec.protected = false;
        spec.origins = spec.origins.of_copy();
        spec.passive = !query.active && is_passive(app, &spec);
        limits.confine_copy(&caller.scope, &mut spec);
        // A snapshot may be from before the VM was on Ceph.
        if spec.disks().any(|(pool, _)| vm.spec.disks().all(|(present, _)| present != pool)) {
            spec.failover = FailoverPolicy::Manual;
        }
        // These may name the addresses of the original.
        spec.cloud_init.network_config = None;
        spec.hardware.macs = CardMacs::default();
        (spec.further_addresses, spec.hardware.any_mac) = Default::default();
        spec.hardware.devices = Default::default();
        // It may name VMs that the caller cannot see.
        if !caller.scope.is_whole() {
            spec.start_after = Default::default();
        }
        spec.hardware.neutral_uuid = true;
        spec.hardware.imported = None;
        spec.hardware.installed =
            version.as_ref().map_or(spec.hardware.installed, |version| version.format == ImageFormat::Iso);
        let desired = if query.stopped { Desired::Stopped } else { Desired::Running };
        CreateVm {
            id,
            name: query.to.clone(),
            node: vm.node,
            spec,
            desired,
            past: None,
            beside_at_most: None,
            forwards: Vec::new(),
            expiry: limits.life.and_then(|seconds| expiry(app, Life::Seconds(seconds))),
            address: None,
        }
    };
    let planned = create(&disks);
    let preview = planned.record(Ipv4Addr::UNSPECIFIED, app.clock.now());
    propose::dry_run(&app.consensus, &caller.scope, move |view| view.try_create(&planned)).await?;
    within_limits(app, caller, id, None, preview.spec.clone()).await?;
    if query.dry_run {
        return shown(app, &author.scope, Done::unchanged(&app.consensus, preview)).await;
    }
    let task = app.tasks.begin(Kind::Copy, Object::Vm(vm.id), format!("to VM {}", query.to), author.person());
    let write_disks = async {
        let copied = app.disk_copier.copy(&task, vm.id, snapshot, id).await.map_err(failure_of(vm))?;
        Ok(Command::CreateVm(Box::new(create(&copied))))
    };
    vm_with_disks::create(app, author, &task, &preview, write_disks).await
}

pub(crate) async fn to_template(
    app: &App,
    author: &Author,
    vm: &Vm,
    snapshot: Option<SnapshotName>,
    name: TemplateName,
    shared: bool,
) -> Result<Done<template::TemplateVersion>, Failure> {
    let Original { snapshot, disks, version } = original(app, vm, snapshot.as_ref()).await?;
    let owner = vm.node;
    let system = GuestSystem {
        arch: app.consensus.read(move |view| view.node(owner)).await?.map(|node| node.capacity.arch),
        firmware: Some(disks.firmware).filter(|firmware| *firmware == Firmware::Uefi),
        os: Some(vm.spec.hardware.os).filter(|os| !os.is_other()),
        ..version.map(|version| version.guest()).unwrap_or_default()
    };
    let can_hide = app.consensus.check_level(level::FIFTH).is_ok();
    let only_for = (!shared && can_hide).then(|| vm.spec.labels.clone());
    let task = app.tasks.begin(Kind::Copy, Object::Vm(vm.id), "to a template", author.person());
    let work = async {
        let disk = app.disk_copier.export(&task, vm.id, snapshot).await.map_err(failure_of(vm))?;
        let image =
            task.cancellable(app.images.import(disk, None)).await.map_err(|end| failure_of(vm)(end.into()))??;
        let new = NewImage { image, source: Source::Upload, file_name: String::new(), system, only_for };
        let (bus, model) = (vm.spec.hardware.disk_bus, vm.spec.hardware.card_model);
        let warning = (!bus.is_virtio() || !model.is_virtio()).then(|| {
            format!("VMs from it get virtio; if its system lacks those drivers, create them with --disk-bus {bus} --card-model {model}")
        });
        Ok(versions::record(app, author, name, new).await?.map(|mut version| {
            version.warnings.extend(warning);
            if !shared && !can_hide {
                version
                    .warnings
                    .push("every token can use it, because the cluster is below feature level 5".to_owned());
            }
            version
        }))
    };
    vm_with_disks::as_task(&task, work).await
}
