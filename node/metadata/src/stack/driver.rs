//! The single task that moves packets. It owns the table of connections and all timers.
//!
//! After every packet, notification and timer, the connection's socket is checked in the same way, whatever the cause
//! was. The driver must not read or write data, and must wait only in its own select.

use super::{
    Limits,
    admission::{Admission, Establishing, Opening},
    connection::{Connection, Notifier},
    device::Device,
    entry::{Entry, Phase, Verdict},
    listener::Peer,
    segment,
    stream::Stream,
};
use smoltcp::{
    iface::{Config, Interface, SocketSet},
    wire::{HardwareAddress, IpAddress, IpCidr},
};
use std::{
    collections::{BTreeSet, HashMap},
    net::{Ipv4Addr, SocketAddrV4},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::mpsc::{self, error::TrySendError},
    time::Instant,
};

/// How many packets are processed before notifications and timers: what 16 connections send at once.
const BATCH: usize = 64;
/// The delay before smoltcp is called again if it has work to do immediately but did not do it, to avoid a busy loop.
const SOON: Duration = Duration::from_millis(1);

pub(super) struct Driver<P> {
    tx: mpsc::Sender<P>,
    accepted: mpsc::Sender<(Stream, Peer)>,
    local: SocketAddrV4,
    started: Instant,
    device: Device<P>,
    interface: Interface,
    table: HashMap<SocketAddrV4, Entry>,
    admission: Admission,
    notifier: Arc<Notifier>,
    /// When to check which connection again; each is in it at most once.
    timers: BTreeSet<(Instant, SocketAddrV4)>,
    /// Connections with packets to send for which there was no room; each is in it at most once.
    held_up: Vec<SocketAddrV4>,
}

impl<P: AsRef<[u8]> + From<Vec<u8>>> Driver<P> {
    pub(super) fn new(
        tx: mpsc::Sender<P>,
        accepted: mpsc::Sender<(Stream, Peer)>,
        local: SocketAddrV4,
        limits: Limits,
    ) -> Self {
        let mut device = Device::new();
        let interface = new_interface(&mut device, *local.ip());
        Self {
            tx,
            accepted,
            local,
            started: Instant::now(),
            device,
            interface,
            table: HashMap::new(),
            admission: Admission::new(limits),
            notifier: Arc::default(),
            timers: BTreeSet::new(),
            held_up: Vec::new(),
        }
    }

    /// Runs until the channels are closed, or until the listener and all streams are gone.
    pub(super) async fn run(mut self, mut rx: mpsc::Receiver<P>) {
        let notifier = self.notifier.clone();
        let (mut packets, mut queued) = (Vec::with_capacity(BATCH), Vec::new());
        let (tx, accepted) = (self.tx.clone(), self.accepted.clone());
        let sleep = tokio::time::sleep_until(self.started);
        tokio::pin!(sleep);
        let mut listening = true;
        loop {
            let next = self.timers.first().map(|(at, _)| *at);
            // An early timer is harmless, and resetting it for each packet is expensive.
            if let Some(next) = next
                && (next < sleep.deadline() || sleep.is_elapsed())
            {
                sleep.as_mut().reset(next);
            }
            tokio::select! {
                taken = rx.recv_many(&mut packets, BATCH) => {
                    if taken == 0 {
                        break;
                    }
                    packets.drain(..).for_each(|packet| self.packet(packet));
                }
                room = tx.reserve(), if !self.device.outgoing.is_empty() => match (room, self.device.outgoing.pop_front()) {
                    (Ok(room), Some(packet)) => room.send(packet.into()),
                    (Ok(_), None) => {}
                    (Err(_), _) => break,
                },
                () = notifier.notified() => {}
                () = &mut sleep, if next.is_some() => {}
                () = accepted.closed(), if listening => listening = false,
            }
            notifier.take(&mut queued);
            queued.drain(..).for_each(|peer| self.attend(peer, None));
            self.due();
            if !self.flush() || (!listening && self.table.is_empty()) {
                break;
            }
        }
        // Streams must not wait for packets that can no longer arrive.
        for entry in self.table.values() {
            entry.connection.lock().tcp().abort();
        }
    }

