//! Which VMs' files in a directory are this node's. Versions before 0.4 let several nodes use one directory.

use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc};
use waifud_model::ids::VmId;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Share {
    #[default]
    All,
    /// The VMs that this node had when it noticed the others. The state cannot take the place of this list: after a move, it
    /// names the target, while the source still has files of the VM.
    Only(BTreeSet<VmId>),
    /// The directory belongs to another node.
    Nothing,
}

pub(super) type CurrentShare = Arc<Mutex<Share>>;

impl Share {
    pub(super) fn has(&self, vm: VmId) -> bool {
        match self {
            Self::All => true,
            Self::Only(own) => own.contains(&vm),
            Self::Nothing => false,
        }
    }
}
