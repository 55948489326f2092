//! `/vms/{name}/exec` and `/file`: commands and files in a guest, which only the VM's owner can reach. `/shell` only
//! records an event.

use crate::{
    app::App,
    auth::roles::VmOperator,
    console::{self, Place, Reader, pass_whole},
    ops::{agent, console_open},
    problem::Failure,
    request::{extract::Query, idempotency, lookup::look_up, vm_ref::VmRef},
    view,
};
use axum::{
    body::{Body, to_bytes},
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::{
    Stream, StreamExt as _,
    stream::{self, BoxStream},
};
use http::{StatusCode, header};
use serde::{Serialize, de::DeserializeOwned};
use std::{io, time::Duration};
use tokio::time::timeout;
use waifud_api::{
    agent::{ExecOutput, ExecRequest, FileQuery, NDJSON},
    headers::OCTET_STREAM,
    problem::Problem,
};
use waifud_control::error::ControlError;
use waifud_model::{size::ByteSize, vm::Console};

/// The largest request: the largest input in base64, and the largest arguments with escapes.
const REQUEST_MAX: ByteSize = ByteSize::mib(16);
/// How long a request may take to arrive.
const REQUEST_WITHIN: Duration = Duration::from_mins(1);
/// How long the owner may take to start a command or to open a file. An agent that hangs answers nothing for up to
/// 13 s, and the input is written first.
pub(super) const START_WITHIN: Duration = Duration::from_mins(1);
/// How often an empty line is sent while a command writes nothing. Without it, neither side would notice that the
/// other is gone.
const HEARTBEAT: Duration = Duration::from_secs(5);

/// Run a command in the guest of a VM.
///
/// The guest agent runs it as root, without a shell and without a terminal. The answer is a stream with one JSON value
/// a line: the output as it is written, and at last the exit code. Empty lines have no meaning. If the client
/// disconnects, the command is ended. Each command is recorded as an event of the VM, without its arguments.
#[utoipa::path(post, path = "/api/v1/vms/{name}/exec", tag = "vms", params(("name" = String, Path)),
    request_body = ExecRequest,
    responses((status = 200, body = ExecOutput, content_type = "application/x-ndjson"),
        (status = 409, description = "The guest is off, or no guest \
                                      agent runs", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn exec(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    request: Request,
) -> Result<Response, Failure> {
    let Place { vm, elsewhere } = console::find(&app, &caller, name).await?;
    if let Some(owner) = elsewhere {
        return pass_whole(&app, &caller, vm, owner, request, Some(START_WITHIN)).await;
    }
    let output = agent::exec(&app, &caller, &vm, body(request).await?).await?;
    // A command can outlive the caller's permission, so it is checked again while the command runs.
    let reader = Reader::new(&app, caller, vm.id);
    let lines = lines(output).take_until(async move { reader.forbidden().await });
    let headers = [(header::CONTENT_TYPE, NDJSON), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((headers, Body::from_stream(lines)).into_response())
}

/// Record that the caller opens a shell in the guest of a VM.
///
/// The client connects with SSH by itself. This request adds the same event to the VM as an opened console.
#[utoipa::path(post, path = "/api/v1/vms/{name}/shell", tag = "vms", params(("name" = String, Path)),
    responses((status = 204)))]
pub(super) async fn announce_shell(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
) -> Result<StatusCode, Failure> {
    let scope = caller.scope.clone();
    let (vm, _) =
        look_up(&app, move |view| view::find_vm(view, &scope, &name)).await?.map_err(ControlError::Missing)?;
    console_open::record(&app, &caller, &vm, Console::Ssh);
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn body<T: DeserializeOwned + utoipa::PartialSchema>(request: Request) -> Result<T, Failure> {
    if !idempotency::is_json(request.headers()) {
        return Err(Failure::MediaType { wanted: "application/json" });
    }
    let limit = usize::try_from(REQUEST_MAX.as_bytes()).unwrap_or(usize::MAX);
    let read = timeout(REQUEST_WITHIN, to_bytes(request.into_body(), limit)).await;
    let bytes = read.map_err(|_| Failure::TooSlow(REQUEST_WITHIN))?;
    idempotency::parse(&bytes.map_err(|_| Failure::TooLarge { limit: REQUEST_MAX })?)
}

/// The output as lines, with empty lines while there is none.
pub(super) fn lines<Line: Serialize + Send>(
    output: BoxStream<'static, Line>,
) -> impl Stream<Item = Result<Bytes, serde_json::Error>> + Send {
    stream::unfold(output, |mut output| async move {
        let line = match timeout(HEARTBEAT, output.next()).await {
            Ok(Some(item)) => serde_json::to_vec(&item).map(|mut line| {
                line.push(b'\n');
                Bytes::from(line)
            }),
            Ok(None) => return None,
            Err(_) => Ok(Bytes::from_static(b"\n")),
        };
        Some((line, output))
    })
}

/// Read a file in the guest of a VM.
///
/// The guest agent reads it as root. Each file that is read is recorded as an event of the VM, without its name.
#[utoipa::path(get, path = "/api/v1/vms/{name}/file", tag = "vms", params(("name" = String, Path), FileQuery),
    responses((status = 200, body = Vec<u8>, content_type = "application/octet-stream"),
        (status = 409, description = "The guest is off, or no guest \
                                      agent runs", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn read_file(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<FileQuery>,
    request: Request,
) -> Result<Response, Failure> {
    let Place { vm, elsewhere } = console::find(&app, &caller, name).await?;
    if let Some(owner) = elsewhere {
        return pass_whole(&app, &caller, vm, owner, request, Some(START_WITHIN)).await;
    }
    let contents = agent::read(&app, &caller, &vm, query).await?;
    let reader = Reader::new(&app, caller, vm.id);
    let contents = broken_off_by(contents, async move { reader.forbidden().await });
    let headers = [
        (header::CONTENT_TYPE, OCTET_STREAM),
        // Browsers must not show a guest's file as a page of this site.
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CONTENT_DISPOSITION, "attachment"),
    ];
    Ok((headers, Body::from_stream(contents)).into_response())
}

/// Ends the contents with an error when `forbidden` completes. After a normal end, a part would look like the file.
pub(super) fn broken_off_by(
    contents: BoxStream<'static, io::Result<Bytes>>,
    forbidden: impl Future<Output: Send> + Send,
) -> impl Stream<Item = io::Result<Bytes>> + Send {
    stream::unfold(contents.take_until(Box::pin(forbidden)), |mut contents| async move {
        let next = contents.next().await;
        let next = next.or_else(|| contents.take_result().map(|_| Err(io::ErrorKind::PermissionDenied.into())))?;
        Some((next, contents))
    })
}

/// Write a file in the guest of a VM.
///
/// The guest agent writes it as root. If the file exists, its contents are replaced, and its owner and permissions are
/// kept. It is replaced only when the new one is complete, except in Windows. Each file that is written is recorded as
/// an event of the VM, without its name.
#[utoipa::path(put, path = "/api/v1/vms/{name}/file", tag = "vms", params(("name" = String, Path), FileQuery),
    request_body(content = Vec<u8>, content_type = "application/octet-stream"),
    responses((status = 204),
        (status = 409, description = "The guest is off, or no guest \
                                      agent runs", body = Problem, content_type = "application/problem+json"),
        (status = 507, body = Problem, content_type = "application/problem+json")))]
pub(super) async fn write_file(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<FileQuery>,
    request: Request,
) -> Result<Response, Failure> {
    let Place { vm, elsewhere } = console::find(&app, &caller, name).await?;
    if let Some(owner) = elsewhere {
        return pass_whole(&app, &caller, vm, owner, request, None).await;
    }
    agent::write(&app, &caller, &vm, query, request.into_body()).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn transfer_that_loses_its_permission_ends_with_an_error() {
        let items: Vec<_> = broken_off_by(stream::pending().boxed(), async {}).collect().await;
        assert!(matches!(items[..], [Err(_)]), "{items:?}");
    }
}
