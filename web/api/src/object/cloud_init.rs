//! The cloud-init documents that all guests get.

use super::{Info, Kind};
use crate::{document::Inline, user_data::UserDataIn};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The cloud-init documents that all VMs get in addition to their own.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CloudInitSpec {
    /// Default user-data. Each VM's own user-data is merged over it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Inline>)]
    pub user_data: Option<UserDataIn>,
    /// Vendor-data. The user of a VM can disable it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Inline>)]
    pub vendor_data: Option<UserDataIn>,
}

impl Kind for CloudInitSpec {
    const INFO: Info = Info {
        documents: &["user_data", "vendor_data"],
        is_swept: false,
        ..Info::new("cloud_init", "Cloud-init defaults", &[])
    };
}
