//! Sends a request to one endpoint after the other, and repeats this while the request may succeed a moment later.
//!
//! ```text
//!              ┌── could not connect ──> next endpoint ──┐
//!   attempt ───┼── disconnected, may be repeated ────────┤── none left ──> Unreachable | Unanswered
//!              ├── this node cannot serve requests ──────┘
//!              ├── no leader yet, busy, unknown ──> wait, all endpoints again, until `retry_for` is over
//!              ├── another problem ──> Problem
//!              └── success
//! ```

use super::{Client, ClientError, Endpoint, Refusal, answer, error::plain};
use crate::{
    ca, headers,
    problem::{Problem, ProblemCode},
};
use bytes::Bytes;
use futures::future::BoxFuture;
use reqwest::{Method, RequestBuilder, Response, header::CONTENT_TYPE};
use std::{sync::atomic::Ordering, time::Duration};
use tokio::time::Instant;
use waifud_common::retry::backoff;

/// The first pause between rounds, which doubles each time. A new leader is usually elected within half a second.
const FIRST_PAUSE: Duration = Duration::from_millis(50);
/// The longest pause between rounds.
const LAST_PAUSE: Duration = Duration::from_millis(800);

/// One request, in a form that can be sent more than once.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: Method,
    /// The path with the query.
    pub(super) path: String,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Body,
    /// Whether it may be sent again even if the first attempt may have arrived.
    pub(super) repeatable: bool,
    /// `None` means no limit.
    pub(super) answer_timeout: Option<Duration>,
}

pub(super) enum Body {
    Empty,
    Json(Bytes),
    /// Opened again for every attempt.
    Opened(Opener),
    /// The same, with a length that is not known beforehand.
    Streamed(Box<dyn Fn() -> reqwest::Body + Send + Sync>),
}

/// Opens the same body again.
pub(super) type Opener = Box<dyn Fn() -> BoxFuture<'static, Result<(reqwest::Body, u64), ClientError>> + Send + Sync>;

impl std::fmt::Debug for Body {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Empty => f.write_str("Empty"),
            Self::Json(json) => write!(f, "Json({} bytes)", json.len()),
            Self::Opened(_) => f.write_str("Opened"),
            Self::Streamed(_) => f.write_str("Streamed"),
        }
    }
}

impl Request {
    pub(super) fn get(path: impl Into<String>) -> Self {
        Self {
            method: Method::GET,
            path: path.into(),
            headers: Vec::new(),
            body: Body::Empty,
            repeatable: true,
            answer_timeout: None,
        }
    }

    pub(super) fn header(mut self, name: &'static str, value: impl ToString) -> Self {
        self.headers.push((name, value.to_string()));
        self
    }
}

/// Why a request has no response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Lost {
    NotSent(String),
    NotAnswered(String),
    /// Its time limit has passed.
    Late,
}

impl Lost {
    pub(super) const LATE: &str = "no answer in time";
}

enum Attempt {
    Success(Response),
    /// The request was not sent, so it is always safe to try another endpoint.
    NotSent(String),
    /// The request may have arrived.
    NotAnswered(String),
    /// The request arrived, but this node cannot serve it.
    OutOfOrder(Problem),
    /// The request arrived, and may succeed a moment later.
    Momentary(Problem),
}

