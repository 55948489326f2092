//! Problems for consoles that could not be opened.

use http::StatusCode;
use waifud_api::problem::{Problem, ProblemCode};
use waifud_control::ports::ConsoleError;
use waifud_model::name::{NodeName, VmName};

/// The request is not a WebSocket handshake, but the path is for WebSockets.
pub(super) fn no_websocket() -> Problem {
    let problem = Problem::new(ProblemCode::Invalid, "this path is for WebSockets (RFC 6455) over HTTP/1.1");
    let problem = problem.with_remedy("waifuctl console NAME, or waifuctl vnc NAME");
    Problem { status: StatusCode::UPGRADE_REQUIRED.as_u16(), ..problem }
}

pub(super) fn cross_site() -> Problem {
    Problem::new(ProblemCode::NotAllowed, "pages of other web sites may not open consoles: Origin is not this node")
}

pub(super) fn owner_silent(vm: &VmName, node: &NodeName) -> Problem {
    Problem::new(
        ProblemCode::NodeUnreachable,
        format!("{node} does not answer. {vm} runs there, so its guest and its log cannot be reached"),
    )
    .with_remedy(format!("waifuctl node show {node}"))
    .with_node(node.clone(), "silent")
}

pub(super) fn describe(vm: &VmName, error: &ConsoleError) -> Problem {
    match error {
        ConsoleError::Off => {
            Problem::new(ProblemCode::NotRunning, format!("{vm} is off: there is nothing to connect to"))
                .with_remedy(format!("waifuctl start {vm}; to see its earlier output: waifuctl logs {vm}"))
        }
        ConsoleError::Silent => Problem::new(
            ProblemCode::Busy,
            format!(
                "libvirt on the node of {vm} does not answer, so its console cannot be opened; that does not affect the guest"
            ),
        )
        .with_remedy(format!("try again; to see its earlier output: waifuctl logs {vm}")),
        ConsoleError::Full(count) => Problem::new(
            ProblemCode::Busy,
            format!("the console of {vm} already has {count} viewers, which is the limit"),
        ),
        ConsoleError::Failed(error) => {
            Problem::new(ProblemCode::Internal, format!("the console of {vm} cannot be opened: {error}")).with_remedy(
                format!(
                    "a VM created by an older waifud has no screen until it is stopped and started: waifuctl stop {vm}"
                ),
            )
        }
    }
}
