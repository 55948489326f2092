//! Reads files and directories in the disks of a backup.

use super::{Backups, Result, blocking, catalog};
use bytes::Bytes;
use std::io::{self, BufWriter, Write};
use tokio::sync::{mpsc, oneshot};
use waifud_api::{
    backup::{BackupEntry, BackupFileQuery},
    doctor::{Check, Finding},
    time::Time,
};
use waifud_backup::{BackupError, Entry, Kind, Place, Tree};
use waifud_control::ports::Upload;
use waifud_hypervisor::Accel;
use waifud_model::{app::DATA_DISK, backup::Backup, size::ByteSize, time::Timestamp};

/// The size of the pieces in which a file is sent, and how many may wait for a slow client.
const PIECE: usize = 256 << 10;
const WAITING: usize = 4;

type Open = Box<dyn FnOnce() -> std::result::Result<Tree, BackupError> + Send>;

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
        let entries = blocking(move || {
            let path = query.path.as_deref().unwrap_or("/");
            if query.itself { Ok(vec![open()?.entry(path)?]) } else { open()?.list(path) }
        });
        Ok(entries.await?.into_iter().map(shown).collect())
    }

    /// The size of an archive is not known in advance.
    pub async fn file(&self, backup: &Backup, query: BackupFileQuery) -> Result<(Option<u64>, Upload)> {
        let open = self.opener(backup, &query).await?;
        let (found, size) = oneshot::channel();
        let (sender, mut pieces) = mpsc::channel(WAITING);
        let copy = tokio::spawn(blocking(move || {
            let mut files = open()?;
            let path = query.path.as_deref().unwrap_or("/");
            let size = if query.archive { files.entry(path).map(|_| None)? } else { Some(files.size(path)?) };
            found.send(size).map_err(|_| BackupError::Cancelled)?;
            let mut out = BufWriter::with_capacity(PIECE, Sender(sender.clone()));
            let copied = if query.archive { files.pack(path, &mut out) } else { files.get(path, &mut out).map(drop) };
            // The client's next request may come as soon as it has the last byte, and should find the appliance free.
            drop(files);
            let copied = copied.map_err(io::Error::other).and_then(|()| out.flush());
            copied.or_else(|error| {
                // The client sees only that the answer breaks off.
                if !sender.is_closed() {
                    tracing::warn!(%error, "could not read files in a backup");
                }
                sender.blocking_send(Err(error)).map_err(|_| BackupError::Cancelled)
            })
        }));
        let Ok(size) = size.await else {
            let ended = copy.await.map_err(|error| BackupError::Other(error.to_string()))?;
            return Err(ended.err().unwrap_or(BackupError::Cancelled.into()));
        };
        Ok((size, Box::pin(futures::stream::poll_fn(move |context| pieces.poll_recv(context)))))
    }

    /// Which file systems this node can read, if the cluster has a target. libguestfs is optional, so lacking it is no fault.
    pub async fn files_finding(&self) -> Option<Finding> {
        self.node.consensus.read(|view| view.backup_targets()).await.ok()?.first()?;
        let seen = match self.readers.lack() {
            None => "files can be read from ext4, XFS, btrfs, NTFS, FAT and LVM".to_owned(),
            Some(command) => format!("files can be read only from ext4; for XFS, btrfs, NTFS, FAT and LVM: {command}"),
        };
        Some(Finding::well(Check::Backups, seen).about("files in backups"))
    }

    async fn opener(&self, backup: &Backup, query: &BackupFileQuery) -> Result<Open> {
        let of_app = DATA_DISK.parse().ok().filter(|name| backup.disks.contains_key(&catalog::disk_file(Some(name))));
        let disk = match &query.disk {
            // The root disk of an app has only its template.
            None if of_app.is_some() && self.describe(backup).await?.0.spec.hardware.is_app => of_app,
            named => named.clone(),
        };
        let file = catalog::disk_file(disk.as_ref());
        if !backup.disks.contains_key(&file) {
            let known = Vec::from_iter(backup.disks.keys().filter_map(|file| catalog::data_disk(file)));
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(BackupError::NoFile(format!("the backup has no such disk; its data disks are: {known}")).into());
        }
        let repository = self.repository(&self.target(&backup.target).await?).await?;
        let id = backup.id.to_string();
        let place = Place { partition: query.partition, volume: query.volume.clone(), is_on_data_disk: disk.is_some() };
        let readers = self.readers.clone();
        let emulate = *self.node.domains.accel.borrow() == Accel::Tcg;
        Ok(Box::new(move || repository.files(&id, &file)?.open(&place, &readers, emulate)))
    }
}

fn shown(entry: Entry) -> BackupEntry {
    let kind = match entry.kind {
        Kind::File => "file",
        Kind::Directory => "directory",
        Kind::Link => "link",
        Kind::Other => "other",
    };
    BackupEntry {
        name: entry.name,
        kind: kind.to_owned(),
        size: ByteSize::bytes(entry.size),
        mode: Some(format!("{:04o}", entry.mode)),
        owner: Some(format!("{}:{}", entry.owner, entry.group)),
        modified_at: Some(Time(Timestamp(entry.modified.saturating_mul(1000)))),
    }
}
