//! The sign-ins and the codes that wait on this node. Anyone can begin one, so they are only in memory, and limited.

use parking_lot::Mutex;
use std::{net::IpAddr, time::Duration};
use tokio::time::Instant;
use waifud_api::sso::WaitingLogin;

/// Long enough to find one's second factor.
pub(crate) const WAITS_FOR: Duration = Duration::from_mins(10);
const MOST: usize = 1024;
/// Behind a proxy, all people have one address.
const MOST_OF_ADDRESS: usize = 32;

#[derive(Debug, Default)]
pub struct SignIns {
    /// By their `state`.
    pub(crate) browsers: Waiting<Browser>,
    pub(crate) codes: Waiting<Login>,
}

/// A browser that was sent to the provider.
pub(crate) struct Browser {
    /// The hash of its cookie. No other browser can finish this sign-in.
    pub(crate) cookie: blake3::Hash,
    pub(crate) issuer: String,
    pub(crate) redirect_uri: String,
    pub(crate) nonce: String,
    pub(crate) verifier: String,
}

/// A program that waits for a person.
pub(crate) struct Login {
    pub(crate) shown: WaitingLogin,
    pub(crate) secret: blake3::Hash,
    pub(crate) decision: Option<Decision>,
}

#[derive(Clone)]
pub(crate) enum Decision {
    /// With the program's token.
    Approved(String),
    Refused,
}

struct Entry<T> {
    key: String,
    from: Option<IpAddr>,
    ends: Instant,
    value: T,
}

pub(crate) struct Waiting<T>(Mutex<Vec<Entry<T>>>);

impl<T> Default for Waiting<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> std::fmt::Debug for Waiting<T> {
    /// Without the secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Waiting").finish_non_exhaustive()
    }
}

impl<T> Waiting<T> {
    fn current(&self) -> parking_lot::MutexGuard<'_, Vec<Entry<T>>> {
        let (mut all, now) = (self.0.lock(), Instant::now());
        all.retain(|entry| entry.ends > now);
        all
    }

    /// An address that has too many loses its oldest. If the node has too many, the error is how long to wait.
    pub(crate) fn add(&self, key: String, from: Option<IpAddr>, value: T) -> Result<(), Duration> {
        let mut all = self.current();
        let own: Vec<usize> = (0..all.len()).filter(|at| all[*at].from == from).collect();
        if own.len() >= MOST_OF_ADDRESS {
            all.remove(own[0]);
        }
        if all.len() >= MOST {
            return Err(all[0].ends.saturating_duration_since(Instant::now()));
        }
        all.push(Entry { key, from, ends: Instant::now() + WAITS_FOR, value });
        Ok(())
    }

    pub(crate) fn with<R>(&self, key: &str, act: impl FnOnce(&mut T) -> Option<R>) -> Option<R> {
        self.current().iter_mut().find(|entry| entry.key == key).and_then(|entry| act(&mut entry.value))
    }

    pub(crate) fn take(&self, key: &str) -> Option<T> {
        self.current().extract_if(.., |entry| entry.key == key).next().map(|entry| entry.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn strangers_cannot_fill_the_memory_or_push_others_out() {
        let waiting = Waiting::default();
        let add = |key: usize, from: usize| {
            waiting.add(key.to_string(), Some(std::net::Ipv4Addr::from(u32::try_from(from).unwrap()).into()), key)
        };
        add(0, 0).unwrap();
        (1..10 * MOST).for_each(|key| add(key, 1).unwrap());
        assert_eq!(waiting.current().len(), 1 + MOST_OF_ADDRESS);
        assert_eq!((2..2 * MOST).map(|from| add(from, from)).find_map(Result::err), Some(WAITS_FOR));
        assert_eq!([waiting.take("0"), waiting.take("0")], [Some(0), None]);
        tokio::time::advance(WAITS_FOR).await;
        assert!(waiting.current().is_empty());
    }
}
