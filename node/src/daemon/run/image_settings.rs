//! Translates the configuration into the settings of the image store.

use crate::{config::Config, host::layout::Layout};
use waifud_model::size::ByteSize;
use waifud_storage::{
    images::{AddressPolicy, DownloadSettings, Limits, StoreSettings},
    owner::Owner,
};

/// Downloads that stay slower than this are aborted: at this rate (16 KiB/s), an image of 1 GiB takes 18 hours.
const SLOWEST_DOWNLOAD: ByteSize = ByteSize::bytes(16 << 10);

pub(super) fn from_config(config: &Config, layout: &Layout, owner: Owner) -> StoreSettings {
    StoreSettings {
        dir: layout.images(),
        owner: Some(owner),
        reserve: config.node.disk_reserve,
        limits: Limits { max_size: config.images.max_size, max_virtual_size: config.images.max_virtual_size },
        download: DownloadSettings {
            addresses: AddressPolicy {
                allow_private: config.images.allow_private_urls,
                allowed_hosts: config.images.allowed_hosts.clone(),
            },
            timeout: config.images.download_timeout,
            slowest: SLOWEST_DOWNLOAD,
            proxy: config.images.proxy.clone(),
        },
        patience: Default::default(),
        copy_rate: config.images.copy_rate,
    }
}
