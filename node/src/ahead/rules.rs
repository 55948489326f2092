//! Notices a retention rule that is older than one that this node had recorded.

use super::Notes;
use std::path::PathBuf;
use waifud_common::files;
use waifud_model::{
    ids::VmId,
    storage::{Retention, Series},
    time::Timestamp,
};

impl Notes {
    /// Whether the state has forgotten a later rule than this one. If the note cannot be read, it may have.
    pub(crate) async fn has_later_rule(&self, rule: &Retention) -> bool {
        let (path, since) = (self.rule_path(&rule.series), rule.since);
        let is_later = move || match files::read(&path) {
            Ok(text) => text.is_some_and(|text| !serde_json::from_slice(&text).is_ok_and(|at: Timestamp| at <= since)),
            Err(_) => true,
        };
        tokio::task::spawn_blocking(is_later).await.unwrap_or(true)
    }

    /// A failure is only logged: on a full disk, snapshots must still expire.
    pub(crate) async fn store_rule(&self, rule: &Retention) {
        let (dir, path, since) = (self.rules_dir(rule.series.vm), self.rule_path(&rule.series), rule.since);
        let write = move || files::private_dir(&dir).and_then(|()| files::replace(&path, &serde_json::to_vec(&since)?));
        if let Err(error) = tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(series = ?rule.series, %error, "could not note a retention rule");
        }
    }

    pub(super) fn rules_dir(&self, vm: Option<VmId>) -> PathBuf {
        self.dir.join(vm.map_or_else(|| "cluster.rules".to_owned(), |vm| format!("{vm}.rules")))
    }

    fn rule_path(&self, Series { vm, target }: &Series) -> PathBuf {
        self.rules_dir(*vm).join(target.as_ref().map_or_else(|| "snapshots".to_owned(), |to| format!("backups-{to}")))
    }
}
