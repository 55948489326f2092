//! The name under which this node marks its storage.

use super::RunError;
use crate::host::layout::Layout;
use waifud_common::files;
use waifud_gossip::identity::Identity;
use waifud_model::{digest::Blake3, name::NodeName, side_files};
use waifud_storage::owner::Owner;

const DIGITS: usize = 16;

/// A data directory gets its id from the key that it has then. So it gets the same one again if the file is damaged, or if an
/// image of the machine from before is put back. A machine that is restored in its place has another key.
pub(super) fn of(layout: &Layout, name: &NodeName, identity: &Identity) -> Result<Owner, RunError> {
    let path = layout.id();
    let unusable = |source| RunError::Read { path: path.clone(), source };
    let mut id: String = side_files::ID.read_text(&path).map_err(unusable)?.unwrap_or_default();
    if id.len() != DIGITS || !id.chars().all(|c| c.is_ascii_hexdigit()) {
        id = Blake3::of(identity.fingerprint().to_string().as_bytes()).to_string();
        id.truncate(DIGITS);
        files::replace(&path, id.as_bytes()).map_err(unusable)?;
    }
    Ok(Owner::new(name.clone(), identity.node(), &id, layout.drill().exists()))
}
