//! Makes a file or disk on another node equal to one here. Only pieces that differ are sent, so an interrupted copy
//! continues where it was. The target reads back each piece that it has written, and compares its digest.
//!
//! ```text
//!   target: where it has data ─► source: some pieces ─► target: their digests ─► source: those that differ ─► …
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
use std::{collections::BTreeSet, fs::File, io, ops::Range, os::unix::fs::FileExt as _, path::Path};
use waifud_model::digest::Blake3;

/// No piece crosses a multiple of this.
const CHUNK: u64 = 1 << 20;

/// A disk is compared with its replica in so many parts: one for each hour of a week.
pub const SLICES: u64 = 7 * 24;

/// How many pieces are compared at once.
const WINDOW: usize = 64;
/// The pool's reserve is checked before each window, and after so many written pieces. Guests are paused when half of it is gone.
const CHECK_EVERY: u64 = 8;

/// An open disk whose calls run on a thread that may block.
pub(super) struct Blocking<'a>(pub(super) Option<Box<dyn OpenDisk>>, pub(super) &'a Path);

impl Blocking<'_> {
    pub(super) async fn run<T: Send + 'static>(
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

    pub(super) async fn close(self) -> Result<()> {
        let Some(disk) = self.0 else { return Ok(()) };
        disk.close().await.map_err(at("close", self.1))
    }
}

pub(super) fn joined(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let touches = next.start <= last.end;
        last.end = if touches { last.end.max(next.end) } else { last.end };
        touches
    });
    ranges
}

/// The parts of `0..size` outside these ranges.
pub(super) fn outside(ranges: Vec<Range<u64>>, size: u64) -> Vec<Range<u64>> {
    let ranges = joined(ranges);
    let starts = [0].into_iter().chain(ranges.iter().map(|range| range.end));
    let ends = ranges.iter().map(|range| range.start.min(size)).chain([size]);
    starts.zip(ends).map(|(start, end)| start..end).filter(|gap| !gap.is_empty()).collect()
}

pub(super) fn contains(ranges: &[Range<u64>], number: u64) -> bool {
    ranges.get(ranges.partition_point(|range| range.end <= number)).is_some_and(|range| range.contains(&number))
}

/// Reads where a disk has data, and closes it.
pub(super) async fn data_ranges(disk: Box<dyn OpenDisk>, path: &Path) -> Result<Vec<Range<u64>>> {
    let mut disk = Blocking(Some(disk), path);
    let ranges = disk.run("read", |disk| disk.data_ranges()).await?;
    disk.close().await.map(|()| ranges)
}

/// Cuts ranges at the ends of chunks.
pub(super) fn pieces(ranges: Vec<Range<u64>>) -> impl Iterator<Item = Range<u64>> {
    joined(ranges).into_iter().flat_map(|Range { start, end }| {
        (start / CHUNK..end.div_ceil(CHUNK)).map(move |number| start.max(number * CHUNK)..end.min((number + 1) * CHUNK))
    })
}

/// Reads as much of a piece as the disk has.
pub(super) fn read(disk: &mut dyn OpenDisk, piece: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; disk.size().min(piece.end).saturating_sub(piece.start).min(CHUNK) as usize];
    if !bytes.is_empty() {
        disk.read_exact_at(&mut bytes, piece.start)?;
    }
    Ok(bytes)
}

/// Copies a disk durably into one that has only zeros, and closes both.
pub(super) async fn copy(from: (Box<dyn OpenDisk>, &Path), to: (Box<dyn OpenDisk>, &Path)) -> Result<()> {
    let (mut from, mut to) = (Blocking(Some(from.0), from.1), Blocking(Some(to.0), to.1));
    for number in from.chunks().await?.into_iter().flatten() {
        let start = number * CHUNK;
        let bytes = from.run("read", move |disk| read(disk, &(start..start + CHUNK))).await?;
        if !differences(&bytes, None).is_empty() {
            to.run("write", move |disk| disk.write_all_at(&bytes, start)).await?;
        }
    }
    to.run("write", |disk| disk.flush()).await?;
    tokio::try_join!(from.close(), to.close()).map(drop)
}

/// Where within `ranges` the first disk differs from the second, which may be smaller.
pub(super) async fn changed(
    disks: [Box<dyn OpenDisk>; 2],
    path: &Path,
    ranges: Vec<Range<u64>>,
) -> Result<Vec<Range<u64>>> {
    let ([mut new, mut old], mut found) = (disks.map(|disk| Blocking(Some(disk), path)), Vec::new());
    for piece in pieces(ranges) {
        let [first, second] = [piece.clone(), piece.clone()];
        let (new, mut old) = tokio::try_join!(
            new.run("read", move |disk| read(disk, &first)),
            old.run("read", move |disk| read(disk, &second))
        )?;
        old.resize(new.len(), 0);
        let at = |offset: usize| piece.start + offset as u64;
        found.extend(differences(&new, Some(&old)).into_iter().map(|run| at(run.start)..at(run.end)));
    }
    tokio::try_join!(new.close(), old.close()).map(|_| found)
}

