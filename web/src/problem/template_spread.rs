//! The problem for a node that cannot be removed because it has the only copy of a template.

use waifud_api::problem::{Problem, ProblemCode};
use waifud_model::{name::NodeName, size::ByteSize};

pub(super) fn describe(error: &SpreadError) -> Problem {
    let problem = |code| Problem::new(code, error.to_string());
    match error {
        SpreadError::Copying { node, .. } => problem(ProblemCode::Busy)
            .with_remedy(format!("run the same command again in a moment: waifuctl node remove {node}")),
        SpreadError::Silent { node, .. } => problem(ProblemCode::NodeUnreachable).with_remedy(format!(
            "start {node}, and they are copied; or add the files through another node: waifuctl template add NAME \
             --file IMAGE. With --force they are lost"
        )),
        SpreadError::Itself { node, .. } => problem(ProblemCode::InUse).with_remedy(format!(
            "run the command on another node, which copies them: waifuctl --host ENDPOINT node remove {node}"
        )),
        SpreadError::Failed { node, .. } => problem(ProblemCode::NodeUnreachable).with_remedy(format!(
            "run the command on another node: waifuctl --host ENDPOINT node remove {node}. With --force the template \
             is lost"
        )),
    }
}

/// Why a node cannot be removed yet, or not without losing templates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SpreadError {
    #[error("{templates} are being copied from {node}: {done} of {total}")]
    Copying { node: NodeName, templates: String, done: ByteSize, total: ByteSize },
    /// The node is off and has the only copies.
    #[error("{node} is off and has the only copies of {templates}")]
    Silent { node: NodeName, templates: String },
    #[error("{node} has the only copies of {templates}, and cannot copy them to others itself")]
    Itself { node: NodeName, templates: String },
    #[error("{template} is only on {node}, and could not be copied to {here}: {why}")]
    Failed { node: NodeName, here: NodeName, template: String, why: String },
}
