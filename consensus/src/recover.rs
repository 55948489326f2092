//! Recovery after a majority of the voters, or the whole cluster, is permanently lost: one node starts a new history
//! as the only voter.
//!
//! It works on the files of a stopped node or of a [backup](crate::backup), and keeps the state, but with a higher
//! term and a membership of one. Changes that only the lost nodes had are gone. Other nodes may still have them in
//! their copies, so they must not simply follow. The term distinguishes such histories, because every Raft message
//! contains it:
//!
//! ```text
//!   63        40 39            20 19          0
//!   └─ takeovers ┴─ random ──────┴─ elections ─┘
//! ```
//!
//! A node exchanges Raft messages only with nodes that have the same takeovers in their term, or if its own log is
//! empty, because then it has nothing to lose. Such a node gets a snapshot first, because a new history begins with
//! one. From the old log it would learn of voters that are gone, perhaps including itself. A node that gave up its
//! copy [names the history](follow) that it waits for; otherwise the first leader that calls would win.
//!
//! A takeover also migrates a state of waifud 0.1 to 0.3, because only this node's result counts.

use crate::{
    config::Storage,
    database::{DatabaseError, DirLock, Halted},
    handle::{ReadError, StartError},
    log::LogStore,
    raft::{
        applied::{self, Applied, AppliedState},
        state_file,
        types::{Entry, LeaderId, LogId, Logged, Membership, Outcome, Vote},
    },
    snapshot::Snapshots,
    state::{self, EventQuery, View},
};
use openraft::{
    EntryPayload, LogIdOptionExt as _, RaftLogReader as _, storage::RaftLogStorage as _, vote::RaftLeaderId as _,
};
use rusqlite::Connection;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};
use waifud_model::{
    command::{Actor, Command, Envelope, Origin, RequestKey},
    digest::Blake3,
    event::Event,
    firewall::Rule,
    forward::Forward,
    ids::{NodeId, VmId},
    mesh::NetPeer,
    name::VmName,
    node::Node,
    reject::Reject,
    sso::Sso,
    state::ClusterInfo,
    time::Timestamp,
    token::{ApiToken, JoinToken},
};

/// The bits below this one count elections.
const RANDOM_AT: u32 = 20;
const COUNT_AT: u32 = 40;

/// The file that names the history which an empty copy waits for.
const FOLLOW: &str = "follow";

/// The number of entries to apply at once.
const PIECE: u64 = 512;

/// The part of a term that identifies its takeovers. Zero means none.
pub const fn epoch(term: u64) -> u64 {
    term >> RANDOM_AT
}

/// The number of takeovers in a history, which is the [`epoch`] of its terms.
pub const fn takeovers(history: u64) -> u64 {
    history >> (COUNT_AT - RANDOM_AT)
}

/// Makes the empty copy in `dir` accept this history only.
pub fn follow(dir: &Path, history: u64) -> io::Result<()> {
    fs::write(dir.join(FOLLOW), history.to_string())
}

