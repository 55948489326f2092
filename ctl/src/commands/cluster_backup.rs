//! `cluster backup`: saves the cluster's state to an encrypted file. An existing file is replaced only once the new one is complete.

use crate::{context::Context, documents::is_stdin, endpoint::read_secret, exit::Failure, secret};
use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};
use waifud_api::{client::Backup, cluster::ClusterBackup};
use waifud_common::files::Replacement;
use waifud_model::size::ByteSize;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// File to write; - is stdout
    file: PathBuf,
    /// File with the password; - is stdin [default: ask]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

pub(crate) async fn run(context: &Context, Args { file, password_file }: Args) -> Result<(), Failure> {
    let password = password(context, password_file.as_deref()).await?;
    let phase = context.progress.transfer("copying the cluster's state");
    let mut backup = context.value(context.client.backup_cluster(&ClusterBackup { password }).await?);
    let to_file = |source| Failure::File { path: file.display().to_string(), source };
    if is_stdin(&file) {
        copy(&mut backup, &mut io::stdout().lock(), phase.meter()).await?.map_err(to_file)?;
    } else {
        let mut new = Replacement::begin(&file).map_err(to_file)?;
        copy(&mut backup, &mut new, phase.meter()).await?.map_err(to_file)?;
        new.finish().map_err(to_file)?;
    }
    phase.done("the cluster's state is saved", &format!("{} ({})", file.display(), ByteSize::bytes(backup.size)));
    context.hint("store the file and its password outside the cluster; `waifud restore` creates a cluster from them");
    Ok(())
}

async fn copy(from: &mut Backup, to: &mut impl Write, meter: impl Fn(u64, u64)) -> Result<io::Result<()>, Failure> {
    let mut done = 0;
    while let Some(bytes) = from.next().await? {
        if let Err(error) = to.write_all(&bytes) {
            return Ok(Err(error));
        }
        done += bytes.len() as u64;
        meter(done, from.size);
    }
    Ok(to.flush())
}

async fn password(context: &Context, file: Option<&Path>) -> Result<String, Failure> {
    match file {
        Some(file) if is_stdin(file) => return secret::from_stdin(),
        Some(file) => return read_secret(file),
        None if !context.terminal.can_ask() => {
            return Err(Failure::Usage("there is no terminal to ask for a password: use --password-file".to_owned()));
        }
        None => {}
    }
    let password = secret::ask(context, "Password for the backup: ").await?.unwrap_or_default();
    if secret::ask(context, "Repeat the password: ").await?.unwrap_or_default() == password {
        Ok(password)
    } else {
        Err(Failure::Usage("the passwords do not match".to_owned()))
    }
}
