//! `waifud init`: creates a cluster of one node.
//!
//! In: the configuration. Out: a membership on disk with a CA, this node's identity, and a log that begins with [`InitCluster`]. It is
//! prepared in another directory and moved into place in one step, so that a machine is either a member or not, and an interrupted attempt
//! does not prevent the next one. No port is opened.

use super::https_ca::NewCas;
use crate::{
    config::{Config, SUBNET_PREFIX},
    host::{clock, layout::Layout, random},
};
use async_trait::async_trait;
use bytes::Bytes;
use ipnet::Ipv4Net;
use std::{
    fs, io,
    net::Ipv4Addr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::sync::watch;
use waifud_common::files;
use waifud_consensus::{
    BootstrapError, Config as ConsensusConfig, Handle, Liveness, Proposal, ProposeError, ReadError, RpcKind,
    StartError, Transport, TransportError,
};
use waifud_control::ports::{CaGenerator as _, GenerateCaError};
use waifud_gossip::identity::{Ca, DirError, Identity, IdentityDir, IdentityError, KeyError, NodeKey};
use waifud_model::{
    ca::CertificateAuthority,
    cluster_settings::SettingsChange,
    command::{Actor, Command, InitCluster, NewNode, Origin, RequestKey},
    digest::Blake3,
    host::HostCommand,
    ids::{ClusterId, NodeId},
    ipv6::MTU_MIN,
    level,
    node::Node,
};
use waifud_net::{MESH, NetworkError, UsedNetwork, refuse_overlap};

#[derive(Debug, thiserror::Error)]
pub enum InitError {
    #[error(
        "{0} already belongs to a cluster: start it with `waifud run`. If its state is damaged or missing, \
         `waifud rejoin` gets it from the other nodes. To start over, stop waifud and remove that \
         directory; everything the cluster knows is lost with its last copy"
    )]
    AlreadyMember(PathBuf),
    /// VMs would get addresses that this host already uses for something else. The range cannot be changed later.
    #[error(
        "the range for VMs, {cidr}, overlaps networks of this host: {}. Choose another one: set {} under [network] in the \
         configuration, then run `waifud init` again",
        found.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        free.map_or_else(|| "`cidr`".to_owned(), |free| format!("`cidr = \"{free}\"`"))
    )]
    Range { cidr: Ipv4Net, found: Vec<UsedNetwork>, free: Option<Ipv4Net> },
    #[error("could not compare the range for VMs with this host's networks")]
    Networks(#[from] NetworkError),
    #[error("{path} cannot be written")]
    Data { path: PathBuf, source: io::Error },
    #[error("no key could be generated")]
    Key(#[from] KeyError),
    #[error(transparent)]
    HttpsCa(#[from] GenerateCaError),
    #[error("this node's identity could not be created")]
    Identity(#[from] IdentityError),
    #[error("this node's identity could not be stored")]
    Dir(#[from] DirError),
    #[error("the replicated state could not be created")]
    Start(#[from] StartError),
    #[error("the cluster's log could not be started")]
    Bootstrap(#[from] BootstrapError),
    #[error("the new state could not be read")]
    Read(#[from] ReadError),
    /// The first command was refused, because the configuration contains something impossible.
    #[error("the cluster could not be created with this configuration")]
    Propose(#[from] ProposeError),
}

#[derive(Debug, Clone)]
pub struct Initialised {
    pub cluster: ClusterId,
    pub node: Node,
}

/// Creates a cluster of one node in the configured data directory. `new_node` describes this machine. A failure changes
/// nothing.
pub async fn init(
    config: &Config,
    new_node: impl FnOnce(NodeId, &NodeKey) -> NewNode,
) -> Result<Initialised, InitError> {
    let layout = Layout::new(&config.node.data_dir);
    if layout.is_member() {
        return Err(InitError::AlreadyMember(layout.cluster().root().to_owned()));
    }
    check_range(config).await?;
    let making = layout.cluster_in_the_making();
    let failed = |source| InitError::Data { path: making.root().to_owned(), source };
    files::if_exists(fs::remove_dir_all(making.root())).and_then(|_| making.make()).map_err(failed)?;

    let cluster = ClusterId::from_random(random::bytes());
    let id = NodeId::from_random(u64::from_be_bytes(random::bytes()));
    let ca = Ca::generate(cluster)?;
    let key = NodeKey::generate()?;
    let node = new_node(id, &key);
    let identity = Identity::issue(&ca, id, key, SystemTime::now())?;
    IdentityDir::open(making.identity())?.save(&identity)?;

    let first = InitCluster {
        cluster,
        ca_cert: ca.certificate().to_vec(),
        ca_key: ca.key_der(),
        cidr: config.network.cidr,
        subnet_prefix: SUBNET_PREFIX,
        node,
        level: level::NEWEST,
    };
    let has_ipv6 = config.network.mtu >= MTU_MIN && waifud_net::ipv6::reaches_internet();
    let node = write_first_commands(making.raft(), id, first, NewCas.https_ca(cluster)?, has_ipv6).await?;
    layout.commit_membership().map_err(failed)?;
    Ok(Initialised { cluster, node })
}

/// Refuses a range for VMs that this host already uses, and suggests a free one of the same size.
async fn check_range(config: &Config) -> Result<(), InitError> {
    // These interfaces may remain from an earlier cluster.
    let own = [config.network.bridge.as_str(), MESH];
    let (cidr, found) = match refuse_overlap(config.network.cidr, &own).await {
        Err(NetworkError::Overlap { cidr, found }) => (cidr, found),
        checked => return Ok(checked?),
    };
    let mut free = None;
    for range in other_ranges(cidr) {
        if refuse_overlap(range, &own).await.is_ok() {
            free = Some(range);
            break;
        }
    }
    Err(InitError::Range { cidr, found, free })
}

/// All private ranges of this size (RFC 1918), starting after `cidr`, because routers and clouds use the lowest ones.
fn other_ranges(cidr: Ipv4Net) -> impl Iterator<Item = Ipv4Net> {
    const PRIVATE: [Ipv4Net; 3] = [
        Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8),
        Ipv4Net::new_assert(Ipv4Addr::new(172, 16, 0, 0), 12),
        Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16),
    ];
    let all = move || PRIVATE.into_iter().filter_map(move |private| private.subnets(cidr.prefix_len()).ok()).flatten();
    all().skip_while(move |range| *range <= cidr).chain(all().take_while(move |range| *range < cidr))
}

/// Starts consensus without peers, commits the first commands, and stops consensus again.
async fn write_first_commands(
    dir: PathBuf,
    id: NodeId,
    first: InitCluster,
    https: CertificateAuthority,
    has_ipv6: bool,
) -> Result<Node, InitError> {
    let (_alive, liveness) = watch::channel(Liveness::default());
    let handle = Handle::start(ConsensusConfig::new(dir, id, clock::wall()), Arc::new(Alone), liveness).await?;
    let made = async {
        handle.bootstrap().await?;
        let request = RequestKey {
            key: "init".to_owned(),
            body: Blake3::of(first.cluster.to_string().as_bytes()),
            origin: Origin::Internal,
        };
        let command = Command::InitCluster(Box::new(first));
        handle
            .propose(Proposal { request: request.clone(), actor: Actor::Node(id), command, request_id: None })
            .await?;
        // Until now, the nodes' CA was also the one for HTTPS.
        let mut commands = vec![Command::AddHttpsCa(https), Command::RetireHttpsCa];
        let with_ipv6 = SettingsChange { ipv6: Some(true), ..SettingsChange::default() };
        commands.extend(has_ipv6.then_some(Command::Host(HostCommand::Configure(None, with_ipv6))));
        for command in commands {
            let request = RequestKey { key: command.verb().to_owned(), ..request.clone() };
            let actor = Actor::Local { node: id, uid: nix::unistd::getuid().as_raw() };
            handle.propose(Proposal { request, actor, command, request_id: None }).await?;
        }
        let node = handle.read(move |view| view.node(id)).await?;
        node.ok_or_else(|| InitError::Propose(ProposeError::Halted("the first node is not in the state".to_owned())))
    };
    let made = made.await;
    handle.shutdown().await;
    made
}

#[derive(Debug)]
struct Alone;

impl Alone {
    fn refuse<T>(node: NodeId) -> Result<T, TransportError> {
        Err(TransportError::Unreachable { node, why: "this cluster has one node".to_owned() })
    }
}

#[async_trait]
impl Transport for Alone {
    async fn call(&self, to: NodeId, _: RpcKind, _: Bytes, _: Duration) -> Result<Bytes, TransportError> {
        Self::refuse(to)
    }

    async fn send_snapshot(&self, to: NodeId, _: Bytes, _: PathBuf) -> Result<Bytes, TransportError> {
        Self::refuse(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposed_ranges_begin_after_the_refused_one() {
        let ranges: Vec<_> = other_ranges("10.77.0.0/16".parse().unwrap()).map(|range| range.to_string()).collect();
        assert_eq!(ranges[..2], ["10.78.0.0/16", "10.79.0.0/16"]);
        assert_eq!(ranges.last().unwrap(), "10.76.0.0/16");
        assert_eq!(ranges.len(), 256 + 16 + 1 - 1);
    }
}
