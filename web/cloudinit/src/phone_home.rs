//! The report of the end of cloud-init, which a guest sends to its node.
//!
//! cloud-init processes it with 22.4 `cloudinit/config/cc_phone_home.py`, once for each instance-id, after all
//! scripts and before the final message. It posts a form, of which only [`INSTANCE_ID`] is used here. User-data takes
//! precedence over vendor-data, but the keys within `phone_home` are merged (`cloudinit/mergers/m_dict.py`:
//! `_recurse_dict`). So all settings other than the URL must be cloud-init's defaults; anything else would change the
//! user's own `phone_home`.

pub const PATH: &str = "/waifud/cloud-init-done";

pub const INSTANCE_ID: &str = "instance_id";

/// The cloud-config with which cloud-init sends the report. It is a part of the default vendor-data.
pub(crate) fn cloud_config() -> String {
    format!("#cloud-config\nphone_home: {{url: 'http://169.254.169.254{PATH}', post: all, tries: 10}}\n")
}
