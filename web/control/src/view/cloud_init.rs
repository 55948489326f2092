//! Cloud-init documents in full, for callers who may read them. This is the only place where user-data leaves the
//! cluster unredacted.

use waifud_api::{cloud_init as wire, user_data::UserDataIn};
use waifud_model::cloud_init::{CloudDefaults, CloudInit};

pub fn settings(settings: CloudInit) -> wire::CloudInit {
    let CloudInit { user_data, network_config, ssh_keys, datasource, imds } = settings;
    wire::CloudInit {
        user_data: user_data.map(UserDataIn),
        network_config: network_config.map(UserDataIn),
        ssh_keys,
        datasource,
        imds,
    }
}

pub fn defaults(defaults: CloudDefaults) -> wire::CloudDefaults {
    let CloudDefaults { user_data, vendor_data, .. } = defaults;
    wire::CloudDefaults { user_data: user_data.map(UserDataIn), vendor_data: vendor_data.map(UserDataIn) }
}
