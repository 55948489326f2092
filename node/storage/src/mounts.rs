//! Checks whether the file system for a directory is mounted. An unmounted mount point looks like a new machine: it is empty, and
//! everything created there is hidden as soon as the file system is mounted.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    fs,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
};

/// Why the process does not see the file system that the user means.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotMounted {
    #[error("the file system for {dir} is not mounted: /etc/fstab has one for {point}. Mount it first: mount {point}")]
    Missing { dir: PathBuf, point: PathBuf },
    #[error(
        "{dir} would be lost: waifud's service has a {point} of its own, which systemd deletes when the service stops. \
         Choose another directory, for example below /srv"
    )]
    Private { dir: PathBuf, point: PathBuf },
}

/// Refuses a directory on a mount point of `/etc/fstab` that has nothing mounted on it, or in one of the service's
/// temporary directories. If the list of mounts cannot be read, nothing is refused.
pub fn check(dir: &Path) -> Result<(), NotMounted> {
    let resolved = |above: &Path| Some(above.canonicalize().ok()?.join(dir.strip_prefix(above).ok()?));
    let real = dir.ancestors().find_map(resolved).unwrap_or_else(|| dir.to_owned());
    let read = |path| fs::read(path).unwrap_or_default();
    let (dir, mounts) = (dir.to_owned(), read("/proc/self/mountinfo"));
    if let Some(point) = private(&real, &mounts) {
        return Err(NotMounted::Private { dir, point });
    }
    match missing(&real, &read("/etc/fstab"), &mounts) {
        Some(point) if !mounts.is_empty() => Err(NotMounted::Missing { dir, point }),
        _ => Ok(()),
    }
}

/// The mount point of `dir`, if `PrivateTmp` has made it. Of several mounts on one point, the last counts.
fn private(dir: &Path, mountinfo: &[u8]) -> Option<PathBuf> {
    let mounts = mountinfo.split(|byte| *byte == b'\n').filter_map(|line| field(line, 3).zip(field(line, 4)));
    let (source, point) =
        mounts.filter(|(_, point)| dir.starts_with(point)).max_by_key(|(_, point)| point.as_os_str().len())?;
    source.to_string_lossy().contains("/systemd-private-").then_some(point)
}

/// The first mount point in `fstab` that contains `dir` but is not mounted (`proc_pid_mountinfo(5)`, field 5).
fn missing(dir: &Path, fstab: &[u8], mountinfo: &[u8]) -> Option<PathBuf> {
    let mounted: BTreeSet<_> = mountinfo.split(|byte| *byte == b'\n').filter_map(|line| field(line, 4)).collect();
    let entries = fstab.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii_start().starts_with(b"#"));
    let mut points = entries.filter_map(|line| field(line, 1)).filter(|point| point.is_absolute());
    points.find(|point| dir.starts_with(point) && !mounted.contains(point))
}

pub(crate) fn field(line: &[u8], nth: usize) -> Option<PathBuf> {
    line.split(|byte| matches!(byte, b' ' | b'\t')).filter(|field| !field.is_empty()).nth(nth).map(unescaped)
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

    #[test]
    fn only_the_temporary_directories_of_a_service_are_private() {
        let mounts = b"1 0 8:1 / / rw\n2 1 0:9 / /tmp rw\n3 2 0:9 /systemd-private-1-waifud.service-a/tmp /tmp rw\n\
                       4 3 8:2 / /tmp/nas rw\n";
        assert_eq!(private(Path::new("/tmp/backups"), mounts), Some("/tmp".into()));
        for kept in ["/tmp/nas/backups", "/tmpfiles", "/var/tmp/backups"] {
            assert_eq!(private(Path::new(kept), mounts), None, "{kept}");
        }
    }
}
