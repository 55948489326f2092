//! `cluster`: status, upgrade and join tokens. `cluster cloud-init` is in `cloud_init.rs`, `cluster backup` in
//! `cluster_backup.rs`, `cluster ca` in `cluster_ca.rs`, `cluster sso` in `sso.rs`, `cluster update`, `reboot` and `shutdown` in
//! `cluster_power.rs`.

use super::{attention, cloud_init, cluster_backup, cluster_ca, cluster_power, revoke::would_revoke};
use crate::{
    complete, confirm,
    context::Context,
    exit::Failure,
    output::Select,
    time::parse_validity,
    typed::one_or_more,
    views::cluster::{MemberRow, status},
    wait,
};
use std::time::Duration;
use waifud_api::{exit::Exit, filter::Filter, problem::NodeEvidence, token::JoinTokenCreate};
use waifud_model::ids::TokenId;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show the status of the cluster
    #[command(before_help = "Examples:
  waifuctl cluster status
  waifuctl cluster status -o json")]
    Status,
    /// Set the time zone of schedules, and whether all nodes promise more than they have; without options, show that
    #[command(before_help = "Examples:
  waifuctl cluster set --time-zone Europe/Berlin
  waifuctl cluster set --count-memory running --overcommit-disk 3")]
    Set {
        /// The zone of schedules with --at [default: that of the first node]
        #[arg(long, value_name = "ZONE")]
        time_zone: Option<waifud_model::hardware::TimeZone>,
        /// How long a replica's node must be lost before another node gets the replica: 30s to 30d; 10m at first
        #[arg(long, value_name = "TIME", value_parser = super::settings::seconds)]
        heal_after: Option<u32>,
        #[command(flatten)]
        room: super::settings::Args,
    },
    /// Enable the features of the newest waifud version
    ///
    /// This happens automatically a day after the last node was upgraded. Nodes with an older version can then no longer take part.
    /// It cannot be undone.
    #[command(before_help = "Examples:
  waifuctl cluster upgrade --dry-run
  waifuctl cluster upgrade")]
    Upgrade {
        /// Only show what prevents it
        #[arg(long)]
        dry_run: bool,
    },
    /// Upgrade the packages of one host after the other, waifud included
    ///
    /// It shows its plan first, and goes on if this command is interrupted. It keeps changed configuration files, removes no package,
    /// and stops at the first host that fails. Each host waits until Ceph and the replicas are healthy.
    #[command(before_help = "Examples:
  waifuctl cluster update
  waifuctl cluster update --reboot-if-needed --at 'sun 04:00'
  waifuctl cluster update --cancel")]
    Update(cluster_power::UpdateArgs),
    /// Empty, reboot and refill one host after the other, while the guests run
    ///
    /// It shows its plan first, and goes on if this command is interrupted. It stops at a VM that cannot move, and at a host that
    /// does not return within 20 minutes. Stopped VMs stay where they are. To install updates first, use cluster update.
    #[command(before_help = "Examples:
  waifuctl cluster reboot --if-needed
  waifuctl cluster reboot n2 n3 --stop
  waifuctl cluster reboot --cancel")]
    Reboot(cluster_power::RebootArgs),
    /// Stop all guests in the reverse of their start order, and power the hosts off
    ///
    /// Nothing moves or fails over, and the guests start again with their hosts. It needs no quorum, so a UPS can call it.
    #[command(before_help = "Examples:
  waifuctl cluster shutdown --dry-run
  waifuctl cluster shutdown --within 2m --yes")]
    Shutdown(cluster_power::ShutdownArgs),
    /// Save the cluster's state to an encrypted file, in case all nodes are lost
    ///
    /// The file contains the records of VMs, nodes, templates and tokens, and the cluster's keys, but no disks. `waifud restore`
    /// creates a cluster from it. waifuctl backup create --cluster saves the same to a backup target.
    #[command(before_help = "Examples:
  waifuctl cluster backup cluster.age
  waifuctl cluster backup /mnt/nas/cluster.age --password-file ~/.waifu-backup
  age --decrypt cluster.age > state.db        # opens it without waifud")]
    Backup(cluster_backup::Args),
    /// Replace the cluster's certificate authorities (CAs)
    #[command(subcommand)]
    Ca(cluster_ca::Command),
    /// Let people sign in with your OpenID Connect provider, and give its groups rights
    #[command(subcommand)]
    Sso(super::sso::Command),
    /// Manage join tokens, which let machines join the cluster
    #[command(subcommand)]
    Token(Token),
    /// Manage cloud-init data for all guests: default user-data, and vendor-data
    #[command(subcommand)]
    CloudInit(cloud_init::Command),
}

