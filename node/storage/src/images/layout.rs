//! Where images lie in the data directory, and the only ways by which a file gets or loses its place.
//!
//! ```text
//!   images/<blake3>.qcow2   .raw   .iso            whole, verified, 0444, never written to again
//!   images/<blake3>.obao                           its BLAKE3 tree in groups of 16 KiB: what peers are served with; its
//!                                                  modification time is the image's when that was verified
//!   images/.<blake3>.part   .<blake3>.part.obao    being fetched: what is in it is verified again before it is gone on with
//!   images/.import-*                               being imported: of no use after a crash, removed at the next start
//!   images/.download-<key>                         the beginning of a download that a checksum will verify
//!   images/.user-<owner>                           a node that uses the directory
//! ```

use super::{
    ImageError,
    integrity::{Health, mark_verified},
};
use crate::{
    owner::{Owner, is_inside},
    room::Room,
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    fs::{self, File, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};
use tempfile::NamedTempFile;
use waifud_common::files;
use waifud_model::{digest::Blake3, size::ByteSize, template::ImageFormat};

/// How temporary names of imports begin.
const IMPORT: &str = ".import-";
/// How the names of partial downloads begin that survive a restart.
const DOWNLOAD: &str = ".download-";
/// How temporary names of fetches end.
const PART: &str = ".part";
const TREE: &str = ".obao";
/// Images are never written to again. Readable by all: the hypervisor runs under an account of its own.
const MODE: u32 = 0o444;

const FORMATS: [ImageFormat; 3] = [ImageFormat::Qcow2, ImageFormat::Raw, ImageFormat::Iso];

const fn suffix(format: ImageFormat) -> &'static str {
    match format {
        ImageFormat::Qcow2 => "qcow2",
        ImageFormat::Raw => "raw",
        ImageFormat::Iso => "iso",
    }
}

#[derive(Debug, Clone)]
pub(super) struct Layout {
    pub(super) dir: PathBuf,
    pub(super) owner: Option<Owner>,
    /// What images leave free, if that is configured.
    reserve: Option<ByteSize>,
    /// Images that were read and found damaged, and their modification times then.
    pub(super) damaged: Arc<Mutex<BTreeMap<Blake3, (Health, SystemTime)>>>,
}

impl Layout {
    /// Opens `dir`, makes it if need be, and removes what interrupted imports left.
    pub(super) fn open(dir: PathBuf, reserve: Option<ByteSize>, owner: Option<Owner>) -> Result<Self, ImageError> {
        make(&dir)?;
        let is_inside = is_inside(&dir);
        let dir = dir.canonicalize().map_err(ImageError::io("find", &dir))?;
        let layout = Self { dir, owner, reserve, damaged: Arc::default() };
        layout.owner.iter().try_for_each(|me| layout.succeed(me, is_inside))?;
        let is_alone = layout.other_users()?.is_empty();
        for name in layout.names()? {
            if is_alone && name.starts_with(IMPORT) {
                layout.unlink(&layout.dir.join(name))?;
            }
        }
        Ok(layout)
    }

    /// Makes the directory again if somebody deleted it.
    pub(super) fn make(&self) -> Result<(), ImageError> {
        make(&self.dir)
    }

    /// Where a version is, if it is here.
    pub(super) fn find(&self, version: Blake3) -> Option<(PathBuf, ImageFormat)> {
        FORMATS.into_iter().map(|format| (self.image(version, format), format)).find(|(path, _)| path.is_file())
    }

