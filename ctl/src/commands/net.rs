//! `net`: shows the cluster's network, and manages its firewall, its forwards and its peers: machines outside the cluster that reach the guests through
//! WireGuard.

use super::{firewall, forward};
use crate::{
    complete,
    context::Context,
    exit::{self, Failure},
    output::{self, Cell, Column, Row, Select, Style},
    peer::{PrivateKey, WgQuick, for_app},
    views::net::{routes, summary},
    wait,
};
use serde::Serialize;
use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};
use waifud_api::{
    client::IdempotencyKey,
    exit::Exit,
    net::{Net, NetPeer, NetPeerCreate},
    settings::SettingsUpdate,
};
use waifud_common::{files, text};
use waifud_model::{mesh::MeshKey, name::PeerName};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the nodes' subnets, gateways and WireGuard endpoints
    #[command(before_help = "Examples:
  waifuctl net list
  waifuctl net list --routes | ssh router sh")]
    List {
        /// Print the commands that add routes to the guests on a Linux router
        #[arg(long)]
        routes: bool,
    },
    /// Switch IPv6 on or off for all VMs, or show whether it is on
    #[command(before_help = "Examples:
  waifuctl net ipv6 on
  waifuctl net ipv6")]
    Ipv6 {
        /// With on, each VM gets a private address and reaches the IPv6 internet through its host. Nothing opens to the outside
        #[arg(value_name = "on|off", value_parser = ["on", "off"], hide_possible_values = true)]
        switch: Option<String>,
    },
    /// Manage forwards: ports and floating addresses at which the LAN reaches VMs
    #[command(subcommand)]
    Forward(forward::Command),
    #[command(flatten)]
    Firewall(firewall::Command),
    /// Manage WireGuard peers: laptops, phones and routers that may reach the guests
    #[command(subcommand)]
    Peer(Peer),
}

/// The commands of `net peer`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Peer {
    /// Add a peer and print its WireGuard configuration; it is not shown again
    #[command(before_help = "Examples:
  waifuctl net peer add laptop --output-file waifu.conf && sudo wg-quick up ./waifu.conf
  waifuctl net peer add phone --qr > /dev/null
  waifuctl net peer add router --key \"$(ssh router wg pubkey < wg.key)\"")]
    Add(Add),
    /// Print a peer's configuration with the present nodes, or update the file that it uses
    #[command(before_help = "Examples:
  waifuctl net peer config laptop --update waifu.conf
  waifuctl net peer config router")]
    Config(PeerConfig),
    /// List the peers
    #[command(before_help = "Examples:
  waifuctl net peer list
  waifuctl net peer list laptop -o wide")]
    List(Select),
    /// Delete peers, so that they can no longer reach the guests
    #[command(before_help = "Examples:
  waifuctl net peer delete laptop
  waifuctl net peer delete laptop --dry-run")]
    Delete {
        /// Peers
        #[arg(required = true, add = complete::peers())]
        names: Vec<PeerName>,
        /// Only show the peers
        #[arg(long)]
        dry_run: bool,
    },
}

/// The arguments of `net peer add`.
#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// Name for the peer
    name: PeerName,
    /// Public key of the peer, if it has one; the configuration then has no private key, which you fill in yourself
    #[arg(long, value_name = "PUBLIC_KEY", conflicts_with = "qr")]
    key: Option<MeshKey>,
    /// New file for the configuration, readable only by you [default: stdout]
    #[arg(long, value_name = "FILE")]
    output_file: Option<PathBuf>,
    /// Show a QR code for a phone on stderr [default: if that is a terminal]
    #[arg(long, overrides_with = "no_qr")]
    qr: bool,
    /// Do not show a QR code
    #[arg(long)]
    no_qr: bool,
}

/// The arguments of `net peer config`.
#[derive(Debug, clap::Args)]
pub(crate) struct PeerConfig {
    /// Peer
    #[arg(add = complete::peers())]
    name: PeerName,
    /// Earlier configuration to update; its private key and other settings stay [default: print a new one, which has no
    /// private key]
    #[arg(long, value_name = "FILE")]
    update: Option<PathBuf>,
}

