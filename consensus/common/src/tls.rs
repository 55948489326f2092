//! The cryptography behind all TLS and QUIC connections.

use rustls::crypto::CryptoProvider;
use std::sync::Arc;

/// Every configuration names it, because the default of the process could be any.
#[expect(deprecated, reason = "rustls prefers aws-lc for its post-quantum key exchange, but .deny.toml excludes it")]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
