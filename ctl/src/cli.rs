//! The list of commands. Each command's own options are defined with the command, in `commands`.

use crate::{
    commands::{
        self, adopt, apply, backup, change, cluster, compose, config, console, context, copy, create, delete, device,
        doctor, edit, events, exec, export, failover, file, history, import, inventory, list, login, logs, migrate,
        net, node, notify, panel, pool, power, release, replicate, run, safety, shell, show, snapshot, ssh, task,
        template, token, top, undelete, vnc, wait,
    },
    complete, grammar,
    options::Global,
};
use clap::{CommandFactory as _, Parser, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use std::path::PathBuf;

/// Virtual machines on a cluster of equal nodes
#[derive(Debug, Parser)]
#[command(
    name = "waifuctl",
    version,
    disable_help_subcommand = true,
    arg_required_else_help = true,
    max_term_width = 110,
    before_help = "Examples:
  waifuctl create -t debian-12 -n web-1 -c 2 -m 4G --ssh-key ~/.ssh/id_ed25519.pub
  waifuctl list
  waifuctl ip web-1
  waifuctl delete web-1",
    after_help = "More: waifuctl help output, filters, contexts, waiting, ssh, cloud-init, exit-codes, environment"
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

impl Cli {
    /// All commands, with all their spellings.
    pub(crate) fn tree() -> clap::Command {
        grammar::spelled(Self::command())
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List VMs
    List(list::Args),
    /// Create a VM and wait until it is ready
    #[command(alias = "launch")]
    Create(Box<create::Args>),
    /// Run a command in a new VM, and delete the VM
    Run(Box<run::Args>),
    /// Run a Compose file as an app: a VM that updates and rolls back its containers
    Compose(Box<compose::Args>),
    /// Show the details of a VM
    Show(show::Args),
    /// Print the IP address of a VM
    Ip(show::IpArgs),
    /// Edit a VM's cloud-init data: user-data, network-config, SSH keys
    Edit(edit::Args),
    /// Delete VMs and their disks
    Delete(delete::Args),
    /// Bring back deleted VMs, as long as their disks are kept
    Undelete(undelete::Args),
    /// Record newer disks and VMs after an older state was put back
    Adopt(adopt::Args),
    /// Take, restore and schedule snapshots of VMs
    #[command(subcommand)]
    Snapshot(snapshot::Command),
    /// Back up VMs and the cluster's state, check the backups, and restore them
    #[command(subcommand)]
    Backup(backup::Command),
    /// Get a message when a node or a VM is down, a disk fills or a backup fails
    #[command(subcommand)]
    Notify(notify::Command),
    /// Create a VM with copies of another one's disks
    Copy(copy::Args),
    /// Move VMs to other nodes, with their disks; running ones keep running
    Migrate(migrate::Args),
    /// Show what each VM would lose with its node; set rules for replicas, failover and backups
    Safety(safety::Args),
    /// Keep a fresh copy of VMs' disks on another node
    Replicate(replicate::Args),
    /// Start VMs from their replicas or from a shared pool, when their node is lost or as a drill
    Failover(failover::Args),
    /// Bring existing virtual machines into the cluster
    Import(Box<import::Args>),
    /// Give a VM back to plain libvirt on its node
    Release(release::Args),
    /// Show what running guests use: CPU, memory, disks, network
    Top(top::Args),
    /// Make VMs and all settings match files
    Apply(apply::Args),
    /// Print VMs and settings as files for apply
    Export(export::Args),
    /// Print the VMs as an inventory for Ansible
    Inventory(inventory::Args),
    /// Start VMs
    #[command(before_help = "Examples:
  waifuctl start web-1
  waifuctl start -l app=shop")]
    Start(power::Args),
    /// Stop VMs; disks and addresses are kept
    #[command(before_help = "Examples:
  waifuctl stop web-1 web-2
  waifuctl stop 'web-*'
  waifuctl stop win-1 --grace 10m
  waifuctl stop web-1 --force")]
    Stop(power::OffArgs),
    /// Reboot VMs and apply pending changes
    #[command(
        alias = "restart",
        before_help = "Examples:
  waifuctl reboot web-1
  waifuctl reboot web-1 --force"
    )]
    Reboot(power::OffArgs),
    /// Pause VMs; their memory is kept
    #[command(before_help = "Examples:
  waifuctl pause web-1")]
    Pause(power::Args),
    /// Resume paused VMs
    #[command(before_help = "Examples:
  waifuctl resume web-1")]
    Resume(power::Args),
    /// Change a VM's memory, CPUs or root disk, live if the guest supports it
    Resize(change::ResizeArgs),
    /// Change a VM's settings: start, failover, firmware, TPM, CPU model, network cards, devices, limits
    Set(Box<change::SetArgs>),
    /// Change a VM's labels
    Label(change::LabelArgs),
    /// Protect VMs from being deleted or recreated
    #[command(before_help = "Examples:
  waifuctl protect db-1
  waifuctl protect -l env=prod")]
    Protect(change::ProtectArgs),
    /// Remove the protection of VMs
    #[command(before_help = "Examples:
  waifuctl unprotect db-1")]
    Unprotect(change::ProtectArgs),
    /// Manage a VM's additional disks, and the disk files on nodes
    #[command(subcommand)]
    Disk(change::DiskCommand),
    /// Insert or eject a VM's CD image
    #[command(subcommand)]
    Cd(change::CdCommand),
    /// Rename a VM
    Rename(change::RenameArgs),
    /// Recreate a VM: reset its root disk to its template
    Reinit(change::ReinitArgs),
    /// Log in to a VM with SSH, or run a command in it
    Ssh(ssh::Args),
    /// Get into a VM: with SSH, or over its serial console if SSH does not work
    Shell(shell::Args),
    /// Run a command in a VM through its guest agent, even without a network
    Exec(exec::Args),
    /// Copy files to and from a VM through its guest agent
    #[command(subcommand)]
    File(file::Command),
    /// Open a VM's serial console
    Console(console::Args),
    /// Open a VM's screen in a VNC viewer, for example for an installer
    Vnc(vnc::Args),
    /// Print a VM's serial console output
    Logs(logs::Args),
    /// Wait until a VM reaches a state
    Wait(wait::Args),
    /// Manage templates, the images that VMs are created from
    #[command(subcommand)]
    Template(template::Command),
    /// Show and cancel long jobs, such as downloads and moves of disks
    #[command(subcommand)]
    Task(task::Command),
    /// Manage the nodes of the cluster
    #[command(subcommand)]
    Node(node::Command),
    /// Add, list and delete the pools that hold disks
    #[command(subcommand)]
    Pool(pool::Command),
    /// Name USB and PCI devices, disks and directories of nodes for VMs
    #[command(subcommand)]
    Device(device::Command),
    /// Control who reaches VMs: firewall, forwards, floating addresses, WireGuard peers, subnets
    #[command(subcommand)]
    Net(net::Command),
    /// Manage the cluster: status, reboot, shutdown, backup, single sign-on, join tokens
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Manage API tokens
    #[command(subcommand)]
    Token(token::Command),
    /// Show what happened and who did it
    Events(events::Args),
    /// Show the history of a VM, a node, a template or another object
    History(history::Args),
    /// Show who ran which commands, and the result
    Audit(history::AuditArgs),
    /// Log in to a cluster: pin its CA, save a token, create a context
    Login(login::Args),
    /// Manage contexts, the clusters you work with
    #[command(subcommand)]
    Context(context::Command),
    /// Show or change default options
    #[command(subcommand)]
    Config(config::Command),
    /// Check this machine, the cluster and its nodes for problems, and suggest fixes
    Doctor(doctor::Args),
    /// Open the web panel in a browser, signed in
    Panel(panel::Args),
    /// Print a shell completion script for commands, options and object names
    #[command(before_help = "Examples:
  waifuctl completions bash > ~/.local/share/bash-completion/completions/waifuctl
  waifuctl completions zsh > ~/.zfunc/_waifuctl
  waifuctl completions fish > ~/.config/fish/completions/waifuctl.fish")]
    Completions {
        /// Shell
        shell: clap_complete::Shell,
    },
    /// Write manual pages to a directory
    #[command(before_help = "Examples:
  waifuctl manpage /usr/local/share/man/man1")]
    Manpage {
        /// Directory; created if it does not exist
        dir: PathBuf,
    },
    /// Print the version
    #[command(before_help = "Examples:
  waifuctl version
  waifuctl version -o json")]
    Version,
    /// Show help for a command or a topic
    #[command(before_help = "Examples:
  waifuctl help create
  waifuctl help node remove
  waifuctl help exit-codes")]
    Help {
        /// Command or topic
        #[arg(add = topics())]
        topic: Vec<String>,
    },
}

