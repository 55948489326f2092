//! Changes existing VMs. Each change is one command, and applies only to the generation that the caller has read, if
//! the request names one.
//!
//! A dry run asks the rule that decides about the command, and checks nothing itself. The outcome can only differ if
//! other requests change something in between.

use super::{hardware, lost_protection, platform, vm_create::image_of, windows};
use crate::{
    app::App,
    caller::Caller,
    problem::Failure,
    request::{conditional::IfMatch, lookup::look_up, vm_ref::VmRef},
    view::{
        self,
        start_order::{hidden, limit_to_scope},
    },
};
use waifud_api::{
    problem::ProblemCode,
    template::TemplateSelector,
    vm as wire,
    vm_change::{ExpiryChange, GRACE_MAX_S, VmUpdate, VmUpdatePreview},
};
use waifud_control::{
    error::{ControlError, Missing, Names},
    expiry::pool_without_room,
    propose::{self, Author, Done, vm_of},
};
use waifud_model::{
    change::{Patch, VmChange},
    command::{Actor, Command},
    expiry::{Expiry, Life},
    failover::{FailoverPolicy, FenceRights},
    hardware::Firmware,
    host::DeviceSource,
    ids::{Generation, VmId},
    labels::Labels,
    limits::TokenLimits,
    name::{self, NodeName, VmName},
    reject::Reject,
    scope::Scope,
    vm::{ImageRef, Phase, Vm, VmSpec},
    vm_value,
};

pub(crate) async fn reboot(
    app: &App,
    author: &Author,
    name: VmRef,
    grace: Option<u32>,
    from_cd: bool,
    expect: IfMatch,
) -> Result<Done<wire::Vm>, Failure> {
    let grace = checked(grace)?;
    commit(app, author, name, |vm| Command::RebootVm { vm: vm.id, grace, expect: expect.0, from_cd }).await
}

pub(super) fn checked(grace: Option<u32>) -> Result<Option<u32>, Failure> {
    match grace {
        Some(seconds) if seconds > GRACE_MAX_S => {
            Err(Failure::Query(format!("grace: {seconds} seconds given; at most {GRACE_MAX_S}, a day")))
        }
        grace => Ok(grace),
    }
}

pub(crate) async fn rename(
    app: &App,
    author: &Author,
    name: VmRef,
    new: VmName,
    expect: IfMatch,
) -> Result<Done<wire::Vm>, Failure> {
    commit(app, author, name, |vm| Command::RenameVm { vm: vm.id, name: new, expect: expect.0 }).await
}

pub(crate) async fn reinit(
    app: &App,
    author: &Author,
    name: VmRef,
    template: Option<TemplateSelector>,
    expect: IfMatch,
) -> Result<Done<wire::Vm>, Failure> {
    let image = fresh_image(app, &author.scope, &name, template).await;
    let committed = match image {
        Ok((vm, _, image)) => {
            author.propose(&app.consensus, Command::ReinitVm { vm: vm.id, image, expect: expect.0 }).await?
        }
        Err(failure) => author.replay_or(&app.consensus, failure).await?,
    };
    shown(app, &author.scope, propose::expect(committed, vm_of)?).await
}

/// Shows the VM as [`reinit`] would recreate it.
pub(crate) async fn preview_reinit(
    app: &App,
    scope: &Scope,
    name: VmRef,
    template: Option<TemplateSelector>,
    expect: IfMatch,
) -> Result<wire::Vm, Failure> {
    let (mut vm, node, image) = fresh_image(app, scope, &name, template).await?;
    let id = vm.id;
    vm.spec.image = image.clone();
    propose::dry_run(&app.consensus, scope, move |view| view.try_recreate(id, &image, expect.0)).await?;
    limit_to_scope(app, scope, view::vm(&vm, node, &app.observed())).await
}

/// The warning of a dry run if no reachable node has the image.
pub(crate) const NO_IMAGE: &str =
    "no node that answers has this template's image: the VM stays as it is until one does";

