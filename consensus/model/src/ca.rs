//! Certificate authorities (CAs) with their private keys, as they are replicated.

use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateAuthority {
    /// Its certificate, DER.
    #[serde(with = "crate::bytes")]
    pub certificate: Vec<u8>,
    /// Its private key, PKCS #8 DER.
    #[serde(with = "crate::bytes")]
    pub key: Vec<u8>,
}

impl fmt::Debug for CertificateAuthority {
    /// Leaves out the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CertificateAuthority").finish_non_exhaustive()
    }
}
