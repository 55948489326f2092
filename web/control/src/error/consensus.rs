//! The problems of a node that cannot get a change agreed, or lacks the cluster's current state.

use super::{Names, reject};
use waifud_api::problem::{Problem, ProblemCode};
use waifud_consensus::ProposeError;

/// The commands that replace a node's copy of the state with that of the others.
pub const REJOIN: &str = "systemctl stop waifud; waifud rejoin; systemctl start waifud";
pub const AFTER_REMOVAL: &str =
    "ask another node. To use this machine again, stop waifud here, remove its cluster directory and join";

pub fn propose(error: &ProposeError) -> Problem {
    match error {
        // The names were not looked up here. Callers that propose commands turn a reject into `Rejected`.
        ProposeError::Rejected { reject, .. } => reject::describe(reject, &Names::default()),
        ProposeError::NoLeaderYet => no_leader(),
        ProposeError::NoQuorum { alive, voters } => no_quorum(*alive, *voters),
        ProposeError::Unknown => Problem::new(
            ProblemCode::OutcomeUnknown,
            "the leader did not answer in time: the change may or may not have been made",
        )
        .with_remedy(
            "send the same request again with the same Idempotency-Key: it takes effect only once. To see whether it \
             did: waifuctl events",
        ),
        ProposeError::ClockSkew { offset_ms } => Problem::new(
            ProblemCode::ClockSkew,
            format!(
                "the leader's clock differs from the others by {} s, so it accepts no changes",
                offset_ms.unsigned_abs() / 1000
            ),
        )
        .with_remedy("set the clock of the leader (waifuctl cluster status names it), for example with chrony"),
        ProposeError::TooEarly { .. } => Problem::new(
            ProblemCode::Invalid,
            "the cluster cannot do this yet, because some nodes run an older version that does not support it",
        )
        .with_remedy("waifuctl cluster upgrade --dry-run lists them; if there are none: waifuctl cluster upgrade"),
        ProposeError::Halted(why) => halted(why),
    }
}

pub fn linearize(error: &waifud_consensus::LinearizeError) -> Problem {
    use waifud_consensus::LinearizeError as E;
    match error {
        E::NoLeaderYet => no_leader(),
        E::NoQuorum { alive, voters } => no_quorum(*alive, *voters),
        E::Behind { index, applied } => behind(*index, *applied),
        E::Halted(why) => halted(why),
    }
}

/// A daemon runs only on a member, so this must not advise to create or join a cluster.
pub(crate) fn no_state() -> Problem {
    Problem::new(ProblemCode::NotInitialised, "this node has not received the cluster's state from the others yet")
        .with_remedy(format!("ask another node. If this lasts although the others work, here: {REJOIN}"))
}

fn no_leader() -> Problem {
    Problem::new(ProblemCode::NoLeaderYet, "no leader was found within a second; an election is probably under way")
        .with_remedy("send the same request again with the same Idempotency-Key")
}

/// Only this node is affected: its VMs keep running, and other nodes answer.
fn halted(why: &str) -> Problem {
    Problem::new(ProblemCode::Halted, format!("this node has stopped taking part; its VMs keep running: {why}"))
        .with_remedy("ask another node; once the cause is fixed, restart waifud on this one")
}

pub fn behind(wanted: u64, applied: u64) -> Problem {
    Problem::new(
        ProblemCode::Busy,
        format!("this node has applied index {applied} so far, but the request needs at least {wanted}"),
    )
    .with_remedy("try again, or ask another node")
}

fn no_quorum(alive: u32, voters: u32) -> Problem {
    let needed = voters / 2 + 1;
    Problem::new(
        ProblemCode::NoQuorum,
        format!(
            "{alive} of {voters} voters are heard, and {needed} are needed to agree on a change. VMs run on, and everything \
             can be looked at on any node; creating, changing and deleting must wait"
        ),
    )
    .with_remedy("bring a missing voter back; waifuctl cluster status names them")
}
