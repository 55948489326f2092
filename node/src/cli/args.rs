//! The command line's arguments: the commands, and a flag for every setting, generated from the table that the file's parser uses.

use super::documents::UNITS;
use crate::config::{Config, DEFAULT_FILE, Given, KEYS, LoadError, Place, load};
use clap::{Arg, ArgAction, ArgMatches, Command, parser::ValueSource, value_parser};
use std::path::PathBuf;

#[derive(Debug)]
pub(super) struct Invocation<'a> {
    pub(super) name: &'a str,
    /// Its own arguments.
    pub(super) matches: &'a ArgMatches,
    /// The configuration, combined from file, environment variables and flags.
    pub(super) config: Config,
}

/// The arguments could be parsed, but cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum ArgsError {
    /// No command was given; clap prevents this.
    #[error("no command was given; see waifud --help")]
    NoCommand,
    #[error(transparent)]
    Config(LoadError),
}

pub(super) fn command() -> Command {
    Command::new("waifud")
        .version(env!("CARGO_PKG_VERSION"))
        .about("Manages virtual machines on a handful of hosts, without a controller")
        .long_about(
            "Every machine of the cluster runs this daemon. Create a cluster with `waifud init`, add machines with \
             `waifud join`, and start the daemon with `waifud run`. Do everything else with `waifuctl` on any of them.",
        )
        .subcommand_required(true)
        .arg_required_else_help(true)
        .arg(
            Arg::new("config")
                .long("config")
                .global(true)
                .value_name("FILE")
                .value_parser(value_parser!(PathBuf))
                .env("WAIFUD_CONFIG")
                .help(format!("configuration file [default: {DEFAULT_FILE}, if it exists]")),
        )
        .args(KEYS.iter().map(|key| {
            Arg::new(key.flag())
                .long(key.flag())
                .global(true)
                .value_name(key.form)
                .help(key.help)
                .help_heading(format!("Settings of [{}]", key.section))
        }))
        .subcommand(
            Command::new("init")
                .about("Create a cluster; run this on its first machine")
                .after_help("Example:\n  waifud init --name n1 --advertise 192.0.2.11:7443"),
        )
        .subcommand(
            Command::new("join")
                .about("Add this machine to an existing cluster")
                .args(token())
                .arg(Arg::new("witness").long("witness").action(ArgAction::SetTrue).help(
                    "only vote, and run no VMs: two hosts and a witness keep their quorum when any one of them is off",
                ))
                .after_help("Example:\n  waifud join --name n2 --token-file token"),
        )
        .subcommand(Command::new("run").about("Run the daemon until it is stopped; guests keep running"))
        .subcommand(Command::new("status").about("Show the status of this node and its cluster"))
        .subcommand(
            Command::new("stop-guests").about("Shut down this node's guests before the host shuts down").long_about(
                "Shuts down this node's guests, and switches off those that have not shut down after [hypervisor] \
                 shutdown_grace. Meant for the host's shutdown, after the daemon has stopped. The desired state stays \
                 the same, so the daemon starts the guests again at the next boot. To stop a VM permanently, use \
                 waifuctl stop.",
            ),
        )
        .subcommand(
            Command::new("move-guests").about("Move this node's VMs away before the host shuts down").long_about(
                "Moves this node's VMs to other nodes, for at most [node] evacuate_at_shutdown. Without that setting, \
                 it moves only those with automatic failover. Meant for the host's shutdown, while the daemon still runs. The VMs return when the \
                 daemon starts again. To empty a node at another time, use waifuctl node evacuate.",
            ),
        )
        .subcommand(
            Command::new("end-lease")
                .about("Give a guest its network back whose lease has run out")
                .long_about(
                    "A VM that fails over to its replica by itself is cut off the network while its node reaches neither \
                     the replica's node nor a quorum, or while waifud is dead. This command lifts that, on the VM's node \
                     and also without the daemon. If the other nodes are only cut off, the VM may run twice.",
                )
                .arg(Arg::new("vm").value_name("VM").required(true).help("its name or id"))
                .arg(yes())
                .after_help("Example:\n  waifud end-lease db-1"),
        )
        .subcommand(
            Command::new("recover")
                .about("Recover from the loss of a majority: make this node the only voter")
                .long_about(
                    "For a cluster that has permanently lost most of its voters, so that nothing can be changed any \
                     more. This node takes over with its copy of the cluster's state; VMs keep running. The command \
                     asks the remaining nodes for their latest changes, and shows which node should take over. \
                     waifud must not run here meanwhile.",
                )
                .arg(yes())
                .arg(Arg::new("dry-run").long("dry-run").action(ArgAction::SetTrue).help("only show the nodes' state"))
                .after_help("Example:\n  systemctl stop waifud\n  waifud recover\n  systemctl start waifud"),
        )
        .subcommand(
            Command::new("rejoin")
                .about("Replace this node's copy of the cluster's state with that of the others")
                .long_about(
                    "For a node that is excluded because another one took over or was restored from a backup, or whose \
                     copy is damaged or missing. The command asks the other nodes and names the history that this node \
                     will follow; if there is none, it changes nothing. The old copy is kept; VMs keep running. waifud \
                     must not run here meanwhile. A token is needed only if a new machine has replaced a node that this \
                     one knows.",
                )
                .args(token())
                .arg(yes())
                .after_help("Example:\n  systemctl stop waifud\n  waifud rejoin\n  systemctl start waifud"),
        )
        .subcommand(
            Command::new("restore")
                .about("Restore a cluster from a backup: a file of `waifuctl cluster backup`, or a backup target")
                .long_about(
                    "For a cluster that has lost all nodes, or whose state must be reset to an earlier day. A machine \
                     that is a node of the cluster remains that node. Any other machine replaces the node that has its \
                     name, or the one given with --name. VMs keep running, and disks that the backup does not contain \
                     are kept. waifud must not run here meanwhile.",
                )
                .arg(
                    Arg::new("file")
                        .value_name("FILE")
                        .required(true)
                        .value_parser(value_parser!(PathBuf))
                        .help("the backup, the recovery sheet of a backup target, or the location of one"),
                )
                .arg(
                    Arg::new("backup")
                        .long("backup")
                        .value_name("ID")
                        .help("the backup in the target; by default, the newest one"),
                )
                .arg(
                    Arg::new("password-file")
                        .long("password-file")
                        .value_name("FILE")
                        .value_parser(value_parser!(PathBuf))
                        .help("read the password from a file, or standard input (-); by default, ask for it"),
                )
                .arg(Arg::new("drill").long("drill").action(ArgAction::SetTrue).help(
                    "test a backup on a spare machine: the cluster only reads backup targets and sends no notifications, and its guests reach only each other",
                ))
                .arg(yes())
                .after_help(
                    "Example:\n  systemctl stop waifud\n  waifud restore cluster.age      # or: waifud restore recovery-sheet.txt\n  systemctl start waifud",
                ),
        )
        .subcommand(Command::new("mount-share").about("Serve one request of the daemon in waifud-mount@.service").hide(true))
        .subcommand(
            Command::new("unit")
                .about("Print a systemd unit for this program, if it was not installed from a package")
                .arg(
                    Arg::new("unit")
                        .value_name("NAME")
                        .required(true)
                        .value_parser(UNITS.map(|(name, _)| name))
                        .help("a node needs the three services; zfs.conf is a drop-in for nodes with a ZFS pool"),
                )
                .after_help(
                    "Example:\n  waifud unit waifud.service > /etc/systemd/system/waifud.service\n  \
                     waifud unit waifud-guests.service > /etc/systemd/system/waifud-guests.service\n  \
                     waifud unit waifud-moves.service > /etc/systemd/system/waifud-moves.service\n  \
                     systemctl daemon-reload",
                ),
        )
        .subcommand(
            Command::new("completions").about("Print a completion script for a shell").arg(
                Arg::new("shell").required(true).value_parser(value_parser!(clap_complete::Shell)).help("the shell"),
            ),
        )
        .subcommand(
            Command::new("manpage").about("Write manual pages into a directory").arg(
                Arg::new("dir")
                    .required(true)
                    .value_parser(value_parser!(PathBuf))
                    .help("the directory; it is made if it is not there"),
            ),
        )
}

