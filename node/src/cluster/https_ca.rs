//! The CAs for HTTPS: generates new ones (and the nodes' CA), follows the replicated ones, and announces them to clients.
//!
//! In: the replicated state. Out: the CA that signs this node's certificate for HTTPS, and a header by which `waifuctl` learns about the CA
//! that will replace it. The nodes' own connections use another CA.
//!
//! The replicated state contains the CAs' keys, so every copy of it is secret: databases and snapshots. `waifuctl cluster
//! backup` encrypts its copy. One CA signs the nodes' certificates for each other, another one those for HTTPS. Members accept
//! each other by key whichever CA signed them (`gossip/src/peers/members.rs`), so the former is replaced in one step, and a
//! node that was off can return.

use crate::config::Config;
use axum::{Router, http::HeaderValue, middleware::map_response, response::Response};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256,
};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use waifud_api::{ca::to_header, headers::CAS};
use waifud_consensus::{
    Handle, ReadError,
    state::{self, View},
};
use waifud_control::ports::{CaGenerator, GenerateCaError};
use waifud_gossip::identity::Ca;
use waifud_model::{ca::CertificateAuthority, ids::ClusterId};

/// The CA in use, then the one that will replace it, if there is one.
pub(crate) type HttpsCas = watch::Receiver<Arc<Vec<CertificateAuthority>>>;

/// Minimum time between two reads of the CAs: there may be thousands of commits, but CAs change rarely.
const PACE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
pub(crate) struct NewCas;

impl CaGenerator for NewCas {
    fn https_ca(&self, cluster: ClusterId) -> Result<CertificateAuthority, GenerateCaError> {
        generate(cluster).map_err(|error| GenerateCaError(error.into()))
    }

    fn node_ca(&self, cluster: ClusterId) -> Result<CertificateAuthority, GenerateCaError> {
        let ca = Ca::generate(cluster).map_err(|error| GenerateCaError(error.into()))?;
        Ok(CertificateAuthority { certificate: ca.certificate().to_vec(), key: ca.key_der() })
    }
}

/// Creates a CA that never expires.
fn generate(cluster: ClusterId) -> Result<CertificateAuthority, rcgen::Error> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::default();
    // Each CA has its own name, because TLS libraries look up the issuer of a certificate by name.
    let id: String = hex::encode(params.key_identifier(&key)).chars().take(8).collect();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("waifud HTTPS {cluster} {id}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params.self_signed(&key)?.der().to_vec();
    Ok(CertificateAuthority { certificate, key: key.serialize_der() })
}

/// A part of the replicated state that certificates are made from, kept up to date until `stop`.
pub(crate) async fn follow_setup<T: PartialEq + Send + Sync + 'static>(
    consensus: &Handle,
    tracker: &TaskTracker,
    stop: &CancellationToken,
    read: fn(&View<'_>) -> Result<T, state::ReadError>,
) -> Result<watch::Receiver<Arc<T>>, ReadError> {
    let mut setup = consensus.setup();
    let (sender, followed) = watch::channel(Arc::new(consensus.read(read).await?));
    let (consensus, stop) = (consensus.clone(), stop.clone());
    tracker.spawn(async move {
        loop {
            let next = async {
                tokio::time::sleep(PACE).await;
                setup.changed().await
            };
            if !matches!(stop.run_until_cancelled(next).await, Some(Ok(()))) {
                return;
            }
            match consensus.read(read).await {
                Ok(now) => {
                    sender.send_if_modified(|known| {
                        let changed = **known != now;
                        if changed {
                            *known = Arc::new(now);
                        }
                        changed
                    });
                }
                Err(error) => {
                    tracing::error!(%error, "could not read the settings of HTTPS; the last ones stay in use")
                }
            }
        }
    });
    Ok(followed)
}

/// Adds the CAs to every answer, unless the operator has configured a certificate, which these CAs did not sign.
pub(crate) fn announce(router: Router, config: &Config, cas: HttpsCas) -> Router {
    if config.api.tls_cert.is_some() {
        return router;
    }
    router.layer(map_response(move |mut response: Response| {
        let value = HeaderValue::try_from(to_header(cas.borrow().iter().map(|ca| &ca.certificate)));
        async move {
            if let Ok(value) = value {
                response.headers_mut().insert(CAS, value);
            }
            response
        }
    }))
}
