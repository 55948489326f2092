//! The connection to Redis. It is opened on demand; every call has a deadline, and a circuit breaker prevents calls
//! after a failure.
//!
//! ```text
//!   closed ──(a call failed or was too slow)──> open for 1 s, doubling to 30 s ──> one call is let through
//!     ^                                           ^                                   │ it failed
//!     └───────────────(it worked)─────────────────┼───────────────────────────────────┘
//! ```
//!
//! If the server rejects a command (it is full, read-only, or denies access), it still works, so the breaker stays
//! closed.

use parking_lot::{Mutex, MutexGuard};
use redis::{
    AsyncConnectionConfig, Client, ErrorKind, FromRedisValue, Pipeline, RedisError, aio::MultiplexedConnection,
};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use waifud_common::retry::backoff;

/// How long calls are blocked after a failure: initial and maximum.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("Redis failed a moment ago")]
    Open,
    #[error("Redis did not respond in time")]
    TooSlow,
    #[error("Redis failed")]
    Failed(#[source] RedisError),
    #[error("Redis rejected the command")]
    Refused(#[source] RedisError),
}

pub(super) struct Link {
    client: Client,
    state: Mutex<State>,
}

struct State {
    connection: Option<MultiplexedConnection>,
    /// When the next call is allowed, and the number of failures in a row; none while the breaker is closed.
    open: Option<(Instant, u32)>,
}

impl Link {
    pub(super) fn new(client: Client) -> Self {
        Self { client, state: Mutex::new(State { connection: None, open: None }) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Checks whether a call is allowed now. While the breaker is open, one call in each pause is allowed.
    pub(super) fn admit(&self, now: Instant) -> Result<(), CallError> {
        let mut state = self.state();
        match state.open {
            Some((until, _)) if now < until => Err(CallError::Open),
            Some((_, failures)) => {
                state.open = Some((now + backoff(PAUSE.0, PAUSE.1, failures), failures));
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Sends the commands and reads the answers until `deadline`. This updates the breaker but does not check it.
    pub(super) async fn call<T: FromRedisValue>(&self, commands: &Pipeline, deadline: Instant) -> Result<T, CallError> {
        let result = match timeout_at(deadline, self.attempt(commands)).await {
            Ok(Ok(answer)) => Ok(answer),
            // An error of the server has a code, or is a list of errors of single commands. An answer that cannot be
            // parsed has neither, and then the connection cannot be used any longer.
            Ok(Err(error)) if error.code().is_some() || error.clone().into_server_errors().is_some() => {
                Err(CallError::Refused(error))
            }
            Ok(Err(error)) if error.kind() == ErrorKind::UnexpectedReturnType => Err(CallError::Refused(error)),
            Ok(Err(error)) => Err(CallError::Failed(error)),
            Err(_) => Err(CallError::TooSlow),
        };
        let mut state = self.state();
        if matches!(result, Ok(_) | Err(CallError::Refused(_))) {
            state.open = None;
        } else {
            state.connection = None;
            let failures = state.open.map_or(1, |(_, failures)| failures + 1);
            state.open = Some((Instant::now() + backoff(PAUSE.0, PAUSE.1, failures), failures));
        }
        result
    }

    async fn attempt<T: FromRedisValue>(&self, commands: &Pipeline) -> Result<T, RedisError> {
        let known = self.state().connection.clone();
        let mut connection = match known {
            Some(connection) => connection,
            None => {
                // Only the caller's deadline applies.
                let config = AsyncConnectionConfig::new().set_connection_timeout(None).set_response_timeout(None);
                let connection = self.client.get_multiplexed_async_connection_with_config(&config).await?;
                self.state().connection = Some(connection.clone());
                connection
            }
        };
        commands.query_async(&mut connection).await
    }
}
