//! The calls for backups, their targets and schedules. The calls that move data have no timeout.
//!
//! Every call returns the errors that [`ClientError`] describes.

use super::{
    Answer, Client, ClientError, IdempotencyKey,
    error::{Refusal, plain},
    request::{Body, Request},
};
use crate::{
    backup::{
        Backup, BackupCopyQuery, BackupEntry, BackupFileQuery, BackupQuery, BackupSchedule, BackupStatus, BackupTarget,
        BackupTargetQuery, BackupTargetSet, BackupsQuery, FilesRestored, NotifyQuery, NotifySettings, PruneQuery,
        RecoverySheet, RestoreFiles, RestoreQuery, Restored, UndoRestoreQuery, VerifyQuery,
    },
    paths,
    snapshot::{Expiring, ScheduleQuery, SchedulesQuery},
};
use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use reqwest::Method;
use waifud_model::{
    digest::Sha256,
    name::{TargetName, VmName},
};

impl Client {
    /// Lists the backups, oldest first.
    pub async fn backups(&self, query: &BackupsQuery) -> Result<Answer<Vec<Backup>>, ClientError> {
        self.get(paths::queried(paths::BACKUPS, query)).await
    }

    /// Shows how well backups cover the cluster's state and each VM.
    pub async fn backup_status(&self) -> Result<Answer<Vec<BackupStatus>>, ClientError> {
        self.get(paths::BACKUP_STATUS).await
    }

    /// Backs up a VM, or without one the cluster's state.
    pub async fn create_backup(&self, vm: Option<&VmName>, query: &BackupQuery) -> Result<Answer<Backup>, ClientError> {
        let path = vm.map_or_else(|| paths::CLUSTER_BACKUPS.to_owned(), |vm| paths::vm(paths::VM_BACKUPS, vm));
        self.post_job(paths::queried(&path, query)).await
    }

    pub async fn verify_backup(&self, id: Sha256, query: &VerifyQuery) -> Result<Answer<Backup>, ClientError> {
        self.post_job(paths::queried(&paths::backup(paths::BACKUP_VERIFY, id), query)).await
    }

    /// Copies a backup into another target, unless that has it. Returns the copy.
    pub async fn copy_backup(&self, id: Sha256, query: &BackupCopyQuery) -> Result<Answer<Backup>, ClientError> {
        self.post_job(paths::queried(&paths::backup(paths::BACKUP_COPY, id), query)).await
    }

    /// The screen at the end of a backup's last boot test, as PNG.
    pub async fn backup_screen(&self, id: Sha256) -> Result<Answer<super::backup::Backup>, ClientError> {
        self.download(Request::get(paths::backup(paths::BACKUP_SCREEN, id))).await
    }

    /// Restores a backup as a new VM.
    pub async fn restore_backup(&self, id: Sha256, query: &RestoreQuery) -> Result<Answer<Restored>, ClientError> {
        self.post_job(paths::queried(&paths::backup(paths::BACKUP_RESTORE, id), query)).await
    }

    /// Brings back the VM that a restored one has replaced.
    pub async fn undo_restore(&self, vm: &VmName, query: UndoRestoreQuery) -> Result<Answer<Restored>, ClientError> {
        self.post_job(paths::queried(&paths::vm(paths::VM_UNDO_RESTORE, vm), &query)).await
    }

    pub async fn delete_backup(&self, id: Sha256) -> Result<Answer<()>, ClientError> {
        self.without_body(Method::DELETE, paths::backup(paths::BACKUP, id)).await
    }

    pub async fn backup_directory(
        &self,
        id: Sha256,
        query: &BackupFileQuery,
    ) -> Result<Answer<Vec<BackupEntry>>, ClientError> {
        self.without_timeout(Request::get(paths::queried(&paths::backup(paths::BACKUP_DIRECTORY, id), query))).await
    }

