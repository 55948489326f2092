//! `waifud join`: makes this machine a member of an existing cluster.
//!
//! In: a token, the configuration. Out: an identity and the first peer table on disk. The state is replicated once the daemon runs. The key
//! is kept between attempts: if an attempt succeeded but its answer was lost, the next one becomes the same node. On a machine that is a
//! member already, a token of its cluster introduces it to the other nodes again.

use super::{membership::write_first_table, new_members};
use crate::{
    config::Config,
    host::layout::{ClusterDir, Layout},
};
use std::{fs, io, path::PathBuf};
use waifud_common::files;
use waifud_gossip::{
    identity::{DirError, IdentityDir},
    join::{JoinError as RedeemError, JoinRefusal, JoinToken, Joined as Redeemed, JoiningNode, TokenError, redeem},
};
use waifud_model::{
    ids::{ClusterId, NodeId},
    node::Capacity,
    size::ByteSize,
};

#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(
        "{0} already belongs to a cluster: start it with `waifud run`. To join another, remove the node there first \
         (`waifuctl node remove`), stop waifud, and remove that directory"
    )]
    AlreadyMember(PathBuf),
    #[error(
        "this node was removed from the cluster, or another machine has replaced it; its VMs' disks are still here. It can only join \
         as a new node, under a name that is free: systemctl stop waifud; mv {0} {0}.removed; waifud join --name NAME TOKEN"
    )]
    WasRemoved(PathBuf),
    #[error("the join token cannot be used")]
    Token(#[from] TokenError),
    #[error("this machine could not join the cluster")]
    Redeem(#[from] RedeemError),
    #[error("this node's identity could not be stored")]
    Dir(#[from] DirError),
    #[error("{path} cannot be written")]
    Data { path: PathBuf, source: io::Error },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Joined {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Number of members, this one included.
    pub members: usize,
}

/// Joins the cluster of a token, given as text. It can be called again after any failure.
pub async fn join(config: &Config, token: &str, joining_node: JoiningNode) -> Result<Joined, JoinError> {
    let layout = Layout::new(&config.node.data_dir);
    if layout.is_member() {
        return introduce_again(&layout.cluster(), token, joining_node).await;
    }
    let token: JoinToken = token.trim().parse()?;
    let making = layout.cluster_in_the_making();
    let failed = |source| JoinError::Data { path: making.root().to_owned(), source };
    // Remove what an interrupted `init` left, but keep the key of an earlier join.
    files::if_exists(fs::remove_dir_all(making.raft())).and_then(|_| making.make()).map_err(failed)?;
    let dir = IdentityDir::open(making.identity())?;
    let key = dir.join_key()?;
    let joined = redeem(&token, &joining_node, &key).await?;
    dir.save(&joined.identity)?;
    write_first_table(&making.peers(), &joined.peers).map_err(failed)?;
    layout.commit_membership().map_err(failed)?;
    Ok(Joined { cluster: token.cluster(), node: joined.identity.node(), members: joined.peers.len() })
}

/// Introduces a member to the other nodes again, because all nodes that it knew may have been replaced while it was off.
async fn introduce_again(cluster: &ClusterDir, token: &str, joining_node: JoiningNode) -> Result<Joined, JoinError> {
    let joined = members(cluster, token, joining_node).await?;
    let introduction = new_members::file(cluster.root());
    write_first_table(&introduction, &joined.peers)
        .map_err(|source| JoinError::Data { path: introduction.clone(), source })?;
    let subject = joined.identity.subject();
    Ok(Joined { cluster: subject.cluster, node: subject.node, members: joined.peers.len() })
}

/// Requests the list of members for a node that is a member itself. The token proves that a person vouches for them. This node keeps its
/// id, and the token loses none of its uses.
pub(crate) async fn members(
    cluster: &ClusterDir,
    token: &str,
    joining_node: JoiningNode,
) -> Result<Redeemed, JoinError> {
    let root = cluster.root();
    let other = || JoinError::AlreadyMember(root.to_owned());
    let token: JoinToken = token.trim().parse().map_err(|_| other())?;
    let dir = IdentityDir::open(cluster.identity())?;
    let identity = dir.load()?.filter(|identity| identity.subject().cluster == token.cluster()).ok_or_else(other)?;
    // A member is recognised by its key alone. A removed one would be added as a new node that still has its old state. To prevent that, it
    // claims a capacity that no cluster accepts from a new node: more memory than can be counted.
    let capacity = Capacity { memory: ByteSize::bytes(u64::MAX), ..joining_node.capacity };
    let joined = match redeem(&token, &JoiningNode { capacity, ..joining_node }, identity.key()).await {
        Ok(joined) if joined.identity.node() == identity.node() => joined,
        Ok(_) | Err(RedeemError::Refused { refusal: JoinRefusal::Conflict(_), .. }) => {
            return Err(JoinError::WasRemoved(root.to_owned()));
        }
        Err(error) => return Err(error.into()),
    };
    dir.save(&joined.identity)?;
    Ok(joined)
}
