//! Finds where a disk differs between two snapshots, without reading its data.
//!
//! If the new snapshot lies on the old one, the files above that one have the changes. With reflinks, the two are copies of
//! one file: a cluster is equal if both files have it at the same offset, and still share its blocks.

use super::{DirPool, tables::Tables};
use crate::images::qcow2::{COMPRESSED, COPIED, OFFSET_MASK};
use crate::volumes::{
    Which,
    base::header,
    error::at,
    sync::joined,
    work::{Result, on_thread},
};
use std::{
    io,
    ops::Range,
    path::{Path, PathBuf},
    process::Command,
};
use waifud_model::ids::{SnapshotId, VmId};

/// A flag of an L2 entry.
const ZERO: u64 = 1;

/// A range of a file, and the address of its first byte in the file system; none if that does not identify its content.
type Extent = (Range<u64>, Option<u64>);

impl DirPool {
    pub(super) async fn changed_ranges(
        &self,
        vm: VmId,
        which: &Which,
        [old, new]: [SnapshotId; 2],
    ) -> Result<Option<Vec<Range<u64>>>> {
        if self.altered(vm).await?.contains(&old) {
            return Ok(None);
        }
        let (tree, new) = self.find(vm, which, Some(new)).await?;
        let Some(old) = tree.file(&which.file(vm), Some(old)) else { return Ok(None) };
        let chain: Vec<_> = tree.chain(&new).map(|name| self.dir.join(name)).collect();
        let files = [old, &new].map(|name| self.dir.join(name));
        match chain.iter().position(|file| *file == files[0]) {
            Some(above) => self.written(&chain[..above]).await.map(Some),
            None if self.features().reflinks => on_thread(&files, between_copies).await,
            None => Ok(None),
        }
    }

    /// The ranges that these files have themselves.
    pub(super) async fn written(&self, layers: &[PathBuf]) -> Result<Vec<Range<u64>>> {
        let mut ranges = Vec::new();
        for layer in layers {
            ranges.extend(self.tool.written(layer).await?);
        }
        Ok(ranges)
    }
}

fn between_copies([old, new]: &[PathBuf; 2]) -> Result<Option<Vec<Range<u64>>>> {
    let (headers, tables) = ([header(old)?, header(new)?], [Tables::open(old)?, Tables::open(new)?]);
    let cluster = tables[0].cluster;
    if headers[0].backing != headers[1].backing
        || cluster != tables[1].cluster
        || !headers.iter().all(|header| header.is_plain())
    {
        return Ok(None);
    }
    let unshared = unshared(&[extents(old)?, extents(new)?]);
    let is_shared = |offset: u64| {
        let next = unshared.get(unshared.partition_point(|range| range.end <= offset));
        next.is_none_or(|range| range.start >= offset + cluster)
    };
    let mut changed = Vec::new();
    for number in 0..tables[1].l1.len() {
        let pairs = tables[0].l2(number)?.into_iter().zip(tables[1].l2(number)?);
        for (index, (old, new)) in (number as u64 * (cluster / 8)..).zip(pairs) {
            let has_data = new & OFFSET_MASK != 0 && new & ZERO == 0;
            if (old ^ new) & !COPIED != 0 || new & COMPRESSED != 0 || (has_data && !is_shared(new & OFFSET_MASK)) {
                changed.push(index * cluster..(index + 1) * cluster);
            }
        }
    }
    Ok(Some(joined(changed)))
}

/// The extents of a file, without those that read as zeros. `filefrag` makes the call `FIEMAP`, which would need unsafe code.
fn extents(file: &Path) -> Result<Vec<Extent>> {
    let run = || {
        let output = Command::new("filefrag").args(["-e", "-s", "-b1"]).arg(file).env("LC_ALL", "C").output()?;
        let parsed = parse(&String::from_utf8_lossy(&output.stdout)).filter(|_| output.status.success());
        parsed
            .ok_or_else(|| io::Error::other(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr))))
    };
    run().map_err(at("run filefrag on", file))
}

/// None without any extent, because each qcow2 file has a header.
fn parse(report: &str) -> Option<Vec<Extent>> {
    let mut found = Vec::new();
    for line in report.lines().filter(|line| line.trim_start().starts_with(|first: char| first.is_ascii_digit())) {
        let [_, logical, physical, length, .., flags] = line.split(':').collect::<Vec<_>>()[..] else { return None };
        let number = |text: &str| text.split("..").next()?.trim().parse::<u64>().ok();
        let (start, flags) = (number(logical)?, flags.trim().split(',').collect::<Vec<_>>());
        // The extents of compressed data, for example, have one address for all their parts.
        let is_plain = flags.iter().all(|flag| ["", "shared", "merged", "last", "eof"].contains(flag));
        if !flags.contains(&"unwritten") {
            found.push((start..start + number(length)?, is_plain.then_some(number(physical)?)));
        }
    }
    Some(found).filter(|found| !found.is_empty() && found.is_sorted_by_key(|(range, _)| range.start))
}

/// The ranges in which two files have neither the same blocks nor both a hole.
fn unshared(files: &[Vec<Extent>; 2]) -> Vec<Range<u64>> {
    let mut ends: Vec<_> = files.iter().flatten().flat_map(|(range, _)| [range.start, range.end]).collect();
    ends.sort_unstable();
    ends.dedup();
    let address = |extents: &[Extent], offset: u64| {
        let (range, first) = extents.get(extents.partition_point(|(range, _)| range.end <= offset))?;
        range.contains(&offset).then(|| first.map(|first| first + (offset - range.start)))
    };
    let differs = |offset: u64| match [address(&files[0], offset), address(&files[1], offset)] {
        [Some(None), _] => true,
        [old, new] => old != new,
    };
    joined(ends.windows(2).map(|pair| pair[0]..pair[1]).filter(|range| differs(range.start)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_same_blocks_and_holes_count_as_equal() {
        let old = "File size of /a is 70 (70 blocks of 1 bytes)
             ext:     logical_offset:        physical_offset: length:   expected: flags:
               0:        0..      29:        100..       129:     30:             shared
               1:       40..      49:        300..       309:     10:        130: encoded,shared
               2:       60..      69:        400..       409:     10:        310: last,eof
            /a: 3 extents found";
        let new = "0:        0..       9:        100..       109:     10:             shared
               1:       10..      19:        900..       909:     10:        110:
               2:       20..      29:        120..       129:     10:        910: shared
               3:       30..      39:        500..       509:     10:        130: unwritten
               4:       40..      49:        300..       309:     10:        510: last,encoded,shared";
        assert_eq!(unshared(&[old, new].map(|report| parse(report).unwrap())), [10..20, 40..50, 60..70]);
        assert_eq!([parse("/a: 0 extents found"), parse("0: 0.. 9: x: 10:")], [None, None]);
    }
}