    /// All versions that are here, in order.
    pub(super) fn list(&self) -> Result<Vec<Blake3>, ImageError> {
        let version = |name: &String| Some(Self::version_and_format(name)?.0);
        let mut found: Vec<_> = self.names()?.iter().filter_map(version).collect();
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    pub(super) fn version_and_format(name: &str) -> Option<(Blake3, ImageFormat)> {
        let (version, format) = name.split_once('.')?;
        let format = FORMATS.into_iter().find(|known| suffix(*known) == format)?;
        Some((version.parse().ok()?, format))
    }

    pub(super) fn image(&self, version: Blake3, format: ImageFormat) -> PathBuf {
        self.dir.join(format!("{version}.{}", suffix(format)))
    }

    pub(super) fn tree(&self, version: Blake3) -> PathBuf {
        self.dir.join(format!("{version}{TREE}"))
    }

    /// Where a version's bytes and tree are while they are being fetched.
    pub(super) fn part(&self, version: Blake3) -> (PathBuf, PathBuf) {
        (self.dir.join(format!(".{version}{PART}")), self.dir.join(format!(".{version}{PART}{TREE}")))
    }

    /// Where the beginning of a download is. A power cut may damage it, so it survives a restart only if a checksum
    /// will verify it.
    pub(super) fn partial(&self, key: Blake3, has_checksum: bool) -> PathBuf {
        self.dir.join(format!("{}{key}", if has_checksum { DOWNLOAD } else { IMPORT }))
    }

    /// The partial downloads that were not written to for `age`, with their keys.
    pub(super) fn old_partials(&self, age: Duration) -> Result<Vec<(Blake3, PathBuf)>, ImageError> {
        let old = |name: &String| {
            let key = name.strip_prefix(DOWNLOAD).or(name.strip_prefix(IMPORT))?.parse().ok()?;
            let path = self.dir.join(name);
            (path.metadata().ok()?.modified().ok()?.elapsed().ok()? >= age).then_some((key, path))
        };
        Ok(self.names()?.iter().filter_map(old).collect())
    }

    /// A new temporary file. It is gone when it is dropped, or at the next start.
    pub(super) fn temporary(&self) -> Result<NamedTempFile, ImageError> {
        self.make()?;
        tempfile::Builder::new()
            .prefix(IMPORT)
            .tempfile_in(&self.dir)
            .map_err(ImageError::io("create a file in", &self.dir))
    }

    /// Gives verified bytes and their tree their final names. The image's own comes last: where it is, all is.
    pub(super) fn publish(
        &self,
        version: Blake3,
        format: ImageFormat,
        image: &Path,
        tree: &Path,
    ) -> Result<PathBuf, ImageError> {
        let to = self.image(version, format);
        mark_verified(image, tree).map_err(ImageError::io("mark", tree))?;
        for (from, to) in [(tree, &self.tree(version)), (image, &to)] {
            let file = File::open(from).map_err(ImageError::io("open", from))?;
            file.set_permissions(Permissions::from_mode(MODE)).map_err(ImageError::io("protect", from))?;
            file.sync_all().map_err(ImageError::io("write", from))?;
            files::rename(from, to).map_err(ImageError::io("rename", from))?;
        }
        Ok(to)
    }

    /// Removes a version, the image first, so that a tree without an image is all a crash can leave.
    pub(super) fn remove(&self, version: Blake3) -> Result<(), ImageError> {
        let (part, part_tree) = self.part(version);
        let formats = FORMATS.map(|format| self.image(version, format));
        for path in formats.into_iter().chain([self.tree(version), part, part_tree]) {
            self.unlink(&path)?;
        }
        files::sync(&self.dir).map_err(ImageError::io("write", &self.dir))
    }

    /// Versions of which a part was fetched.
    pub(super) fn parts(&self) -> Result<Vec<Blake3>, ImageError> {
        let part = |name: &String| name.strip_circumfix('.', PART)?.parse().ok();
        let mut found: Vec<_> = self.names()?.iter().filter_map(part).collect();
        found.sort_unstable();
        Ok(found)
    }

    /// Fails if `needed` more bytes do not fit beside the node's reserve.
    pub(super) fn require(&self, needed: ByteSize) -> Result<(), ImageError> {
        let free = self.free()?;
        if needed > free { Err(ImageError::NoSpace { dir: self.dir.clone(), needed, free }) } else { Ok(()) }
    }

    /// An error of writing, told as what it is when the disk is full. `needed` is how much there is to write.
    pub(super) fn write_error(&self, path: &Path, needed: ByteSize, source: io::Error) -> ImageError {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                ImageError::NoSpace { dir: self.dir.clone(), needed, free: self.free().unwrap_or(ByteSize::ZERO) }
            }
            _ => ImageError::Io { doing: "write", path: path.to_owned(), source },
        }
    }

    /// What images may still take.
    pub(super) fn free(&self) -> Result<ByteSize, ImageError> {
        let room = Room::of(&self.dir).map_err(ImageError::io("measure", &self.dir))?;
        Ok(room.free.saturating_sub(room.reserve(self.reserve)))
    }

    pub(super) fn names(&self) -> Result<Vec<String>, ImageError> {
        self.make()?;
        let entries = fs::read_dir(&self.dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        let entries = entries.map_err(ImageError::io("list", &self.dir))?;
        Ok(entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
    }

    pub(super) fn unlink(&self, path: &Path) -> Result<(), ImageError> {
        files::remove(path).map(drop).map_err(ImageError::io("remove", path))
    }
}

/// Others may enter but not list: the hypervisor's account opens images by name.
fn make(dir: &Path) -> Result<(), ImageError> {
    fs::DirBuilder::new().recursive(true).mode(0o711).create(dir).map_err(ImageError::io("create", dir))
}
