//! Finds the user at the other end of a TCP connection within this machine, in the tables that proc_net(5) describes.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
};
use tokio::net::TcpStream;

/// The kernel writes a table in parts, and may skip a row while other sockets close.
const ATTEMPTS: usize = 3;
/// The state of an open connection. A socket that its program has closed may be listed as root's, even if another user had it.
const ESTABLISHED: &str = "01";

/// Accepts a connection from the user of this process. The error says why another one is refused.
pub(super) fn check(connection: &TcpStream) -> Result<(), String> {
    let ends = connection.local_addr().and_then(|here| Ok((here, connection.peer_addr()?)));
    let (here, there) = ends.map_err(|_| "it has disconnected")?;
    let caller = std::env::var("SUDO_UID").ok().and_then(|uid| uid.parse().ok());
    let owners = (0..ATTEMPTS).find_map(|_| {
        // A viewer can reach an IPv4 address with an IPv6 socket. Without IPv6, that table is missing.
        let tables =
            ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default()).concat();
        owner(&tables, here, there).zip(owner(&tables, there, here))
    });
    match owners {
        Some((me, viewer)) if is_admitted(viewer, me, caller) => Ok(()),
        Some((_, viewer)) => Err(format!("it belongs to the user {viewer}")),
        None => Err("its user is unknown".to_owned()),
    }
}

/// `caller` is the user who has called sudo.
fn is_admitted(viewer: u32, me: u32, caller: Option<u32>) -> bool {
    viewer == me || me == 0 && caller == Some(viewer)
}

/// The user who has the socket with these ends.
fn owner(tables: &str, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    let is = |text: &str, end: SocketAddr| address(text) == Some((end.ip().to_canonical(), end.port()));
    tables.lines().find_map(|row| match row.split_whitespace().collect::<Vec<_>>()[..] {
        [_, from, to, ESTABLISHED, _, _, _, uid, _, inode, ..] if inode != "0" && is(from, local) && is(to, remote) => {
            uid.parse().ok()
        }
        _ => None,
    })
}

/// Reads `0100007F:170D`. The address consists of 32-bit words in this machine's byte order.
fn address(text: &str) -> Option<(IpAddr, u16)> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(bytes) {
        Ok(four) => IpAddr::from(four),
        Err(more) => IpAddr::from(<[u8; 16]>::try_from(more).ok()?),
    };
    Some((ip.to_canonical(), u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[test]
    fn only_the_same_user_is_admitted() {
        let tables = "\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:170D 0100007F:0001 01 00000000:00000000 00:00000000 00000000     0        0 70 1
   1: 0100007F:0001 0100007F:170D 01 00000000:00000000 00:00000000 00000000 65534        0 71 1
   2: 0100007F:0002 0100007F:170D 05 00000000:00000000 03:00000000 00000000     0        0 0 3
   0: 0000000000000000FFFF00000100007F:0003 0000000000000000FFFF00000100007F:170D 01 0:0 0:0 0 1000 0 72 1
";
        let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
        assert_eq!([1, 2, 3, 4].map(|port| owner(tables, at(port), at(5901))), [Some(65534), None, Some(1000), None]);
        assert!(is_admitted(1000, 1000, None) && is_admitted(1000, 0, Some(1000)));
        assert!(!is_admitted(65534, 0, Some(1000)) && !is_admitted(1001, 1000, Some(1001)));
    }

    #[tokio::test]
    async fn own_connection_is_admitted_while_it_is_open() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let viewer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.accept().await.unwrap();
        assert_eq!(check(&accepted), Ok(()));
        drop(viewer);
        accepted.readable().await.unwrap();
        assert!(check(&accepted).is_err());
    }
}
