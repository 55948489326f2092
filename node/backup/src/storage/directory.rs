//! A repository in a directory, which may be on NFS. A file appears under its name only when it is complete and synced.
//!
//! Only `create` makes the repository's own directory. If it is gone later, its file system is probably not mounted.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    ops::Range,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
};

use async_trait::async_trait;
use bytes::Bytes;
use waifud_common::{files, nfs::Share};

use super::{Backend, Kind, UNFINISHED, Watchdog};
use crate::{BackupError, Result};

const SUBDIRECTORIES: [Kind; 5] = [Kind::Key, Kind::Lock, Kind::Snapshot, Kind::Index, Kind::Pack];

/// What file systems and NAS devices put into a directory that their user calls empty.
const AUTOMATIC: [&str; 7] = ["lost+found", ".snapshot", ".snapshots", ".zfs", "@eaDir", "#recycle", "#snapshot"];

#[derive(Clone)]
pub(super) struct Directory {
    root: PathBuf,
    /// It is mounted before each access, unless it is.
    share: Option<Share>,
}

impl Directory {
    pub(super) const fn new(root: PathBuf, share: Option<Share>) -> Self {
        Self { root, share }
    }

    /// Runs `work` on another thread, because calls to a dead NFS server never return.
    async fn run<T: Send + 'static>(
        &self,
        action: &str,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let directory = self.clone();
        let mounted = move || directory.share.as_ref().map_or(Ok(()), Share::mount).map(|()| work(&directory));
        let result =
            tokio::task::spawn_blocking(mounted).await.unwrap_or_else(|error| Ok(Err(io::Error::other(error))));
        result.map_err(|error| BackupError::Location(error.0))?.map_err(|error| {
            let root = self.root.display().to_string();
            let cause = format!("could not {action} {root}: {error}");
            match error.kind() {
                ErrorKind::NotFound => BackupError::Missing(root),
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => BackupError::Full(root),
                ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem if self.share.is_some() => {
                    BackupError::Forbidden(format!("{cause}; export the share to this host with rw and no_root_squash"))
                }
                ErrorKind::PermissionDenied => BackupError::Denied(cause),
                ErrorKind::ReadOnlyFilesystem => BackupError::Forbidden(format!("{cause}; make it writable, or choose another directory: waifud's service may not write below /home, \
                     /root, /etc or /usr")),
                ErrorKind::NotADirectory | ErrorKind::IsADirectory => BackupError::Location(cause),
                _ => BackupError::Unreachable(cause),
            }
        })
    }

    /// Fails if the repository is gone. That tells a missing file from a missing file system.
    fn still_there(&self) -> io::Result<()> {
        // A repository that is being created has no config yet.
        fs::metadata(self.root.join(Kind::Key.directory())).map(drop)
    }

    /// New files get the permissions of the repository's directory, so that a group can share it.
    fn mode(&self) -> io::Result<u32> {
        Ok(fs::metadata(&self.root)?.permissions().mode() & 0o2770)
    }

    /// Makes a directory inside the repository, and those above it.
    fn make(&self, directory: &Path) -> io::Result<()> {
        let Some(parent) = directory.parent().filter(|_| directory != self.root && !directory.is_dir()) else {
            return Ok(());
        };
        self.make(parent)?;
        let mode = self.mode()?;
        // Without the set-group-ID bit, which systemd's RestrictSUIDSGID refuses. The kernel passes it on anyway.
        match DirBuilder::new().mode(mode & 0o777).create(directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            Err(_) => {}
            Ok(()) => undo_umask(directory, mode),
        }
        files::sync(parent)
    }

    /// The name of an entry that does not belong into a repository, if there is one.
    fn foreign(&self) -> io::Result<Option<String>> {
        for entry in files::if_exists(fs::read_dir(&self.root))?.into_iter().flatten() {
            let name = entry?.file_name().to_string_lossy().into_owned();
            let ours = SUBDIRECTORIES.iter().any(|kind| kind.directory() == name) || name.contains(UNFINISHED);
            if !ours && !AUTOMATIC.contains(&name.as_str()) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }
}

