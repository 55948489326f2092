//! Small files that survive a power failure: a file has either its old or its new content, never a part of one.
//!
//! The functions block. Use them for small files at start and at rare changes, not on a hot path. Only the owner can
//! read new files, because most contain keys or tokens.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Read, Write},
    os::unix::fs::{DirBuilderExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};
use tempfile::NamedTempFile;

/// How the names of unfinished files begin. A crash may leave such a file; the owner of a directory may delete it.
pub const UNFINISHED: &str = ".new-";

/// The limit, in MiB, for a secret, a certificate or another small file that a user gives.
pub const SMALL_MIB: u64 = 1;

/// Only the owner may enter a private directory.
const PRIVATE: u32 = 0o700;

/// The new content of a file while it is being written. [`Self::finish`] puts it in the place of the old content. If it
/// is dropped before, it is deleted.
#[derive(Debug)]
pub struct Replacement {
    path: PathBuf,
    file: NamedTempFile,
}

impl Replacement {
    /// Begins a new content for `path`, with mode 0600.
    pub fn begin(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        // In the same directory, because a file cannot be renamed to another file system.
        let file = tempfile::Builder::new().prefix(UNFINISHED).tempfile_in(directory(&path))?;
        Ok(Self { path, file })
    }

    /// Replaces the old content, durably. After an error the file still has its old content, unless only the sync of the
    /// directory failed.
    pub fn finish(self) -> io::Result<()> {
        self.file.as_file().sync_all()?;
        self.file.persist(&self.path)?;
        sync(directory(&self.path))
    }
}

impl Write for Replacement {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.as_file_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.as_file_mut().flush()
    }
}

/// Replaces the content of `path` durably, with mode 0600. For its content after an error, see [`Replacement::finish`].
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut new = Replacement::begin(path)?;
    new.write_all(content)?;
    new.finish()
}

/// As [`replace`], but a file that exists stays as it is, even if another process has created it a moment ago.
pub fn create(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut new = Replacement::begin(path)?;
    new.write_all(content)?;
    new.file.as_file().sync_all()?;
    match new.file.persist_noclobber(path) {
        Err(failed) if failed.error.kind() != io::ErrorKind::AlreadyExists => Err(failed.error),
        _ => sync(directory(path)),
    }
}

/// Renames `from` to `to` in the same directory, durably.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync(directory(to))
}

/// Makes the content of a file, or the names in a directory, survive a power failure.
pub fn sync(path: &Path) -> io::Result<()> {
    match File::open(path)?.sync_all() {
        // Some file systems, mostly of networks, cannot sync directories (fsync(2), EINVAL). SQLite ignores that too.
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}

/// The result of an operation on a file; none if the file does not exist.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The content of a file; none if it does not exist.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    if_exists(fs::read(path))
}

/// The content of a file that a user names, or of standard input for `-`. The limit is that of [`read_limited`].
pub fn read_input(path: &Path, limit_mib: u64) -> io::Result<Vec<u8>> {
    if path.as_os_str() == "-" {
        read_limited(io::stdin().lock(), limit_mib)
    } else {
        read_limited(File::open(path)?, limit_mib)
    }
}

/// Reads to the end, but at most one byte past the limit. Pipes and devices have no size that could be checked first. A
/// larger source is an error.
pub fn read_limited(source: impl Read, limit_mib: u64) -> io::Result<Vec<u8>> {
    let limit = limit_mib << 20;
    let mut bytes = Vec::new();
    if source.take(limit + 1).read_to_end(&mut bytes)? as u64 > limit {
        let message = format!("it is larger than the limit of {limit_mib} MiB; check that it is the right file");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

/// Removes a file. Returns false if it did not exist.
pub fn remove(path: &Path) -> io::Result<bool> {
    Ok(if_exists(fs::remove_file(path))?.is_some())
}

/// Creates `dir` with mode 0700, and sets that mode if it already exists. Directories above it are created with the
/// usual mode. Fails if it belongs to another user.
pub fn private_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(directory(dir))?;
    DirBuilder::new().recursive(true).mode(PRIVATE).create(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(PRIVATE))
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    fn names(dir: &Path) -> Vec<String> {
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    #[test]
    fn replaced_file_is_private_and_complete() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        assert_eq!(read(&path).unwrap(), None);
        fs::write(&path, "a long old content").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        replace(&path, b"new").unwrap();
        assert_eq!(read(&path).unwrap().unwrap(), b"new");
        assert_eq!(mode(&path), 0o600);
        assert_eq!(names(dir.path()), ["key"]);
    }

    #[test]
    fn unfinished_content_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        fs::write(&path, "old").unwrap();
        let mut new = Replacement::begin(&path).unwrap();
        new.write_all(b"half").unwrap();
        assert!(names(dir.path()).iter().any(|name| name.starts_with(UNFINISHED)));
        drop(new);
        assert_eq!((read(&path).unwrap().unwrap(), names(dir.path())), (b"old".to_vec(), vec!["backup".to_owned()]));
        // The new content cannot take the place of a directory.
        fs::create_dir(dir.path().join("directory")).unwrap();
        assert!(replace(&dir.path().join("directory"), b"new").is_err());
        assert_eq!(names(dir.path()).len(), 2);
    }

    #[test]
    fn missing_files_are_no_errors() {
        let dir = tempfile::tempdir().unwrap();
        let (old, new) = (dir.path().join("old"), dir.path().join("new"));
        assert!(!remove(&old).unwrap());
        fs::write(&old, "").unwrap();
        rename(&old, &new).unwrap();
        assert!(remove(&new).unwrap());
        assert!(remove(dir.path()).is_err(), "it is a directory");
        assert!(rename(&old, &new).is_err());
    }

    #[test]
    fn only_the_private_directory_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let (above, private) = (dir.path().join("data"), dir.path().join("data/keys"));
        private_dir(&private).unwrap();
        assert_eq!(mode(&private), 0o700);
        assert_ne!(mode(&above), 0o700);
        fs::set_permissions(&private, Permissions::from_mode(0o755)).unwrap();
        private_dir(&private).unwrap();
        assert_eq!(mode(&private), 0o700);
    }

    #[test]
    fn file_system_without_directory_sync_is_accepted() {
        sync(Path::new("/proc/self")).unwrap();
        assert!(sync(Path::new("/proc/self/absent")).is_err());
    }

    #[test]
    fn input_over_the_limit_is_refused_not_cut() {
        assert_eq!(read_limited(io::repeat(0).take(1 << 20), 1).unwrap().len(), 1 << 20);
        let error = read_limited(io::repeat(0), 1).unwrap_err();
        assert!(error.to_string().contains("limit of 1 MiB"), "{error}");
    }
}
