//! The TLS certificate for HTTPS: the operator's own, or one signed by the cluster's CA for HTTPS. The latter is created at each start, and
//! again when it gets old, or when the CA, the node's address or the cluster's floating address changes.
//!
//! In: the configuration, and the CAs from the replicated state. Out: [`Acceptors`]. Clients that know the CA (`waifuctl login` pins it)
//! can verify every node. Browsers show a warning once, unless the operator configures a certificate, or they use the node's name in
//! Tailscale.

use super::{
    own_certificate::{OwnCertificate, covers},
    tailscale_certificate::TailscaleCertificate,
};
use crate::{cluster::https_ca::HttpsCas, config::Config};
use parking_lot::Mutex;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use rustls::{
    ServerConfig,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use std::{
    collections::BTreeSet,
    fmt,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use waifud_common::causes::chain;
use waifud_consensus::state::{ReadError, View};
use waifud_gossip::{PeerTableWatch, membership::Gossip};
use waifud_model::{ca::CertificateAuthority, forward::ForwardTarget, ids::NodeId, node::Node};
use waifud_net::{TAILSCALE_SOCKET, Tailscale};
use waifud_tasks::{Next, Periodic};

/// The age at which a certificate is replaced; it is valid for three times as long.
const RENEW_AFTER: Duration = Duration::from_secs(30 * 24 * 60 * 60);

/// The gossip key for the name and port at which browsers should open the panel, as JSON.
pub(crate) const PANEL: &str = "node/panel";
/// How often to check them. tailscaled answers from its cache.
const ANNOUNCE_EVERY: Duration = Duration::from_mins(1);

#[derive(Debug, thiserror::Error)]
pub enum HttpsError {
    #[error("the TLS certificate and key cannot be used together")]
    Unusable(#[from] rustls::Error),
    #[error("the cluster's CA cannot sign a certificate for HTTPS")]
    Sign(#[from] rcgen::Error),
    #[error("the cluster has no CA for HTTPS")]
    NoCa,
}

/// The cluster's own floating address, which any node may hold.
type FloatingAddress = watch::Receiver<Arc<Option<IpAddr>>>;

pub(crate) fn floating_address(view: &View<'_>) -> Result<Option<IpAddr>, ReadError> {
    Ok(view.forwards()?.iter().find(|forward| forward.target == ForwardTarget::Cluster).and_then(|forward| forward.at))
}

/// The TLS settings, by the address that a client has connected to. A client names no address in its handshake.
#[derive(Clone)]
pub(crate) struct Acceptors {
    usual: TlsAcceptor,
    at_floating: TlsAcceptor,
    floating: FloatingAddress,
}

impl Acceptors {
    /// For `node`, whose current address is in `table`.
    pub(crate) fn new(
        own: Option<&OwnCertificate>,
        cas: HttpsCas,
        floating: FloatingAddress,
        node: &Node,
        table: PeerTableWatch,
        tailscale: TailscaleCertificate,
    ) -> Result<Self, HttpsError> {
        let provider = waifud_common::tls::provider();
        let signed = Arc::new(Signed::new(provider.clone(), cas, floating.clone(), node.clone(), table, tailscale)?);
        let acceptor = |is_at_floating| {
            let mut server = ServerConfig::builder_with_provider(provider.clone())
                .with_protocol_versions(&[&rustls::version::TLS13])?
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(Choice { own: own.cloned(), signed: signed.clone(), is_at_floating }));
            server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
            Ok::<_, HttpsError>(TlsAcceptor::from(Arc::new(server)))
        };
        Ok(Self { usual: acceptor(false)?, at_floating: acceptor(true)?, floating })
    }

    pub(crate) fn at(&self, local: Option<IpAddr>) -> TlsAcceptor {
        let is_floating = self.floating.borrow().is_some_and(|floating| local == Some(floating));
        if is_floating { &self.at_floating } else { &self.usual }.clone()
    }
}

/// The operator's certificate, unless only the cluster's covers what the client has asked for.
#[derive(Debug)]
struct Choice {
    own: Option<OwnCertificate>,
    signed: Arc<Signed>,
    is_at_floating: bool,
}

impl ResolvesServerCert for Choice {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let signed = self.signed.for_name(hello.server_name());
        let Some(own) = self.own.as_ref().and_then(OwnCertificate::current) else { return Some(signed) };
        let asked = match hello.server_name() {
            Some(name) => ServerName::try_from(name).ok(),
            None => self.signed.floating.borrow().filter(|_| self.is_at_floating).map(ServerName::from),
        };
        Some(if asked.is_some_and(|name| !covers(&own, &name) && covers(&signed, &name)) { signed } else { own })
    }
}

/// Keeps the certificate from tailscaled fresh, and publishes where the panel is. Never returns.
pub(crate) fn announce_panel(
    config: &Config,
    me: NodeId,
    table: PeerTableWatch,
    certificate: TailscaleCertificate,
    gossip: Gossip,
    periodic: Periodic,
) -> impl Future<Output = ()> + use<> {
    let tailscale =
        (config.network.tailscale && config.api.tls_cert.is_none()).then(|| Tailscale::new(TAILSCALE_SOCKET));
    let port = config.api.listen.port();
    periodic.work("panel address", ANNOUNCE_EVERY).run(async move || {
        let refreshed = match &tailscale {
            Some(tailscale) => certificate.refresh(tailscale).await,
            None => Ok(()),
        };
        // Without a value, other nodes use this one's present address.
        let address = table.borrow().get(&me).filter(|this| this.addr.port() != port).map(|this| this.addr.ip());
        let address = address.map(|ip| SocketAddr::new(ip, port).to_string());
        match certificate.name().map(|name| format!("{name}:{port}")).or(address) {
            None => gossip.withdraw(PANEL),
            Some(authority) => gossip.publish(PANEL, serde_json::json!(authority).to_string())?,
        }
        refreshed
            .map_err(|error| format!("could not get a certificate for HTTPS from tailscaled: {}", chain(&*error)))?;
        Ok(Next::Interval)
    })
}

struct Current {
    since: Instant,
    address: IpAddr,
    floating: Option<IpAddr>,
    ca: Vec<u8>,
    key: Arc<CertifiedKey>,
}

/// Certificates signed by the cluster's CA for HTTPS, replaced before they expire.
struct Signed {
    provider: Arc<CryptoProvider>,
    cas: HttpsCas,
    floating: FloatingAddress,
    node: Node,
    table: PeerTableWatch,
    tailscale: TailscaleCertificate,
    current: Mutex<Current>,
}

impl fmt::Debug for Signed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signed").field("node", &self.node.name).finish_non_exhaustive()
    }
}

