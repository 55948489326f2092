//! Creates a VM: resolves the template, chooses a node, generates an id, and proposes the command. If another request
//! has taken the capacity in the meantime, it chooses again.
//!
//! ```text
//!   request ──> documents checked ──> plan (what it is) ──> place (where) ──> CreateVm ──┬─> Vm
//!                                      ^                           │
//!                                      └── no capacity left, or ───┘
//!                                          the generated name is taken
//! ```

use super::{
    documents, forward,
    hardware::{self, least_cpu},
    place, platform,
    vm_change::{expiry, limits, owner_name, within, within_life, within_limits},
    windows,
};
use crate::{
    app::{App, placing::Turn},
    caller::Caller,
    problem::Failure,
    request::{extract::Unchecked, lookup::look_up},
    view,
};
use rand::{SeedableRng, rngs::StdRng};
use std::net::Ipv4Addr;
use waifud_api::vm::{Placement, PlacementPreview, StatedDefaults, TemplateRef, VmCreate, VmCreated};
use waifud_control::{
    error::ControlError,
    placement::{
        candidates::{self, Need},
        planned::Planned,
    },
    ports::{Observed, Random, draw},
    propose::{self, Author, Done, vm_of},
};
use waifud_model::{
    app, change,
    cloud_init::CloudInit,
    command::{Actor, Command, CreateVm},
    expiry::Life,
    failover::FenceRights,
    hardware::{CpuModel, DISKS_MAX, DataDisk, Firmware, GuestOs, Hardware},
    ids::{Generation, NodeId, VmId},
    level,
    name::{TemplateName, VmName},
    node::Platform,
    placement::{self, Candidate, Decision},
    reject::Reject,
    safety::{Origin, Origins},
    scope::Scope,
    settings,
    template::{ImageFormat, TemplateVersion},
    vm::{Desired, ImageRef, Vm, VmSpec},
    vm_value,
};

/// The maximum number of attempts to choose a node or generate a name. Each rejected attempt has updated this node's
/// state, so few are needed. The limit only ends an unlucky race.
const TRIES: usize = 6;

pub(crate) async fn run(
    app: &App,
    caller: &Caller,
    author: &Author,
    (request, stated): (VmCreate, StatedDefaults),
    unchecked: Unchecked,
) -> Result<Done<VmCreated>, Failure> {
    let warnings = check(&author.scope, &request, unchecked)?;
    let mut tries = TRIES;
    let mut is_tight = false;
    loop {
        tries -= 1;
        let observed = app.observed();
        let turn = app.placing.begin(VmId::from_random(draw(app.random.as_ref())));
        let (mut plan, decision) =
            match decide(app, (&author.actor, &author.scope), Planned::default(), (&request, stated), &turn).await {
                Ok(decided) => decided,
                Err(failure) => {
                    let done = propose::expect(author.replay_or(&app.consensus, failure).await?, vm_of)?;
                    return replayed(app, done, &observed, warnings).await;
                }
            };
        let mut warnings = [warnings.clone(), plan.warnings].concat();
        if stated.machine.is_some() {
            plan.spec.hardware.machine = request.machine;
        }
        // Other requests compete for the capacity, and headroom must not be the reason for a refusal.
        if is_tight {
            plan.spec.hardware.memory_max = request.memory_max;
        }
        let has_headroom = plan.spec.hardware.memory_max != request.memory_max;
        let mut command = create(app, caller, turn.vm, &request, plan.spec, decision.node).await?;
        match forward::check_for_new(app, caller, &command).await {
            Ok(more) => warnings.extend(more),
            Err(failure) => {
                let done = propose::expect(author.replay_or(&app.consensus, failure).await?, vm_of)?;
                return replayed(app, done, &observed, warnings).await;
            }
        }
        if tries > 1 && request.node.is_none() {
            command.beside_at_most = Some(turn.beside_at_most());
        }
        match author.try_propose(&app.consensus, Command::CreateVm(Box::new(command))).await? {
            Ok(committed) => {
                let done = propose::expect(committed, vm_of)?;
                if done.replayed {
                    return replayed(app, done, &observed, warnings).await;
                }
                let (placement, vm) = (place::wire(&decision), view::vm(&done.value, decision.name, &observed));
                return Ok(done.map(|_| VmCreated { vm, placement, warnings }));
            }
            Err(Reject::Crowded(_)) => {}
            Err(Reject::DoesNotFit { .. }) if has_headroom && tries > 0 => is_tight = true,
            Err(reject) if tries > 0 && another_try_helps(&request, &reject) => is_tight = true,
            Err(reject) => return Err(propose::rejected(&app.consensus, &author.scope, reject).await.into()),
        }
    }
}