/// The VM, and the image for its new root disk.
pub(super) async fn fresh_image(
    app: &App,
    scope: &Scope,
    name: &VmRef,
    template: Option<TemplateSelector>,
) -> Result<(Vm, NodeName, ImageRef), Failure> {
    let (vm, node) = find(app, scope, name.clone()).await?.map_err(ControlError::Missing)?;
    if template.is_none() && vm.spec.image.is_none() {
        return Err(ControlError::Field {
            field: "template",
            why: format!("{} has none, so name one to recreate it from", vm.name),
        }
        .into());
    }
    let own = template.is_none().then(|| vm.spec.image.clone());
    let (selector, scope) = (template.unwrap_or_else(|| vm.spec.image.template.clone().into()), scope.clone());
    let found = look_up(app, move |view| {
        // A VM that an administrator has created from a hidden version starts again from that one.
        let own = own.as_ref().map(|own| view.template_version(&own.template, own.version)).transpose()?.flatten();
        match own.filter(|own| !own.is_visible_to(&scope)) {
            Some(hidden) => Ok(Ok(hidden)),
            None => view::resolve_template(view, &scope, &selector),
        }
    });
    let version = found.await??;
    hardware::check_image(app, &vm, &version).await?;
    Ok((vm, node, image_of(&version)))
}

/// Deletes a VM and its disks. Its owner does the work, and then the name and the address become free.
pub(crate) async fn delete(
    app: &App,
    author: &Author,
    name: VmRef,
    expect: IfMatch,
    now: bool,
) -> Result<Done<wire::Vm>, Failure> {
    if let Ok((vm, node)) = find(app, &author.scope, name.clone()).await? {
        keep_replica(app, &vm, &node, now)?;
    }
    commit_deletion(app, author, name, expect, |vm, expect| Command::DeleteVm { vm, expect, now }).await
}

/// Only the owner keeps the disks of a deleted VM. If it never returns, the replica is all that is left of them.
fn keep_replica(app: &App, vm @ Vm { name, .. }: &Vm, node: &NodeName, now: bool) -> Result<(), Failure> {
    let is_silent = vm.node != app.node && app.observed().alive(vm.node).is_none();
    if now || !is_silent || vm.moves.replica.is_none() || vm.phase != Phase::Live {
        return Ok(());
    }
    Err(ControlError::Conflict {
        code: ProblemCode::InUse,
        detail: format!("{node} is silent, so the replica of {name} may be its only copy, and could not be undeleted"),
        remedy: format!("first: waifuctl failover {name}. To delete it for good: waifuctl delete {name} --now"),
    }
    .into())
}

/// Why the deletion of a VM cannot be undone, although its disks are not deleted at once.
pub(crate) async fn why_final(app: &App, vm: &wire::Vm) -> Result<Option<String>, Failure> {
    let id = vm.id;
    let Some(vm) = app.consensus.read(move |view| view.vm(id)).await? else { return Ok(None) };
    Ok(pool_without_room(app, &vm).await?.map(|pool| {
        format!("pool {pool} has less than its reserve free, so the deletion of {} cannot be undone", vm.name)
    }))
}

pub(crate) async fn preview_delete(
    app: &App,
    scope: &Scope,
    name: VmRef,
    expect: IfMatch,
    now: bool,
) -> Result<wire::Vm, Failure> {
    let (vm, node) = find(app, scope, name).await?.map_err(ControlError::Missing)?;
    keep_replica(app, &vm, &node, now)?;
    let id = vm.id;
    propose::dry_run(&app.consensus, scope, move |view| view.try_delete(id, expect.0)).await?;
    limit_to_scope(app, scope, view::vm(&vm, node, &app.observed())).await
}

pub(super) fn about(vm: &Vm, reject: Reject) -> Failure {
    let names = Names { vms: [(vm.id, vm.name.clone())].into(), ..Names::default() };
    ControlError::Rejected { reject, names: Box::new(names) }.into()
}

