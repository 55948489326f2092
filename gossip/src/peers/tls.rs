//! TLS 1.3 with rustls and ring, and the QUIC endpoint that uses it.
//!
//! One server configuration is used for all ALPN names. It requests a client certificate and, if there is one,
//! verifies it as described in [`members`](super::members). Whether a certificate is required, and of which node, is decided in
//! [`admission`](super::admission) once the ALPN name is known. Sessions are never resumed: every connection must
//! prove its key again, so that removing a node or rotating its key takes effect.

use super::{
    Verifier,
    error::BindError,
    link::connect_to::AnyNode,
    members::{ClientVerifier, Members, ServerVerifier},
    protocol::{BULK_ALPN, JOIN_ALPN, MEMBER_ALPN},
    runtime::QuietRuntime,
    server_check::ServerCheck,
    socket::Socket,
    transport,
};
use crate::identity::Identity;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use ring::{
    hmac,
    rand::{SecureRandom as _, SystemRandom},
};
use rustix::{
    io::Errno,
    net::{self, AddressFamily, SocketFlags, SocketType},
};
use rustls::{
    RootCertStore,
    client::{Resumption, WebPkiServerVerifier},
    server::{NoServerSessionStorage, WebPkiClientVerifier},
    version::TLS13,
};
use std::{
    io,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};
use waifud_common::tls::provider;

/// Most incoming connections that may wait to be accepted; QUIC itself refuses more.
const INCOMING_MAX: usize = 256;
/// Most data that such a connection may send before it is accepted. Nodes never send early data.
const INCOMING_BUFFER: u64 = 4 << 10;
/// The same limit for all such connections together.
const INCOMING_BUFFER_TOTAL: u64 = 256 << 10;
/// How long a client may take to prove its address.
const RETRY_LIFETIME: Duration = Duration::from_secs(5);

fn roots(identity: &Identity) -> Result<Arc<RootCertStore>, rustls::Error> {
    let mut roots = RootCertStore::empty();
    roots.add(identity.ca().clone())?;
    Ok(Arc::new(roots))
}

fn server_verifier(identity: &Identity, members: &Arc<Members>) -> Result<ServerVerifier, rustls::Error> {
    let ca = WebPkiServerVerifier::builder_with_provider(roots(identity)?, provider())
        .build()
        .map_err(|e| rustls::Error::General(e.to_string()))?;
    Ok(ServerVerifier { ca, members: members.clone() })
}

pub(super) fn server_config(identity: &Identity, members: &Arc<Members>) -> Result<quinn::ServerConfig, BindError> {
    let ca = WebPkiClientVerifier::builder_with_provider(roots(identity)?, provider())
        .allow_unauthenticated()
        .build()
        .map_err(|e| rustls::Error::General(e.to_string()))?;
    let mut tls = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(Arc::new(ClientVerifier { ca, members: members.clone() }))
        .with_single_cert(identity.chain(), identity.key().secret_der())?;
    tls.alpn_protocols = vec![MEMBER_ALPN.to_vec(), BULK_ALPN.to_vec(), JOIN_ALPN.to_vec()];
    tls.session_storage = Arc::new(NoServerSessionStorage {});
    tls.send_tls13_tickets = 0;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(tls)?));
    config
        .transport_config(transport::server_transport())
        .max_incoming(INCOMING_MAX)
        .incoming_buffer_size(INCOMING_BUFFER)
        .incoming_buffer_size_total(INCOMING_BUFFER_TOTAL)
        .retry_token_lifetime(RETRY_LIFETIME);
    Ok(config)
}

/// The configuration for connecting to a known member. The server's certificate chain and DNS name are verified here,
/// its key in [`admission`](super::admission).
pub(super) fn client_config(
    identity: &Identity,
    members: &Arc<Members>,
    alpn: &[u8],
) -> Result<quinn::ClientConfig, BindError> {
    for_members(identity, alpn, server_verifier(identity, members)?)
}

