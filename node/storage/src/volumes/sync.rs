//! Makes a file or disk on another node equal to one here. Only chunks that differ are sent, so an interrupted copy
//! continues where it was. The target reads back each chunk that it has written, and compares its digest.
//!
//! ```text
//!   target: where it has data ─► source: some chunks' numbers ─► target: their digests ─► source: those that differ ─► …
//! ```

use super::{
    OpenDisk, VolumeError,
    error::at,
    shipment::{Receiver, Sender},
    wire::differences,
    work::Result,
};
use async_trait::async_trait;
use rustix::{
    fs::{SeekFrom, seek},
    io::Errno,
};
use std::{fs::File, io, ops::Range, os::unix::fs::FileExt as _, path::Path};
use waifud_model::digest::Blake3;

const CHUNK: u64 = 1 << 20;

/// How many chunks are compared at once. The pool's reserve is checked that often.
const WINDOW: usize = 64;

/// An open disk whose calls run on a thread that may block.
struct Blocking<'a>(Option<Box<dyn OpenDisk>>, &'a Path);

impl Blocking<'_> {
    async fn run<T: Send + 'static>(
        &mut self,
        doing: &'static str,
        work: impl FnOnce(&mut dyn OpenDisk) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let mut disk = self.0.take().ok_or_else(|| at(doing, self.1)(io::ErrorKind::NotConnected.into()))?;
        let done = tokio::task::spawn_blocking(move || (work(&mut *disk), disk)).await;
        let (result, disk) = done.map_err(|error| at(doing, self.1)(error.into()))?;
        self.0 = Some(disk);
        result.map_err(at(doing, self.1))
    }

    /// The numbers of the chunks that may have other bytes than zeros.
    async fn chunks(&mut self) -> Result<Vec<Range<u64>>> {
        let ranges = self.run("read", |disk| disk.data_ranges()).await?;
        Ok(joined(ranges.into_iter().map(|range| range.start / CHUNK..range.end.div_ceil(CHUNK)).collect()))
    }

    async fn close(self) -> Result<()> {
        let Some(disk) = self.0 else { return Ok(()) };
        disk.close().await.map_err(at("close", self.1))
    }
}

fn joined(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let touches = next.start <= last.end;
        last.end = if touches { last.end.max(next.end) } else { last.end };
        touches
    });
    ranges
}

fn contains(ranges: &[Range<u64>], number: u64) -> bool {
    ranges.get(ranges.partition_point(|range| range.end <= number)).is_some_and(|range| range.contains(&number))
}

fn read(disk: &mut dyn OpenDisk, number: u64) -> io::Result<(Vec<u8>, Blake3)> {
    let mut bytes = vec![0; disk.size().saturating_sub(number * CHUNK).min(CHUNK) as usize];
    disk.read_exact_at(&mut bytes, number * CHUNK)?;
    let digest = Blake3::of(&bytes);
    Ok((bytes, digest))
}

pub(super) async fn send(disk: Box<dyn OpenDisk>, path: &Path, sender: &mut Sender) -> Result<()> {
    let mut disk = Blocking(Some(disk), path);
    let theirs: Vec<Range<u64>> = sender.wire.reply().await?;
    let mut numbers = joined([disk.chunks().await?, theirs].concat()).into_iter().flatten();
    loop {
        let window: Vec<u64> = numbers.by_ref().take(WINDOW).collect();
        let digests: Vec<Option<Blake3>> = sender.wire.ask(&window).await?;
        if window.is_empty() {
            return disk.close().await;
        }
        for (number, theirs) in window.into_iter().zip(digests) {
            let (bytes, digest) = disk.run("read", move |disk| read(disk, number)).await?;
            if theirs == Some(digest) {
                sender.count(bytes.len());
            } else {
                sender.wire.send(&Some((number, digest))).await?;
                sender.send_data(&bytes).await?;
            }
        }
        sender.wire.send(&None::<()>).await?;
    }
}

pub(super) async fn receive(disk: Box<dyn OpenDisk>, path: &Path, receiver: &mut Receiver<'_>) -> Result<()> {
    let mut disk = Blocking(Some(disk), path);
    let had = disk.chunks().await?;
    receiver.wire.answer(&had).await?;
    loop {
        let window: Vec<u64> = receiver.wire.receive().await?;
        if window.is_empty() {
            disk.run("write", |disk| disk.flush()).await?;
            disk.close().await?;
            return receiver.wire.answer(window).await;
        }
        receiver.check_room().await?;
        let known: Vec<_> = window.into_iter().map(|number| contains(&had, number).then_some(number)).collect();
        let digests = disk.run("read", move |disk| {
            let digest = |number: Option<u64>| number.map(|number| Ok(read(disk, number)?.1)).transpose();
            known.into_iter().map(digest).collect::<io::Result<Vec<_>>>()
        });
        receiver.wire.answer(digests.await?).await?;
        while let Some((number, digest)) = receiver.wire.receive::<Option<(u64, Blake3)>>().await? {
            let (bytes, has_data) = (receiver.wire.bytes().await?, contains(&had, number));
            let write = move |disk: &mut dyn OpenDisk| {
                let old = has_data.then(|| read(disk, number)).transpose()?.map(|(old, _)| old);
                if old.as_ref().is_some_and(|old| old.len() != bytes.len()) {
                    return Ok(false);
                }
                for run in differences(&bytes, old.as_deref()) {
                    disk.write_all_at(&bytes[run.clone()], number * CHUNK + run.start as u64)?;
                }
                Ok(read(disk, number)?.1 == digest)
            };
            if !disk.run("write", write).await? {
                let why = format!("the copy differs from the original in its MiB number {number}");
                return Err(VolumeError::Unusable { path: path.to_owned(), why });
            }
        }
    }
}

/// A file with its own bytes, whatever its format is, and its length.
#[derive(Debug)]
pub(super) struct PlainFile(pub(super) File, pub(super) u64);

#[async_trait]
impl OpenDisk for PlainFile {
    fn size(&self) -> u64 {
        self.1
    }

    fn data_ranges(&mut self) -> io::Result<Vec<Range<u64>>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        loop {
            match seek(&self.0, SeekFrom::Data(ranges.last().map_or(0, |last| last.end))) {
                Ok(start) => ranges.push(start..seek(&self.0, SeekFrom::Hole(start))?),
                Err(Errno::NXIO) => return Ok(ranges),
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn read_exact_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write_all_at(&mut self, data: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(data, offset)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.sync_all()
    }

    async fn close(self: Box<Self>) -> io::Result<()> {
        Ok(())
    }
}
