//! `disk list`, `attach`, `detach` and `delete`: the disk files on the nodes, whether or not a VM uses them.

use super::selection::labelled;
use crate::{
    confirm,
    context::Context,
    exit::Failure,
    output::Select,
    wait::{self, Goal},
};
use std::collections::BTreeSet;
use waifud_api::{
    disk::{AttachQuery, HostDisk, HostDisks},
    exit::Exit,
    filter::names,
    vm::Vm,
};
use waifud_model::{
    labels::Label,
    name::{DiskName, NodeName, VmName},
};

pub(crate) async fn list(context: &Context, unclaimed: bool, labels: &[Label], select: &Select) -> Result<(), Failure> {
    context.out.check::<HostDisk>()?;
    let HostDisks { mut disks, silent } = context.value(context.client.disks().await?);
    disks.retain(|disk| !unclaimed || disk.standing != HostDisk::USED);
    if let Some(vms) = labelled(context, labels).await? {
        let ids: BTreeSet<_> = vms.iter().map(|vm| vm.id).collect();
        disks.retain(|disk| ids.contains(&disk.vm_id));
    }
    context.out.list(&select.keep(disks)?)?;
    for node in silent {
        context.hint(&format!("{node} does not answer, so its disks are missing here"));
    }
    Ok(())
}

/// Before a node is removed: names its unclaimed disks that would otherwise be kept for good.
pub(super) async fn warn_of_unclaimed(context: &Context, node: &NodeName) {
    // A removal must not depend on this list.
    let Ok(answer) = context.client.disks().await else { return };
    for disk in &answer.value.disks {
        if disk.node == *node && disk.standing == HostDisk::UNCLAIMED && disk.kept_seconds.is_none() {
            let why = disk.why.as_deref().unwrap_or_default();
            context.hint(&format!("{} stays on {node}, out of the cluster's reach: {why}", disk.file));
        }
    }
}

pub(crate) async fn attach(context: &Context, vm: VmName, disk: DiskName, file: &str) -> Result<(), Failure> {
    let all = context.value(context.client.disks().await?);
    let HostDisk { node, file, .. } = unused(&all, file, "waifuctl disk detach VM DISK")?;
    let to = AttachQuery { vm, disk };
    let mut vm = context.value(wait::accepted(context.client.attach_disk(node, file, &to)).await?);
    if context.wait {
        vm = wait::until(context, vm, Goal::Settled, |_| ()).await?;
    } else {
        context.hint(&Goal::Settled.follow(&to.vm));
    }
    context.progress.done(&format!("{} has the disk {}", to.vm, to.disk), &in_guest(&vm, &to.disk));
    wait::list_pending(context, &vm);
    Ok(())
}

/// How the guest finds a data disk.
pub(super) fn in_guest(vm: &Vm, disk: &DiskName) -> String {
    if vm.hardware.disk_bus.is_virtio() {
        format!("in the guest: /dev/disk/by-id/virtio-{disk}")
    } else {
        format!("in the guest: the disk with the serial number {disk}")
    }
}

pub(crate) async fn detach(context: &Context, name: &VmName, disk: &DiskName) -> Result<(), Failure> {
    let before = context.value(context.client.disks().await?).disks;
    let vm = context.value(wait::accepted(context.client.detach_disk(name, disk)).await?);
    if !context.wait {
        context.hint("when the guest has let go of it:  waifuctl disk list --unclaimed");
        return Ok(());
    }
    let clock = context.progress.phase(&format!("detaching {disk} from {name}"));
    let vm = wait::until(context, vm, Goal::Settled, |_| ()).await?;
    let was_used = |file: &str| before.iter().any(|old| old.file == file && old.standing == HostDisk::USED);
    let mut now = context.value(context.client.disks().await?).disks.into_iter().filter(|disk| disk.node == vm.node);
    let Some(kept) =
        now.find(|kept| kept.vm_id == vm.id && kept.standing == HostDisk::UNCLAIMED && was_used(&kept.file))
    else {
        clock.done(&format!("{disk} is kept when the guest lets go of it"), "waifuctl disk list --unclaimed");
        wait::list_pending(context, &vm);
        return Ok(());
    };
    clock.done(&format!("{disk} is detached from {name}"), "");
    context.hint(&format!("to attach it to a VM on {}:  waifuctl disk attach VM {disk} {}", vm.node, kept.file));
    context.out.word(&kept, &kept.file)
}

