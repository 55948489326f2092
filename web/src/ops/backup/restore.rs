//! Restores a VM from a backup, beside or over the one that has its name.
//!
//! The replaced VM runs until the new one is recorded. Its node is never asked, because it may be dead.

use super::fit::{self, Wishes};
use crate::{
    app::App,
    caller::Caller,
    ops::{
        vm_change::{about, limits, owner_name, shown},
        vm_copy, vm_with_disks,
    },
    problem::Failure,
};
use waifud_api::{
    backup::{RestoreQuery, Restored},
    problem::ProblemCode,
};
use waifud_consensus::state::{ReadError, View};
use waifud_control::{
    error::ControlError,
    placement::planned::Planned,
    ports::{BackupsError, draw},
    propose::{self, Author, Done, vm_of},
};
use waifud_model::{
    backup::{Backup, BackupCommand, Replaced, RestoreVm, short_id},
    command::{Command, CreateVm, PreservedState},
    hardware::CardMacs,
    ids::{Generation, VmId},
    level,
    name::{NodeName, VmName},
    reject::Reject,
    replica::Replica,
    scope::Scope,
    settings,
    storage::{DiskHistory, Identity},
    template::TemplateVersion,
    vm::{Desired, Phase, Vm, VmSpec},
};
use waifud_tasks::{Kind, Object};

/// Leaves room for the end of a replaced VM's name.
const STEM_MAX: usize = 52;

/// A restore that the cluster would accept now.
#[derive(Debug)]
pub(crate) struct Plan {
    backup: Backup,
    command: RestoreVm,
    pub(crate) vm: Vm,
    pub(crate) node: NodeName,
    notes: Vec<String>,
}

/// What the state has to say about a restore.
struct Surroundings {
    name: VmName,
    /// The VM with that name, and the name that it would get.
    holder: Option<(Vm, VmName)>,
    /// That of the VM which has the backup's guest now.
    present: Option<VmSpec>,
    has_cd: bool,
    version: Option<TemplateVersion>,
}

impl Surroundings {
    /// Without `to`, the VM gets the name that its guest has now, or had last.
    fn read(view: &View<'_>, was: &Vm, to: Option<VmName>) -> Result<Self, ReadError> {
        let present = waifud_control::view::backup::guests(view)?.remove(&was.guest_id());
        let (renamed, present) = present.map(|vm| (vm.last_name().clone(), vm.spec)).unzip();
        let name = to
            .or(renamed)
            .or(waifud_control::view::backup::renamed_to(view, was.id)?)
            .unwrap_or_else(|| was.name.clone());
        let holder = view.vm_by_name(&name)?.filter(|vm| vm.phase == Phase::Live);
        let holder = holder.map(|vm| Ok::<_, ReadError>((vm, free_name(view, &name)?))).transpose()?;
        let cd = was.spec.hardware.cd.as_ref().map(|cd| view.template_version(&cd.template, cd.version)).transpose()?;
        let version = view.template_version(&was.spec.image.template, was.spec.image.version)?;
        Ok(Self { name, holder, present, has_cd: cd.flatten().is_some(), version })
    }
}

/// `web-1-old`, or `web-1-old-2` and so on.
fn free_name(view: &View<'_>, name: &VmName) -> Result<VmName, ReadError> {
    let stem: String = name.as_str().chars().take(STEM_MAX).collect();
    let ends = std::iter::once(String::new()).chain((2..1_000_000).map(|number| format!("-{number}")));
    for name in ends.filter_map(|end| VmName::new(format!("{stem}-old{end}")).ok()) {
        if view.vm_by_name(&name)?.is_none() {
            return Ok(name);
        }
    }
    Ok(name.clone())
}

/// The VM stays within the scope and the limits of `caller`.
pub(crate) async fn plan(
    app: &App,
    caller: &Caller,
    backup: Backup,
    query: &RestoreQuery,
    planned: &mut Planned,
) -> Result<Plan, Failure> {
    let (backup, note) = super::copy::reachable(app, backup).await?;
    let mut plan = plan_for(app, Some(caller), backup, query, planned, false).await?;
    plan.notes.extend(note);
    Ok(plan)
}

