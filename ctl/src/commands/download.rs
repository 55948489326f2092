//! Saves a file that a node sends: from a guest, or from a backup.

use crate::{context::Context, documents::is_stdin, exit::Failure, output};
use futures::{Stream, StreamExt as _};
use std::{fs::File, io::Write as _, path::Path, pin::pin};
use waifud_api::client::ClientError;

/// Writes `contents` to stdout, into the directory `local` as `name`, or into the file `local`.
pub(super) async fn save(
    context: &Context,
    contents: impl Stream<Item = Result<impl AsRef<[u8]>, ClientError>>,
    source: &str,
    name: &str,
    local: &Path,
) -> Result<(), Failure> {
    let mut contents = pin!(contents);
    if is_stdin(local) {
        while let Some(chunk) = contents.next().await {
            output::bytes(chunk?.as_ref())?;
        }
        return Ok(());
    }
    let local = if local.is_dir() { local.join(name) } else { local.to_owned() };
    let shown = local.display().to_string();
    let fault = |source| Failure::File { path: shown.clone(), source };
    let phase = context.progress.phase(&format!("copying {source}"));
    let mut file = File::create(&local).map_err(fault)?;
    while let Some(chunk) = contents.next().await {
        let chunk = chunk.inspect_err(|_| context.hint(&format!("{shown} is incomplete")))?;
        file.write_all(chunk.as_ref()).map_err(fault)?;
    }
    phase.done("copied", &shown);
    Ok(())
}
