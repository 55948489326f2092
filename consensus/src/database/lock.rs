//! Lets only one process at a time use a directory. The lock is released when the process ends.

use std::{
    fs::{File, TryLockError},
    io,
    path::Path,
};

#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error("another process uses this directory")]
    Taken,
    #[error("the lock file cannot be used")]
    Io(#[from] io::Error),
}

/// Held while the databases in the directory may be open.
#[derive(Debug)]
pub(crate) struct DirLock(File);

impl Drop for DirLock {
    /// Closing the file is not enough: a child process that is being started has a copy of it for a moment.
    fn drop(&mut self) {
        if let Err(error) = self.0.unlock() {
            tracing::warn!(%error, "could not unlock the directory of the cluster's state");
        }
    }
}

impl DirLock {
    pub(crate) fn take(dir: &Path) -> Result<Self, LockError> {
        let file = File::options().create(true).truncate(false).write(true).open(dir.join("lock"))?;
        match file.try_lock() {
            Ok(()) => Ok(Self(file)),
            Err(TryLockError::WouldBlock) => Err(LockError::Taken),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_lock_is_exclusive() {
        let dir = tempfile::tempdir().unwrap();
        let lock = DirLock::take(dir.path()).unwrap();
        assert!(matches!(DirLock::take(dir.path()), Err(LockError::Taken)));
        let _inherited = lock.0.try_clone().unwrap();
        drop(lock);
        DirLock::take(dir.path()).unwrap();
    }
}
