//! Measures memory, CPU, wake-ups and traffic of idle processes.

use super::{scale::Scale, table::Figure};
use anyhow::{Context, Result};
use std::fs;
use tokio::time::{Instant, sleep};

/// The kernel reports CPU time to user space in hundredths of a second (`USER_HZ`, which is part of its stable interface).
const TICKS: f64 = 100.0;

/// Resident and anonymous MiB; and for each second, CPU seconds, wake-ups and bytes sent by the host.
#[derive(Debug, Clone, Copy)]
pub(super) struct Usage([f64; 5]);

impl Usage {
    pub(super) fn rss(self) -> Figure {
        Figure::MiB(self.0[0])
    }

    pub(super) fn anonymous(self) -> Figure {
        Figure::MiB(self.0[1])
    }

    pub(super) fn cpu(self) -> Figure {
        Figure::Core(self.0[2] * 100.0)
    }

    pub(super) fn wake_ups(self) -> Figure {
        Figure::PerSecond(self.0[3])
    }

    pub(super) fn sent(self) -> Figure {
        Figure::Kilobytes(self.0[4] / 1e3)
    }
}

/// The highest values of any of the processes.
pub(super) async fn measure(pids: &[i32], scale: &Scale) -> Result<Usage> {
    Ok(ranked(&measure_each(pids, scale).await?, pids.len() - 1))
}

pub(super) fn median(all: &[Usage]) -> Usage {
    ranked(all, all.len() / 2)
}

fn ranked(all: &[Usage], rank: usize) -> Usage {
    Usage(std::array::from_fn(|part| {
        let mut values: Vec<f64> = all.iter().map(|usage| usage.0[part]).collect();
        *values.select_nth_unstable_by(rank, f64::total_cmp).1
    }))
}

pub(super) async fn measure_each(pids: &[i32], scale: &Scale) -> Result<Vec<Usage>> {
    sleep(scale.rest).await;
    let before = pids.iter().map(|pid| Ok((counters(*pid)?, Instant::now()))).collect::<Result<Vec<_>>>()?;
    sleep(scale.idle).await;
    let usage = |(pid, (before, at)): (&i32, ([f64; 3], Instant))| {
        let (now, status) = (counters(*pid)?, fs::read_to_string(format!("/proc/{pid}/status"))?);
        let rate = |part: usize| (now[part] - before[part]) / at.elapsed().as_secs_f64();
        let mib = |name| number(&status, name, 0).map(|kib| kib / 1024.0);
        Ok(Usage([mib("VmRSS:")?, mib("RssAnon:")?, rate(0), rate(1), rate(2)]))
    };
    pids.iter().zip(before).map(usage).collect()
}

fn counters(pid: i32) -> Result<[f64; 3]> {
    let mut wake_ups = 0.0;
    for thread in fs::read_dir(format!("/proc/{pid}/task")).context("the process ended")? {
        // Threads that end meanwhile do not count.
        if let Ok(status) = fs::read_to_string(thread?.path().join("status")) {
            wake_ups += number(&status, "voluntary_ctxt_switches:", 0)?;
        }
    }
    let sent = number(&fs::read_to_string(format!("/proc/{pid}/net/dev"))?, "eth0:", 8)?;
    Ok([cpu_seconds(pid)?, wake_ups, sent])
}

/// A column of the line that begins with `name`.
fn number(text: &str, name: &str, column: usize) -> Result<f64> {
    let word = text.lines().find_map(|line| line.trim_start().strip_prefix(name)?.split_whitespace().nth(column));
    Ok(word.with_context(|| format!("no {name} in /proc"))?.parse()?)
}

/// The CPU seconds of all these processes so far, and the bytes that they have written to files and streams.
pub(super) fn spent(pids: &[i32]) -> Result<(f64, f64)> {
    pids.iter().try_fold((0.0, 0.0), |(cpu, bytes), pid| {
        Ok((cpu + cpu_seconds(*pid)?, bytes + number(&fs::read_to_string(format!("/proc/{pid}/io"))?, "wchar:", 0)?))
    })
}

/// User and system time of a process so far, in seconds.
pub(super) fn cpu_seconds(pid: i32) -> Result<f64> {
    sum_of_times(pid, 2)
}

/// The same with the children that it has waited for.
pub(super) fn cpu_with_ended_children(pid: i32) -> Result<f64> {
    sum_of_times(pid, 4)
}

fn sum_of_times(pid: i32, count: usize) -> Result<f64> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).context("the process ended")?;
    // The name in parentheses may contain any character. User and system time are the 12th and 13th field after it.
    let fields = stat.rsplit_once(')').map(|(_, rest)| rest.split_whitespace()).context("unexpected process stat")?;
    let ticks: f64 = fields.skip(11).take(count).filter_map(|field| field.parse::<f64>().ok()).sum();
    Ok(ticks / TICKS)
}

/// The CPU time of a process and its children, such as a server's workers.
pub(super) fn cpu_of_family(pid: i32) -> Result<f64> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).context("the process ended")?;
    let children = children.split_whitespace().map(|child| cpu_seconds(child.parse()?));
    children.chain([cpu_seconds(pid)]).sum()
}
