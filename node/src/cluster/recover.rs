//! `waifud recover`, `rejoin` and `restore`: recovery after the permanent loss of a majority of the voters, or of the whole cluster.
//!
//! One node continues as the only voter, with its own copy of the state or with that of a backup. The other nodes may have changes that it
//! lacks, so each must give up its copy before it takes part again. The replaced copy is kept, guests and disks are not touched, and a new
//! copy is moved into place only when it is complete:
//!
//! ```text
//!   raft ──copied──> raft.new ──changed there──┐        raft ──> raft.before-1
//!                    a backup ──────────────────┴─────> raft.new ──> raft
//! ```

mod restore;

pub use restore::{Restore, replace_default_pool};

use super::{
    history,
    join::{self, JoinError},
    membership::{read_first_table, write_first_table},
    survivors::{self, Survey},
};
use crate::{
    config::Config,
    host::{
        clock,
        layout::{ClusterDir, Layout},
        random,
    },
};
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use waifud_common::{causes::chain, files};
use waifud_consensus::{
    LockError, StartError,
    backup::UnsealError,
    recover::{self, Files, StateCopy, TakeOverError},
};
use waifud_gossip::{
    Peer, PeerTable,
    identity::{CertificateError, DirError, Identity, IdentityDir, IdentityError, KeyError},
    join::JoiningNode,
    peers::BindError,
};
use waifud_model::{
    command::{Actor, Command},
    name::NodeName,
    side_files,
};

