//! Creates a VM from the disk files of another hypervisor.

use super::{
    import_firmware::FirmwareVolumes,
    place, platform,
    vm_change::{shown, within_limits},
    vm_with_disks, windows,
};
use crate::{app::App, caller::Caller, problem::Failure};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc};
use waifud_api::{
    import::{DiskFile, VmImport},
    vm as wire,
};
use waifud_consensus::state::VmBrief;
use waifud_control::{
    error::ControlError,
    placement::candidates::{self, Need},
    ports::{DiskBlock, DiskBlocks, StorageError, draw},
    propose::{self, Author, Done, vm_of},
};
use waifud_model::{
    change,
    command::{Command, CreateVm},
    hardware::{CpuModel, DataDisk, Hardware},
    ids::{Generation, VmId},
    level,
    node::{Node, Platform},
    placement,
    reject::Reject,
    settings,
    size::ByteSize,
    storage::DiskSet,
    vm::{Desired, ImageRef, VmSpec},
    vm_value,
};
use waifud_tasks::{Kind, Object};

/// The label with the place that a VM had in the start order of its former host.
const ORDER_LABEL: &str = "start-order";

/// A VM that the cluster would accept now.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) create: CreateVm,
    pub(crate) owner: Node,
    pub(crate) placement: wire::Placement,
}

/// The VM of an earlier request with the same key.
pub(crate) async fn replay(app: &App, author: &Author) -> Result<Option<Done<wire::Vm>>, Failure> {
    let Some(committed) = author.replay(&app.consensus).await? else { return Ok(None) };
    shown(app, &author.scope, propose::expect(committed, vm_of)?).await.map(Some)
}

/// Chooses a node, and checks everything that does not depend on the content of the files.
pub(crate) async fn plan(app: &App, caller: &Caller, import: &VmImport) -> Result<Plan, Failure> {
    // A missing quorum is better reported before the upload than after it.
    app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let mut spec = spec_of(import)?;
    // A node of 0.4.0 would refuse the field `protected` when the request is passed on.
    let needed = if import.protected { level::FIFTH } else { settings::level_of(&spec) };
    app.consensus.check_level(needed).map_err(ControlError::Propose)?;
    windows::spell_zone(app, &mut spec.hardware.time_zone)?;
    if import.local_clock && spec.hardware.time_zone.is_none() {
        spec.hardware.time_zone = app.hardware.time_zone();
    }
    if let Some(place) = import.start_order {
        put_in_order(app, caller, &mut spec, place).await?;
    }
    let request = placement::Request { arch: import.arch, pin: import.node.clone(), ..placement::Request::of(&spec) };
    let (mut candidates, nodes) =
        candidates::all(app, &spec, Need { starts: !import.stopped, takes_address: true, ..Need::default() }).await?;
    let decision =
        place::on_answering_node(app, &spec, &mut candidates, |all| waifud_model::placement::place(&request, all))
            .await
            .map_err(ControlError::Refused)?;
    let node = decision.node;
    if let Some(chosen) = candidates.iter().find(|candidate| candidate.id == node) {
        let node = (chosen.capacity.arch, &chosen.platform);
        platform::choose(&mut spec.hardware, &import.cpu_model, None, node, &Platform::common(&nodes));
    }
    platform::equip(&mut spec.hardware, Default::default());
    super::vm_change::limits(app, &caller.actor).await?.confine(&caller.scope, &mut spec);
    let create = CreateVm {
        id: VmId::from_random(draw(app.random.as_ref())),
        name: import.name.clone(),
        node,
        spec,
        desired: if import.stopped { Desired::Stopped } else { Desired::Running },
        past: None,
        beside_at_most: None,
        forwards: Vec::new(),
        expiry: None,
        address: None,
    };
    let tried = create.clone();
    propose::dry_run(&app.consensus, &caller.scope, move |view| view.try_create(&tried)).await?;
    within_limits(app, caller, create.id, None, create.spec.clone()).await?;
    let owner = app.consensus.read(move |view| view.node(node)).await?;
    let owner = owner.ok_or(ControlError::Internal("the chosen node is gone"))?;
    Ok(Plan { create, owner, placement: place::wire(&decision) })
}

