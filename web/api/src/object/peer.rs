//! Peers: machines that are not nodes but may reach the guests.

use super::{Info, Kind};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use waifud_model::{mesh::MeshKey, name::PeerName};

/// A machine, such as a laptop, that is no node but may reach the guests. Its private key stays on it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PeerSpec {
    /// Its name.
    #[schema(value_type = String)]
    pub name: PeerName,
    /// Its WireGuard public key, as `wg pubkey` prints it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub key: Option<MeshKey>,
}

impl Kind for PeerSpec {
    const INFO: Info = Info { kept: &["key"], ..Info::new("peer", "Peers", &["name"]) };

    fn name(&self) -> String {
        self.name.to_string()
    }
}
