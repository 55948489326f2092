//! Mounts and unmounts NFS shares. `waifud mount-share` does that in a unit of its own, which has the right that the daemon lacks.
//!
//! A request names only a share. The mount point and all options are chosen here.

use nix::{
    errno::Errno,
    mount::{MsFlags, mount, umount},
};
use std::{
    fs,
    io::{self, BufRead as _, Read as _},
    net::{IpAddr, TcpStream, ToSocketAddrs as _},
    path::Path,
    time::Duration,
};
use waifud_common::nfs::{MOUNTS, NfsError, Request, Share};

const PORT: u16 = 2049;
const CONNECT_WITHIN: Duration = Duration::from_secs(4);
const REQUEST_MAX: u64 = 1024;

/// Carries out the request on the standard input.
pub(crate) fn serve() -> Result<(), NfsError> {
    let mut line = String::new();
    io::stdin().lock().take(REQUEST_MAX).read_line(&mut line).map_err(|error| NfsError(error.to_string()))?;
    match line.trim_end_matches('\n').parse()? {
        Request::Mount(share) => attach(&share),
        Request::Unmount(name) => detach(&Path::new(MOUNTS).join(name)).map_err(|error| error.to_string()),
    }
    .map_err(NfsError)
}

/// It calls the kernel itself: `mount.nfs` comes with rpcbind, which NFS 4 does not need, and which would open a port.
pub(crate) fn attach(share: &Share) -> Result<(), String> {
    let (address, point) = (reach(share.server())?, share.mount_point());
    fs::create_dir_all(&point).map_err(|error| format!("could not create {}: {error}", point.display()))?;
    let attempt = |version: &str| {
        // With `soft`, a silent server would give guests errors, and lose their writes.
        // With a cache of names, a host could still open the files that a failover has taken from it.
        let protocol = if address.is_ipv6() { "tcp6" } else { "tcp" };
        let options = format!("vers={version},hard,lookupcache=none,proto={protocol},addr={address}");
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
        mount(Some(share.to_string().as_str()), &point, Some("nfs4"), flags, Some(options.as_str()))
    };
    let mounted =
        attempt("4.2").or_else(|error| if error == Errno::EPROTONOSUPPORT { attempt("4.1") } else { Err(error) });
    // Another request may have mounted it meanwhile.
    let Some(error) = mounted.err().filter(|_| !share.is_mounted()) else { return Ok(()) };
    let _is_in_use = fs::remove_dir(&point);
    Err(match error {
        Errno::EPROTONOSUPPORT => "its server has neither NFS 4.1 nor 4.2; switch one of them on there".to_owned(),
        Errno::ENOENT | Errno::EACCES | Errno::EPERM => {
            format!("{}; check the path, and that the server exports it to this host", error.desc())
        }
        Errno::ENODEV => "this host's kernel has no client for NFS 4".to_owned(),
        _ => error.desc().to_owned(),
    })
}

/// The kernel would try an address that does not answer for minutes.
fn reach(server: &str) -> Result<IpAddr, String> {
    let mut addresses =
        (server, PORT).to_socket_addrs().map_err(|error| format!("could not look up {server}: {error}"))?;
    let found = addresses.find(|address| TcpStream::connect_timeout(address, CONNECT_WITHIN).is_ok());
    found
        .map(|address| address.ip())
        .ok_or(format!("{server} does not answer on port {PORT}; is it on, and does it serve NFS?"))
}

fn detach(point: &Path) -> io::Result<()> {
    umount(point)?;
    fs::remove_dir(point)
}
