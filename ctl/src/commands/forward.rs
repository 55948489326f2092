//! `net forward`: opens ports of the hosts, or floating addresses, for VMs.

use crate::{
    complete, confirm,
    context::Context,
    exit::{self, Failure},
    output::Select,
    views::forward::{arguments, places, target},
    wait,
};
use ipnet::IpNet;
use std::{net::IpAddr, str::FromStr};
use waifud_api::{
    client::IdempotencyKey,
    exit::Exit,
    forward::{Forward, ForwardCreate, ForwardCreateQuery},
};
use waifud_model::{
    firewall::selector,
    forward::{Ports, network},
    labels::Labels,
    name::VmName,
};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Open ports on every host, or on a floating address, that lead to VMs
    #[command(before_help = "Examples:
  waifuctl net forward add web-1 8080:80
  waifuctl net forward add app=dns 53 53/udp --at 192.168.1.53
  waifuctl net forward add db-1 5432 --from 192.168.1.0/24
  waifuctl net forward add web-1 443 --from ::/0
  waifuctl net forward add web-1 443 --at ::50 --from ::/0
  waifuctl net forward add nas --at 192.168.1.50
  waifuctl net forward add --cluster --at 192.168.1.10")]
    Add(Add),
    /// List the forwards, where they are open, and which VMs are ready
    #[command(before_help = "Examples:
  waifuctl net forward list
  waifuctl net forward list web-1 -o wide")]
    List(Select),
    /// Delete forwards, and end their connections
    #[command(
        before_help = "Examples:
  waifuctl net forward delete web-1 8080
  waifuctl net forward delete app=dns --at 192.168.1.53
  waifuctl net forward delete --cluster",
        after_help = "Without ports, it deletes all forwards of the VM or the labels; with --at, only those at that address."
    )]
    Delete(Which),
}

/// The arguments that `add` and `delete` share.
#[derive(Debug, clap::Args)]
pub(crate) struct Which {
    /// A VM, or labels such as app=web,env=prod; VMs with these labels share the connections
    #[arg(value_name = "VM|LABELS", required_unless_present = "cluster", add = complete::vms())]
    target: Option<Target>,
    /// Other commands take labels after `-l`, so it may stand before them here too.
    #[arg(short = 'l', long = "label", hide = true)]
    _by_labels: bool,
    /// 443; 8080:80 for another port in the guest; 53/udp; 5000-5010
    ports: Vec<Ports>,
    /// Floating address: a free one of the LAN, which a host then holds. Without ports, all of it is the VM's. ::50 follows the LAN's IPv6 prefix
    #[arg(long, value_name = "ADDRESS")]
    at: Option<IpAddr>,
    /// The cluster's own floating address, for the panel and the API
    #[arg(long, conflicts_with_all = ["target", "ports"])]
    cluster: bool,
    /// Only show the forwards
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    #[command(flatten)]
    which: Which,
    /// Network or address that may connect; may be given several times [default: all, but not at global addresses]. A port that the firewall closes needs it, and so does IPv6
    #[arg(long, value_name = "NETWORK", value_delimiter = ',', value_parser = network)]
    from: Vec<IpNet>,
    /// Take the place of a forward with the same address and ports
    #[arg(long)]
    replace: bool,
}

#[derive(Debug, Clone)]
enum Target {
    Vm(VmName),
    Labels(Labels),
}

impl FromStr for Target {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if !text.contains('=') {
            let order = if text.parse::<Ports>().is_ok() { "; the VM comes before the ports" } else { "" };
            return text.parse().map(Self::Vm).map_err(|error| format!("{error}{order}"));
        }
        selector(text).map(Self::Labels)
    }
}

pub(super) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Add(args) => add(context, args).await,
        Command::List(select) => {
            let forwards = context.value(context.client.forwards(None).await?);
            if forwards.is_empty() && context.terminal.out {
                context.hint("There are no forwards yet. To open a port: waifuctl net forward add VM 8080:80");
            }
            let forwards = select.keep(forwards)?;
            context.out.list(&forwards)?;
            forwards.iter().flat_map(|forward| &forward.warnings).for_each(|warning| context.hint(warning));
            Ok(())
        }
        Command::Delete(which) => delete(context, which).await,
    }
}

/// Asks before a forward takes the place of one that admits fewer networks.
async fn agree_to_widen(context: &Context, requests: &[ForwardCreate]) -> Result<(), Failure> {
    for old in context.value(context.client.forwards(None).await?) {
        if requests.iter().any(|new| new.opening() == old.opening && crate::views::forward::is_wider(new, &old.from)) {
            let from = Vec::from_iter(old.from.iter().map(ToString::to_string)).join(", ");
            confirm::agree(context, &format!("The forward {} admits only {from}. Admit more?", old.opening)).await?;
        }
    }
    Ok(())
}

