//! The marks by which pools and the directory of images name the node that uses them.

use std::{fmt, os::unix::fs::MetadataExt as _, path::Path};
use waifud_model::{ids::NodeId, name::NodeName};

/// How the id of a data directory begins while it is used for a recovery drill.
const DRILL: &str = "drill-";

/// A node with its data directory. A machine that joins again is another node with the same directory. One that was restored
/// in place of a lost one is the same node with another directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owner {
    /// Only for messages.
    pub(crate) name: NodeName,
    pub(crate) node: NodeId,
    /// The id of the data directory. Empty if another node has entered this one, which wrote no marks yet.
    pub(crate) data: String,
}

impl Owner {
    pub fn new(name: NodeName, node: NodeId, data: &str, is_drill: bool) -> Self {
        Self { name, node, data: format!("{}{data}", if is_drill { DRILL } else { "" }) }
    }

    pub(crate) fn parse(word: &str) -> Option<Self> {
        let [name, node, data] = word.split('_').collect::<Vec<_>>()[..] else { return None };
        // Messages show it in commands.
        let data = Some(data).filter(|data| data.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'))?;
        Some(Self { name: name.parse().ok()?, node: node.parse().ok()?, data: data.to_owned() })
    }

    pub(crate) fn is_drill(&self) -> bool {
        self.data.starts_with(DRILL)
    }

    /// Whether a mark is of this data directory. A drill may run on a clone of a real node, so from before the drill it keeps only
    /// what [is inside](is_inside) that directory.
    pub(crate) fn has_data_of(&self, mark: &Self, is_inside: bool) -> bool {
        let is_same = self.data.trim_start_matches(DRILL) == mark.data.trim_start_matches(DRILL);
        is_same && (is_inside || mark.is_drill() || !self.is_drill())
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_{}_{}", self.name, self.node, self.data)
    }
}

/// Whether a directory is a plain part of the one above it, and no link or mount point. A copy of that one then has its own.
pub(crate) fn is_inside(dir: &Path) -> bool {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    let is_mounted = statx(CWD, dir, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|found| found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT));
    let both = dir.symlink_metadata().ok().zip(dir.join("..").metadata().ok());
    !is_mounted && both.is_some_and(|(own, above)| own.is_dir() && own.dev() == above.dev())
}
