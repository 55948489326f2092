//! `delete`: deletes VMs and their disks.

use super::{selection::Selection, user_disks};
use crate::{
    confirm,
    context::Context,
    exit::{self, Failure},
    wait::{self, Goal},
};
use futures::{StreamExt as _, stream};
use std::time::Duration;
use waifud_api::{exit::Exit, vm::Vm};

/// More VMs than this are listed one a line.
const IN_LINE: usize = 4;
/// The lines before it say what happens to the other disks.
const IN_POOLS: &str = "all disks in pools";
const ASKED_AT_ONCE: usize = 8;
const SNAPSHOTS_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl delete web-1
  waifuctl delete --yes web-1 web-2
  waifuctl delete 'test-*' -l app=shop
  waifuctl delete --yes --if-exists web-1
  waifuctl delete --dry-run web-1
  waifuctl delete --now web-1")]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    /// Do not ask; the same as --yes
    #[arg(short, long)]
    force: bool,
    /// Only show what would be deleted, and what would be refused and why
    #[arg(long)]
    dry_run: bool,
    /// Delete the disks immediately; undelete is then impossible
    #[arg(long)]
    now: bool,
    /// Also delete the files that an imported VM came with; implies --now for such a VM
    #[arg(long)]
    disks: bool,
}

impl Args {
    fn erases_files_of(&self, vm: &Vm) -> bool {
        self.disks && vm.hardware.has_user_disks()
    }
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    let selected = args.selection.find(context).await?;
    let mut ends = selected.ends;
    // Reports unknown names and protected VMs before asking for confirmation or deleting anything.
    let mut vms = Vec::new();
    let mut is_final = args.now;
    for name in &selected.names {
        // Only the answer to a write, even to its dry run, is sure about a VM that is missing.
        let found = match context.client.vm(name).await {
            Ok(answer) if args.dry_run => Ok(answer),
            Err(error) if !wait::is_missing(&error) => Err(error),
            _ => context.client.preview_delete(name).await,
        };
        match found.map_err(Failure::from) {
            Ok(answer) => {
                is_final |= answer.value.status.deletion_is_final == Some(true);
                context.client.follow(&answer.value);
                vms.push(context.value(answer));
            }
            Err(failure) if args.selection.allows(context, name, &failure) => ends.push(Exit::Done),
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    list_snapshots(context, &vms).await;
    super::reach::list_going(context, &vms).await;
    if args.now && !vms.is_empty() {
        context.hint("removed disks, and the copies that moves have left, are erased too");
    }
    for vm in &vms {
        user_disks::before_delete(context, vm, args.disks).await;
    }
    if args.dry_run {
        return dry(context, args, vms, ends).await;
    }
    if !vms.is_empty() && !args.force {
        let undone = if is_final || vms.iter().any(|vm| args.erases_files_of(vm)) {
            "This cannot be undone."
        } else if context
            .client
            .session()
            .await
            .is_ok_and(|session| !session.value.scope.is_empty() && !session.value.backups)
        {
            "Only an administrator can bring them back, for a while."
        } else {
            "waifuctl undelete can bring them back for a while."
        };
        confirm::agree(context, &question(&vms, undone)).await?;
    }
    // Sends all requests before waiting for the first, so that the VMs are deleted at the same time.
    let mut asked = Vec::new();
    for vm in vms {
        let answer = if args.erases_files_of(&vm) {
            wait::accepted(context.client.delete_vm_with_disks(&vm.name)).await
        } else if args.now {
            wait::accepted(context.client.delete_vm_now(&vm.name)).await
        } else {
            wait::accepted(context.client.delete_vm(&vm.name)).await
        };
        match answer {
            Ok(answer) => asked.push(context.value(answer)),
            Err(failure) if args.selection.allows(context, &vm.name, &failure) => ends.push(Exit::Done),
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    for vm in asked {
        ends.push(match gone(context, vm).await {
            Ok(()) => Exit::Done,
            Err(failure) => exit::report(&failure, context.terminal),
        });
    }
    wait::ended(&ends)
}

/// Names the snapshots that go with the VMs. A node that cannot list them in time does not hold up the deletion.
async fn list_snapshots(context: &Context, vms: &[Vm]) {
    let list = stream::iter(vms.iter().filter(|vm| vm.status.silent.is_none())).for_each_concurrent(
        ASKED_AT_ONCE,
        async |vm| {
            let snapshots = context.client.snapshots(&vm.name).await.map(|answer| answer.value).unwrap_or_default();
            let names: Vec<_> = snapshots
                .iter()
                .filter(|snapshot| snapshot.kind != "temporary")
                .map(|snapshot| snapshot.name.as_str())
                .collect();
            if !names.is_empty() {
                context.hint(&format!("these snapshots go with {}: {}", vm.name, names.join(", ")));
            }
        },
    );
    if tokio::time::timeout(SNAPSHOTS_WITHIN, list).await.is_err() {
        context.hint("not all nodes have listed their snapshots; those go with their VMs too");
    }
}

/// Asks the cluster about each VM, and shows those that would be deleted.
async fn dry(context: &Context, args: &Args, vms: Vec<Vm>, mut ends: Vec<Exit>) -> Result<(), Failure> {
    let mut selected = Vec::new();
    for vm in vms {
        match context.client.preview_delete(&vm.name).await {
            Ok(answer) => {
                let vm = context.value(answer);
                context.hint(&format!("would delete {} with {}", summary(&vm), disks(&vm)));
                if args.now || args.erases_files_of(&vm) || vm.status.deletion_is_final == Some(true) {
                    context.hint("that could not be undone");
                }
                selected.push(vm);
                ends.push(Exit::Done);
            }
            Err(error) => {
                context.hint(&format!("deleting {} would be refused:", summary(&vm)));
                ends.push(exit::report(&error.into(), context.terminal));
            }
        }
    }
    context.out.list(&selected)?;
    wait::ended(&ends)
}

/// `its disk`, or `its disks root, data and logs`.
fn disks(vm: &Vm) -> String {
    if vm.hardware.has_user_disks() {
        return IN_POOLS.to_owned();
    }
    let more: Vec<_> = vm.hardware.disks.keys().map(ToString::to_string).collect();
    if more.is_empty() { "its disk".to_owned() } else { format!("its root disk and {}", more.join(", ")) }
}

fn summary(vm: &Vm) -> String {
    format!("{} on {} ({})", vm.name, vm.node, vm.hardware.disks.values().fold(vm.disk, |sum, size| sum + *size))
}

fn question(vms: &[Vm], undone: &str) -> String {
    let named: Vec<_> = vms.iter().map(summary).collect();
    let disks = match vms {
        _ if vms.iter().any(|vm| vm.hardware.has_user_disks()) => IN_POOLS,
        [vm] => &disks(vm),
        _ => "their disks",
    };

    if vms.len() > IN_LINE {
        return format!("{}\nDelete these {} VMs with {disks}? {undone}", named.join("\n"), vms.len());
    }
    format!("Delete {} with {disks}? {undone}", named.join(", "))
}

async fn gone(context: &Context, vm: Vm) -> Result<(), Failure> {
    if !context.wait {
        context.hint(&Goal::Gone.follow(&vm.name));
        return Ok(());
    }
    let clock = context.progress.phase(&format!("deleting {}", vm.name));
    let vm = wait::until(context, vm, Goal::Gone, |_| ()).await?;
    clock.done(&format!("{} is deleted", vm.name), "");
    Ok(())
}
