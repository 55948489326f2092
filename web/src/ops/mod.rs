//! The operations that change something. Each one validates the request, decides, and proposes a command.
//!
//! Callers pass an authorised [`Author`](waifud_control::propose::Author) and parsed values. An operation reads what it needs in one transaction of the
//! local replica, decides in a pure function if there is something to decide, and proposes one command. The replica
//! may be out of date, so an operation must not refuse a command only because something looks taken: the state machine
//! checks everything again. A repeated request must also reach the state machine, which remembers the first reply.

pub(crate) mod agent;
pub(crate) mod answer;
pub(crate) mod apps;
pub(crate) mod backup;
pub(crate) mod closed_forwards;
pub(crate) mod cloud_init_set;
pub(crate) mod console_open;
pub(crate) mod disk_attach;
pub(crate) mod disk_delete;
pub(crate) mod disk_export;
mod documents;
pub(crate) mod domains;
pub(crate) mod failover;
pub(crate) mod firewall;
pub(crate) mod forward;
mod hardware;
pub(crate) mod https_ca_change;
mod import_firmware;
pub(crate) mod join_token_create;
pub(crate) mod login_codes;
pub(crate) mod lost_protection;
pub(crate) mod migration;
mod needs;
pub(crate) mod net_peer_change;
pub(crate) mod node_ca_replace;
pub(crate) mod node_change;
pub(crate) mod owner;
pub(crate) mod place;
mod platform;
pub(crate) mod reboot;
pub(crate) mod references;
pub(crate) mod replica;
pub(crate) mod retention;
pub(crate) mod schedules;
pub(crate) mod session;
pub(crate) mod shutdown;
pub(crate) mod sign_in;
pub(crate) mod snapshots;
pub(crate) mod sso;
pub(crate) mod storage_access;
pub(crate) mod template_change;
pub(crate) mod template_delete;
pub(crate) mod template_spread;
pub(crate) mod token_change;
pub(crate) mod vm_adopt;
pub(crate) mod vm_change;
pub(crate) mod vm_copy;
pub(crate) mod vm_create;
mod vm_expiry;
pub(crate) mod vm_import;
pub(crate) mod vm_power;
pub(crate) mod vm_undelete;
mod vm_with_disks;
pub(crate) mod windows;
