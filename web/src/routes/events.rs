//! `/events` as a list or a live stream, `/history` and `/audit`.

use super::sse;
use crate::{
    app::App,
    auth::roles::{Admin, AnyRole, Viewer},
    caller::Caller,
    problem::Failure,
    request::extract::{ObjectPath, Query},
    view::{self, DocumentAccess, EventNames},
};
use axum::{
    Json,
    extract::State,
    response::{
        IntoResponse, Response,
        sse::{KeepAlive, Sse},
    },
};
use http::{HeaderMap, HeaderValue, header};
use std::time::Duration;
use waifud_api::{
    event::{Event, EventId, EventsQuery},
    headers::{EVENT_STREAM, LAST_EVENT_ID},
    history::{AuditEntry, AuditQuery, History, HistoryQuery},
    schema,
    select::SubjectSelector,
};
use waifud_control::error::{ControlError, Missing};
use waifud_model::{event::SubjectKind, token::Role};

/// How often a comment is sent while nothing else is, so that proxies and sleeping laptops do not consider the stream
/// dead.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// List events, oldest first, or follow them live.
///
/// With `Accept: text/event-stream` the answer is a live stream that begins after `Last-Event-ID` or `since`. The role `user`
/// gets only the events of VMs.
#[utoipa::path(get, path = "/api/v1/events", tag = "events", params(EventsQuery),
    responses((status = 200, content((Vec<Event> = "application/json"), (String = "text/event-stream")))))]
pub(super) async fn events(
    AnyRole(caller): AnyRole,
    State(app): State<App>,
    Query(mut query): Query<EventsQuery>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    if caller.role == Role::User {
        let subject = query.subject.get_or_insert(SubjectSelector { kind: SubjectKind::Vm, name: None });
        if subject.kind != SubjectKind::Vm {
            return Err(Failure::NotAllowed { needed: Role::Viewer, role: caller.role });
        }
    }
    let live = headers.get(header::ACCEPT).and_then(|v| v.to_str().ok()).is_some_and(|v| v.contains(EVENT_STREAM));
    if live { stream(&app, caller, query, &headers).await } else { list(&app, caller, query).await }
}

async fn list(app: &App, caller: Caller, query: EventsQuery) -> Result<Response, Failure> {
    let limit = limited(query.limit)?;
    let access = DocumentAccess::of(&caller);
    let read = app.consensus.read(move |view| {
        let query = view::event_query(view, caller.scope, query, limit)?;
        Ok((view.events(&query)?, EventNames::read(view)?))
    });
    let (events, names) = read.await?;
    let shown: Vec<Event> = events.into_iter().map(|event| view::event(event, &names, access)).collect();
    Ok(Json(shown).into_response())
}

fn limited(limit: Option<u32>) -> Result<u32, Failure> {
    let limit = limit.unwrap_or(EventsQuery::DEFAULT_LIMIT);
    if (1..=EventsQuery::MAX_LIMIT).contains(&limit) {
        return Ok(limit);
    }
    Err(ControlError::Field { field: "limit", why: format!("1 to {}", EventsQuery::MAX_LIMIT) }.into())
}

async fn stream(app: &App, caller: Caller, query: EventsQuery, headers: &HeaderMap) -> Result<Response, Failure> {
    if query.before.is_some() || query.limit.is_some() {
        return Err(Failure::Query("before and limit are for lists only, not for a stream".to_owned()));
    }
    let resumed = last_event_id(headers)?;
    let access = DocumentAccess::of(&caller);
    // This is only the filter. Where the stream begins is decided below.
    let scope = caller.scope.clone();
    let (filter, newest) = app
        .consensus
        .read(move |view| Ok((view::event_query(view, scope, query, EventsQuery::MAX_LIMIT)?, view.newest_event()?)))
        .await?;
    // A browser that reconnects sends both. `Last-Event-ID` takes precedence, because it says where the stream broke
    // off.
    let begin = match (resumed, filter.after) {
        (Some(id), _) => sse::Begin::Resume(id.into()),
        (None, Some(after)) => sse::Begin::At(after),
        (None, None) => sse::Begin::At(newest.unwrap_or(EventId::START.into())),
    };
    let keep_alive = KeepAlive::new().interval(KEEP_ALIVE).text(sse::KEEP_ALIVE_TEXT);
    let mut response = Sse::new(sse::feed(app, caller, access, begin, filter)).keep_alive(keep_alive).into_response();
    // Proxies must not buffer the events.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

fn last_event_id(headers: &HeaderMap) -> Result<Option<EventId>, Failure> {
    let Some(value) = headers.get(LAST_EVENT_ID) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    text.parse().map(Some).map_err(|error: waifud_api::event::SinceError| Failure::Header {
        name: "Last-Event-ID",
        why: error.to_string(),
    })
}

/// Show the history of a name: of every object that has or had it, including deleted ones.
#[utoipa::path(get, path = "/api/v1/history/{kind}/{name}", tag = "events",
    params(("kind" = inline(schema::SubjectKind), Path), ("name" = String, Path), HistoryQuery),
    responses((status = 200, body = History)))]
pub(super) async fn history(
    Viewer(caller): Viewer,
    State(app): State<App>,
    ObjectPath(object): ObjectPath,
    Query(query): Query<HistoryQuery>,
) -> Result<Json<History>, Failure> {
    let limit = limited(query.limit)?;
    let wanted = object.clone();
    let found = app.consensus.read(move |view| view::history(view, &caller, &wanted, query.before, limit)).await?;
    found.map(Json).ok_or(ControlError::Missing(Missing::Past { object }).into())
}

/// Show the audit log: the commands of people and their programs, oldest first.
#[utoipa::path(get, path = "/api/v1/audit", tag = "events", params(AuditQuery),
    responses((status = 200, body = Vec<AuditEntry>)))]
pub(super) async fn audit(
    _: Admin,
    State(app): State<App>,
    Query(query): Query<AuditQuery>,
) -> Result<Json<Vec<AuditEntry>>, Failure> {
    let limit = limited(query.limit)?;
    app.consensus.read(move |view| view::audit(view, query, limit)).await.map(Json).map_err(Into::into)
}