    fn packet(&mut self, packet: P) {
        if self.device.is_overfull() {
            return;
        }
        let Some(segment) = segment::read(packet.as_ref(), self.local) else { return };
        match self.table.get(&segment.peer) {
            // The old connection has ended and only waits for late packets; the new one replaces it.
            Some(entry) if segment.opens && entry.is_over() => self.remove(segment.peer),
            Some(_) => return self.attend(segment.peer, Some(packet)),
            None => {}
        }
        if segment.opens {
            self.open(segment.peer, packet);
        } else {
            // smoltcp replies with RST if there is no socket, so that guests do not wait for a connection from before
            // a restart.
            self.device.incoming = Some(packet);
            let now = self.now();
            self.interface.poll(now, &mut self.device, &mut SocketSet::new(Vec::new()));
        }
    }

    fn open(&mut self, peer: SocketAddrV4, packet: P) {
        if self.accepted.is_closed() {
            return;
        }
        match self.admission.opening(peer) {
            Opening::Take => {}
            Opening::Instead(oldest) => self.remove(oldest),
            Opening::Refuse => return,
        }
        let Some(connection) = Connection::listening(peer, self.local) else { return };
        let now = Instant::now();
        // Use a new seed for each initial sequence number: smoltcp's generator would make the next one predictable.
        self.interface = new_interface(&mut self.device, *self.local.ip());
        self.admission.opened(peer, now);
        self.table.insert(peer, Entry::new(connection, now));
        self.attend(peer, Some(packet));
    }

    /// Processes a connection, with a packet if there is one, and acts on the result.
    fn attend(&mut self, peer: SocketAddrV4, packet: Option<P>) {
        let Some(entry) = self.table.get(&peer) else { return };
        Notifier::allow_again(&entry.connection);
        self.device.incoming = packet;
        if !self.drive(peer) {
            return self.remove(peer);
        }
        let verdict = match self.table.get_mut(&peer) {
            Some(entry) => entry.judge(Instant::now()),
            None => return,
        };
        match verdict {
            Verdict::Keep => {}
            Verdict::Establish => self.establish(peer),
            Verdict::Linger => {
                if let Some(entry) = self.table.get_mut(&peer) {
                    (entry.phase, entry.since) = (Phase::Lingering, Instant::now());
                }
            }
            Verdict::Remove => return self.remove(peer),
            Verdict::Reset => return self.reset(peer),
        }
        self.rearm(peer);
    }

    /// Lets smoltcp process a connection. False if it panicked: smoltcp does that on contradictory sequence numbers,
    /// and only the sender of such packets must be affected.
    fn drive(&mut self, peer: SocketAddrV4) -> bool {
        let now = self.now();
        let Some(entry) = self.table.get(&peer) else { return false };
        let mut socket = entry.connection.lock();
        let (interface, device) = (&mut self.interface, &mut self.device);
        let worked = catch_unwind(AssertUnwindSafe(|| {
            interface.poll(now, device, &mut socket.set);
        }));
        if worked.is_err() {
            tracing::error!(%peer, "the TCP stack failed on a packet; its connection is dropped");
            socket.tcp().abort();
            drop(socket);
            self.device.incoming = None;
            self.interface = new_interface(&mut self.device, *self.local.ip());
        }
        worked.is_ok()
    }

    /// Hands a connection over to the listener, whatever state it has reached: a short request may be complete
    /// already.
    fn establish(&mut self, peer: SocketAddrV4) {
        match self.admission.establishing(peer) {
            Establishing::Take => {}
            Establishing::InsteadOfOneOf(source) => self.reset_one_of(source),
            Establishing::Refuse => return self.reset(peer),
        }
        let Some(entry) = self.table.get_mut(&peer) else { return };
        let remote = entry.connection.lock().tcp().remote_endpoint();
        let Some(remote) = remote.map(|end| match end.addr {
            IpAddress::Ipv4(address) => SocketAddrV4::new(address, end.port),
        }) else {
            return self.remove(peer);
        };
        self.admission.established(peer, entry.since);
        (entry.phase, entry.since) = (Phase::Open, Instant::now());
        let stream = Stream::new(entry.connection.clone(), self.notifier.clone());
        // The channel has room for all allowed connections. If it is full nevertheless, or closed, dropping the
        // stream closes the connection.
        if let Err(TrySendError::Full(_)) = self.accepted.try_send((stream, Peer(remote))) {
            tracing::warn!(%peer, "the listener does not accept connections");
        }
    }

