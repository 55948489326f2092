//! The operator's certificate for HTTPS (`tls_cert`). Its files are read again and again, so that a renewal needs no restart.

use crate::config::Config;
use parking_lot::Mutex;
use rustls::{
    client::verify_server_name,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
    server::ParsedCertificate,
    sign::CertifiedKey,
};
use std::{
    fs, io,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};
use waifud_common::text::decode_lossy;
use waifud_tasks::{Next, Periodic};
use x509_parser::certificate::X509Certificate;

const READ_EVERY: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub(crate) struct OwnCertificate {
    files: [PathBuf; 2],
    /// None until the files could be used. A failed renewal must not keep the node from starting.
    current: Arc<Mutex<Option<Arc<CertifiedKey>>>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("could not read {0}: {1}")]
    Read(PathBuf, io::Error),
    #[error("{0} has no {1} in PEM")]
    Pem(PathBuf, &'static str),
    #[error("the certificate cannot be used with the key in {0}: {1}")]
    Pair(PathBuf, rustls::Error),
}

/// The certificate and its key, if the operator has configured them.
pub(crate) fn files(config: &Config) -> Option<[PathBuf; 2]> {
    Some([config.api.tls_cert.clone()?, config.api.tls_key.clone()?])
}

impl OwnCertificate {
    pub(crate) fn of(config: &Config) -> Option<Self> {
        let files = files(config)?;
        let first = read(&files).inspect_err(|error| tracing::error!(%error, "HTTPS uses the cluster's certificate"));
        Some(Self { current: Arc::new(Mutex::new(first.ok())), files })
    }

    pub(super) fn current(&self) -> Option<Arc<CertifiedKey>> {
        self.current.lock().clone()
    }

    /// Never returns. While the files cannot be used, as in the middle of a renewal, the last certificate stays. The doctor reports that.
    pub(crate) async fn follow(self, periodic: Periodic) {
        let round = async move || {
            let files = self.files.clone();
            let Ok(new) = tokio::task::spawn_blocking(move || read(&files)).await? else { return Ok(Next::Interval) };
            if self.current().is_none_or(|old| old.cert != new.cert && (is_valid(&new) || !is_valid(&old))) {
                tracing::info!(file = %self.files[0].display(), "using the renewed certificate for HTTPS");
                *self.current.lock() = Some(new);
            }
            Ok(Next::Interval)
        };
        periodic.work("tls_cert", READ_EVERY).run(round).await;
    }
}

fn parsed(key: &CertifiedKey) -> Option<X509Certificate<'_>> {
    x509_parser::parse_x509_certificate(key.end_entity_cert().ok()?).ok().map(|(_, certificate)| certificate)
}

fn is_valid(key: &CertifiedKey) -> bool {
    parsed(key).is_some_and(|certificate| certificate.validity().is_valid())
}

/// When a certificate expires.
pub(crate) fn end_of(key: &CertifiedKey) -> SystemTime {
    let seconds = parsed(key).and_then(|certificate| certificate.validity().not_after.timestamp().try_into().ok());
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.unwrap_or(0))
}

/// A certificate without a list of names counts for all, because some clients then go by its subject.
pub(super) fn covers(key: &CertifiedKey, name: &ServerName<'_>) -> bool {
    let verified = key.end_entity_cert().and_then(|der| verify_server_name(&ParsedCertificate::try_from(der)?, name));
    verified.is_ok()
        || parsed(key).is_some_and(|certificate| matches!(certificate.subject_alternative_name(), Ok(None)))
}

pub(crate) fn read([certificate, key]: &[PathBuf; 2]) -> Result<Arc<CertifiedKey>, Unusable> {
    let text = |path: &PathBuf| {
        let bytes = fs::read(path).map_err(|error| Unusable::Read(path.clone(), error))?;
        // The text around the blocks may be in any encoding.
        Ok(decode_lossy(&bytes).into_owned().into_bytes())
    };
    let chain: Option<Vec<_>> = CertificateDer::pem_slice_iter(&text(certificate)?).map(Result::ok).collect();
    let chain =
        chain.filter(|chain| !chain.is_empty()).ok_or_else(|| Unusable::Pem(certificate.clone(), "certificate"))?;
    let private = PrivateKeyDer::from_pem_slice(&text(key)?).map_err(|_| Unusable::Pem(key.clone(), "private key"))?;
    let pair = CertifiedKey::from_der(chain, private, &waifud_common::tls::provider());
    pair.map(Arc::new).map_err(|error| Unusable::Pair(key.clone(), error))
}
