//! The id of a request, which appears in its answer and in the logs of all nodes that handle it.
//!
//! It is the client's `X-Request-Id`, or a random one. It is only for finding log lines and has no other effect.
//! [`idempotency`](crate::request::idempotency) makes repeated requests safe.

use crate::problem::Failure;
use http::{HeaderMap, HeaderValue};
use std::future::Future;
use tokio::sync::oneshot;
use tracing::Instrument as _;
use waifud_api::headers::REQUEST_ID;
use waifud_control::ports::{Random, draw};
pub(crate) use waifud_control::request_id::{current, within};

/// The maximum length of a client's id, because it appears in every log line about the request.
const MAX: usize = 128;

/// The client's id if it is visible ASCII and not too long, or a fresh one.
pub(crate) fn take(random: &dyn Random, headers: &HeaderMap) -> String {
    given(headers).unwrap_or_else(|| fresh(random))
}

fn given(headers: &HeaderMap) -> Option<String> {
    let text = headers.get(REQUEST_ID)?.to_str().ok()?;
    let decent = (1..=MAX).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_graphic());
    decent.then(|| text.to_owned())
}

fn fresh(random: &dyn Random) -> String {
    format!("{:016x}", u64::from_le_bytes(draw(random)))
}

pub(crate) fn put(headers: &mut HeaderMap, id: &str) {
    // The id is visible ASCII, so this cannot fail.
    if let Ok(value) = HeaderValue::from_str(id) {
        headers.insert(REQUEST_ID, value);
    }
}

/// Spawns `work`, which may outlive the request that this task answers. It keeps the request's id and tracing span.
pub(crate) fn spawn(work: impl Future<Output = ()> + Send + 'static) {
    let id = current();
    let work = async move {
        match id {
            Some(id) => within(id, work).await,
            None => work.await,
        }
    };
    tokio::spawn(work.in_current_span());
}

/// Waits for `work`, which goes on if the client leaves.
pub(crate) fn detached<T: Send + 'static>(
    work: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> impl Future<Output = Result<T, Failure>> {
    // Such futures are large, and a debug build would copy them on the stack for each wrapper.
    let work = Box::pin(work);
    async move {
        let (sender, answer) = oneshot::channel();
        spawn(async move { drop(sender.send(work.await)) });
        answer.await.map_err(|_| Failure::Panicked)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(text: &[u8]) -> Option<String> {
        let mut headers = HeaderMap::new();
        headers.insert(REQUEST_ID, HeaderValue::from_bytes(text).unwrap());
        given(&headers)
    }

    #[test]
    fn only_short_visible_client_ids_are_accepted() {
        let longest = "x".repeat(MAX);
        for good in ["a", "abc-1", "01/02:{\"~", longest.as_str()] {
            assert_eq!(taken(good.as_bytes()).as_deref(), Some(good));
        }
        let too_long = "x".repeat(MAX + 1);
        for bad in ["", "a b", "a\tb", "\u{e4}", too_long.as_str()] {
            assert_eq!(taken(bad.as_bytes()), None, "{bad}");
        }
        assert_eq!(given(&HeaderMap::new()), None);
    }

    #[tokio::test]
    async fn request_id_is_available_within_the_request() {
        assert_eq!(current(), None);
        let known = within("abc".to_owned(), async { current() }).await;
        assert_eq!(known.as_deref(), Some("abc"));
    }
}
