//! Gives the web crate this node's part in backups.

use async_trait::async_trait;
use std::{sync::Arc, time::Duration};
use tokio::sync::SetOnce;
use waifud_api::{
    backup::{BackupEntry, BackupFileQuery},
    doctor::{Check, Finding},
};
use waifud_backup::{BackupError, Repositories};
use waifud_common::{
    causes::chain,
    clock::{Clock as _, SystemClock},
};
use waifud_control::ports::{self, Awaited, BackupTargets, BackupsError, Probe, Upload, WantedRepository};
use waifud_model::{
    backup::{Access, Backup, Notify, Target},
    command::Actor,
    digest::Sha256,
    node::Arch,
    size::ByteSize,
    vm::Vm,
};
use waifud_tasks::{Periodic, Task};
use waifud_vms::backups::{self, Backups, Error};

/// How long a request waits for a node that has just started or joined.
const READY_WITHIN: Duration = Duration::from_secs(3);
/// How long the doctor waits for a target.
const PROBE_WITHIN: Duration = Duration::from_millis(1500);
const ROOM_WITHIN: Duration = Duration::from_millis(300);

/// Empty until the pools are open.
#[derive(Debug, Clone)]
pub(crate) struct NodeBackups {
    started: Arc<SetOnce<Arc<Backups>>>,
    pub(crate) repositories: Arc<dyn Repositories>,
    is_drill: bool,
}

impl NodeBackups {
    pub(crate) fn new(repositories: Arc<dyn Repositories>, is_drill: bool) -> Self {
        Self { started: Arc::default(), repositories, is_drill }
    }

    /// Returns the upkeep, which never ends.
    pub(crate) fn attach(&self, node: backups::Node, periodic: Periodic) -> impl Future<Output = ()> + use<> {
        let backups = Arc::new(Backups::new(node));
        if self.started.set(Arc::clone(&backups)).is_err() {
            tracing::error!("backups were started twice");
        }
        backups.maintain(periodic)
    }

    async fn get(&self) -> Result<&Arc<Backups>, BackupsError> {
        let backups = tokio::time::timeout(READY_WITHIN, self.started.wait()).await;
        backups.map_err(|_| BackupsError::NotNow("this node has not opened its pools yet".to_owned()))
    }
}

#[async_trait]
impl Probe for NodeBackups {
    fn check(&self) -> Check {
        Check::BackupSchedules
    }

    async fn findings(&self) -> Vec<Finding> {
        let Some(backups) = self.started.get() else { return Vec::new() };
        backups.pace.finding(SystemClock.now()).into_iter().chain(backups.files_finding().await).collect()
    }
}

#[async_trait]
impl BackupTargets for NodeBackups {
    async fn open(&self, access: Access, wanted: WantedRepository) -> Result<(String, bool), BackupsError> {
        let is_wanted = wanted == WantedRepository::Existing;
        let is_known = matches!(wanted, WantedRepository::WithId(_));
        match backups::open_or_create(self.repositories.clone(), access, wanted).await {
            Err(error @ Error::Repository(BackupError::Missing(_))) if is_wanted => {
                Err(BackupsError::Missing(chain(&error)))
            }
            Err(error @ Error::Repository(BackupError::Missing(_))) if is_known => Err(BackupsError::Failed(format!(
                "{}. For a new repository, give the target another name",
                chain(&error)
            ))),
            opened => Ok(opened?),
        }
    }

    async fn reach(&self, target: &Target) -> Option<Result<(), String>> {
        self.started.get()?.reach(target, PROBE_WITHIN).await
    }

    async fn room(&self, target: &Target) -> Option<(ByteSize, ByteSize)> {
        tokio::time::timeout(ROOM_WITHIN, self.started.get()?.room(target)).await.ok()?
    }

    async fn sync(&self, target: &Target) -> Result<(), BackupsError> {
        Ok(self.get().await?.sync(target).await?)
    }

    async fn mark_kept(&self, target: &Target, only: Option<Sha256>) -> Result<(), BackupsError> {
        Ok(self.get().await?.mark_kept(target, only).await?)
    }

    async fn copy(&self, backup: &Backup, to: &Target, by: Actor) -> Result<(Backup, bool), BackupsError> {
        Ok(self.get().await?.copy(backup, to, Some(by)).await?)
    }

    async fn forget(&self, target: &Target, id: Sha256) -> Result<(), BackupsError> {
        Ok(self.get().await?.forget(target, Some(vec![id])).await?)
    }

    async fn prune(&self, target: &Target, by: Actor) -> Result<(ByteSize, bool), BackupsError> {
        let pruned = self.get().await?.prune(target, Some(by)).await?;
        Ok((ByteSize::bytes(pruned.freed), pruned.is_cramped))
    }
}

#[async_trait]
impl ports::Backups for NodeBackups {
    fn is_drill(&self) -> bool {
        self.is_drill
    }

    async fn create(&self, vm: Option<&Vm>, target: &Target, by: Actor) -> Result<(Backup, bool), BackupsError> {
        let backups = self.get().await?;
        let made = backups.create(vm, target, Some(by)).await;
        if let Some(error) = made.as_ref().err().filter(|error| !error.is_cancelled()) {
            backups.report(vm, target, error, true).await;
        }
        Ok(made?)
    }

    async fn describe(&self, backup: &Backup) -> Result<(Vm, Arch), BackupsError> {
        Ok(self.get().await?.describe(backup).await?)
    }

    async fn restore(&self, task: &Task, backup: &Backup, vm: &Vm) -> Result<(), BackupsError> {
        Ok(self.get().await?.restore(task, backup, vm).await?)
    }

    async fn verify(&self, backup: &Backup, by: Actor) -> Result<(), BackupsError> {
        Ok(self.get().await?.verify(backup, Some(by)).await?)
    }

    async fn boot(&self, backup: &Backup, vm: &Vm, awaited: &Awaited, by: Actor) -> Result<(), BackupsError> {
        Ok(self.get().await?.boot(backup, vm, awaited, by).await?)
    }

    async fn screen(&self, backup: Sha256) -> Result<Option<Vec<u8>>, BackupsError> {
        Ok(self.get().await?.screen(backup).await?)
    }

    async fn directory(&self, backup: &Backup, query: BackupFileQuery) -> Result<Vec<BackupEntry>, BackupsError> {
        Ok(self.get().await?.directory(backup, query).await?)
    }

    async fn file(&self, backup: &Backup, query: BackupFileQuery) -> Result<(Option<u64>, Upload), BackupsError> {
        Ok(self.get().await?.file(backup, query).await?)
    }

    fn check_notify(&self, settings: &Notify) -> Result<(), BackupsError> {
        waifud_vms::notify::check(settings).map_err(BackupsError::Invalid)
    }

    async fn test_notify(&self, settings: Notify) -> Result<(), BackupsError> {
        waifud_vms::notify::test(settings).await.map_err(BackupsError::Failed)
    }
}
