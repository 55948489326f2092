//! Lists, reads and packs the files of one file system, whichever reader has it.
//!
//! A guest can put any bytes into a name. So archives are written here, and have only names that stay inside their top directory.

use std::{
    ffi::OsStr,
    fmt,
    io::{self, Read, Write},
    os::unix::ffi::OsStrExt as _,
    path::Path,
};

use tar::{Builder, EntryType, Header};

use super::WHOLE_DISK;
use crate::{BackupError, Result};

/// Linux's limit. It also ends the walk through a directory that contains itself.
const PATH_MAX: usize = 4096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    File,
    Directory,
    Link,
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// As the guest chose it: it may contain control characters. Bytes that are not UTF-8 are replaced.
    pub name: String,
    pub kind: Kind,
    /// In bytes.
    pub size: u64,
    /// The permissions, with the bits for set-user-id, set-group-id and sticky.
    pub mode: u32,
    pub owner: u32,
    pub group: u32,
    /// In seconds since 1970.
    pub modified: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Stat {
    pub(super) kind: Kind,
    pub(super) size: u64,
    pub(super) mode: u32,
    pub(super) owner: u32,
    pub(super) group: u32,
    pub(super) modified: u64,
}

/// Paths are absolute, and links are followed only within the file system.
pub(super) trait FileSystem {
    /// None if there is no such file. `follow` is about the last part of the path.
    fn stat(&mut self, path: &[u8], follow: bool) -> Result<Option<Stat>>;
    /// The entries of a directory, without `.` and `..`.
    fn entries(&mut self, path: &[u8]) -> Result<Vec<(Vec<u8>, Stat)>>;
    fn link(&mut self, path: &[u8]) -> Result<Vec<u8>>;
    /// Gives exactly `size` bytes, or an error that wraps a [`BackupError`].
    fn open(&mut self, path: &[u8], size: u64) -> Result<Box<dyn Read + '_>>;
}

/// One file system. Paths start at its root.
pub struct Tree {
    files: Box<dyn FileSystem>,
    /// If the disk has more than this one: its name, and the others.
    among: Option<String>,
}

impl fmt::Debug for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tree").field("among", &self.among).finish_non_exhaustive()
    }
}

impl Tree {
    pub(super) fn new(files: impl FileSystem + 'static, among: Option<String>) -> Self {
        Self { files: Box::new(files), among }
    }

    /// What a path leads to. Its name is the last part of the path, or `files` if it has none.
    pub fn entry(&mut self, path: &str) -> Result<Entry> {
        let (path, stat) = self.find(path)?;
        Ok(entry(name_of(&path), stat))
    }

    /// The entries of a directory, sorted by name. For any other path, its own entry.
    pub fn list(&mut self, path: &str) -> Result<Vec<Entry>> {
        let (path, stat) = self.find(path)?;
        if stat.kind != Kind::Directory {
            return Ok(vec![entry(name_of(&path), self.files.stat(&path, false)?.unwrap_or(stat))]);
        }
        Ok(self.entries(&path)?.iter().map(|(name, stat)| entry(name, *stat)).collect())
    }

    /// The size of a regular file. It fails for the same paths as [`Self::get`].
    pub fn size(&mut self, path: &str) -> Result<u64> {
        match self.find(path)?.1 {
            Stat { kind: Kind::File, size, .. } => Ok(size),
            Stat { kind: Kind::Directory, .. } => {
                Err(BackupError::NoFile(format!("{path} is a directory; name a file in it, or ask for an archive")))
            }
            Stat { kind: Kind::Link, .. } => Err(self.missing(&format!("the target of the link {path}"))),
            Stat { kind: Kind::Other, .. } => Err(BackupError::NoFile(format!("{path} is not a regular file"))),
        }
    }

    /// Writes the content of a regular file to `out`, and returns its size.
    pub fn get(&mut self, path: &str, out: &mut dyn Write) -> Result<u64> {
        let size = self.size(path)?;
        let whole = self.absolute(path)?;
        io::copy(&mut self.files.open(&whole, size)?, out).map_err(|error| unwritten(path, error))
    }

    /// Writes a tar archive with one top entry, named as by [`Self::entry`]. Each directory comes before what it contains.
    /// Devices, pipes and sockets are left out, and each hard link is a file of its own.
    pub fn pack(&mut self, path: &str, out: &mut dyn Write) -> Result<()> {
        let (top, stat) = self.find(path)?;
        let failed = |error| unwritten(path, error);
        let mut archive = Builder::new(out);
        let mut waiting = vec![(entry(name_of(&top), stat).name.into_bytes(), top, stat)];
        while let Some((name, path, stat)) = waiting.pop() {
            let mut header = Header::new_gnu();
            header.set_mode(stat.mode);
            header.set_uid(stat.owner.into());
            header.set_gid(stat.group.into());
            header.set_mtime(stat.modified);
            header.set_size(0);
            let inside = OsStr::from_bytes(&name);
            match stat.kind {
                Kind::File => {
                    header.set_entry_type(EntryType::Regular);
                    header.set_size(stat.size);
                    archive.append_data(&mut header, inside, self.files.open(&path, stat.size)?).map_err(failed)?;
                }
                Kind::Link => {
                    header.set_entry_type(EntryType::Symlink);
                    let target = self.files.link(&path)?;
                    // `append_link` would tidy the target, so it gets only those that do not fit into the header.
                    match header.set_link_name_literal(&target) {
                        Ok(()) => archive.append_data(&mut header, inside, io::empty()),
                        Err(_) => archive.append_link(&mut header, inside, OsStr::from_bytes(&target)),
                    }
                    .map_err(failed)?;
                }
                Kind::Directory => {
                    header.set_entry_type(EntryType::Directory);
                    archive.append_data(&mut header, inside, io::empty()).map_err(failed)?;
                    for (child, stat) in self.entries(&path)?.into_iter().rev() {
                        waiting.push((joined(&name, &child), joined(&path, &child), stat));
                    }
                }
                Kind::Other => {}
            }
        }
        archive.finish().map_err(failed)
    }

