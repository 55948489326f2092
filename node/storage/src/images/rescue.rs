//! Gets a deleted image back from a process that still has it open: QEMU, while a guest runs that stands on it. In: a version;
//! out: its file in its place again, after every byte was compared with the digest.

use super::{ImageError, layout::Layout, tree::Tree};
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};
use waifud_model::{digest::Blake3, size::ByteSize, template::ImageFormat};

/// What the kernel writes behind the name of an open file that was deleted (proc_pid_fd(5)).
const DELETED: &str = " (deleted)";

/// Looks through the open files of all processes, and copies the first that is the version.
pub(super) fn rescue(layout: &Layout, version: Blake3) -> Result<Option<PathBuf>, ImageError> {
    for (open, format) in deleted(version) {
        match copy(layout, version, &open, format) {
            Ok(None) => {}
            Ok(Some(path)) => {
                tracing::warn!(%version, from = %open.display(), "an image was deleted while in use, and copied back");
                return Ok(Some(path));
            }
            // The process may just have ended.
            Err(ImageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

fn copy(layout: &Layout, version: Blake3, open: &Path, format: ImageFormat) -> Result<Option<PathBuf>, ImageError> {
    let mut from = File::open(open).map_err(ImageError::io("open", open))?;
    let len = ByteSize::bytes(from.metadata().map_err(ImageError::io("read", open))?.len());
    layout.require(len)?;
    let (mut image, tree) = (layout.temporary()?, layout.temporary()?);
    io::copy(&mut from, image.as_file_mut()).map_err(|e| layout.write_error(image.path(), len, e))?;
    let root = Tree::build(image.path(), tree.path()).map_err(|e| layout.write_error(tree.path(), len, e))?;
    if root != version {
        return Ok(None);
    }
    layout.publish(version, format, image.path(), tree.path()).map(Some)
}

/// Ways to open the deleted files that had the version's name. Processes of others that may not be examined are passed over.
fn deleted(version: Blake3) -> Vec<(PathBuf, ImageFormat)> {
    let entries = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    // This process has images open for moments only, to serve them.
    let is_other = |path: &PathBuf| {
        let process = path.file_name().and_then(|name| name.to_str()).and_then(|name| name.parse::<u32>().ok());
        process.is_some_and(|process| process != std::process::id())
    };
    let format = |open: &Path| {
        let target = fs::read_link(open).ok()?;
        let name = target.file_name()?.to_str()?.strip_suffix(DELETED)?;
        let (of, format) = Layout::version_and_format(name)?;
        (of == version).then_some(format)
    };
    let processes = entries(Path::new("/proc")).filter(is_other);
    let open = processes.flat_map(|process| entries(&process.join("fd")));
    open.filter_map(|open| format(&open).map(|format| (open, format))).collect()
}
