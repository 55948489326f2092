//! Finds where a volume differs between two snapshots, by the records of an incremental stream. `zfs diff` works only for
//! file systems.

use super::{
    streams::{spawn, succeed},
    tool::{Dataset, failed},
};
use crate::volumes::{pool::Changes, sync::outside, work::Result};
use std::{io, ops::Range, process::Stdio};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::{ChildStdout, Command},
};

/// The object with a volume's data (`ZVOL_OBJ`).
const DATA: &str = "object = 1 ";

pub(super) async fn between(old: &Dataset, new: &Dataset) -> Result<Changes> {
    let mut send = spawn(&["send", "-c", "-i", &old.name, &new.name])?;
    let records = read_records(send.stdout.take(), new.size).await;
    let sent = succeed("send", send).await;
    let [written, freed] = records.map_err(|error| failed("send", format!("zstream dump: {error}")))?;
    // A volume's device shows no holes, and ZFS also reports some that have never been written.
    let data = Some(outside(freed.clone(), new.size));
    sent.map(|()| Changes { ranges: [written, freed].concat(), data })
}

/// The ranges that a stream writes, and those that it frees.
async fn read_records(stream: Option<ChildStdout>, size: u64) -> io::Result<[Vec<Range<u64>>; 2]> {
    let stream: Stdio = stream.ok_or(io::ErrorKind::BrokenPipe)?.try_into()?;
    let mut dump =
        Command::new("zstream").args(["dump", "-v"]).stdin(stream).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut lines = BufReader::new(dump.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?).lines();
    let (mut found, mut has_ended) = ([Vec::new(), Vec::new()], false);
    while let Some(line) = lines.next_line().await? {
        let (ranges, length) = match line.split_once(' ') {
            Some(("WRITE", rest)) if rest.starts_with(DATA) => (&mut found[0], " logical_size = "),
            Some(("FREE", rest)) if rest.starts_with(DATA) => (&mut found[1], " length = "),
            Some((kind, _)) => {
                has_ended |= kind == "END";
                continue;
            }
            None => continue,
        };
        // A length of -1 means all the rest.
        let field = |name| Some(line.split_once(name)?.1.split(' ').next()?.parse::<i64>().ok()?.cast_unsigned());
        let (offset, length) = field(" offset = ").zip(field(length)).ok_or_else(|| io::Error::other(line.clone()))?;
        ranges.push(offset.min(size)..offset.saturating_add(length).min(size));
    }
    // It also succeeds if it has stopped at a wrong checksum.
    if dump.wait().await?.success() && has_ended { Ok(found) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}