    /// Follows a link, unless it leads nowhere.
    fn find(&mut self, path: &str) -> Result<(Vec<u8>, Stat)> {
        let whole = self.absolute(path)?;
        let found = match self.files.stat(&whole, true)? {
            None => self.files.stat(&whole, false)?,
            found => found,
        };
        Ok((whole, found.ok_or_else(|| self.missing(path))?))
    }

    /// A name that is not UTF-8 is found as it is listed.
    fn absolute(&mut self, path: &str) -> Result<Vec<u8>> {
        if path.contains('\0') || path.len() >= PATH_MAX {
            return Err(BackupError::NoFile("the path is too long, or has a null byte".to_owned()));
        }
        let mut whole = b"/".to_vec();
        for part in path.split('/').filter(|part| !part.is_empty()) {
            let mut names = Vec::new();
            if part.contains(char::REPLACEMENT_CHARACTER)
                && self.files.stat(&whole, true)?.is_some_and(|stat| stat.kind == Kind::Directory)
            {
                names = self.entries(&whole)?;
                names.retain(|(name, _)| String::from_utf8_lossy(name) == part);
            }
            if names.len() > 1 {
                return Err(BackupError::NoFile(format!("several names look like {part}; get their directory")));
            }
            whole = joined(&whole, names.first().map_or(part.as_bytes(), |(name, _)| name));
        }
        Ok(whole)
    }

    fn entries(&mut self, path: &[u8]) -> Result<Vec<(Vec<u8>, Stat)>> {
        let mut entries = self.files.entries(path)?;
        entries.sort_by(|(a, _), (b, _)| a.cmp(b));
        let is_odd = |name: &[u8]| matches!(name, b"" | b"." | b"..") || name.contains(&b'/') || name.contains(&0);
        let why = if entries.iter().any(|(name, _)| is_odd(name)) {
            "it has a name that no file can have"
        } else if entries.array_windows().any(|[(a, _), (b, _)]| a == b) {
            "it has a name twice"
        } else if path.len() >= PATH_MAX {
            "its path is too long"
        } else {
            return Ok(entries);
        };
        Err(unreadable(path, why))
    }

    fn missing(&self, what: &str) -> BackupError {
        BackupError::NoFile(format!("{what} does not exist in {}", self.among.as_deref().unwrap_or("the backup")))
    }
}

pub(super) fn joined(directory: &[u8], name: &[u8]) -> Vec<u8> {
    [directory.strip_suffix(b"/").unwrap_or(directory), name].join(&b'/')
}

pub(super) fn unreadable(path: &[u8], why: impl fmt::Display) -> BackupError {
    BackupError::Unsupported(format!("could not read {:?}: {why}; {WHOLE_DISK}", String::from_utf8_lossy(path)))
}

fn name_of(path: &[u8]) -> &[u8] {
    Path::new(OsStr::from_bytes(path)).file_name().map_or(b"files", OsStr::as_bytes)
}

fn entry(name: &[u8], Stat { kind, size, mode, owner, group, modified }: Stat) -> Entry {
    Entry { name: String::from_utf8_lossy(name).into_owned(), kind, size, mode, owner, group, modified }
}

fn unwritten(path: &str, error: io::Error) -> BackupError {
    error.downcast().unwrap_or_else(|error| BackupError::Source(format!("could not write {path}: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every directory has these names, which are directories again.
    struct Hostile(&'static [&'static [u8]]);

    const DIRECTORY: Stat = Stat { kind: Kind::Directory, size: 0, mode: 0o755, owner: 0, group: 0, modified: 0 };

    impl FileSystem for Hostile {
        fn stat(&mut self, _: &[u8], _: bool) -> Result<Option<Stat>> {
            Ok(Some(DIRECTORY))
        }

        fn entries(&mut self, _: &[u8]) -> Result<Vec<(Vec<u8>, Stat)>> {
            Ok(self.0.iter().map(|name| (name.to_vec(), DIRECTORY)).collect())
        }

        fn link(&mut self, _: &[u8]) -> Result<Vec<u8>> {
            unreachable!()
        }

        fn open(&mut self, _: &[u8], _: u64) -> Result<Box<dyn Read + '_>> {
            unreachable!()
        }
    }

    #[test]
    fn impossible_names_and_loops_are_not_packed() {
        let cases: [(&[&[u8]], &str); 5] = [
            (&[b"../x"], "no file can have"),
            (&[b".."], "no file can have"),
            (&[b""], "no file can have"),
            (&[b"a", b"b", b"a"], "twice"),
            (&[b"a directory that contains itself"], "too long"),
        ];
        for (names, why) in cases {
            let error = Tree::new(Hostile(names), None).pack("/srv", &mut io::sink()).unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
        }
    }
}
