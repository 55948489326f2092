//! `token`: manages API tokens.

use super::{
    revoke::{self, Who},
    rights_args::{Limits, RoleArg, rights},
};
use crate::{complete, context::Context, exit::Failure, output::Select, time::parse_validity, wait};
use std::time::Duration;
use waifud_api::token::ApiTokenCreate;
use waifud_model::{ids::TokenId, labels::Label};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Create a token and print it; it is not shown again
    #[command(before_help = "Examples:
  waifuctl token create --role operator --for laptop > ~/.waifu-token
  WAIFU_TOKEN_FILE=~/.waifu-token waifuctl -H https://n1:7443 ls
  waifuctl token create --role operator --scope team=web --for web-team
  waifuctl token create --role operator --scope team=web --max-cpus 8 --max-memory 32G --bridge br-lan
  waifuctl token create --role operator --scope owner=family --backups --max-vms 3
  waifuctl token create --role user --scope owner=family
  waifuctl token create --role operator --scope job=ci --outside internet --max-life 2h")]
    Create {
        /// What the token allows
        #[arg(long, value_enum)]
        role: RoleArg,
        /// Description of its purpose
        #[arg(long = "for", value_name = "TEXT", default_value = "", hide_default_value = true)]
        description: String,
        /// How long the token is valid [default: until it is revoked]
        #[arg(long, alias = "expires", value_name = "TIME", value_parser = parse_validity)]
        valid: Option<Duration>,
        /// Limit the token to VMs with this label; if given several times, a VM must have all of them. New VMs must be created
        /// with the same `--label` [default: all VMs]
        #[arg(long, value_name = "KEY=VALUE")]
        scope: Vec<Label>,
        #[command(flatten)]
        limits: Limits,
    },
    /// List the tokens
    #[command(before_help = "Examples:
  waifuctl token list
  waifuctl token list role=admin")]
    List(Select),
    /// Revoke a token, and after a question those that it has created
    #[command(before_help = "Examples:
  waifuctl token revoke 0000000000000001
  waifuctl token revoke 0000000000000001 --dry-run
  waifuctl token revoke --person NAME")]
    Revoke {
        /// Token id
        #[arg(add = complete::tokens(), required_unless_present_any = ["person", "subject"])]
        id: Option<TokenId>,
        /// Revoke all sessions of this person of single sign-on, and all tokens that they have created
        #[arg(long, value_name = "NAME", conflicts_with = "id")]
        person: Option<String>,
        /// The same, by the provider's id of the person; for people who have the same name
        #[arg(long, conflicts_with_all = ["id", "person"])]
        subject: Option<String>,
        /// Leave the tokens valid that it has created
        #[arg(long, conflicts_with_all = ["person", "subject"])]
        keep_created: bool,
        /// Only show the tokens
        #[arg(long)]
        dry_run: bool,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Create { role, description, valid, scope, limits } => {
            let valid_seconds = valid.map(|valid| valid.as_secs());
            let request = ApiTokenCreate { description, valid_seconds, ..rights(role, scope, limits)? };
            let made = context.value(wait::accepted(context.client.create_api_token(&request)).await?);
            context.out.word(&made, &made.token)?;
            if context.terminal.out && !context.out.has_format() {
                context.hint("the token is not shown again; enter it at:  waifuctl login https://NODE:7443");
            }
            Ok(())
        }
        Command::List(select) => {
            let tokens = context.value(context.client.api_tokens().await?);
            context.out.list(&select.keep(tokens)?)
        }
        Command::Revoke { id: Some(id), keep_created, dry_run, .. } => {
            revoke::one(context, id, keep_created, dry_run).await
        }
        Command::Revoke { person, subject, dry_run, .. } => {
            let who = subject.map_or_else(|| Who::Name(person.unwrap_or_default()), Who::Subject);
            revoke::of_person(context, who, dry_run).await
        }
    }
}
