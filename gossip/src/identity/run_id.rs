//! An id for each run of the daemon, to distinguish two machines with the same identity.
//!
//! It is sent as an additional certificate after those of the node and the CA. So every peer sees it before any other
//! data. TLS ignores it, because verifying the node's certificate needs only the CA's.

use super::ca::pin;
use rcgen::{CertificateParams, KeyPair};
use rustls::pki_types::CertificateDer;
use std::sync::OnceLock;
use waifud_model::digest::Sha256;

/// Its position in the certificate chain that peers receive.
const PLACE: usize = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunId(Sha256);

impl RunId {
    /// The id from the other end of a connection. None if the peer sends none.
    pub(crate) fn of_chain(chain: &[CertificateDer<'_>]) -> Option<Self> {
        chain.get(PLACE).map(|certificate| Self(pin(certificate)))
    }
}

/// The certificate with the id of this process. None if it could not be created; then this machine cannot be
/// distinguished from a copy.
pub(super) fn of_this_process() -> Option<CertificateDer<'static>> {
    static CERTIFICATE: OnceLock<Option<CertificateDer<'static>>> = OnceLock::new();
    CERTIFICATE.get_or_init(begin).clone()
}

/// Creates a new id. A random key makes it unique; nothing is ever signed with that key.
pub(super) fn begin() -> Option<CertificateDer<'static>> {
    let made = KeyPair::generate().and_then(|key| {
        let params = CertificateParams::new(vec!["life.waifud.internal".to_owned()])?;
        Ok(params.self_signed(&key)?.der().clone())
    });
    made.inspect_err(|error| tracing::error!(%error, "could not make an id for this life of the daemon")).ok()
}