/// A peer and its configuration, for structured output.
#[derive(Debug, Serialize)]
struct Configured<'a> {
    #[serde(flatten)]
    peer: &'a NetPeer,
    config: &'a str,
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::List { routes } => list(context, routes).await,
        Command::Ipv6 { switch } => ipv6(context, switch.map(|word| word == "on")).await,
        Command::Forward(command) => forward::run(context, command).await,
        Command::Firewall(command) => firewall::run(context, command).await,
        Command::Peer(Peer::Add(args)) => add(context, args).await,
        Command::Peer(Peer::Config(args)) => config(context, args).await,
        Command::Peer(Peer::List(select)) => {
            let peers = context.value(context.client.net_peers().await?);
            if peers.is_empty() && context.terminal.out {
                context.hint("There are no peers yet. To add one: waifuctl net peer add NAME");
            }
            context.out.list(&select.keep(peers)?)
        }
        Command::Peer(Peer::Delete { names, dry_run }) => delete(context, &names, dry_run).await,
    }
}

/// The prefix of the VMs' IPv6 addresses, for structured output.
#[derive(Debug, Serialize)]
struct Ipv6 {
    on: bool,
    prefix: Option<ipnet::Ipv6Net>,
}

impl Row for Ipv6 {
    const COLUMNS: &'static [Column] = &[Column::text("IPV6"), Column::text("PREFIX")];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        vec![self.name().into(), Cell::or_dash(self.prefix)]
    }

    fn name(&self) -> String {
        if self.on { "on" } else { "off" }.to_owned()
    }
}

async fn ipv6(context: &Context, switch: Option<bool>) -> Result<(), Failure> {
    context.out.check::<Ipv6>()?;
    if switch.is_some() {
        let update = SettingsUpdate { ipv6: switch, ..SettingsUpdate::default() };
        context.value(wait::accepted(context.client.set_cluster(&update)).await?);
    }
    let prefix = context.value(context.client.net().await?).ipv6;
    match (switch, prefix) {
        (Some(true), Some(prefix)) => {
            context.hint(&format!("guests take their addresses in {prefix}; to see one: waifuctl ip -6 VM"))
        }
        (Some(false), _) => {
            context.hint("rules and forwards for IPv6 are kept, and apply again when it is switched on")
        }
        _ => {}
    }
    let state = Ipv6 { on: prefix.is_some(), prefix };
    context.out.word(&state, &state.name())
}

async fn list(context: &Context, want_routes: bool) -> Result<(), Failure> {
    let net = context.value(context.client.net().await?);
    if !want_routes {
        if context.terminal.out {
            context.hint(&summary(&net));
        }
        return context.out.parts(&net, &net.nodes);
    }
    let (text, near) = routes(&net);
    for node in near {
        let (name, address) = (&node.node, node.address);
        context.hint(&format!("warning: no route to {name}: its address {address} is a loopback address"));
    }
    let far = net.nodes.iter().filter(|node| !node.address.is_loopback());
    let listed = far.flat_map(|node| {
        node.networks().map(|to| serde_json::json!({ "to": to, "via": node.address, "node": node.node }))
    });
    context.out.whole(&listed.collect::<Vec<_>>(), |_| text)
}

async fn add(context: &Context, args: Add) -> Result<(), Failure> {
    let net = context.value(context.client.net().await?);
    warn(context, &net)?;
    let private = match args.key {
        Some(_) => None,
        None => {
            let fault = |error| Failure::Io { what: "a key", source: io::Error::other(error) };
            Some(PrivateKey::random().map_err(fault)?)
        }
    };
    let Some(key) = args.key.or_else(|| private.as_ref().map(PrivateKey::public)) else {
        return Err(Failure::Usage("there is no key".to_owned()));
    };
    // Creates the file first: a peer whose private key could not be written would be useless.
    let file = args.output_file.as_deref().map(new_file).transpose()?;
    let idempotency = IdempotencyKey::random();
    let request = NetPeerCreate { name: args.name, key };
    let peer = match wait::accepted(context.client.add_net_peer(&request, &idempotency)).await {
        Ok(answer) => context.value(answer),
        Err(failure) => {
            if let Some(path) = &args.output_file {
                // The file is still empty, and the original failure matters more.
                let _ = std::fs::remove_file(path);
            }
            return Err(failure);
        }
    };
    let config = WgQuick { private: private.as_ref(), ip: peer.ip, net: &net }.text();
    let written = match (file, &args.output_file) {
        (Some(mut file), Some(path)) => {
            let fault = |source| Failure::File { path: path.display().to_string(), source };
            file.write_all(config.as_bytes()).and_then(|()| file.sync_all()).map_err(fault)
        }
        _ => context.out.whole(&Configured { peer: &peer, config: &config }, |_| config.clone()),
    };
    if let Err(failure) = written {
        let hint = format!("waifuctl net peer delete {}, then add it again: its configuration is lost", peer.name);
        return Err(Failure::Ended {
            exit: Exit::Failed,
            message: format!("{} was added, but: {failure}", peer.name),
            hint: Some(hint),
        });
    }
    let place = args.output_file.map(|path| format!(", configuration in {}", path.display())).unwrap_or_default();
    context.progress.done(&format!("{} is added", peer.name), &format!("{}{place}", peer.ip));
    let shown = args.qr || (context.terminal.err && !context.quiet && !args.no_qr && private.is_some());
    if shown {
        match output::qr::code(&for_app(&config), context.terminal.colour_err) {
            Some(code) => output::stderr(&code),
            None => context.hint("the configuration is too long for a QR code; use the file"),
        }
    }
    Ok(())
}