async fn add(context: &Context, Add { which, from, replace }: Add) -> Result<(), Failure> {
    context.out.check::<Forward>()?;
    let Which { target: to, ports, at, cluster, dry_run, .. } = which;
    Ports::check_distinct(&ports).map_err(Failure::Usage)?;
    let mut request = ForwardCreate { at, cluster, from: from.into_iter().collect(), ..ForwardCreate::default() };
    match to {
        Some(Target::Vm(name)) => request.vm = Some(name),
        Some(Target::Labels(labels)) => request.labels = Some(labels),
        None => {}
    }
    let all_ports = if ports.is_empty() { vec![None] } else { ports.into_iter().map(Some).collect() };
    let requests: Vec<_> = all_ports.into_iter().map(|ports| ForwardCreate { ports, ..request.clone() }).collect();
    if replace && !dry_run {
        agree_to_widen(context, &requests).await?;
    }
    let send = async |request, dry_run| {
        let key = IdempotencyKey::random();
        let added = context.client.add_forward(request, ForwardCreateQuery { replace, dry_run }, &key);
        wait::accepted(added).await.map(|answer| context.value(answer))
    };
    // A mistake in one of several should open none.
    for request in requests.iter().filter(|_| requests.len() > 1 && !dry_run) {
        send(request, true).await?;
    }
    let (mut added, mut ends) = (Vec::new(), Vec::new());
    for request in &requests {
        match send(request, dry_run).await {
            Ok(forward) => {
                report(context, &forward, dry_run);
                added.push(forward);
                ends.push(Exit::Done);
            }
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    if context.out.has_format() {
        context.out.list(&added)?;
    }
    wait::ended(&ends)
}

fn report(context: &Context, forward: &Forward, dry_run: bool) {
    let names: Vec<_> = forward.vms.iter().filter(|_| forward.labels.is_some()).map(|vm| vm.name.as_str()).collect();
    let port =
        forward.ports.filter(|ports| ports.inner != ports.outer).map(|ports| format!("port {} of ", ports.inner));
    let to = format!("to {}{}", port.unwrap_or_default(), target(forward));
    if dry_run {
        let names = if names.is_empty() { String::new() } else { format!(": {}", names.join(" ")) };
        context.hint(&format!("{} would lead {to}{names}", forward.opening));
    } else {
        context.progress.done(&format!("{} leads {to}", forward.opening), &names.join(" "));
    }
    places(forward).for_each(|place| context.hint(&format!("  {place}")));
    forward.warnings.iter().for_each(|warning| context.hint(&format!("warning: {warning}")));
}

async fn delete(context: &Context, which: Which) -> Result<(), Failure> {
    let Which { target: to, ports, at, dry_run, .. } = which;
    let vm = if let Some(Target::Vm(name)) = &to { Some(name) } else { None };
    let mut found = match context.client.forwards(vm).await {
        Ok(answer) => context.value(answer),
        Err(error) if wait::is_missing(&error) && vm.is_some_and(|vm| vm.as_str().parse::<Ports>().is_ok()) => {
            return Err(Failure::Usage("the VM comes before the ports: waifuctl net forward delete VM PORTS".into()));
        }
        Err(error) => return Err(error.into()),
    };
    let floats = at.is_none() && found.iter().any(|forward| forward.vm.is_some() && forward.at.is_some());
    let by_labels = found.iter().find(|forward| vm.is_some() && forward.labels.is_some() && !floats);
    let hint = by_labels.map_or_else(
        || "waifuctl net forward list; a floating address needs --at".to_owned(),
        |shared| {
            format!("a forward to labels is deleted by those: waifuctl net forward delete {} PORTS", target(shared))
        },
    );
    let shared = found.iter().filter(|forward| vm.is_some() && forward.labels.is_some());
    let shared = Vec::from_iter(shared.map(|forward| format!("{} (to {})", forward.opening, target(forward))));
    found.retain(|forward| match &to {
        Some(Target::Vm(_)) => forward.vm.is_some(),
        Some(Target::Labels(labels)) => forward.labels.as_ref() == Some(labels),
        None => forward.cluster,
    });
    let present: Vec<_> = found.iter().map(arguments).collect();
    let is_named = |forward: &Forward, ports: &Ports| {
        let by_outer = |its: Ports| Ports { inner: its.outer, ..its } == *ports;
        forward.ports.is_some_and(|its| its == *ports || by_outer(its)) && forward.at == at
    };
    if ports.is_empty() {
        found.retain(|forward| at.is_none() || forward.at == at);
    } else {
        found.retain(|forward| ports.iter().any(|ports| is_named(forward, ports)));
    }
    let missing = ports.iter().find(|ports| !found.iter().any(|forward| is_named(forward, ports)));
    if found.is_empty() || missing.is_some() {
        let at = at.map(|at| format!("--at {at}"));
        let opening = Vec::from_iter(missing.map(Ports::to_string).into_iter().chain(at)).join(" ");
        let present = if present.is_empty() { "none".to_owned() } else { present.join("; ") };
        let message = format!("{}; this target has {present}", format!("there is no forward {opening}").trim_end());
        return Err(Failure::ended(Exit::NotFound, message, hint));
    }
    if dry_run {
        context.hint("would delete these forwards");
        return context.out.list(&found);
    }
    // Scripts name only the VM to close all its ports, but a person may have forgotten the port.
    if ports.is_empty() && found.len() > 1 && context.terminal.can_ask() {
        let all = Vec::from_iter(found.iter().map(|forward| forward.opening.as_str())).join(", ");
        confirm::agree(context, &format!("Delete the forwards {all}?")).await?;
    }
    let mut ends = Vec::new();
    for forward in &found {
        ends.push(match wait::accepted(context.client.delete_forward(forward.id)).await {
            Ok(answer) => {
                context.value(answer);
                context.progress.done(&format!("{} no longer leads to {}", forward.opening, target(forward)), "");
                Exit::Done
            }
            Err(failure) => exit::report(&failure, context.terminal),
        });
    }
    if !shared.is_empty() {
        context.hint(&format!("forwards to its labels stay: {}", shared.join(", ")));
    }
    wait::ended(&ends)
}
