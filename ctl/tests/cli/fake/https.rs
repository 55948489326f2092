//! The fake server over HTTPS, with a certificate signed by its own CA, like a node.

use super::{Fake, Reply, take};
use http::request::Parts;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_rustls::{TlsAcceptor, rustls};

/// A fake over HTTPS, with its address and its CA's SHA-256 fingerprint in the format of openssl.
pub(crate) struct Https {
    pub(crate) fake: Fake,
    pub(crate) url: String,
    pub(crate) fingerprint: String,
}

/// Serves the answers of `answer` on 127.0.0.1.
pub(crate) async fn serve(answer: impl Fn(&Parts, &[u8]) -> Reply + Send + Sync + 'static) -> Https {
    let ca_key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca = params.self_signed(&ca_key).unwrap();
    let issuer = rcgen::Issuer::new(params, ca_key);
    let key = rcgen::KeyPair::generate().unwrap();
    let leaf = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &issuer).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(waifud_common::tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        // Sends its own certificate first, then the CA's, like a node.
        .with_single_cert(vec![leaf.der().clone(), ca.der().clone()], key.serialize_der().try_into().unwrap())
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    let fake = Fake::over(answer, async move |connections, service| {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let (acceptor, service) = (acceptor.clone(), Arc::clone(&service));
            connections.lock().push(tokio::spawn(async move {
                // Clients that do not trust the certificate disconnect here. Some tests expect that.
                if let Ok(stream) = acceptor.accept(stream).await {
                    take(stream, service).await;
                }
            }));
        }
    });
    let digest = <sha2::Sha256 as sha2::Digest>::digest(ca.der());
    let fingerprint = digest.iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":");
    Https { fake, url, fingerprint }
}
