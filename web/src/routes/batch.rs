//! `/batch`: many requests in one. Each part goes through the router with the batch's caller, so nothing here checks a
//! right or knows what a part does, except to decide which parts may run side by side.

use crate::{
    app::{App, rates::RateKey, shared_answers},
    auth::roles::Viewer,
    caller::Caller,
    problem::Failure,
    request::{forward::ANSWER_MAX, idempotency::KeyedJson},
};
use axum::{
    Extension, Json, Router,
    body::{Body, to_bytes},
    extract::{Query, Request, State},
    response::{IntoResponse as _, Response},
};
use futures::future::join_all;
use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use std::{collections::BTreeMap, net::IpAddr};
use tokio::time::Instant;
use tower::ServiceExt as _;
use waifud_api::{
    batch::{self, Batch, BatchAnswer, BatchPart, BatchPartAnswer},
    forward::{ForwardCreate, ForwardCreateQuery},
    headers::PLANNED,
    paths,
};
use waifud_control::error::ControlError;
use waifud_model::{command::Actor, forward::Ports};

/// How many parts run side by side. Their changes share a write to the log.
const WAVE_MAX: usize = 32;

/// No further part is begun once the answers have this many bytes.
const ANSWERS_BYTES: usize = 8 << 20;

/// The routes that answer the parts.
#[derive(Debug, Clone)]
pub(super) struct Routes(Router);

/// Lets the batches of a router reach its other routes.
pub(super) fn within(router: Router) -> Router {
    router.clone().layer(Extension(Routes(router)))
}

/// Send up to 1,000 requests about VMs and forwards at once. Each is checked and answered as if it had been sent alone.
///
/// They take effect in their order, and one that fails does not stop the others. A dry run counts the VMs that earlier ones
/// have placed. After two seconds the node begins no further part; send those without an answer again.
#[utoipa::path(post, path = "/api/v1/batch", tag = "cluster", operation_id = "send_batch", request_body = Batch,
    responses((status = 200, body = BatchAnswer)))]
pub(super) async fn send(
    Viewer(caller): Viewer,
    State(app): State<App>,
    Extension(Routes(routes)): Extension<Routes>,
    headers: HeaderMap,
    KeyedJson { body, .. }: KeyedJson<Batch>,
) -> Result<Response, Failure> {
    let count = body.parts.len();
    if !(1..=batch::PARTS_MAX).contains(&count) {
        return Err(invalid(format!("{count} are given; a batch has 1 to {}", batch::PARTS_MAX)));
    }
    let numbered = body.parts.into_iter().zip(1..);
    let parts = numbered.map(|(part, n)| Part::new(part, &caller).map_err(|why| invalid(format!("part {n}: {why}"))));
    let parts = parts.collect::<Result<_, _>>()?;
    let mut planned = headers.get(PLANNED).cloned();
    let parts = shared_answers::within(Box::pin(run(&app, &caller, &routes, parts, &mut planned))).await;
    let mut response = Json(BatchAnswer { parts }).into_response();
    response.headers_mut().extend(planned.map(|value| (HeaderName::from_static(PLANNED), value)));
    Ok(response)
}

fn invalid(why: String) -> Failure {
    ControlError::Field { field: "parts", why }.into()
}

struct Part {
    request: Request,
    effect: Effect,
}

/// What a part may do to the others.
#[derive(Clone, Copy)]
enum Effect {
    None,
    /// It adds a forward of these ports of the hosts.
    Ports(Ports),
    /// It adds a forward at this floating address.
    Address(IpAddr),
    /// Also the dry run for a VM, because the next one counts it.
    Any,
}

impl Effect {
    fn of(request: &Request, body: &str) -> Self {
        if request.method() == Method::GET {
            return Self::None;
        }
        if request.uri().path() != paths::NET_FORWARDS {
            return Self::Any;
        }
        if Query::<ForwardCreateQuery>::try_from_uri(request.uri()).is_ok_and(|query| query.dry_run) {
            return Self::None;
        }
        match serde_json::from_str(body) {
            Ok(ForwardCreate { cluster: false, at: Some(at), .. }) => Self::Address(at),
            Ok(ForwardCreate { cluster: false, ports: Some(ports), .. }) => Self::Ports(ports),
            _ => Self::Any,
        }
    }

