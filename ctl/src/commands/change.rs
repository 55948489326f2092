//! Commands that change an existing VM: `resize`, `set`, `label`, `protect`, `unprotect`, `disk`, `cd`, `rename`, `reinit`.
//!
//! All but `rename` and `reinit` send one merge patch. Changes that the running guest cannot apply stay pending until the next
//! start; the command lists them when it is done.

pub(crate) use super::change_args::{
    CdCommand, DiskCommand, LabelArgs, ProtectArgs, ReinitArgs, RenameArgs, ResizeArgs, SetArgs,
};

use super::{
    change_args::OrNone,
    hardware_args, host_disks,
    selection::Selection,
    shared_args::FirmwareArg,
    shared_args::{patch, required_labels},
};
use crate::{
    confirm,
    context::Context,
    exit::{self, Failure},
    typed::SizeChange,
    views::{address, change, replica},
    wait::{self, Goal},
};
use std::collections::BTreeMap;
use waifud_api::{
    app::DATA_DISK,
    client::IdempotencyKey,
    exit::Exit,
    template::TemplateSelector,
    vm::Vm,
    vm_change::{Loss, VmUpdate},
};
use waifud_model::{
    ids::Generation,
    name::{DiskName, NameError, VmName},
    size::ByteSize,
    template::ImageFormat,
};

#[derive(Debug)]
struct Change {
    update: VmUpdate,
    /// The generation for which the change was computed; none if it is right for every generation.
    expect: Option<Generation>,
    dry_run: bool,
}

impl From<VmUpdate> for Change {
    fn from(update: VmUpdate) -> Self {
        Self { update, expect: None, dry_run: false }
    }
}

/// The expected generation for a new size. If it was computed from the present size, another change must not come in
/// between.
fn expected(size: SizeChange, vm: &Vm) -> Option<Generation> {
    matches!(size, SizeChange::By(_)).then_some(vm.generation)
}

pub(crate) async fn resize(context: &Context, args: ResizeArgs) -> Result<(), Failure> {
    let relative = [args.memory, args.disk].into_iter().flatten().find(|size| matches!(size, SizeChange::By(_)));
    let mut expect = None;
    let mut now = (ByteSize::ZERO, ByteSize::ZERO);
    let mut data_disk = None;
    if relative.is_some() || args.disk.is_some() {
        let vm = context.value(context.client.vm(&args.name).await?);
        expect = relative.and_then(|size| expected(size, &vm));
        now = (vm.memory, vm.disk);
        // The root disk of an app is read-only.
        data_disk =
            vm.hardware.disks.into_iter().find(|(name, _)| vm.status.app.is_some() && name.as_str() == DATA_DISK);
    }
    let mut update = VmUpdate {
        cpus: args.cpus,
        memory: args.memory.map(|size| size.applied(now.0)),
        memory_max: args.memory_max.map(|OrNone(most)| most),
        disk: args.disk.map(|size| size.applied(now.1)),
        ..VmUpdate::default()
    };
    if let Some(((name, present), size)) = data_disk.zip(args.disk) {
        update.disk = None;
        update.disks = [(name, Some(size.applied(present)))].into();
    }
    let change = Change { update, expect, dry_run: args.dry_run };
    make(context, &args.name, &change, "resizing", ("is resized", "")).await?;
    if !args.dry_run && context.wait {
        // The change has succeeded, also if the VM cannot be read now.
        let vm = context.client.vm(&args.name).await.ok();
        vm.iter().flat_map(|vm| resize_warnings(&change.update, &vm.value)).for_each(|text| context.hint(&text));
    }
    Ok(())
}

/// What a resize has not done, although users may expect it.
fn resize_warnings(update: &VmUpdate, vm: &Vm) -> Vec<String> {
    let name = &vm.name;
    let mut warnings = Vec::new();
    if update.cpus.is_some_and(|cpus| cpus > 1) && vm.status.agent.as_ref().is_some_and(|agent| !agent.answers) {
        warnings.push(format!(
            "warning: no guest agent answers in {name}, so new CPUs may stay offline until: waifuctl reboot {name}"
        ));
    }
    if let (Some(memory), None, Some(most)) = (update.memory, update.memory_max, vm.hardware.memory_max)
        && most > memory + memory
    {
        warnings
            .push(format!("{most} stay allocated to {name}; to free them: waifuctl resize {name} --memory-max none"));
    }
    warnings
}