/// Shows where [`run`] would place the VM.
pub(crate) async fn preview(
    app: &App,
    caller: &Caller,
    (request, stated): (VmCreate, StatedDefaults),
    unchecked: Unchecked,
    planned: &mut Planned,
) -> Result<PlacementPreview, Failure> {
    let warnings = check(&caller.scope, &request, unchecked)?;
    let turn = app.placing.begin(VmId::from_random(draw(app.random.as_ref())));
    let (plan, decision) =
        decide(app, (&caller.actor, &caller.scope), planned.clone(), (&request, stated), &turn).await?;
    let ImageRef { template, version } = plan.spec.image.clone();
    let VmSpec { cpus, memory, disk, .. } = plan.spec;
    let hardware = Some(waifud_control::view::vm::hardware(&plan.spec.hardware));
    let create = create(app, caller, turn.vm, &request, plan.spec, decision.node).await?;
    let record = create.record(Ipv4Addr::UNSPECIFIED, app.clock.now());
    let (id, spec) = (create.id, create.spec.clone());
    let of_forwards = forward::check_for_new(app, caller, &create).await?;
    propose::dry_run(&app.consensus, &caller.scope, move |view| view.try_create(&create)).await?;
    planned.create(decision.node, &spec, request.start);
    within_life(app, caller, record).await?;
    within_limits(app, caller, id, None, spec).await?;
    Ok(PlacementPreview {
        placement: place::wire(&decision),
        template: TemplateRef { name: template, version },
        disk,
        cpus: Some(cpus),
        memory: Some(memory),
        hardware,
        warnings: [warnings, plan.warnings, of_forwards].concat(),
    })
}

/// Checks what does not depend on the state, and returns warnings.
fn check(scope: &Scope, request: &VmCreate, unchecked: Unchecked) -> Result<Vec<String>, Failure> {
    let mut warnings = documents::of_vm(&cloud_init_of(request), None, unchecked)?;
    within(scope, &request.labels)?;
    // With the address of a deleted VM, a guest would get what others still send to it, or allow it.
    if request.address.is_some() && !scope.is_whole() {
        let why = "a token with a scope cannot choose an address".to_owned();
        return Err(ControlError::rejected(Reject::BadSpec { field: "address".to_owned(), why }).into());
    }
    if !request.spread.is_empty() && request.labels.get(&request.spread).is_none() {
        warnings.push(format!("spread: the VM has no label {}, so it is kept apart from no other", request.spread));
    }
    Ok(warnings)
}

async fn create(
    app: &App,
    caller: &Caller,
    id: VmId,
    request: &VmCreate,
    spec: VmSpec,
    node: NodeId,
) -> Result<CreateVm, Failure> {
    // A protected VM gets no default expiry. Its refusal then names the token's limit.
    let longest = limits(app, &caller.actor).await?.life.filter(|_| !spec.protected);
    let life = request.expires.or(longest.map(Life::Seconds));
    let name = match &request.name {
        Some(name) => name.clone(),
        None => generated_name(app.random.as_ref())?,
    };
    Ok(CreateVm {
        id,
        name,
        node,
        spec,
        desired: if request.start { Desired::Running } else { Desired::Stopped },
        past: None,
        beside_at_most: None,
        forwards: request.forwards.clone(),
        expiry: life.and_then(|life| expiry(app, life)),
        address: request.address,
    })
}

