//! An in-memory guests' network, for simulations and for tests of code that uses [`GuestNetwork`].

use super::{
    Attachment, GuestNetwork, NetworkError, Reservation, SeenGuest,
    lease::{Ticket, Tickets},
};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};
use waifud_model::{ids::VmId, lease::LASTS, vm::Mac};
use waifud_tasks::faults::Faults;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NetworkOp {
    Reserve,
    Release,
    Reserved,
    SeenGuest,
}

#[derive(Debug, Default)]
pub struct FakeNetwork {
    reservations: Mutex<BTreeSet<Reservation>>,
    pub seen_guests: Mutex<Vec<SeenGuest>>,
    pub cut_off: Mutex<BTreeSet<Mac>>,
    pub leases: Mutex<FakeLeases>,
    pub faults: Faults<NetworkOp>,
}

/// The kernel's table of leases. Its clock is apart from that of a daemon, because it runs without one.
#[derive(Debug, Default)]
pub struct FakeLeases {
    pub now: Duration,
    /// When each ticket runs out.
    running: BTreeMap<Ticket, Duration>,
    given: Tickets,
}

impl FakeLeases {
    pub fn lets_pass(&self, card: Mac) -> bool {
        let runs = |ticket| self.running.get(ticket).is_some_and(|end| self.now < *end);
        // The table has no rules before a ticket has started.
        self.running.is_empty() || self.given.get(&card).is_none_or(runs)
    }
}

impl FakeNetwork {
    async fn meet(&self, operation: NetworkOp) -> Result<(), NetworkError> {
        let refuse = |e: std::io::Error| NetworkError::Libvirt { doing: "use the network", message: e.to_string() };
        self.faults.meet(operation).await.map_err(refuse)
    }
}

#[async_trait]
impl GuestNetwork for FakeNetwork {
    async fn reserve(&self, _: VmId, ip: Ipv4Addr, mac: Mac) -> Result<(), NetworkError> {
        self.meet(NetworkOp::Reserve).await?;
        let wanted = Reservation { ip, mac };
        let mut all = self.reservations.lock();
        all.retain(|r| !r.collides(&wanted));
        all.insert(wanted);
        Ok(())
    }

    async fn release(&self, _: VmId, ip: Ipv4Addr) -> Result<(), NetworkError> {
        self.meet(NetworkOp::Release).await?;
        self.reservations.lock().retain(|r| r.ip != ip);
        Ok(())
    }

    async fn reserved(&self) -> Result<Vec<Reservation>, NetworkError> {
        self.meet(NetworkOp::Reserved).await?;
        Ok(self.reservations.lock().iter().cloned().collect())
    }

    async fn seen_guests(&self) -> Result<Vec<SeenGuest>, NetworkError> {
        self.meet(NetworkOp::SeenGuest).await?;
        Ok(self.seen_guests.lock().clone())
    }

    async fn switch_ports(&self, cards: &[Mac], is_up: bool) -> Result<bool, NetworkError> {
        let mut cut_off = self.cut_off.lock();
        let before = cut_off.len();
        if is_up {
            cut_off.retain(|card| !cards.contains(card));
        } else {
            cut_off.extend(cards);
        }
        Ok(cut_off.len() != before)
    }

    async fn start_ticket(&self, ticket: Ticket) -> Result<(), NetworkError> {
        let FakeLeases { now, running, .. } = &mut *self.leases.lock();
        running.retain(|_, end| end > now);
        running.insert(ticket, *now + LASTS);
        Ok(())
    }

    async fn give_tickets(&self, tickets: &Tickets) -> Result<(), NetworkError> {
        self.leases.lock().given.clone_from(tickets);
        Ok(())
    }

    async fn tickets(&self) -> Result<Tickets, NetworkError> {
        Ok(self.leases.lock().given.clone())
    }

    fn attachment(&self) -> Attachment {
        Attachment { network: "waifud".to_owned(), filter: "waifud-guest".to_owned(), mtu: 1420 }
    }
}
