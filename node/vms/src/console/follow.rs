//! Streams a guest's log: a part of it, optionally followed by new output.
//!
//! The file is read on demand. No notification mechanism works on all file systems, so a followed file is polled as
//! long as there is a reader.

use bytes::Bytes;
use futures::stream;
use std::{io, time::Duration};
use waifud_api::console::LogsQuery;
use waifud_control::ports::Log;
use waifud_hypervisor::serial::{
    SerialLogs,
    log_files::{LogFiles, Part},
};
use waifud_model::ids::VmId;

/// How often to poll a followed log: often enough for a person.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Streams the requested part of the log.
pub(super) async fn log(logs: SerialLogs, vm: VmId, asked: LogsQuery) -> io::Result<Log> {
    let (log, part) = blocking({
        let logs = logs.clone();
        move || begin(&logs, vm, asked)
    })
    .await?;
    let reading = LogReader { logs, vm, log, at: part.begin, end: (!asked.follow).then_some(part.end) };
    let bytes = stream::try_unfold(reading, LogReader::next);
    Ok(Log { offset: part.begin, bytes: Box::pin(bytes) })
}

fn begin(logs: &SerialLogs, vm: VmId, asked: LogsQuery) -> io::Result<(Option<LogFiles>, Part)> {
    let Some(log) = logs.open(vm)? else { return Ok((None, Part { begin: 0, end: 0 })) };
    let mut part = logs.boot_range(vm, &log, asked.previous)?;
    if let Some(from) = asked.from {
        // An offset behind the end is from a time when the log had more files. The newest file was begun since.
        part.begin = if from <= part.end { from.max(log.first_kept()?) } else { part.begin.max(log.newest_file()) };
    } else if let Some(lines) = asked.tail {
        part.begin = log.tail(part, lines)?;
    }
    Ok((Some(log), part))
}

struct LogReader {
    logs: SerialLogs,
    vm: VmId,
    /// None until it exists.
    log: Option<LogFiles>,
    at: u64,
    /// None: no end, keep following.
    end: Option<u64>,
}

enum ReadOutcome {
    Bytes(Vec<u8>),
    NotYet,
    End,
}

impl LogReader {
    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        loop {
            let outcome;
            (self, outcome) = blocking(move || {
                let outcome = self.try_read()?;
                Ok((self, outcome))
            })
            .await?;
            match outcome {
                ReadOutcome::Bytes(bytes) => return Ok(Some((bytes.into(), self))),
                ReadOutcome::NotYet => tokio::time::sleep(CHECK_INTERVAL).await,
                ReadOutcome::End => return Ok(None),
            }
        }
    }

    fn try_read(&mut self) -> io::Result<ReadOutcome> {
        let follows = self.end.is_none();
        let Some(log) = &mut self.log else {
            self.log = self.logs.open(self.vm)?;
            return Ok(if follows { ReadOutcome::NotYet } else { ReadOutcome::End });
        };
        // If the reader is slower than the guest, the space at its offset may have been freed.
        self.at = log.next_kept(self.at)?;
        let bytes = log.read(self.at, self.end.unwrap_or(u64::MAX))?;
        if !bytes.is_empty() {
            self.at += bytes.len() as u64;
            return Ok(ReadOutcome::Bytes(bytes));
        }
        // Without an update there is nothing more, or the VM was deleted.
        if !follows || !log.update(&self.logs.path(self.vm), self.at)? {
            return Ok(ReadOutcome::End);
        }
        if log.end()? < self.at {
            // The file was truncated.
            self.at = log.newest_file();
        }
        Ok(ReadOutcome::NotYet)
    }
}

async fn blocking<T: Send + 'static>(f: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(f).await.unwrap_or_else(|error| Err(io::Error::other(error)))
}
