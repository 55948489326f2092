//! `import libvirt`: lists the libvirt domains of a node, and takes them over as VMs.

use crate::{
    complete, confirm,
    context::Context,
    exit::{self, Failure},
    wait::{self, Goal},
};
use waifud_api::{
    domain::{Domain, ImportQuery},
    exit::Exit,
    vm::Vm,
};
use waifud_common::nearest::nearest;
use waifud_model::name::{NodeName, VmName};

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl import libvirt
  waifuctl import libvirt --node n2 debian11 --dry-run
  waifuctl import libvirt 'Win 11' --as office")]
pub(super) struct Args {
    /// Names or UUIDs of domains, as virsh list --all shows them [default: only list the domains]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Node of the domains [default: the node that is asked]
    #[arg(short = 'N', long, add = complete::nodes())]
    node: Option<NodeName>,
    /// Name for the VM [default: the domain's, in lower case]
    #[arg(long = "as", value_name = "NEW", requires = "names")]
    new: Option<VmName>,
    /// Only show what would change, and what cannot be kept
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    if args.new.is_some() && args.names.len() > 1 {
        return Err(Failure::Usage("--as names one VM, so give one domain".to_owned()));
    }
    let all = context.value(context.client.domains(args.node.as_ref()).await?);
    if args.names.is_empty() {
        context.out.list(&all)?;
        context.hint(&all.first().map_or_else(
            || "libvirt has no other domains on that node".to_owned(),
            |Domain { node, .. }| {
                format!("to see what would change:  waifuctl import libvirt --node {node} NAME --dry-run")
            },
        ));
        return Ok(());
    }
    // All refusals come before the question, and before any guest is shut down.
    let mut ends = Vec::new();
    let mut planned: Vec<&Domain> = Vec::new();
    let mut plans = Vec::new();
    for name in &args.names {
        match preview(context, &all, name, args).await {
            Ok((domain, _)) if planned.contains(&domain) => {}
            Ok((domain, vm)) => {
                plans.extend(plan(domain, &vm));
                planned.push(domain);
            }
            Err(failure) if args.names.len() == 1 => return Err(failure),
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    plans.iter().for_each(|line| context.hint(line));
    if args.dry_run || planned.is_empty() {
        context.out.list(&planned.iter().copied().cloned().collect::<Vec<_>>())?;
        ends.extend(planned.iter().map(|_| Exit::Done));
        return wait::ended(&ends);
    }
    let names: Vec<_> = planned.iter().map(|domain| domain.name.as_str()).collect();
    confirm::agree(context, &format!("Import {}? waifuctl release gives a VM back.", names.join(", "))).await?;
    for domain in planned {
        match import(context, domain, args).await {
            Ok(()) => ends.push(Exit::Done),
            Err(failure) if args.names.len() == 1 => return Err(failure),
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    wait::ended(&ends)
}

async fn preview<'a>(
    context: &Context,
    all: &'a [Domain],
    name: &str,
    args: &Args,
) -> Result<(&'a Domain, Vm), Failure> {
    let Some(domain) = all.iter().find(|domain| domain.name == name || domain.uuid.eq_ignore_ascii_case(name)) else {
        let similar = nearest(name, all.iter().map(|domain| domain.name.as_str()));
        let guess = similar.map(|name| format!("; did you mean {name:?}?")).unwrap_or_default();
        let message = format!("that node has no libvirt domain {name:?} that is not a VM already{guess}");
        return Err(Failure::ended(Exit::NotFound, message, "waifuctl import libvirt --node NODE"));
    };
    let query = ImportQuery { name: args.new.clone(), dry_run: true };
    Ok((domain, context.value(context.client.import_domain(domain, &query).await?)))
}

fn plan(domain: &Domain, vm: &Vm) -> Vec<String> {
    let Domain { name, node, cpus, memory, .. } = domain;
    let mut text = vec![format!("domain {name} on {node} becomes VM {} (CPUs: {cpus}, memory: {memory})", vm.name)];
    let mut kept: Vec<_> = domain.disks.iter().map(|path| format!("the disk {path}, where it is")).collect();
    let cards = vm.hardware.bridges.iter().enumerate();
    kept.extend(cards.filter_map(|(at, bridge)| Some(format!("the card {} on {bridge}", vm.hardware.macs.of(at)?))));
    kept.push(format!("its firmware, {}", vm.hardware.firmware));
    let parts = [(vm.hardware.secure_boot, "Secure Boot"), (vm.hardware.tpm, "its TPM, with its state")];
    kept.extend(parts.into_iter().filter(|(has, _)| *has).map(|(_, part)| part.to_owned()));
    for (title, lines) in [("keeps", &kept), ("changes", &domain.changes), ("loses", &domain.losses)] {
        for (at, line) in lines.iter().enumerate() {
            text.push(format!("  {:9}{line}", if at == 0 { title } else { "" }));
        }
    }
    text
}

async fn import(context: &Context, domain: &Domain, args: &Args) -> Result<(), Failure> {
    let query = ImportQuery { name: args.new.clone(), dry_run: false };
    let vm = context.value(wait::accepted(context.client.import_domain(domain, &query)).await?);
    if !context.wait {
        context.hint(&Goal::Settled.follow(&vm.name));
        return Ok(());
    }
    let clock = context.progress.phase(&format!("importing {}", domain.name));
    let show = |vm: &Vm| vm.status.held.iter().for_each(|why| clock.doing(why));
    let vm = wait::until(context, vm, Goal::Settled, show).await?;
    clock.done(&format!("{} is imported, and is {}", vm.name, vm.status.state), vm.node.as_str());
    context.hint(&format!(
        "snapshots and backups need its disks in a pool:  waifuctl disk move {} --pool default",
        vm.name
    ));
    Ok(())
}
