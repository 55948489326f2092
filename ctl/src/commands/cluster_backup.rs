//! `cluster backup`: saves the cluster's state to an encrypted file. An existing file is replaced only once the new one is complete.

use crate::{confirm, context::Context, documents::is_stdin, endpoint::read_secret, exit::Failure, secret};
use std::{
    fs::File,
    io::{self, Read as _, Write},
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
    if !is_stdin(&file) && has_other_data(&file) {
        let question = format!("{} is no backup of a cluster. Replace it?", file.display());
        confirm::agree(context, &question).await?;
    }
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

/// Whether something is at this path that is neither an empty file nor an earlier backup.
fn has_other_data(path: &Path) -> bool {
    let mut head = [0; ClusterBackup::HEAD.len()];
    let mut is_backup =
        || File::open(path).and_then(|mut file| file.read_exact(&mut head)).is_ok() && head == ClusterBackup::HEAD;
    path.metadata().is_ok_and(|found| !found.is_file() || (found.len() > 0 && !is_backup()))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_backups_and_empty_files_are_replaced_without_a_question() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.age");
        assert!(!has_other_data(&path));
        for (content, is_other) in [("", false), ("age-encryption.org/v1\n", false), ("my password", true)] {
            std::fs::write(&path, content).unwrap();
            assert_eq!(has_other_data(&path), is_other, "{content}");
        }
        assert!(has_other_data(Path::new("/dev/null")));
    }
}
