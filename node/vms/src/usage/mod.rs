//! Turns the counters of guests into rates, and keeps those of the last week, also in a file. A rate needs two
//! measurements, so a new guest has none at first.

mod series;

use parking_lot::Mutex;
use series::Series;
use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc, time::Duration};
use tokio::time::Instant;
use waifud_api::usage::{NodeUsage, UsageHistory, UsageSample, UsageSpan};
use waifud_common::files;
use waifud_control::ports::GuestCounters;
use waifud_hypervisor::Usage;
use waifud_model::{ids::VmId, observed::VmUsage, side_files, time::Timestamp};

#[derive(Debug, Clone)]
pub struct History {
    file: PathBuf,
    kept: Arc<Mutex<Kept>>,
}

#[derive(Debug, Default)]
struct Kept {
    /// The counters of the last measurement.
    last: BTreeMap<VmId, (Instant, Usage)>,
    /// That without a VM is the node's own.
    series: BTreeMap<Option<VmId>, Series>,
}

impl History {
    /// A file that cannot be read costs only the charts.
    pub fn open(file: PathBuf) -> Self {
        let read = side_files::USAGE.read(&file, parse);
        let series = read.inspect_err(|error| tracing::warn!(%error, file = %file.display(), "the charts begin again"));
        let series = series.ok().flatten().unwrap_or_default();
        Self { file, kept: Arc::new(Mutex::new(Kept { series, ..Kept::default() })) }
    }

    pub async fn save(&self) -> io::Result<()> {
        let Self { file, kept } = self.clone();
        let write = move || {
            let bytes = rmp_serde::to_vec(&kept.lock().series).map_err(io::Error::other)?;
            files::replace(&file, &bytes)
        };
        tokio::task::spawn_blocking(write).await?
    }

    /// The past of a VM that moves to another node, for [`Self::take`].
    pub fn pack(&self, vm: VmId) -> Option<Vec<u8>> {
        rmp_serde::to_vec(self.kept.lock().series.get(&Some(vm))?).ok()
    }

    pub fn take(&self, vm: VmId, packed: &[u8]) {
        match parse(packed) {
            Ok(series) => drop(self.kept.lock().series.insert(Some(vm), series)),
            Err(error) => tracing::warn!(%vm, %error, "the charts of a VM did not move with it"),
        }
    }

    pub fn of(&self, vm: Option<VmId>, span: UsageSpan) -> UsageHistory {
        self.kept.lock().series.get(&vm).unwrap_or(&Series::default()).of(span)
    }

    pub fn counters(&self, vm: VmId) -> Option<GuestCounters> {
        let (_, Usage { cpu_ns, memory, traffic, .. }) = *self.kept.lock().last.get(&vm)?;
        Some(GuestCounters { cpu: Duration::from_nanos(cpu_ns), memory, traffic })
    }

    /// Takes a measurement of the node and all running guests, and returns the guests' usage since the last one.
    pub fn add(&self, now: Instant, at: Timestamp, used: &[Usage], node: Option<NodeUsage>) -> Vec<(VmId, VmUsage)> {
        let Kept { last, series } = &mut *self.kept.lock();
        let before = std::mem::replace(last, used.iter().map(|usage| (usage.vm, (now, *usage))).collect());
        let since = |vm| before.get(&vm).map(|(then, usage)| (now - *then, *usage));
        let samples: Vec<_> = used.iter().map(|usage| (usage.vm, sample(at, usage, since(usage.vm)))).collect();
        let sum = |field: fn(&UsageSample) -> Option<u64>| Some(samples.iter().filter_map(|(_, one)| field(one)).sum());
        series.entry(None).or_default().add(UsageSample {
            at: at.into(),
            cpu: node.map(|node| node.cpu),
            memory: node.map(|node| node.memory),
            disk_read: sum(|one| one.disk_read),
            disk_write: sum(|one| one.disk_write),
            net_in: sum(|one| one.net_in),
            net_out: sum(|one| one.net_out),
        });
        for (vm, sample) in &samples {
            series.entry(Some(*vm)).or_default().add(*sample);
        }
        series.retain(|_, series| series.keep_recent(at));
        samples.into_iter().map(|(vm, UsageSample { cpu, memory, .. })| (vm, VmUsage { cpu, memory })).collect()
    }
}

