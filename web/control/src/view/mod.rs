//! Joins the desired state with the observed one. Alerts and the API both read this, so they never contradict each other.

pub mod backup;
pub mod backup_status;
mod cloud_init;
mod find_node;
pub mod quorum_status;
pub mod template;
pub mod vm;

pub use cloud_init::{defaults as cloud_defaults, settings as cloud_init};
pub use find_node::find as find_node;
pub use template::{
    list as templates, one as template, resolve as resolve_template, stored_image, version as template_version,
};
pub use vm::{is_down, merge as vm, replica, status as vm_status};