pub(crate) async fn update(
    app: &App,
    author: &Author,
    name: VmRef,
    update: VmUpdate,
    expect: IfMatch,
) -> Result<Done<wire::Vm>, Failure> {
    let (upgrades, expires) = (update.upgrade_hardware, update.expires);
    let mut change = Box::new(resolved(app, &author.scope, update).await?);
    // A sum must not overwrite an extension that this node has not seen.
    let adds = matches!(expires, Some(ExpiryChange::Later(_)));
    if adds {
        app.consensus.linearize(waifud_control::LINEARIZE_WITHIN).await.map_err(ControlError::Linearize)?;
    }
    let committed = match find(app, &author.scope, name).await? {
        Ok((vm, _)) => {
            complete(app, &author.scope, &mut change, &vm, upgrades).await?;
            change.expiry = super::vm_expiry::changed(app, &vm, expires)?;
            let expect = expect.0.or(adds.then_some(vm.generation));
            author.propose(&app.consensus, Command::ChangeVm { vm: vm.id, change, expect }).await?
        }
        Err(missing) => author.replay_or(&app.consensus, ControlError::Missing(missing)).await?,
    };
    shown(app, &author.scope, propose::expect(committed, vm_of)?).await
}

/// Warnings about what an update takes from a VM: its rules, its isolation, its backups, its expiry, or its disks for good.
pub(crate) async fn losses(app: &App, scope: &Scope, name: VmRef, update: &VmUpdate) -> Result<Vec<String>, Failure> {
    // The update itself reports a missing VM, and wrong labels.
    let Ok((vm, _)) = find(app, scope, name).await? else { return Ok(Vec::new()) };
    let Ok(labels) = update.labels.applied(&vm.spec.labels) else { return Ok(Vec::new()) };
    let lost = lost_protection::all(app, &vm, &labels, lost_protection::is_in_lan(update)).await?;
    let mut found = Vec::from_iter(lost.into_iter().map(|loss| loss.text));
    found.extend(super::closed_forwards::after_labels(app, &vm, &labels).await?);
    if update.disks.values().any(Option::is_none)
        && let Some(pool) = pool_without_room(app, &vm).await?
    {
        found.push(format!("pool {pool} has less than its reserve free, so a removed disk is not kept there"));
    }
    if update.protected == Some(true) && vm.expiry.is_some() {
        found.push(format!("a protected VM never expires, so this ends the expiry of {}", vm.name));
    }
    Ok(found)
}

/// The expiry of a VM that gets this life now.
pub(super) fn expiry(app: &App, life: Life) -> Option<Expiry> {
    life.expiry(app.clock.now(), app.consensus.history())
}

/// Checks a change, and adds what follows from it.
async fn complete(app: &App, scope: &Scope, change: &mut VmChange, vm: &Vm, upgrades: bool) -> Result<(), Failure> {
    if upgrades {
        platform::upgrade(app, vm, change).await?;
    }
    if let Some(wanted) = &mut change.start_after {
        let hidden = hidden(app, scope, &vm.spec.start_after).await?;
        let seen = vm.spec.start_after.difference(&hidden).cloned().collect();
        super::references::check_start_order(app, scope, &seen, wanted).await?;
        *wanted = wanted.union(&hidden).cloned().collect();
    }
    if change.secure_boot == Some(true) {
        change.firmware.get_or_insert(Firmware::Uefi);
    }
    windows::complete_change(app, &vm.spec.hardware, change);
    change.time_zone.iter_mut().try_for_each(|zone| windows::spell_zone(app, zone))?;
    hardware::check_change(app, vm, change).await?;
    // Below that level there are no rules.
    if change.failover == Some(FailoverPolicy::ByRules)
        && app.consensus.check_level(waifud_model::level::FIFTH).is_err()
    {
        change.failover = Some(FailoverPolicy::Manual);
    }
    if change.failover.is_some_and(|policy| !policy.is_manual()) {
        waifud_control::failover::check_fence(app, &vm.spec, FenceRights::All).await?;
    }
    // A guest with a PCI device holds all of its maximum memory.
    if let Some(names) = change.devices.clone().filter(|_| change.memory_max.is_keep()) {
        let (owner, had) = (vm.node, &vm.spec.hardware.devices);
        let host = app.consensus.read(move |view| view.node(owner)).await?.map(|node| node.host).unwrap_or_default();
        if names.difference(had).any(|name| matches!(host.devices.get(name), Some(DeviceSource::Pci(_)))) {
            change.memory_max = Patch::Clear;
        }
    }
    // The cluster chooses a maximum memory for new VMs, which must not limit later changes.
    change.outgrow_memory_max(&vm.spec);
    Ok(())
}

