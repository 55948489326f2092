//! `context`: manages the saved contexts. Never connects to a cluster; `login` does that.

use crate::{
    context::Ui,
    endpoint,
    exit::Failure,
    output::{Cell, Column, Row, Style},
    saved_context::{has_local_node, how_to_use, in_use, put},
    settings::{ContextName, Host, SavedContext, Settings},
};
use serde::Serialize;
use std::path::{Path, PathBuf};
use waifud_api::client::Endpoint;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Add a context without connecting to it; waifuctl login also checks the connection
    #[command(before_help = "Examples:
  waifuctl context add home --at https://n1:7443,https://n2:7443 --token-file t --ca-file ca.pem
  waifuctl context add here --at unix:/run/waifud/api.sock")]
    Add(Add),
    /// Make a context the default, or the local socket of the node on this machine
    #[command(before_help = "Examples:
  waifuctl context use home
  waifuctl context use --local")]
    Use {
        /// Context
        #[arg(required_unless_present = "local", add = crate::complete::contexts())]
        name: Option<ContextName>,
        /// Use the local socket instead of a context
        #[arg(long, conflicts_with = "name")]
        local: bool,
    },
    /// List the contexts
    #[command(before_help = "Examples:
  waifuctl context list
  waifuctl context list -o json")]
    List,
    /// Delete a context, its token and its CA certificate
    #[command(before_help = "Examples:
  waifuctl context remove home
  waifuctl context remove home --dry-run")]
    Remove {
        /// Context
        #[arg(add = crate::complete::contexts())]
        name: ContextName,
        /// Only show what would be deleted, files included
        #[arg(long)]
        dry_run: bool,
    },
}

/// The arguments of `context add`.
#[derive(Debug, clap::Args)]
pub(crate) struct Add {
    /// Name of the context
    name: ContextName,
    /// API endpoints of its nodes; the first that answers is used
    #[arg(long, value_name = "URL[,URL…]")]
    at: String,
    /// Jump host for ssh, used if there is no direct route to the guests
    #[arg(long, value_name = "[USER@]HOST[:PORT]")]
    jump: Option<String>,
}

/// A table row. It shows the names of the files, never their secret contents.
#[derive(Debug, Serialize)]
struct ContextRow<'a> {
    name: &'a ContextName,
    current: bool,
    #[serde(flatten)]
    place: &'a SavedContext,
}

impl Row for ContextRow<'_> {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("CURRENT"),
        Column::text("HOSTS"),
        Column::wide("TOKEN"),
        Column::wide("CA"),
        Column::wide("JUMP"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let file = |path: &Option<PathBuf>| path.as_ref().map_or("-".into(), |path| path.display().to_string().into());
        vec![
            self.name.to_string().into(),
            if self.current { "yes" } else { "no" }.into(),
            style.words(self.place.hosts.iter().map(|host| &host.0)).into(),
            file(&self.place.token_file),
            file(&self.place.ca_file),
            self.place.jump.as_deref().unwrap_or("-").into(),
        ]
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}

pub(crate) fn run(ui: &Ui, command: Command, files: Files) -> Result<(), Failure> {
    let mut settings = ui.settings.clone();
    match command {
        Command::Add(add) => {
            let hosts = Endpoint::parse_list(&add.at).map_err(|e| Failure::Usage(e.to_string()))?;
            let place = SavedContext { jump: add.jump, ..files.place(hosts)? };
            put(&mut settings, &add.name, place, has_local_node())?;
            ui.progress.done(&format!("context {} is added", add.name), &in_use(&settings));
            if let Some(how) = how_to_use(&settings, &add.name) {
                ui.hint(&how);
            }
        }
        Command::Use { name, local } => {
            let name = name.filter(|_| !local);
            if let Some(name) = &name {
                settings.place(name)?;
            }
            settings.current = name;
            settings.save()?;
            ui.progress.done(&in_use(&settings), "");
        }
        Command::List => {
            let rows: Vec<_> = settings.contexts.iter().map(|(name, place)| row(&settings, name, place)).collect();
            if rows.is_empty() && ui.terminal.out {
                ui.hint("There are no contexts yet. To log in to a cluster: waifuctl login https://NODE:7443");
            }
            return ui.out.list(&rows);
        }
        Command::Remove { name, dry_run } => {
            let place = settings.place(&name)?.clone();
            // Only the files that `login` created: other files are the user's own.
            let files = [&place.token_file, &place.ca_file].into_iter().flatten().filter(|file| is_ours(file));
            if dry_run {
                ui.hint(&format!("would delete the context {name}"));
                files.for_each(|file| ui.hint(&format!("would remove {}", file.display())));
                return ui.out.list(&[row(&settings, &name, &place)]);
            }
            settings.contexts.remove(&name);
            settings.current.take_if(|current| *current == name);
            settings.save()?;
            for file in files {
                std::fs::remove_file(file)
                    .map_err(|source| Failure::File { path: file.display().to_string(), source })?;
            }
            ui.progress.done(&format!("context {name} is deleted"), &in_use(&settings));
        }
    }
    Ok(())
}

fn row<'a>(settings: &Settings, name: &'a ContextName, place: &'a SavedContext) -> ContextRow<'a> {
    ContextRow { name, current: settings.current.as_ref() == Some(name), place }
}

fn is_ours(file: &Path) -> bool {
    file.parent().map(Path::to_owned) == crate::settings::config_dir()
}

/// The files given with the global options.
#[derive(Debug, Clone, Default)]
pub(crate) struct Files {
    pub(crate) token: Option<PathBuf>,
    pub(crate) ca: Option<PathBuf>,
}

impl Files {
    /// Creates a context with these files, which must exist. Stores absolute paths, because contexts are used from any directory.
    fn place(self, hosts: Vec<Endpoint>) -> Result<SavedContext, Failure> {
        let there = |path: Option<PathBuf>| {
            path.map(|path| {
                endpoint::read(&path)?;
                std::path::absolute(&path).map_err(|source| Failure::File { path: path.display().to_string(), source })
            })
            .transpose()
        };
        Ok(SavedContext {
            hosts: hosts.into_iter().map(Host).collect(),
            token_file: there(self.token)?,
            ca_file: there(self.ca)?,
            jump: None,
        })
    }
}
