//! Decompresses a file in a confined process. The process can write no file: its output passes through this module,
//! which enforces the limits and leaves holes for zeros.

use super::{
    ImageError, Limits, Refusal,
    import::blocking,
    inspect::{argument, without_path},
    layout::Layout,
    qemu_img::{self, Budget, Files, Output, ToolError},
};
use std::{
    fs::File,
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::Path,
};
use tempfile::TempPath;
use waifud_model::size::ByteSize;

/// A block that becomes a hole.
static ZEROS: [u8; 64 << 10] = [0; _];

/// Decompresses `packed` with `program`, which takes the options of gzip.
pub(super) async fn unpack(
    layout: &Layout,
    limits: Limits,
    program: &'static str,
    packed: &Path,
) -> Result<TempPath, ImageError> {
    let failed = |source| ImageError::from(ToolError::Start { program, source });
    let name = argument(packed)?;
    let files = Files { read: &[packed], write: &[] };
    let mut child = qemu_img::spawn(Path::new(program), &["-dc", name], files, Budget::DATA).await.map_err(failed)?;
    let pipe = child
        .stdout
        .take()
        .ok_or(io::ErrorKind::BrokenPipe.into())
        .and_then(|pipe| pipe.into_owned_fd())
        .map_err(failed)?;
    let layout = layout.clone();
    let writer = blocking(move || write_sparse(&layout, limits, &File::from(pipe)));
    let stderr = qemu_img::drain(child.stderr.take());
    let after = Budget::DATA.patience;
    let (unpacked, stderr, status) = tokio::time::timeout(after, async { tokio::join!(writer, stderr, child.wait()) })
        .await
        .map_err(|_| ToolError::Timeout { program, command: "-dc".to_owned(), after })?;
    let unpacked = unpacked?;
    let output = status.and_then(|status| Output::new(status, Vec::new(), &stderr?)).map_err(failed)?;
    // gzip warns with 2 of bytes after the end, such as the signature of OpenWrt's images.
    if output.status.success() || (program == "gzip" && output.status.code() == Some(2)) {
        return Ok(unpacked);
    }
    Err(Refusal::Corrupt(format!(
        "{program} cannot unpack it ({}): {}",
        output.status,
        without_path(&output.message, name)
    ))
    .into())
}

fn write_sparse(layout: &Layout, limits: Limits, pipe: &File) -> Result<TempPath, ImageError> {
    let (file, path) = layout.temporary()?.into_parts();
    let mut block = Vec::with_capacity(ZEROS.len());
    let mut end = ByteSize::ZERO;
    loop {
        block.clear();
        let len = pipe.take(ZEROS.len() as u64).read_to_end(&mut block).map_err(ImageError::io("unpack", &*path))?;
        if len == 0 {
            file.set_len(end.as_bytes()).map_err(|error| layout.write_error(&path, end, error))?;
            return Ok(path);
        }
        let size = ByteSize::bytes(len as u64);
        limits.check(end + size)?;
        if block != ZEROS {
            layout.require(size)?;
            file.write_all_at(&block, end.as_bytes()).map_err(|error| layout.write_error(&path, end, error))?;
        }
        end = end + size;
    }
}
