//! Sends a mail or calls a webhook when a backup has failed or is damaged. This needs no quorum.

use super::Backups;
use serde_json::json;
use waifud_backup::notify::{self, Message};
use waifud_common::causes::chain;
use waifud_model::{
    backup::{Mail, Notify},
    name::{TargetName, VmName},
};

/// Checks the settings without sending anything.
pub(crate) fn check(settings: &Notify) -> Result<(), String> {
    let webhook = settings.webhook.as_deref().map(notify::check_webhook);
    let mail = settings.mail.as_ref().map(|Mail { server, from, to }| notify::check_mail(server, from, to));
    [webhook, mail].into_iter().flatten().try_for_each(|checked| checked.map_err(|error| chain(&error)))
}

/// Sends a message in every way, even if one fails.
pub(crate) async fn send(
    settings: Notify,
    subject: String,
    body: String,
    fields: serde_json::Value,
) -> Result<(), String> {
    let send = move || {
        let message = Message { subject, body, fields };
        let webhook = settings.webhook.map(|url| notify::webhook(&url, &message));
        let mail = settings.mail.map(|Mail { server, from, to }| notify::mail(&server, &from, &to, &message));
        [webhook, mail].into_iter().flatten().filter_map(Result::err).map(|error| chain(&error)).collect::<Vec<_>>()
    };
    let failures = tokio::task::spawn_blocking(send).await.map_err(|error| error.to_string())?;
    if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
}

impl Backups {
    /// Sends in the background. `what` continues the words "a backup".
    pub(super) async fn notify(&self, what: &str, vm: Option<&VmName>, target: &TargetName, why: &str) {
        if self.node.is_drill {
            return;
        }
        let settings = self.node.consensus.read(|view| view.notify()).await.map_err(|error| chain(&error));
        let node = &self.node.name;
        let of = vm.map_or_else(|| "the cluster's state".to_owned(), |vm| format!("VM {vm}"));
        let subject = format!("waifud: a backup of {of} {what}");
        let body = format!("Node {node}, target {target}: {why}\n\nSee: waifuctl backup status");
        let fields = json!({ "event": "backup_failed", "vm": vm, "node": node, "target": target, "error": why });
        tokio::spawn(async move {
            if let Err(error) = async { send(settings?, subject, body, fields).await }.await {
                tracing::warn!(error, "could not send the notification about a backup");
            }
        });
    }
}
