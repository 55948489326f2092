//! Checks whether the file system for a directory is mounted. An unmounted mount point looks like a new machine: it is empty, and
//! everything created there is hidden as soon as the file system is mounted.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the file system for {dir} is not mounted: /etc/fstab has one for {point}. Mount it first: mount {point}",
    dir = dir.display(), point = point.display()
)]
pub struct NotMounted {
    pub dir: PathBuf,
    pub point: PathBuf,
}

/// Refuses a directory on a mount point of `/etc/fstab` that has nothing mounted on it. If the list of mounts cannot be
/// read, nothing is refused.
pub fn check(dir: &Path) -> Result<(), NotMounted> {
    let real = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let read = |path| fs::read(path).unwrap_or_default();
    let mounts = read("/proc/self/mountinfo");
    match missing(&real, &read("/etc/fstab"), &mounts) {
        Some(point) if !mounts.is_empty() => Err(NotMounted { dir: dir.to_owned(), point }),
        _ => Ok(()),
    }
}

/// The first mount point in `fstab` that contains `dir` but is not mounted (`proc_pid_mountinfo(5)`, field 5).
fn missing(dir: &Path, fstab: &[u8], mountinfo: &[u8]) -> Option<PathBuf> {
    let field = |line: &[u8], nth| {
        let fields = line.split(|byte| matches!(byte, b' ' | b'\t')).filter(|field| !field.is_empty());
        fields.map(unescaped).nth(nth)
    };
    let mounted: BTreeSet<_> = mountinfo.split(|byte| *byte == b'\n').filter_map(|line| field(line, 4)).collect();
    let entries = fstab.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii_start().starts_with(b"#"));
    let mut points = entries.filter_map(|line| field(line, 1)).filter(|point| point.is_absolute());
    points.find(|point| dir.starts_with(point) && !mounted.contains(point))
}

/// Decodes a field. Both files write a space as `\040`, and other special characters in the same way.
fn unescaped(field: &[u8]) -> PathBuf {
    let (mut path, mut rest) = (Vec::new(), field);
    while let Some((first, after)) = rest.split_first() {
        let octal = after.get(..3).and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        match octal.filter(|_| *first == b'\\') {
            Some(byte) => {
                path.push(byte);
                rest = &after[3..];
            }
            None => {
                path.push(*first);
                rest = after;
            }
        }
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unmounted_fstab_entry_above_the_directory_is_found() {
        let fstab = b"# UUID=1 /var/lib ext4\nUUID=1 / ext4 defaults 0 1\nUUID=2\t/var/lib/waifud ext4 nofail 0 2\n\
                      UUID=3 /big\\040disk xfs\nUUID=4 none swap sw 0 0\n";
        let root = b"22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n";
        let both = [&root[..], b"40 22 8:2 / /var/lib/waifud rw - ext4 /dev/sdb1 rw\n"].concat();
        let missing = |dir: &str, mounts: &[u8]| missing(Path::new(dir), fstab, mounts);
        assert_eq!(missing("/var/lib/waifud", root), Some(PathBuf::from("/var/lib/waifud")));
        assert_eq!(missing("/var/lib/waifud/volumes", root), Some(PathBuf::from("/var/lib/waifud")));
        assert_eq!(missing("/big disk/waifud", root), Some(PathBuf::from("/big disk")));
        assert_eq!(missing("/var/lib/waifud", &both), None);
        assert_eq!(missing("/srv/waifud", root), None);
    }
}
