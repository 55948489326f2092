//! `/metrics`: this node's metrics, in the OpenMetrics text format.
//!
//! Only requests are counted as they happen, because they cannot be counted later. All other values are read when a
//! scrape asks for them.

use http::{Method, StatusCode};
use prometheus_client::{
    encoding::{
        EncodeLabelSet,
        text::{encode_eof, encode_registry},
    },
    metrics::{
        counter::{ConstCounter, Counter},
        family::Family,
        gauge::{ConstGauge, Gauge},
        histogram::Histogram,
    },
    registry::Registry,
};
use std::{collections::BTreeMap, fmt, sync::atomic::AtomicU64, time::Duration};
use waifud_api::{backup::BackupStatus, drive::Drive, replica::Replica, time::Time, updates::Updates};
use waifud_control::ports::{GuestCounters, HostReadings};
use waifud_model::size::ByteSize;
use waifud_tasks::LastRound;

/// Upper bounds in seconds: a read of the local replica, a write on a good disk, one on a slow disk, the deadline.
const BUCKETS: [f64; 10] = [0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0];

/// The labels of a request. The route is the pattern, never the path, because the number of label values must not grow
/// with the VMs.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Answered {
    method: String,
    route: String,
    status: u16,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Asked {
    method: String,
    route: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct InState {
    state: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfVm {
    vm: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OnDisk {
    directory: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfCertificate {
    certificate: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Build {
    version: String,
    node: String,
}

/// Counts requests as they pass.
pub struct Metrics {
    registry: Registry,
    answered: Family<Answered, Counter>,
    seconds: Family<Asked, Histogram, fn() -> Histogram>,
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let answered = Family::default();
        let seconds = Family::new_with_constructor((|| Histogram::new(BUCKETS)) as fn() -> Histogram);
        let mut registry = Registry::with_prefix("waifud");
        registry.register("http_requests", "Requests answered", answered.clone());
        registry.register("http_request_seconds", "Time until the head of the answer", seconds.clone());
        Self { registry, answered, seconds }
    }
}

impl Metrics {
    pub(crate) fn count(&self, method: &Method, route: &str, status: StatusCode, took: Duration) {
        let asked = Asked { method: method.to_string(), route: route.to_owned() };
        self.seconds.get_or_create(&asked).observe(took.as_secs_f64());
        let Asked { method, route } = asked;
        self.answered.get_or_create(&Answered { method, route, status: status.as_u16() }).inc();
    }
}

/// The values to report, read at the time of the scrape.
#[derive(Debug, Clone, Default)]
pub(crate) struct Gauges {
    pub(crate) version: String,
    pub(crate) node: String,
    /// The number of VMs in the cluster by observed state, with the API's names for the states.
    pub(crate) vms: BTreeMap<String, i64>,
    /// The number of nodes that are alive or silent, as seen from this one.
    pub(crate) nodes: BTreeMap<&'static str, i64>,
    /// The number of voters that are alive or silent, as seen from this one.
    pub(crate) voters: BTreeMap<&'static str, i64>,
    /// The number of VMs of this node by observed state.
    pub(crate) own_vms: BTreeMap<String, i64>,
    /// The names of this node's VMs that should run and do not.
    pub(crate) down: Vec<String>,
    /// The names of this node's VMs whose last scheduled snapshot, merge or move has failed.
    pub(crate) upkeep_failed: Vec<String>,
    /// Those with a disk on Ceph that is gone, blocked, or open elsewhere.
    pub(crate) in_danger: Vec<String>,
    /// Those that lack the replica or the failover that they should have.
    pub(crate) short: Vec<String>,
    pub(crate) sick_apps: Vec<String>,
    /// The backups of the cluster's state and of this node's VMs.
    pub(crate) backups: Vec<BackupStatus>,
    /// The replicas of this node's VMs, and those on this node, by the names of their VMs.
    pub(crate) replicas: Vec<(String, Replica)>,
    /// When this node's VMs last failed over, in seconds.
    pub(crate) failovers: Vec<(String, u64)>,
    /// The running guests of this node: their names, their CPUs and memory, and what they have used.
    pub(crate) guests: Vec<(String, (u32, ByteSize), GuestCounters)>,
    /// The last round of each kind of periodic work.
    pub(crate) periodic: BTreeMap<&'static str, LastRound>,
    pub(crate) host: HostReadings,
    pub(crate) drives: Vec<Drive>,
    pub(crate) updates: Option<Updates>,
    pub(crate) applied: u64,
    pub(crate) last_log: u64,
    /// Transactions of the local log since the start.
    pub(crate) log_commits: u64,
    /// Writes proposed through this node since the start, including its own reports.
    pub(crate) proposals: u64,
    pub(crate) term: u64,
    pub(crate) leads: bool,
    /// Whether this node knows a leader that is in contact with a majority.
    pub(crate) quorum: bool,
}

fn by_state(counts: &BTreeMap<impl AsRef<str>, i64>) -> Family<InState, Gauge> {
    let family = Family::<InState, Gauge>::default();
    for (state, count) in counts {
        family.get_or_create(&InState { state: state.as_ref().to_owned() }).set(*count);
    }
    family
}

fn by_vm(names: &[String]) -> Family<OfVm, Gauge> {
    let family = Family::<OfVm, Gauge>::default();
    for vm in names {
        family.get_or_create(&OfVm { vm: vm.clone() }).set(1);
    }
    family
}

fn register_host(now: &mut Registry, host: &HostReadings) {
    let free = Family::<OnDisk, Gauge>::default();
    let size = Family::<OnDisk, Gauge>::default();
    for disk in &host.disks {
        let on_disk = OnDisk { directory: disk.directory.clone() };
        free.get_or_create(&on_disk).set(gauge_value(disk.free.as_bytes()));
        size.get_or_create(&on_disk).set(gauge_value(disk.size.as_bytes()));
    }
    now.register("disk_free_bytes", "Free space on each file system that waifud uses", free);
    now.register("disk_size_bytes", "Size of each file system that waifud uses", size);
    let [free, size, health] = std::array::from_fn(|_| Family::<Vec<(&str, String)>, Gauge>::default());
    for (name, pool) in &host.pools {
        let mut labels = vec![("pool", name.to_string())];
        free.get_or_create(&labels).set(gauge_value(pool.free.as_bytes()));
        size.get_or_create(&labels).set(gauge_value(pool.size.as_bytes()));
        labels.push(("health", pool.health.to_string()));
        health.get_or_create(&labels).set(1);
    }
    now.register("pool_free_bytes", "Free space in each pool", free);
    now.register("pool_size_bytes", "Size of each pool", size);
    now.register("pool_health", "1 for the present health of each pool", health);
    let expiry = Family::<OfCertificate, Gauge>::default();
    for (certificate, at) in &host.certificates {
        expiry.get_or_create(&OfCertificate { certificate: (*certificate).to_owned() }).set(gauge_value(at.0 / 1000));
    }
    now.register("certificate_expiry_timestamp_seconds", "When a certificate of this node expires", expiry);
}

fn register_drives(now: &mut Registry, all: &[Drive]) {
    let [health, wear, temperature] = std::array::from_fn(|_| Family::<Vec<(&str, String)>, Gauge>::default());
    // The encoder does not escape, and a drive chooses its own serial number.
    let plain = |text: &str| text.replace(|c: char| !c.is_ascii_graphic() || "\"\\".contains(c), "_");
    for drive @ Drive { name, reading, .. } in all {
        let mut labels = vec![("drive", plain(name)), ("id", plain(drive.id()))];
        for (family, value) in
            [(&wear, reading.wear.map(i64::from)), (&temperature, reading.temperature.map(i64::from))]
        {
            if let Some(value) = value {
                family.get_or_create(&labels).set(value);
            }
        }
        labels.push(("health", reading.health.to_string()));
        health.get_or_create(&labels).set(1);
    }
    now.register("drive_health", "1 for the present health of each drive and array", health);
    now.register("drive_wear_percent", "How much of its rated writes each drive has had", wear);
    now.register("drive_temperature_celsius", "Temperature of each drive that is awake", temperature);
}

fn register_backups(now: &mut Registry, all: &[BackupStatus]) {
    for (prefix, of_vms, whose) in
        [("vm_backup", true, "each VM of this node"), ("cluster_backup", false, "the cluster's state")]
    {
        let [state, failed, newest, verified] =
            std::array::from_fn(|_| Family::<Vec<(&str, String)>, Gauge>::default());
        for status in all.iter().filter(|status| status.vm.is_some() == of_vms) {
            let mut labels: Vec<_> = status.vm.iter().map(|vm| ("vm", vm.to_string())).collect();
            let seconds = |at: Option<Time>| at.map_or(0, |at| gauge_value(at.0.0 / 1000));
            failed.get_or_create(&labels).set(status.failure.is_some().into());
            newest.get_or_create(&labels).set(seconds(status.newest.as_ref().map(|newest| newest.created_at)));
            verified.get_or_create(&labels).set(seconds(status.verified_at));
            labels.extend([("state", status.state.clone()), ("scheduled", status.every.is_some().to_string())]);
            state.get_or_create(&labels).set(1);
        }
        now.register(format!("{prefix}_state"), format!("1 for how well backups cover {whose}"), state);
        now.register(format!("{prefix}_failed"), format!("1 if the last backup of {whose} failed"), failed);
        now.register(format!("{prefix}_timestamp_seconds"), format!("The newest backup of {whose}, or 0"), newest);
        let help = format!("When a backup of {whose} was last verified, or 0");
        now.register(format!("{prefix}_verified_timestamp_seconds"), help, verified);
    }
}

fn register_replicas(now: &mut Registry, all: &[(String, Replica)]) {
    let [moment, stale] = std::array::from_fn(|_| Family::<OfVm, Gauge>::default());
    for (vm, replica) in all {
        for (family, at) in [(&moment, replica.at), (&stale, replica.stale_at)] {
            family.get_or_create(&OfVm { vm: vm.clone() }).set(at.map_or(0, |at| gauge_value(at.0.0 / 1000)));
        }
    }
    now.register("vm_replica_timestamp_seconds", "The moment that the replica of each VM has, or 0", moment);
    now.register("vm_replica_stale_timestamp_seconds", "From when the replica of each VM is too old, or 0", stale);
}

fn register_guests(now: &mut Registry, all: &[(String, (u32, ByteSize), GuestCounters)]) {
    let seconds = Family::<OfVm, Counter<f64, AtomicU64>>::default();
    let [cpus, size, used] = std::array::from_fn(|_| Family::<OfVm, Gauge>::default());
    let traffic: [_; 4] = std::array::from_fn(|_| Family::<OfVm, Counter>::default());
    for (name, (count, memory), counters) in all {
        let vm = OfVm { vm: name.clone() };
        seconds.get_or_create(&vm).inc_by(counters.cpu.as_secs_f64());
        cpus.get_or_create(&vm).set((*count).into());
        size.get_or_create(&vm).set(gauge_value(memory.as_bytes()));
        if let Some(memory) = counters.memory {
            used.get_or_create(&vm).set(gauge_value(memory.as_bytes()));
        }
        for (family, bytes) in traffic.iter().zip(counters.traffic).filter_map(|(family, bytes)| Some((family, bytes?)))
        {
            family.get_or_create(&vm).inc_by(bytes);
        }
    }
    now.register("vm_cpu_seconds", "CPU time of each running guest of this node", seconds);
    now.register("vm_cpus", "CPUs of each running guest of this node", cpus);
    now.register("vm_memory_size_bytes", "Memory of each running guest of this node", size);
    now.register("vm_memory_used_bytes", "Memory that each running guest of this node uses", used);
    let names = [
        ("disk_read", "read"),
        ("disk_written", "written"),
        ("network_receive", "received"),
        ("network_transmit", "sent"),
    ];
    for ((name, done), family) in names.into_iter().zip(traffic) {
        now.register(
            format!("vm_{name}_bytes"),
            format!("Bytes that each running guest of this node has {done}"),
            family,
        );
    }
}

fn register_periodic(now: &mut Registry, all: &BTreeMap<&'static str, LastRound>) {
    let [ended, failures] = std::array::from_fn(|_| Family::<Vec<(&str, &str)>, Gauge>::default());
    let rounds = Family::<Vec<(&str, &str)>, Counter>::default();
    for (name, last) in all {
        let labels = vec![("work", *name)];
        ended.get_or_create(&labels).set(gauge_value(last.ended_at.0 / 1000));
        failures.get_or_create(&labels).set(last.failures.into());
        rounds.get_or_create(&labels).inc_by(last.number);
    }
    now.register("periodic_timestamp_seconds", "When the last round of each periodic work ended", ended);
    now.register("periodic_failures", "Rounds of each periodic work that have failed in a row", failures);
    now.register("periodic_rounds", "Rounds of each periodic work", rounds);
}

fn gauge_value(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

pub(crate) fn render(metrics: &Metrics, gauges: &Gauges) -> Result<String, fmt::Error> {
    let mut now = Registry::with_prefix("waifud");
    let build = Family::<Build, Gauge>::default();
    build.get_or_create(&Build { version: gauges.version.clone(), node: gauges.node.clone() }).set(1);
    now.register("build_info", "The build that answers", build);

    now.register("cluster_vms", "VMs of the whole cluster by observed state", by_state(&gauges.vms));
    now.register("cluster_nodes", "Nodes as this one hears them", by_state(&gauges.nodes));
    now.register("cluster_voters", "Voters as this node hears them", by_state(&gauges.voters));
    now.register("vms", "VMs of this node by observed state", by_state(&gauges.own_vms));
    now.register("vm_down", "1 for each VM of this node that should run and does not", by_vm(&gauges.down));
    let help = "1 for each VM of this node whose last scheduled snapshot, merge or move has failed";
    now.register("vm_disk_upkeep_failed", help, by_vm(&gauges.upkeep_failed));
    let help = "1 for each VM of this node with a disk on Ceph that is gone, blocked, or open elsewhere";
    now.register("vm_disk_in_danger", help, by_vm(&gauges.in_danger));
    let help = "1 for each VM of this node that lacks the replica or the failover that it should have";
    now.register("vm_safety_short", help, by_vm(&gauges.short));
    let help = "1 for each app of this node with an unhealthy service, a filling data disk or a failed update";
    now.register("vm_app_unhealthy", help, by_vm(&gauges.sick_apps));
    register_host(&mut now, &gauges.host);
    register_periodic(&mut now, &gauges.periodic);
    if let Some(Updates { pending, security, needs_reboot, .. }) = &gauges.updates {
        now.register("updates_pending", "Packages that apt would upgrade", ConstGauge::new(*pending));
        now.register("updates_security", "Those of them for security", ConstGauge::new(*security));
        now.register("reboot_needed", "1 if updates need a reboot", ConstGauge::new(u32::from(needs_reboot.is_some())));
    }
    if !gauges.drives.is_empty() {
        register_drives(&mut now, &gauges.drives);
    }
    if !gauges.guests.is_empty() {
        register_guests(&mut now, &gauges.guests);
    }
    if !gauges.replicas.is_empty() {
        register_replicas(&mut now, &gauges.replicas);
    }
    if !gauges.failovers.is_empty() {
        let last = Family::<OfVm, Gauge>::default();
        for (vm, at) in &gauges.failovers {
            last.get_or_create(&OfVm { vm: vm.clone() }).set(gauge_value(*at));
        }
        now.register("vm_failover_timestamp_seconds", "When each VM of this node last failed over", last);
    }
    if !gauges.backups.is_empty() {
        register_backups(&mut now, &gauges.backups);
    }

    let plain = [
        ("raft_applied_index", "The last log index this node has applied", gauges.applied),
        ("raft_last_log_index", "The last log index this node has stored", gauges.last_log),
        ("raft_term", "The Raft term", gauges.term),
        ("raft_leader", "1 if this node leads", u64::from(gauges.leads)),
        ("raft_quorum", "1 if this node is in touch with a majority of the voters", u64::from(gauges.quorum)),
    ];
    for (name, help, value) in plain {
        let gauge = Gauge::<i64>::default();
        gauge.set(gauge_value(value));
        now.register(name, help, gauge);
    }

    let counted = [
        ("raft_log_commits", "Transactions of the local log, each synced to the disk", gauges.log_commits),
        ("raft_proposals", "Writes asked of this node, its own reports included", gauges.proposals),
    ];
    for (name, help, value) in counted {
        now.register(name, help, ConstCounter::new(value));
    }

    let mut text = String::new();
    encode_registry(&mut text, &metrics.registry)?;
    encode_registry(&mut text, &now)?;
    encode_eof(&mut text)?;
    Ok(text)
}