async fn plan_for(
    app: &App,
    caller: Option<&Caller>,
    backup: Backup,
    query: &RestoreQuery,
    planned: &mut Planned,
    is_trial: bool,
) -> Result<Plan, Failure> {
    if backup.of.is_none() {
        let why = "this is a backup of the cluster's state; waifud restore creates a cluster from it";
        return Err(BackupsError::Invalid(why.to_owned()).into());
    }
    // A missing quorum is better reported before the restore than after it.
    app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    let (mut was, arch) = app.backups.describe(&backup).await?;
    // After a restore was undone, the list knows better than the target whose backup it is.
    let refiled = backup.guest().filter(|guest| *guest != was.guest_id());
    was.history.identity = refiled.map(|id| Identity { id, mac: was.mac }).or(was.history.identity);
    let (original, to) = (was.clone(), query.to.clone().or(query.name.clone()));
    let Surroundings { name, holder, present, has_cd, version } =
        app.consensus.read(move |view| Surroundings::read(view, &original, to)).await?;
    let holder = holder.filter(|_| query.over);
    if let Some((old, _)) = holder.as_ref().filter(|_| refiled.is_some()) {
        (was.ip, was.mac) = (old.ip, old.mac);
    }
    let mut notes = Vec::from_iter(
        backup.foreign.then(|| format!("another cluster made this backup, on its node {}", backup.node)),
    );
    let failed = backup.proof.boot_test.as_ref().filter(|test| test.backup == backup.id && test.has_failed());
    notes.extend(
        failed.map(|_| "warning: this backup has failed its boot test; waifuctl backup list shows others".to_owned()),
    );
    let mut spec = was.spec.clone();
    spec.origins = crate::ops::replica::origins_for_return(app, &was);
    spec.leave_template(version.as_ref());
    spec.hardware.neutral_uuid = true;
    if !has_cd && spec.hardware.cd.take().is_some() {
        notes.push("its CD drive is empty, because the cluster does not have that image".to_owned());
    }
    let outside = present.as_ref().map(|present| present.outside).unwrap_or_default();
    spec.outside = spec.outside.max(outside);
    present.iter().for_each(|present| spec.keep_terms_of(present));
    if !spec.outside.is_all() && !std::mem::take(&mut spec.hardware.bridges).is_empty() {
        (spec.hardware.macs, spec.hardware.vlans) = Default::default();
        notes.push(format!("it has no card in the LAN, because the present VM has --outside {outside}"));
    }
    if app.backups.is_drill() && !(spec.hardware.bridges.is_empty() && spec.hardware.devices.is_empty()) {
        fit::disconnect(&mut spec);
        notes.push("it has no card in the LAN and no devices, because this is a recovery drill".to_owned());
    }
    // Drivers are only needed for the installation.
    spec.hardware.drivers_cd = None;
    let mut wishes = Wishes {
        arch,
        starts: is_trial || (!query.stopped && was.desired != Desired::Stopped),
        node: query.node.clone(),
        preferred: None,
        replaces: holder.as_ref().map(|(old, _)| old.id),
        pool: query.pool.clone(),
        planned: planned.clone(),
    };
    if let Some((old, _)) = &holder {
        if old.guest_id() != was.guest_id() {
            let id = short_id(backup.id);
            return Err(ControlError::Conflict {
                code: ProblemCode::NameTaken,
                detail: format!("backup {id} is of another VM than the present {name}"),
                remedy: format!("restore it beside that one: waifuctl backup restore {id} --as NAME"),
            }
            .into());
        }
        if old.spec.protected && (old.node == app.node || app.observed().alive(old.node).is_some()) {
            return Err(about(old, Reject::Protected(old.id)));
        }
        spec.labels = old.spec.labels.clone();
        (spec.node_labels, spec.spread) = (old.spec.node_labels.clone(), old.spec.spread.clone());
        spec.protected = old.spec.protected;
        spec.start_after = old.spec.start_after.clone();
        let earlier = ["cpus", "memory", "disk", "disks", "bridges", "devices", "firmware"].into_iter();
        let earlier = earlier.filter(|name| settings::find(name).is_some_and(|one| one.differs(&spec, &old.spec)));
        let earlier = Vec::from_iter(earlier).join(", ");
        notes
            .extend((!earlier.is_empty()).then(|| format!("these settings go back to those of the backup: {earlier}")));
        wishes.starts = !query.stopped && old.desired != Desired::Stopped;
        wishes.preferred = Some(owner_name(app, old).await?);
    }
    if query.to.is_some() {
        // Labels are rights, which may have been withdrawn or narrowed since the backup.
        if let Some(present) = present {
            (spec.labels, spec.spread) = (present.labels, present.spread);
        }
        spec.passive = vm_copy::is_passive(app, &spec);
        spec.protected = false;
        spec.origins = spec.origins.of_copy();
        spec.hardware.imported = None;
        spec.hardware.macs = CardMacs::default();
        (spec.further_addresses, spec.hardware.any_mac) = Default::default();
        if !std::mem::take(&mut spec.hardware.devices).is_empty() {
            notes.push("it has none of the original's devices".to_owned());
        }
        if spec.cloud_init.network_config.take().is_some() {
            notes.push("it has no network-config, because that of the original may name its addresses".to_owned());
        }
    }
    if is_trial {
        // It may run beside the others of its group, and needs no bridge.
        spec.spread.clear();
        fit::disconnect(&mut spec);
    }
    if let Some(caller) = caller.filter(|caller| !caller.scope.is_whole()) {
        let replaced = holder.as_ref().map(|(old, _)| &old.spec);
        notes.extend(fit::to_token(&mut spec, replaced, &caller.scope, &limits(app, &caller.actor).await?));
    }
    let failover = holder.as_ref().map_or(spec.failover, |(old, _)| old.spec.failover);
    let (spec, decision) = fit::choose(app, spec, &wishes, &mut notes).await?;
    notes.extend(decision.notes.iter().cloned());
    let create = CreateVm {
        beside_at_most: None,
        forwards: Vec::new(),
        expiry: None,
        address: None,
        id: VmId::from_random(draw(app.random.as_ref())),
        name,
        node: decision.node,
        spec,
        desired: if wishes.starts { Desired::Running } else { Desired::Stopped },
        past: query.to.is_none().then(|| identity_of(&was)),
    };
    let replaces = holder.as_ref().map(|(old, name)| Replaced { vm: old.id, name: name.clone(), replica: None });
    let mut command = RestoreVm { backup: backup.id, create, replaces };
    let mut vm = try_out(app, caller, &command).await?;
    if let Some((old, _)) = &holder {
        for replica in fit::replicas(app, old, &vm, planned).await? {
            command.replaces.iter_mut().for_each(|replaced| replaced.replica = Some(replica.clone()));
            vm = try_out(app, caller, &command).await?;
            if vm.moves.replica.is_some() {
                planned.allocate(replica.node, &vm.spec, wishes.starts, 1);
                break;
            }
        }
    }
    if vm.spec.failover.is_manual() && !failover.is_manual() {
        notes.push(
            "it has no automatic failover, because its pools, its devices or the cluster's size allow none".to_owned(),
        );
    }
    notes.extend(vm_copy::passive_note(&vm));
    if vm.history.identity.is_none() {
        let why = if query.to.is_some() { "it is a copy" } else { "another VM has its MAC address now" };
        notes.push(format!(
            "{why}, so cloud-init takes it for a new machine: new host keys, and the user-data runs again"
        ));
    }
    if !vm.spec.hardware.devices.is_empty() {
        let from = if holder.is_some() { ", and the present VM loses them" } else { "" };
        notes.push(format!("it gets the devices that {} calls {}{from}", decision.name, vm.spec.hardware.devices));
    }
    if holder.is_none() && query.to.is_none() && vm.ip != was.ip {
        notes.push(format!("it gets the address {}, because it cannot have {} again", vm.ip, was.ip));
    }
    if holder.is_none() {
        notes.extend(crate::ops::forward::joined_by(app, &vm).await?);
        let rules = app.consensus.read(|view| view.net_rules()).await?;
        if !rules.is_empty() && !rules.iter().any(|rule| rule.guards(&vm.spec.labels)) {
            notes.push("no rule closes or isolates it".to_owned());
        }
    }
    let moves = holder.as_ref().is_none_or(|(old, _)| old.node != vm.node);
    if moves && needs_new_laptop_files(app, &vm).await? {
        let update = "waifuctl net peer config NAME --update FILE";
        notes.push(format!(
            "laptops may not reach {} on {} until their files are updated: {update}",
            vm.ip, decision.name
        ));
    }
    if let Some((old, renamed)) = holder {
        if old.spec.hardware.cluster_card && !vm.spec.hardware.cluster_card {
            notes.push(format!(
                "it had no card in the cluster's network, so no forward reaches it until: waifuctl set {} --cluster-card yes",
                vm.name
            ));
        }
        if old.ip != vm.ip {
            notes.push(format!("it does not keep the address {}, which stays with the present VM", old.ip));
        }
        if old.desired != Desired::Stopped && old.node != app.node && app.observed().alive(old.node).is_none() {
            let node = owner_name(app, &old).await?;
            notes.push(format!(
                "{node} is silent; if it is only cut off, the old guest still runs there until {node} is back, so switch it off"
            ));
        }
        if let Some(Replica { name: node, .. }) = &old.moves.replica {
            let its_own = match &vm.moves.replica {
                Some(new) => format!("gets a new one on {}", new.name),
                None if !vm.spec.origins.is_empty() => "gets a new one as soon as a node has room".to_owned(),
                None => format!("has none until: waifuctl replicate {}", old.name),
            };
            notes.push(format!(
                "the replica on {node} stays with {renamed}; it may be newer: waifuctl failover {} --dry-run. \
                 The restored VM {its_own}",
                old.id
            ));
        }
        let power = match old.desired {
            Desired::Stopped => "",
            _ if !app.observer.is_libvirt_down(old.node) => "its power is cut, and ",
            _ if moves => "it is cut off the network, and switched off when its libvirt is back; ",
            _ => "it runs until its libvirt is back, and ",
        };
        if app.consensus.check_level(level::FIFTH).is_ok() {
            notes.push(format!(
                "{renamed} keeps the snapshots, and stays as closed as it is; {power}its forwards, its schedules and \
                 the rights of its labels go to the restored VM"
            ));
        } else {
            notes.push(format!(
                "{renamed} keeps the snapshots; {power}its labels, forwards and schedules go to the restored VM"
            ));
            let lost = crate::ops::firewall::losses(app, &renamed, &old.spec, &Default::default(), false).await?;
            notes.extend(lost.into_iter().map(|loss| loss.text));
        }
        notes.extend(old.expiry.map(|_| format!("{renamed} still expires, but the restored VM does not")));
    }
    planned.create(vm.node, &vm.spec, wishes.starts);
    Ok(Plan { backup, command, vm, node: decision.name, notes })
}

