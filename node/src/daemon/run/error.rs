//! Why the daemon could not start, or had to stop.

use crate::{
    cluster::{migrate::MigrateError, recover::RecoverError},
    daemon::{guest_services::GuestServicesError, workload::WorkloadError},
    facts::FactsError,
    listeners::{https::HttpsError, listen::ListenError},
};
use std::{io, path::PathBuf};
use waifud_consensus::StartError;
use waifud_gossip::{identity::DirError, membership::GossipError, peers::BindError};
use waifud_storage::images::ImageError;

/// How to get a lost replica back.
const MEND: &str = "to get it from the other nodes: systemctl stop waifud; waifud rejoin; systemctl start waifud. \
                    Without other nodes, use a backup: waifud restore FILE";

/// Why the daemon could not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// This machine belongs to no cluster.
    #[error(
        "{0} belongs to no cluster. Is its file system mounted? If nothing is missing, make a cluster with `waifud init`, or join \
         one with `waifud join`"
    )]
    NoMember(PathBuf),
    /// This machine's replica does not list it as a member any more.
    #[error(
        "this node was removed from its cluster; its VMs' disks are still here. To use the machine again, remove {0} and join"
    )]
    Removed(PathBuf),
    /// This machine has a cluster's directory, but no key in it.
    #[error(
        "this node's key is missing in {0}. Put it back from a copy; or remove this node on another one, move that \
         directory away, and join"
    )]
    NoIdentity(PathBuf),
    /// This machine is a member, but has no replica and does not wait for one.
    #[error("this node's copy of the cluster's state is missing in {0}: {MEND}")]
    NoState(PathBuf),
    #[error("this node is a host, and this waifud is only for witnesses: apt install waifud")]
    NoWitness,
    #[error("waifud is already running on this machine: waifud status")]
    Running,
    /// This node gave up a replica that contradicted the majority's.
    #[error(
        "this node's copy of the cluster's state contradicted that of the majority, and was set aside: waifud must \
         restart to get theirs, which systemd does automatically"
    )]
    Outvoted,
    #[error("this node's copy of the cluster's state contradicts that of the majority, and could not be set aside")]
    SetAside(#[from] RecoverError),
    /// The task that follows the node table ended unexpectedly: a bug in waifud.
    #[error("waifud no longer follows the node table, which is a bug in waifud; restart it")]
    FollowerDied,
    #[error("this node's disk failed a write and works again: waifud must restart, which systemd does automatically")]
    DiskRecovered,
    #[error("this node's identity cannot be used")]
    Identity(#[from] DirError),
    #[error("{path} cannot be read")]
    Read { path: PathBuf, source: io::Error },
    /// This machine cannot be examined, or does not support what the configuration requires.
    #[error("this machine cannot be a node with its present configuration")]
    Facts(#[from] FactsError),
    #[error("cannot listen for peers; another program may use the port: change [node] listen")]
    Bind(#[from] BindError),
    #[error("a thread could not start")]
    Thread(#[source] io::Error),
    #[error("gossip could not start")]
    Gossip(#[from] GossipError),
    #[error("the replicated state cannot be opened. If its files are damaged: {MEND}. The cause")]
    Consensus(#[source] StartError),
    /// The state is intact, so the remedy for damage would do harm.
    #[error(transparent)]
    Downgraded(StartError),
    #[error(transparent)]
    Older(#[from] MigrateError),
    #[error("the replicated state cannot be read. If its files are damaged: {MEND}. The cause")]
    State(#[from] waifud_consensus::ReadError),
    #[error("the image store cannot be opened")]
    Images(#[from] ImageError),
    #[error("clients cannot be served")]
    Listen(#[from] ListenError),
    #[error("HTTPS cannot be served")]
    Https(#[from] HttpsError),
    #[error("guests cannot run")]
    Workload(#[from] WorkloadError),
    #[error("the services for guests could not start")]
    GuestServices(#[from] GuestServicesError),
}

impl From<StartError> for RunError {
    fn from(error: StartError) -> Self {
        if matches!(error, StartError::Newer(_)) { Self::Downgraded(error) } else { Self::Consensus(error) }
    }
}

impl RunError {
    /// True if a restart would not help, because a person has to act first.
    #[must_use]
    pub const fn is_lasting(&self) -> bool {
        matches!(
            self,
            Self::NoMember(_)
                | Self::Removed(_)
                | Self::NoIdentity(_)
                | Self::NoState(_)
                | Self::NoWitness
                | Self::Older(MigrateError::SeveralNodes(_) | MigrateError::Unreadable(_))
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_common::causes::chain;
    use waifud_consensus::{recover::Files, state};

    #[tokio::test]
    async fn state_of_a_newer_version_is_not_called_damaged() {
        let dir = tempfile::tempdir().unwrap();
        state::open(&dir.path().join("state.db")).unwrap().pragma_update(None, "user_version", 99).unwrap();
        let error = Files::claim(dir.path()).unwrap().inspect().await.unwrap_err();
        assert_eq!(
            chain(&RunError::from(error)),
            "the cluster's state is at feature level 99, which this version does not know: install the newer waifud"
        );
    }
}
