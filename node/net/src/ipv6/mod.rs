//! Gives guests their IPv6 addresses, and finds out which of them have taken theirs.
//!
//! The bridge is the router fe80::1 on every node. Its advertisements name no prefix for the link, so guests send everything to it,
//! and ask DHCPv6 for their addresses. That is answered here and by the card's MAC address: dnsmasq would tie an address to the
//! client's own id, and refuse it to a guest that was installed again.

mod dhcp;
mod host;

pub use host::{ensure, reaches_internet};

use crate::{
    NetworkLayout,
    link::{self, ALL_NODES, End, Message, NEIGHBOUR_SOLICITATION, ROUTER_ADVERTISEMENT},
    router::MAC,
};
use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, Ipv6Addr},
    time::Duration,
};
use tokio::{
    net::UdpSocket,
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use waifud_model::{ipv6::Prefix, vm::Mac};

const ROUTER: End = (MAC, Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1));
/// For how many seconds guests keep their routes without waifud: the most that RFC 4861 allows.
const ROUTES_LAST: u16 = 9000;

/// How often all guests hear of the router, and are asked for their addresses.
const EVERY: Duration = Duration::from_secs(30);
/// The same for a guest that has just arrived or spoken, until it has its address or for [`EAGER`].
const SOON: Duration = Duration::from_secs(1);
const EAGER: Duration = Duration::from_secs(15);
/// A guest that has not answered for so long has lost its address.
const SILENT: Duration = Duration::from_secs(70);
/// After each answer, so that a guest that floods takes little time.
const PAUSE: Duration = Duration::from_millis(1);

/// The cards of a host's guests in the cluster's network, with their IPv4 addresses.
pub type Cards = BTreeMap<Mac, Ipv4Addr>;

/// The guests that answer for their addresses.
pub type Taken = BTreeMap<Mac, Ipv6Addr>;

/// Serves the guests that should run here, until the sender of `wanted` is dropped. That is none while IPv6 is off.
pub async fn serve(
    layout: NetworkLayout,
    prefix: Prefix,
    wanted: watch::Receiver<Option<Cards>>,
    taken: watch::Sender<Taken>,
) {
    let mut server = Server { layout, prefix, wanted, taken, guests: BTreeMap::new() };
    while server.wanted.wait_for(Option::is_some).await.is_ok() && server.wanted.has_changed().is_ok() {
        match server.run().await {
            Ok(()) => server.guests.clear(),
            // The bridge was deleted, or is down. The socket is opened again.
            Err(error) => {
                tracing::debug!(%error, "could not serve IPv6 on the guests' bridge");
                sleep(SOON).await;
            }
        }
        server.publish();
    }
}

struct Server {
    layout: NetworkLayout,
    prefix: Prefix,
    wanted: watch::Receiver<Option<Cards>>,
    taken: watch::Sender<Taken>,
    guests: BTreeMap<Mac, Guest>,
}

#[derive(Clone, Copy)]
struct Guest {
    address: Ipv6Addr,
    answered: Option<Instant>,
    eager_until: Instant,
    due: Instant,
}

impl Guest {
    fn expect_soon(&mut self) {
        self.eager_until = Instant::now() + EAGER;
        self.due = self.due.min(Instant::now() + SOON);
    }
}

impl Server {
    /// Returns when IPv6 is switched off.
    async fn run(&mut self) -> io::Result<()> {
        let (socket, _) = link::open(&self.layout.bridge, true)?;
        socket.set_nonblocking(true)?;
        let (socket, mut frame) = (UdpSocket::from_std(socket)?, [0; 1500]);
        self.wanted.mark_changed();
        loop {
            let due = self.guests.values().map(|guest| guest.due).min();
            tokio::select! {
                changed = self.wanted.changed() => {
                    let Some(cards) = changed.ok().and_then(|()| self.wanted.borrow().clone()) else { return Ok(()) };
                    self.follow(cards);
                }
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => self.ask(&socket).await?,
                length = socket.recv(&mut frame) => {
                    if let Some(answer) = self.answer(&frame[..length?]) {
                        socket.send(&answer?).await?;
                        sleep(PAUSE).await;
                    }
                }
            }
            self.publish();
        }
    }

    fn follow(&mut self, cards: Cards) {
        let guest = |(mac, ip)| {
            let (address, now) = (self.prefix.address(ip), Instant::now());
            let known = self.guests.get(&mac).copied().filter(|known| known.address == address);
            (mac, known.unwrap_or(Guest { address, answered: None, eager_until: now + EAGER, due: now }))
        };
        self.guests = cards.into_iter().map(guest).collect();
    }

    async fn ask(&mut self, socket: &UdpSocket) -> io::Result<()> {
        let now = Instant::now();
        for (mac, guest) in self.guests.iter_mut().filter(|(_, guest)| guest.due <= now) {
            guest.due = now + if now < guest.eager_until { SOON } else { EVERY };
            guest.answered.take_if(|answered| now - *answered > SILENT);
            socket.send(&advertisement(&self.layout, self.prefix, *mac, ROUTES_LAST)?).await?;
            let body = [&guest.address.octets()[..], &[1, 1], &MAC.0];
            socket.send(&link::icmp(ROUTER, (*mac, guest.address), NEIGHBOUR_SOLICITATION, [0; 4], &body)?).await?;
        }
        Ok(())
    }

    fn answer(&mut self, frame: &[u8]) -> Option<io::Result<Vec<u8>>> {
        let (sender, message) = link::read(frame)?;
        let guest = self.guests.get_mut(&sender.0)?;
        match message {
            Message::AsksForRouter => {
                guest.expect_soon();
                Some(advertisement(&self.layout, self.prefix, sender.0, ROUTES_LAST))
            }
            Message::Dhcp(request) => {
                guest.expect_soon();
                Some(link::dhcp_answer(ROUTER, sender, &dhcp::answer(request, guest.address)?))
            }
            Message::Has(address) if address == guest.address => {
                let now = Instant::now();
                (guest.answered, guest.eager_until, guest.due) = (Some(now), now, now + EVERY);
                None
            }
            Message::Has(_) => None,
        }
    }

    fn publish(&self) {
        let taken = self.guests.iter().filter(|(_, guest)| guest.answered.is_some());
        let taken: Taken = taken.map(|(mac, guest)| (*mac, guest.address)).collect();
        self.taken.send_if_modified(|old| std::mem::replace(old, taken) != *old);
    }
}

/// The router has a low preference and a route to the prefix (RFC 4191), so a guest with a card in the LAN keeps the LAN's router.
fn advertisement(layout: &NetworkLayout, prefix: Prefix, to: Mac, seconds: u16) -> io::Result<Vec<u8>> {
    const MANAGED_AND_LOW: u8 = 0x80 | 0x18;
    let [high, low] = seconds.to_be_bytes();
    let timers = [0; 8];
    let own_card = [&[1, 1][..], &MAC.0].concat();
    let mtu = [[5, 1, 0, 0], layout.mtu.to_be_bytes()].concat();
    let route = [&[24, 2, 64, 0, 0, 0, high, low], &prefix.whole().addr().octets()[..8]].concat();
    let head = [64, MANAGED_AND_LOW, high, low];
    link::icmp(ROUTER, (to, ALL_NODES.1), ROUTER_ADVERTISEMENT, head, &[&timers, &own_card, &mtu, &route])
}
