//! Gives users the data of a disk, as one file or as a new VM. It runs on the disk's node, and leaves the disk as it is.

use super::{
    snapshots::{self, find_complete},
    vm_change::about,
    vm_import, vm_with_disks,
};
use crate::{
    app::{App, request_id},
    caller::Caller,
    problem::Failure,
    view,
};
use std::net::Ipv4Addr;
use waifud_api::{
    disk::{DiskCopyQuery, ExportQuery, HostDisk},
    import::{DiskFile, DiskFormat, VmImport},
    problem::ProblemCode,
    vm as wire,
    vm::VmCreate,
};
use waifud_common::causes::chain;
use waifud_control::{
    error::{ControlError, failure_of},
    ports::{Exported, StorageError, Upload},
    propose::{Author, Done},
};
use waifud_model::{
    command::Command,
    hardware::{CpuModel, Hardware},
    reject::Reject,
    size::ByteSize,
    storage::{StorageEvent, ZFS_BLOCK},
    vm::Vm,
    vm_value,
};
use waifud_tasks::{Kind, Object};

/// Needs no quorum. Without one, only the node's log and its tasks show who has read the disk.
pub(crate) async fn of_vm(app: &App, caller: &Caller, vm: &Vm, query: &ExportQuery) -> Result<(u64, Upload), Failure> {
    if app.moves.is_moving(vm) {
        return Err(about(vm, Reject::Migrating(vm.id)));
    }
    let mut what = format!("disk {}", query.disk.as_ref().map_or("root", |name| name.as_str()));
    let mut from = None;
    if let Some(name) = &query.snapshot {
        from = Some(find_complete(app, vm, name).await?.id);
        what = format!("{what} of snapshot {name}");
    }
    let file = export(app, caller, Exported::Vm(vm.id, from), &what, query).await.map_err(|error| match error {
        StorageError::Missing(why) => ControlError::Field { field: "disk", why },
        other => failure_of(vm)(other),
    })?;
    let event = snapshots::record(vm, StorageEvent::Notice(format!("began to export {what}")));
    let author = Author::once(app, caller.actor.clone());
    let consensus = app.consensus.clone();
    request_id::spawn(async move {
        if let Err(error) = author.propose(&consensus, event).await {
            tracing::warn!(actor = %author.actor, %error, "the cluster has no event of an export");
        }
    });
    Ok(file)
}

pub(crate) async fn of_unclaimed(
    app: &App,
    caller: &Caller,
    file: &str,
    query: &ExportQuery,
) -> Result<(u64, Upload), Failure> {
    export(app, caller, Exported::Unclaimed(&readable(app, file).await?), file, query).await.map_err(unreadable(file))
}

async fn export(
    app: &App,
    caller: &Caller,
    of: Exported<'_>,
    what: &str,
    query: &ExportQuery,
) -> Result<(u64, Upload), StorageError> {
    let object = match of {
        Exported::Vm(vm, _) => Object::Vm(vm),
        Exported::Unclaimed(_) => Object::Cluster,
    };
    tracing::info!(?object, what, who = %caller.actor, "a disk is exported");
    let task = app.tasks.begin(Kind::Copy, object, format!("export of {what}"), Some(caller.actor.clone()));
    app.disk_copier.export_disk(&task, of, query).await.inspect_err(|error| task.end(Some(chain(error))))
}

/// An entry of this node that no VM uses, and that is not deleted.
pub(super) async fn unclaimed(app: &App, file: &str) -> Result<HostDisk, Failure> {
    find(app, file, |disk| disk.standing == HostDisk::UNCLAIMED).await
}

/// The same, or a disk of a deleted VM whose record is lost, so that it cannot be undeleted.
async fn readable(app: &App, file: &str) -> Result<HostDisk, Failure> {
    let has_no_record = |disk: &HostDisk| disk.standing == HostDisk::DELETED && disk.vm.is_none();
    find(app, file, |disk| disk.standing == HostDisk::UNCLAIMED || has_no_record(disk)).await
}

