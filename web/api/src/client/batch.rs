//! Joins concurrent requests into batches. This happens below `request.rs`, which still repeats each request by itself.
//!
//! One task sends what is queued, one exchange after the other, so requests arrive in the order in which they were made. It is
//! spawned, because a caller may drop its future or stop polling it, and the other callers must not wait for that one.

use super::{
    Client,
    request::{Body, Lost, Request},
};
use crate::{
    batch::{self, Batch, BatchAnswer, BatchPart, BatchPartAnswer},
    paths,
};
use bytes::Bytes;
use parking_lot::Mutex;
use reqwest::{Method, Response, ResponseBuilderExt as _, StatusCode, Url, header::CONTENT_TYPE};
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::sync::oneshot;

/// Half of what a node accepts, which leaves room for the names of the fields.
const BYTES_MAX: usize = 512 << 10;

#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: VecDeque<Waiting>,
    has_sender: bool,
}

#[derive(Debug)]
struct Waiting {
    /// The caller's client without its queue, which must not own itself.
    client: Client,
    host: usize,
    part: BatchPart,
    answer_timeout: Option<Duration>,
    answer: oneshot::Sender<Result<Response, Lost>>,
}

impl Client {
    /// A client that sends concurrent requests about VMs and forwards as one batch, in the order in which they were made.
    #[must_use]
    pub fn batching(self) -> Self {
        Self { queue: Some(Arc::default()), ..self }
    }

    /// Queues a request, and waits for its answer. None if it must be sent directly.
    pub(super) async fn batched(&self, host: usize, request: &Request) -> Option<Result<Response, Lost>> {
        let queue = self.queue.as_ref()?;
        let part = self.batch_part(request)?;
        let (answer, answered) = oneshot::channel();
        let client = Self { queue: None, ..self.clone() };
        queue.lock().waiting.push_back(Waiting { client, host, part, answer_timeout: request.answer_timeout, answer });
        // The other futures of this task queue their requests meanwhile.
        tokio::task::yield_now().await;
        if !std::mem::replace(&mut queue.lock().has_sender, true) {
            tokio::spawn(send_all(Arc::clone(queue)));
        }
        Some(answered.await.unwrap_or_else(|_| Err(Lost::NotAnswered("its batch was given up".to_owned()))))
    }

    fn batch_part(&self, request: &Request) -> Option<BatchPart> {
        let has_plain_headers = request.headers.iter().all(|(name, _)| batch::HEADERS.contains(name));
        if !(request.repeatable && has_plain_headers && batch::takes(request.method.as_str(), &request.path)) {
            return None;
        }
        let body = match &request.body {
            Body::Empty => None,
            Body::Json(json) => Some(serde_json::from_slice(json).ok()?),
            Body::Opened(_) | Body::Streamed(_) => return None,
        };
        let headers = self.own_headers(request).map(|(name, value)| (name.to_owned(), value)).collect();
        Some(BatchPart { method: request.method.to_string(), path: request.path.clone(), headers, body })
    }
}

impl Queue {
    /// Takes the first requests that fit into one batch. If there are none, the sender must end.
    fn next_group(&mut self) -> Vec<Waiting> {
        self.waiting.retain(|one| !one.answer.is_closed());
        let mut group: Vec<Waiting> = Vec::new();
        let mut bytes = 0;
        while group.len() < batch::PARTS_MAX
            && let Some(next) = self.waiting.front()
        {
            bytes += next.bytes();
            if group.first().is_some_and(|first| bytes > BYTES_MAX || !first.goes_with(next)) {
                break;
            }
            group.extend(self.waiting.pop_front());
        }
        self.has_sender = !group.is_empty();
        group
    }
}

impl Waiting {
    fn bytes(&self) -> usize {
        let BatchPart { path, headers, body, .. } = &self.part;
        let of_headers: usize = headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        path.len() + of_headers + body.as_ref().map_or(0, |body| body.get().len())
    }

    /// Whether both are for one node, and belong to the same series of dry runs.
    fn goes_with(&self, other: &Self) -> bool {
        let series = |one: &Self| one.client.planned.as_ref().map(Arc::as_ptr);
        self.host == other.host && series(self) == series(other)
    }