/// Shows what [`update`] would change, using this node's copy of the state.
pub(crate) async fn preview_update(
    app: &App,
    caller: &Caller,
    name: VmRef,
    update: VmUpdate,
    expect: IfMatch,
) -> Result<VmUpdatePreview, Failure> {
    let scope = &caller.scope;
    let (upgrades, expires) = (update.upgrade_hardware, update.expires);
    let is_in_lan = lost_protection::is_in_lan(&update);
    let mut change = resolved(app, scope, update).await?;
    let (vm, node) = find(app, scope, name).await?.map_err(ControlError::Missing)?;
    complete(app, scope, &mut change, &vm, upgrades).await?;
    change.expiry = super::vm_expiry::changed(app, &vm, expires)?;
    let labels = change.labels.applied(&vm.spec.labels).unwrap_or_else(|_| vm.spec.labels.clone());
    let losses = lost_protection::all(app, &vm, &labels, is_in_lan).await?;
    let (id, before) = (vm.id, vm.spec);
    app.consensus.check_level(change.level()).map_err(ControlError::Propose)?;
    let tried = propose::dry_run(&app.consensus, scope, move |view| view.try_change(id, &change, expect.0));
    let (vm, mut changes) = tried.await?;
    if let Some(change) = changes.iter_mut().find(|change| change.field == "start_after") {
        let hidden = hidden(app, scope, &before.start_after).await?;
        for (text, spec) in [(&mut change.old, &before), (&mut change.new, &vm.spec)] {
            let seen: name::Names<_> = spec.start_after.difference(&hidden).collect();
            *text = text.as_ref().map(|_| seen.to_string());
        }
    }
    within(scope, &vm.spec.labels)?;
    within_life(app, caller, vm.clone()).await?;
    within_limits(app, caller, id, Some(before), vm.spec.clone()).await?;
    let changes = changes.into_iter().map(Into::into).collect();
    let vm = limit_to_scope(app, scope, view::vm(&vm, node, &app.observed())).await?;
    Ok(VmUpdatePreview { vm, changes, losses })
}

/// The update with its templates resolved to versions, and without its expiry, which may depend on the VM.
async fn resolved(app: &App, scope: &Scope, update: VmUpdate) -> Result<VmChange, Failure> {
    let resolve = async |given: Option<Option<TemplateSelector>>| {
        let Some(Some(selector)) = given else { return Ok(if given.is_some() { Patch::Clear } else { Patch::Keep }) };
        let scope = scope.clone();
        let version = look_up(app, move |view| view::resolve_template(view, &scope, &selector)).await??;
        Ok::<_, Failure>(Patch::Set(image_of(&version)))
    };
    let (cd, drivers_cd) = (resolve(update.cd).await?, resolve(update.drivers_cd).await?);
    Ok(vm_value! {
        VmChange {
            cpus: update.cpus,
            memory: update.memory,
            memory_max: update.memory_max.into(),
            disk: update.disk,
            labels: update.labels,
            disks: update.disks,
            disk_pools: update.disk_pools,
            cd,
            drivers_cd,
            bridges: update.bridges,
            split_socket: false,
            expiry: Patch::Keep,
        } copied all from update
    })
}

