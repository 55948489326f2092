//! Directories that guests share with the host. A guest's root is root in them.

use nix::sys::statvfs::{FsFlags, statvfs};
use std::path::{Path, PathBuf};

/// Whoever can write in these controls the node.
const SYSTEM: [&str; 14] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/proc",
    "/root",
    "/run",
    "/sbin",
    "/sys",
    "/tmp",
    "/usr",
    "/var/lib/libvirt",
    "/var/spool",
];

/// The directory without its links.
pub fn choose(path: &str, own_dirs: &[PathBuf]) -> Result<String, String> {
    let real = Some(Path::new(path)).filter(|path| path.is_absolute()).and_then(|path| path.canonicalize().ok());
    let real = real.filter(|real| real.is_dir()).ok_or_else(|| format!("it has no directory {path}"))?;
    let own = own_dirs.iter().map(|dir| dir.canonicalize().unwrap_or_else(|_| dir.clone()));
    if let Some(dir) =
        SYSTEM.iter().map(PathBuf::from).chain(own).find(|dir| dir.starts_with(&real) || real.starts_with(dir))
    {
        return Err(format!("the node itself uses {}", dir.display()));
    }
    let text = real.to_str().filter(|text| !text.contains(char::is_control));
    text.map(str::to_owned).ok_or_else(|| "its path is not plain text".to_owned())
}

/// A guest that shares a directory above this one could have put a link in its place.
pub fn obstacle(path: &str) -> Option<String> {
    let is_same = Path::new(path).canonicalize().is_ok_and(|real| real == Path::new(path) && real.is_dir());
    (!is_same).then(|| format!("{path} is missing, or has become a link; is its file system mounted?"))
}

/// The first mount, at this directory or below it, where the host would honour a setuid program or a device that a guest creates.
pub fn trusting_mount(path: &str) -> Option<String> {
    let mounts = std::fs::read("/proc/self/mounts").unwrap_or_default();
    let mounts = String::from_utf8_lossy(&mounts);
    let points = mounts.lines().filter_map(|line| Some(line.split(' ').nth(1)?.replace(r"\040", " ")));
    let trusts = |point: &String| {
        statvfs(point.as_str()).is_ok_and(|system| !system.flags().contains(FsFlags::ST_NOSUID | FsFlags::ST_NODEV))
    };
    [path.to_owned()].into_iter().chain(points.filter(|point| Path::new(point).starts_with(path))).find(trusts)
}

/// What follows from that.
pub const DANGER: &str = "a guest could leave a program in that directory that makes a user of the node root";

/// The daemon's sandbox gets later mounts, but not the options that `mount` sets in a second step.
pub fn remedy(path: &str) -> String {
    let path = waifud_common::shell::quote(path);
    format!(
        "on the node, run mount --rbind -o nosuid,nodev {path} {path}, add that mount to /etc/fstab, and restart waifud"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_of_the_node_are_refused() {
        let own = [PathBuf::from("/var/log/waifud")];
        for path in ["/", "/etc/ssl", "/var/log", "/var/log/../../etc", "var/log", "/no/such"] {
            assert!(choose(path, &own).is_err(), "{path}");
        }
        assert_eq!(choose("/var/cache/../log/", &[]).as_deref(), Ok("/var/log"));
    }
}
