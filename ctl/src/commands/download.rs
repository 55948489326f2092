//! Saves a file that a node sends: from a guest, or from a backup. It gets its name only when it is complete, and only its
//! owner can read it, because its permissions in the guest are unknown.

use crate::{context::Context, documents::is_stdin, exit::Failure, output};
use futures::{Stream, StreamExt as _};
use std::{fs::File, io::Write as _, path::Path, pin::pin};
use tokio::signal::unix::{SignalKind, signal};
use waifud_api::{client::ClientError, exit::Exit};
use waifud_common::files::Replacement;

/// Writes `contents` to stdout, into the directory `local` as `name`, or into the file `local`.
pub(super) async fn save(
    context: &Context,
    contents: impl Stream<Item = Result<impl AsRef<[u8]>, ClientError>>,
    source: &str,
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
        // Without handlers, the unfinished file would stay.
        let mut interrupt = signal(SignalKind::interrupt()).map_err(fault)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(fault)?;
        // A symbolic link stays one. tempfile's own error has the temporary name.
        let target = local.canonicalize().unwrap_or(local);
        let mut new = Replacement::begin(target).map_err(|error| fault(error.kind().into()))?;
        let stopped = || Failure::ended(Exit::Failed, "stopped the copy", "run the command again");
        let copied = tokio::select! {
            copied = copy(contents, |bytes| new.write_all(bytes).map_err(fault)) => copied,
            _ = interrupt.recv() => Err(stopped()),
            _ = terminate.recv() => Err(stopped()),
        };
        copied.inspect_err(|_| context.hint(&format!("{shown} is unchanged")))?;
        new.finish().map_err(fault)?;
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