pub(crate) async fn delete(context: &Context, files: &[String]) -> Result<(), Failure> {
    let all = context.value(context.client.disks().await?);
    let if_used = "waifuctl disk remove, which removes a disk from its VM, or waifuctl delete, which deletes the VM";
    let mut selected = Vec::new();
    for file in files {
        let fits = |disk: &&HostDisk| names(file, &disk.file) || (file.contains(':') && names(file, &with_node(disk)));
        let matched: Vec<_> = all
            .disks
            .iter()
            .filter(|disk| file.contains('*') && disk.standing != HostDisk::USED)
            .filter(fits)
            .collect();
        selected.extend(if matched.is_empty() { vec![unused(&all, file, if_used)?] } else { matched });
    }
    // Snapshots can go only after their disks. Those of a deleted VM go with its last disk.
    let is_snapshots = |disk: &HostDisk| disk.file.contains(".snapshots-");
    let with_disks: BTreeSet<_> = selected.iter().filter(|disk| !is_snapshots(disk)).map(|disk| disk.vm_id).collect();
    selected
        .retain(|disk| !(is_snapshots(disk) && disk.standing == HostDisk::DELETED && with_disks.contains(&disk.vm_id)));
    selected.sort_by_key(|disk| is_snapshots(disk));
    let mut seen = BTreeSet::new();
    selected.retain(|disk| seen.insert(with_node(disk)));
    let named: Vec<_> = selected.iter().map(|disk| format!("{} on {} ({})", disk.file, disk.node, disk.size)).collect();
    for disk in &selected {
        disk.why.iter().for_each(|why| context.hint(&format!("{}: {why}", disk.file)));
    }
    confirm::agree(context, &format!("Delete {}? This cannot be undone.", named.join(", "))).await?;
    for HostDisk { node, file, pool, .. } in selected {
        context.client.delete_disk(node, file).await?;
        let done =
            if pool.is_outside() { "is forgotten; the file or device that it stood for stays" } else { "is deleted" };
        context.progress.done(&format!("{file} {done}"), node.as_str());
    }
    Ok(())
}

fn with_node(disk: &HostDisk) -> String {
    format!("{}:{}", disk.node, disk.file)
}

/// The only disk that is called `FILE` or `NODE:FILE`, and that no VM uses.
pub(super) fn unused<'a>(
    HostDisks { disks, silent }: &'a HostDisks,
    file: &str,
    if_used: &str,
) -> Result<&'a HostDisk, Failure> {
    let named = disks.iter().filter(|disk| std::path::Path::new(file).ends_with(&disk.file) || with_node(disk) == file);
    // What a VM has left on another node has the same name as the disk that it uses.
    let Some(disk) = named.clone().min_by_key(|disk| disk.standing == HostDisk::USED) else {
        let hint = match silent.as_slice() {
            [] => "waifuctl disk list --unclaimed".to_owned(),
            [node, ..] => format!("it may be on {node}, which does not answer"),
        };
        return Err(Failure::ended(Exit::NotFound, format!("no node that answers has a disk {file}"), hint));
    };
    if disk.standing == HostDisk::USED {
        return Err(Failure::ended(Exit::Conflict, format!("a VM uses {file}"), if_used));
    }
    let choices: BTreeSet<_> = named.filter(|disk| disk.standing != HostDisk::USED).map(with_node).collect();
    if choices.len() > 1 {
        let hint = format!("name one of them: {}", Vec::from_iter(choices).join(" or "));
        return Err(Failure::ended(Exit::Conflict, format!("several nodes have an unused disk {file}"), hint));
    }
    Ok(disk)
}
