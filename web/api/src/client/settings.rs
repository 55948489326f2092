//! The calls for the settings of the cluster and its nodes, and for schedules with times of day.

use super::{Answer, Client, ClientError, IdempotencyKey};
use crate::{
    backup::TimedBackupSchedule,
    paths,
    settings::{ClusterSettings, Overcommit, SettingsUpdate},
    snapshot::TimedSchedule,
};
use reqwest::Method;
use waifud_model::name::NodeName;

impl Client {
    pub async fn cluster_settings(&self) -> Result<Answer<ClusterSettings>, ClientError> {
        self.get(paths::CLUSTER_SETTINGS).await
    }

    /// Changes them, also for all present nodes.
    pub async fn set_cluster(&self, update: &SettingsUpdate) -> Result<Answer<ClusterSettings>, ClientError> {
        let path = paths::CLUSTER_SETTINGS.to_owned();
        self.answered(self.write(Method::PATCH, path, self.json(update)?, &IdempotencyKey::random())).await
    }

    pub async fn set_node(&self, name: &NodeName, update: &SettingsUpdate) -> Result<Answer<Overcommit>, ClientError> {
        let path = paths::node(paths::NODE_SETTINGS, name);
        self.answered(self.write(Method::PATCH, path, self.json(update)?, &IdempotencyKey::random())).await
    }

    pub async fn timed_schedules(&self) -> Result<Answer<Vec<TimedSchedule>>, ClientError> {
        self.get(format!("{}?times=true", paths::SCHEDULES)).await
    }

    /// Sets or ends a schedule of snapshots.
    pub async fn set_timed_schedule(&self, schedule: &TimedSchedule) -> Result<Answer<TimedSchedule>, ClientError> {
        self.put_json(paths::SCHEDULES.to_owned(), schedule).await
    }

    /// Puts a schedule of snapshots in the place of the present one, even if it protects less.
    pub async fn replace_schedule(&self, schedule: &TimedSchedule) -> Result<Answer<TimedSchedule>, ClientError> {
        self.put_json(format!("{}?replace=true", paths::SCHEDULES), schedule).await
    }

    /// The same for backups.
    pub async fn replace_backup_schedule(
        &self,
        schedule: &TimedBackupSchedule,
    ) -> Result<Answer<TimedBackupSchedule>, ClientError> {
        self.put_json(format!("{}?replace=true", paths::BACKUP_SCHEDULES), schedule).await
    }

    pub async fn timed_backup_schedules(&self) -> Result<Answer<Vec<TimedBackupSchedule>>, ClientError> {
        self.get(format!("{}?times=true", paths::BACKUP_SCHEDULES)).await
    }

    /// Sets or ends a schedule of backups.
    pub async fn set_timed_backup_schedule(
        &self,
        schedule: &TimedBackupSchedule,
    ) -> Result<Answer<TimedBackupSchedule>, ClientError> {
        self.put_json(paths::BACKUP_SCHEDULES.to_owned(), schedule).await
    }
}
