//! The port through which an operation gets new CAs: this crate knows no certificates.

use std::{error::Error, fmt};
use waifud_model::{ca::CertificateAuthority, ids::ClusterId};

pub trait CaGenerator: Send + Sync + fmt::Debug {
    fn https_ca(&self, cluster: ClusterId) -> Result<CertificateAuthority, GenerateCaError>;

    /// A new CA for the nodes' certificates for each other.
    fn node_ca(&self, cluster: ClusterId) -> Result<CertificateAuthority, GenerateCaError>;
}

#[derive(Debug, thiserror::Error)]
#[error("a CA could not be generated")]
pub struct GenerateCaError(#[source] pub Box<dyn Error + Send + Sync>);
