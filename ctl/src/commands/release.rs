//! `release`: gives a VM back to plain libvirt.

use crate::{
    complete, confirm,
    context::Context,
    exit::Failure,
    wait::{self, Goal},
};
use waifud_api::{domain::Release, exit::Exit, vm::Vm};
use waifud_model::{name::VmName, vm::Desired};

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl release web-1 --dry-run
  waifuctl release web-1")]
pub(crate) struct Args {
    /// The VM
    #[arg(add = complete::vms())]
    name: VmName,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(context: &Context, Args { name, dry_run }: &Args) -> Result<(), Failure> {
    let Release { vm, domain, changes } = context.value(context.client.release_vm(name, true).await?);
    context.client.follow(&vm);
    let name = &vm.name.clone();
    let runs = vm.desired != Desired::Stopped;
    context.hint(&format!("{name} becomes the libvirt domain {domain} on {}", vm.node));
    changes.iter().for_each(|change| context.hint(&format!("  {change}")));
    if *dry_run {
        return context.out.list(&[vm]);
    }
    confirm::agree(context, &format!("Release {name}? It leaves this cluster, and its snapshots are deleted.")).await?;
    let vm = context.value(wait::accepted(context.client.release_vm(name, false)).await?).vm;
    if !context.wait {
        context.hint(&Goal::Gone.follow(name));
        return Ok(());
    }
    let clock = context.progress.phase(&format!("releasing {name}"));
    let show = |vm: &Vm| vm.status.doing.iter().for_each(|doing| clock.doing(&format!("releasing {name}: {doing}")));
    let node = wait::until(context, vm, Goal::Gone, show).await?.node;
    clock.done(&format!("{name} is the libvirt domain {domain}"), node.as_str());
    let all = context.value(context.client.domains(Some(&node)).await?);
    if runs && all.iter().any(|found| found.name == domain && !found.running) {
        let hint = format!("virsh start on {node} shows why");
        return Err(Failure::ended(Exit::Failed, format!("domain {domain} is defined, but does not run"), hint));
    }
    Ok(())
}