/// Some file systems, such as CIFS, have no permissions to set. They are no less usable for that.
fn undo_umask(path: &Path, mode: u32) {
    if let Err(error) = fs::set_permissions(path, Permissions::from_mode(mode)) {
        tracing::debug!(path = %path.display(), %error, "could not set permissions");
    }
}

fn walk(entries: fs::ReadDir, found: &mut Vec<(String, u64)>, watchdog: &Watchdog) -> io::Result<()> {
    for entry in entries {
        let entry = entry?;
        watchdog.reset();
        let name = entry.file_name().to_string_lossy().into_owned();
        // Locks and unfinished files come and go.
        match files::if_exists(fs::metadata(entry.path()))? {
            Some(metadata) if metadata.is_file() => found.push((name, metadata.len())),
            Some(metadata) if metadata.is_dir() && name.len() == 2 => {
                walk(fs::read_dir(entry.path())?, found, watchdog)?;
            }
            _ => {}
        }
    }
    Ok(())
}

#[async_trait]
impl Backend for Directory {
    async fn create(&self, _: Watchdog) -> Result<()> {
        if let Some(name) = self.run("read", Self::foreign).await? {
            return Err(BackupError::Location(format!(
                "{} is not a backup repository and is not empty (it contains {name:?}); use an empty or a new directory",
                self.root.display()
            )));
        }
        let lacks_parent = |this: &Self| Ok(this.root.parent().is_some_and(|parent| !parent.is_dir()));
        if self.run("read", lacks_parent).await? {
            return Err(BackupError::Location(format!(
                "the directory above {} does not exist; check the path, and mount its file system or create that directory",
                self.root.display()
            )));
        }
        self.run("create", |this| {
            if let Some(parent) = this.root.parent().filter(|_| !this.root.is_dir()) {
                files::private_dir(&this.root)?;
                files::sync(parent)?;
            }
            SUBDIRECTORIES.iter().try_for_each(|kind| this.make(&this.root.join(kind.directory())))
        })
        .await
    }

    async fn list(&self, kind: Kind, watchdog: Watchdog) -> Result<Vec<(String, u64)>> {
        self.run("list the files in", move |this| {
            let mut found = Vec::new();
            match files::if_exists(fs::read_dir(this.root.join(kind.directory())))? {
                Some(entries) => walk(entries, &mut found, &watchdog)?,
                None => this.still_there()?,
            }
            Ok(found)
        })
        .await
    }

    async fn read(&self, kind: Kind, name: &str, range: Option<Range<u64>>, _: Watchdog) -> Result<Option<Bytes>> {
        let path = self.root.join(kind.path(name));
        self.run("read from", move |this| {
            let Some(mut file) = files::if_exists(File::open(path))? else {
                return if kind == Kind::Config { Ok(None) } else { this.still_there().map(|()| None) };
            };
            let size = file.metadata()?.len();
            let range = range.unwrap_or(0..size);
            let length = range.end.min(size).saturating_sub(range.start);
            let mut content = Vec::new();
            content.try_reserve_exact(length as usize).map_err(io::Error::other)?;
            file.seek(SeekFrom::Start(range.start))?;
            file.take(length).read_to_end(&mut content)?;
            Ok(Some(content.into()))
        })
        .await
    }

    async fn write(&self, kind: Kind, name: &str, content: Bytes, _: Watchdog) -> Result<()> {
        let path = self.root.join(kind.path(name));
        let prefix = format!("{name}{UNFINISHED}");
        self.run("write to", move |this| {
            let directory = path.parent().unwrap_or(&this.root);
            this.still_there()?;
            this.make(directory)?;
            let mut file = tempfile::Builder::new().prefix(&prefix).tempfile_in(directory)?;
            undo_umask(file.path(), this.mode()? & 0o660);
            file.as_file_mut().write_all(&content)?;
            file.as_file().sync_all()?;
            file.persist(&path)?;
            files::sync(directory)
        })
        .await
    }

    async fn remove(&self, kind: Kind, name: &str, _: Watchdog) -> Result<()> {
        let path = self.root.join(kind.path(name));
        self.run("delete in", move |this| {
            // Synced, because an index that came back after a power failure would name packs that were deleted later.
            if files::remove(&path)? { files::sync(path.parent().unwrap_or(&this.root)) } else { this.still_there() }
        })
        .await
    }
}