async fn try_out(app: &App, caller: Option<&Caller>, command: &RestoreVm) -> Result<Vm, Failure> {
    if let Some(Caller { actor, scope, .. }) = caller {
        super::within_scope(app, actor, scope, BackupCommand::Restore(Box::new(command.clone()))).await?;
    }
    let tried = command.clone();
    app.consensus.check_level(settings::level_of(&command.create.spec)).map_err(ControlError::Propose)?;
    Ok(propose::dry_run(&app.consensus, &Scope::default(), move |view| view.try_restore_backup(&tried)).await?)
}

/// True if there are laptops, and no living node has the VM's address in its subnet. Such a node would pass their packets on.
async fn needs_new_laptop_files(app: &App, vm: &Vm) -> Result<bool, Failure> {
    let (nodes, peers) = app.consensus.read(|view| Ok((view.nodes()?, view.net_peers()?))).await?;
    let lives = |node| node == vm.node || node == app.node || app.observed().alive(node).is_some();
    Ok(!peers.is_empty() && !nodes.iter().any(|node| node.subnet.contains(&vm.ip) && lives(node.id)))
}

/// What lets a new VM continue as this guest.
fn identity_of(was: &Vm) -> PreservedState {
    let identity = Some(Identity { id: was.guest_id(), mac: was.mac });
    let history = DiskHistory { identity, highest_instance: was.highest_instance(), ..DiskHistory::default() };
    PreservedState {
        ip: was.ip,
        generation: Generation(0),
        instance: was.instance,
        disk_life: 1,
        reboots: 0,
        history,
        epoch: None,
    }
}

