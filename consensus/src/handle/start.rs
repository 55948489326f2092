//! Starts a node from its data directory.

use super::{
    Handle, Inner, StartError,
    leader_activity::LastLeader,
    metrics::Requests,
    older_entries,
    pending::Pending,
    status::{self, Contact},
};
use crate::{
    config::{Config, SnapshotRule, Timing},
    database::{DirLock, Halted},
    liveness::Liveness,
    log::LogStore,
    raft::{
        Raft,
        applied::AppliedState,
        check_quorum::{self, MajorityContact},
        disk_stall,
        machine::StateMachine,
        network::Network,
        pulse::Pulse,
        recovery, retry,
    },
    recover,
    snapshot::Snapshots,
    transport::Transport,
    voters::{self, Voters},
};
use futures::future::BoxFuture;
use openraft::{LogIdOptionExt, SnapshotPolicy, storage::RaftLogStorage};
use parking_lot::Mutex;
use std::{fs, io, os::unix::fs::PermissionsExt as _, path::Path, sync::Arc, time::Duration};
use tokio::sync::watch;

/// A learner that is at most this many entries behind counts as caught up. openraft's default is 5000.
const LAG: u64 = 100;

/// The most entries to send to a follower at once; the log limits their size in bytes.
const ENTRIES: u64 = 512;

impl Handle {
    /// Opens the databases and starts Raft. A node without a cluster waits until a leader contacts it, or for
    /// [`bootstrap`](Self::bootstrap). Fails if the directory is in use.
    pub fn start(
        config: Config,
        transport: Arc<dyn Transport>,
        liveness: watch::Receiver<Liveness>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::open(config, transport, liveness))
    }

    async fn open(
        config: Config,
        transport: Arc<dyn Transport>,
        liveness: watch::Receiver<Liveness>,
    ) -> Result<Self, StartError> {
        private_dir(&config.dir).map_err(StartError::Dir)?;
        let lock = DirLock::take(&config.dir).map_err(StartError::Locked)?;
        let followed = recover::followed(&config.dir).map_err(|error| StartError::Storage(error.into()))?;
        let halted = Halted::default();
        let mut log = LogStore::open(&config.dir, config.storage, halted.clone())?;
        let state = AppliedState::open(&config.dir, config.storage, halted.clone())?;
        let snapshots = Snapshots::open(config.dir.join("snapshots"), config.storage)?;
        check_no_gap(&mut log, &state, &snapshots).await?;
        older_entries::purge(&mut log, &state, &snapshots).await.map_err(|error| StartError::Storage(error.into()))?;
        let next = state.progress().last.next_index();
        recovery::spare_unknown(&mut log, next).await.map_err(|error| StartError::Storage(error.into()))?;

        let raft_config = raft_config(config.timing, config.snapshot)?;
        let pulse = Pulse::new();
        let network = Network { transport: transport.clone(), liveness: liveness.clone(), pulse: pulse.clone() };
        let machine = StateMachine::new(state.clone(), snapshots.clone());
        let raft = Raft::new(config.node, raft_config, network, log.clone(), machine)
            .await
            .map_err(|error| StartError::Raft(error.to_string()))?;

        let contact = Contact::default();
        let (status, follow) = status::follow(config.node, &raft, &halted, &contact);
        let voters = Voters::new(config.node, config.voters, raft.clone(), state.clone(), liveness.clone());
        let reached = MajorityContact::default();
        let lease = config.timing.election_max;
        let check_quorum =
            check_quorum::watch(config.node, lease, raft.clone(), transport.clone(), reached.clone(), pulse.clone());
        let reset_pauses = retry::reset_pauses(raft.clone(), liveness.clone());
        let disk_stall = disk_stall::watch(config.node, log.clone(), raft.clone(), liveness.clone());
        let commits = recovery::note_commits(log.clone(), state.watch());
        // Not in `tasks`: it ends by itself when Raft does, and reports that.
        tokio::spawn(follow);
        let tasks = [
            tokio::spawn(voters::run(voters.clone())),
            tokio::spawn(pulse.clone().run(config.node, config.timing, raft.clone(), contact.clone())),
            tokio::spawn(check_quorum),
            tokio::spawn(reset_pauses),
            tokio::spawn(disk_stall),
            tokio::spawn(commits),
            tokio::spawn(state.clone().announce()),
        ]
        .map(|task| task.abort_handle())
        .into();
        let inner = Inner {
            config,
            raft,
            log,
            state,
            snapshots,
            transport,
            liveness,
            status,
            contact,
            voters,
            halted,
            followed,
            outvoted: watch::Sender::new(false),
            requests: Requests::default(),
            pending: Pending::default(),
            last_leader: LastLeader::default(),
            reached,
            pulse,
            tasks,
            lock: Mutex::new(Some(lock)),
            backing_up: tokio::sync::Mutex::default(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }
}

/// The state, the log and the snapshots contain the cluster's CA key and users' secrets. So no other user may enter
/// the directory, regardless of the umask and of who created it.
fn private_dir(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    fs::set_permissions(dir, fs::Permissions::from_mode(0o700))
}

/// Entries that were purged from the log must be in the state, or in a snapshot that openraft then installs by
/// itself.
async fn check_no_gap(log: &mut LogStore, state: &AppliedState, snapshots: &Snapshots) -> Result<(), StartError> {
    let log = log.get_log_state().await.map_err(|error| StartError::Storage(error.into()))?;
    let snapshot = snapshots.current().and_then(|snapshot| snapshot.meta().last_log_id);
    let (reached, purged) = (state.progress().last.max(snapshot), log.last_purged_log_id);
    if reached.next_index() < purged.next_index() {
        let (applied, purged) = (reached.map_or(0, |id| id.index()), purged.map_or(0, |id| id.index()));
        return Err(StartError::Hole { applied, purged });
    }
    Ok(())
}

fn raft_config(timing: Timing, snapshot: SnapshotRule) -> Result<Arc<openraft::Config>, StartError> {
    let config = openraft::Config {
        cluster_name: "waifud".into(),
        // When a heartbeat without an answer is sent again. openraft needs this to be shorter than `election_min`.
        heartbeat_interval: millis((timing.heartbeat * 4).min(timing.election_max) / 5),
        election_timeout_min: millis(timing.election_min),
        election_timeout_max: millis(timing.election_max),
        install_snapshot_timeout: millis(timing.snapshot_transfer),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(snapshot.every.max(1)),
        max_in_snapshot_log_to_keep: snapshot.keep,
        // Purging is a separate transaction, so it happens in batches, and the log may keep slightly more than
        // required.
        purge_batch_size: (snapshot.keep / 8).max(1),
        max_payload_entries: ENTRIES,
        replication_lag_threshold: LAG,
        enable_pre_vote: Some(true),
        // A power cut may erase the end of `state.db`. A leader that resumed its leadership without an election would
        // serve reads from such a state.
        enable_leader_restore: Some(false),
        // A follower may return with a shorter log: from a copy, or after `waifud rejoin`. It then gets the entries again.
        allow_log_reversion: Some(true),
        ..openraft::Config::default()
    };
    config.validate().map(Arc::new).map_err(|error| StartError::Config(error.to_string()))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_directory_is_private() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("raft");
        let mode = || fs::metadata(&dir).unwrap().permissions().mode() & 0o777;
        private_dir(&dir).unwrap();
        assert_eq!(mode(), 0o700);
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
        private_dir(&dir).unwrap();
        assert_eq!(mode(), 0o700, "one from before is closed too");
    }
}
