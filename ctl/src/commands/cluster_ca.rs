//! `cluster ca`: replaces the cluster's certificate authorities.

use crate::{confirm, context::Context, exit::Failure, wait};
use waifud_api::cluster::HttpsCas;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Replace the CA for HTTPS, or the one that nodes use among themselves
    ///
    /// Nodes keep using the old CA for HTTPS until you run `waifuctl cluster ca retire`. Until then, contexts that were made by
    /// `waifuctl login` store the new CA when they are used.
    #[command(before_help = "Examples:
  waifuctl cluster ca replace --https
  waifuctl cluster ca replace --nodes")]
    Replace {
        /// The CA for HTTPS, which waifuctl and browsers check
        #[arg(long, required_unless_present = "nodes")]
        https: bool,
        /// The CA that nodes use among themselves; this revokes all join tokens
        #[arg(long)]
        nodes: bool,
    },
    /// Retire the old CA for HTTPS: nodes use the new one from then on
    ///
    /// Clients that do not know the new CA are refused until they log in again.
    #[command(before_help = "Examples:
  waifuctl cluster ca retire")]
    Retire,
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Replace { https, nodes } => {
            if https {
                replace_https(context).await?;
            }
            if nodes {
                context.value(wait::accepted(context.client.replace_node_ca()).await?);
                context.progress.done("the nodes have a new CA", "join tokens are revoked");
            }
        }
        Command::Retire => {
            let question = "Retire the old CA for HTTPS? Clients that do not know the new one must log in again.";
            confirm::agree(context, question).await?;
            let cas = context.value(wait::accepted(context.client.retire_https_ca()).await?);
            context.progress.done("the old CA for HTTPS is retired; the new one is", &cas.current.0);
        }
    }
    Ok(())
}

async fn replace_https(context: &Context) -> Result<(), Failure> {
    let HttpsCas { next, .. } = context.value(wait::accepted(context.client.add_https_ca()).await?);
    let fingerprint = next.map(|next| next.0).unwrap_or_default();
    context.progress.done("the new CA for HTTPS is ready", &fingerprint);
    context.hint("when all clients have been used once, run: waifuctl cluster ca retire");
    Ok(())
}