/// The configuration for connecting to an unknown member. The server's certificate chain is verified here.
pub(super) fn client_config_for_any_node(
    identity: &Identity,
    members: &Arc<Members>,
) -> Result<quinn::ClientConfig, BindError> {
    for_members(identity, MEMBER_ALPN, AnyNode(server_verifier(identity, members)?))
}

fn for_members(
    identity: &Identity,
    alpn: &[u8],
    check: impl ServerCheck + 'static,
) -> Result<quinn::ClientConfig, BindError> {
    let mut tls = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier(check)))
        .with_client_auth_cert(identity.chain(), identity.key().secret_der())?;
    tls.alpn_protocols = vec![alpn.to_vec()];
    tls.resumption = Resumption::disabled();
    let mut config = quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?));
    config.transport_config(if alpn == BULK_ALPN {
        transport::bulk_transport()
    } else {
        transport::client_transport()
    });
    Ok(config)
}

/// Creates the endpoint on `listen`.
///
/// Its reset tokens are derived from the node's key. So after a restart it can still reset the connections of the
/// previous process, and peers notice that within a round trip instead of at the idle timeout.
pub(super) fn endpoint(
    listen: SocketAddr,
    identity: &Identity,
    members: &Arc<Members>,
) -> Result<(quinn::Endpoint, Arc<Socket>), BindError> {
    let secret = identity.key().secret_der();
    let reset_key = blake3::derive_key("waifud 2026 QUIC stateless reset v1", secret.secret_der());
    let mut config = quinn::EndpointConfig::new(Arc::new(hmac::Key::new(hmac::HMAC_SHA256, &reset_key)));
    config.cid_generator(|| Box::new(RandomIds(SystemRandom::new())));
    let explain = |source| BindError::Socket { addr: listen, source };
    let socket = Arc::new(bind(listen).inspect(enlarge).and_then(Socket::new).map_err(explain)?);
    let (server, runtime) = (Some(server_config(identity, members)?), Arc::new(QuietRuntime(socket.clone())));
    let endpoint = quinn::Endpoint::new_with_abstract_socket(config, server, socket.clone(), runtime);
    Ok((endpoint.map_err(explain)?, socket))
}

/// The kernel's default buffers hold a millisecond of a move. Whatever arrives beyond that is dropped, also Raft's heartbeats.
fn enlarge(socket: &UdpSocket) {
    let size = transport::STREAM_WINDOW as usize;
    // Only a privileged process may exceed `net.core.rmem_max`.
    let forced = net::sockopt::set_socket_recv_buffer_size_force(socket, size);
    if let Err(error) = forced.or_else(|_| net::sockopt::set_socket_recv_buffer_size(socket, size)) {
        tracing::debug!(%error, "could not enlarge the buffer of the socket for peers");
    }
}

/// Binds `listen`. The unspecified IPv6 address includes IPv4, regardless of the host's default. On a host without
/// IPv6 it means IPv4 only.
fn bind(listen: SocketAddr) -> io::Result<UdpSocket> {
    if !listen.is_ipv6() || !listen.ip().is_unspecified() {
        return UdpSocket::bind(listen);
    }
    let both = || {
        let socket = net::socket_with(AddressFamily::INET6, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
        net::sockopt::set_ipv6_v6only(&socket, false)?;
        net::bind(&socket, &listen)?;
        Ok(UdpSocket::from(socket))
    };
    both().or_else(|error: Errno| match error {
        Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, listen.port())),
        error => Err(error.into()),
    })
}

/// Random connection ids that do not identify the process. With quinn's own ids, packets for a previous process are
/// dropped; with these they are answered with a reset.
struct RandomIds(SystemRandom);

/// Eight bytes, as in quinn. A collision among one node's connections is practically impossible.
const ID_LEN: usize = 8;

impl quinn::ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> quinn::ConnectionId {
        let mut id = [0; ID_LEN];
        if self.0.fill(&mut id).is_err() {
            tracing::error!("the system has no randomness; a connection gets an id that cannot be used twice");
        }
        quinn::ConnectionId::new(&id)
    }

    fn cid_len(&self) -> usize {
        ID_LEN
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}
