//! Announces floating addresses, and asks whether another machine has one: by ARP (RFC 5227), or by its counterpart in IPv6 (RFC 4861).

use crate::{
    NetworkError,
    link::{self, ALL_NODES, Message, NEIGHBOUR_ADVERTISEMENT, NEIGHBOUR_SOLICITATION},
};
use futures::future::try_join;
use std::{
    collections::BTreeSet,
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    time::{Duration, Instant},
};
use waifud_model::vm::Mac;

const PROBES: usize = 3;
/// How long to listen after each. Machines in a LAN answer within milliseconds, or after one beacon of a WLAN.
const LISTEN: Duration = Duration::from_millis(250);

type Answers = BTreeSet<(IpAddr, Mac)>;

/// Tells the LAN that these addresses are on this interface now. Otherwise clients would send to the last holder for
/// half a minute.
pub(super) async fn announce(interface: &str, addresses: Vec<IpAddr>) -> Result<(), NetworkError> {
    let work =
        |link: &Link| link.addresses.iter().try_for_each(|address| link.claim(*address)).map(|()| Answers::new());
    on(interface, addresses, work).await.map(drop)
}

/// The other machines that answer for these addresses.
pub async fn answering(interface: &str, addresses: Vec<IpAddr>) -> Result<Answers, NetworkError> {
    on(interface, addresses, |link| {
        let mut found = BTreeSet::new();
        for _ in 0..PROBES {
            link.addresses.iter().try_for_each(|address| link.ask(*address))?;
            let end = Instant::now() + LISTEN;
            while let Some(left) = end.checked_duration_since(Instant::now()).filter(|left| !left.is_zero()) {
                found.extend(
                    link.hear(left)?.filter(|(address, mac)| link.addresses.contains(address) && *mac != link.mac),
                );
            }
        }
        Ok(found)
    })
    .await
}

/// Works on the addresses of both families at once.
async fn on(
    interface: &str,
    all: Vec<IpAddr>,
    work: fn(&Link) -> io::Result<Answers>,
) -> Result<Answers, NetworkError> {
    let of_family = async |is_ipv6| {
        let (name, addresses) =
            (interface.to_owned(), Vec::from_iter(all.iter().copied().filter(|ip| ip.is_ipv6() == is_ipv6)));
        if addresses.is_empty() {
            return Ok(Answers::new());
        }
        let run = move || {
            link::open(&name, is_ipv6).and_then(|(socket, mac)| work(&Link { socket, mac, is_ipv6, addresses }))
        };
        tokio::task::spawn_blocking(run).await.map_err(io::Error::other).flatten()
    };
    let both = try_join(of_family(false), of_family(true)).await;
    both.map(|(one, other)| &one | &other)
        .map_err(|source| NetworkError::Arp { interface: interface.to_owned(), source })
}

struct Link {
    socket: UdpSocket,
    mac: Mac,
    is_ipv6: bool,
    addresses: Vec<IpAddr>,
}

impl Link {
    fn claim(&self, address: IpAddr) -> io::Result<()> {
        const OVERRIDE: [u8; 4] = [0x20, 0, 0, 0];
        let frame = match address {
            IpAddr::V4(ip) => self.arp_request(ip, ip),
            IpAddr::V6(ip) => link::icmp(
                (self.mac, ip),
                ALL_NODES,
                NEIGHBOUR_ADVERTISEMENT,
                OVERRIDE,
                &[&ip.octets(), &[2, 1], &self.mac.0],
            )?,
        };
        self.socket.send(&frame).map(drop)
    }

    /// A question without a sender changes no cache.
    fn ask(&self, address: IpAddr) -> io::Result<()> {
        const SOLICITED: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0);
        let frame = match address {
            IpAddr::V4(ip) => self.arp_request(Ipv4Addr::UNSPECIFIED, ip),
            IpAddr::V6(ip) => {
                let to = link::group(SOLICITED | Ipv6Addr::from_bits(ip.to_bits() & 0xff_ffff));
                link::icmp((self.mac, Ipv6Addr::UNSPECIFIED), to, NEIGHBOUR_SOLICITATION, [0; 4], &[&ip.octets()])?
            }
        };
        self.socket.send(&frame).map(drop)
    }

    fn arp_request(&self, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
        // The type of the frame; then Ethernet, IPv4, the lengths of their addresses, and "request".
        const HEADER: [u8; 10] = [8, 6, 0, 1, 8, 0, 6, 4, 0, 1];
        let Mac(mac) = &self.mac;
        [&[0xff; 6][..], mac, &HEADER, mac, &sender.octets(), &[0; 6], &target.octets()].concat()
    }

    /// The address that the next frame claims, and its sender.
    fn hear(&self, within: Duration) -> io::Result<Option<(IpAddr, Mac)>> {
        self.socket.set_read_timeout(Some(within))?;
        let mut frame = [0; 256];
        let frame = match self.socket.recv(&mut frame) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => return Ok(None),
            length => &frame[..length?],
        };
        Ok(match (self.is_ipv6, link::read(frame), frame.first_chunk::<32>()) {
            (true, Some(((mac, _), Message::Has(address))), _) => Some((address.into(), mac)),
            (false, _, Some(&[.., m0, m1, m2, m3, m4, m5, a, b, c, d])) => {
                Some(([a, b, c, d].into(), Mac([m0, m1, m2, m3, m4, m5])))
            }
            _ => None,
        })
    }
}