async fn find(app: &App, file: &str, is_wanted: impl Fn(&HostDisk) -> bool) -> Result<HostDisk, Failure> {
    let mut disks = view::own_disks(app).await?.into_iter();
    Ok(disks.find(|disk| disk.file == file && is_wanted(disk)).ok_or_else(|| ControlError::Field {
        field: "file",
        why: format!(
            "{} has no such disk that no VM uses; disks of deleted VMs come back with waifuctl undelete",
            app.name
        ),
    })?)
}

fn unreadable(file: &str) -> impl FnOnce(StorageError) -> Failure {
    move |error| match error {
        StorageError::Missing(why) => ControlError::Field { field: "file", why }.into(),
        other => ControlError::Conflict {
            code: ProblemCode::Invalid,
            detail: format!("could not read {file}: {other}"),
            remedy: "waifuctl doctor".to_owned(),
        }
        .into(),
    }
}

/// The new VM is stopped, because its hardware may be guessed, and its guest may do the same work as the former VM's.
pub(crate) async fn to_vm(
    app: &App,
    caller: &Caller,
    author: &Author,
    file: &str,
    query: DiskCopyQuery,
) -> Result<Done<wire::Vm>, Failure> {
    if let Some(done) = vm_import::replay(app, author).await? {
        return Ok(done);
    }
    let disk = readable(app, file).await?;
    let snapshot = query.snapshot.as_ref();
    let (pool, size, start) = app.disk_copier.peek(&disk, snapshot).await.map_err(unreadable(file))?;
    let former = app.consensus.read(move |view| view.vm(disk.vm_id)).await?.map(|vm| vm.spec);
    let guessed = Hardware { firmware: waifud_import::guess_firmware(&start).0, ..Hardware::default() };
    let &Hardware { firmware, disk_bus, card_model, os, .. } = former.as_ref().map_or(&guessed, |spec| &spec.hardware);
    let pool = query.pool.or(Some(pool).filter(|pool| !pool.is_outside())).unwrap_or_default();
    let hardware = Hardware {
        firmware,
        disk_bus,
        card_model,
        os,
        pool,
        cpu_model: CpuModel::unspecified(),
        ..Hardware::default()
    };
    let length = size.as_bytes();
    let import = vm_value! {
        VmImport {
            description: String::new(),
            protected: false,
            name: query.to,
            cpus: former.as_ref().map_or(1, |spec| spec.cpus),
            memory: query.memory.map(ByteSize::bytes).or(former.as_ref().map(|spec| spec.memory)).unwrap_or_else(VmCreate::default_memory),
            root: DiskFile { format: DiskFormat::Raw, length, size: ByteSize::bytes(length.next_multiple_of(ZFS_BLOCK)) },
            disks: Vec::new(),
            node: Some(app.name.clone()),
            arch: None,
            labels: Default::default(),
            bridges: Vec::new(),
            stopped: true,
            local_clock: false,
            start_order: None,
        } copied hardware from hardware
    };
    let mut create = vm_import::plan(app, caller, &import).await?.create;
    // It has the data of that VM, so it is as closed.
    if let Some(former) = former {
        create.spec.outside = former.outside;
        if super::vm_copy::is_passive(app, &former) {
            (create.spec.labels, create.spec.passive) = (former.labels, true);
        }
    }
    let planned = create.record(Ipv4Addr::UNSPECIFIED, app.clock.now());
    let task = app.tasks.begin(Kind::Copy, Object::NewVm(import.name), format!("from {file}"), author.person());
    let write_disk = async {
        app.disk_copier.copy_unclaimed(&task, &disk, snapshot, &planned).await.map_err(failure_of(&planned))?;
        Ok(Command::CreateVm(Box::new(create)))
    };
    vm_with_disks::create(app, author, &task, &planned, write_disk).await
}
