//! Resource usage of the running domains, in bulk requests.
//!
//! The names of the statistics are those of `virConnectGetAllDomainStats`.

use super::{
    ffi::{Record, statistics, statistics_of},
    session::{Result, Session, failed, vm_of},
};
use crate::Usage;
use std::time::{Duration, SystemTime};
use virt::sys;
use waifud_model::{ids::VmId, size::ByteSize};

/// Older memory statistics of a guest are ignored: its balloon driver reports every ten seconds.
const MAX_AGE: Duration = Duration::from_secs(60);

impl Session {
    pub(super) fn usage(&self, is_meant: impl Fn(VmId) -> bool) -> Result<Vec<Usage>> {
        let devices = if self.mock { 0 } else { sys::VIR_DOMAIN_STATS_BLOCK | sys::VIR_DOMAIN_STATS_INTERFACE };
        let what = sys::VIR_DOMAIN_STATS_VCPU | sys::VIR_DOMAIN_STATS_BALLOON | devices;
        // Without NOWAIT, one domain in the middle of a long job would delay the whole answer.
        let nowait = if self.mock { 0 } else { sys::VIR_CONNECT_GET_ALL_DOMAINS_STATS_NOWAIT };
        let flags = sys::VIR_CONNECT_GET_ALL_DOMAINS_STATS_ACTIVE | nowait;
        let unmeasured = |e| failed("measure the domains", &e);
        let active = statistics(&self.connection, sys::VIR_DOMAIN_STATS_STATE, flags).map_err(unmeasured)?;
        let meant: Vec<_> =
            active.iter().filter(|one| vm_of(one.uuid).is_some_and(&is_meant)).map(|one| &one.handle).collect();
        let records = match meant.len() {
            0 => Vec::new(),
            // The mock driver has only this call.
            count if count == active.len() || self.mock => {
                statistics(&self.connection, what, flags).map_err(unmeasured)?
            }
            _ => statistics_of(&meant, what, nowait).map_err(unmeasured)?,
        };
        let now = SystemTime::now();
        let mut used = Vec::new();
        for record in records {
            let Some(vm) = vm_of(record.uuid) else { continue };
            // A CPU that is not plugged in reports no time.
            let most = record.get("vcpu.maximum").unwrap_or(0);
            let times: Vec<u64> = (0..most).filter_map(|n| record.get(&format!("vcpu.{n}.time"))).collect();
            if times.is_empty() || self.remembered(vm, &record.handle)?.is_none() {
                continue;
            }
            let cpus = u32::try_from(times.len()).unwrap_or(u32::MAX);
            let waited_ns = (0..most).filter_map(|n| record.get(&format!("vcpu.{n}.delay"))).max().unwrap_or(0);
            let traffic = [("block", "rd"), ("block", "wr"), ("net", "rx"), ("net", "tx")].map(|(kind, way)| {
                let devices = 0..record.get(&format!("{kind}.count"))?;
                devices.filter_map(|n| record.get(&format!("{kind}.{n}.{way}.bytes"))).reduce(u64::saturating_add)
            });
            used.push(Usage { vm, cpu_ns: times.iter().sum(), waited_ns, cpus, memory: memory(&record, now), traffic });
        }
        Ok(used)
    }
}

/// The memory that the guest's kernel could not give to another program (the rest is its `MemAvailable`), if it was
/// reported recently.
fn memory(record: &Record, now: SystemTime) -> Option<ByteSize> {
    let reported = SystemTime::UNIX_EPOCH + Duration::from_secs(record.get("balloon.last-update")?);
    // A timestamp in the future means that the clock was set back since.
    let fresh = now.duration_since(reported).map_or(true, |age| age <= MAX_AGE);
    let kib = record.get("balloon.available")?.checked_sub(record.get("balloon.usable")?)?;
    fresh.then(|| ByteSize::bytes(kib.saturating_mul(1024)))
}
