//! `migrate`: moves VMs to other nodes, one after the other.

use super::{
    moving::{migrate, refuse_node, undo},
    selection::Selection,
};
use crate::{complete, confirm, context::Context, exit::Failure, views::migration::notes, wait};
use waifud_api::{exit::Exit, migration::MigrateQuery};
use waifud_model::{
    name::{NodeName, PoolName, VmName},
    size::ByteSize,
};

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl migrate web-1 --to n2
  waifuctl migrate 'web-*' --dry-run
  waifuctl migrate db-1 --to n3 --pool fast --rate 50M
  waifuctl migrate db-1 --cancel")]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    /// The target [default: placement chooses]
    #[arg(long, value_name = "NODE", add = complete::nodes())]
    to: Option<NodeName>,
    /// The target's pool for all disks and snapshots [default: the pools of the same names]
    #[arg(long)]
    pool: Option<PoolName>,
    /// Shut the guest down and start it on the target, even if it could move live; most data is copied before
    #[arg(long)]
    restart: bool,
    /// Leave the snapshots on the old node, where they can only be exported
    #[arg(long)]
    without_snapshots: bool,
    /// Send at most this much per second, 1M or more: 50M
    #[arg(long, value_name = "SIZE")]
    rate: Option<ByteSize>,
    /// Only show what would move, and every reason why it cannot
    #[arg(long)]
    dry_run: bool,
    /// Cancel the move instead
    #[arg(long, conflicts_with_all = ["to", "pool", "restart", "without_snapshots", "rate", "dry_run"])]
    cancel: bool,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<(), Failure> {
    let Args { selection, to, pool, restart, without_snapshots, rate, dry_run, cancel } = args;
    if let Some(last) = selection.last_of_several().filter(|_| to.is_none() && !cancel) {
        refuse_node(context, last).await?;
    }
    let rate = rate.map(ByteSize::as_bytes);
    let query = MigrateQuery { to, pool, restart, without_snapshots, rate, dry_run, restart_if_needed: false };
    if without_snapshots && !dry_run {
        confirm::agree(context, "Move without the snapshots? They cannot be restored afterwards.").await?;
    }
    let work = async |name: &VmName| {
        if cancel { undo(context, name, selection.is_query()).await } else { migrate(context, name, &query).await }
    };
    let (plans, mut ends) = selection.each(context, work).await?;
    if dry_run || context.out.has_format() {
        context.out.list(&plans)?;
    }
    if dry_run {
        plans.iter().flat_map(notes).for_each(|note| context.hint(&note));
        let impossible = plans.iter().filter(|plan| plan.to.is_none()).count();
        ends.iter_mut().filter(|end| **end == Exit::Done).take(impossible).for_each(|end| *end = Exit::Failed);
    }
    wait::ended(&ends)
}