async fn decide(
    app: &App,
    (actor, scope): (&Actor, &Scope),
    planned: Planned,
    (request, stated): (&VmCreate, StatedDefaults),
    turn: &Turn<'_>,
) -> Result<(Plan, Decision), Failure> {
    super::references::check_start_order(app, scope, &Default::default(), &request.start_after).await?;
    let selector = request.template.clone();
    let cds = [request.cd.clone(), request.drivers_cd.clone().filter(|cd| cd.name != TemplateName::none())];
    let seen_by = scope.clone();
    let found = look_up(app, move |view| {
        let resolve = |selector| view::resolve_template(view, &seen_by, selector);
        let [cd, drivers] = cds.each_ref().map(|cd| cd.as_ref().map(resolve).transpose());
        let (cd, drivers) = (cd?.transpose(), drivers?.transpose());
        let usual_drivers = windows::DRIVERS.parse().ok().map(|name| view.newest_version(&name)).transpose()?.flatten();
        Ok(resolve(&selector)?.and_then(|version| Ok((version, [cd?, drivers?, usual_drivers]))))
    });
    let (mut version, cds) = found.await??;
    version.system.os = stated.os.or(version.system.os);
    hardware::check_model(&request.cpu_model, &version)?;
    let mut plan = plan(app, (request, stated), &version, cds)?;
    app.consensus.check_level(settings::level_of(&plan.spec)).map_err(ControlError::Propose)?;
    if !plan.spec.failover.is_manual() {
        waifud_control::failover::check_fence(app, &plan.spec, FenceRights::All).await?;
    }
    let need = Need { starts: request.start, takes_address: request.address.is_none(), planned, ..Need::default() };
    let (mut candidates, nodes) = candidates::all(app, &plan.spec, need).await?;
    // A new VM gets a replica only by a rule.
    let rules = app.consensus.read(|view| view.settings()).await?.safety_rules;
    let by_replica =
        !request.job && rules.iter().any(|rule| rule.replica.is_some() && request.labels.contains_all(&rule.labels));
    for node in nodes.iter().filter(|_| !plan.spec.failover.is_manual()) {
        let misfit = plan.spec.failover_misfit(&node.pools, by_replica);
        candidates
            .iter_mut()
            .filter(|one| one.id == node.id)
            .for_each(|one| one.misfit = misfit.clone().or(one.misfit.take()));
    }
    plan.placement.subnet_of = request
        .address
        .and_then(|address| nodes.iter().find(|node| node.subnet.contains(&address)))
        .map(|node| node.id);
    let choose = |all: &[Candidate]| turn.place(&plan.placement, &plan.spec, all);
    let placed = place::on_answering_node(app, &plan.spec, &mut candidates, choose).await;
    let decision = placed.map_err(ControlError::Refused)?;
    if let Some(chosen) = candidates.iter().find(|candidate| candidate.id == decision.node) {
        complete(&mut plan, request, chosen, &Platform::common(&nodes));
    }
    // Windows needs no documents for that, and an installer would offer the disk with them as a target.
    let hardware = &mut plan.spec.hardware;
    hardware.lan_dhcp = hardware.os.is_other() && version.format != ImageFormat::Iso && !hardware.is_app;
    platform::equip(hardware, stated);
    if app.consensus.check_level(level::FIFTH).is_ok()
        && stated.virtio_mem.is_none()
        && plan.spec.hardware.os.suits_virtio_mem(plan.spec.cloud_init.datasource)
    {
        plan.spec.hardware.virtio_mem = true;
    }
    let limits = limits(app, actor).await?;
    // A maximum memory that the cluster chose would use up a quota.
    if request.memory_max.is_none() && limits.quota.memory.is_some() {
        plan.spec.hardware.memory_max = None;
    }
    if request.outside.is_all() && limits.confine(scope, &mut plan.spec) {
        let also = if limits.reaches_scope { format!(", and the VMs with {scope}") } else { String::new() };
        plan.warnings.push(format!("outside: the token sets it to {}{also}", limits.outside));
    }
    Ok((plan, decision))
}

/// Fills in the defaults that depend on the nodes.
fn complete(plan: &mut Plan, request: &VmCreate, chosen: &Candidate, common: &Platform) {
    let spec = &mut plan.spec;
    spec.hardware.neutral_uuid = true;
    // Windows uses few sockets, and an installer may be one of Windows.
    spec.hardware.one_socket = !spec.hardware.os.is_other() || spec.hardware.cd.is_some();
    // Installers and Windows often lack the balloon driver, so they would keep all of the maximum.
    // So would a guest with a PCI device. Apps are meant to be small.
    let Hardware { memory_max, cd, os, devices, is_app, .. } = &spec.hardware;
    if memory_max.is_none() && cd.is_none() && os.is_other() && devices.is_empty() && !is_app && !chosen.running_only {
        spec.hardware.memory_max = placement::default_memory_max(spec.memory, &chosen.capacity, &chosen.reserved);
    }
    let node = (chosen.capacity.arch, &chosen.platform);
    platform::choose(&mut spec.hardware, &request.cpu_model, plan.placement.cpu, node, common);
}

/// The specification of the VM, and the request for placement.
struct Plan {
    spec: VmSpec,
    placement: placement::Request,
    warnings: Vec<String>,
}

