//! Problems for a node that cannot be removed because its vote is needed.

use waifud_api::problem::{Problem, ProblemCode};
use waifud_consensus::{ProposeError, RemovalError};
use waifud_model::name::NodeName;

/// The removal failed. `silent` are the names of the nodes that prevent it.
pub(super) fn describe(node: &NodeName, error: &RemovalError, silent: &[NodeName]) -> Problem {
    let silence = |error| waifud_control::error::consensus::propose(&error);
    match error {
        RemovalError::Blocked { .. } => blocked(node, silent),
        RemovalError::Late => Problem::new(
            ProblemCode::Busy,
            format!(
                "node {node} is a voter, and no other node can replace it yet: the others are still catching up, or \
                 are being removed as well. Nothing was changed"
            ),
        )
        .with_remedy("try again in a minute; waifuctl cluster status shows the progress of each node"),
        RemovalError::NoLeaderYet => silence(ProposeError::NoLeaderYet),
        RemovalError::NoQuorum { alive, voters } => silence(ProposeError::NoQuorum { alive: *alive, voters: *voters }),
        RemovalError::Halted(why) => silence(ProposeError::Halted(why.clone())),
    }
}

fn blocked(node: &NodeName, silent: &[NodeName]) -> Problem {
    let names: Vec<_> = silent.iter().map(NodeName::as_str).collect();
    let (are, they) = if names.len() == 1 { ("is", "it") } else { ("are", "they") };
    let (names, first) = (names.join(", "), names.first().copied().unwrap_or("NODE"));
    Problem::new(
        ProblemCode::LastNode,
        format!(
            "without node {node} the cluster could not agree on any change: {names} {are} silent, and too few of the other \
             nodes that vote would be left. Nothing was changed"
        ),
    )
    .with_remedy(format!("switch {names} on; if {they} will never come back, first run: waifuctl node remove {first}"))
}
