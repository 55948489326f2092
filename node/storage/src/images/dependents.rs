//! Which images the disks of this machine stand on. In: the directory of disks, and files that domains name; out: the image
//! versions at the end of their backing chains. The files decide, not the replicated state: a state that was restored from a
//! backup does not know the newest disks, and nobody records the copies that people make.
//!
//! Reads a few hundred bytes of each file. Changes nothing.

use super::{
    LookError,
    qcow2::{Header, MAGIC},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};
use waifud_model::digest::Blake3;

/// How often a directory is read in which files keep vanishing.
const SCANS_MAX: usize = 4;

/// Disks and the images that they need.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Dependents {
    /// The disks that stand on a version.
    pub disks: BTreeMap<Blake3, BTreeSet<PathBuf>>,
    /// Disks that may stand on any version, because they could not be read, each with the reason.
    pub unread: BTreeMap<PathBuf, String>,
}

/// What a file continues.
#[derive(Debug, PartialEq, Eq)]
enum Base {
    Nothing,
    Image(Blake3),
    File(PathBuf),
}

impl Dependents {
    /// Examines files that may lie anywhere.
    pub(crate) fn of(named: impl IntoIterator<Item = PathBuf>) -> Self {
        let mut found = Self::default();
        named.into_iter().for_each(|disk| found.follow(&disk));
        found
    }

    /// Examines the files below a directory. `is_meant` chooses files and subdirectories while they are listed.
    pub(crate) fn below(dir: &Path, is_meant: impl Fn(&Path) -> bool) -> Self {
        let scan = || {
            let mut found = Self::default();
            let mut files = Vec::new();
            found.list(dir, &is_meant, &mut files);
            files.iter().for_each(|disk| found.follow(disk));
            found
        };
        // A file that has vanished since it was listed may have another name now, which the list lacks.
        let is_complete = |found: &Self| found.unread.keys().all(|path| path.exists());
        std::iter::repeat_with(scan).take(SCANS_MAX - 1).find(is_complete).unwrap_or_else(scan)
    }

    /// Adds what was found in another directory.
    pub(crate) fn add(&mut self, other: Self) {
        for (version, disks) in other.disks {
            self.disks.entry(version).or_default().extend(disks);
        }
        self.unread.extend(other.unread);
    }

    /// Does a disk stand on `version`, or could it?
    pub fn may_need(&self, version: Blake3) -> bool {
        !self.unread.is_empty() || self.disks.contains_key(&version)
    }

    /// All files below a directory, links to directories excepted.
    fn list(&mut self, dir: &Path, is_meant: &impl Fn(&Path) -> bool, files: &mut Vec<PathBuf>) {
        let entries = fs::read_dir(dir).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        match entries {
            Ok(entries) => {
                for entry in entries.iter().filter(|entry| is_meant(&entry.path())) {
                    match entry.file_type() {
                        Ok(kind) if kind.is_dir() => self.list(&entry.path(), is_meant, files),
                        Ok(kind) if kind.is_symlink() && !entry.path().exists() => {}
                        _ => files.push(entry.path()),
                    }
                }
            }
            Err(error) => drop(self.unread.insert(dir.to_owned(), error.to_string())),
        }
    }

    /// Goes down the backing chain of `disk` to its end.
    fn follow(&mut self, disk: &Path) {
        let mut passed = BTreeSet::new();
        let mut next = disk.to_owned();
        while passed.insert(next.clone()) {
            match base(&next) {
                Ok(Base::Nothing) => return,
                Ok(Base::Image(version)) => {
                    self.disks.entry(version).or_default().insert(disk.to_owned());
                    return;
                }
                Ok(Base::File(path)) => next = path,
                Err(reason) => {
                    self.unread.insert(disk.to_owned(), reason);
                    return;
                }
            }
        }
    }
}

/// What `path` continues, or is.
fn base(path: &Path) -> Result<Base, String> {
    if let Some(version) = path.file_name().and_then(version_in) {
        return Ok(Base::Image(version));
    }
    let at = |error: io::Error| format!("{}: {error}", path.display());
    // A link may lead to an image.
    let real = match fs::canonicalize(path) {
        // People delete an installer's CD, and leave it in the definition. It never stood on anything.
        Err(error) if error.kind() == io::ErrorKind::NotFound && path.extension() == Some(OsStr::new("iso")) => {
            return Ok(Base::Nothing);
        }
        real => real.map_err(at)?,
    };
    if let Some(version) = real.file_name().and_then(version_in) {
        return Ok(Base::Image(version));
    }
    if !real.is_file() {
        return Ok(Base::Nothing);
    }
    let file = File::open(&real).map_err(at)?;
    let mut magic = [0; MAGIC.len()];
    let is_qcow2 = match file.read_exact_at(&mut magic, 0) {
        Ok(()) => magic == MAGIC,
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => false,
        Err(error) => return Err(at(error)),
    };
    if !is_qcow2 {
        // A disk whose beginning is lost has lost the name of its base too.
        let should_be = path.extension() == Some(OsStr::new("qcow2"));
        return if should_be { Err(format!("{} has no qcow2 header", path.display())) } else { Ok(Base::Nothing) };
    }
    let header = Header::read(&file).map_err(|error| match error {
        LookError::Read(error) => at(error),
        LookError::Refused(refusal) => format!("{}: {refusal}", path.display()),
    })?;
    header.backing.map_or(Ok(Base::Nothing), |name| backing_base(path, &name))
}

