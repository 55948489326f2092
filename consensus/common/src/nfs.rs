//! Shares of NFS servers: their names, their mount points, and the requests to `waifud-mount.socket`.
//!
//! The daemon may not mount anything. It sends one [`Request`] on each connection, and `waifud mount-share` checks that again.

use crate::shell::quote;
use std::{
    collections::BTreeSet,
    fmt, fs,
    io::{self, Read as _, Write as _},
    net::Ipv6Addr,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    str::FromStr,
};

/// The directory with the mount points.
pub const MOUNTS: &str = "/mnt/waifud-nfs";
/// How the location of a backup target on a share begins.
pub const LOCATION: &str = "nfs:";
/// The directory of such a target in its share.
pub const BACKUPS: &str = "waifud-backups";
/// The answer to a request that has succeeded. Any other text says why it has failed.
pub const DONE: &str = "done";
const SOCKET: &str = "/run/waifud/mount.sock";
/// The longest name of a file.
const NAME_MAX: usize = 255;

/// `SERVER:/PATH`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Share {
    /// A name or an address, without brackets.
    server: String,
    path: String,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NfsError(pub String);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    Mount(Share),
    /// The name of a mount point in [`MOUNTS`].
    Unmount(String),
}

impl Share {
    pub fn server(&self) -> &str {
        &self.server
    }

    /// The name of its mount point. No other share has it, and no program gives its characters a meaning.
    pub fn name(&self) -> String {
        let spell = |byte: u8| match byte {
            b'/' => "-".to_owned(),
            _ if byte == b'.' || byte.is_ascii_alphanumeric() => char::from(byte).to_string(),
            _ => format!("_{byte:02x}"),
        };
        self.server.bytes().chain(self.path.bytes()).map(spell).collect()
    }

    pub fn mount_point(&self) -> PathBuf {
        Path::new(MOUNTS).join(self.name())
    }

    pub fn is_mounted(&self) -> bool {
        mounted().contains(&self.name())
    }

    /// Has it mounted, unless it is. It blocks for up to the time limit of the unit.
    pub fn mount(&self) -> Result<(), NfsError> {
        if self.is_mounted() { Ok(()) } else { Request::Mount(self.clone()).send() }
            .map_err(|why| NfsError(format!("could not mount {self}: {why}")))
    }
}

/// Whether a file is on a share that waifud has mounted.
pub fn is_on_share(path: &Path) -> bool {
    path.starts_with(MOUNTS)
}

/// The names of the mount points in [`MOUNTS`] that have a share. It asks no server.
pub fn mounted() -> BTreeSet<String> {
    // `/mnt` may be a link. A table that cannot be read counts as empty, so that nothing is written to a bare mount point.
    let top = fs::canonicalize(MOUNTS).unwrap_or_else(|_| MOUNTS.into());
    let table = fs::read("/proc/self/mounts").unwrap_or_default();
    let name = |line: &str| {
        let point = line.split(' ').nth(1)?;
        Some(Path::new(point).strip_prefix(&top).ok()?.to_str().filter(|name| !name.contains('/'))?.to_owned())
    };
    String::from_utf8_lossy(&table).lines().filter_map(name).collect()
}

impl Request {
    pub fn send(&self) -> Result<(), NfsError> {
        let ask = || {
            let mut stream = UnixStream::connect(SOCKET)?;
            writeln!(stream, "{self}")?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).map(|_| answer)
        };
        let no_unit =
            |error: io::Error| NfsError(format!("{SOCKET}: {error}; run: systemctl restart waifud-mount.socket"));
        match ask().map_err(no_unit)?.trim() {
            DONE => Ok(()),
            "" => Err(NfsError("its server does not answer in time".to_owned())),
            why => Err(NfsError(why.to_owned())),
        }
    }
}

impl FromStr for Share {
    type Err = NfsError;

    fn from_str(text: &str) -> Result<Self, NfsError> {
        let wrong = |why: &str| NfsError(format!("{why}; write SERVER:/PATH, such as 192.168.1.5:/vms"));
        if text.contains("://") || text.starts_with(['/', '\\']) {
            return Err(wrong("this is a URL or a path"));
        }
        let (server, path) = text.split_once(":/").ok_or_else(|| wrong("the server or the path is missing"))?;
        let is_name = server.starts_with(|c: char| c.is_ascii_alphanumeric())
            && server.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
        let server = match server.strip_circumfix('[', ']').map(str::parse::<Ipv6Addr>) {
            Some(Ok(address)) => address.to_string(),
            None if is_name => server.to_ascii_lowercase(),
            _ => return Err(wrong("the server must be a name, an IPv4 address, or an IPv6 address in brackets")),
        };
        let parts = Vec::from_iter(path.split('/').filter(|part| !part.is_empty()));
        if parts.iter().any(|part| matches!(*part, "." | "..")) || path.contains(char::is_control) {
            return Err(wrong("the path has . or .. or a control character"));
        }
        let share = Self { server, path: format!("/{}", parts.join("/").trim_end()) };
        if share.name().len() > NAME_MAX { Err(wrong("it is too long")) } else { Ok(share) }
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { server, path } = self;
        if server.contains(':') { write!(f, "[{server}]:{path}") } else { write!(f, "{server}:{path}") }
    }
}

impl FromStr for Request {
    type Err = NfsError;

    fn from_str(line: &str) -> Result<Self, NfsError> {
        match line.split_once(' ') {
            Some(("mount", share)) => share.parse().map(Self::Mount),
            Some(("unmount", name)) if mounted().contains(name) => Ok(Self::Unmount(name.to_owned())),
            _ => Err(NfsError(format!("{} is no request for a share", quote(line)))),
        }
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mount(share) => write!(f, "mount {share}"),
            Self::Unmount(name) => write!(f, "unmount {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_share_has_one_spelling_and_its_own_mount_point() {
        for (text, spelled, name) in [
            ("192.168.1.5:/vms/", "192.168.1.5:/vms", "192.168.1.5-vms"),
            ("NAS:/a//b", "nas:/a/b", "nas-a-b"),
            ("nas:/a-b", "nas:/a-b", "nas-a_2db"),
            ("nas:/", "nas:/", "nas-"),
            ("nas:/my vms,suid", "nas:/my vms,suid", "nas-my_20vms_2csuid"),
            ("[FD00:0::5]:/a", "[fd00::5]:/a", "fd00_3a_3a5-a"),
        ] {
            let share: Share = text.parse().unwrap();
            assert_eq!((share.to_string().as_str(), share.name().as_str()), (spelled, name));
            assert_eq!(Request::Mount(share.clone()).to_string().parse(), Ok(Request::Mount(share)));
        }
    }

    #[test]
    fn only_a_server_and_a_path_are_accepted() {
        let long = format!("nas:/{}", "a".repeat(300));
        let shares = [
            "nas",
            ":/a",
            "/a:/b",
            "nfs://nas/a",
            r"\\nas\a",
            "-o:/a",
            "..:/a",
            "a,b:/c",
            "::1:/a",
            "a:/b/../c",
            "a:/b\n",
        ];
        for share in shares.into_iter().chain([long.as_str()]) {
            assert!(format!("mount {share}").parse::<Request>().is_err(), "{share}");
        }
        for line in ["", "mount", "unmount ..", "unmount /", "unmount ", "remount nas:/a"] {
            assert!(line.parse::<Request>().is_err(), "{line}");
        }
    }
}