    /// Resets the oldest connection of a source, to make room.
    fn reset_one_of(&mut self, source: Ipv4Addr) {
        let of_source =
            self.table.iter().filter(|(peer, entry)| *peer.ip() == source && entry.phase != Phase::HalfOpen);
        if let Some(peer) = of_source.min_by_key(|(peer, entry)| (entry.since, **peer)).map(|(peer, _)| *peer) {
            self.reset(peer);
        }
    }

    /// Sends a RST and removes the connection. Its stream, if there is one, finds it closed.
    fn reset(&mut self, peer: SocketAddrV4) {
        if let Some(entry) = self.table.get(&peer) {
            entry.connection.lock().tcp().abort();
            self.drive(peer);
            self.remove(peer);
        }
    }

    fn remove(&mut self, peer: SocketAddrV4) {
        let Some(entry) = self.table.remove(&peer) else { return };
        if let Some(at) = entry.wake_at {
            self.timers.remove(&(at, peer));
        }
        match entry.phase {
            Phase::HalfOpen => self.admission.half_open_ended(peer, entry.since),
            Phase::Open | Phase::Lingering => self.admission.established_ended(peer),
        }
    }

    /// Sets the time of the connection's next check.
    fn rearm(&mut self, peer: SocketAddrV4) {
        let (now, started) = (Instant::now(), self.started);
        let Some(entry) = self.table.get_mut(&peer) else { return };
        let asked = self.interface.poll_at(instant(started, now), &entry.connection.lock().set);
        let mut wake_at = entry.deadline();
        if let Some(asked) = asked {
            let at = started + Duration::from_micros(u64::try_from(asked.total_micros()).unwrap_or(0));
            if at > now {
                wake_at = Some(wake_at.map_or(at, |wake_at| wake_at.min(at)));
            } else if !self.device.is_full() {
                wake_at = Some(now + SOON);
            } else if !entry.held_up {
                entry.held_up = true;
                self.held_up.push(peer);
            }
        }
        if entry.wake_at != wake_at {
            if let Some(old) = entry.wake_at {
                self.timers.remove(&(old, peer));
            }
            if let Some(new) = wake_at {
                self.timers.insert((new, peer));
            }
            entry.wake_at = wake_at;
        }
    }

    /// Processes all connections whose timer has expired.
    fn due(&mut self) {
        let now = Instant::now();
        while let Some((at, peer)) = self.timers.first().copied().filter(|(at, _)| *at <= now) {
            self.timers.remove(&(at, peer));
            if let Some(entry) = self.table.get_mut(&peer) {
                entry.wake_at = None;
            }
            self.attend(peer, None);
        }
    }

    /// Moves packets to the channel, and continues connections that waited for room. False if the channel is closed.
    fn flush(&mut self) -> bool {
        loop {
            while !self.device.outgoing.is_empty() {
                match self.tx.try_reserve() {
                    Ok(room) => {
                        if let Some(packet) = self.device.outgoing.pop_front() {
                            room.send(packet.into());
                        }
                    }
                    Err(TrySendError::Full(())) => break,
                    Err(TrySendError::Closed(())) => return false,
                }
            }
            if self.held_up.is_empty() || !self.device.has_drained() {
                return true;
            }
            for peer in std::mem::take(&mut self.held_up) {
                if let Some(entry) = self.table.get_mut(&peer) {
                    entry.held_up = false;
                    self.attend(peer, None);
                }
            }
        }
    }

    fn now(&self) -> smoltcp::time::Instant {
        instant(self.started, Instant::now())
    }
}

fn instant(started: Instant, now: Instant) -> smoltcp::time::Instant {
    let micros = now.saturating_duration_since(started).as_micros();
    smoltcp::time::Instant::from_micros(i64::try_from(micros).unwrap_or(i64::MAX))
}

/// smoltcp's interface to the tunnel. It stores nothing about connections, so it can be recreated at any time.
fn new_interface<P: AsRef<[u8]>>(device: &mut Device<P>, address: Ipv4Addr) -> Interface {
    let mut config = Config::new(HardwareAddress::Ip);
    // Without randomness, sequence numbers are predictable, which only helps attackers who can already spoof
    // addresses.
    config.random_seed = getrandom::u64().unwrap_or_default();
    let mut interface = Interface::new(config, device, smoltcp::time::Instant::ZERO);
    interface.update_ip_addrs(|addresses| {
        // All of IPv4 is behind the tunnel, so no routes are needed.
        let fits = addresses.push(IpCidr::new(IpAddress::Ipv4(address), 0)).is_ok();
        debug_assert!(fits, "an interface has room for one address");
    });
    interface
}
