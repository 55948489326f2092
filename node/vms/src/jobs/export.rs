//! Sends a disk to a user as one file. Like a backup, it reads a snapshot, and only merges and moves wait for it.

use super::{
    Jobs, Result,
    queue::{Place, Work},
};
use std::{io, time::Duration};
use tokio::sync::mpsc;
use waifud_api::disk::{ExportFormat, ExportQuery};
use waifud_control::ports::Upload;
use waifud_model::{
    ids::{SnapshotId, VmId},
    size::ByteSize,
    template::ImageFormat,
};
use waifud_storage::volumes::{Export, UnusedDisk};
use waifud_tasks::Task;

/// How many pieces of a MiB may wait for the client.
const WAITING: usize = 4;
/// A download that was paused must not hold up the VM's backups for ever.
const STALLED_AFTER: Duration = Duration::from_mins(5);

impl Jobs {
    /// [`Self::export_unused`] for a snapshot, or for the VM as it is.
    pub async fn export_disk(
        &self,
        task: &Task,
        vm: VmId,
        from: Option<SnapshotId>,
        query: &ExportQuery,
    ) -> Result<(u64, Upload)> {
        let job = self.job(vm, task);
        let lease = job.start(Work::Backup).await?;
        let turn = self.turn(&job).await?;
        self.merge_before_reading(&job).await;
        let snapshot = self.source(&job, from).await?;
        drop(turn);
        let disk = self.pools.in_snapshot(vm, &snapshot, query.disk.as_ref()).await?;
        self.export_unused(task, disk, query.format, Some(lease)).await
    }

    /// The length and the bytes of the file. The task ends with them; after a failure, they are fewer than that length.
    pub async fn export_unused(
        &self,
        task: &Task,
        disk: UnusedDisk,
        format: ExportFormat,
        lease: Option<Place>,
    ) -> Result<(u64, Upload)> {
        let format = match format {
            ExportFormat::Qcow2 => ImageFormat::Qcow2,
            ExportFormat::Raw => ImageFormat::Raw,
        };
        let mut export = task.cancellable(Export::new(self.pools.open_unused(disk).await?, format)).await??;
        let length = export.length;
        let (sender, mut pieces) = mpsc::channel(WAITING);
        let task = task.clone();
        tokio::spawn(async move {
            let send = async {
                let mut done = 0;
                while let Some(piece) = export.next().await.map_err(io::Error::other)? {
                    done += piece.len() as u64;
                    let sent = sender.send_timeout(Ok(piece.into()), STALLED_AFTER).await;
                    sent.map_err(|_| io::Error::other("the client has stopped reading"))?;
                    task.progress(ByteSize::bytes(done), Some(ByteSize::bytes(length)));
                }
                Ok(())
            };
            let sent = task.cancellable(send).await.unwrap_or_else(|_| Err(io::Error::other("the task was cancelled")));
            let closed = export.close().await.map_err(io::Error::other);
            drop(lease);
            task.finish(sent.and(closed))
        });
        Ok((length, Box::pin(futures::stream::poll_fn(move |context| pieces.poll_recv(context)))))
    }
}
