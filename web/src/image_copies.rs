//! Which nodes have a template version's image.

use std::collections::BTreeSet;
use waifud_model::ids::NodeId;

/// The copies of an image that was just added.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImageCopies {
    /// The nodes that have it.
    pub nodes: BTreeSet<NodeId>,
    /// Why only one node has it, if a second one should.
    pub missing: Option<String>,
}
