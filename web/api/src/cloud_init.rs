//! cloud-init settings: those of a single VM, and the defaults of the cluster.
//!
//! These are the only answers that contain user-data. Only operators may read them.

use crate::{schema, user_data::UserDataIn};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use waifud_model::{
    cloud_init::{Datasource, Imds},
    ids::Generation,
};

/// The cloud-init settings of a VM: the answer of `GET /vms/{name}/cloud-init`. `PUT` replaces them as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CloudInit {
    /// cloud-init user-data, byte for byte.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_data: Option<UserDataIn>,
    /// cloud-init network-config, byte for byte. Without it, the guest uses DHCP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network_config: Option<UserDataIn>,
    /// OpenSSH public keys for the default user.
    #[serde(default)]
    pub ssh_keys: Vec<String>,
    /// The cloud that the metadata service presents itself as. A change takes effect at the next start.
    #[serde(default)]
    #[schema(value_type = schema::Datasource)]
    pub datasource: Datasource,
    /// Which versions of EC2 metadata requests are accepted.
    #[serde(default)]
    #[schema(value_type = schema::Imds)]
    pub imds: Imds,
}

/// The query of `PUT /vms/{name}/cloud-init`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct CloudInitQuery {
    /// Give the VM a new instance id, so that cloud-init runs all its modules again at the next boot. Without this,
    /// only the modules that run at every boot apply the change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rerun: bool,
    /// Only check the documents.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// The documents were saved. With `dry_run` nothing was saved: they are valid, and the values are the current ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CloudInitSaved {
    /// The new generation of the VM, or of the cluster's defaults.
    #[schema(value_type = u64)]
    pub generation: Generation,
    /// The instance id by which cloud-init recognises a new instance. Absent for the cluster's defaults.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance_id: Option<String>,
    /// Warnings about the documents, without quoting their content.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// The cloud-init defaults of the cluster, which apply to all VMs in addition to their own settings: the answer of
/// `GET /cluster/cloud-init`. `PUT` replaces them as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CloudDefaults {
    /// Default user-data. Each VM's own user-data is merged over it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user_data: Option<UserDataIn>,
    /// Vendor-data. The user of a VM can disable it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vendor_data: Option<UserDataIn>,
}