    /// Reads a file in a backup, as a stream of its bytes.
    pub async fn backup_file(
        &self,
        id: Sha256,
        query: &BackupFileQuery,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>> + use<>, ClientError> {
        let (endpoint, response) =
            self.send(&Request::get(paths::queried(&paths::backup(paths::BACKUP_FILE, id), query))).await?;
        let broken =
            move |error| ClientError::Unanswered(vec![Refusal { endpoint: endpoint.clone(), reason: plain(&error) }]);
        Ok(response.bytes_stream().map(move |chunk| chunk.map_err(&broken)))
    }

    /// Puts a file or directory of a backup into a guest. It is not repeated, because that would make a second copy.
    pub async fn restore_files(&self, vm: &VmName, files: &RestoreFiles) -> Result<Answer<FilesRestored>, ClientError> {
        let request = Request::get(paths::queried(&paths::vm(paths::VM_RESTORE_FILES, vm), files));
        self.without_timeout(Request { method: Method::POST, repeatable: false, ..request }).await
    }

    pub async fn backup_targets(&self) -> Result<Answer<Vec<BackupTarget>>, ClientError> {
        self.get(paths::BACKUP_TARGETS).await
    }

    /// Adds a target, or changes how it is reached.
    pub async fn set_backup_target(
        &self,
        name: &TargetName,
        set: &BackupTargetSet,
    ) -> Result<Answer<BackupTarget>, ClientError> {
        let path = paths::backup(paths::BACKUP_TARGET, name);
        self.without_timeout(self.write(Method::PUT, path, self.json(set)?, &IdempotencyKey::random())).await
    }

    /// The same, but refuses a location without a repository. It can also change whether the target is read-only.
    pub async fn open_backup_target(
        &self,
        name: &TargetName,
        set: &BackupTargetSet,
        read_only: Option<bool>,
    ) -> Result<Answer<BackupTarget>, ClientError> {
        let query = BackupTargetQuery { existing: true, read_only };
        let path = paths::queried(&paths::backup(paths::BACKUP_TARGET, name), &query);
        self.without_timeout(self.write(Method::PUT, path, self.json(set)?, &IdempotencyKey::random())).await
    }

    /// Lets the smaller retention rules of a schedule's VMs take effect now.
    pub async fn expire_backups_now(&self, of: &BackupSchedule) -> Result<Answer<Expiring>, ClientError> {
        self.post(paths::BACKUP_SCHEDULES_NOW.to_owned(), self.json(of)?, &IdempotencyKey::random()).await
    }

    /// Keeps a backup from expiring.
    pub async fn keep_backup(&self, id: Sha256) -> Result<Answer<Backup>, ClientError> {
        self.post_job(paths::backup(paths::BACKUP_KEEP, id)).await
    }

    /// Removes a target. Its repository stays as it is.
    pub async fn remove_backup_target(&self, name: &TargetName) -> Result<Answer<()>, ClientError> {
        self.without_body(Method::DELETE, paths::backup(paths::BACKUP_TARGET, name)).await
    }

    pub async fn recovery_sheet(&self, name: &TargetName) -> Result<Answer<RecoverySheet>, ClientError> {
        self.get(paths::backup(paths::BACKUP_TARGET_SHEET, name)).await
    }

    /// Confirms that the sheet is kept outside the cluster.
    pub async fn confirm_recovery_sheet(&self, name: &TargetName) -> Result<Answer<BackupTarget>, ClientError> {
        self.post_job(paths::backup(paths::BACKUP_TARGET_CONFIRM, name)).await
    }

    /// Lists the backups of a target again, and frees the space of deleted ones.
    pub async fn prune_backup_target(&self, name: &TargetName) -> Result<Answer<BackupTarget>, ClientError> {
        self.post_job(paths::backup(paths::BACKUP_TARGET_PRUNE, name)).await
    }

    /// Only lists them again.
    pub async fn relist_backup_target(&self, name: &TargetName) -> Result<Answer<BackupTarget>, ClientError> {
        let path = paths::backup(paths::BACKUP_TARGET_PRUNE, name);
        self.post_job(paths::queried(&path, &PruneQuery { list_only: true })).await
    }

    pub async fn backup_schedules(&self) -> Result<Answer<Vec<BackupSchedule>>, ClientError> {
        self.get(paths::queried(paths::BACKUP_SCHEDULES, &SchedulesQuery { times: true })).await
    }

    /// Sets or ends a schedule.
    pub async fn set_backup_schedule(&self, schedule: &BackupSchedule) -> Result<Answer<BackupSchedule>, ClientError> {
        self.put_json(paths::BACKUP_SCHEDULES.to_owned(), schedule).await
    }

    /// Puts a schedule in the place of the present one, even if it protects less.
    pub async fn replace_backup_schedule(
        &self,
        schedule: &BackupSchedule,
    ) -> Result<Answer<BackupSchedule>, ClientError> {
        self.put_json(paths::queried(paths::BACKUP_SCHEDULES, &ScheduleQuery { replace: true }), schedule).await
    }

    pub async fn notify(&self) -> Result<Answer<NotifySettings>, ClientError> {
        self.get(paths::queried(paths::NOTIFY, &NotifyQuery { all: true, named: true })).await
    }

    /// Changes who is notified.
    pub async fn set_notify(&self, settings: &NotifySettings) -> Result<Answer<NotifySettings>, ClientError> {
        self.put_json(paths::queried(paths::NOTIFY, &NotifyQuery { all: true, named: true }), settings).await
    }

    pub async fn test_notify(&self) -> Result<Answer<()>, ClientError> {
        self.without_body(Method::POST, paths::NOTIFY_TEST.to_owned()).await
    }

    async fn without_body(&self, method: Method, path: String) -> Result<Answer<()>, ClientError> {
        let request = self.write(method, path, Body::Empty, &IdempotencyKey::random());
        self.acknowledged(Request { answer_timeout: None, ..request }).await
    }
}