fn parse<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    rmp_serde::from_slice(bytes).map_err(io::Error::other)
}

/// A counter that has gone back gives no rate: the guest was restarted, or a device was removed.
fn sample(at: Timestamp, usage: &Usage, before: Option<(Duration, Usage)>) -> UsageSample {
    let [disk_read, disk_write, net_in, net_out] = std::array::from_fn(|counter| {
        let (span, before) = before?;
        let bytes = usage.traffic[counter]?.checked_sub(before.traffic[counter]?)?;
        u64::try_from((u128::from(bytes) * 1000).checked_div(span.as_millis())?).ok()
    });
    let cpu = before.and_then(|(span, before)| {
        percent(usage.cpu_ns.checked_sub(before.cpu_ns)?.into(), span.as_nanos() * u128::from(usage.cpus))
    });
    UsageSample { at: at.into(), cpu, memory: usage.memory, disk_read, disk_write, net_in, net_out }
}

/// CPU time and clock are not read at the same instant, so a busy guest may appear to exceed 100 %.
pub fn percent(ran: u128, could: u128) -> Option<u8> {
    u8::try_from((ran * 100 + could / 2).checked_div(could)?.min(100)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used(seconds: u64, cpus: u32) -> Usage {
        let traffic = [Some(seconds * 3000), None, Some(0), Some(0)];
        Usage {
            vm: VmId::from_random([1; 16]),
            cpu_ns: seconds * 1_000_000_000,
            waited_ns: 0,
            cpus,
            memory: None,
            traffic,
        }
    }

    #[test]
    fn cpu_usage_is_percent_of_all_cpus_between_two_measurements() {
        let history = History::open(PathBuf::new());
        let begin = Instant::now();
        let read = |after: u64, usage: &[Usage]| {
            history
                .add(begin + Duration::from_secs(after), Timestamp(0), usage, None)
                .first()
                .map(|(_, usage)| usage.cpu)
        };
        assert_eq!(read(0, &[used(50, 2)]), Some(None), "one measurement gives no CPU usage");
        assert_eq!(read(30, &[used(65, 2)]), Some(Some(25)));
        assert_eq!(read(60, &[used(65, 2)]), Some(Some(0)));
        assert_eq!(read(90, &[used(200, 2)]), Some(Some(100)), "capped at 100 %");
        assert_eq!(read(120, &[used(3, 2)]), Some(None), "restarted");
        assert_eq!(read(150, &[used(33, 1)]), Some(Some(100)), "of one CPU");
        assert_eq!(read(180, &[]), None);
        assert_eq!(read(210, &[used(34, 1)]), Some(None), "it was missing in the last measurement");
    }

    #[tokio::test]
    async fn history_survives_a_restart_and_a_move() {
        let dir = tempfile::tempdir().unwrap();
        let open = |name| History::open(dir.path().join(name));
        let history = open("a");
        let begin = Instant::now();
        let vm = used(0, 1).vm;
        for round in 0..3 {
            history.add(begin + Duration::from_secs(30 * round), Timestamp(30_000 * round), &[used(round, 1)], None);
        }
        history.save().await.unwrap();
        std::fs::write(dir.path().join("b"), "damaged").unwrap();
        let restarted = open("a");
        let target = open("b");
        target.take(vm, &restarted.pack(vm).unwrap());
        let rates = |history: &History, vm| {
            history.of(vm, UsageSpan::Hour).samples.iter().map(|one| one.disk_read).collect::<Vec<_>>()
        };
        assert_eq!(rates(&target, Some(vm)), [None, Some(100), Some(100)]);
        assert_eq!(rates(&restarted, None), [Some(0), Some(100), Some(100)]);
    }
}
