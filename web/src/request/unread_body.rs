//! Reads the rest of a request's body while the client already gets its answer.
//!
//! If a request is refused early (no token, a body that is too large), its body is still unread. The server could only
//! close the connection or reset the HTTP/2 stream, and a client that is still sending would see that instead of the
//! answer: curl reports a framing error, and many libraries a broken pipe. So the answer is sent at once, and the rest
//! of the body is read and discarded. Bodies must not be touched here while a handler reads them.

use axum::{
    body::{Body, BodyDataStream, HttpBody as _},
    extract::Request,
};
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// How many bytes are read. Programs that send their whole request before they read the answer get it up to this size.
/// Reading costs no memory, and the client could send as much in new requests.
const BYTES: usize = 64 << 20;

/// How long to read. 20 MiB need as long at 10 Mbit/s.
const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug)]
pub(crate) struct UnreadBody(Option<Arc<Mutex<BodyDataStream>>>);

impl UnreadBody {
    /// Replaces the request's body with one that can be read here later.
    pub(crate) fn of(request: Request) -> (Self, Request) {
        if request.body().is_end_stream() {
            return (Self(None), request);
        }
        let (parts, body) = request.into_parts();
        let shared = Arc::new(Mutex::new(body.into_data_stream()));
        let lent = Arc::clone(&shared);
        let body = stream::poll_fn(move |context| lent.lock().poll_next_unpin(context));
        (Self(Some(shared)), Request::from_parts(parts, Body::from_stream(body)))
    }

    /// Reads the rest of the body in the background, within the limits. Call this when the answer is ready.
    pub(crate) fn drain(self) {
        if let Some(body) = self.0 {
            tokio::spawn(tokio::time::timeout(TIMEOUT, discard(body)));
        }
    }
}

async fn discard(body: Arc<Mutex<BodyDataStream>>) {
    let mut left = BYTES;
    while let Some(Ok(chunk)) = std::future::poll_fn(|context| body.lock().poll_next_unpin(context)).await {
        left = left.saturating_sub(chunk.len());
        if left == 0 {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// A body of `count` chunks of a mebibyte, and how many of them were read.
    fn body(count: usize) -> (Request, Arc<AtomicUsize>) {
        let read = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&read);
        let chunks = (0..count).map(move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
            Ok::<_, !>(Bytes::from(vec![0; 1 << 20]))
        });
        (Request::new(Body::from_stream(stream::iter(chunks))), read)
    }

    #[tokio::test]
    async fn unread_body_is_discarded_up_to_a_limit() {
        for (count, expected) in [(0, 0), (3, 3), (100, 64)] {
            let (request, read) = body(count);
            let (unread_body, request) = UnreadBody::of(request);
            drop(request);
            if let Some(body) = unread_body.0 {
                discard(body).await;
            }
            assert_eq!(read.load(Ordering::Relaxed), expected, "of {count}");
        }
    }

    #[tokio::test]
    async fn handler_reads_the_whole_body() {
        let (unread_body, request) = UnreadBody::of(body(3).0);
        let bytes = axum::body::to_bytes(request.into_body(), usize::MAX).await.unwrap();
        assert_eq!(bytes.len(), 3 << 20);
        unread_body.drain();
    }
}
