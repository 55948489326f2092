//! TLS for a joining machine, which knows the cluster's CA by its hash but does not know any member.
//!
//! Used only for joins. The member's certificate chain must contain the pinned CA, and a certificate that this CA
//! signed for a node of the token's cluster. It may be any node; the member proves afterwards that it knows the
//! token.

use crate::{
    identity::{Certificate, pin},
    peers::{JOIN_ALPN, ServerCheck, Verifier, client_transport},
};
use quinn::crypto::rustls::QuicClientConfig;
use rustls::{
    Error, RootCertStore,
    client::{
        Resumption, WebPkiServerVerifier,
        danger::{ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    version::TLS13,
};
use std::sync::Arc;
use waifud_common::tls::provider;
use waifud_model::{digest::Sha256, ids::ClusterId};

/// The TLS configuration for connecting with a token.
pub(super) fn client_config(ca_pin: Sha256, cluster: ClusterId) -> Result<quinn::ClientConfig, Error> {
    let verifier = Arc::new(Verifier(PinnedCa { ca_pin, cluster }));
    let mut tls = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_no_client_auth();
    tls.alpn_protocols = vec![JOIN_ALPN.to_vec()];
    tls.resumption = Resumption::disabled();
    let quic = QuicClientConfig::try_from(tls).map_err(|e| Error::General(e.to_string()))?;
    let mut config = quinn::ClientConfig::new(Arc::new(quic));
    config.transport_config(client_transport());
    Ok(config)
}

#[derive(Debug)]
struct PinnedCa {
    ca_pin: Sha256,
    cluster: ClusterId,
}

impl ServerCheck for PinnedCa {
    fn check(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let ca = intermediates
            .iter()
            .find(|der| pin(der) == self.ca_pin)
            .ok_or_else(|| Error::General("its CA is not the one the token was made for".into()))?;
        let subject = Certificate::parse(end_entity).map_err(|e| Error::General(e.to_string()))?.subject;
        if subject.cluster != self.cluster {
            return Err(Error::General("it belongs to another cluster".into()));
        }
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone().into_owned())?;
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider())
            .build()
            .map_err(|e| Error::General(e.to_string()))?;
        let name = ServerName::try_from(subject.node.dns_name()).map_err(|e| Error::General(e.to_string()))?;
        verifier.verify_server_cert(end_entity, &[], &name, &[], now)
    }
}