fn topics() -> ArgValueCompleter {
    complete::one_of(|| {
        let tree = Cli::tree();
        let names = tree.get_subcommands().map(|command| command.get_name().to_owned());
        names.chain(commands::topic_names().map(str::to_owned)).collect()
    })
}

#[cfg(test)]
mod manual_tests;

#[cfg(test)]
mod tests {
    use super::*;

    const SUM: &str = "0000000000000000000000000000000000000000000000000000000000000000";

    #[test]
    fn valid_command_lines_are_accepted() {
        let add_url = format!("template add debian-12 --url https://x/y.qcow2 --sha256 {SUM}");
        for line in [
            "ls",
            "list --node n1 --label env=prod --status running",
            "launch -n web-1 -t debian-12@9f3c21 -m 512M -c 1 -d 10G -N n1 --ssh-key k --label a=b --count 2 --dry-run",
            "create -n wiki --image x/y:2 -e A=b -v data:/data -p 8080:80 --at 192.168.1.50 -- serve --all",
            "run --image rust:1 -e A=b -- cargo --version",
            "run --image hello-world",
            "compose -f a.yaml -p shop --profile x up -d --build",
            "compose logs -f --tail 5 shop web",
            "compose exec -it web sh -c uptime",
            "compose update -l env=test --system --schedule off",
            "set shop --update-at 04:00 --update-system yes",
            "show web-1 -o yaml",
            "ip web-1 --wait --timeout 90s",
            "console web-1",
            "console web-1 --force --escape ^A",
            "console web-1 --read-only --escape none",
            "vnc web-1 --listen 127.0.0.1:5901 --open",
            "logs web-1 --follow --tail 20",
            "logs web-1 --previous -n 5",
            "create -t tiny --wait cloud-init --ssh-key k.pub",
            "create -t tiny -u - --network-config net.yaml --datasource ec2 --imds v2",
            "edit web-1",
            "edit web-1 --file - --rerun",
            "edit web-1 --network-config n --ssh-key a --ssh-key b --datasource nocloud --imds any --keep --dry-run",
            "cluster cloud-init show vendor-data",
            "cluster cloud-init edit",
            "cluster cloud-init edit vendor-data",
            "cluster cloud-init edit --user-data a --vendor-data b",
            "net list --routes",
            "net ls -o wide",
            "net peer add laptop --output-file wg.conf --qr",
            "net peer add router --key BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc= --no-qr",
            "net peer list",
            "net peer config laptop --update waifu.conf",
            "net peer delete laptop phone",
            "delete web-1 web-2 -y --no-wait",
            "apply -f web.yaml -f - --dry-run",
            "apply -f shop/ --prune -l app=shop -l env=prod --yes",
            "apply --schema",
            "export vm/web-1 web-2 --with-user-data",
            "export -l app=shop --toml",
            "export --all -o yaml",
            "export node/n1",
            "export template/debian-12",
            "start web-1",
            "stop web-* db-1 -l app=shop -l env=prod --if-exists",
            "pause -l app=shop",
            "restart web-1",
            "rm -f web-1",
            "delete -l app=shop --yes --if-exists",
            "resize web-1 -d +5G -m +1G",
            "disk grow web-1 data +5G",
            "create -t tiny -n web-1 --if-not-exists --no-ssh-key",
            "template delete tiny --if-exists",
            "context use --local",
            "config set ssh-keys id.pub",
            "label web-1 web-2 db-* a=b c-",
            "label -l app=shop a=b",
            "protect web-* -l app=shop",
            "stop web-1 -q",
            "stop web-1 web-2 --force",
            "reboot web-1 --grace 5m",
            "pause web-1",
            "resume web-1",
            "resize web-1 -m 2G -c 4 -d 20G --memory-max 8G --dry-run",
            "resize web-1 --memory-max none",
            "set web-1 --description x --autostart no --restart never --firmware uefi --cpu-model host --no-bridge",
            "set web-1 --bridge br0 --bridge br1",
            "label web-1 a=b c-",
            "protect web-1",
            "unprotect web-1 web-2",
            "disk add web-1 data 1G",
            "disk grow web-1 data 2G",
            "disk remove web-1 data --yes",
            "cd insert web-1 installer@9f3c21",
            "cd eject web-1",
            "rename web-1 web-2",
            "reinit web-1 -t debian-13 --dry-run",
            "wait web-1 --for ip",
            "template list",
            "template show tiny",
            "template add tiny --file tiny.qcow2",
            &add_url,
            "template delete tiny@9f3c21",
            "node list -o wide",
            "node show n1",
            "node list -l zone=a -l disk=nvme name=n1",
            "node label n1 zone=a disk-",
            "node cordon n1",
            "node uncordon n1",
            "node remove n1 --force",
            "cluster status --consistency linearizable",
            "cluster token create --uses 3 --valid 1d",
            "cluster token list",
            "cluster token revoke 0000000000000001",
            "token create --role viewer --for laptop --valid 7d",
            "token create --role operator --scope team=web --scope env=prod",
            "token create --role operator --scope team=web --bridge br-lan --max-vms 20 --max-cpus 8 --max-memory 32G --max-disk 500G",
            "token list",
            "token revoke 0000000000000001",
            "events --follow --since 1h --kind crashed,failed --about vm/web-1 --by people",
            "history vm/web-1 --before 812.0 --limit 10",
            "history web-1",
            "audit --since 1d --by uid:1000@n1 --to vm",
            "doctor --node n1 verdict=wrong",
            "shell web-1 -l root",
            "exec web-1 -- sh -c uptime -p",
            "exec web-1 -n --timeout 10s -- true",
            "file push a.txt web-1:/srv/ --mode 640",
            "file pull web-1:/etc/motd -",
            "ssh web-1 -l root -J admin@n1 -p 2222 --option ForwardAgent=yes -- uptime -p",
            "wait web-1 --for cloud-init -l root",
            "login https://n1,https://n2 --name home --fingerprint AB:CD",
            "context add here --at unix:/run/waifud/api.sock",
            "context use home",
            "config set output wide",
            "ls -w -l env=prod",
            "show web-1 --watch",
            "node list role=voter label.zone=a",
            "delete web-1 --dry-run",
            "node remove n1 --dry-run",
            "panel --no-open",
            "completions bash",
            "manpage /tmp/man",
            "version",
            "help exit-codes",
            "-H unix:/a,https://n1:7443 --token-file f --ca-file c ls",
        ] {
            let words = std::iter::once("waifuctl").chain(line.split(' '));
            assert!(Cli::tree().try_get_matches_from(words).is_ok(), "{line}");
        }
    }

