//! Finds a node by its name.

use crate::error::Missing;
use waifud_common::nearest::nearest;
use waifud_consensus::state::{ReadError, View};
use waifud_model::{name::NodeName, node::Node};

/// Finds a node. If it does not exist, the error suggests the most similar name.
pub fn find(view: &View<'_>, name: &NodeName) -> Result<Result<Node, Missing>, ReadError> {
    if let Some(node) = view.node_by_name(name)? {
        return Ok(Ok(node));
    }
    let similar = nearest(name.as_str(), view.nodes()?.into_iter().map(|node| node.name));
    Ok(Err(Missing::Node { name: name.clone(), similar }))
}
