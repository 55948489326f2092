//! Runs commands in a guest and copies its files, through its agent: the parts that `exec`, `file` and `run` share.

use super::download;
use crate::{context::Context, documents::is_stdin, exit::Failure, output};
use std::{
    io::{self, Read as _, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    str::FromStr,
    time::Duration,
};
use tokio::time::{sleep, timeout};
use waifud_api::{
    agent::{Base64, ExecOutput, ExecRequest, FileQuery, STDIN_MAX},
    client::Exec,
    exit::Exit,
};
use waifud_model::name::VmName;

/// After this time without the end of stdin, a message says what is awaited.
const EXPLAIN_AFTER: Duration = Duration::from_secs(2);

/// A file in a guest, written as `NAME:PATH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RemoteFile {
    pub(super) vm: VmName,
    pub(super) path: String,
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

/// Runs a command and prints its output. Returns its exit code.
pub(super) async fn execute(
    context: &Context,
    vm: &VmName,
    request: &ExecRequest,
    limit: Option<Duration>,
) -> Result<i32, Failure> {
    let mut exec = context.client.exec(vm, request).await?;
    let ended = follow(vm, &mut exec);
    let Some(limit) = limit else { return ended.await };
    timeout(limit, ended).await.unwrap_or_else(|_| {
        let message = format!("the command was still running after {}; it was ended", output::short_span(limit));
        Err(Failure::Ended { exit: Exit::TimedOut, message, hint: None })
    })
}

pub(super) fn exit_with(code: i32) -> Result<(), Failure> {
    if code == 0 {
        return Ok(());
    }
    // Our own exit codes have fixed meanings, but this is that of another program.
    std::process::exit(code)
}

/// Reads stdin to its end, unless it is a terminal. Messages name the caller's ways to `skip` it, and to `copy` a file.
pub(super) async fn input(
    context: &Context,
    no_stdin: bool,
    [skip, copy]: [&str; 2],
) -> Result<Option<Base64>, Failure> {
    if no_stdin || context.terminal.input {
        return Ok(None);
    }
    let fault = |source| Failure::Io { what: "stdin", source };
    let mut read = tokio::task::spawn_blocking(|| {
        let mut bytes = Vec::new();
        let most = u64::try_from(STDIN_MAX).unwrap_or(u64::MAX).saturating_add(1);
        io::stdin().lock().take(most).read_to_end(&mut bytes).map(|_| bytes)
    });
    let bytes = tokio::select! {
        read = &mut read => read,
        () = sleep(EXPLAIN_AFTER) => {
            context.hint(&format!("waiting for the end of stdin, which is the command's input; {skip} leaves it empty"));
            read.await
        }
    };
    let bytes = bytes.map_err(|error| fault(io::Error::other(error)))?.map_err(fault)?;
    if bytes.len() > STDIN_MAX {
        let message = format!(
            "the input is larger than {} MiB; copy it with {copy}, and let the command read the file",
            STDIN_MAX >> 20
        );
        return Err(Failure::Usage(message));
    }
    Ok(Some(Base64(bytes)))
}

/// Prints the output until the command ends, and returns its exit code.
async fn follow(vm: &VmName, exec: &mut Exec) -> Result<i32, Failure> {
    loop {
        match exec.next().await? {
            ExecOutput::Stdout { data } => output::bytes(&data.0)?,
            ExecOutput::Stderr { data } => output::error_bytes(&data.0),
            ExecOutput::Exited { code } => return Ok(code),
            ExecOutput::Lost { detail } => {
                let message = format!("the command in {vm} was lost and may still run: {detail}");
                return Err(Failure::ended(Exit::Failed, message, format!("waifuctl exec {vm} -- ps -ef")));
            }
            ExecOutput::Other => {}
        }
    }
}

pub(super) async fn push(
    context: &Context,
    local: &Path,
    remote: RemoteFile,
    mode: Option<String>,
) -> Result<(), Failure> {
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

pub(super) async fn pull(context: &Context, remote: &RemoteFile, local: &Path) -> Result<(), Failure> {
    let RemoteFile { vm, path } = remote;
    // If the file does not exist, a local one is kept.
    let contents = context.client.read_file(vm, path).await?;
    download::save(context, contents, (&format!("{vm}:{path}"), None), remote.name(), local).await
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
