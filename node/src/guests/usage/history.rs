//! Turns the counters of guests into rates, and keeps those of the last hour. A rate needs two measurements, so a new
//! guest has none at first.

use super::EVERY;
use crate::hypervisor::Usage;
use std::{
    collections::{HashMap, VecDeque},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;
use waifud_api::usage::{UsageHistory, UsageSample};
use waifud_common::mutex::lock;
use waifud_model::{ids::VmId, observed::VmUsage, time::Timestamp};
use waifud_web::ports::GuestCounters;

const KEPT_FOR: Duration = Duration::from_hours(1);

#[derive(Debug, Clone, Default)]
pub(crate) struct History(Arc<Mutex<HashMap<VmId, Guest>>>);

#[derive(Debug, Default)]
struct Guest {
    /// The counters of the last measurement, if the guest was part of it.
    last: Option<(Instant, Usage)>,
    samples: VecDeque<(Instant, UsageSample)>,
}

impl History {
    pub(crate) fn of(&self, vm: VmId) -> UsageHistory {
        let samples = lock(&self.0).get(&vm).map(|guest| guest.samples.iter().map(|(_, sample)| *sample).collect());
        UsageHistory { interval_seconds: EVERY.as_secs(), samples: samples.unwrap_or_default() }
    }

    pub(crate) fn counters(&self, vm: VmId) -> Option<GuestCounters> {
        let (_, Usage { cpu_ns, memory, traffic, .. }) = lock(&self.0).get(&vm)?.last?;
        Some(GuestCounters { cpu: Duration::from_nanos(cpu_ns), memory, traffic })
    }

    /// Takes a measurement of all running guests, and returns their usage since the last one.
    pub(super) fn add(&self, now: Instant, at: Timestamp, used: &[Usage]) -> Vec<(VmId, VmUsage)> {
        let mut guests = lock(&self.0);
        let mut latest = Vec::new();
        for usage in used {
            let guest = guests.entry(usage.vm).or_default();
            let before = guest.last.replace((now, *usage)).map(|(then, before)| (now - then, before));
            let sample = sample(at, usage, before);
            guest.samples.push_back((now, sample));
            latest.push((usage.vm, VmUsage { cpu: sample.cpu, memory: sample.memory }));
        }
        guests.retain(|_, guest| {
            guest.last.take_if(|(then, _)| *then != now);
            guest.samples.retain(|(then, _)| now - *then < KEPT_FOR);
            !guest.samples.is_empty()
        });
        latest
    }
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
pub(super) fn percent(ran: u128, could: u128) -> Option<u8> {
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
        let history = History::default();
        let begin = Instant::now();
        let read = |after: u64, usage: &[Usage]| {
            history.add(begin + Duration::from_secs(after), Timestamp(0), usage).first().map(|(_, usage)| usage.cpu)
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

    #[test]
    fn samples_are_kept_for_an_hour() {
        let history = History::default();
        let begin = Instant::now();
        for round in 0..200 {
            history.add(begin + EVERY * round, Timestamp(0), &[used(round.into(), 1)]);
        }
        let samples = history.of(used(0, 1).vm).samples;
        assert_eq!((samples.len(), samples[0].disk_read, samples[0].disk_write), (120, Some(100), None));
        history.add(begin + EVERY * 320, Timestamp(0), &[]);
        assert!(lock(&history.0).is_empty());
    }
}
