//! The command line of `waifud`: `init`, `join`, `run`, `status`, recovery, and commands for packages and service managers.
//!
//! In: arguments, the environment. Out: an exit status, results on stdout, everything else on stderr. Other modules do the work. This one
//! is in the library, so that the daemon's `async` code is not compiled again for each of the two programs.

mod args;
mod documents;
mod input;
#[cfg(test)]
mod manual_tests;
mod move_guests;
mod output;
mod recover;
mod restore;
mod status;

use crate::{
    config::{Advertise, Config, LoadError},
    daemon::{self, Hosting},
    facts,
    host::{memory, shares, threads},
};
use args::Invocation;
use clap::ArgMatches;
use std::{
    error::Error,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::ExitCode,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use waifud_gossip::join::JoiningNode;
use waifud_model::{command::NewNode, name::NodeName, node::Capacity};
use waifud_web::Panel;

/// The command was refused or failed.
const FAILED: u8 = 1;
/// The command line or the configuration is wrong, or this machine is no member. A retry would not help. The systemd unit in `package/`
/// relies on this number.
const USAGE: u8 = 2;

/// Without `hosting`, this machine can only be a witness.
pub fn main(hosting: Option<Hosting>, panel: Panel) -> ExitCode {
    let matches = args::command().get_matches();
    // Needs no configuration, and must work on machines without one.
    if let Some(written) = documents::write(&matches) {
        return written.map_or_else(|error| fail(FAILED, &error), |()| ExitCode::SUCCESS);
    }
    if matches.subcommand_name() == Some("mount-share") {
        output::result(&shares::serve().map_or_else(|error| error.0, |()| waifud_common::nfs::DONE.to_owned()));
        return ExitCode::SUCCESS;
    }
    let invocation = match Invocation::read(&matches) {
        Ok(invocation) => invocation,
        Err(error) => return fail(USAGE, &error),
    };
    memory::limit_heaps();
    let runtime = match threads::workers() {
        Ok(runtime) => runtime,
        Err(error) => return fail(FAILED, &error),
    };
    let result = runtime.block_on(dispatch(&invocation, hosting, panel));
    // Threads that hang in libvirt must not keep the process from ending.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(code(error.as_ref()), error.as_ref()),
    }
}

