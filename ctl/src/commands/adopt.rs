//! `adopt`: records what nodes have of VMs that an older state lacks.

use crate::{
    context::Context,
    exit::{self, Failure},
    wait,
};
use waifud_api::{disk::Unrecorded, exit::Exit};
use waifud_model::{name::VmName, vm::Desired};

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl adopt --dry-run
  waifuctl adopt
  waifuctl adopt db")]
pub(crate) struct Args {
    /// Names or ids of VMs [default: all]
    names: Vec<VmName>,
    /// Only show what would be recorded
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(context: &Context, Args { names, dry_run }: &Args) -> Result<(), Failure> {
    let mut all = context.value(context.client.unrecorded().await?);
    let is = |vm: &Unrecorded, name: &VmName| vm.name == *name || *name == vm.id.into();
    if let Some(name) = names.iter().find(|name| !all.iter().any(|vm| is(vm, name))) {
        let message = format!("no node reports more of a VM {name} than the state records");
        return Err(Failure::ended(Exit::NotFound, message, "waifuctl adopt --dry-run"));
    }
    all.retain(|vm| names.is_empty() || names.iter().any(|name| is(vm, name)));
    if all.is_empty() {
        context
            .hint("no node reports more than the state records; one that is off or has not rejoined reports nothing");
    }
    let mut ends = Vec::new();
    for Unrecorded { id, name, node, ip, has } in all {
        if *dry_run {
            crate::output::stdout(&format!("{name} on {node}: {has}\n"))?;
            continue;
        }
        match wait::accepted(context.client.adopt_vm(&id.into())).await {
            Ok(answer) => {
                let vm = context.value(answer);
                let renamed = if vm.name == name { String::new() } else { format!(" as {}", vm.name) };
                context
                    .progress
                    .done(&format!("{name} is adopted{renamed}"), &format!("{} on {node}, which had {has}", vm.ip));
                if vm.ip != ip {
                    let verb = if vm.desired == Desired::Stopped { "start" } else { "reboot" };
                    context.hint(&format!(
                        "another VM has its address {ip}; it gets the new one with: waifuctl {verb} {}",
                        vm.name
                    ));
                }
            }
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    wait::ended(&ends)
}