pub(crate) async fn set(context: &Context, args: SetArgs) -> Result<(), Failure> {
    let sets_cards = args.no_bridge || !args.bridge.is_empty();
    let (bridges, vlans) = hardware_args::split(args.bridge);
    let (has, macs) = match sets_cards || args.firmware.is_some() {
        true => context.client.vm(&args.name).await.map(|vm| (vm.value.hardware, vm.value.bridge_macs))?,
        false => Default::default(),
    };
    let update = VmUpdate {
        description: args.description,
        autostart: args.autostart,
        node_labels: (!args.node_label.is_empty()).then(|| required_labels(&args.node_label)).transpose()?,
        spread: args.spread,
        failover: args.failover,
        max_loss: args.max_loss,
        outside: args.outside,
        also_reaches: args.also_reaches.clone(),
        passive: args.passive,
        expires: args.expires,
        restart: args.restart.map(Into::into),
        firmware: args.firmware.map(Into::into),
        cpu_model: args.cpu_model,
        upgrade_hardware: args.upgrade_hardware,
        disk_bus: args.disk_bus,
        card_model: args.card_model,
        boot_order: args.boot_order,
        macs: args.macs,
        bridges: sets_cards.then_some(bridges),
        vlans: sets_cards.then_some(vlans),
        secure_boot: args.firmware.map(|word| word == FirmwareArg::Secure),
        drivers_cd: args.drivers_cd.map(|cd| cd.0),
        ..args.hardware.into()
    };
    if has.tpm && update.secure_boot.is_some_and(|wanted| wanted != has.secure_boot) {
        context.hint("warning: this switches Secure Boot, so BitLocker will ask for its recovery key");
    }
    let change = Change { update, expect: None, dry_run: args.dry_run };
    make(context, &args.name, &change, "changing", ("is changed", "")).await?;
    let sets_failover = !args.dry_run && (args.failover.is_some() || args.max_loss.is_some());
    // The change has succeeded, also if the VM cannot be read now.
    if (sets_cards || sets_failover)
        && let Ok(vm) = context.client.vm(&args.name).await
    {
        if sets_cards {
            super::reach::explain_new_cards(context, &vm.value, &macs);
        }
        replica::terms(&vm.value).iter().filter(|_| sets_failover).for_each(|line| context.hint(line));
        if sets_failover && args.max_loss.is_some() && vm.value.failover.is_manual() {
            context.hint(&format!("the limit counts only after:  waifuctl set {} --failover automatic", args.name));
        }
    }
    Ok(())
}

pub(crate) async fn label(context: &Context, args: LabelArgs) -> Result<(), Failure> {
    let (selection, labels) = args.split();
    if labels.is_empty() {
        return Err(Failure::Usage("say what to change: KEY=VALUE sets a label, KEY- removes it".to_owned()));
    }
    if selection.is_empty() {
        return Err(Failure::Usage("name a VM, or select VMs with -l KEY=VALUE".to_owned()));
    }
    let update = VmUpdate { labels: patch(&labels)?, ..VmUpdate::default() };
    let words: Vec<_> = labels.iter().map(ToString::to_string).collect();
    each(context, &selection, &update, ("is labelled", &words.join(" "))).await
}

pub(crate) async fn protect(context: &Context, args: &ProtectArgs, protected: bool) -> Result<(), Failure> {
    let update = VmUpdate { protected: Some(protected), ..VmUpdate::default() };
    let words = if protected { "is protected" } else { "is no longer protected" };
    each(context, &args.selection, &update, (words, "")).await
}