async fn config(context: &Context, args: PeerConfig) -> Result<(), Failure> {
    let peers = context.value(context.client.net_peers().await?);
    let peer = peers.iter().find(|peer| peer.name == args.name).ok_or_else(|| unknown(&args.name))?;
    let net = context.value(context.client.net().await?);
    warn(context, &net)?;
    let new = WgQuick { private: None, ip: peer.ip, net: &net };
    let Some(path) = args.update else {
        let config = new.text();
        return context.out.whole(&Configured { peer, config: &config }, |_| config.clone());
    };
    let failed = |source| Failure::File { path: path.display().to_string(), source };
    let earlier = fs::read(&path).map_err(failed)?;
    let earlier = text::decode(&earlier).map_err(|error| failed(io::Error::new(io::ErrorKind::InvalidData, error)))?;
    let earlier = text::unix_lines(&earlier);
    // Another peer's file, or one without a key, would no longer work afterwards.
    if PrivateKey::in_config(&earlier).is_none_or(|key| key.public() != peer.key) {
        let message = format!("{} does not contain the private key of {}", path.display(), peer.name);
        return Err(Failure::ended(Exit::Failed, message, format!("waifuctl net peer config {}", peer.name)));
    }
    files::replace(&path, new.update(&earlier).as_bytes()).map_err(failed)?;
    context.progress.done(&format!("{} is updated", path.display()), "");
    context.hint("to use it, restart its interface: wg-quick down FILE; wg-quick up FILE");
    Ok(())
}

fn unknown(name: &PeerName) -> Failure {
    Failure::ended(Exit::NotFound, format!("there is no peer {name}"), "waifuctl net peer list")
}

/// Warns about nodes that cannot be reached through WireGuard; fails if that is all of them.
fn warn(context: &Context, net: &Net) -> Result<(), Failure> {
    let (with, without): (Vec<_>, Vec<_>) = net.nodes.iter().partition(|node| node.mesh.is_some());
    if with.is_empty() {
        return Err(Failure::ended(Exit::Failed, "no node has a WireGuard endpoint yet", "waifuctl net list"));
    }
    for node in without {
        let node = &node.node;
        context.hint(&format!("warning: {node} has no WireGuard endpoint yet, so peers cannot reach its VMs"));
    }
    Ok(())
}

fn new_file(path: &Path) -> Result<std::fs::File, Failure> {
    let opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    opened.map_err(|source| Failure::File { path: path.display().to_string(), source })
}

async fn delete(context: &Context, names: &[PeerName], dry_run: bool) -> Result<(), Failure> {
    if dry_run {
        let mut peers = context.value(context.client.net_peers().await?);
        peers.retain(|peer| names.contains(&peer.name));
        let missing = names.iter().find(|name| peers.iter().all(|peer| peer.name != **name));
        context.hint("would delete these peers");
        context.out.list(&peers)?;
        return match missing {
            Some(name) => Err(unknown(name)),
            None => Ok(()),
        };
    }
    let mut ends = Vec::new();
    for name in names {
        ends.push(match wait::accepted(context.client.delete_net_peer(name)).await {
            Ok(answer) => {
                context.value(answer);
                context.progress.done(&format!("{name} is deleted"), "");
                Exit::Done
            }
            Err(failure) => exit::report(&failure, context.terminal),
        });
    }
    wait::ended(&ends)
}