pub(crate) async fn find(app: &App, scope: &Scope, name: VmRef) -> Result<Result<(Vm, NodeName), Missing>, Failure> {
    let scope = scope.clone();
    look_up(app, move |view| view::find_vm(view, &scope, &name)).await
}

/// Refuses labels outside the scope, with the same reject as the state machine.
pub(super) fn within(scope: &Scope, labels: &Labels) -> Result<(), Failure> {
    if scope.has(labels) {
        Ok(())
    } else {
        Err(ControlError::rejected(Reject::OutsideScope { scope: scope.clone() }).into())
    }
}

/// Refuses what the limits of the caller's token do not allow, with the same reject as the state machine.
pub(super) async fn within_limits(
    app: &App,
    caller: &Caller,
    id: VmId,
    before: Option<VmSpec>,
    after: VmSpec,
) -> Result<(), Failure> {
    let actor = caller.actor.clone();
    let tried = app.consensus.read(move |view| view.try_limits(&actor, id, before.as_ref(), &after)).await?;
    Ok(tried.map_err(ControlError::rejected)?)
}

/// The same for the longest life that the token allows.
pub(super) async fn within_life(app: &App, caller: &Caller, after: Vm) -> Result<(), Failure> {
    let actor = caller.actor.clone();
    let tried = app.consensus.read(move |view| view.try_life(&actor, &after)).await?;
    Ok(tried.map_err(ControlError::rejected)?)
}

/// The limits of the caller's token. The default stands for none.
pub(super) async fn limits(app: &App, actor: &Actor) -> Result<TokenLimits, Failure> {
    let actor = actor.clone();
    Ok(app.consensus.read(move |view| view.limits_of(&actor)).await?)
}

pub(super) async fn commit(
    app: &App,
    author: &Author,
    name: VmRef,
    command: impl FnOnce(&Vm) -> Command,
) -> Result<Done<wire::Vm>, Failure> {
    let committed = match find(app, &author.scope, name).await? {
        Ok((vm, _)) => author.propose(&app.consensus, command(&vm)).await?,
        Err(missing) => author.replay_or(&app.consensus, ControlError::Missing(missing)).await?,
    };
    shown(app, &author.scope, propose::expect(committed, vm_of)?).await
}

/// Like [`commit`], but only while the VM has the name. A rename that comes first may be meant to save it.
pub(super) async fn commit_deletion(
    app: &App,
    author: &Author,
    name: VmRef,
    IfMatch(expect): IfMatch,
    command: impl Fn(VmId, Option<Generation>) -> Command,
) -> Result<Done<wire::Vm>, Failure> {
    const TRIES: usize = 6;
    let mut name = name;
    for _ in 1..TRIES {
        let (Ok((vm, _)), None) = (find(app, &author.scope, name.clone()).await?, expect) else { break };
        name.expected = vec![vm.id];
        match author.try_propose(&app.consensus, command(vm.id, Some(vm.generation))).await? {
            Ok(committed) => return shown(app, &author.scope, propose::expect(committed, vm_of)?).await,
            Err(Reject::Stale { .. }) => {}
            Err(reject) => return Err(propose::rejected(&app.consensus, &author.scope, reject).await.into()),
        }
    }
    commit(app, author, name, |vm| command(vm.id, expect.or(Some(vm.generation)))).await
}

pub(super) async fn shown(app: &App, scope: &Scope, done: Done<Vm>) -> Result<Done<wire::Vm>, Failure> {
    let node = owner_name(app, &done.value).await?;
    let vm = limit_to_scope(app, scope, view::vm(&done.value, node, &app.observed())).await?;
    Ok(done.map(|_| vm))
}

pub(super) async fn owner_name(app: &App, vm: &Vm) -> Result<NodeName, Failure> {
    let owner = vm.node;
    let node = app.consensus.read(move |view| view.node(owner)).await?;
    // The answer to a repeated request may be about a node that was removed since.
    Ok(node
        .map_or_else(|| NodeName::new(owner.to_string()), |node| Ok(node.name))
        .map_err(|_| ControlError::Internal("the id of a node is no name"))?)
}