    #[test]
    fn invalid_command_lines_are_rejected() {
        for line in [
            "apply",
            "apply -f web.yaml -l app=shop",
            "apply -f web.yaml --schema",
            "create -t a -p 8080:80",
            "run -t a -e A=b -- env",
            "run --image a --count 2",
            "compose exec web",
            "compose down shop -n wiki",
            "export",
            "export web-1 --all",
            "export token/p1",
            "console",
            "console web-1 --force --read-only",
            "console web-1 --escape x",
            "vnc web-1 --listen 5901",
            "logs web-1 --follow --previous",
            "template add tiny --sums SHA256SUMS",
            "template add tiny --catalog a --file z",
            "template delete",
            "template set tiny --keep 0",
            "template add tiny --file z --sums https://x/SHA256SUMS",
            "template set tiny",
            "template add tiny --url https://x/y --file z --sha256 0",
            "delete",
            "stop",
            "stop Web-*",
            "context use",
            "context use home --local",
            "token create --role viewer --valid 30",
            "token create --role operator --max-cpus 8",
            "cluster token create --valid 30",
            "wait web-1",
            "wait web-1 --for ever",
            "token create",
            "node remove",
            "node label n1",
            "node label n1 nothing",
            "node list -l zone",
            "ls --status walking",
            "edit",
            "edit web-1 --keep --rerun",
            "edit web-1 --imds v3",
            "resize web-1",
            "set web-1",
            "stop web-1 --force --grace 1m",
            "label",
            "disk add web-1 data",
            "cluster cloud-init edit vendor-data --user-data a",
            "net peer add",
            "net peer add laptop --key short",
            "net peer add laptop --key BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc= --qr",
            "net peer delete",
            "ls -o xml",
            "ls --context a -H unix:/x",
            "history vm/",
            "shell web-1 -- uptime",
            "exec web-1",
            "exec web-1 uptime",
            "file push a.txt b.txt",
            "file pull web-1 -",
            "ssh web-1 -l -oProxyCommand=x",
            "ssh web-1 --direct -J n1",
            "context use ../x",
            "config set colour red",
        ] {
            let words = std::iter::once("waifuctl").chain(line.split(' '));
            assert!(Cli::tree().try_get_matches_from(words).is_err(), "{line}");
        }
    }
}
