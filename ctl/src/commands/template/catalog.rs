//! `template catalog`: lists and checks the images that can be added by name, and changes the cluster's own entries.

use super::version::System;
use crate::{context::Context, exit::Failure, output::Select, views::catalog::Checked, wait};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use waifud_api::{
    catalog::{CatalogEntry, CatalogEntrySet},
    client::ClientError,
    exit::Exit,
};
use waifud_model::{digest::Sha256, name::TemplateName};

/// How many servers are asked at once.
const AT_ONCE: usize = 4;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Include the instruction sets that no node has
    #[arg(long)]
    all: bool,
    /// Ask the server of each entry for its checksum and the beginning of its image
    #[arg(long)]
    check: bool,
    #[command(flatten)]
    select: Select,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Add an entry for the whole cluster, or change one; what is not given then stays as it is
    #[command(before_help = "Examples:
  waifuctl template catalog add golden --url https://…/golden.qcow2 --sums SHA256SUMS --user admin")]
    Add {
        /// Entry
        name: TemplateName,
        /// URL of the image; a * in its file name stands for the highest version number
        #[arg(long)]
        url: String,
        /// File with the image's checksum: its URL, or its name beside the image; {file} is the image's name
        #[arg(long, value_name = "URL")]
        sums: Option<String>,
        /// Checksum of an image that never changes
        #[arg(long, value_name = "HEX")]
        sha256: Option<Sha256>,
        /// Description
        #[arg(long)]
        title: Option<String>,
        #[command(flatten)]
        system: System,
    },
    /// Delete an entry that was added to the cluster; its templates stay
    #[command(before_help = "Examples:
  waifuctl template catalog delete golden")]
    Delete {
        /// Entry
        name: TemplateName,
    },
}

pub(super) async fn run(context: &Context, args: Args) -> Result<(), Failure> {
    match args.command {
        Some(Command::Add { name, url, sums, sha256, title, system }) => {
            let entry = CatalogEntrySet { url, sums, sha256, title, ..Default::default() }.with_system(system.into());
            let entry = context.value(wait::accepted(context.client.set_catalog_entry(&name, &entry)).await?);
            context.progress.done(&format!("{name} is in the catalog"), &format!("waifuctl template add {name}"));
            if context.out.is_for_programs() { context.out.word(&entry, name.as_str()) } else { Ok(()) }
        }
        Some(Command::Delete { name }) => {
            context.value(wait::accepted(context.client.delete_catalog_entry(&name)).await?);
            context.progress.done(&format!("the entry {name} is deleted"), "");
            Ok(())
        }
        None => {
            let mut entries = args.select.keep(context.value(context.client.catalog().await?))?;
            entries.retain(|entry| args.all || entry.usable);
            if args.check { check(context, entries).await } else { context.out.list(&entries) }
        }
    }
}

async fn check(context: &Context, entries: Vec<CatalogEntry>) -> Result<(), Failure> {
    context.out.check::<Checked>()?;
    let phase = context.progress.phase("asking the servers");
    let one = async |CatalogEntry { name, arch, .. }| match context.client.check_catalog_entry(&name, arch).await {
        Ok(answer) => Ok(Checked { name, arch, found: Some(answer.value), error: None }),
        Err(ClientError::Problem(problem)) if problem.exit() == Exit::Failed => {
            Ok(Checked { name, arch, found: None, error: Some(problem.detail) })
        }
        Err(error) => Err(error),
    };
    let rows: Vec<_> = stream::iter(entries).map(one).buffered(AT_ONCE).try_collect().await?;
    drop(phase);
    context.out.list(&rows)?;
    match rows.iter().filter(|row| row.error.is_some()).count() {
        0 => Ok(()),
        count => Err(Failure::ended(
            Exit::Failed,
            format!("{count} of {} entries failed", rows.len()),
            "waifuctl template catalog add changes an entry",
        )),
    }
}
