//! The local files that an app gets, by their paths relative to its project's directory, and their form in a request.

use super::ignored::Ignored;
use crate::exit::Failure;
use std::{
    collections::BTreeMap,
    fs::{self, Metadata},
    io::{self, BufWriter, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Component, Path, PathBuf},
};
use tempfile::NamedTempFile;
use waifud_api::{app::AppUp, exit::Exit};
use waifud_model::size::ByteSize;

/// The most that is sent. It passes through the guest agent, at every `up`.
const SIZE_MAX: ByteSize = ByteSize::gib(1);
/// What a member of a tar archive needs beside its content, at most. This also limits their number.
const HEADER: u64 = 1024;
/// The most JSON for files in a request. The server accepts 1 MiB.
const INLINE_MAX: usize = 512 << 10;
/// The name of the project's directory in the guest and in the archive.
const IN_GUEST: &str = "app";

#[derive(Debug, Clone, Default)]
pub(super) struct Upload {
    entries: BTreeMap<PathBuf, Entry>,
    size: u64,
}

#[derive(Debug, Clone)]
struct Entry {
    local: PathBuf,
    metadata: Metadata,
    /// False if it is only part of a directory.
    is_named: bool,
}

pub(super) fn fault(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |source| Failure::File { path: path.display().to_string(), source }
}

/// An absolute path without `.` and `..`. Like Compose, it does not look at symbolic links.
pub(super) fn normal(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            normal.pop();
        } else {
            normal.push(part);
        }
    }
    normal
}

/// The name under which a [`normal`] path is sent; none if it needs more than one `..`.
pub(super) fn name_of(dir: &Path, path: &Path) -> Option<PathBuf> {
    let beside = || Some(Path::new("..").join(path.strip_prefix(dir.parent()?).ok()?));
    path.strip_prefix(dir).map(Path::to_owned).ok().or_else(beside)
}

/// Fails for a directory beside the project's that would take its place in the guest.
pub(super) fn check_name(name: &Path) -> Result<(), Failure> {
    if !name.starts_with(Path::new("..").join(IN_GUEST)) {
        return Ok(());
    }
    let message = format!("../{IN_GUEST} cannot be sent, because the project's own directory has that name in the VM");
    Err(Failure::ended(Exit::Failed, message, "rename it, or move the Compose file one directory up"))
}

impl Upload {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn has(&self, name: &Path) -> bool {
        self.entries.contains_key(name)
    }

    /// Adds a file, or a directory with all that it holds but `.git` and what is ignored. Only `local` itself is followed
    /// if it is a link.
    pub(super) fn add(&mut self, name: PathBuf, local: &Path, ignored: &Ignored) -> Result<(), Failure> {
        let metadata = local.metadata().map_err(fault(local))?;
        let mut waiting = vec![(name, Entry { local: local.to_owned(), metadata, is_named: true })];
        while let Some((name, entry)) = waiting.pop() {
            let kind = entry.metadata.file_type();
            // Sockets and devices cannot work in another machine.
            if !(kind.is_dir() || kind.is_file() || kind.is_symlink()) {
                continue;
            }
            check_name(&name)?;
            match self.entries.get(&name) {
                None => self.size = self.size.saturating_add(entry.metadata.len()).saturating_add(HEADER),
                // An earlier call may have ignored a part of it.
                Some(known) if known.metadata.is_dir() => {}
                Some(_) => continue,
            }
            if self.size > SIZE_MAX.as_bytes() {
                let message = format!("with {}, the files of the project are larger than {SIZE_MAX}", local.display());
                let hint = "list what a build does not need in .dockerignore; for data, use a volume and fill it with waifuctl file push";
                return Err(Failure::ended(Exit::Failed, message, hint));
            }
            if kind.is_dir() {
                for inner in fs::read_dir(&entry.local).map_err(fault(&entry.local))? {
                    let inner = inner.map_err(fault(&entry.local))?;
                    let path = inner.path();
                    let metadata = inner.metadata().map_err(fault(&path))?;
                    let is_ignored = path.strip_prefix(local).is_ok_and(|path| ignored.has(path, metadata.is_dir()));
                    if inner.file_name() != ".git" && !is_ignored {
                        waiting.push((name.join(inner.file_name()), Entry { local: path, metadata, is_named: false }));
                    }
                }
            }
            self.entries.entry(name).or_insert(entry);
        }
        Ok(())
    }

    /// Puts small public texts into the request, and the other files into an archive. A file that the request has wins.
    pub(super) fn pack(&self, up: &mut AppUp) -> Result<Option<NamedTempFile>, Failure> {
        let mut room = INLINE_MAX;
        let mut others = Vec::new();
        for (name, entry) in &self.entries {
            if name.to_str().is_some_and(|name| up.files.contains_key(name)) {
                continue;
            }
            let is_plain =
                entry.is_named && entry.metadata.is_file() && entry.metadata.permissions().mode() & 0o115 == 0o004;
            if is_plain
                && entry.metadata.len() <= room as u64
                && let Some(name) = name.to_str()
                && let Ok(text) = String::from_utf8(fs::read(&entry.local).map_err(fault(&entry.local))?)
                && !text.contains('\0')
                && let Some(left) = room.checked_sub(serde_json::json!([name, text]).to_string().len())
            {
                room = left;
                up.files.insert(name.to_owned(), text);
            } else {
                others.push((name, entry));
            }
        }
        if others.is_empty() {
            return Ok(None);
        }
        let failed = |source| Failure::Io { what: "the archive of the project's files", source };
        let file = NamedTempFile::new().map_err(failed)?;
        let mut archive = tar::Builder::new(BufWriter::new(file.as_file()));
        archive.sparse(false);
        for (name, entry) in others {
            let inside = name.strip_prefix("..").map_or_else(|_| Path::new(IN_GUEST).join(name), Path::to_owned);
            // The directory above the project's is the archive itself.
            if !inside.as_os_str().is_empty() {
                archive.follow_symlinks(entry.is_named);
                archive.append_path_with_name(&entry.local, inside).map_err(fault(&entry.local))?;
            }
        }
        archive.into_inner().and_then(|mut writer| writer.flush()).map_err(failed)?;
        Ok(Some(file))
    }
}
