//! `undelete`: brings back VMs whose disks are still kept.

use crate::{
    context::Context,
    exit::{self, Failure},
    views::address,
    wait::{self, Goal},
};
use waifud_api::exit::Exit;
use waifud_model::name::VmName;

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl list --deleted
  waifuctl undelete web-1
  waifuctl undelete ec2b1f0e-5a3c-4d21-9e77-0c4f6a8b2d19 --as web-old")]
pub(crate) struct Args {
    /// Names that the VMs had when they were deleted, or their ids; a name means the VM deleted last
    #[arg(required = true)]
    names: Vec<VmName>,
    /// Give the VM another name
    #[arg(long = "as", value_name = "NEW")]
    to: Option<VmName>,
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    if args.to.is_some() && args.names.len() > 1 {
        return Err(Failure::Usage("--as needs exactly one VM".to_owned()));
    }
    let mut ends = Vec::new();
    for name in &args.names {
        match back(context, name, args.to.as_ref()).await {
            Ok(()) => ends.push(Exit::Done),
            Err(failure) if args.names.len() == 1 => return Err(failure),
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    wait::ended(&ends)
}

async fn back(context: &Context, name: &VmName, to: Option<&VmName>) -> Result<(), Failure> {
    let vm = context.value(match to {
        Some(to) => wait::accepted(context.client.undelete_vm_as(name, to)).await?,
        None => wait::accepted(context.client.undelete_vm(name)).await?,
    });
    let name = &vm.name.clone();
    if let Some(to) = to.filter(|to| *to != name) {
        context.hint(&format!("this node's version ignores --as: waifuctl rename {name} {to}"));
    }
    if !context.wait {
        context.hint(&Goal::Settled.follow(name));
        return Ok(());
    }
    let clock = context.progress.phase(&format!("restoring {name}"));
    let vm = wait::until(context, vm, Goal::Settled, |_| ()).await?;
    clock.done(&format!("{name} is back, with its disks"), &format!("{} on {}", address::of(&vm), vm.node));
    Ok(())
}