/// The commands of `cluster token`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Token {
    /// Create a join token and print it; it is not shown again
    #[command(before_help = "Examples:
  waifuctl cluster token create | ssh n2 waifud join -
  waifuctl cluster token create --uses 5 --valid 1d")]
    Create {
        /// How long the token is valid
        #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_validity)]
        valid: Duration,
        /// How many machines may join with it
        #[arg(long, value_name = "COUNT", default_value_t = JoinTokenCreate::default_uses(), value_parser = one_or_more)]
        uses: u32,
    },
    /// List the join tokens
    #[command(before_help = "Examples:
  waifuctl cluster token list")]
    List(Select),
    /// Revoke a join token
    #[command(before_help = "Examples:
  waifuctl cluster token revoke 0000000000000001
  waifuctl cluster token revoke 0000000000000001 --dry-run")]
    Revoke {
        /// Token id
        #[arg(add = complete::join_tokens())]
        id: TokenId,
        /// Only show the token
        #[arg(long)]
        dry_run: bool,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Status => {
            let found = context.value(context.client.cluster().await?);
            let members: Vec<_> = found.members.iter().map(MemberRow).collect();
            let vms = context.client.vms(&Filter::default()).await;
            // The status is useful without the VMs too.
            let vms = vms.map(|answer| answer.value).unwrap_or_default();
            let problems = attention::lines(context, &vms).await;
            context.out.page(&found, &members, |style| status(&found, &problems, style))
        }
        Command::Set { time_zone, heal_after, room } => {
            super::settings::of_cluster(context, time_zone, heal_after, room).await
        }
        Command::Upgrade { dry_run } => upgrade(context, dry_run).await,
        Command::Update(args) => cluster_power::update(context, args).await,
        Command::Reboot(args) => cluster_power::reboot(context, args).await,
        Command::Shutdown(args) => cluster_power::shut_down(context, args).await,
        Command::Ca(command) => cluster_ca::run(context, command).await,
        Command::Sso(command) => super::sso::run(context, command).await,
        Command::Backup(args) => cluster_backup::run(context, args).await,
        Command::CloudInit(command) => cloud_init::run(context, command).await,
        Command::Token(Token::Create { valid, uses }) => {
            let request = JoinTokenCreate { valid_seconds: valid.as_secs(), uses };
            let made = context.value(wait::accepted(context.client.create_join_token(&request)).await?);
            if context.terminal.out {
                context.hint("On the new node, run  waifud join -   and paste this token:");
            }
            context.out.word(&made, &made.token)
        }
        Command::Token(Token::List(select)) => {
            let tokens = context.value(context.client.join_tokens().await?);
            context.out.list(&select.keep(tokens)?)
        }
        Command::Token(Token::Revoke { id, dry_run: true }) => {
            let tokens = context.value(context.client.join_tokens().await?);
            would_revoke(context, tokens, id, "waifuctl cluster token list")
        }
        Command::Token(Token::Revoke { id, dry_run: false }) => {
            context.value(wait::accepted(context.client.revoke_join_token(id)).await?);
            context.progress.done(&format!("{id} is revoked"), "");
            Ok(())
        }
    }
}

async fn upgrade(context: &Context, dry_run: bool) -> Result<(), Failure> {
    let trial = context.value(context.client.upgrade_cluster(true).await?);
    let is_ready = trial.waits_for.is_empty() && trial.feature_level < trial.newest;
    if is_ready && !dry_run {
        let question = "Enable the new version's features? Nodes with older versions can then no longer take part.";
        confirm::agree(context, question).await?;
        let done = context.value(wait::accepted(context.client.upgrade_cluster(false)).await?);
        context.progress.done(&format!("the cluster is at feature level {}", done.feature_level), "");
        return Ok(());
    }
    for NodeEvidence { node, reason } in &trial.waits_for {
        context.hint(&format!("{node}: {reason}"));
    }
    if !trial.waits_for.is_empty() {
        return Err(Failure::ended(
            Exit::Conflict,
            format!("these nodes do not support feature level {}", trial.feature_level + 1),
            "upgrade waifud on these nodes first",
        ));
    }
    let state = if is_ready { "ready for" } else { "at" };
    context.hint(&format!("the cluster is {state} feature level {}", trial.newest));
    if !is_ready {
        context.hint("the node that answered knows no higher level; during an upgrade, ask one with the new version");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_validity_matches_the_api() {
        assert_eq!(parse_validity("1h").unwrap().as_secs(), JoinTokenCreate::default_seconds());
    }
}
