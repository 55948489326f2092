//! `config`: default values of options.

use crate::{
    context::Ui,
    documents::ssh_keys,
    exit::Failure,
    output::{self, Cell, Column, Row, Style},
    settings::Key,
};
use serde::Serialize;
use std::path::PathBuf;
use waifud_api::exit::Exit;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Print the default of an option
    #[command(before_help = "Examples:
  waifuctl config get timeout")]
    Get {
        /// Option
        #[arg(value_enum)]
        key: Key,
    },
    /// Set the default of an option
    #[command(before_help = "Examples:
  waifuctl config set output wide
  waifuctl config set timeout 10m
  waifuctl config set user debian
  waifuctl config set ssh-keys ~/.ssh/id_ed25519.pub")]
    Set {
        /// Option
        #[arg(value_enum)]
        key: Key,
        /// Value
        value: String,
    },
    /// Reset an option to its built-in default
    #[command(before_help = "Examples:
  waifuctl config unset output")]
    Unset {
        /// Option
        #[arg(value_enum)]
        key: Key,
    },
    /// List the defaults that are set
    #[command(before_help = "Examples:
  waifuctl config list")]
    List,
}

#[derive(Debug, Serialize)]
struct Setting<'a> {
    key: &'static str,
    value: &'a str,
}

impl Row for Setting<'_> {
    const COLUMNS: &'static [Column] = &[Column::text("KEY"), Column::text("VALUE")];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        vec![self.key.into(), self.value.into()]
    }

    fn name(&self) -> String {
        self.key.to_owned()
    }
}

/// The absolute path of a file, after checking that it has public keys.
fn key_file(file: &str) -> Result<String, Failure> {
    let path = PathBuf::from(file);
    ssh_keys(std::slice::from_ref(&path))?;
    let whole = std::path::absolute(&path).map_err(|source| Failure::File { path: file.to_owned(), source })?;
    Ok(whole.display().to_string())
}

pub(crate) fn run(ui: &Ui, command: Command) -> Result<(), Failure> {
    let mut settings = ui.settings.clone();
    match command {
        Command::Get { key } => match settings.defaults.get(key) {
            Some(value) => output::stdout(&format!("{value}\n")),
            None => {
                let word = key.word();
                let set = format!("waifuctl config set {word} VALUE");
                Err(Failure::ended(Exit::NotFound, format!("{word} is not set"), set))
            }
        },
        Command::Set { key, value } => {
            let value = if key == Key::SshKeys { key_file(&value)? } else { value };
            settings.defaults.set(key, Some(value))?;
            settings.save()
        }
        Command::Unset { key } => {
            settings.defaults.set(key, None)?;
            settings.save()
        }
        Command::List => {
            let rows: Vec<_> = Key::ALL
                .into_iter()
                .filter_map(|key| settings.defaults.get(key).map(|value| Setting { key: key.word(), value }))
                .collect();
            ui.out.list(&rows)
        }
    }
}
