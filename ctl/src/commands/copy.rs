//! `copy`: creates a VM with copies of another one's disks and settings.

use super::{reach, shared_args::NewName};
use crate::{
    complete,
    context::Context,
    exit::Failure,
    views::{address, vm::details},
    wait::{self, Goal},
};
use waifud_api::snapshot::{CopyQuery, FromVmQuery};
use waifud_model::name::NameError;

#[derive(Debug, clap::Args)]
#[command(
    override_usage = "waifuctl copy [OPTIONS] <VM[@SNAPSHOT]> <NEW>",
    after_help = "The new VM is on the same node.",
    before_help = "Examples:
  waifuctl copy web-1 web-2
  waifuctl copy web-1@before-upgrade web-old --no-start"
)]
pub(crate) struct Args {
    /// The VM, or one of its snapshots
    #[arg(value_name = "VM[@SNAPSHOT]", value_parser = original, add = complete::vms())]
    from: FromVmQuery,
    #[command(flatten)]
    new: NewName,
    /// Leave the new VM stopped
    #[arg(long)]
    no_start: bool,
    /// Let it get the connections of forwards and the rights of its labels at once
    #[arg(long)]
    active: bool,
    /// Only check whether it could be created
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn original(text: &str) -> Result<FromVmQuery, NameError> {
    let (vm, snapshot) = text.split_once('@').map_or((text, None), |(vm, snapshot)| (vm, Some(snapshot)));
    Ok(FromVmQuery { vm: vm.parse()?, snapshot: snapshot.map(str::parse).transpose()?, shared: false })
}

pub(crate) async fn run(context: &Context, Args { from, new, no_start, active, dry_run }: Args) -> Result<(), Failure> {
    let new = new.get()?;
    let original = context.value(context.client.vm(&from.vm).await?);
    if !original.labels.is_empty() {
        context.hint(&format!("{new} gets the labels of {}, so schedules by label cover it too", from.vm));
    }
    if original.network_config.is_some() {
        context.hint(&format!("{new} gets no network-config, because that of {} may name its addresses", from.vm));
    }
    let clock = context.progress.phase(&format!("copying {} to {new}", from.vm));
    let query = CopyQuery { to: new, snapshot: from.snapshot, stopped: no_start, active, dry_run };
    let mut vm = wait::job(context, context.client.copy_vm(&from.vm, &query)).await?;
    if vm.passive {
        context.hint(&format!(
            "{0} is passive, so its labels bring it no connections of a forward and no rights as a source until:  waifuctl set {0} --passive no",
            vm.name
        ));
    } else if !active {
        reach::warn_of_copy(context, &original, vm.name.as_str()).await;
    }
    if dry_run {
        context.hint(&format!("would copy {} to {} on {}", from.vm, vm.name, vm.node));
        return Ok(());
    }
    if context.wait {
        vm = wait::until(context, vm, Goal::Settled, |_| ()).await?;
    }
    clock.done(&format!("{} is a copy of {}", vm.name, from.vm), &format!("{} on {}", address::of(&vm), vm.node));
    if context.out.has_format() { context.out.one(&vm, |style| details(&vm, style)) } else { Ok(()) }
}
