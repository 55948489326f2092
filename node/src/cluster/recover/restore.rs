//! `waifud restore`: creates a cluster of one node from a backup.
//!
//! The backup is opened first, so that a person can see what it contains. Nothing of this machine's membership changes before
//! [`Restore::carry_out`].

use super::{RecoverError, Replica, begin, finish, io, put_in_place, remove, sync_all, table};
use crate::{
    cluster::{
        own_record::parked,
        survivors::{self, Access, Survey},
    },
    config::Config,
    host::layout::{ClusterDir, Layout},
};
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::SystemTime,
};
use tempfile::TempDir;
use waifud_common::files;
use waifud_consensus::{
    backup::{self, UnsealError},
    recover::{Files, StateCopy, takeovers},
};
use waifud_gossip::identity::{Ca, Identity, IdentityDir, NodeKey};
use waifud_model::{
    command::{Actor, Command},
    mesh::NetPeer,
    name::{NodeName, PoolName},
    node::Node,
    token::ApiToken,
};
use waifud_storage::volumes::{Pools, VolumeError};

/// An opened backup, and the machine that it is for.
#[derive(Debug)]
pub struct Restore {
    layout: Layout,
    cluster: ClusterDir,
    unsealed: TempDir,
    identity: Identity,
    pub backup: StateCopy,
    pub replica: Replica,
    /// The node that this machine will be.
    pub node: Node,
    /// Whether this machine is no member yet, so that the other nodes know this node by another key.
    pub is_new: bool,
    /// What the other nodes have answered.
    pub others: Survey,
}

impl Restore {
    /// Opens a backup. This machine will be the node that it was, or else replace the one called `name`. With
    /// `or_any`, it replaces the first host if none has that name.
    pub async fn open(
        config: &Config,
        file: &Path,
        password: &str,
        name: NodeName,
        or_any: bool,
    ) -> Result<Self, RecoverError> {
        let layout = Layout::new(&config.node.data_dir);
        let is_new = !layout.is_member();
        let cluster = if is_new { layout.cluster_in_the_making() } else { layout.cluster() };
        if is_new {
            remove(cluster.root())?;
            cluster.make().map_err(io(cluster.root()))?;
        }
        finish(&cluster).map_err(io(cluster.root()))?;
        let replica = Replica::claim(&cluster).await?;
        // Not in `raft.new`, which a daemon without a replica would start with.
        let unsealed = TempDir::with_prefix_in("unsealed.", cluster.root()).map_err(io(cluster.root()))?;
        let unusable = |source| RecoverError::Backup { file: file.to_owned(), source };
        backup::unseal(file, password, unsealed.path()).map_err(unusable)?;
        let backup = Files::claim(unsealed.path())?.inspect().await?;
        let state = backup.cluster.as_ref().ok_or_else(|| unusable(UnsealError::NoBackup))?;

        let own = IdentityDir::open(cluster.identity())?.load()?;
        if own.as_ref().is_some_and(|own| own.subject().cluster != state.id) {
            return Err(RecoverError::OtherCluster(cluster.root().to_owned()));
        }
        let is_place = |node: &&Node| own.as_ref().map_or(node.name == name, |own| own.node() == node.id);
        let any = backup.nodes.iter().find(|node| !node.is_witness()).filter(|_| or_any && own.is_none());
        let Some(node) = backup.nodes.iter().find(is_place).or(any).cloned() else {
            let nodes = backup.nodes.into_iter().map(|node| node.name).collect();
            return Err(RecoverError::NoSuchNode { name, nodes });
        };
        let identity = match own {
            Some(own) => own,
            None => {
                let ca = Ca::from_der(&state.ca_cert, &state.ca_key)?;
                Identity::issue(&ca, node.id, NodeKey::generate()?, SystemTime::now())?
            }
        };
        Ok(Self { layout, cluster, unsealed, identity, backup, replica, node, is_new, others: Survey::default() })
    }

    pub fn is_real_member(&self) -> bool {
        !self.is_new && !self.cluster.drill().exists()
    }

    /// Asks the other nodes about their copies. They refuse a new machine, which shows that they run.
    pub async fn survey(&self, config: &Config) -> Result<Survey, RecoverError> {
        let members = table(self.replica.copy.as_ref().unwrap_or(&self.backup));
        survivors::ask(config.node.listen, &self.cluster, self.identity.clone(), &members, None, |_| true).await
    }

