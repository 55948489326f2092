//! Creates key pairs and WireGuard configurations for peers, machines outside the cluster that may reach the guests.
//!
//! The private key is only written to the configuration for the user. It must never be sent, logged or shown by `Debug`.

mod keys;
mod wg_quick;

pub(crate) use keys::PrivateKey;
pub(crate) use wg_quick::{WgQuick, for_app};

#[cfg(test)]
pub(crate) use wg_quick::tests;
