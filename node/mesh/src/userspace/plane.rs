//! The state that both directions of the data plane share, and its timers.
//!
//! The table and the socket are always replaced as a whole; each direction fetches them once for each batch.

use parking_lot::RwLock;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use boringtun::noise::TunnResult;
use boringtun::noise::errors::WireGuardError;
use tun_rs::AsyncDevice;

use super::metadata_peer::MetadataPeer;
use super::outgoing::start_handshake;
use super::table::{Peer, Session, Table};
use super::tun::Writes;
use super::udp::Udp;
use crate::link::{PACKETS_WAITING, ServiceChannels};
use crate::packet::LONGEST_HANDSHAKE;

/// How often the timers of a `Tunn` are updated; the shortest is five seconds. The count of handshakes is reset only if a
/// whole second has passed.
pub(crate) const TICK: Duration = Duration::from_millis(1_024);

pub(super) struct Plane {
    pub(super) tun: Arc<AsyncDevice>,
    pub(super) mtu: u16,
    pub(super) metadata_peer: Arc<MetadataPeer>,
    table: RwLock<Arc<Table>>,
    udp: RwLock<Arc<Udp>>,
}

impl Plane {
    pub(super) fn new(
        tun: Arc<AsyncDevice>,
        mtu: u16,
        metadata_peer: Arc<MetadataPeer>,
        table: Table,
        udp: Udp,
    ) -> Self {
        Self { tun, mtu, metadata_peer, table: RwLock::new(Arc::new(table)), udp: RwLock::new(Arc::new(udp)) }
    }

    pub(super) fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.read())
    }

    pub(super) fn set_table(&self, table: Table) {
        *self.table.write() = Arc::new(table);
    }

    pub(super) fn udp(&self) -> Arc<Udp> {
        Arc::clone(&self.udp.read())
    }

    pub(super) fn set_udp(&self, udp: Arc<Udp>) {
        *self.udp.write() = udp;
    }

    /// Renews keys, repeats handshakes, and sends keep-alives.
    pub(super) fn tick(&self) {
        let (table, udp) = (self.table(), self.udp());
        table.identity.limiter.reset_count();
        for peer in &table.peers {
            if tick_peer(peer, &udp) {
                start_handshake(peer, &udp);
            }
        }
        self.metadata_peer.tick();
    }
}

/// Updates the timers of one peer. True if a handshake must be started.
fn tick_peer(peer: &Peer, udp: &Udp) -> bool {
    let mut message = [0; LONGEST_HANDSHAKE];
    let mut session = peer.lock();
    session.silent_ticks = session.silent_ticks.saturating_add(1);
    match session.tunn.update_timers(&mut message) {
        TunnResult::WriteToNetwork(message) => {
            session.silent_ticks = 0;
            if let Some(endpoint) = session.endpoint {
                udp.send_now(message, endpoint);
            }
            false
        }
        // A `Tunn` gives up after 90 s without a reply, and then waits for a packet to send. A peer with a keep-alive
        // has to be found again without one.
        TunnResult::Err(WireGuardError::ConnectionExpired) => session.keepalive.is_some() && due(&mut session),
        _ => session.keepalive.is_some() && due(&mut session) && !keep_alive(&mut session, udp),
    }
}

fn due(session: &mut Session) -> bool {
    let seconds = u32::from(session.keepalive.unwrap_or(0));
    let due = seconds > 0 && session.silent_ticks >= seconds;
    if due {
        session.silent_ticks = 0;
    }
    due
}

/// Sends an empty packet. False if there are no session keys for it.
fn keep_alive(session: &mut Session, udp: &Udp) -> bool {
    let mut message = [0; LONGEST_HANDSHAKE];
    if session.tunn.stats().0.is_none() {
        return false;
    }
    if let (Some(endpoint), TunnResult::WriteToNetwork(message)) =
        (session.endpoint, session.tunn.encapsulate(&[], &mut message))
    {
        udp.send_now(message, endpoint);
    }
    true
}

/// Forwards the metadata service's replies to the interface, until the service or the device no longer exists.
pub(super) async fn answers(plane: Arc<Plane>, mut channels: ServiceChannels) -> io::Result<()> {
    let mut writes = Writes::default();
    let mut packets = Vec::new();
    while channels.from_service.recv_many(&mut packets, PACKETS_WAITING).await > 0 {
        for packet in packets.drain(..) {
            if writes.is_full() {
                writes.flush(&plane.tun).await?;
            }
            plane.metadata_peer.pass_from_service(&packet, &mut |packet| {
                if !writes.is_full() {
                    let room = writes.room(packet.len());
                    room[..packet.len()].copy_from_slice(packet);
                    writes.keep(packet.len());
                }
            });
        }
        writes.flush(&plane.tun).await?;
    }
    Ok(())
}