    /// Makes this machine the only voter of the restored cluster, at `address`. Returns where its previous state is kept.
    pub async fn carry_out(self, address: SocketAddr, is_drill: bool) -> Result<Option<PathBuf>, RecoverError> {
        let cluster = &self.cluster;
        begin(self.unsealed.path(), &self.identity, self.first_commands(address)).await?;
        IdentityDir::open(cluster.identity())?.save(&self.identity)?;
        if is_drill {
            files::replace(&cluster.drill(), &[]).map_err(io(&cluster.drill()))?;
        }
        let new = cluster.raft_in_the_making();
        remove(&new)?;
        sync_all(self.unsealed.path()).and_then(|()| files::rename(self.unsealed.path(), &new)).map_err(io(&new))?;
        let kept = put_in_place(cluster).map_err(io(&cluster.raft()))?;
        if self.is_new {
            self.layout.commit_membership().map_err(io(self.layout.cluster().root()))?;
        }
        if !is_drill {
            files::remove(&self.layout.drill()).map_err(io(&self.layout.drill()))?;
        }
        Ok(kept)
    }

    /// What the copies admit that are later than the backup: that of this machine, and those of the nodes that answer.
    fn later_access(&self) -> Vec<Access> {
        let own = self.replica.copy.iter().map(|own| {
            let tokens = own.tokens.iter().map(|token| token.id).collect();
            let laptops = own.laptops.iter().map(|laptop| laptop.key).collect();
            (own.history, Access { applied: own.applied.index, tokens, laptops })
        });
        let others = self.others.survivors.iter().filter_map(|other| Some((other.history, other.access.clone()?)));
        let later = own.chain(others).filter(|(history, access)| match *history == self.backup.history {
            true => access.applied >= self.backup.applied.index,
            false => takeovers(*history) >= takeovers(self.backup.history),
        });
        later.map(|(_, access)| access).collect()
    }

    /// The backup's tokens that a later copy lacks.
    pub fn revoked(&self) -> Vec<&ApiToken> {
        let later = self.later_access();
        let is_revoked = |token: &&ApiToken| later.iter().any(|access| !access.tokens.contains(&token.id));
        self.backup.tokens.iter().filter(is_revoked).collect()
    }

    /// The same for its laptops.
    pub fn deleted_laptops(&self) -> Vec<&NetPeer> {
        let later = self.later_access();
        let is_deleted = |laptop: &&NetPeer| later.iter().any(|access| !access.laptops.contains(&laptop.key));
        self.backup.laptops.iter().filter(is_deleted).collect()
    }

    /// Records this machine's key and address, and withdraws those again, with all join tokens. Later, an address changes only on
    /// the word of other members, and there may be none.
    fn first_commands(&self, address: SocketAddr) -> Vec<(Actor, Command)> {
        let moved = |node: &Node, advertise| Command::UpdateNode {
            node: node.id,
            advertise,
            capacity: node.capacity.clone(),
            platform: None,
        };
        let mut first = Vec::new();
        let fingerprint = self.identity.fingerprint();
        if self.node.fingerprint != fingerprint {
            first.push(Command::RotateNodeKey { node: self.node.id, fingerprint });
        }
        if self.node.advertise != address {
            let holder = self.backup.nodes.iter().find(|node| node.advertise == address);
            first.extend(holder.map(|holder| moved(holder, parked(address))));
            first.push(moved(&self.node, address));
        }
        let node = self.node.id;
        let withdrawn = (self.revoked().into_iter().map(|token| Command::RevokeApiToken(token.id)))
            .chain(self.deleted_laptops().into_iter().map(|laptop| Command::RemoveNetPeer(laptop.name.clone())));
        let of_joining = self.backup.join_tokens.iter().map(|token| Command::RevokeJoinToken(token.id));
        let withdrawn = of_joining.chain(withdrawn).map(|command| (Actor::Local { node, uid: 0 }, command));
        first.into_iter().map(|command| (Actor::Node(node), command)).chain(withdrawn).collect()
    }
}

/// Lets a machine that replaces `node` use its empty default pool, which would count as not mounted. Returns whether it was empty.
pub async fn replace_default_pool(config: &Config, node: &Node) -> Result<bool, VolumeError> {
    let Some(record) = node.pools.get(&PoolName::default()) else { return Ok(false) };
    Pools::open(&Layout::new(&config.node.data_dir).volumes(), None)?.replace_lost(&record.id).await
}
