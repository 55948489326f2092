//! Turns an open disk into the bytes of one qcow2 or raw file, in their order.
//!
//! `qemu-img` can write qcow2 only where it can seek, so it would need room for a copy on a node that may be full. Here, all
//! tables come before the data (`docs/interop/qcow2.rst` in QEMU's sources):
//!
//! ```text
//!   header, table of reference counts, their blocks, L1 table, L2 tables, data
//! ```

use super::{
    OpenDisk,
    empty::{CLUSTER, header, l1_entries},
    sync::{Blocking, contains, joined, pieces, read},
    work::Result,
};
use crate::images::qcow2::COPIED;
use std::{fmt, iter, ops::Range, path::Path};
use waifud_model::template::ImageFormat;

/// How many entries of a table, and how many reference counts, fit into a cluster.
const ENTRIES: u64 = CLUSTER / 8;
const COUNTS: u64 = CLUSTER / 2;

type Lazy<T> = Box<dyn Iterator<Item = T> + Send>;

pub struct Export {
    /// The length of the file.
    pub length: u64,
    disk: Blocking<'static>,
    /// The bytes before the data. They are made on demand, because each TiB needs 160 MiB of them.
    tables: Lazy<u8>,
    /// The parts of the disk that follow.
    pieces: Lazy<Range<u64>>,
    /// The disk has only zeros elsewhere.
    data: Vec<Range<u64>>,
}

impl Export {
    pub async fn new(disk: Box<dyn OpenDisk>, format: ImageFormat) -> Result<Self> {
        let size = disk.size();
        let mut disk = Blocking(Some(disk), Path::new("the disk"));
        let data = disk.run("read", |disk| disk.data_ranges()).await?;
        let clusters = in_units(&data, CLUSTER);
        let ((length, tables), ranges) = if format == ImageFormat::Qcow2 {
            let ranges = clusters.iter().map(|run| run.start * CLUSTER..run.end * CLUSTER).collect();
            (qcow2_tables(size, clusters), ranges)
        } else {
            ((size, Box::new(iter::empty()) as Lazy<u8>), iter::once(0..size).collect())
        };
        Ok(Self { length, disk, tables, pieces: Box::new(pieces(ranges)), data })
    }

    /// The next bytes of the file; none at its end.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>> {
        let table: Vec<_> = self.tables.by_ref().take(CLUSTER as usize).collect();
        if !table.is_empty() {
            return Ok(Some(table));
        }
        let Some(piece) = self.pieces.next() else { return Ok(None) };
        let length = (piece.end - piece.start) as usize;
        let next_data = self.data.get(self.data.partition_point(|range| range.end <= piece.start));
        if next_data.is_none_or(|range| range.start >= piece.end) {
            return Ok(Some(vec![0; length]));
        }
        let mut bytes = self.disk.run("read", move |disk| read(disk, &piece)).await?;
        // The disk may end within its last cluster.
        bytes.resize(length, 0);
        Ok(Some(bytes))
    }

    pub async fn close(self) -> Result<()> {
        self.disk.close().await
    }
}

impl fmt::Debug for Export {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Export").field("length", &self.length).finish_non_exhaustive()
    }
}

/// The numbers of the units that these ranges touch.
fn in_units(ranges: &[Range<u64>], unit: u64) -> Vec<Range<u64>> {
    joined(ranges.iter().map(|range| range.start / unit..range.end.div_ceil(unit)).collect())
}

/// The length of a file with these clusters of a disk, and all that comes before them.
fn qcow2_tables(size: u64, data: Vec<Range<u64>>) -> (u64, Lazy<u8>) {
    let count = |ranges: &[Range<u64>]| ranges.iter().map(|range| range.end - range.start).sum::<u64>();
    let l2 = in_units(&data, ENTRIES);
    let l1_clusters = l1_entries(size).div_ceil(ENTRIES);
    // Each block also counts itself, and at most one cluster of the table.
    let blocks = (1 + l1_clusters + count(&l2) + count(&data)).div_ceil(COUNTS - 2);
    let table_clusters = blocks.div_ceil(ENTRIES);

    let blocks_at = 1 + table_clusters;
    let l1_at = blocks_at + blocks;
    let l2_at = l1_at + l1_clusters;
    let data_at = l2_at + count(&l2);
    let end = data_at + count(&data);

    let in_l2 = l2.clone().into_iter().flat_map(|run| run.start * ENTRIES..run.end * ENTRIES);
    let bytes = padded(header(size, table_clusters, l1_at).into_iter(), 1)
        .chain(padded((blocks_at..l1_at).flat_map(|block| (block * CLUSTER).to_be_bytes()), table_clusters))
        .chain(padded((0..end).flat_map(|_| 1_u16.to_be_bytes()), blocks))
        .chain(entries(0..l1_clusters * ENTRIES, l2, l2_at))
        .chain(entries(in_l2, data, data_at));
    (end * CLUSTER, Box::new(bytes))
}

fn padded(bytes: impl Iterator<Item = u8>, clusters: u64) -> impl Iterator<Item = u8> {
    bytes.chain(iter::repeat(0)).take((clusters * CLUSTER) as usize)
}

/// An entry for each number. Those that are `present` point to the clusters from `first` on.
fn entries(numbers: impl Iterator<Item = u64>, present: Vec<Range<u64>>, first: u64) -> impl Iterator<Item = u8> {
    let mut clusters = first..;
    numbers.flat_map(move |number| {
        let cluster = contains(&present, number).then(|| clusters.next()).flatten();
        cluster.map_or(0, |cluster| COPIED | (cluster * CLUSTER)).to_be_bytes()
    })
}
