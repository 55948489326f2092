//! `file`: copies files to and from a VM through its guest agent, which also works without a network.

use super::download;
use crate::{context::Context, documents::is_stdin, exit::Failure};
use std::{
    io::{self, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    str::FromStr,
};
use waifud_api::agent::FileQuery;
use waifud_model::name::VmName;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Copy a file to a VM
    #[command(
        before_help = "Examples:
  waifuctl file push nginx.conf web-1:/etc/nginx/nginx.conf
  waifuctl file push app.tar.gz web-1:/srv/
  waifuctl file push - web-1:/etc/motd < motd",
        after_help = "A new file belongs to root and gets the permissions of the local one. A file that exists keeps \
                      its owner and permissions; only its contents are replaced."
    )]
    Push {
        /// Local file; - is stdin
        local: PathBuf,
        /// VM and absolute path in its guest; after a path that ends with /, the file keeps its name
        #[arg(value_name = "NAME:PATH")]
        remote: RemoteFile,
        /// Permissions of a new file, such as 640 [default: those of the local file; from stdin 600]
        #[arg(long)]
        mode: Option<String>,
    },
    /// Copy a file from a VM
    #[command(before_help = "Examples:
  waifuctl file pull web-1:/var/log/cloud-init.log .
  waifuctl file pull web-1:/etc/passwd - | sort")]
    Pull {
        /// VM and absolute path in its guest
        #[arg(value_name = "NAME:PATH")]
        remote: RemoteFile,
        /// Local file or directory; - is stdout
        local: PathBuf,
    },
}

/// A file in a guest, written as `NAME:PATH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RemoteFile {
    vm: VmName,
    path: String,
}

impl FromStr for RemoteFile {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (vm, path) = text.split_once(':').ok_or("write it as NAME:/PATH, with the name of a VM")?;
        let vm = vm.parse::<VmName>().map_err(|error| format!("{vm:?} is not the name of a VM: {error}"))?;
        if path.is_empty() {
            return Err("the path is missing".to_owned());
        }
        Ok(Self { vm, path: path.to_owned() })
    }
}

impl RemoteFile {
    /// The part of the path after the last slash.
    fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Push { local, remote, mode } => push(context, &local, remote, mode).await,
        Command::Pull { remote, local } => pull(context, &remote, &local).await,
    }
}

async fn push(context: &Context, local: &Path, remote: RemoteFile, mode: Option<String>) -> Result<(), Failure> {
    let RemoteFile { vm, mut path } = remote;
    let fault = |source| Failure::File { path: local.display().to_string(), source };
    // The request needs the size of the file, so stdin is stored first.
    let stored = if is_stdin(local) { Some(store_stdin()?) } else { None };
    if path.ends_with('/') {
        let name = local.file_name().filter(|_| stored.is_none()).and_then(|name| name.to_str());
        let name = name.ok_or_else(|| Failure::Usage(format!("{vm}:{path} needs the name of the file")))?;
        path.push_str(name);
    }
    let mode = match (mode, &stored) {
        (Some(mode), _) => Some(mode),
        (None, Some(_)) => None,
        (None, None) => {
            let permissions = local.metadata().map_err(fault)?.permissions();
            Some(format!("{:o}", permissions.mode() & 0o777))
        }
    };
    let source = stored.as_ref().map_or(local, tempfile::NamedTempFile::path);
    let phase = context.progress.transfer(&format!("copying to {vm}:{path}"));
    let query = FileQuery { path: Some(path.clone()), mode };
    context.client.write_file(&vm, query, source, phase.meter()).await?;
    phase.done("copied", &format!("{vm}:{path}"));
    Ok(())
}

fn store_stdin() -> Result<tempfile::NamedTempFile, Failure> {
    let store = || {
        let mut file = tempfile::NamedTempFile::new()?;
        io::copy(&mut io::stdin().lock(), &mut file)?;
        file.flush().map(|()| file)
    };
    store().map_err(|source| Failure::Io { what: "stdin", source })
}

async fn pull(context: &Context, remote: &RemoteFile, local: &Path) -> Result<(), Failure> {
    let RemoteFile { vm, path } = remote;
    // If the file does not exist, a local one is kept.
    let contents = context.client.read_file(vm, path).await?;
    download::save(context, contents, &format!("{vm}:{path}"), remote.name(), local).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_files_name_a_vm_and_a_path() {
        let file: RemoteFile = "web-1:/var/log/a:b.log".parse().unwrap();
        assert_eq!((file.vm.as_str(), file.path.as_str(), file.name()), ("web-1", "/var/log/a:b.log", "a:b.log"));
        for bad in ["web-1", "/etc/motd", "web-1:", "We b:/x", ":/x"] {
            assert!(bad.parse::<RemoteFile>().is_err(), "{bad}");
        }
    }
}
