//! NoCloud's documents. A stock image fetches them from the seed address in its SMBIOS serial, or finds them on a
//! `cidata` disk.
//!
//! cloud-init reads them with 22.4 `cloudinit/sources/DataSourceNoCloud.py` and `cloudinit/util.py` (`read_seeded`,
//! `pathprefix2dict`). Documents that a VM does not have must be *empty*, not absent: `read_seeded` fails without
//! `user-data`, and retries ten times, a second apart, if `vendor-data` (and since 24.3 `network-config`) is not
//! found.

use crate::{Document, Instance, documents::Paths, lan};
use serde::Serialize;

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct MetaData<'a> {
    instance_id: &'a str,
    local_hostname: &'a str,
    /// `DataSource.availability_zone` (22.4 `cloudinit/sources/__init__.py`).
    availability_zone: &'a str,
    /// `normalize_pubkey_data` takes a list.
    public_keys: &'a [String],
}

/// Always renders all four, with the same names as on a disk.
pub(crate) fn render(instance: &Instance, user_data: Option<&[u8]>, vendor_data: &[u8]) -> Paths {
    let meta_data = Document::json(&MetaData {
        instance_id: instance.instance_id().as_str(),
        local_hostname: &instance.fqdn(),
        availability_zone: instance.node.as_str(),
        public_keys: &instance.cloud_init.ssh_keys,
    });
    let raw = |bytes: Option<&[u8]>| Document::raw(bytes.unwrap_or_default());
    let generated = lan::network_config(instance);
    let network_config = instance.cloud_init.network_config.as_ref().map(|own| own.as_bytes());
    Paths::from([
        ("meta-data".to_owned(), meta_data),
        ("user-data".to_owned(), raw(user_data)),
        ("vendor-data".to_owned(), Document::raw(vendor_data)),
        ("network-config".to_owned(), raw(network_config.or(generated.as_ref().map(String::as_bytes)))),
    ])
}
