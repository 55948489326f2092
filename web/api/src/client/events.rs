//! The live stream of events. If the connection breaks, the stream resumes after the last event, on any endpoint.

use super::{
    Client, ClientError, newer,
    request::Request,
    sse::{Frame, Parser},
};
use crate::{
    event::{EventsQuery, STREAM_EVENT, STREAM_FORGOTTEN, STREAM_OBSERVED, Since, StreamItem},
    headers, paths,
};
use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream::BoxStream};
use std::{collections::VecDeque, fmt, time::Duration};
use tokio::time::Instant;
use waifud_common::retry::backoff;

/// The connection is considered dead after this long without data. The server sends something at least every 15 s.
const SILENCE: Duration = Duration::from_secs(45);
/// The pause after the first failure, which doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LAST_PAUSE: Duration = Duration::from_secs(5);

/// The state of [`Client::event_stream`].
struct EventStream {
    client: Client,
    /// The filter, and where to begin if no event has arrived yet.
    query: EventsQuery,
    last_id: String,
    open: Option<Open>,
    waiting: VecDeque<Frame>,
    /// The attempts to connect since data last arrived.
    attempts: u32,
    not_before: Option<Instant>,
}

impl fmt::Debug for EventStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventStream").field("last_id", &self.last_id).finish_non_exhaustive()
    }
}

struct Open {
    chunks: BoxStream<'static, reqwest::Result<Bytes>>,
    parser: Parser,
}

impl Client {
    /// Events from `since` on, followed by new ones as they happen. Without `since`, only new ones.
    ///
    /// The stream reconnects automatically and resumes after the last event, so that none is missed or repeated. It
    /// returns an error if it cannot resume now, and tries again when it is polled again. The reader decides when to
    /// give up.
    pub fn event_stream(
        &self,
        since: Option<Since>,
    ) -> impl Stream<Item = Result<StreamItem, ClientError>> + Send + use<> {
        self.filtered_event_stream(EventsQuery { since, ..EventsQuery::default() })
    }

    /// The same, with only the events that match the query's filters. Its `before` and `limit` are for lists and have
    /// no effect here.
    pub fn filtered_event_stream(
        &self,
        query: EventsQuery,
    ) -> impl Stream<Item = Result<StreamItem, ClientError>> + Send + use<> {
        let state = EventStream {
            client: self.clone(),
            query: EventsQuery { before: None, limit: None, ..query },
            last_id: String::new(),
            open: None,
            waiting: VecDeque::new(),
            attempts: 0,
            not_before: None,
        };
        futures::stream::unfold(state, |mut state| async move { Some((state.next().await, state)) })
    }
}

impl EventStream {
    async fn next(&mut self) -> Result<StreamItem, ClientError> {
        loop {
            while let Some(frame) = self.waiting.pop_front() {
                if let Some(item) = self.item(&frame)? {
                    return Ok(item);
                }
            }
            match self.open.take() {
                Some(open) => self.read(open).await,
                None => self.connect().await?,
            }
        }
    }

    async fn connect(&mut self) -> Result<(), ClientError> {
        if let Some(not_before) = self.not_before {
            tokio::time::sleep_until(not_before).await;
        }
        self.attempts += 1;
        self.not_before = Some(Instant::now() + backoff(FIRST_PAUSE, LAST_PAUSE, self.attempts));
        let resumed = !self.last_id.is_empty();
        let since = self.query.since.filter(|_| !resumed);
        let query = EventsQuery { since, ..self.query.clone() };
        let mut request = Request::get(paths::queried(paths::EVENTS, &query));
        if resumed {
            request = request.header(headers::LAST_EVENT_ID, &self.last_id);
        }
        request.answer_timeout = Some(self.client.inner.config.answer_timeout);
        let (endpoint, response) = self.client.send(&request.header("accept", headers::EVENT_STREAM)).await?;
        let kind = response.headers().get(reqwest::header::CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or("");
        if !kind.starts_with(headers::EVENT_STREAM) {
            let what = format!("its events are {kind:?}, not {}", headers::EVENT_STREAM);
            return Err(ClientError::Protocol { endpoint, what });
        }
        self.open = Some(Open { chunks: response.bytes_stream().boxed(), parser: Parser::default() });
        Ok(())
    }

    /// Reads once. A connection that ended, broke or went silent is dropped, and the next iteration opens a new one.
    async fn read(&mut self, mut open: Open) {
        if let Ok(Some(Ok(chunk))) = tokio::time::timeout(SILENCE, open.chunks.next()).await {
            self.waiting.extend(open.parser.feed(&chunk));
            if !open.parser.last_id().is_empty() {
                open.parser.last_id().clone_into(&mut self.last_id);
            }
            self.attempts = 0;
            self.open = Some(open);
        }
    }

    /// What a frame holds; nothing if it is of a kind that a newer server sends.
    fn item(&self, frame: &Frame) -> Result<Option<StreamItem>, ClientError> {
        let read = match frame.event.as_str() {
            STREAM_EVENT => newer::read(frame.data.as_bytes()).map(|(item, _)| StreamItem::Event(item)),
            STREAM_OBSERVED => newer::read(frame.data.as_bytes()).map(|(item, _)| StreamItem::Observed(item)),
            STREAM_FORGOTTEN => newer::read(frame.data.as_bytes()).map(|(item, _)| StreamItem::Forgotten(item)),
            _ => return Ok(None),
        };
        read.map(Some).map_err(|e| ClientError::Protocol {
            endpoint: self.client.endpoint().clone(),
            what: format!("event {} could not be parsed: {e}", frame.id),
        })
    }
}
