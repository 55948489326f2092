//! The commands that found a simulated cluster.

use waifud_model::{
    command::{AddNode, Command, InitCluster, NewNode},
    ids::{ClusterId, TokenId},
    network::DEFAULT_CIDR,
    time::Timestamp,
    token::JoinToken,
};

/// Creates the cluster, and the token for [`add_node`].
pub(crate) fn init(cluster: ClusterId, subnet_prefix: u8, node: NewNode, level: u32) -> [Command; 2] {
    let (ca_cert, ca_key) = (b"certificate".to_vec(), b"key".to_vec());
    let expires_at = Timestamp(u64::MAX >> 1);
    let join = JoinToken { id: token(), key: [1; 32], expires_at, uses_left: 100, created_at: Timestamp(0) };
    [
        Command::InitCluster(Box::new(InitCluster {
            cluster,
            ca_cert,
            ca_key,
            cidr: DEFAULT_CIDR,
            subnet_prefix,
            node,
            level,
        })),
        Command::CreateJoinToken(join),
    ]
}

pub(crate) fn add_node(node: NewNode) -> Command {
    Command::AddNode(Box::new(AddNode { node, token: token() }))
}

fn token() -> TokenId {
    TokenId::from_random(1)
}
