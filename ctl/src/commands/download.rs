//! Saves a file that a node sends: from a guest, or from a backup. It gets its name only when it is complete. If its permissions
//! in the guest are unknown, only its owner can read it.

use crate::{context::Context, documents::is_stdin, exit::Failure, output};
use futures::{Stream, StreamExt as _};
use std::{
    fs::{File, Permissions},
    io::{self, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    pin::pin,
    time::{Duration, UNIX_EPOCH},
};
use tokio::signal::unix::{SignalKind, signal};
use waifud_api::{client::ClientError, exit::Exit};
use waifud_common::files::Replacement;

/// What a file or directory had in its guest.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attributes {
    pub(super) mode: u32,
    /// In seconds since 1970.
    pub(super) modified: u64,
}

impl Attributes {
    /// A file does not get the bits for set-user-id and set-group-id: they would give a guest's program the rights of this user.
    pub(super) fn apply(self, file: &File) -> io::Result<()> {
        let allowed = if file.metadata()?.is_dir() { 0o7777 } else { 0o1777 };
        file.set_modified(UNIX_EPOCH.checked_add(Duration::from_secs(self.modified)).unwrap_or(UNIX_EPOCH))?;
        match file.set_permissions(Permissions::from_mode(self.mode & allowed)) {
            // File systems without modes, such as FAT, refuse them even to the owner.
            Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) => {
                Ok(())
            }
            set => set,
        }
    }
}

/// Ends `work` at a signal, so that the caller can delete what is unfinished.
pub(super) async fn unless_stopped(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let fault = |source| Failure::Io { what: "signals", source };
    let mut interrupt = signal(SignalKind::interrupt()).map_err(fault)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(fault)?;
    tokio::select! {
        done = work => return done,
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Err(Failure::ended(Exit::Failed, "stopped the copy", "run the command again"))
}

/// Writes `contents` to stdout, into the directory `local` as `name`, or into the file `local`.
pub(super) async fn save(
    context: &Context,
    contents: impl Stream<Item = Result<impl AsRef<[u8]>, ClientError>>,
    (source, attributes): (&str, Option<Attributes>),
    name: &str,
    local: &Path,
) -> Result<(), Failure> {
    if is_stdin(local) {
        return copy(contents, output::bytes).await;
    }
    let local = if local.is_dir() { local.join(name) } else { local.to_owned() };
    let shown = local.display().to_string();
    let fault = |source| Failure::File { path: shown.clone(), source };
    let phase = context.progress.phase(&format!("copying {source}"));
    if local.metadata().is_ok_and(|found| !found.is_file()) {
        // A pipe or a device, such as /dev/null, must not be replaced.
        let mut file = File::create(&local).map_err(fault)?;
        copy(contents, |bytes| file.write_all(bytes).map_err(fault)).await?;
    } else {
        // A symbolic link stays one. tempfile's own error has the temporary name.
        let target = local.canonicalize().unwrap_or(local);
        let copied = unless_stopped(async {
            std::path::absolute(&target).and_then(|whole| whole.with_file_name(".").metadata()).map_err(fault)?;
            let mut new = Replacement::begin(&target).map_err(|error| fault(error.kind().into()))?;
            copy(contents, |bytes| new.write_all(bytes).map_err(fault)).await?;
            new.finish().map_err(fault)
        });
        copied.await.inspect_err(|_| {
            if target.exists() {
                context.hint(&format!("{shown} is unchanged"));
            }
        })?;
        if let Some(attributes) = attributes {
            File::open(&target).and_then(|file| attributes.apply(&file)).map_err(fault)?;
        }
    }
    phase.done("copied", &shown);
    Ok(())
}

async fn copy(
    contents: impl Stream<Item = Result<impl AsRef<[u8]>, ClientError>>,
    mut write: impl FnMut(&[u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut contents = pin!(contents);
    while let Some(chunk) = contents.next().await {
        write(chunk?.as_ref())?;
    }
    Ok(())
}
