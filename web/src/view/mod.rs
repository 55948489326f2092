//! Builds the API's answers from the desired state (local replica) and the observed state (gossip).
//!
//! Each answer uses one read transaction and one snapshot of the observations, never a query for each VM. Answers have
//! names instead of ids, and only absolute times, so that all nodes answer alike. A silent owner is a normal state:
//! its VMs are shown as last reported, and marked as silent. Nothing here changes anything.

mod advice;
mod cluster;
mod disks;
mod diverged;
mod document_digests;
mod event;
mod find_vm;
pub(crate) mod firewall;
pub(crate) mod forward;
mod gauges;
mod history;
mod list;
mod net;
pub(crate) mod net_check;
mod node;
pub(crate) mod power;
pub(crate) mod sso;
pub(crate) mod start_order;
pub(crate) mod task;
mod template_revision;
pub(crate) mod token;

pub(crate) use cluster::{https_cas, status as cluster_status};
pub(crate) use disks::{for_caller as disks_for, own as own_disks};
pub(crate) use document_digests::{DigestKey, hide as hide_document_digests};
pub(crate) use event::{DocumentAccess, Names as EventNames, actor_text, query as event_query, wire as event};
pub(crate) use find_vm::find as find_vm;
pub(crate) use gauges::gauges;
pub(crate) use history::{audit, history};
pub(crate) use list::VmList;
pub(crate) use net::{net, peer as net_peer, peers as net_peers, revision as net_peer_revision};
pub(crate) use node::{limit_to_scope, list as nodes, one as node, panel_url, revision as node_revision};
pub(crate) use template_revision::{one as template, revision as template_revision};
pub(crate) use token::{api_token, api_tokens, join_token, join_tokens};
pub(crate) use waifud_control::view::{
    backup, backup_status, cloud_defaults, cloud_init, find_node, resolve_template, stored_image, template_version,
    templates, vm, vm_status,
};
