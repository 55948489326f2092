//! The transport parameters of QUIC, with the reason for each.

use quinn::{AckFrequencyConfig, TransportConfig, VarInt};
use std::{sync::Arc, time::Duration};

/// Closes silent connections. Gossip detects failures, so this only frees the resources of dead peers and limits how
/// long a stream to a vanished peer can hang.
const IDLE_TIMEOUT_MS: u32 = 6_000;
/// Short enough to repeat a lost ping within the idle timeout. The connecting side sends these.
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// The accepting side asks only when such a ping is overdue, as it is from an emulated machine whose clock falls behind.
const PING_OVERDUE: Duration = Duration::from_secs(3);
/// Most consensus calls, API requests and image transfers that a peer may have open at once.
const BIDI_STREAMS: u32 = 1_024;
/// Most gossip messages in transit from one peer; each takes one round trip.
const UNI_STREAMS: u32 = 128;
/// Allows one stream 2.5 Gbit/s with a round trip of 13 ms, or 1 Gbit/s with 33 ms.
pub(super) const STREAM_WINDOW: u32 = 4 << 20;
/// Most data from one peer that this node buffers, in case a service does not read its streams.
const CONNECTION_WINDOW: u32 = 16 << 20;

/// Peers that have not proved their membership get only one stream, for the request to join.
const STRANGER_STREAMS: u32 = 1;
/// The request to join is a few hundred bytes.
const STRANGER_WINDOW: u32 = 16 << 10;

/// On a connection for much data, the receiver acknowledges after this many packets, or after this time. Each
/// acknowledgement wakes both sides.
const BULK_ACKS: (u32, Duration) = (64, Duration::from_millis(1));

pub(crate) fn client_transport() -> Arc<TransportConfig> {
    Arc::new(client())
}

pub(super) fn bulk_transport() -> Arc<TransportConfig> {
    let (mut config, mut acks) = (client(), AckFrequencyConfig::default());
    acks.ack_eliciting_threshold(VarInt::from_u32(BULK_ACKS.0)).max_ack_delay(Some(BULK_ACKS.1));
    config.ack_frequency_config(Some(acks));
    Arc::new(config)
}

fn client() -> TransportConfig {
    let mut config = common();
    config
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_concurrent_bidi_streams(VarInt::from_u32(BIDI_STREAMS))
        .max_concurrent_uni_streams(VarInt::from_u32(UNI_STREAMS))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW));
    config
}

/// The parameters for incoming connections. They allow little until [`trust`] is called for a known peer.
pub(super) fn server_transport() -> Arc<TransportConfig> {
    let mut config = common();
    config
        .keep_alive_interval(Some(PING_OVERDUE))
        .max_concurrent_bidi_streams(VarInt::from_u32(STRANGER_STREAMS))
        .max_concurrent_uni_streams(VarInt::from_u32(0))
        .receive_window(VarInt::from_u32(STRANGER_WINDOW));
    Arc::new(config)
}

/// Raises the limits of an accepted connection to those for members.
pub(super) fn trust(connection: &quinn::Connection) {
    connection.set_receive_window(VarInt::from_u32(CONNECTION_WINDOW));
    connection.set_max_concurrent_bi_streams(VarInt::from_u32(BIDI_STREAMS));
    connection.set_max_concurrent_uni_streams(VarInt::from_u32(UNI_STREAMS));
}

fn common() -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        .max_idle_timeout(Some(VarInt::from_u32(IDLE_TIMEOUT_MS).into()))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .send_window(u64::from(CONNECTION_WINDOW))
        // Datagrams are not used. Without a buffer, QUIC itself refuses them.
        .datagram_receive_buffer_size(None);
    config
}