/// What the backing file `name` of `overlay` is. QEMU takes `json:{...}`, `protocol:...`, and paths, which are relative to the
/// overlay (`bdrv_get_full_backing_filename` in QEMU's `block.c`).
fn backing_base(overlay: &Path, name: &str) -> Result<Base, String> {
    if let Some(version) = version_in(OsStr::new(name)) {
        return Ok(Base::Image(version));
    }
    if name.starts_with("json:") {
        return Err(format!("{} stands on {name}", overlay.display()));
    }
    let name = name.trim_prefix("file:");
    if name.split('/').next().is_some_and(|first| first.contains(':')) {
        // A network protocol: no file of this machine.
        return Ok(Base::Nothing);
    }
    let path = overlay.parent().unwrap_or(Path::new("/")).join(name);
    // The files of a VM move together, for example when it is deleted.
    let beside = overlay.with_file_name(path.file_name().unwrap_or_default());
    Ok(Base::File(if !path.exists() && beside.is_file() { beside } else { path }))
}

/// The version whose digest is part of a name: images are found wherever the data directory was when the disk was made.
fn version_in(name: &OsStr) -> Option<Blake3> {
    name.to_str()?.split(|c: char| !c.is_ascii_alphanumeric()).find_map(|word| word.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{os::unix::fs::symlink, process::Command};

    fn overlay(path: &Path, base: &str) {
        let create = ["create", "-q", "-f", "qcow2", "-u", "-F", "qcow2", "-b", base];
        let done = Command::new("qemu-img").args(create).arg(path).arg("1M").status();
        assert!(done.unwrap().success());
    }

    fn find<const N: usize>(dir: &Path, named: [PathBuf; N]) -> Dependents {
        let mut found = Dependents::below(dir, |_| true);
        found.add(Dependents::of(named));
        found
    }

    #[test]
    fn disk_that_is_renamed_between_listing_and_reading_keeps_its_image() {
        let dir = tempfile::tempdir().unwrap();
        let image = Blake3::of(b"base");
        let [deleted, back] = ["deleted/a.qcow2", "a.qcow2"].map(|name| dir.path().join(name));
        fs::create_dir(dir.path().join("deleted")).unwrap();
        overlay(&deleted, &format!("/images/{image}.qcow2"));
        let once = Dependents::below(dir.path(), |listed| listed != deleted || fs::rename(&deleted, &back).is_ok());
        assert_eq!(once, Dependents { disks: [(image, [back].into())].into(), ..Dependents::default() });

        let always = |listed: &Path| listed.is_dir() || fs::rename(listed, listed.with_added_extension("x")).is_ok();
        assert!(Dependents::below(dir.path(), always).may_need(image));
    }

    #[test]
    fn images_are_found_through_clones_links_and_moved_directories() {
        let dir = tempfile::tempdir().unwrap();
        let (volumes, aside) = (dir.path().join("volumes"), dir.path().join("aside"));
        fs::create_dir_all(volumes.join("old")).unwrap();
        fs::create_dir_all(&aside).unwrap();
        let [direct, cloned, linked, json, cd] =
            ["direct", "cloned", "linked", "json", "cd"].map(|n| Blake3::of(n.as_bytes()));
        let path = |version: Blake3| format!("/somewhere/else/images/{version}.qcow2");

        overlay(&volumes.join("a.qcow2"), &path(direct));
        overlay(&aside.join("base.img"), &path(cloned));
        overlay(&volumes.join("old/clone"), "../../aside/base.img");
        symlink(dir.path().join(format!("{linked}.raw")), aside.join("link")).unwrap();
        fs::write(dir.path().join(format!("{linked}.raw")), "").unwrap();
        overlay(&volumes.join("b.qcow2"), aside.join("link").to_str().unwrap());
        let options = format!(r#"json:{{"driver":"qcow2","file":{{"driver":"file","filename":"{}"}}}}"#, path(json));
        overlay(&volumes.join("c.qcow2"), &options);
        fs::write(volumes.join("x.seed"), "no disk").unwrap();

        let found = find(&volumes, [PathBuf::from(format!("/gone/{cd}.iso"))]);
        assert_eq!(found.unread, BTreeMap::new());
        assert_eq!(found.disks.keys().copied().collect::<BTreeSet<_>>(), [direct, cloned, linked, json, cd].into());
        assert_eq!(found.disks[&cloned], [volumes.join("old/clone")].into());
        assert!(!found.may_need(Blake3::of(b"other")));
    }

    #[test]
    fn unreadable_disk_may_need_any_image() {
        let any = Blake3::of(b"any");
        let dir = tempfile::tempdir().unwrap();
        assert!(!find(dir.path(), []).may_need(any));
        assert!(find(dir.path(), [dir.path().join("not-mounted/a.img")]).may_need(any));
        assert!(find(&dir.path().join("missing"), []).may_need(any));

        fs::write(dir.path().join("a.qcow2"), [0; 4096]).unwrap();
        assert!(find(dir.path(), []).may_need(any), "its header is lost");
        overlay(&dir.path().join("a.qcow2"), "b.img");
        assert!(find(dir.path(), []).may_need(any), "its base is lost");
        fs::write(dir.path().join("b.img"), [0; 4096]).unwrap();
        assert!(!find(dir.path(), []).may_need(any));
    }
}
