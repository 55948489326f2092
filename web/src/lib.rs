//! The API that every node serves, and the panel.
//!
//! A listener adds a [`Caller`] to each HTTP request (from socket credentials, a bearer token, or a peer's stream).
//! Changes become commands proposed to [`waifud_consensus`]. Answers merge the local replica with observations.
//! Everything else that this crate needs from its node goes through [`waifud_control::ports`]: it does not depend on libvirt, QUIC
//! or gossip.
//!
//! ```text
//!   request ─> layers ─> freshness ─> routes (who may, parse) ─┬─> ops (decide, propose) ─> consensus
//!                                                              └─> view (merge) <─ consensus, Observer
//!                                     problem (JSON)  <── Failure ──┘
//! ```

mod app;
mod auth;
pub mod caller;
mod console;
pub mod forwarder;
mod objects;
mod ops;
mod problem;
mod request;
mod routes;
mod view;

pub use app::digest::DigestCache;
pub use app::metrics::Metrics;
pub use app::placing::Placing;
pub use app::rates::Rates;
pub use app::{App, Parts};
pub use auth::bearer;
pub use caller::Caller;
pub use ops::apps::watch::maintain as maintain_apps;
pub use routes::panel::{Panel, PanelFile};

use waifud_model::size::ByteSize;

/// The largest body that is not an image. Two documents of 64 KiB in base64, 64 labels of 4 KiB and SSH keys fit
/// easily.
const BODY_LIMIT_BYTES: usize = 1 << 20;
const BODY_LIMIT: ByteSize = ByteSize::mib(1);

/// The router of the API and the panel.
///
/// A request without a [`Caller`] in its extensions can only reach public routes.
pub fn router(app: App, panel: Panel) -> axum::Router {
    routes::router(app, panel)
}