/// Why recovery failed. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error("{0} belongs to no cluster")]
    NoMember(PathBuf),
    #[error("waifud must not run meanwhile: systemctl stop waifud")]
    Running,
    #[error("the copy of the cluster's state cannot be used")]
    State(#[from] StartError),
    #[error("the cluster's state cannot be used")]
    TakeOver(#[from] TakeOverError),
    #[error("the other nodes could not be queried for their state")]
    Ask(#[from] BindError),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error("{} cannot be restored", file.display())]
    Backup { file: PathBuf, source: UnsealError },
    #[error("this machine belongs to another cluster than the backup. To restore it here, first give up that membership: rm -r {}", .0.display())]
    OtherCluster(PathBuf),
    #[error(
        "the backup has no node {name}. Choose the node that this machine replaces, with --name: {}",
        nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    NoSuchNode { name: NodeName, nodes: Vec<NodeName> },
    #[error("this node's identity cannot be used")]
    Identity(#[from] DirError),
    #[error("this node's identity could not be created")]
    Issue(#[from] IdentityError),
    #[error("no key could be generated")]
    Key(#[from] KeyError),
    #[error("the cluster's CA could not be parsed")]
    Ca(#[from] CertificateError),
    #[error("{path} cannot be used")]
    Io { path: PathBuf, source: io::Error },
}

fn io(path: &Path) -> impl FnOnce(io::Error) -> RecoverError {
    let path = path.to_owned();
    move |source| RecoverError::Io { path, source }
}

pub(crate) fn is_running(cluster: &ClusterDir) -> bool {
    matches!(Files::claim(&cluster.raft()), Err(StartError::Locked(LockError::Taken)))
}

/// The replica of a machine whose daemon is stopped.
#[derive(Debug)]
pub struct Replica {
    /// Keeps the daemon from starting.
    _files: Option<Files>,
    /// Its content, or why it cannot be used.
    pub copy: Result<StateCopy, String>,
    /// It is intact, but a newer version has written it.
    pub is_newer: bool,
}

impl Replica {
    async fn claim(cluster: &ClusterDir) -> Result<Self, RecoverError> {
        let missing = || "it is missing".to_owned();
        if !cluster.raft().exists() {
            return Ok(Self { _files: None, copy: Err(missing()), is_newer: false });
        }
        let files = match Files::claim(&cluster.raft()) {
            Err(StartError::Locked(LockError::Taken)) => return Err(RecoverError::Running),
            claimed => claimed?,
        };
        let copy = files.inspect().await;
        let is_newer = matches!(copy, Err(StartError::Newer(_)));
        let copy = copy.map_err(|error| chain(&error));
        Ok(Self {
            _files: Some(files),
            is_newer,
            copy: copy.and_then(|copy| if copy.nodes.is_empty() { Err(missing()) } else { Ok(copy) }),
        })
    }

    pub fn history(&self) -> Option<u64> {
        self.copy.as_ref().ok().map(|copy| copy.history)
    }
}

/// A member whose daemon is stopped, and cannot start while this value exists.
#[derive(Debug)]
pub struct Stopped {
    cluster: ClusterDir,
    identity: Identity,
    members: PeerTable,
    /// Its copy of the state.
    pub replica: Replica,
}

impl Stopped {
    /// Examines this machine without changing anything. Fails if it is no member, or its daemon is running.
    pub async fn member(config: &Config) -> Result<Self, RecoverError> {
        let layout = Layout::new(&config.node.data_dir);
        let none = || RecoverError::NoMember(layout.data().to_owned());
        if !layout.is_member() {
            return Err(none());
        }
        let cluster = layout.cluster();
        finish(&cluster).map_err(io(cluster.root()))?;
        let identity = IdentityDir::open(cluster.identity())?.load()?.ok_or_else(none)?;
        let replica = Replica::claim(&cluster).await?;
        let members = match &replica.copy {
            Ok(copy) => table(copy),
            Err(_) if cluster.peers().exists() => read_first_table(&cluster.peers()).map_err(io(&cluster.peers()))?,
            Err(_) => {
                let path = cluster.members();
                side_files::MEMBERS.read_json(&path).map_err(io(&path))?.unwrap_or_default()
            }
        };
        Ok(Self { cluster, identity, members, replica })
    }

    pub fn name(&self) -> String {
        let me = self.identity.node();
        self.members.get(&me).map_or_else(|| me.to_string(), |own| own.name.to_string())
    }

    pub fn is_witness(&self) -> bool {
        let mut nodes = self.replica.copy.iter().flat_map(|copy| &copy.nodes);
        nodes.any(|node| node.id == self.identity.node() && node.is_witness())
    }

    /// Whether this node is a member, and the only one.
    pub(super) fn is_alone(&self) -> bool {
        self.members.len() == 1 && self.members.contains_key(&self.identity.node())
    }

    pub fn directory(&self) -> &Path {
        self.cluster.root()
    }

    /// Gets the members with a join token of theirs. That is needed if they have other keys or addresses than this node knows.
    pub async fn introduce(&mut self, token: &str, joining_node: JoiningNode) -> Result<(), RecoverError> {
        let joined = join::members(&self.cluster, token, joining_node).await?;
        self.identity = joined.identity;
        self.members = joined.peers;
        Ok(())
    }

    /// Asks the other nodes about their copies, for some seconds again until the answers are `enough`. Fails only if no
    /// node can be queried.
    pub async fn survey(&self, config: &Config, enough: impl Fn(&Survey) -> bool) -> Result<Survey, RecoverError> {
        survivors::ask(
            config.node.listen,
            &self.cluster,
            self.identity.clone(),
            &self.members,
            self.replica.copy.as_ref().ok(),
            enough,
        )
        .await
    }

    /// Makes this node the only voter. Returns where its previous state is kept. A failure changes nothing.
    pub async fn take_over(self) -> Result<Option<PathBuf>, RecoverError> {
        let (raft, new) = (self.cluster.raft(), self.cluster.raft_in_the_making());
        remove(&new)?;
        copy_files(&raft, &new).map_err(io(&new))?;
        begin(&new, &self.identity, Vec::new()).await?;
        put_in_place(&self.cluster).map_err(io(&raft))
    }

    /// Lets this node start again with the state of the nodes that have this history. Returns where its own is kept. A
    /// failure changes nothing.
    pub fn rejoin(self, history: u64) -> Result<Option<PathBuf>, RecoverError> {
        follow(&self.cluster, &self.members, history)
    }
}

/// Replaces the replica with an empty one that accepts only `history` from `members`. Returns where the old one is kept.
pub(crate) fn follow(cluster: &ClusterDir, members: &PeerTable, history: u64) -> Result<Option<PathBuf>, RecoverError> {
    write_first_table(&cluster.peers(), members).map_err(io(&cluster.peers()))?;
    let new = cluster.raft_in_the_making();
    remove(&new)?;
    files::private_dir(&new).and_then(|()| recover::follow(&new, history)).map_err(io(&new))?;
    put_in_place(cluster).map_err(io(&cluster.raft()))
}

fn table(copy: &StateCopy) -> PeerTable {
    copy.nodes.iter().map(|node| (node.id, Peer::from(node))).collect()
}

/// Starts a new history in the copy that is being prepared.
async fn begin(new: &Path, me: &Identity, first: Vec<(Actor, Command)>) -> Result<(), RecoverError> {
    let random = u32::from_be_bytes(random::bytes());
    let began = Files::claim(new)?.take_over(me.node(), random, clock::now(), first).await?;
    history::note_began(new, began).map_err(io(new))
}

/// Replaces the present copy with the prepared one, and keeps the old one.
fn put_in_place(cluster: &ClusterDir) -> io::Result<Option<PathBuf>> {
    sync_all(&cluster.raft_in_the_making())?;
    let kept = set_aside(cluster)?;
    finish(cluster)?;
    Ok(kept)
}

/// Completes the replacement if a crash interrupted it between its two steps.
pub(crate) fn finish(cluster: &ClusterDir) -> io::Result<()> {
    let (raft, new) = (cluster.raft(), cluster.raft_in_the_making());
    if !raft.exists() && new.exists() {
        files::rename(&new, &raft)?;
    }
    Ok(())
}

/// Renames the present copy, if there is one, to the first free name for kept copies.
fn set_aside(cluster: &ClusterDir) -> io::Result<Option<PathBuf>> {
    let raft = cluster.raft();
    if !raft.exists() {
        return Ok(None);
    }
    let free = (1..u32::MAX).map(|n| raft.with_extension(format!("before-{n}"))).find(|path| !path.exists());
    let kept = free.ok_or(io::ErrorKind::AlreadyExists)?;
    files::rename(&raft, &kept)?;
    Ok(Some(kept))
}

fn remove(dir: &Path) -> Result<(), RecoverError> {
    files::if_exists(fs::remove_dir_all(dir)).map(drop).map_err(io(dir))
}

/// Copies the databases only; snapshots are made from them.
fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

/// Syncs everything below a directory, so that it survives a power failure.
fn sync_all(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() { sync_all(&entry.path())? } else { files::sync(&entry.path())? }
    }
    files::sync(dir)
}
