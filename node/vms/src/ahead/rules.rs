//! Notes the retention rules that this node has had recorded, because an older state forgets them.

use super::Notes;
use std::path::PathBuf;
use waifud_common::files;
use waifud_model::{
    ids::VmId,
    side_files,
    storage::{Retention, Series},
};

impl Notes {
    /// The rule that this node had recorded last. An unreadable note is logged and left out.
    pub async fn rule(&self, series: &Series) -> Option<Retention> {
        let path = self.rule_path(series);
        let read = move || side_files::RULE.read_json(&path);
        let noted = tokio::task::spawn_blocking(read).await.unwrap_or_else(|error| Err(error.into()));
        noted
            .inspect_err(|error| tracing::error!(?series, %error, "could not read the note of a retention rule"))
            .ok()?
    }

    /// A failure is only logged: on a full disk, snapshots must still expire.
    pub(crate) async fn store_rule(&self, rule: &Retention) {
        let dir = self.rules_dir(rule.series.vm);
        let path = self.rule_path(&rule.series);
        let noted = rule.clone();
        let write = move || files::private_dir(&dir).and_then(|()| files::replace(&path, &serde_json::to_vec(&noted)?));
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
