//! The TLS configuration. An HTTPS endpoint is verified against the pinned CA, or against the host's trust store if
//! nothing is pinned.
//!
//! The crypto provider is set explicitly, so that it does not depend on which part of the process installed a default
//! first.

use super::{Endpoint, SetupError};
use rustls::{
    ClientConfig, ConfigBuilder, RootCertStore, WantsVerifier, pki_types::CertificateDer, pki_types::pem::PemObject,
};
use rustls_platform_verifier::BuilderVerifierExt;

/// The HTTP versions to offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Versions {
    /// The newest version that both sides support.
    Any,
    /// HTTP/1.1, from which a connection can be upgraded to a WebSocket.
    Http1,
}

pub(super) fn config(
    endpoint: &Endpoint,
    ca_pem: Option<&[u8]>,
    versions: Versions,
) -> Result<ClientConfig, SetupError> {
    let mut config = match endpoint {
        // A socket uses no TLS, but reqwest needs a configuration. This one trusts no CA.
        Endpoint::Unix(_) => builder()?.with_root_certificates(RootCertStore::empty()).with_no_client_auth(),
        Endpoint::Https { .. } => trusting(ca_pem)?,
    };
    config.alpn_protocols = match versions {
        Versions::Any => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
        Versions::Http1 => vec![b"http/1.1".to_vec()],
    };
    Ok(config)
}

/// A configuration that trusts these certificates, or else the host's trust store.
pub fn trusting(ca_pem: Option<&[u8]>) -> Result<ClientConfig, SetupError> {
    let builder = match ca_pem {
        Some(pem) => builder()?.with_root_certificates(pinned(pem)?),
        None => builder()?.with_platform_verifier().map_err(|e| SetupError::Http(e.to_string()))?,
    };
    Ok(builder.with_no_client_auth())
}

fn builder() -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, SetupError> {
    ClientConfig::builder_with_provider(waifud_common::tls::provider())
        .with_safe_default_protocol_versions()
        .map_err(|e| SetupError::Http(e.to_string()))
}

fn pinned(pem: &[u8]) -> Result<RootCertStore, SetupError> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        let certificate = certificate.map_err(|e| SetupError::Ca(e.to_string()))?;
        roots.add(certificate).map_err(|e| SetupError::Ca(e.to_string()))?;
    }
    if roots.is_empty() { Err(SetupError::Ca("it contains none".to_owned())) } else { Ok(roots) }
}
