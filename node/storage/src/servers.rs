//! Finds the machines that serve a directory over NFS or CephFS. It never touches their file systems, which may hang.

use crate::mounts::field;
use std::{
    collections::BTreeSet,
    fs,
    net::{IpAddr, Ipv4Addr, ToSocketAddrs as _},
    path::{Component, Path, PathBuf},
};
use waifud_common::nfs::Share;
use waifud_model::firewall::{Server, ServerKind};

/// As many symbolic links as Linux follows.
const LINKS_MAX: usize = 40;

/// A line of `/proc/self/mounts` or `/etc/fstab`, which have the same format.
#[derive(Debug)]
struct Mount {
    point: PathBuf,
    /// None for a local file system.
    kind: Option<ServerKind>,
    source: String,
    options: String,
}

/// By what is mounted; or by `/etc/fstab`, for a share that is not mounted now. It blocks, and may look up names.
pub fn of_directory(dir: &Path) -> BTreeSet<Server> {
    let [mounted, planned] = ["/proc/self/mounts", "/etc/fstab"].map(|path| fs::read(path).unwrap_or_default());
    among(dir, &mounts(&mounted), &mounts(&planned))
}

/// It blocks, and may look up a name.
pub fn of_share(share: &Share) -> BTreeSet<Server> {
    addresses(share.server()).into_iter().map(|address| Server(ServerKind::Nfs, address)).collect()
}

/// The IPv4 addresses in a list such as `[v2:10.0.0.1:3300,v1:10.0.0.1:6789] mon-b`. It looks up names.
pub(crate) fn addresses(list: &str) -> BTreeSet<Ipv4Addr> {
    let words = list.split([',', ';', ' ', '\t', '/', '"']).map(|word| word.trim_start_matches('['));
    let words = words.map(|word| word.trim_start_matches("v1:").trim_start_matches("v2:"));
    // What is left out here are IPv6 addresses, and the numbers that follow a slash.
    let hosts = words.filter(|word| word.matches(':').count() < 2).filter_map(|word| word.split(':').next());
    let hosts = hosts.filter(|host| host.contains(|c: char| c == '.' || c.is_alphabetic()));
    let found = hosts.flat_map(|host| (host, 0).to_socket_addrs().into_iter().flatten());
    let found = found.filter_map(|address| if let IpAddr::V4(ip) = address.ip() { Some(ip) } else { None });
    found.filter(|ip| !ip.is_loopback() && !ip.is_unspecified()).collect()
}

fn mounts(table: &[u8]) -> Vec<Mount> {
    let mount = |line: &[u8]| {
        let text = |nth| field(line, nth).map(|text| text.to_string_lossy().into_owned());
        let kind = match text(2)?.as_str() {
            "nfs" | "nfs4" => Some(ServerKind::Nfs),
            "ceph" => Some(ServerKind::Ceph),
            _ => None,
        };
        let source = text(0).filter(|source| !source.starts_with('#'))?;
        Some(Mount { point: field(line, 1)?, kind, source, options: text(3).unwrap_or_default() })
    };
    table.split(|byte| *byte == b'\n').filter_map(mount).collect()
}

fn among(dir: &Path, mounted: &[Mount], planned: &[Mount]) -> BTreeSet<Server> {
    let real = resolved(dir, &|path| mounted.iter().chain(planned).any(|one| one.kind.is_some() && one.point == path));
    let of_table = |table: &[Mount]| {
        // Of several mounts on one point, the last counts.
        let above = table.iter().filter(|mount| real.starts_with(&mount.point));
        above.max_by_key(|mount| mount.point.as_os_str().len()).and_then(Mount::servers)
    };
    of_table(mounted).or_else(|| of_table(planned)).unwrap_or_default()
}

/// Follows symbolic links, until the path has reached a remote file system.
fn resolved(dir: &Path, is_remote: &dyn Fn(&Path) -> bool) -> PathBuf {
    let mut path = dir.to_owned();
    for _ in 0..LINKS_MAX {
        let (mut real, mut parts, mut link) = (PathBuf::new(), path.components(), None);
        while link.is_none() {
            match parts.next() {
                Some(Component::ParentDir) => drop(real.pop()),
                Some(part) => real.push(part),
                None => return real,
            }
            if is_remote(&real) {
                return real.join(parts.as_path());
            }
            link = real.read_link().ok();
        }
        real.pop();
        path = real.join(link.unwrap_or_default()).join(parts.as_path());
    }
    path
}

impl Mount {
    fn servers(&self) -> Option<BTreeSet<Server>> {
        let kind = self.kind?;
        let options = self.options.split(',').filter_map(|option| option.split_once('='));
        let named = options.filter(|(key, _)| matches!(*key, "addr" | "mon_addr"));
        let named = Vec::from_iter(named.map(|(_, value)| value));
        let in_source = self.source.split_once(":/").map_or("", |(hosts, _)| hosts);
        let found = if named.is_empty() { addresses(in_source) } else { addresses(&named.join(",")) };
        Some(found.into_iter().map(|address| Server(kind, address)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_of_mounted_planned_and_linked_shares_are_found() {
        let mounted = mounts(
            b"/dev/sda1 / ext4 rw 0 0\nsystemd-1 /mnt/idle autofs rw 0 0\n\
              nas:/a /mnt/big\\040nas nfs4 rw,clientaddr=192.0.2.1,addr=192.0.2.5 0 0\n\
              192.0.2.7:6789,192.0.2.8:6789:/ /mnt/fs ceph rw,name=a 0 0\n\
              a@1.b=/ /mnt/new ceph rw,mon_addr=192.0.2.9:3300/192.0.2.10:3300 0 0\n\
              nas:/b /mnt/six nfs4 rw,addr=2001:db8::5 0 0\n",
        );
        let planned = mounts(b"#192.0.2.4:/a /srv nfs\n192.0.2.6:/b /mnt/idle nfs x-systemd.automount 0 0\n");
        let found = |dir: &Path| {
            let servers = among(dir, &mounted, &planned).into_iter();
            Vec::from_iter(servers.map(|Server(kind, address)| format!("{kind} {address}"))).join(", ")
        };
        let top = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/mnt/big nas/x", top.path().join("far")).unwrap();
        std::os::unix::fs::symlink("far", top.path().join("near")).unwrap();
        assert_eq!(found(&top.path().join("near/backups")), "nfs 192.0.2.5");
        for (dir, servers) in [
            ("/mnt/big nas", "nfs 192.0.2.5"),
            ("/mnt/idle/backups", "nfs 192.0.2.6"),
            ("/mnt/fs/a", "ceph 192.0.2.7, ceph 192.0.2.8"),
            ("/mnt/new", "ceph 192.0.2.9, ceph 192.0.2.10"),
            ("/mnt/six", ""),
            ("/srv/backups", ""),
        ] {
            assert_eq!(found(Path::new(dir)), servers, "{dir}");
        }
    }
}
