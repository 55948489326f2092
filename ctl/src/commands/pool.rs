//! `pool`: lists the pools of all nodes.

use crate::{context::Context, exit::Failure, output::Select, views::pool::PoolRow};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the pools of all nodes, with their health and room
    #[command(before_help = "Examples:
  waifuctl pool list
  waifuctl pool list node=n1")]
    List(Select),
}

pub(crate) async fn run(context: &Context, Command::List(select): Command) -> Result<(), Failure> {
    let nodes = context.value(context.client.nodes().await?);
    let rows = nodes
        .into_iter()
        .flat_map(|node| node.pools.into_iter().map(move |pool| PoolRow { node: node.name.clone(), pool }));
    context.out.list(&select.keep(rows.collect())?)
}