/// Lets a VM start after the imported ones with the next lower number.
async fn put_in_order(app: &App, caller: &Caller, spec: &mut VmSpec, place: u32) -> Result<(), Failure> {
    let mut earlier = BTreeMap::<u32, Vec<_>>::new();
    for VmBrief { vm, .. } in app.consensus.read(|view| view.vms_brief()).await? {
        let other = vm.spec.labels.get(ORDER_LABEL).and_then(|other| other.parse().ok());
        if let Some(other) = other.filter(|other| *other < place && caller.scope.has(&vm.spec.labels)) {
            earlier.entry(other).or_default().push(vm.name);
        }
    }
    spec.start_after = earlier.pop_last().into_iter().flat_map(|(_, names)| names).take(change::AFTER_MAX).collect();
    let labels = spec.labels.iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
    let labels: BTreeMap<_, _> = labels.chain([(ORDER_LABEL.to_owned(), place.to_string())]).collect();
    spec.labels = labels.try_into().map_err(|error| ControlError::rejected(Reject::from(error)))?;
    Ok(())
}

/// The VM gets no room to grow its memory: a guest without the balloon driver would keep all of it.
fn spec_of(import: &VmImport) -> Result<VmSpec, Failure> {
    let disks = import.disks.iter().enumerate().map(|(slot, disk)| DataDisk {
        name: disk.name.clone(),
        slot: u8::try_from(slot).unwrap_or(u8::MAX),
        size: disk.file.size,
        born: Generation::FIRST,
    });
    let mut hardware = vm_value! {
        Hardware {
            memory_max: None,
            disks: disks.collect(),
            cd: None,
            bridges: import.bridges.clone(),
            neutral_uuid: true,
            disk_pools: import.disks.iter().map(|disk| (disk.name.clone(), import.pool.clone())).collect(),
            installed: false,
            imported: None,
            inherited: Default::default(),
            drivers_cd: None,
            one_socket: true,
            lan_dhcp: false,
            is_app: false,
        } copied hardware from import
    };
    if hardware.cpu_model.is_unspecified() {
        hardware.cpu_model = CpuModel::default();
    }
    let plain = VmSpec::new(import.cpus, import.memory, import.root.size, ImageRef::none());
    let mut spec = VmSpec { labels: import.labels.clone(), description: import.description.clone(), hardware, ..plain };
    spec.protected = import.protected;
    change::assign_pools(&mut spec, &Default::default())
        .and_then(|()| change::check(&spec))
        .map_err(ControlError::rejected)?;
    Ok(spec)
}

/// Creates the disks on this node, and then the VM. Must not be dropped half-way.
pub(crate) async fn run(
    app: &App,
    author: &Author,
    create: CreateVm,
    files: Vec<DiskFile>,
    blocks: DiskBlocks,
) -> Result<Done<wire::Vm>, Failure> {
    let planned = create.record(Ipv4Addr::UNSPECIFIED, app.clock.now());
    let task = app.tasks.begin(Kind::Import, Object::NewVm(planned.name.clone()), "from files", author.person());
    let counted = task.clone();
    let mut received = 0;
    let blocks = blocks.inspect_ok(move |block| {
        received += block.bytes.len() as u64;
        counted.progress(ByteSize::bytes(received), None);
    });
    let firmware = Arc::new(Mutex::new(FirmwareVolumes::default()));
    let sorter = Arc::clone(&firmware);
    // An empty block in the place of one that is taken out shows that the sender is still there.
    let blocks = blocks
        .map_ok(move |block| sorter.lock().sort(block).unwrap_or(DiskBlock { file: 0, offset: 0, bytes: Vec::new() }));
    let write_disks = async {
        let import = async {
            app.disk_copier.import(planned.id, DiskSet::of(&planned), files, blocks.boxed()).await?;
            let files = std::mem::take(&mut *firmware.lock()).files();
            let kept = match files {
                Ok((variables, tpm)) if variables.is_empty() && tpm.is_empty() => Ok(()),
                Ok((variables, tpm)) => app.disk_copier.import_firmware(planned.id, variables, tpm).await,
                Err(why) => Err(StorageError::BadFile(why)),
            };
            if kept.is_err() { app.disk_copier.discard(planned.id).await.and(kept) } else { kept }
        };
        let imported = match task.cancellable(import).await {
            Ok(imported) => imported,
            Err(cancelled) => app.disk_copier.discard(planned.id).await.and(Err(cancelled.into())),
        };
        imported.map_err(|error| ControlError::Storage(planned.name.clone(), error))?;
        Ok(Command::CreateVm(Box::new(create)))
    };
    vm_with_disks::create(app, author, &task, &planned, write_disks).await
}