fn code(error: &(dyn Error + 'static)) -> u8 {
    let lasting = error.downcast_ref().is_some_and(daemon::RunError::is_lasting);
    if lasting { USAGE } else { FAILED }
}

fn fail(code: u8, error: &dyn Error) -> ExitCode {
    output::error(error);
    ExitCode::from(code)
}

async fn dispatch(invocation: &Invocation<'_>, hosting: Option<Hosting>, panel: Panel) -> Result<(), Box<dyn Error>> {
    let Invocation { name, matches, config } = invocation;
    if matches!(*name, "init" | "join" | "run" | "recover" | "rejoin" | "restore") {
        daemon::check_mounted(&config.node.data_dir)?;
    }
    let becomes_host = *name == "init" || (*name == "join" && !matches.get_flag("witness"));
    if becomes_host && hosting.is_none() {
        return Err(
            "this waifud is only for witnesses: waifud join --witness. To run VMs here: apt install waifud".into()
        );
    }
    match *name {
        "init" => init(config).await,
        "join" => join(config, matches).await,
        "run" => run(config, hosting, panel).await,
        "status" => status::status(config).await,
        "recover" => recover::recover(config, matches).await,
        "rejoin" => recover::rejoin(config, matches).await,
        "restore" => restore::restore(config, matches).await,
        "end-lease" => end_lease(config, matches, hosting).await,
        "move-guests" => move_guests::run(config).await,
        "stop-guests" => stop_guests(config, hosting).await,
        other => Err(format!("there is no command {other:?}").into()),
    }
}

async fn init(config: &Config) -> Result<(), Box<dyn Error>> {
    let (name, advertise) = (name(config)?, advertise(config).await?);
    let capacity = facts::detect(config)?.capacity;
    let made =
        daemon::init(config, |id, key| NewNode { id, name, advertise, fingerprint: key.fingerprint(), capacity })
            .await?;
    output::result(&format!("cluster {} of one node, {}", made.cluster, made.node.name));
    output::hint(&format!(
        "peers reach it at {}; start it with `waifud run` (or `systemctl enable --now waifud`),\n\
         then add other machines: `waifuctl cluster token create` here, `waifud join` there",
        made.node.advertise
    ));
    Ok(())
}

async fn join(config: &Config, matches: &ArgMatches) -> Result<(), Box<dyn Error>> {
    let token = token(matches)?;
    let mut node = joining_node(config).await?;
    if matches.get_flag("witness") {
        node.capacity = Capacity::of_witness(node.capacity.arch);
        if config.node.data_dir.join("volumes").exists() {
            output::hint(
                "warning: this machine was a host. A witness neither stops its old guests nor lists their disks",
            );
        }
    }
    let joined = daemon::join(config, &token, node).await?;
    output::result(&format!("node {} of cluster {}, {} members", joined.node, joined.cluster, joined.members));
    output::hint("start it with `waifud run` (or `systemctl enable --now waifud`)");
    Ok(())
}

/// This machine's description for the member that admits it.
async fn joining_node(config: &Config) -> Result<JoiningNode, Box<dyn Error>> {
    Ok(JoiningNode {
        name: name(config)?,
        // For 0.0.0.0 the member uses the address from which this machine connects.
        advertise: match &config.node.advertise {
            Some(advertise) => look_up(advertise).await?,
            None => SocketAddr::from((Ipv4Addr::UNSPECIFIED, config.node.listen.port())),
        },
        capacity: facts::detect(config)?.capacity,
    })
}

async fn end_lease(config: &Config, matches: &ArgMatches, hosting: Option<Hosting>) -> Result<(), Box<dyn Error>> {
    let Hosting { end_lease, .. } = hosting.ok_or("a witness has no guests; run this on the VM's node")?;
    let vm = matches.get_one::<String>("vm").ok_or("name a VM")?;
    let warning = format!(
        "warning: if the node of its replica is on and has a quorum, it starts {vm} or has done so. Then {vm} runs twice \
         at the same addresses, until the nodes reach each other"
    );
    let agree = || {
        output::hint(&warning);
        recover::agree(matches, vm)
    };
    end_lease(config, vm, &agree).await?;
    output::result(&format!("{vm} has no lease now, and is on the network"));
    Ok(())
}

async fn stop_guests(config: &Config, hosting: Option<Hosting>) -> Result<(), Box<dyn Error>> {
    let Some(Hosting { stop_guests, .. }) = hosting else { return Ok(()) };
    output::log_to_stderr();
    let stopped = stop_guests(config).await?;
    output::result(&format!(
        "{} guests shut down, {} switched off",
        stopped.shut_down.len(),
        stopped.switched_off.len()
    ));
    Ok(())
}

async fn run(config: &Config, hosting: Option<Hosting>, panel: Panel) -> Result<(), Box<dyn Error>> {
    output::log_to_stderr();
    let stop = CancellationToken::new();
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let stopper = stop.clone();
    tokio::spawn(async move {
        let mut asked = async || {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        };
        asked().await;
        tracing::info!("stopping; guests keep running");
        stopper.cancel();
        // A second signal means that the user does not want to wait. Nothing gets lost that a crash would not lose: nothing at all.
        asked().await;
        tracing::warn!("second stop signal: exiting immediately");
        std::process::exit(i32::from(FAILED));
    });
    daemon::run(config.clone(), hosting, panel, stop).await?;
    Ok(())
}

/// The token: the argument, a file, or standard input (`-`).
fn token(matches: &ArgMatches) -> Result<String, Box<dyn Error>> {
    if let Some(file) = matches.get_one::<std::path::PathBuf>("token-file") {
        return Ok(input::read_text(file)?);
    }
    match matches.get_one::<String>("token").map(String::as_str) {
        Some("-") => Ok(input::read_text(Path::new("-"))?),
        Some(token) => Ok(token.to_owned()),
        None => Err("no token: give it as an argument, with --token-file FILE, or `-` for standard input; \
                     create one with `waifuctl cluster token create` on a member"
            .into()),
    }
}

/// The configured name, or the first label of the host name.
fn name(config: &Config) -> Result<NodeName, Box<dyn Error>> {
    if let Some(name) = &config.node.name {
        return Ok(name.clone());
    }
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname")?;
    let label = host.trim().split('.').next().unwrap_or_default().to_lowercase();
    NodeName::new(label).map_err(|error| format!("the host's name is not valid: {error}; give one with --name").into())
}

/// The configured address, or that of the default route's interface.
async fn advertise(config: &Config) -> Result<SocketAddr, Box<dyn Error>> {
    if let Some(advertise) = &config.node.advertise {
        return look_up(advertise).await;
    }
    let listen = config.node.listen;
    if !listen.ip().is_unspecified() {
        return Ok(listen);
    }
    let ip = daemon::own_address().ok_or(
        "this machine has no default route, so its address cannot be determined; give it with --advertise ADDR:PORT",
    )?;
    Ok(SocketAddr::new(ip, listen.port()))
}

async fn look_up(advertise: &Advertise) -> Result<SocketAddr, Box<dyn Error>> {
    advertise.address().await.map_err(|error| format!("no address for --advertise {advertise}: {error}").into())
}

impl From<LoadError> for args::ArgsError {
    fn from(error: LoadError) -> Self {
        Self::Config(error)
    }
}
