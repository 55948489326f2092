//! Notices images whose files changed after they were verified. In: an image and its BLAKE3 tree; out: whether its bytes are
//! still those of its version. Files under a version's name are never written to, so a changed modification time means that
//! somebody else wrote: only then is the file read. The tree's modification time holds the one that the image had when it was
//! verified, so no restart forgets it, and images of earlier releases are verified once.

use super::{ImageError, layout::Layout, tree::Tree};
use nix::errno::Errno;
use std::{
    fs::{self, File, FileTimes, Permissions},
    io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};
use waifud_model::{digest::Blake3, size::ByteSize, template::ImageFormat};

/// What reading an image showed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    /// Every byte is the version's.
    Whole,
    /// Some bytes are others, or missing.
    Damaged,
    /// The disk does not give all of it back.
    Unreadable,
}

/// How a version is here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Held {
    Missing,
    /// As it was when it was verified, by its modification time.
    Verified(PathBuf),
    /// It has to be read to know whether it is whole.
    Changed(PathBuf, ImageFormat),
}

impl Layout {
    /// How a version is here. Reads no image.
    pub(super) fn held(&self, version: Blake3) -> Held {
        match self.find(version) {
            None => Held::Missing,
            Some((path, format)) => {
                let verified = modified(&self.tree(version));
                let is_same = verified.is_ok_and(|verified| modified(&path).is_ok_and(|now| now == verified));
                if is_same { Held::Verified(path) } else { Held::Changed(path, format) }
            }
        }
    }

    /// Reads a whole version and compares it with its digest. What was found damaged is not read again before it changes.
    pub(super) fn verify(&self, version: Blake3, image: &Path) -> Result<Health, ImageError> {
        let now = modified(image).map_err(ImageError::io("read", image))?;
        let known = self.damaged.lock().get(&version).filter(|(_, at)| *at == now).map(|(health, _)| *health);
        if let Some(health) = known {
            return Ok(health);
        }
        let health = self.compare(version, image)?;
        if health == Health::Whole {
            self.damaged.lock().remove(&version);
            let tree = self.tree(version);
            mark_verified(image, &tree).map_err(ImageError::io("mark", tree))?;
        } else {
            self.suspect_damage(version)?;
            self.damaged.lock().insert(version, (health, now));
        }
        Ok(health)
    }

    /// Reads a version. A damaged tree beside a good image is made again.
    fn compare(&self, version: Blake3, image: &Path) -> Result<Health, ImageError> {
        let tree = self.tree(version);
        if matches!(is_whole(version, image, &tree), Ok(true)) {
            return Ok(Health::Whole);
        }
        let rebuilt = self.temporary()?;
        match Tree::build(image, rebuilt.path()) {
            Ok(root) if root == version => {
                fs::rename(rebuilt.path(), &tree).map_err(ImageError::io("rename", rebuilt.path()))?;
                Ok(Health::Whole)
            }
            Ok(_) => Ok(Health::Damaged),
            Err(error) if error.raw_os_error() == Some(Errno::EIO as i32) => Ok(Health::Unreadable),
            Err(error) => Err(self.write_error(image, ByteSize::ZERO, error)),
        }
    }

    /// Reads a version that did not change since it was verified. False if its bytes did.
    pub(super) fn reread(&self, version: Blake3) -> Result<bool, ImageError> {
        let Held::Verified(image) = self.held(version) else { return Ok(true) };
        if matches!(is_whole(version, &image, &self.tree(version)), Ok(true)) {
            return Ok(true);
        }
        self.suspect_damage(version)?;
        Ok(false)
    }

    /// Has the version read again before it is used.
    pub(super) fn suspect_damage(&self, version: Blake3) -> Result<(), ImageError> {
        let tree = self.tree(version);
        let marked = File::open(&tree).and_then(|file| file.set_modified(SystemTime::UNIX_EPOCH));
        match marked {
            // Without a tree it is doubted already.
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(ImageError::io("mark", tree)(error)),
            _ => Ok(()),
        }
    }

    /// Gives a damaged image the place of an unfinished fetch: what is good of it need not travel again, and a guest that has
    /// the file open finds the bytes repaired.
    pub(super) fn set_aside(&self, version: Blake3, format: ImageFormat) -> Result<Aside<'_>, ImageError> {
        let (image, (part, part_tree)) = (self.image(version, format), self.part(version));
        let aside = Aside { layout: self, version, format };
        for (from, to) in [(self.tree(version), part_tree), (image, part)] {
            match fs::rename(&from, to) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(ImageError::io("rename", from)(error));
                }
                _ => {}
            }
        }
        let part = &self.part(version).0;
        fs::set_permissions(part, Permissions::from_mode(0o644)).map_err(ImageError::io("open", part))?;
        Ok(aside)
    }
}

/// A damaged image that is being repaired. Unless that succeeds it gets its name back: it may be the only copy.
pub(super) struct Aside<'a> {
    layout: &'a Layout,
    version: Blake3,
    format: ImageFormat,
}

impl Drop for Aside<'_> {
    fn drop(&mut self) {
        let (part, part_tree) = self.layout.part(self.version);
        if !part.exists() {
            return;
        }
        let image = self.layout.image(self.version, self.format);
        for (from, to) in [(part, image), (part_tree, self.layout.tree(self.version))] {
            if let Err(error) = fs::rename(&from, &to) {
                tracing::warn!(from = %from.display(), to = %to.display(), %error, "could not rename a damaged image back");
            }
        }
        if let Err(error) = self.layout.suspect_damage(self.version) {
            tracing::warn!(version = %self.version, %error, "could not mark a damaged image");
        }
    }
}

fn is_whole(version: Blake3, image: &Path, tree: &Path) -> io::Result<bool> {
    let found = Tree::open(version, image, tree)?;
    Ok(found.len() > 0 && found.missing()?.is_empty())
}

/// Notes that the image is verified as it is now.
pub(super) fn mark_verified(image: &Path, tree: &Path) -> io::Result<()> {
    File::open(tree)?.set_times(FileTimes::new().set_modified(modified(image)?))
}

fn modified(path: &Path) -> io::Result<SystemTime> {
    fs::metadata(path)?.modified()
}
