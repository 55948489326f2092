//! This node's configured address. If it is a name, it is resolved again from time to time, because its address may change while the node
//! runs. While resolution fails, the last address stays valid.

use crate::config::Advertise;
use parking_lot::Mutex;
use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

/// How often the configured name is resolved.
const LOOK_UP: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Configured {
    advertise: Option<Advertise>,
    /// The last address of the name, and when it was resolved.
    last: Mutex<(Option<SocketAddr>, Option<Instant>)>,
}

impl Configured {
    pub(crate) fn new(advertise: Option<Advertise>) -> Self {
        Self { advertise, last: Mutex::default() }
    }

    pub(crate) const fn is_given(&self) -> bool {
        self.advertise.is_some()
    }

    /// None if no address is configured, or its name could never be resolved.
    pub(crate) async fn address(&self) -> Option<SocketAddr> {
        let advertise = self.advertise.as_ref()?;
        let (known, asked) = *self.last.lock();
        if asked.is_some_and(|at| at.elapsed() < LOOK_UP) {
            return known;
        }
        let found = advertise
            .address()
            .await
            .inspect_err(|error| tracing::warn!(%advertise, %error, "could not resolve the configured name"))
            .ok();
        let now = (found.or(known), Some(Instant::now()));
        *self.last.lock() = now;
        now.0
    }
}