    /// Whether the order of two parts does not matter.
    fn commutes(self, other: Self) -> bool {
        match (self, other) {
            (Self::Ports(one), Self::Ports(other)) => !one.overlaps(other),
            (Self::Address(one), Self::Address(other)) => one != other,
            (Self::None, Self::None) | (Self::Ports(_), Self::Address(_)) | (Self::Address(_), Self::Ports(_)) => true,
            _ => false,
        }
    }
}

impl Part {
    fn new(BatchPart { method, path, headers, body }: BatchPart, caller: &Caller) -> Result<Self, String> {
        if !batch::takes(&method, &path) {
            return Err("a batch does not take its method and path; send it alone".to_owned());
        }
        let mut request = Request::builder().method(method.as_str()).uri(path).extension(caller.clone());
        for (name, value) in headers {
            if !batch::HEADERS.iter().any(|allowed| allowed.eq_ignore_ascii_case(&name)) {
                return Err(format!("it can have only the headers {}", batch::HEADERS.join(", ")));
            }
            request = request.header(name, value);
        }
        let mut request = request.body(Body::empty()).map_err(|error| error.to_string())?;
        let effect = Effect::of(&request, body.as_ref().map_or("", |json| json.get()));
        if let Some(json) = body {
            request.headers_mut().entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("application/json"));
            *request.body_mut() = String::from(Box::<str>::from(json)).into();
        }
        Ok(Self { request, effect })
    }
}

/// Answers the first parts, in waves of those that commute. `planned` goes from each dry run to the next.
async fn run(
    app: &App,
    caller: &Caller,
    routes: &Router,
    parts: Vec<Part>,
    planned: &mut Option<HeaderValue>,
) -> Vec<BatchPartAnswer> {
    let began = Instant::now();
    // Each part counts against a token's rate. The first one was counted as the batch.
    let is_admitted =
        || !matches!(caller.actor, Actor::Token(_)) || app.rates.admit(RateKey::Caller(caller.actor.clone())).is_ok();
    let mut parts = parts.into_iter().enumerate().take_while(|(at, _)| *at == 0 || is_admitted()).peekable();
    let mut answers = Vec::new();
    let mut bytes = 0;
    while let Some((_, first)) = parts.next() {
        let mut wave = vec![first];
        while wave.len() < WAVE_MAX
            && let Some((_, next)) = parts.next_if(|(_, next)| wave.iter().all(|one| one.effect.commutes(next.effect)))
        {
            wave.push(next);
        }
        let responses = join_all(wave.into_iter().map(|Part { mut request, .. }| {
            request.headers_mut().extend(planned.clone().map(|value| (HeaderName::from_static(PLANNED), value)));
            routes.clone().oneshot(request)
        }));
        for Ok(mut response) in responses.await {
            *planned = response.headers_mut().remove(PLANNED).or(planned.take());
            let answer = answer_of(response).await;
            bytes += answer.body.as_ref().map_or(0, |json| json.get().len());
            answers.push(answer);
        }
        if began.elapsed() >= batch::BEGUN_WITHIN || bytes >= ANSWERS_BYTES {
            break;
        }
    }
    answers
}

async fn answer_of(response: Response) -> BatchPartAnswer {
    let (head, body) = response.into_parts();
    // These are about the bytes on the connection, and the batch's answer has its own.
    let of_connection = [header::CONTENT_LENGTH, header::CONTENT_SECURITY_POLICY, header::X_CONTENT_TYPE_OPTIONS];
    let mut headers = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in head.headers.iter().filter(|(name, _)| !of_connection.contains(name)) {
        headers.entry(name.as_str().to_owned()).or_default().extend(value.to_str().map(str::to_owned));
    }
    let body = to_bytes(body, ANSWER_MAX).await.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    BatchPartAnswer { status: head.status.as_u16(), headers, body }
}