/// `usual_drivers` is the cluster's CD with the drivers for Windows.
fn plan(
    app: &App,
    (request, stated): (&VmCreate, StatedDefaults),
    version: &TemplateVersion,
    [cd, drivers, usual_drivers]: [Option<TemplateVersion>; 3],
) -> Result<Plan, Failure> {
    let (image, installs) = (image_of(version), version.format == ImageFormat::Iso);
    let is_windows = [Some(request.os), version.system.os].contains(&Some(GuestOs::Windows));
    let needs = super::needs::Needs::of(version, is_windows);
    let (cpus, memory, disk) = super::needs::sizes(needs, (request, stated), version);
    // A VM that is created from an installer gets it as its CD.
    let cd = cd.as_ref().or(installs.then_some(version));
    let drivers = drivers.or(usual_drivers.filter(|_| is_windows && installs && request.drivers_cd.is_none()));
    let is_app = app::is_template(&version.template) && !installs;
    let disks = super::needs::data_disks(is_app, request);
    let mut hardware = vm_value! {
        Hardware {
            memory_max: request.memory_max,
            disks: Vec::new(),
            cd: cd.map(image_of),
            drivers_cd: drivers.as_ref().map(image_of),
            one_socket: false,
            lan_dhcp: false,
            is_app,
            bridges: request.bridges.clone(),
            neutral_uuid: false,
            disk_pools: disks.keys().map(|name| (name.clone(), request.pool.clone())).collect(),
            installed: false,
            imported: None,
            inherited: Default::default(),
        } copied hardware from request
    };
    if hardware.cpu_model.is_unspecified() {
        hardware.cpu_model = CpuModel::default();
    }
    if hardware::needs_uefi(version) || hardware.secure_boot {
        hardware.firmware = Firmware::Uefi;
    }
    for (name, size) in &disks {
        let Some(slot) = hardware.free_slot() else {
            let why = format!("{} given; at most {DISKS_MAX}", disks.len());
            return Err(ControlError::rejected(Reject::BadSpec { field: "disks".to_owned(), why }).into());
        };
        hardware.disks.push(DataDisk { name: name.clone(), slot, size: *size, born: Generation::FIRST });
    }
    let mut spec = vm_value! {
        VmSpec {
            cpus,
            memory,
            disk,
            image,
            cloud_init: cloud_init_of(request),
            labels: request.labels.clone(),
            hardware,
            origins: Origins { is_job: request.job, ..Origins::default() },
        } copied general from request
    };
    spec.set_failover(request.failover);
    if stated.failover.is_some() && app.consensus.check_level(level::FIFTH).is_ok() {
        spec.origins.failover = Origin::Off;
    }
    windows::spell_zone(app, &mut spec.hardware.time_zone)?;
    let mut warnings = Vec::from_iter(needs.and_then(|needs| needs.warning(&spec)));
    if is_windows {
        warnings.extend(windows::equip(app, &mut spec, installs));
    }
    if spec.cloud_init.answer_file().is_some() && !is_windows {
        let why = "it is an answer file, which only Windows reads; add --os windows".to_owned();
        return Err(ControlError::Field { field: "user_data", why }.into());
    }
    change::assign_pools(&mut spec, &request.disk_pools)
        .and_then(|()| change::check(&spec))
        .map_err(ControlError::rejected)?;
    let placement = placement::Request {
        arch: version.guest().arch,
        cpu: least_cpu(&spec.hardware.cpu_model, version),
        pin: request.node.clone(),
        ..placement::Request::of(&spec)
    };
    Ok(Plan { spec, placement, warnings })
}

pub(super) fn image_of(version: &TemplateVersion) -> ImageRef {
    ImageRef { template: version.template.clone(), version: version.version }
}

fn cloud_init_of(request: &VmCreate) -> CloudInit {
    CloudInit {
        user_data: request.user_data.clone().map(|data| data.0),
        network_config: request.network_config.clone().map(|data| data.0),
        ssh_keys: request.ssh_keys.clone(),
        datasource: request.datasource,
        imds: request.imds,
    }
}

/// True if another attempt may succeed, because the cluster chose the node or the name. All other rejects would
/// repeat.
fn another_try_helps(request: &VmCreate, reject: &Reject) -> bool {
    match reject {
        Reject::DoesNotFit { .. } | Reject::NoAddress(_) | Reject::Cordoned(_) | Reject::NoSuchNode(_) => {
            request.node.is_none()
        }
        Reject::VmNameTaken { .. } => request.name.is_none(),
        _ => false,
    }
}

fn generated_name(random: &dyn Random) -> Result<VmName, Failure> {
    let mut name = String::new();
    let words = petname::Petnames::default();
    words.namer(2, "-").generate_into(&mut name, &mut StdRng::from_seed(draw(random)));
    Ok(VmName::new(name).map_err(|_| ControlError::Internal("the word list produced an invalid name"))?)
}

/// The answer to a repeated request: the VM that the first request created, wherever it was placed.
async fn replayed(
    app: &App,
    done: Done<Vm>,
    observed: &Observed,
    warnings: Vec<String>,
) -> Result<Done<VmCreated>, Failure> {
    let node = owner_name(app, &done.value).await?;
    let reason = "placed by an earlier request with the same key".to_owned();
    let placement = Placement { tie: false, node: node.clone(), reason, rejected: Vec::new() };
    Ok(done.map(|vm| VmCreated { vm: view::vm(&vm, node, observed), placement, warnings }))
}
