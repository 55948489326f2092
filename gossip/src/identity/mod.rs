//! A node's identity: its key, its certificate, and the cluster's CA that signed it.
//!
//! ```text
//!   NodeKey ──(Ca::sign)──> certificate ──> Identity ──> peers (TLS) and IdentityDir (disk)
//! ```
//!
//! A certificate contains the DNS name `<id>.node.waifud.internal`, which a connecting peer verifies, and the URI
//! `spiffe://<cluster>/node/<id>` (SPIFFE ID, section 2). It is valid for 90 days. A node replaces it after two
//! thirds of that time, normally with [`Identity::renew`]: a new certificate for the *same key*. The replicated node
//! table identifies members by their key. So renewal needs no consensus, and a node that was off for half a year
//! still recognises its peers and is recognised by them. A machine that replaces a node from a backup has a new key,
//! which the `RotateNodeKey` command records.
//!
//! This module does not use the network, and time is an argument.

mod ca;
mod certificate;
mod dir;
mod key;
mod run_id;

pub use ca::Ca;
pub use certificate::{CertificateError, Subject};
pub use dir::{DirError, IdentityDir};
pub use key::{KeyError, NodeKey, PublicKey as NodePublicKey};

pub(crate) use ca::pin;
pub(crate) use certificate::Certificate;
pub(crate) use run_id::RunId;

use rustls::pki_types::CertificateDer;
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};
use waifud_model::{digest::Fingerprint, ids::NodeId};

/// How long a node's certificate is valid. This is long enough for a machine to be off for a season, and short enough
/// that renewal happens regularly and does not fail unexpectedly after years.
pub const CERTIFICATE_LIFE: Duration = Duration::from_secs(90 * 24 * 60 * 60);

/// Certificates are valid from this long before they are issued, for peers whose clocks are behind.
pub const BACKDATED: Duration = Duration::from_secs(5 * 60);

/// Why a key, a certificate and a CA do not form an identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("the certificate cannot be used")]
    Certificate(#[from] CertificateError),
    #[error("the key cannot be used")]
    Key(#[from] KeyError),
    #[error("the certificate belongs to another key")]
    OtherKey,
    #[error("the certificate was not signed by this cluster's CA")]
    OtherCa,
}

#[derive(Clone)]
pub struct Identity {
    key: NodeKey,
    certificate: Arc<Certificate>,
    ca: CertificateDer<'static>,
    run_id: Option<CertificateDer<'static>>,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity")
            .field("subject", &self.certificate.subject)
            .field("fingerprint", &self.fingerprint())
            .finish_non_exhaustive()
    }
}

impl Identity {
    /// Combines a key with its certificate. They must belong together. Expiry is not checked, because an expired identity
    /// can still be renewed.
    pub fn new(key: NodeKey, certificate: &[u8], ca: &[u8]) -> Result<Self, IdentityError> {
        let certificate = Certificate::parse(certificate)?;
        let ca = CertificateDer::from(ca.to_vec());
        if certificate.fingerprint != key.fingerprint() {
            return Err(IdentityError::OtherKey);
        }
        if !certificate.is_signed_by(&ca)? {
            return Err(IdentityError::OtherCa);
        }
        Ok(Self { key, certificate: Arc::new(certificate), ca, run_id: run_id::of_this_process() })
    }

    /// The same identity on another machine, as after cloning a disk.
    pub fn cloned_elsewhere(&self) -> Self {
        Self { run_id: run_id::begin(), ..self.clone() }
    }

    /// Signs a certificate for `node` and `key`, valid around `now`.
    pub fn issue(ca: &Ca, node: NodeId, key: NodeKey, now: SystemTime) -> Result<Self, IdentityError> {
        let certificate = ca.sign(&key.public(), node, now)?;
        Self::new(key, &certificate, ca.certificate())
    }

    /// Issues a new certificate for the same node and key. Other nodes need not be informed. The CA may be a new one of
    /// the same cluster.
    pub fn renew(&self, ca: &Ca, now: SystemTime) -> Result<Self, IdentityError> {
        if ca.cluster() != self.subject().cluster {
            return Err(IdentityError::OtherCa);
        }
        Self::issue(ca, self.node(), self.key.clone(), now)
    }

    /// True after two thirds of the certificate's validity; the last third is a reserve for machines that were off.
    /// Also true if the certificate is not valid yet: then it was created while the clock was ahead, and peers refuse
    /// it until that day.
    pub fn needs_renewal(&self, now: SystemTime) -> bool {
        let Certificate { not_before, not_after, .. } = *self.certificate;
        let lifetime = not_after.duration_since(not_before).unwrap_or_default();
        now < not_before || now >= not_before + lifetime * 2 / 3
    }

    pub fn expires_at(&self) -> SystemTime {
        self.certificate.not_after
    }

    pub fn subject(&self) -> Subject {
        self.certificate.subject
    }

    pub fn node(&self) -> NodeId {
        self.certificate.subject.node
    }

    /// The key's fingerprint, by which the replicated node table identifies this node.
    pub fn fingerprint(&self) -> Fingerprint {
        self.certificate.fingerprint
    }

    pub fn ca_certificate(&self) -> &[u8] {
        &self.ca
    }

    pub fn key(&self) -> &NodeKey {
        &self.key
    }

    /// The certificates that peers receive: the node's, the CA's, and that of this run of the daemon. Joining
    /// machines compare the CA's with their pin.
    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.certificates().cloned().chain(self.run_id.clone()).collect()
    }

    /// The certificates that are stored on disk: the node's and the CA's.
    pub(crate) fn certificates(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        [&self.certificate.der, &self.ca].into_iter()
    }

    pub(crate) fn ca(&self) -> &CertificateDer<'static> {
        &self.ca
    }
}

#[cfg(test)]
mod tests;
