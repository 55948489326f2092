//! The rate limits for HTTPS: generous for callers with a token, strict for all others.
//!
//! The local socket and other nodes are not limited, because their callers may do everything anyway.

use std::{net::IpAddr, time::Duration};
use tokio::time::Instant;
use waifud_common::rate::{Limiter, Rate};
use waifud_model::command::Actor;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RateKey {
    /// All requests with the same token.
    Caller(Actor),
    /// All requests without a valid token from the same address, or from unknown addresses.
    Anonymous(Option<IpAddr>),
}

/// One node answers about 10,000 reads per second. A token, which several programs may share, gets a fifth of that.
const CALLER: Rate = Rate { per_second: 2_000, burst: 4_000 };

/// Enough for a monitoring system and for the panel's files. Too little to guess tokens, of which there are 2^256, or
/// to keep a core busy with HTTP handshakes.
const ANONYMOUS: Rate = Rate { per_second: 50, burst: 200 };

#[derive(Debug)]
pub struct Rates {
    callers: Limiter<Actor>,
    anonymous: Limiter<Option<IpAddr>>,
}

impl Default for Rates {
    fn default() -> Self {
        let now = || Instant::now().into_std();
        Self { callers: Limiter::new(CALLER, now), anonymous: Limiter::new(ANONYMOUS, now) }
    }
}

impl Rates {
    /// Counts one request. The error is how long the client should wait.
    pub(crate) fn admit(&self, who: RateKey) -> Result<(), Duration> {
        match who {
            RateKey::Caller(actor) => self.callers.admit(&actor),
            RateKey::Anonymous(address) => self.anonymous.admit(&address),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_model::ids::TokenId;

    fn taken(rates: &Rates, who: &RateKey) -> u32 {
        (0..10_000).filter(|_| rates.admit(who.clone()).is_ok()).count().try_into().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn burst_is_followed_by_a_steady_rate() {
        let rates = Rates::default();
        let bearer = |n| RateKey::Caller(Actor::Token(TokenId::from_random(n)));
        assert_eq!(taken(&rates, &bearer(1)), CALLER.burst);
        assert_eq!(taken(&rates, &bearer(2)), CALLER.burst, "each token has its own limit");
        assert_eq!(taken(&rates, &RateKey::Anonymous(None)), ANONYMOUS.burst);
        assert!(rates.admit(bearer(1)).unwrap_err() <= Duration::from_micros(500));
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(taken(&rates, &bearer(1)), CALLER.per_second);
        assert_eq!(taken(&rates, &RateKey::Anonymous(None)), ANONYMOUS.per_second);
    }
}
