//! The paths in a node's data directory.
//!
//! [`side_files`] has the small files. `cluster.new` is the membership while a cluster is being created or joined. It is renamed
//! to `cluster` in one step, so that a machine is either a member or not.

use std::{
    io,
    path::{Path, PathBuf},
};
use waifud_common::files;
use waifud_model::side_files;
use waifud_storage::mounts::{self, NotMounted};

#[derive(Debug, Clone)]
pub(crate) struct Layout {
    data: PathBuf,
}

/// Refuses a data directory that only looks like that of a new machine because its file system is not mounted. The next mount would hide
/// everything created there. The error names the mount point and the command that mounts it.
pub fn check_mounted(data: &Path) -> Result<(), NotMounted> {
    if Layout::new(data).is_member() { Ok(()) } else { mounts::check(data) }
}

/// The directory for this machine's membership in a cluster.
#[derive(Debug, Clone)]
pub(crate) struct ClusterDir {
    root: PathBuf,
}

impl Layout {
    pub(crate) fn new(data: impl Into<PathBuf>) -> Self {
        Self { data: data.into() }
    }

    pub(crate) fn data(&self) -> &Path {
        &self.data
    }

    /// The membership's directory. It exists only on members.
    pub(crate) fn cluster(&self) -> ClusterDir {
        ClusterDir { root: self.data.join("cluster") }
    }

    pub(crate) fn cluster_in_the_making(&self) -> ClusterDir {
        ClusterDir { root: self.data.join("cluster.new") }
    }

    pub(crate) fn is_member(&self) -> bool {
        self.cluster().root.is_dir()
    }

    /// Turns the prepared membership into the real one. Its files must be synced before; their directory entries need not be.
    pub(crate) fn commit_membership(&self) -> io::Result<()> {
        let making = self.cluster_in_the_making().root;
        files::sync(&making)?;
        files::rename(&making, &self.cluster().root)
    }

    /// The file that exists if the cluster was restored for a drill.
    pub(crate) fn drill(&self) -> PathBuf {
        self.cluster().drill()
    }

    pub(crate) fn id(&self) -> PathBuf {
        self.data.join(side_files::ID.name())
    }

    pub(crate) fn images(&self) -> PathBuf {
        self.data.join("images")
    }

    pub(crate) fn volumes(&self) -> PathBuf {
        self.data.join("volumes")
    }

    pub(crate) fn screens(&self) -> PathBuf {
        self.cluster().root().join(side_files::SCREENS.name())
    }

    pub(crate) fn restoring(&self) -> PathBuf {
        self.data().join(side_files::RESTORING.name())
    }

    pub(crate) fn records(&self) -> PathBuf {
        self.data().join(side_files::RECORD.name())
    }

    pub(crate) fn frozen(&self) -> PathBuf {
        self.data().join(side_files::FROZEN.name())
    }

    pub(crate) fn leases(&self) -> PathBuf {
        self.data().join(side_files::LEASE.name())
    }

    pub(crate) fn promises(&self) -> PathBuf {
        self.data().join(side_files::PROMISE.name())
    }

    pub(crate) fn moves(&self) -> PathBuf {
        self.data().join(side_files::MOVE.name())
    }

    pub(crate) fn serial(&self) -> PathBuf {
        self.data.join("serial")
    }
}

impl ClusterDir {
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// Creates it, accessible to its owner only: it contains the node's key and the cluster's CA. The data directory above it stays
    /// accessible, because the hypervisor's account must reach images and disks.
    pub(crate) fn make(&self) -> io::Result<()> {
        files::private_dir(&self.root)
    }

    pub(crate) fn identity(&self) -> PathBuf {
        self.root.join("identity")
    }

    pub(crate) fn mesh_key(&self) -> PathBuf {
        self.root.join("mesh.key")
    }

    pub(crate) fn tasks(&self) -> PathBuf {
        self.root.join(side_files::TASKS.name())
    }

    pub(crate) fn usage(&self) -> PathBuf {
        self.root.join(side_files::USAGE.name())
    }

    pub(crate) fn acknowledged(&self) -> PathBuf {
        self.root.join(side_files::ACKNOWLEDGED.name())
    }

    pub(crate) fn outbox(&self) -> PathBuf {
        self.root.join(side_files::OUTBOX.name())
    }

    pub(crate) fn level(&self) -> PathBuf {
        self.root.join(side_files::LEVEL.name())
    }

    pub(crate) fn raft(&self) -> PathBuf {
        self.root.join("raft")
    }

    /// A copy of the replicated state that will replace the present one: see `recover`.
    pub(crate) fn raft_in_the_making(&self) -> PathBuf {
        self.root.join("raft.new")
    }

    pub(crate) fn peers(&self) -> PathBuf {
        self.root.join(side_files::PEERS.name())
    }

    pub(crate) fn members(&self) -> PathBuf {
        self.root.join(side_files::MEMBERS.name())
    }

    pub(crate) fn drill(&self) -> PathBuf {
        self.root.join(side_files::DRILL.name())
    }

    pub(crate) fn addresses(&self) -> PathBuf {
        self.root.join(side_files::ADDRESSES.name())
    }

    pub(crate) fn overrides(&self) -> PathBuf {
        self.root.join(side_files::OVERRIDES.name())
    }

    pub(crate) fn gossip_generation(&self) -> PathBuf {
        self.root.join(side_files::GOSSIP_GENERATION.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[test]
    fn membership_directory_is_private_and_created_atomically() {
        let data = tempfile::tempdir().unwrap();
        let layout = Layout::new(data.path().join("below"));
        layout.cluster_in_the_making().make().unwrap();
        assert!(!layout.is_member());
        layout.commit_membership().unwrap();
        assert!(layout.is_member());
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(layout.cluster().root()), 0o700);
        assert_ne!(mode(layout.data()), 0o700, "the hypervisor's account must reach images and disks");
    }
}