/// Makes a change that does not affect the guests, and therefore takes effect immediately, to each VM.
async fn each(context: &Context, selection: &Selection, update: &VmUpdate, done: (&str, &str)) -> Result<(), Failure> {
    let selected = selection.find(context).await?;
    selected.announce(context);
    let is_single = selected.is_single();
    let mut ends = selected.ends;
    for name in &selected.names {
        match confirmed(context, name, update, None).await {
            Ok(vm) => {
                context.progress.done(&format!("{} {}", vm.name, done.0), done.1);
                ends.push(Exit::Done);
            }
            Err(failure) if selection.allows(context, name, &failure) => ends.push(Exit::Done),
            Err(failure) if is_single => return Err(failure),
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    wait::ended(&ends)
}

/// Sends a change, and asks if the cluster answers that the VM would lose a protection.
async fn confirmed(
    context: &Context,
    name: &VmName,
    update: &VmUpdate,
    expect: Option<Generation>,
) -> Result<Vm, Failure> {
    let send = async |update: &VmUpdate| {
        wait::accepted(context.client.update_vm(name, update, expect, &IdempotencyKey::random())).await
    };
    let mut sent = send(update).await;
    if let Some(problem) = sent.as_ref().err().and_then(Failure::problem)
        && let Some(losses) = problem.errors.iter().find(|error| error.field == Loss::CONFIRMATION)
    {
        confirm::agree(context, &format!("Change {name}, although {}?", losses.message)).await?;
        sent = send(&VmUpdate { confirm_losses: true, ..update.clone() }).await;
    }
    Ok(context.value(sent?))
}

pub(crate) async fn disk(context: &Context, command: DiskCommand) -> Result<(), Failure> {
    let mut expect = None;
    let mut dry = false;
    let mut disk_pools = BTreeMap::new();
    let removal = |name: VmName, disk: DiskName| {
        let done = (format!("no longer has a disk {disk}"), String::new());
        (name, disk, None, done)
    };
    let (name, disk, size, done) = match command {
        DiskCommand::List { unclaimed, label, select } => {
            return host_disks::list(context, unclaimed, &label, &select).await;
        }
        DiskCommand::Attach { name, disk, file } => return host_disks::attach(context, name, disk, &file).await,
        DiskCommand::Detach { name, disk } => {
            refuse_root(&context.value(context.client.vm(&name).await?), &disk)?;
            return host_disks::detach(context, &name, &disk).await;
        }
        // The name of a file has a dot, and those of VMs and disks have none.
        DiskCommand::Delete { files } => {
            match files.iter().map(|word| (word.parse().ok(), word.parse().ok())).collect::<Vec<_>>().as_slice() {
                [(Some(name), _), (_, Some(disk))] => removal(VmName::clone(name), DiskName::clone(disk)),
                _ => return host_disks::delete(context, &files).await,
            }
        }
        DiskCommand::Remove { name, disk: None, dry_run: false } if name.contains('.') => {
            return host_disks::delete(context, &[name]).await;
        }
        DiskCommand::Export(args) => return super::disk_export::run(context, args).await,
        DiskCommand::ToVm(args) => return super::disk_export::to_vm(context, args).await,
        DiskCommand::Move(args) => return super::disk_move::run(context, args).await,
        DiskCommand::Add { name, disk, size, pool } => {
            disk_pools.extend(pool.map(|pool| (disk.clone(), pool)));
            let there = context.value(context.client.vm(&name).await?);
            if there.hardware.disks.contains_key(&disk) {
                let hint = format!("waifuctl disk grow {name} {disk} {}", word(size));
                return Err(Failure::ended(Exit::Conflict, format!("{name} already has a disk {disk}"), hint));
            }
            let done = (format!("has the disk {disk}"), host_disks::in_guest(&there, &disk));
            (name, disk, Some(size), done)
        }
        DiskCommand::Grow { name, disk, size } => {
            let there = context.value(context.client.vm(&name).await?);
            let Some(now) = there.hardware.disks.get(&disk) else {
                if disk.as_str() == "root" {
                    let args = ResizeArgs {
                        name,
                        memory: None,
                        memory_max: None,
                        cpus: None,
                        disk: Some(size),
                        dry_run: false,
                    };
                    return resize(context, args).await;
                }
                let (SizeChange::To(size) | SizeChange::By(size)) = size;
                let hint = format!("waifuctl disk add {name} {disk} {}", word(size));
                return Err(Failure::ended(Exit::NotFound, format!("{name} has no disk {disk}"), hint));
            };
            let size_then = size.applied(*now);
            expect = expected(size, &there);
            let done = (format!("has a larger disk {disk}"), size_then.to_string());
            (name, disk, Some(size_then), done)
        }
        DiskCommand::Remove { name, disk, dry_run } => {
            dry = dry_run;
            let name = name.parse().map_err(|error: NameError| Failure::Usage(error.to_string()))?;
            removal(name, disk.ok_or_else(|| Failure::Usage("name the VM and its disk".to_owned()))?)
        }
    };
    if size.is_none() && !dry {
        let vm = context.value(context.client.vm(&name).await?);
        refuse_root(&vm, &disk)?;
        let question = match vm.hardware.disk_pools.get(&disk) {
            Some(pool) if pool.is_outside() => {
                format!("Remove disk {disk} of {name}? Its file or device is yours, and stays.")
            }
            _ => {
                format!("Remove disk {disk} of {name}? For a while, an administrator can attach it again.")
            }
        };
        confirm::agree(context, &question).await?;
    }
    let update = VmUpdate { disks: BTreeMap::from([(disk, size)]), disk_pools, ..VmUpdate::default() };
    let change = Change { update, expect, dry_run: dry };
    make(context, &name, &change, "changing the disks of", (&done.0, &done.1)).await
}

fn refuse_root(Vm { name, hardware, .. }: &Vm, disk: &DiskName) -> Result<(), Failure> {
    if disk.as_str() != "root" || hardware.disks.contains_key(disk) {
        return Ok(());
    }
    let hint =
        format!("waifuctl reinit {name} -t TEMPLATE replaces it, and waifuctl delete {name} deletes it with the VM");
    Err(Failure::ended(
        Exit::NotFound,
        format!("{name} has no data disk root, and cannot be without its root disk"),
        hint,
    ))
}

/// A size without the space, so that it can be used in a command.
fn word(size: ByteSize) -> String {
    size.to_string().replace(' ', "")
}

/// `cd insert`, or `cd eject` without a template.
pub(crate) async fn cd(context: &Context, name: VmName, cd: Option<TemplateSelector>) -> Result<(), Failure> {
    let done = match &cd {
        Some(template) => ("has a CD in its drive", template.to_string()),
        None => ("has an empty drive", String::new()),
    };
    let update = VmUpdate { cd: Some(cd), ..VmUpdate::default() };
    make(context, &name, &update.into(), "changing the CD of", (done.0, &done.1)).await
}

/// Applies the change, or previews it. `done` is the end of the sentence that reports success, and a detail.
async fn make(
    context: &Context,
    name: &VmName,
    change: &Change,
    doing: &str,
    done: (&str, &str),
) -> Result<(), Failure> {
    let Change { update, expect, dry_run } = change;
    if *dry_run {
        let preview = context.value(context.client.preview_update(name, update).await?);
        if preview.changes.is_empty() {
            context.hint(&format!("{name} already has these settings; nothing would change"));
        } else {
            context.hint(&format!("{name} would change:"));
        }
        return context.out.list(&change::lines(&preview.changes));
    }
    let vm = confirmed(context, name, update, *expect).await?;
    if let Some(at) = vm.expires_at.filter(|_| update.expires.is_some()) {
        context.hint(&format!("{name} is deleted at {at}"));
    }
    if !context.wait {
        context.hint(&format!("waifuctl show {name}"));
        return Ok(());
    }
    let clock = context.progress.phase(&format!("{doing} {name}"));
    let vm = wait::until(context, vm, Goal::Settled, |_| ()).await?;
    clock.done(&format!("{name} {}", done.0), done.1);
    wait::list_pending(context, &vm);
    Ok(())
}

pub(crate) async fn rename(context: &Context, args: &RenameArgs) -> Result<(), Failure> {
    let vm = context.value(wait::accepted(context.client.rename_vm(&args.old, &args.new.get()?)).await?);
    context.progress.done(&format!("{} is now {}", args.old, vm.name), &address::of(&vm));
    Ok(())
}

pub(crate) async fn reinit(context: &Context, args: &ReinitArgs) -> Result<(), Failure> {
    let (name, template) = (&args.name, args.template.as_ref());
    let preview = context.value(context.client.reinit_vm(name, template, true).await?);
    context.client.follow(&preview);
    let name = &preview.name.clone();
    let from = format!("{}@{}", preview.template.name, preview.template.version.short());
    if args.dry_run {
        context.hint(&format!("would recreate {name} from {from}; its root disk would be replaced"));
        return context.out.list(&[preview]);
    }
    let question = format!(
        "Recreate {name} on {} from {from}? Its root disk ({}) is replaced; a snapshot keeps it for seven days.",
        preview.node, preview.disk
    );
    confirm::agree(context, &question).await?;
    let versions = context.value(context.client.template(&preview.template.name).await?).versions;
    if versions.iter().any(|one| one.version == preview.template.version && one.format == ImageFormat::Iso) {
        // Its new disk is empty, so it needs the installer.
        let cd = template.cloned().unwrap_or_else(|| preview.template.name.clone().into());
        let update = VmUpdate { cd: Some(Some(cd)), ..VmUpdate::default() };
        wait::accepted(context.client.update_vm(name, &update, None, &IdempotencyKey::random())).await?;
    }
    let vm = context.value(wait::accepted(context.client.reinit_vm(name, template, false)).await?);
    if !context.wait {
        context.hint(&Goal::Settled.follow(name));
        return Ok(());
    }
    let clock = context.progress.phase(&format!("recreating {name}"));
    let vm = wait::until(context, vm, Goal::Settled, |_| ()).await?;
    clock.done(&format!("{name} is recreated"), &address::of(&vm));
    let snapshots = context.client.snapshots(name).await.map(|answer| answer.value).unwrap_or_default();
    if let Some(kept) = snapshots.last().filter(|snapshot| snapshot.expires_at.is_some()) {
        context.hint(&format!("to undo it within seven days:  waifuctl snapshot restore {name} {}", kept.name));
    }
    Ok(())
}
