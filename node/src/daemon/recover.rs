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

use super::{
    history,
    join::{self, JoinError},
    layout::{ClusterDir, Layout},
    membership::write_first_table,
    random,
    survivors::{self, Survivor},
};
use crate::{config::Config, daemon::clock};
use std::{
    fs, io,
    path::{Path, PathBuf},
    time::SystemTime,
};
use waifud_common::files;
use waifud_consensus::{
    StartError,
    backup::{self, UnsealError},
    recover::{Files, StateCopy, TakeOverError},
};
use waifud_gossip::{
    Peer,
    identity::{Ca, CertificateError, DirError, Identity, IdentityDir, IdentityError, KeyError, NodeKey},
    join::JoiningNode,
    peers::BindError,
};
use waifud_model::{
    command::Command,
    name::{NodeName, PoolName},
    node::Node,
};
use waifud_storage::volumes::{Pools, VolumeError};

/// Why recovery failed. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// This machine has no cluster state to continue with.
    #[error("{0} belongs to no cluster")]
    NoMember(PathBuf),
    /// The daemon is running, or its files cannot be read.
    #[error("the copy of the cluster's state cannot be used; waifud must not run meanwhile: systemctl stop waifud")]
    State(#[from] StartError),
    /// The state could not start a new history.
    #[error("the cluster's state cannot be used")]
    TakeOver(#[from] TakeOverError),
    /// The other nodes cannot be queried.
    #[error("the other nodes could not be queried for their state")]
    Ask(#[from] BindError),
    /// Joining with the token failed.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The backup cannot be opened.
    #[error("{} cannot be restored", file.display())]
    Backup {
        /// Which.
        file: PathBuf,
        /// Why.
        source: UnsealError,
    },
    /// The backup is from another cluster than this machine's.
    #[error("this machine belongs to another cluster than the backup. To restore it here, first give up that membership: rm -r {}", .0.display())]
    OtherCluster(PathBuf),
    /// The backup does not contain a node with this machine's name.
    #[error(
        "the backup has no node {name}. Choose the node that this machine replaces, with --name: {}",
        nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    NoSuchNode {
        /// This machine's name.
        name: NodeName,
        /// The nodes in the backup.
        nodes: Vec<NodeName>,
    },
    /// The identity cannot be read or stored.
    #[error("this node's identity cannot be used")]
    Identity(#[from] DirError),
    /// No identity could be created.
    #[error("this node's identity could not be created")]
    Issue(#[from] IdentityError),
    /// No key could be generated.
    #[error("no key could be generated")]
    Key(#[from] KeyError),
    /// The backup's CA cannot be parsed.
    #[error("the cluster's CA could not be parsed")]
    Ca(#[from] CertificateError),
    /// A file or directory cannot be written.
    #[error("{path} cannot be written")]
    Io {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
}

fn io(path: &Path) -> impl FnOnce(io::Error) -> RecoverError {
    let path = path.to_owned();
    move |source| RecoverError::Io { path, source }
}

/// A member whose daemon is stopped, and cannot start while this value exists.
#[derive(Debug)]
pub struct Stopped {
    cluster: ClusterDir,
    files: Files,
    identity: Identity,
    /// Its copy of the state.
    pub copy: StateCopy,
}

impl Stopped {
    /// Examines this machine without changing anything.
    ///
    /// # Errors
    /// If it is no member, or its daemon is running.
    pub async fn member(config: &Config) -> Result<Self, RecoverError> {
        let layout = Layout::new(&config.node.data_dir);
        let none = || RecoverError::NoMember(layout.data().to_owned());
        if !layout.is_member() {
            return Err(none());
        }
        let cluster = layout.cluster();
        finish(&cluster).map_err(io(cluster.root()))?;
        let identity = IdentityDir::open(cluster.identity())?.load()?.ok_or_else(none)?;
        let files = Files::claim(&cluster.raft())?;
        let copy = files.inspect().await?;
        Ok(Self { cluster, files, identity, copy })
    }

    /// This node's name.
    #[must_use]
    pub fn name(&self) -> String {
        let own = self.copy.nodes.iter().find(|node| node.id == self.identity.node());
        own.map_or_else(|| self.identity.node().to_string(), |node| node.name.to_string())
    }

    /// How far the running nodes' copies of the state are.
    ///
    /// # Errors
    /// If no node can be queried at all.
    pub async fn survivors(&self, config: &Config) -> Result<Vec<Survivor>, RecoverError> {
        Ok(survivors::ask(config.node.listen, self.identity.clone(), &self.copy.nodes).await?)
    }

    /// Makes this node the only voter. Returns where its previous state is kept.
    ///
    /// # Errors
    /// If it fails; then nothing was changed.
    pub async fn take_over(self) -> Result<Option<PathBuf>, RecoverError> {
        let (raft, new) = (self.cluster.raft(), self.cluster.raft_in_the_making());
        remove(&new)?;
        copy_files(&raft, &new).map_err(io(&new))?;
        begin(&new, &self.identity, Vec::new()).await?;
        put_in_place(&self.cluster).map_err(io(&raft))
    }

    /// Lets this node start again with the state of the other nodes. Returns where its own is kept. `token`: a join token from them, needed
    /// if they have other keys than this node knows.
    ///
    /// # Errors
    /// If it fails; then nothing was changed.
    pub async fn rejoin(self, token: Option<(String, JoiningNode)>) -> Result<Option<PathBuf>, RecoverError> {
        let Self { cluster, files, copy, .. } = self;
        let peers = match token {
            Some((token, joining_node)) => join::members(&cluster, &token, joining_node).await?.peers,
            None => copy.nodes.iter().map(|node| (node.id, Peer::from(node))).collect(),
        };
        write_first_table(&cluster.peers(), &peers).map_err(io(&cluster.peers()))?;
        remove(&cluster.raft_in_the_making())?;
        let kept = set_aside(&cluster).map_err(io(&cluster.raft()))?;
        drop(files);
        Ok(kept)
    }
}

/// The result of [`restore`].
#[derive(Debug)]
pub struct Restored {
    /// The node that this machine is now.
    pub node: Node,
    /// Whether this machine was no member before, so that the other nodes know this node by another key.
    pub is_new: bool,
    /// Where its previous state is kept, if it had one.
    pub kept: Option<PathBuf>,
}

/// Creates a cluster of one node from a backup. This machine becomes the node that it was, or else replaces the one called `name`.
///
/// # Errors
/// If it fails; then nothing was changed.
pub async fn restore(config: &Config, file: &Path, password: &str, name: NodeName) -> Result<Restored, RecoverError> {
    let layout = Layout::new(&config.node.data_dir);
    let is_member = layout.is_member();
    let cluster = if is_member { layout.cluster() } else { layout.cluster_in_the_making() };
    if !is_member {
        remove(cluster.root())?;
        cluster.make().map_err(io(cluster.root()))?;
    }
    // Claimed even though the state is replaced: a running daemon has it open.
    let claimed = if cluster.raft().is_dir() { Some(Files::claim(&cluster.raft())?) } else { None };
    let new = cluster.raft_in_the_making();
    remove(&new)?;
    let unsealed = backup::unseal(file, password, &new);
    unsealed.map_err(|source| RecoverError::Backup { file: file.to_owned(), source })?;
    let copy = Files::claim(&new)?.inspect().await?;
    let no_backup = || RecoverError::Backup { file: file.to_owned(), source: UnsealError::NoBackup };
    let state = copy.cluster.ok_or_else(no_backup)?;

    let dir = IdentityDir::open(cluster.identity())?;
    let own = dir.load()?;
    if own.as_ref().is_some_and(|own| own.subject().cluster != state.id) {
        return Err(RecoverError::OtherCluster(cluster.root().to_owned()));
    }
    let place = copy.nodes.iter().find(|node| own.as_ref().map_or(node.name == name, |own| own.node() == node.id));
    let Some(node) = place.cloned() else {
        return Err(RecoverError::NoSuchNode { name, nodes: copy.nodes.into_iter().map(|node| node.name).collect() });
    };
    let identity = match own {
        Some(own) => own,
        None => {
            let ca = Ca::from_der(&state.ca_cert, &state.ca_key)?;
            let made = Identity::issue(&ca, node.id, NodeKey::generate()?, SystemTime::now())?;
            dir.save(&made)?;
            made
        }
    };
    let fingerprint = identity.fingerprint();
    let rotate = Command::RotateNodeKey { node: node.id, fingerprint };
    begin(&new, &identity, if node.fingerprint == fingerprint { Vec::new() } else { vec![rotate] }).await?;
    let kept = put_in_place(&cluster).map_err(io(&cluster.raft()))?;
    if !is_member {
        layout.commit_membership().map_err(io(layout.cluster().root()))?;
    }
    drop(claimed);
    Ok(Restored { node, is_new: !is_member, kept })
}

/// Lets a machine that replaces `node` use its empty default pool, which would count as not mounted. Returns whether it was empty.
///
/// # Errors
/// If the pool cannot be used.
pub async fn replace_default_pool(config: &Config, node: &Node) -> Result<bool, VolumeError> {
    let Some(record) = node.pools.get(&PoolName::default()) else { return Ok(false) };
    Pools::open(&Layout::new(&config.node.data_dir).volumes(), None)?.replace_lost(&record.id).await
}

/// Starts a new history in the copy that is being prepared.
async fn begin(new: &Path, me: &Identity, first: Vec<Command>) -> Result<(), RecoverError> {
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
pub(super) fn finish(cluster: &ClusterDir) -> io::Result<()> {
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
