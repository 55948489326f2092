//! Tells people when a backup has failed or is damaged. This needs no quorum.

use super::Backups;
use serde_json::json;
use waifud_control::ports::Notice;
use waifud_model::name::{TargetName, VmName};

impl Backups {
    /// `what` continues the words "a backup".
    pub(super) async fn notify(&self, what: &str, vm: Option<&VmName>, target: &TargetName, why: &str) {
        let settings = self.node.consensus.read(|view| view.notify()).await;
        if self.node.is_drill || settings.is_ok_and(|settings| !settings.reaches_anyone()) {
            return;
        }
        let node = &self.node.name;
        let of = vm.map_or_else(|| "the cluster's state".to_owned(), |vm| format!("VM {vm}"));
        let subject = format!("waifud: a backup of {of} {what}");
        let body = format!("Node {node}, target {target}: {why}\n\nSee: waifuctl backup status");
        let fields = json!({ "event": "backup_failed", "vm": vm, "node": node, "target": target, "error": why });
        self.node.outbox.add(Notice { subject, body, fields }).await;
    }
}