/// A digest of some [slices](SLICES) of a disk. It does not depend on which zeros are holes.
pub(super) async fn digest(disk: Box<dyn OpenDisk>, path: &Path, slices: &BTreeSet<u64>) -> Result<Blake3> {
    let (size, mut disk) = (disk.size(), Blocking(Some(disk), path));
    let mut sum = Blake3::of(&size.to_be_bytes());
    let is_meant = |number: &u64| slices.contains(&(number * SLICES / size.div_ceil(CHUNK)));
    for number in disk.chunks().await?.into_iter().flatten().filter(is_meant) {
        let add = move |disk: &mut dyn OpenDisk| {
            let bytes = read(disk, &(number * CHUNK..(number + 1) * CHUNK))?;
            let next = [&sum.0[..], &number.to_be_bytes(), &Blake3::of(&bytes).0].concat();
            Ok(if differences(&bytes, None).is_empty() { sum } else { Blake3::of(&next) })
        };
        sum = disk.run("read", add).await?;
    }
    disk.close().await.map(|()| sum)
}

/// With `only`, the target differs nowhere else.
pub(super) async fn send(
    disk: Box<dyn OpenDisk>,
    path: &Path,
    only: Option<Vec<Range<u64>>>,
    sender: &mut Sender,
) -> Result<()> {
    let mut disk = Blocking(Some(disk), path);
    let theirs: Vec<Range<u64>> = sender.wire.reply().await?;
    let bytes_of = |chunks: &Range<u64>| chunks.start * CHUNK..chunks.end * CHUNK;
    let mut pieces = pieces(match only {
        Some(ranges) => ranges,
        None => disk.chunks().await?.iter().chain(&theirs).map(bytes_of).collect(),
    });
    loop {
        let window: Vec<_> = pieces.by_ref().take(WINDOW).collect();
        let digests: Vec<Option<Blake3>> = sender.wire.ask(&window).await?;
        if window.is_empty() {
            return disk.close().await;
        }
        for (piece, theirs) in window.into_iter().zip(digests) {
            let start = piece.start;
            let with_digest =
                move |disk: &mut dyn OpenDisk| read(disk, &piece).map(|bytes| (Blake3::of(&bytes), bytes));
            let (digest, bytes) = disk.run("read", with_digest).await?;
            if theirs == Some(digest) {
                sender.count(bytes.len());
            } else {
                sender.wire.send(&Some((start, digest))).await?;
                sender.send_data(&bytes).await?;
            }
        }
        sender.wire.send(&None::<()>).await?;
    }
}

/// `is_whole` if the source does not know where the two differ.
pub(super) async fn receive(
    disk: Box<dyn OpenDisk>,
    path: &Path,
    is_whole: bool,
    receiver: &mut Receiver<'_>,
) -> Result<()> {
    let mut disk = Blocking(Some(disk), path);
    let had = if is_whole { disk.chunks().await? } else { Vec::new() };
    let may_have_data = |start: u64| !is_whole || contains(&had, start / CHUNK);
    receiver.wire.answer(&had).await?;
    let mut written: u64 = 0;
    loop {
        let window: Vec<Range<u64>> = receiver.wire.receive().await?;
        if window.is_empty() {
            disk.run("write", |disk| disk.flush()).await?;
            disk.close().await?;
            return receiver.wire.answer(window).await;
        }

        receiver.check_room().await?;
        let known: Vec<_> = window.into_iter().map(|piece| may_have_data(piece.start).then_some(piece)).collect();
        let digests = disk.run("read", move |disk| {
            let digest = |piece: Option<_>| piece.map(|piece| Ok(Blake3::of(&read(disk, &piece)?))).transpose();
            known.into_iter().map(digest).collect::<io::Result<Vec<_>>>()
        });
        receiver.wire.answer(digests.await?).await?;
        while let Some((start, digest)) = receiver.wire.receive::<Option<(u64, Blake3)>>().await? {
            let (bytes, has_data) = (receiver.wire.bytes().await?, may_have_data(start));
            written += 1;
            if written.is_multiple_of(CHECK_EVERY) {
                receiver.check_room().await?;
            }
            let write = move |disk: &mut dyn OpenDisk| {
                let piece = start..start + bytes.len() as u64;
                let old = has_data.then(|| read(disk, &piece)).transpose()?;
                if old.as_ref().is_some_and(|old| old.len() != bytes.len()) {
                    return Ok(false);
                }
                for run in differences(&bytes, old.as_deref()) {
                    disk.write_all_at(&bytes[run.clone()], start + run.start as u64)?;
                }
                Ok(Blake3::of(&read(disk, &piece)?) == digest)
            };
            if !disk.run("write", write).await? {
                let why = format!("the copy differs from the original in its MiB number {}", start / CHUNK);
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
