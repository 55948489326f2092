//! The commands, one file for each group of related commands. Each sends its requests to the API, waits for completion unless
//! `--no-wait` is given, and prints the result.
//!
//! A command must not import another one. The private modules are parts of commands, or shared by several.

pub(crate) mod adopt;
pub(crate) mod apply;
mod attention;
pub(crate) mod backup;
mod backup_schedule;
pub(crate) mod change;
mod change_args;
mod cloud_init;
pub(crate) mod cluster;
mod cluster_backup;
mod cluster_ca;
mod cluster_power;
pub(crate) mod compose;
pub(crate) mod config;
pub(crate) mod console;
pub(crate) mod context;
pub(crate) mod copy;
pub(crate) mod create;
mod create_args;
pub(crate) mod delete;
pub(crate) mod device;
mod disk_export;
mod disk_move;
pub(crate) mod doctor;
mod download;
pub(crate) mod edit;
mod evacuate;
pub(crate) mod events;
pub(crate) mod exec;
pub(crate) mod export;
pub(crate) mod failover;
pub(crate) mod file;
mod firewall;
mod forward;
mod hardware_args;
pub(crate) mod history;
mod host_disks;
mod image_args;
pub(crate) mod import;
mod in_guest;
pub(crate) mod inventory;
mod left_out;
pub(crate) mod list;
pub(crate) mod local;
pub(crate) mod login;
pub(crate) mod logs;
pub(crate) mod migrate;
mod moving;
pub(crate) mod net;
mod net_storage;
mod new_app;
pub(crate) mod node;
pub(crate) mod notify;
mod objects;
pub(crate) mod panel;
pub(crate) mod pool;
pub(crate) mod power;
mod reach;
pub(crate) mod release;
pub(crate) mod replicate;
mod retention;
mod revoke;
mod rights_args;
pub(crate) mod run;
pub(crate) mod safety;
mod safety_rules;
mod selection;
mod settings;
mod shared_args;
pub(crate) mod shell;
pub(crate) mod show;
pub(crate) mod snapshot;
pub(crate) mod ssh;
mod sso;
pub(crate) mod task;
pub(crate) mod template;
pub(crate) mod token;
pub(crate) mod top;
mod topics;
pub(crate) mod undelete;
mod user_disks;
pub(crate) mod vnc;
pub(crate) mod wait;

pub(crate) use selection::{Selection, VmWord};

pub(crate) fn topic_names() -> impl Iterator<Item = &'static str> {
    topics::ALL.iter().map(|topic| topic.name)
}