/// The history that [`follow`] has named.
pub(crate) fn followed(dir: &Path) -> io::Result<Option<u64>> {
    match fs::read_to_string(dir.join(FOLLOW)) {
        Ok(text) => text.trim().parse().map(Some).map_err(io::Error::other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[derive(Debug, Clone)]
pub struct StateCopy {
    pub applied: Applied,
    /// The index of its last entry.
    pub last: u64,
    /// The term of that entry.
    pub term: u64,
    /// The feature level of its files, if a takeover must migrate them. The other fields show the result.
    pub migrated_from: Option<u32>,
    /// Its history: the [`epoch`] of its term.
    pub history: u64,
    pub last_event: Option<Event>,
    pub vms: BTreeMap<VmId, VmName>,
    pub tokens: Vec<ApiToken>,
    pub join_tokens: Vec<JoinToken>,
    pub laptops: Vec<NetPeer>,
    pub forwards: Vec<Forward>,
    pub net_rules: Vec<Rule>,
    pub sso: Sso,
    pub voters: BTreeSet<NodeId>,
    pub nodes: Vec<Node>,
    /// The cluster that the copy belongs to; none before the cluster exists.
    pub cluster: Option<ClusterInfo>,
}

/// Why no new history was started. The files may be partly changed and must then be discarded.
#[derive(Debug, thiserror::Error)]
pub enum TakeOverError {
    #[error(transparent)]
    Files(#[from] StartError),
    #[error("the state refused the first change: {0}")]
    Refused(Reject),
}

impl From<DatabaseError> for TakeOverError {
    fn from(error: DatabaseError) -> Self {
        Self::Files(error.into())
    }
}

/// The files of a stopped node. The node cannot start while this is held.
#[derive(Debug)]
pub struct Files {
    dir: PathBuf,
    _lock: DirLock,
}

impl Files {
    /// Locks the files in `dir`. Fails if the node is running.
    pub fn claim(dir: &Path) -> Result<Self, StartError> {
        Ok(Self { dir: dir.to_owned(), _lock: DirLock::take(dir).map_err(StartError::Locked)? })
    }

    /// Whether the state is of waifud 0.1 to 0.3, so that the node cannot start before a takeover.
    pub fn is_older(&self) -> Result<bool, StartError> {
        let db = state_file::open(&self.dir.join("state.db"))?;
        Ok(state::older_level(&db).map_err(storage)?.is_some())
    }

    /// Leaves an older state as it is.
    pub async fn inspect(&self) -> Result<StateCopy, StartError> {
        let mut log = LogStore::open(&self.dir, Storage::Threads, Halted::default())?;
        let logged = log.get_log_state().await;
        log.close().await;
        let mut db = state_file::open(&self.dir.join("state.db"))?;
        state_file::check(&db)?;
        let never_committed = db.transaction().map_err(storage)?;
        let migrated_from = state::migrate(&never_committed).map_err(storage)?;
        read_copy(&never_committed, logged.map_err(storage)?.last_log_id, migrated_from).map_err(storage)
    }

    /// Starts a new history with everything in the log, and `me` as the only voter. The commands in `first` come
    /// before all others. Returns the index at which the new history begins.
    ///
    /// If this fails, the files are unusable. So call it only on a copy that can be discarded.
    pub async fn take_over(
        &self,
        me: NodeId,
        random: u32,
        at: Timestamp,
        first: Vec<(Actor, Command)>,
    ) -> Result<u64, TakeOverError> {
        self.migrate()?;
        let open = OpenFiles::new(&self.dir)?;
        let begun = open.take_over(&self.dir, me, random, at, first).await;
        open.close().await;
        begun
    }

    fn migrate(&self) -> Result<(), StartError> {
        let mut db = state_file::open(&self.dir.join("state.db"))?;
        let tx = db.transaction().map_err(storage)?;
        state::migrate(&tx).map_err(storage)?;
        tx.commit().map_err(storage)
    }
}

/// `logged` is the last entry of the log.
fn read_copy(db: &Connection, logged: Option<LogId>, migrated_from: Option<u32>) -> Result<StateCopy, ReadError> {
    let progress = applied::progress(db)?;
    let last = logged.max(progress.last);
    let term = last.map_or(0, |id| id.committed_leader_id().term);
    let view = View::new(db);
    Ok(StateCopy {
        applied: applied::applied(db, &progress)?,
        last: last.map_or(0, |id| id.index()),
        term,
        migrated_from,
        history: epoch(term),
        last_event: view.events(&EventQuery::last(1))?.pop(),
        vms: view.vms()?.into_iter().map(|vm| (vm.id, vm.name)).collect(),
        tokens: view.api_tokens()?,
        join_tokens: view.join_tokens()?,
        laptops: view.net_peers()?,
        forwards: view.forwards()?,
        net_rules: view.net_rules()?,
        sso: view.sso()?,
        voters: progress.membership.membership().voter_ids().collect(),
        nodes: view.nodes()?,
        cluster: view.cluster()?,
    })
}

struct OpenFiles {
    log: LogStore,
    state: AppliedState,
}

impl OpenFiles {
    fn new(dir: &Path) -> Result<Self, StartError> {
        let halted = Halted::default();
        let log = LogStore::open(dir, Storage::Threads, halted.clone())?;
        let state = AppliedState::open(dir, Storage::Threads, halted)?;
        Ok(Self { log, state })
    }

    async fn close(self) {
        self.log.close().await;
        self.state.close().await;
    }

    async fn take_over(
        &self,
        dir: &Path,
        me: NodeId,
        random: u32,
        at: Timestamp,
        first: Vec<(Actor, Command)>,
    ) -> Result<u64, TakeOverError> {
        self.apply_all().await?;
        let last = self.state.progress().last;
        let voted = self.log.clone().read_vote().await.map_err(storage)?.map_or(0, |vote| vote.leader_id.term);
        let before = voted.max(last.map_or(0, |id| id.committed_leader_id().term));
        let leader = LeaderId::new(next_term(before, random), me);
        let begin = last.next_index();
        let id = |index| LogId::new(leader, index);
        let members = Membership::new_with_defaults(vec![BTreeSet::from([me])], [me]);
        let mut entries = vec![Entry { log_id: id(begin), payload: EntryPayload::Membership(members) }];
        for (index, (actor, command)) in (begin + 1..).zip(first) {
            let request =
                RequestKey { key: format!("takeover {index}"), body: Blake3([0; 32]), origin: Origin::Internal };
            let logged = Logged::encode(&Envelope { request, actor, at, command }).map_err(storage)?;
            entries.push(Entry { log_id: id(index), payload: EntryPayload::Normal(logged) });
        }
        let end = id(begin + entries.len() as u64 - 1);
        for outcome in self.state.apply(entries).await.map_err(storage)? {
            // A token may have ended with an earlier one.
            if let Outcome::Rejected(reject) = outcome
                && !matches!(reject, Reject::NoSuchToken(_))
            {
                return Err(TakeOverError::Refused(reject));
            }
        }
        let mut log = self.log.clone();
        log.save_vote(&Vote { leader_id: leader, committed: false }).await.map_err(storage)?;
        log.purge(end).await.map_err(storage)?;
        let (snapshots, path) =
            (Snapshots::open(dir.join("snapshots"), Storage::Threads)?, self.state.path().to_owned());
        let built = self.state.read(move |db| -> Result<_, DatabaseError> { snapshots.build(db, &path) });
        built.await.map_err(storage)?;
        Ok(begin)
    }

    /// With a single voter, everything in its log counts as committed.
    async fn apply_all(&self) -> Result<(), StartError> {
        let mut log = self.log.clone();
        let end = log.get_log_state().await.map_err(storage)?.last_log_id.next_index();
        loop {
            let next = self.state.progress().last.next_index();
            if next >= end {
                return Ok(());
            }
            let entries = log.try_get_log_entries(next..end.min(next + PIECE)).await.map_err(storage)?;
            if entries.is_empty() {
                return Err(storage(io::Error::other("entries that are not applied yet are missing from the log")));
            }
            self.state.apply(entries).await.map_err(storage)?;
        }
    }
}

fn storage(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> StartError {
    StartError::Storage(error.into())
}

fn next_term(before: u64, random: u32) -> u64 {
    let random = u64::from(random) & ((1 << (COUNT_AT - RANDOM_AT)) - 1);
    (((before >> COUNT_AT) + 1) << COUNT_AT) | (random << RANDOM_AT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn epoch_changes_with_takeovers_but_not_elections() {
        let (one, other) = (next_term(17, 5), next_term(17, 6));
        assert!(one > 17 && epoch(17) == 0 && epoch(one) == epoch(one + 1000));
        assert_ne!(epoch(one), epoch(other));
        assert!(next_term(other, 0) > other, "the newer one is the higher one");
        assert!(one < 1 << 53, "JavaScript can count to it");
    }
}