impl Client {
    /// Sends `request` and returns a successful response, whose body is still unread.
    pub(super) async fn send(&self, request: &Request) -> Result<(Endpoint, Response), ClientError> {
        let deadline = Instant::now() + self.inner.config.retry_for;
        let mut failures = 0;
        loop {
            let problem = match self.round(request).await? {
                Ok(success) => return Ok(success),
                Err(problem) => problem,
            };
            failures += 1;
            let pause = backoff(FIRST_PAUSE, LAST_PAUSE, failures);
            if Instant::now() + pause > deadline {
                return Err(ClientError::Problem(Box::new(problem)));
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Tries each endpoint once, until one answers. A temporary problem ends the round, but not the request.
    async fn round(&self, request: &Request) -> Result<Result<(Endpoint, Response), Problem>, ClientError> {
        let count = self.inner.hosts.len();
        let first = self.inner.preferred.load(Ordering::Relaxed);
        let (mut refusals, mut maybe_done, mut out_of_order) = (Vec::new(), false, None);
        for number in (0..count).map(|n| (first + n) % count) {
            let endpoint = &self.inner.hosts[number].endpoint;
            let reason = match self.attempt(number, request).await? {
                Attempt::Success(response) => {
                    self.inner.preferred.store(number, Ordering::Relaxed);
                    return Ok(Ok((endpoint.clone(), response)));
                }
                Attempt::Momentary(problem) => {
                    self.inner.preferred.store(number, Ordering::Relaxed);
                    return Ok(Err(problem));
                }
                Attempt::OutOfOrder(problem) => out_of_order.insert(problem).detail.clone(),
                Attempt::NotSent(reason) => reason,
                Attempt::NotAnswered(reason) => {
                    maybe_done |= request.method != Method::GET;
                    reason
                }
            };
            refusals.push(Refusal { endpoint: endpoint.clone(), reason });
            if maybe_done && !request.repeatable {
                break;
            }
        }
        Err(match out_of_order {
            Some(problem) if !maybe_done => ClientError::Problem(Box::new(problem)),
            _ if maybe_done => ClientError::Unanswered(refusals),
            _ => ClientError::Unreachable(refusals),
        })
    }

    async fn attempt(&self, number: usize, request: &Request) -> Result<Attempt, ClientError> {
        let sent = match self.batched(number, request).await {
            Some(sent) => sent,
            None => self.exchange(self.whole(number, request).await?, request.answer_timeout).await,
        };
        let response = match sent {
            Ok(response) => response,
            Err(Lost::NotSent(reason)) => return Ok(Attempt::NotSent(reason)),
            Err(Lost::NotAnswered(reason)) => return Ok(Attempt::NotAnswered(reason)),
            Err(Lost::Late) => return Ok(Attempt::NotAnswered(Lost::LATE.to_owned())),
        };
        self.remember(&response);
        if response.status().is_success() {
            return Ok(Attempt::Success(response));
        }
        let problem = answer::problem(response).await;
        // This node may be the only one that is cut off. Clients that accept old data would mostly wait for dead nodes.
        let is_cut_off = problem.code == ProblemCode::NoQuorum && self.inner.config.linearizable;
        if problem.code.is_of_this_node() || is_cut_off {
            Ok(Attempt::OutOfOrder(problem))
        } else if problem.code.is_momentary() {
            Ok(Attempt::Momentary(problem))
        } else {
            Err(ClientError::Problem(Box::new(problem)))
        }
    }

    /// The headers that belong to one request, also within a batch.
    pub(super) fn own_headers(&self, request: &Request) -> impl Iterator<Item = (&'static str, String)> {
        let expected = self.expected_vm(&request.path).map(|id| (headers::VM_ID, id.to_string()));
        request.headers.iter().cloned().chain(expected)
    }

    /// Begins a request with the headers that follow from earlier answers and from the configuration.
    pub(super) fn builder(&self, number: usize, method: Method, path: &str) -> RequestBuilder {
        let host = &self.inner.hosts[number];
        let planned = self.planned.as_ref().filter(|_| method != Method::GET).and_then(|last| last.lock().clone());
        let mut builder = host.http.request(method, format!("{}{path}", host.base));
        if let Some(planned) = planned {
            builder = builder.header(headers::PLANNED, planned);
        }
        let index = self.inner.index.load(Ordering::Relaxed);
        if index > 0 {
            builder = builder.header(headers::INDEX, index);
        }
        if self.inner.config.linearizable {
            builder = builder.header(headers::CONSISTENCY, "linearizable");
        }
        builder
    }

    async fn whole(&self, number: usize, request: &Request) -> Result<RequestBuilder, ClientError> {
        let mut builder = self.builder(number, request.method.clone(), &request.path);
        for (name, value) in self.own_headers(request) {
            builder = builder.header(name, value);
        }
        Ok(match &request.body {
            Body::Empty => builder,
            Body::Json(json) => builder.header(CONTENT_TYPE, "application/json").body(json.clone()),
            Body::Streamed(open) => builder.header(CONTENT_TYPE, headers::OCTET_STREAM).body(open()),
            Body::Opened(open) => {
                let (body, length) = open().await?;
                builder
                    .header(CONTENT_TYPE, headers::OCTET_STREAM)
                    .header(reqwest::header::CONTENT_LENGTH, length)
                    .body(body)
            }
        })
    }

    /// Sends one HTTP request, and notes what its answer has planned.
    pub(super) async fn exchange(&self, builder: RequestBuilder, limit: Option<Duration>) -> Result<Response, Lost> {
        let sent = match limit {
            Some(limit) => tokio::time::timeout(limit, builder.send()).await.map_err(|_| Lost::Late)?,
            None => builder.send().await,
        };
        let response = match sent {
            Ok(response) => response,
            Err(error) if error.is_connect() => return Err(Lost::NotSent(plain(&error))),
            Err(error) => return Err(Lost::NotAnswered(plain(&error))),
        };
        if let Some((last, value)) = self.planned.as_ref().zip(response.headers().get(headers::PLANNED)) {
            *last.lock() = value.to_str().ok().map(str::to_owned);
        }
        Ok(response)
    }

    /// Remembers the highest index, because later requests ask for a state that has applied it, and the CAs.
    pub(super) fn remember(&self, response: &Response) {
        let text = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        // Without TLS, nothing proves that a node has announced them.
        if response.url().scheme() == "https"
            && let Some(cas) = text(headers::CAS).and_then(ca::from_header)
        {
            // Only the first announcement counts.
            let _ = self.inner.cas.set(cas);
        }
        let index = text(headers::INDEX).and_then(|value| value.parse().ok());
        if let Some(index) = index {
            self.inner.index.fetch_max(index, Ordering::Relaxed);
        }
    }
}
