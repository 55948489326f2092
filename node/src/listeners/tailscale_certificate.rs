//! The certificate that tailscaled gets for this machine's name in its network. Browsers trust it.

use parking_lot::Mutex;
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::CertifiedKey,
};
use std::{error::Error, sync::Arc};
use waifud_net::Tailscale;

type Named = (String, Arc<CertifiedKey>);

/// The name and its certificate; empty while tailscaled offers none.
#[derive(Debug, Clone, Default)]
pub(crate) struct TailscaleCertificate(Arc<Mutex<Option<Named>>>);

impl TailscaleCertificate {
    pub(crate) fn name(&self) -> Option<String> {
        self.0.lock().as_ref().map(|(name, _)| name.clone())
    }

    /// The certificate, if a client has asked for its name. Other clients may have pinned the cluster's CA.
    pub(crate) fn for_name(&self, asked: &str) -> Option<Arc<CertifiedKey>> {
        self.0.lock().as_ref().filter(|(name, _)| name.eq_ignore_ascii_case(asked)).map(|(_, key)| key.clone())
    }

    /// Asks tailscaled again, which also renews the certificate. After a failure, the last one stays in use.
    pub(crate) async fn refresh(&self, tailscale: &Tailscale) -> Result<(), Box<dyn Error + Send + Sync>> {
        let found = match tailscale.certificate().await? {
            Some((name, pem)) => {
                let chain = CertificateDer::pem_slice_iter(&pem).collect::<Result<_, _>>()?;
                let key = CertifiedKey::from_der(
                    chain,
                    PrivateKeyDer::from_pem_slice(&pem)?,
                    &waifud_common::tls::provider(),
                )?;
                Some((name, Arc::new(key)))
            }
            None => None,
        };
        *self.0.lock() = found;
        Ok(())
    }
}
