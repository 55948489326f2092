//! A witness has neither images nor backup targets, so it lets a host answer the requests that need them.

use super::forward::{HOPS, WHILE_ALIVE, send_to};
use crate::{app::App, caller::Caller, problem::Failure};
use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use http::{HeaderValue, Method, header};
use waifud_api::{paths, problem::ProblemCode};
use waifud_control::error::ControlError;

/// Tells the host to answer as if the client had asked it, so that it may forward the request once more.
const FROM_WITNESS: &str = "waifu-from-witness";

pub(crate) async fn layer(State(app): State<App>, mut request: Request, next: Next) -> Result<Response, Failure> {
    if request.headers_mut().remove(FROM_WITNESS).is_some() {
        request.headers_mut().remove(HOPS);
    }
    let path = request.uri().path();
    // A removal copies the templates that only that node has.
    let removed = path.strip_prefix(paths::NODES).and_then(|rest| rest.strip_prefix('/'));
    let removed = removed.filter(|name| request.method() == Method::DELETE && !name.contains('/'));
    let needs_host = removed.map_or_else(|| needs_host(request.method(), path), |name| name != app.name.as_str());
    let caller = request.extensions().get::<Caller>().filter(|_| needs_host && !request.headers().contains_key(HOPS));
    let Some(caller) = caller.cloned() else { return Ok(next.run(request).await) };

    let me = app.node;
    let read = app.consensus.read(move |view| if view.is_witness(me)? { view.hosts() } else { Ok(Vec::new()) });
    let (hosts, observed) = (read.await?, app.observed());
    let host = hosts.iter().find(|host| observed.takes_part(host.id) && Some(host.name.as_str()) != removed);
    let host = match host {
        Some(host) => host,
        None if hosts.is_empty() || removed.is_some() => return Ok(next.run(request).await),
        None => {
            return Err(ControlError::Conflict {
                code: ProblemCode::NodeUnreachable,
                detail: format!("{} is a witness, and no host answers that could do this", app.name),
                remedy: "switch a host on; waifuctl node list shows them".to_owned(),
            }
            .into());
        }
    };

    let (parts, body) = request.into_parts();
    let mut request = Request::new(body);
    *request.method_mut() = parts.method;
    *request.uri_mut() = parts.uri.path_and_query().cloned().map(Into::into).unwrap_or_default();
    *request.headers_mut() = parts.headers.clone();
    for name in [header::AUTHORIZATION, header::COOKIE, header::EXPECT] {
        request.headers_mut().remove(name);
    }
    request.headers_mut().insert(FROM_WITNESS, HeaderValue::from_static("1"));
    send_to(&app, &caller, host, request, &parts.headers, WHILE_ALIVE).await
}

fn needs_host(method: &Method, path: &str) -> bool {
    if method == Method::GET {
        return path.starts_with("/api/v1/backups/");
    }
    [
        paths::TEMPLATES,
        paths::UPLOADS,
        "/api/v1/backup",
        "/api/v1/objects/backup_target",
        paths::CLUSTER_BACKUPS,
        paths::NOTIFY_TEST,
    ]
    .iter()
    .any(|start| path.starts_with(start))
}
