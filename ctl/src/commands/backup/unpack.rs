//! Unpacks the archive of a directory in a backup. It gets its name only when it is complete.
//!
//! Its names and links come from a guest. So each entry is created as a new one, in a directory that this archive has created
//! before. Nothing is then written through a link, or over a file.

use crate::{
    commands::download::{Attributes, unless_stopped},
    exit::Failure,
};
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use rustix::fs::{AtFlags, CWD, Timespec, Timestamps};
use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io::{self, Read},
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Component, Path, PathBuf},
    pin::pin,
};
use tar::{Archive, EntryType};
use tokio::io::AsyncWriteExt as _;
use tokio_util::io::SyncIoBridge;
use waifud_api::client::ClientError;

const BUFFER: usize = 256 << 10;

/// `local` must not exist.
pub(super) async fn save(archive: impl Stream<Item = Result<Bytes, ClientError>>, local: &Path) -> Result<(), Failure> {
    let fault = |source| Failure::File { path: local.display().to_string(), source };
    let parent = local.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // tempfile's own error has the temporary name.
    let new =
        tempfile::Builder::new().prefix(".waifuctl-").permissions(Permissions::from_mode(0o700)).tempdir_in(parent);
    let mut new = new.map_err(|error| fault(error.kind().into()))?;
    let (mut writer, reader) = tokio::io::duplex(BUFFER);
    let (top, reader) = (new.path().to_owned(), SyncIoBridge::new(reader));
    let unpacking = tokio::task::spawn_blocking(move || unpack(reader, &top));
    let received = unless_stopped(async move {
        let mut archive = pin!(archive);
        // If the other side has ended, it has the error.
        while let Some(chunk) = archive.next().await
            && writer.write_all(&chunk?).await.is_ok()
        {}
        Ok(())
    })
    .await;
    let unpacked = unpacking.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    received?;
    // Modes come last, and from the inside out, because they may forbid writing or entering.
    for (directory, attributes) in unpacked.map_err(fault)?.iter().rev() {
        File::open(directory).and_then(|directory| attributes.apply(&directory)).map_err(fault)?;
    }
    // This replaces at most an empty directory.
    fs::rename(new.path(), local).map_err(fault)?;
    new.disable_cleanup(true);
    Ok(())
}

/// Puts what the archive's top directory contains into `top`. Returns the directories, which still need their attributes.
fn unpack(archive: impl Read, top: &Path) -> io::Result<BTreeMap<PathBuf, Attributes>> {
    let mut directories = BTreeMap::new();
    let mut archive = Archive::new(archive);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        let refused = || io::Error::other(format!("the archive's entry {name:?} is not allowed"));
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{name:?}: {error}"));
        let attributes = Attributes { mode: entry.header().mode()?, modified: entry.header().mtime()? };
        let kind = entry.header().entry_type();
        let mut path = top.to_owned();
        path.extend(name.components().skip(1));
        if directories.is_empty() && path == top && kind == EntryType::Directory {
            directories.insert(path, attributes);
            continue;
        }
        let is_plain = name.components().all(|part| matches!(part, Component::Normal(_)));
        if !is_plain || !path.parent().is_some_and(|parent| directories.contains_key(parent)) {
            return Err(refused());
        }
        match kind {
            EntryType::Directory => {
                fs::create_dir(&path).map_err(named)?;
                directories.insert(path, attributes);
            }
            EntryType::Regular => {
                let mut file = File::create_new(&path).map_err(named)?;
                io::copy(&mut entry, &mut file).and_then(|_| attributes.apply(&file)).map_err(named)?;
            }
            EntryType::Symlink => {
                symlink(entry.link_name()?.ok_or_else(refused)?, &path).map_err(named)?;
                let time = Timespec { tv_sec: attributes.modified.try_into().unwrap_or(0), tv_nsec: 0 };
                let times = Timestamps { last_access: time, last_modification: time };
                rustix::fs::utimensat(CWD, &path, &times, AtFlags::SYMLINK_NOFOLLOW)
                    .map_err(|error| named(error.into()))?;
            }
            _ => return Err(refused()),
        }
    }
    // The answer may still break off, after what looks like the archive's end.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(directories)
}

#[cfg(test)]
mod tests {
    use super::*;
    use EntryType::{Directory, Link, Regular, Symlink};
    use futures::stream;

    /// Writes the names unchecked. Each link leads to `target`.
    fn archive(entries: &[(&str, EntryType)], target: &Path) -> Result<Bytes, ClientError> {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, kind) in [("top", Directory)].iter().chain(entries) {
            let mut header = tar::Header::new_gnu();
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_entry_type(*kind);
            header.set_link_name(target).unwrap();
            header.set_mode(0o6750);
            header.set_size(0);
            header.set_cksum();
            archive.append(&header, io::empty()).unwrap();
        }
        Ok(archive.into_inner().unwrap().into())
    }

    #[tokio::test]
    async fn no_name_leads_outside_the_directory() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let absolute = outside.path().join("x");
        let cases: [&[_]; 7] = [
            &[("top/../x", Regular)],
            &[("../x", Regular)],
            &[(absolute.to_str().unwrap(), Regular)],
            &[("top/link", Symlink), ("top/link/x", Regular)],
            &[("top/link", Symlink), ("top/link", Directory), ("top/link/x", Regular)],
            &[("top/link", Symlink), ("top/link", Regular)],
            &[("top/hard", Link)],
        ];
        for entries in cases {
            let saved = save(stream::iter([archive(entries, outside.path())]), &dir.path().join("new")).await;
            assert!(saved.is_err(), "{entries:?}");
            assert_eq!([&dir, &outside].map(|dir| fs::read_dir(dir).unwrap().count()), [0, 0], "{entries:?}");
        }
    }

    #[tokio::test]
    async fn only_complete_archives_appear_and_never_with_set_user_id() {
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new");
        let whole = || archive(&[("top/program", Regular)], dir.path());
        assert!(save(stream::iter([whole(), Err(ClientError::Unanswered(Vec::new()))]), &new).await.is_err());
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
        save(stream::iter([whole()]), &new).await.unwrap();
        assert_eq!(new.join("program").metadata().unwrap().permissions().mode() & 0o7777, 0o750);
    }
}
