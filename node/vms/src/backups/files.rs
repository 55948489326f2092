//! Reads single files in the disks of a backup.

use super::{Backups, Result, blocking, catalog};
use bytes::Bytes;
use std::io::{self, BufWriter, Write};
use tokio::sync::{mpsc, oneshot};
use waifud_api::backup::{BackupEntry, BackupFileQuery};
use waifud_backup::{BackupError, GuestFiles};
use waifud_control::ports::Upload;
use waifud_model::{backup::Backup, size::ByteSize};

/// The size of the pieces in which a file is sent, and how many may wait for a slow client.
const PIECE: usize = 256 << 10;
const WAITING: usize = 4;

type Open = Box<dyn FnOnce() -> std::result::Result<GuestFiles, BackupError> + Send>;

struct Sender(mpsc::Sender<io::Result<Bytes>>);

impl Write for Sender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Ok(Bytes::copy_from_slice(bytes))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Backups {
    pub async fn directory(&self, backup: &Backup, query: BackupFileQuery) -> Result<Vec<BackupEntry>> {
        let open = self.opener(backup, &query).await?;
        let entries = blocking(move || open()?.list(query.partition, query.path.as_deref().unwrap_or("/"))).await?;
        let shown = entries.into_iter().map(|entry| BackupEntry {
            name: entry.name,
            kind: entry.kind.to_owned(),
            size: ByteSize::bytes(entry.size),
        });
        Ok(shown.collect())
    }

    pub async fn file(&self, backup: &Backup, query: BackupFileQuery) -> Result<(u64, Upload)> {
        let open = self.opener(backup, &query).await?;
        let (found, size) = oneshot::channel();
        let (sender, mut pieces) = mpsc::channel(WAITING);
        let copy = tokio::spawn(blocking(move || {
            let files = open()?;
            let path = query.path.as_deref().unwrap_or("/");
            found.send(files.size(query.partition, path)?).map_err(|_| BackupError::Cancelled)?;
            let mut out = BufWriter::with_capacity(PIECE, Sender(sender.clone()));
            let copied = files.get(query.partition, path, &mut out).map_err(io::Error::other).and_then(|_| out.flush());
            copied.or_else(|error| sender.blocking_send(Err(error))).map_err(|_| BackupError::Cancelled)
        }));
        let Ok(size) = size.await else {
            let ended = copy.await.map_err(|error| BackupError::Other(error.to_string()))?;
            return Err(ended.err().unwrap_or(BackupError::Cancelled.into()));
        };
        Ok((size, Box::pin(futures::stream::poll_fn(move |context| pieces.poll_recv(context)))))
    }

    async fn opener(&self, backup: &Backup, query: &BackupFileQuery) -> Result<Open> {
        let file = catalog::disk_file(query.disk.as_ref());
        if !backup.disks.contains_key(&file) {
            let known = backup.disks.keys().cloned().collect::<Vec<_>>().join(", ");
            return Err(BackupError::NoFile(format!("the backup has no {file}, only {known}")).into());
        }
        let repository = self.repository(&self.target(&backup.target).await?).await?;
        let id = backup.id.to_string();
        Ok(Box::new(move || repository.files(&id, &file)))
    }
}
