//! `/vms/{name}/console`, `/vnc` and `/logs`, which only the VM's owner can serve.

use crate::{
    app::App,
    auth::roles::{VmOperator, VmUser},
    console::{self, HYPERVISOR_WITHIN, Place, Reader, pass_on},
    ops::console_open,
    problem::Failure,
    request::{extract::Query, vm_ref::VmRef},
};
use axum::{
    body::Body,
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use futures::StreamExt as _;
use http::header;
use waifud_api::{
    console::{ConsoleQuery, LOG_OFFSET, LogsQuery, VNC_PROTOCOL},
    problem::Problem,
};
use waifud_control::{
    error::ControlError,
    ports::{ConsoleError, Viewer},
};
use waifud_model::{name::VmName, vm::Console};

/// The longest frame accepted from a viewer. Larger pastes are split into several frames.
const FRAME_MAX: usize = 1 << 20;

/// Open the serial console of a VM, as a WebSocket.
///
/// Binary frames carry the console's bytes in both directions. Text frames carry JSON: `FromConsole` to the viewer,
/// `ToConsole` from the viewer. Several viewers can read, but only one can write. Each opened console is recorded as
/// an event of the VM.
#[utoipa::path(get, path = "/api/v1/vms/{name}/console", tag = "vms", params(("name" = String, Path), ConsoleQuery),
    responses((status = 101, description = "The connection is now a WebSocket"),
        (status = 409, description = "The guest is off", body = Problem, content_type = "application/problem+json"),
        (status = 426, description = "The request is not a WebSocket \
                                      handshake", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn console(
    VmUser(caller): VmUser,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<ConsoleQuery>,
    request: Request,
) -> Result<Response, Failure> {
    console::wants_websocket(request.headers())?;
    let Place { vm, elsewhere } = console::find(&app, &caller, name).await?;
    if let Some(owner) = elsewhere {
        return pass_on(&app, &caller, vm, owner, request).await;
    }
    let socket = console::upgrade(&mut request.into_parts().0).await?;
    let ConsoleQuery { take, read_only, replay } = query;
    let viewer = Viewer { vm: vm.name.clone(), who: caller.actor.to_string(), take, read_only, replay };
    let attached = opened(&vm.name, app.consoles.attach(vm.id, viewer)).await?;
    console_open::record(&app, &caller, &vm, if read_only { Console::SerialReadOnly } else { Console::Serial });
    let reader = Reader::new(&app, caller, vm.id);
    Ok(socket
        .max_message_size(FRAME_MAX)
        .on_upgrade(async move |socket| console::serial(socket, attached, reader).await))
}

/// Open the screen of a VM, as a WebSocket.
///
/// Its binary frames carry the bytes of RFB (RFC 6143), without a password. For noVNC and `waifuctl vnc`. Each opened
/// screen is recorded as an event of the VM.
#[utoipa::path(get, path = "/api/v1/vms/{name}/vnc", tag = "vms", params(("name" = String, Path)),
    responses((status = 101, description = "The connection is now a WebSocket"),
        (status = 409, description = "The guest is off", body = Problem, content_type = "application/problem+json"),
        (status = 426, description = "The request is not a WebSocket \
                                      handshake", body = Problem, content_type = "application/problem+json")))]
pub(super) async fn vnc(
    VmUser(caller): VmUser,
    State(app): State<App>,
    name: VmRef,
    request: Request,
) -> Result<Response, Failure> {
    console::wants_websocket(request.headers())?;
    let Place { vm, elsewhere } = console::find(&app, &caller, name).await?;
    if let Some(owner) = elsewhere {
        return pass_on(&app, &caller, vm, owner, request).await;
    }
    let socket = console::upgrade(&mut request.into_parts().0).await?;
    let line = opened(&vm.name, app.consoles.screen(vm.id)).await?;
    console_open::record(&app, &caller, &vm, Console::Screen);
    let reader = Reader::new(&app, caller, vm.id);
    Ok(socket
        .protocols([VNC_PROTOCOL])
        .max_message_size(FRAME_MAX)
        .on_upgrade(async move |socket| console::screen(socket, line, reader).await))
}

/// Show the unmodified output of the VM's serial port since its last start.
#[utoipa::path(get, path = "/api/v1/vms/{name}/logs", tag = "vms", params(("name" = String, Path), LogsQuery),
    responses((status = 200, body = String, content_type = "text/plain")))]
pub(super) async fn logs(
    VmOperator(caller): VmOperator,
    State(app): State<App>,
    name: VmRef,
    Query(query): Query<LogsQuery>,
    request: Request,
) -> Result<Response, Failure> {
    if query.from.is_some() && (query.tail.is_some() || query.previous) {
        return Err(ControlError::Field { field: "from", why: "not together with tail or previous".to_owned() }.into());
    }
    if query.previous && query.follow {
        return Err(ControlError::Field {
            field: "previous",
            why: "not together with follow: it does not grow".to_owned(),
        }
        .into());
    }
    let Place { vm, elsewhere } = console::find(&app, &caller, name).await?;
    if let Some(owner) = elsewhere {
        return pass_on(&app, &caller, vm, owner, request).await;
    }
    let log = opened(&vm.name, app.consoles.log(vm.id, query)).await?;
    let headers = [
        (header::CONTENT_TYPE.as_str(), "text/plain; charset=utf-8".to_owned()),
        // Browsers must not interpret a guest's output as a web page.
        (header::X_CONTENT_TYPE_OPTIONS.as_str(), "nosniff".to_owned()),
        (LOG_OFFSET, log.offset.to_string()),
    ];
    // A followed log can outlive the reader's permission, so it is checked again while the log is open.
    let reader = Reader::new(&app, caller, vm.id);
    let bytes = log.bytes.take_until(async move { reader.forbidden().await });
    Ok((headers, Body::from_stream(bytes)).into_response())
}

async fn opened<T>(vm: &VmName, opening: impl Future<Output = Result<T, ConsoleError>>) -> Result<T, Failure> {
    let opened = tokio::time::timeout(HYPERVISOR_WITHIN, opening).await;
    opened.unwrap_or(Err(ConsoleError::Silent)).map_err(|error| Failure::Console { vm: vm.clone(), error })
}