fn token() -> [Arg; 2] {
    [
        Arg::new("token")
            .value_name("TOKEN")
            .help("from `waifuctl cluster token create` on a member; - reads it from standard input"),
        Arg::new("token-file")
            .long("token-file")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .conflicts_with("token")
            .help("read the token from a file, so that it does not appear in process lists"),
    ]
}

fn yes() -> Arg {
    Arg::new("yes").short('y').long("yes").action(ArgAction::SetTrue).help("do not ask for confirmation")
}

impl<'a> Invocation<'a> {
    /// Reads the arguments, the environment and the configuration file.
    pub(super) fn read(matches: &'a ArgMatches) -> Result<Self, ArgsError> {
        let (name, matches) = matches.subcommand().ok_or(ArgsError::NoCommand)?;
        let variables = Given::from_variables(|name| std::env::var(name).ok());
        let file = matches.get_one::<PathBuf>("config").map(PathBuf::as_path);
        let config = load(file, variables, flags(matches))?;
        Ok(Self { name, matches, config })
    }
}

fn flags(matches: &ArgMatches) -> Vec<Given> {
    let given = |key: &'static crate::config::Key| {
        let flag = key.flag();
        let typed = matches.value_source(&flag) == Some(ValueSource::CommandLine);
        let text = matches.get_one::<String>(&flag).filter(|_| typed)?.clone();
        Some(Given { key, place: Place::Flag(flag), text })
    };
    KEYS.iter().filter_map(given).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_definition_is_valid() {
        command().debug_assert();
    }

    #[test]
    fn every_command_accepts_settings_as_flags() {
        let matches = command().get_matches_from(["waifud", "run", "--data-dir", "/tmp/x", "--api-socket", "/tmp/s"]);
        let (_, matches) = matches.subcommand().unwrap();
        let given: Vec<_> = flags(matches).into_iter().map(|g| (g.key.path(), g.text)).collect();
        assert_eq!(given, [("[node] data_dir".into(), "/tmp/x".into()), ("[api] socket".into(), "/tmp/s".to_owned())]);
    }
}
