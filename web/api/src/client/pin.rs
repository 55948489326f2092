//! Reads the certificates of an HTTPS endpoint that is not trusted yet, for the first login.
//!
//! The result is the certificate chain, for a person to compare. The endpoint is not trusted here, so only a public
//! route is requested and no token is ever sent. Afterwards the CA is pinned and checked like any other.

use super::{ClientError, Endpoint, Refusal, error::plain};
use crate::paths;
use parking_lot::Mutex;
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{sync::Arc, time::Duration};

/// How long the endpoint may take: two round trips and a signature.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The certificates that an HTTPS endpoint presents, in DER, its own first.
///
/// [`ClientError::Unreachable`] if it could not be reached, or if it is a local socket, which has no certificate.
pub async fn presented(endpoint: &Endpoint) -> Result<Vec<Vec<u8>>, ClientError> {
    let refused = |reason: String| ClientError::Unreachable(vec![Refusal { endpoint: endpoint.clone(), reason }]);
    let Endpoint::Https { host, port } = endpoint else {
        return Err(refused("a socket has no certificate".to_owned()));
    };
    let provider = waifud_common::tls::provider();
    let seen = Arc::new(Seen { chain: Mutex::default(), algorithms: provider.signature_verification_algorithms });
    let tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|e| refused(e.to_string()))?
        .dangerous()
        .with_custom_certificate_verifier(seen.clone())
        .with_no_client_auth();
    let http = reqwest::Client::builder()
        .no_proxy()
        .redirect(reqwest::redirect::Policy::none())
        .timeout(TIMEOUT)
        .tls_backend_preconfigured(tls)
        .build()
        .map_err(|e| refused(plain(&e)))?;
    let met = http.get(format!("https://{host}:{port}{}", paths::HEALTHZ)).send().await;
    let chain = std::mem::take(&mut *seen.chain.lock());
    match met {
        // The answer does not matter, because the certificates come first.
        Ok(_) => Ok(chain),
        Err(_) if !chain.is_empty() => Ok(chain),
        Err(error) => Err(refused(plain(&error))),
    }
}

/// Stores the chain and accepts it. The signatures are still verified, so the other side must have the certificate's
/// private key.
#[derive(Debug)]
struct Seen {
    chain: Mutex<Vec<Vec<u8>>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Seen {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let chain = std::iter::once(own).chain(others).map(|certificate| certificate.to_vec()).collect();
        *self.chain.lock() = chain;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
