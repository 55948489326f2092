//! Reads what the whole machine uses from `/proc/stat` and `/proc/meminfo` (`proc(5)`).

use std::fs;
use waifud_api::usage::NodeUsage;
use waifud_model::size::ByteSize;
use waifud_vms::usage::percent;

/// The busy and all ticks at the last measurement. The first one is the average since the boot.
#[derive(Debug, Default)]
pub(super) struct HostMeter([u128; 2]);

impl HostMeter {
    pub(super) fn read(&mut self) -> Option<NodeUsage> {
        self.measure(&fs::read_to_string("/proc/stat").ok()?, &fs::read_to_string("/proc/meminfo").ok()?)
    }

    fn measure(&mut self, stat: &str, meminfo: &str) -> Option<NodeUsage> {
        // Later fields count the time of guests again.
        let ticks: Vec<u128> = stat.split_whitespace().skip(1).take(8).map_while(|ticks| ticks.parse().ok()).collect();
        let all: u128 = ticks.iter().sum();
        let busy = all - ticks.get(3..5)?.iter().sum::<u128>();
        let [busy_before, all_before] = std::mem::replace(&mut self.0, [busy, all]);
        let kib = |name: &str| meminfo.split_once(name)?.1.split_whitespace().next()?.parse::<u64>().ok();
        Some(NodeUsage {
            cpu: percent(busy.saturating_sub(busy_before), all.checked_sub(all_before)?)?,
            memory: ByteSize::bytes(kib("MemTotal:")?.checked_sub(kib("MemAvailable:")?)? * 1024),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_time_and_caches_do_not_count() {
        let mut meter = HostMeter::default();
        let memory = "MemTotal: 4096 kB\nMemFree: 1 kB\nMemAvailable: 1024 kB\n";
        meter.measure("cpu  100 0 0 100 0 0 0 0 90 0\n", memory);
        let usage = meter.measure("cpu  120 0 5 170 5 0 0 0 110 0\n", memory);
        assert_eq!(usage, Some(NodeUsage { cpu: 25, memory: ByteSize::mib(3) }));
    }
}
