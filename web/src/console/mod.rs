//! Consoles of guests: the serial port and the screen as WebSockets, and the log as a stream.
//!
//! Any node accepts the request. The VM's owner connects the WebSocket to its [`Consoles`](waifud_control::ports::Consoles). Any other node forwards
//! the request through a tunnel to the owner. Nothing here needs a quorum, and no request waits longer than a second
//! before it gets an answer or a problem.
//!
//! ```text
//!   routes/console ──> owner? ──┬── here:  session.rs  WebSocket <──> Consoles <──> the node's hub
//!                               └── there: tunnel.rs   bytes <──> peer's stream <──> the same, on the owner
//! ```
//!
//! Commands and files in guests take the same way to the owner, which asks the guests' agents.

mod session;
mod tunnel;

pub(crate) use session::{Reader, screen, serial};
pub(crate) use tunnel::{pass_on, pass_whole};

use crate::{
    app::App,
    caller::Caller,
    problem::Failure,
    request::{lookup::look_up, vm_ref::VmRef},
    view,
};
use axum::extract::{FromRequestParts as _, ws::WebSocketUpgrade};
use http::{HeaderMap, header, request::Parts};
use std::time::Duration;
use waifud_control::error::ControlError;
use waifud_model::{ids::NodeId, name::NodeName, vm::Vm};

/// How long the owner's hypervisor may take to open a console. This is less than [`OWNER_WITHIN`], so that the owner's
/// error message still arrives.
pub(crate) const HYPERVISOR_WITHIN: Duration = Duration::from_millis(700);
/// How long another node may take to begin its answer, so that no request hangs because a node is down.
pub(crate) const OWNER_WITHIN: Duration = Duration::from_millis(950);

/// A VM, and its owner if that is another node that is alive.
pub(crate) struct Place {
    pub(crate) vm: Vm,
    pub(crate) elsewhere: Option<(NodeId, NodeName)>,
}

/// Finds a VM and its owner.
///
/// If the VM does not exist or is outside the caller's scope, or if its owner is silent.
pub(crate) async fn find(app: &App, caller: &Caller, name: VmRef) -> Result<Place, Failure> {
    let scope = caller.scope.clone();
    let found = look_up(app, move |view| view::find_vm(view, &scope, &name)).await?;
    let (vm, node) = found.map_err(ControlError::Missing)?;
    if vm.node == app.node {
        return Ok(Place { vm, elsewhere: None });
    }
    if app.observed().alive(vm.node).is_none() {
        return Err(Failure::OwnerSilent { vm: vm.name, node });
    }
    let owner = (vm.node, node);
    Ok(Place { vm, elsewhere: Some(owner) })
}

/// Checks that the request is a WebSocket handshake and does not come from another web site. A browser sends cookies
/// with a WebSocket from any page, and names the page's site in `Origin` (RFC 6455, 10.2). Other programs send no
/// `Origin`.
///
/// If it is not a handshake, or comes from another site.
pub(crate) fn wants_websocket(headers: &HeaderMap) -> Result<(), Failure> {
    let says = |name, word: &str| {
        let values = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
        values.flat_map(|value| value.split(',')).any(|part| part.trim().eq_ignore_ascii_case(word))
    };
    if !(says(header::UPGRADE, "websocket") && says(header::CONNECTION, "upgrade")) {
        return Err(Failure::NoWebSocket);
    }
    let Some(origin) = headers.get(header::ORIGIN) else { return Ok(()) };
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok());
    let from = origin.to_str().ok().and_then(|origin| origin.split_once("://")).map(|(_, host)| host);
    match (host, from) {
        (Some(host), Some(from)) if host.eq_ignore_ascii_case(from) => Ok(()),
        _ => Err(Failure::CrossSite),
    }
}

/// Extracts the upgrade from a request that passed [`wants_websocket`].
///
/// If the handshake is invalid.
pub(crate) async fn upgrade(parts: &mut Parts) -> Result<WebSocketUpgrade, Failure> {
    let taken = WebSocketUpgrade::from_request_parts(parts, &()).await;
    taken.map_err(|error| Failure::Plain { status: http::StatusCode::BAD_REQUEST, text: error.body_text() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(more: &[(&'static str, &str)]) -> HeaderMap {
        let base = [("host", "n1.lan:7443"), ("connection", "keep-alive, Upgrade"), ("upgrade", "websocket")];
        let all = base.iter().chain(more).map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
        all.collect()
    }

    #[test]
    fn foreign_origins_cannot_open_consoles() {
        assert!(wants_websocket(&headers(&[])).is_ok());
        assert!(wants_websocket(&headers(&[("origin", "https://N1.lan:7443")])).is_ok());
        for foreign in
            ["https://evil.example", "null", "https://n1.lan", "https://n1.lan:7443.evil.example", "n1.lan:7443"]
        {
            let refused = wants_websocket(&headers(&[("origin", foreign)]));
            assert!(matches!(refused, Err(Failure::CrossSite)), "{foreign}");
        }
    }

    #[test]
    fn requests_without_upgrade_are_refused() {
        let mut plain = headers(&[]);
        plain.remove("upgrade");
        assert!(matches!(wants_websocket(&plain), Err(Failure::NoWebSocket)));
        assert!(matches!(wants_websocket(&HeaderMap::new()), Err(Failure::NoWebSocket)));
    }
}