    async fn send_alone(&self) -> Result<Response, Lost> {
        let BatchPart { method, path, headers, body } = &self.part;
        let method = method.parse().map_err(|_| Lost::NotSent(format!("{method} is no method")))?;
        let mut builder = self.client.builder(self.host, method, path);
        for (name, value) in headers {
            builder = builder.header(name, value);
        }
        if let Some(body) = body {
            builder = builder.header(CONTENT_TYPE, "application/json").body(body.get().to_owned());
        }
        self.client.exchange(builder, self.answer_timeout).await
    }

    fn end(self, answer: Result<Response, Lost>) {
        // Its caller may have left.
        drop(self.answer.send(answer));
    }
}

async fn send_all(queue: Arc<Mutex<Queue>>) {
    loop {
        let group = queue.lock().next_group();
        let Some(host) = group.first().map(|first| first.host) else { return };
        let (unsent, hangs) = send_group(group.into()).await;
        let mut queue = queue.lock();
        unsent.into_iter().rev().for_each(|one| queue.waiting.push_front(one));
        // Otherwise each of them would wait as long again, one after the other.
        if hangs {
            let (stuck, others) = std::mem::take(&mut queue.waiting).into_iter().partition(|one| one.host == host);
            queue.waiting = others;
            VecDeque::into_iter(stuck).for_each(|one| one.end(Err(Lost::NotSent(Lost::LATE.to_owned()))));
        }
    }
}

/// Returns the requests that the node has not begun, and whether it hangs.
async fn send_group(mut group: VecDeque<Waiting>) -> (VecDeque<Waiting>, bool) {
    if group.len() > 1 {
        match send_together(&group).await {
            Ok(None) => {}
            Ok(Some(responses)) => {
                let count = responses.len().min(group.len());
                group.drain(..count).zip(responses).for_each(|(one, response)| one.end(Ok(response)));
                return (group, false);
            }
            Err(lost) => {
                group.drain(..).for_each(|one| one.end(Err(lost.clone())));
                return (group, lost == Lost::Late);
            }
        }
    }
    while let Some(one) = group.pop_front() {
        if one.answer.is_closed() {
            continue;
        }
        let answer = one.send_alone().await;
        let hangs = matches!(answer, Err(Lost::Late));
        one.end(answer);
        if hangs {
            return (group, true);
        }
    }
    (group, false)
}

/// The responses to the first requests, at least one. None if the node takes no batches, or not this one.
async fn send_together(group: &VecDeque<Waiting>) -> Result<Option<Vec<Response>>, Lost> {
    let Waiting { client, host, .. } = &group[0];
    let batch = Batch { parts: group.iter().map(|one| one.part.clone()).collect() };
    let longest = group.iter().try_fold(Duration::ZERO, |longest, one| Some(longest.max(one.answer_timeout?)));
    let limit = longest.map(|longest| longest.saturating_add(batch::BEGUN_WITHIN));
    let response = client.exchange(client.builder(*host, Method::POST, paths::BATCH).json(&batch), limit).await?;
    client.remember(&response);
    let (status, url) = (response.status(), response.url().clone());
    if status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS {
        return Ok(None);
    }
    let read = tokio::time::timeout(limit.unwrap_or(Duration::MAX), response.bytes()).await;
    let body = read.map_err(|_| Lost::Late)?.map_err(|error| Lost::NotAnswered(super::error::plain(&error)))?;
    let responses: Option<Vec<_>> = if status.is_success() {
        let answer: Option<BatchAnswer> = serde_json::from_slice(&body).ok();
        answer.and_then(|answer| answer.parts.into_iter().map(|part| response_of(part, &url)).collect())
    } else {
        // The node's problem, such as a missing quorum, is that of each request.
        let copy = || http::Response::builder().status(status).body(body.clone()).ok().map(Response::from);
        group.iter().map(|_| copy()).collect()
    };
    let unreadable = || Lost::NotAnswered("its answer to a batch could not be parsed".to_owned());
    responses.filter(|all| (1..=group.len()).contains(&all.len())).map(Some).ok_or_else(unreadable)
}

fn response_of(BatchPartAnswer { status, headers, body }: BatchPartAnswer, url: &Url) -> Option<Response> {
    let mut builder = http::Response::builder().status(status).url(url.clone());
    for (name, values) in headers {
        for value in values {
            builder = builder.header(&name, value);
        }
    }
    let body = body.map(|json| Bytes::from(String::from(Box::<str>::from(json))));
    builder.body(body.unwrap_or_default()).ok().map(Response::from)
}