impl Signed {
    fn new(
        provider: Arc<CryptoProvider>,
        cas: HttpsCas,
        floating: FloatingAddress,
        node: Node,
        table: PeerTableWatch,
        tailscale: TailscaleCertificate,
    ) -> Result<Self, HttpsError> {
        let ca = cas.borrow().first().cloned().ok_or(HttpsError::NoCa)?;
        let current = Mutex::new(sign(&provider, ca, &node, node.advertise.ip(), None)?);
        Ok(Self { provider, cas, floating, node, table, tailscale, current })
    }

    fn for_name(&self, name: Option<&str>) -> Arc<CertifiedKey> {
        if let Some(trusted) = name.and_then(|name| self.tailscale.for_name(name)) {
            return trusted;
        }
        let mut current = self.current.lock();
        let address = self.table.borrow().get(&self.node.id).map_or(current.address, |this| this.addr.ip());
        let floating = **self.floating.borrow();
        let is_due =
            current.since.elapsed() > RENEW_AFTER || address != current.address || floating != current.floating;
        let ca = self.cas.borrow().first().filter(|ca| is_due || ca.certificate != current.ca).cloned();
        if let Some(ca) = ca {
            match sign(&self.provider, ca, &self.node, address, floating) {
                Ok(new) => *current = new,
                Err(error) => tracing::error!(%error, "could not renew the certificate for HTTPS"),
            }
        }
        current.key.clone()
    }
}

fn sign(
    provider: &CryptoProvider,
    ca: CertificateAuthority,
    node: &Node,
    address: IpAddr,
    floating: Option<IpAddr>,
) -> Result<Current, HttpsError> {
    let root = CertificateDer::from(ca.certificate.clone());
    let issuer = Issuer::from_ca_cert_der(&root, KeyPair::try_from(ca.key.as_slice())?)?;
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(vec![node.name.to_string(), "localhost".to_owned(), node.id.dns_name()])?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, node.name.to_string());
    // Includes the configured address, because the table may not contain it yet.
    let addresses = BTreeSet::from([node.advertise.ip(), address, IpAddr::from([127, 0, 0, 1])]);
    params.subject_alt_names.extend(addresses.into_iter().chain(floating).map(SanType::IpAddress));
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let now = time::OffsetDateTime::now_utc();
    params.not_before = now - time::Duration::minutes(5);
    params.not_after = now + time::Duration::try_from(RENEW_AFTER * 3).unwrap_or(time::Duration::DAY);
    let certificate = params.signed_by(&key, &issuer)?;
    let private = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let certificates = vec![certificate.der().clone(), root];
    let key = Arc::new(CertifiedKey::from_der(certificates, private, provider)?);
    Ok(Current { since: Instant::now(), address, floating, ca: ca.certificate, key })
}
