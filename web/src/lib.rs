//! The API that every node serves, and the panel.
//!
//! A listener adds a [`Caller`] to each HTTP request (from socket credentials, a bearer token, or a peer's stream).
//! Changes become commands proposed to [`waifud_consensus`]. Answers merge the local replica with observations.
//! Everything else that this crate needs from its node goes through the [`ports`]: it does not depend on libvirt, QUIC
//! or gossip.
//!
//! ```text
//!   request ─> layers ─> freshness ─> routes (who may, parse) ─┬─> ops (decide, propose) ─> consensus
//!                                                              └─> view (merge) <─ consensus, Observer
//!                                     problem (JSON)  <── Failure ──┘
//! ```

mod api_secret;
mod app;
pub mod bearer;
mod ca_generator;
pub mod caller;
mod catalog;
mod cluster_metrics;
mod conditional;
pub mod console;
mod cookie;
mod digest;
mod exposition;
mod extract;
mod field_errors;
mod finder;
mod freshness;
mod host_readings;
mod idempotency;
mod layers;
mod lookup;
mod merge_patch;
mod metrics;
mod ops;
mod owner;
mod panel;
pub mod ports;
mod problem;
mod public_url;
mod quorum_status;
mod rates;
mod refusal;
mod request_id;
mod routes;
mod sse;
mod unread_body;
mod view;
mod vm_ref;

pub use app::App;
pub use caller::Caller;
pub use digest::DigestCache;
pub use finder::{FindError, Finder};
pub use metrics::Metrics;
pub use ops::level_raise::keep as keep_feature_level;
pub use ops::placing::Placing;
pub use ops::upstream::{keep as keep_templates, refresh::Upstreams};
pub use panel::HAS_PANEL;
pub use rates::Rates;
pub use view::apply_document;

use std::time::Duration;
use waifud_model::size::ByteSize;

/// The largest body that is not an image. Two documents of 64 KiB in base64, 64 labels of 4 KiB and SSH keys fit
/// easily.
const BODY_LIMIT_BYTES: usize = 1 << 20;
const BODY_LIMIT: ByteSize = ByteSize::mib(1);

/// How long a linearizable read may take. After one second the client gets an error.
const LINEARIZE_WITHIN: Duration = Duration::from_secs(1);

/// The router of the API and the panel.
///
/// A request without a [`Caller`] in its extensions can only reach public routes.
pub fn router(app: App) -> axum::Router {
    routes::router(app)
}