/// The answer to a repeated request.
pub(crate) async fn replay(app: &App, author: &Author) -> Result<Option<Done<Restored>>, Failure> {
    let Some(committed) = author.replay(&app.consensus).await? else { return Ok(None) };
    let done = shown(app, &author.scope, propose::expect(committed, vm_of)?).await?;
    Ok(Some(done.map(|vm| Restored { vm, replaced: None, notes: Vec::new() })))
}

/// Carries out a plan for this node. Without an author, it only shows the plan.
pub(crate) async fn run(
    app: &App,
    scope: &Scope,
    author: Option<&Author>,
    plan: Plan,
) -> Result<Done<Restored>, Failure> {
    let Plan { backup, command, vm, notes, .. } = plan;
    let replaced = command.replaces.as_ref().map(|old| old.name.clone());
    let done = match author {
        None => shown(app, scope, Done::unchanged(&app.consensus, vm)).await?,
        Some(author) => {
            let detail = format!("as VM {}", vm.name);
            let task = app.tasks.begin(Kind::Restore, Object::Backup(backup.id), detail, author.person());
            let write_disks = async {
                app.backups.restore(&task, &backup, &vm).await?;
                Ok(Command::Backup(BackupCommand::Restore(Box::new(command))))
            };
            vm_with_disks::create(app, author, &task, &vm, write_disks).await?
        }
    };
    Ok(done.map(|vm| Restored { vm, replaced, notes }))
}

/// Plans a VM that only boots for a test, and is never recorded.
pub(crate) async fn plan_trial(app: &App, backup: Backup, node: Option<NodeName>) -> Result<Plan, Failure> {
    let to = VmName::new(format!("test-{}", hex::encode(draw::<8>(app.random.as_ref())))).ok();
    let query = RestoreQuery { to, node, ..RestoreQuery::default() };
    plan_for(app, None, backup, &query, &mut Planned::default(), true).await
}
