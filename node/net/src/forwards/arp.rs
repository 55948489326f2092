//! Announces floating addresses, and asks whether another machine has one (RFC 5227).

use crate::NetworkError;
use nix::{ifaddrs::getifaddrs, sys::socket::bind};
use rustix::{
    io::Errno,
    net::{self, AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, sockopt},
};
use std::{
    collections::BTreeSet,
    io,
    net::Ipv4Addr,
    os::fd::{AsRawFd as _, OwnedFd},
    time::{Duration, Instant},
};
use waifud_model::vm::Mac;

const PROBES: usize = 3;
/// How long to listen after each. Machines in a LAN answer within milliseconds, or after one beacon of a WLAN.
const LISTEN: Duration = Duration::from_millis(250);

/// Tells the LAN that these addresses are on this interface now. Otherwise clients would send to the last holder for
/// half a minute.
pub(super) async fn announce(interface: &str, addresses: Vec<Ipv4Addr>) -> Result<(), NetworkError> {
    on(interface, move |link| addresses.iter().try_for_each(|address| link.request(*address, *address))).await
}

/// The other machines that answer for these addresses.
pub async fn answering(interface: &str, addresses: Vec<Ipv4Addr>) -> Result<BTreeSet<(Ipv4Addr, Mac)>, NetworkError> {
    on(interface, move |link| {
        let mut found = BTreeSet::new();
        for _ in 0..PROBES {
            // A request without a sender changes no cache.
            addresses.iter().try_for_each(|address| link.request(Ipv4Addr::UNSPECIFIED, *address))?;
            let end = Instant::now() + LISTEN;
            while let Some((address, mac)) = link.next_sender(end)? {
                if addresses.contains(&address) && mac != link.mac {
                    found.insert((address, mac));
                }
            }
        }
        Ok(found)
    })
    .await
}

async fn on<T: Send + 'static>(
    interface: &str,
    work: impl FnOnce(Link) -> io::Result<T> + Send + 'static,
) -> Result<T, NetworkError> {
    let name = interface.to_owned();
    let done = tokio::task::spawn_blocking(move || work(Link::open(&name)?)).await;
    done.map_err(io::Error::other)
        .flatten()
        .map_err(|source| NetworkError::Arp { interface: interface.to_owned(), source })
}

struct Link {
    socket: OwnedFd,
    mac: Mac,
}

impl Link {
    fn open(interface: &str) -> io::Result<Self> {
        let mut own = getifaddrs()?.filter(|found| found.interface_name == interface);
        let address = own.find_map(|found| found.address?.as_link_addr().copied()).ok_or(io::ErrorKind::NotFound)?;
        let socket =
            net::socket_with(AddressFamily::PACKET, SocketType::RAW, SocketFlags::CLOEXEC, Some(net::eth::ARP))?;
        bind(socket.as_raw_fd(), &address)?;
        Ok(Self { socket, mac: Mac(address.addr().ok_or(io::ErrorKind::NotFound)?) })
    }

    fn request(&self, sender: Ipv4Addr, target: Ipv4Addr) -> io::Result<()> {
        // The type of the frame; then Ethernet, IPv4, the lengths of their addresses, and "request".
        const HEADER: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
        let Mac(mac) = &self.mac;
        let frame = [&[0xff; 6][..], mac, &HEADER, mac, &sender.octets(), &[0; 6], &target.octets()].concat();
        Ok(net::send(&self.socket, &frame, SendFlags::empty()).map(drop)?)
    }

    /// The sender of the next request or answer; none at the time `end`.
    fn next_sender(&self, end: Instant) -> io::Result<Option<(Ipv4Addr, Mac)>> {
        let Some(left) = end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) else {
            return Ok(None);
        };
        sockopt::set_socket_timeout(&self.socket, sockopt::Timeout::Recv, Some(left))?;
        let mut frame = [0; 32];
        match net::recv(&self.socket, &mut frame, RecvFlags::empty()) {
            Err(Errno::AGAIN | Errno::INTR) => Ok(None),
            Err(error) => Err(error.into()),
            Ok(_) => {
                let [.., m0, m1, m2, m3, m4, m5, a, b, c, d] = frame;
                Ok(Some((Ipv4Addr::new(a, b, c, d), Mac([m0, m1, m2, m3, m4, m5]))))
            }
        }
    }
}
