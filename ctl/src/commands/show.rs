//! `show` and `ip`: print the details or the address of one VM.

use crate::{
    complete,
    context::Context,
    exit::Failure,
    output::Format,
    views::{address::Address, firewall::with_access, vm::details},
    wait,
    watch::{self, Snapshot},
};
use waifud_api::exit::Exit;
use waifud_api::vm::Vm;
use waifud_model::name::VmName;

/// The arguments of `show`.
#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl show web-1
  waifuctl show web-1 --watch
  waifuctl show web-1 -o json
  waifuctl show web-1 --columns ip,mac")]
pub(crate) struct Args {
    /// VM
    #[arg(add = complete::vms())]
    name: VmName,
    /// Keep running and show changes: in place on a terminal, otherwise one line for each
    #[arg(short, long)]
    watch: bool,
}

/// The arguments of `ip`.
#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl ip web-1
  ssh debian@$(waifuctl ip --wait web-1)")]
pub(crate) struct IpArgs {
    /// VM
    #[arg(add = complete::vms())]
    name: VmName,
    /// Wait until the VM runs and its guest is reachable: it has a DHCP lease, answers ARP, or has requested its metadata
    #[arg(long)]
    wait: bool,
    /// Print its first address on a bridge instead
    #[arg(long, conflicts_with = "wait")]
    lan: bool,
    /// Print its IPv6 address instead
    #[arg(short = '6', long)]
    ipv6: bool,
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    context.out.check::<Vm>()?;
    let vm = context.value(context.client.vm(&args.name).await?);
    if !args.watch {
        // Rules name only VMs with labels.
        let is_page = matches!(context.out.format, None | Some(Format::Table)) && context.out.columns.is_empty();
        let access =
            if is_page && !vm.labels.is_empty() { context.client.vm_access(&vm.name).await.ok() } else { None };
        context.out.one(&vm, |style| match &access {
            Some(access) => with_access(details(&vm, style), &access.value, style),
            None => details(&vm, style),
        })?;
        if !context.out.has_format() {
            super::user_disks::show(context, &vm).await;
        }
        if !context.out.has_format() || context.out.is_table_on_terminal() {
            super::reach::explain(context, &vm).await;
        }
        return Ok(());
    }
    let id = vm.id;
    let fetch = async || match context.client.vm(&args.name).await {
        Ok(answer) if answer.value.id == id => {
            context.show_warnings(&answer.freshness);
            let note = context.staleness(&answer.freshness);
            Ok(Snapshot { vms: vec![answer.value], note, last: false })
        }
        // Another VM may already have the name.
        Ok(_) => Ok(gone(&args.name)),
        Err(error) if wait::is_missing(&error) => Ok(gone(&args.name)),
        Err(error) => Err(error.into()),
    };
    watch::vms(context, fetch, |out, vms| match vms {
        [vm, ..] => out.one_text(vm, |style| details(vm, style)),
        [] => Ok(String::new()),
    })
    .await
}

fn gone(name: &VmName) -> Snapshot {
    Snapshot { vms: Vec::new(), note: Some(format!("{name} is deleted")), last: true }
}

pub(crate) async fn ip(context: &Context, args: &IpArgs) -> Result<(), Failure> {
    context.out.check::<Address<'_>>()?;
    let mut vm = context.value(context.client.vm(&args.name).await?);
    if !args.lan {
        crate::shell::needs_cluster_card(&vm)?;
    }
    if args.wait {
        vm = wait::until_reachable(context, vm).await?;
    }
    let lan = &vm.status.lan_addresses;
    let own = if args.ipv6 && !args.lan { ipv6(context, &vm).await?.into() } else { vm.ip.into() };
    let Some(&ip) = (if args.lan { lan.iter().find(|ip| ip.is_ipv6() || !args.ipv6) } else { Some(&own) }) else {
        let message = format!("{} has not been seen with an address on a bridge", vm.name);
        let hint = match vm.hardware.bridges.is_empty() {
            true => format!("it has no card there; to add one: waifuctl set {} --bridge BRIDGE", vm.name),
            false => "it appears within seconds of the guest's first packets there".to_owned(),
        };
        return Err(Failure::ended(Exit::NotFound, message, hint));
    };
    if context.terminal.out && !args.lan && !lan.is_empty() {
        context
            .hint(&format!("on its bridges:  {}", lan.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")));
    }
    context.out.word(&Address { name: &vm.name, ip }, &ip.to_string())
}

/// The address that the VM has, or will get.
async fn ipv6(context: &Context, vm: &Vm) -> Result<std::net::Ipv6Addr, Failure> {
    if let Some(taken) = vm.status.ipv6 {
        return Ok(taken);
    }
    let Some(prefix) = context.value(context.client.net().await?).ipv6 else {
        return Err(Failure::ended(Exit::NotFound, "IPv6 is switched off", "waifuctl net ipv6 on"));
    };
    context.hint(&format!("the guest of {} has not taken this address yet", vm.name));
    Ok(waifud_model::ipv6::Prefix::from(prefix).address(vm.ip))
}
