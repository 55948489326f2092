//! Measures live moves between two hosts, compared with `virsh migrate --copy-storage-inc --suspend` and `resume`.
//!
//! The comparison favours libvirt: it uses TCP without encryption, and the target's disk is created before the measurement. The
//! downtime of both is the time between libvirt's events on the two hosts, and both end when the guest has resumed.

use super::{
    images::limit,
    load::Measured,
    records::add_tiny,
    scale::Scale,
    table::{Figure, Table},
};
use anyhow::{Context as _, Result, ensure};
use std::{
    fs,
    time::{Duration, Instant},
};
use waifud_api::{
    client::IdempotencyKey,
    migration::MigrateQuery,
    vm::{Vm, VmCreate},
};
use waifud_model::size::ByteSize;
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS, wait},
    lab::{Host, Lab, Process, promptly, tiny_image},
};

/// The events of one host's libvirt.
pub(super) struct Events(Process);

impl Events {
    /// By the time of day.
    pub(super) fn times(&self, kind: &str) -> Vec<Duration> {
        let time = |line: &str| {
            let parts = line.split([' ', '+']).nth(1)?.split(':');
            parts.map(str::parse::<f64>).try_fold(0.0, |sum, part| Some(sum * 60.0 + part.ok()?))
        };
        self.0.log().lines().filter(|line| line.contains(kind)).filter_map(time).map(Duration::from_secs_f64).collect()
    }
}

/// Runs a move, and returns its total time and its downtime.
pub(super) async fn timed([from, to]: [&Events; 2], work: impl Future<Output = Result<()>>) -> Result<[Duration; 2]> {
    let (before, begun) = (to.times("Resumed").len(), Instant::now());
    work.await?;
    let resumed = promptly("the guest to resume", SOON, || to.times("Resumed").get(before).copied())?;
    let paused = from.times("Suspended").pop().context("the guest was never paused")?;
    Ok([begun.elapsed(), resumed.saturating_sub(paused)])
}

fn uri(host: &Host) -> String {
    format!("qemu+unix:///system?socket={}", host.path("/run/libvirt/libvirt-sock").display())
}

/// Three hosts, and a guest with data on the first.
pub(super) struct Stage {
    pub(super) cluster: Cluster,
    pub(super) vm: Vm,
    /// QEMU's name for its disk.
    pub(super) device: String,
    /// Those of the first two hosts.
    pub(super) events: [Events; 2],
}

fn disk_of(vm: &Vm) -> String {
    format!("/var/lib/waifud/volumes/{}.qcow2", vm.id)
}

/// Starts a small guest on the first node.
pub(super) async fn boot(cluster: &Cluster, change: impl FnOnce(&mut VmCreate)) -> Result<Vm> {
    tiny_image()?;
    add_tiny(cluster).await?;
    let (client, mut create) = (cluster.client(3), VmCreate::from_template("tiny".parse()?));
    (create.node, create.memory) = (Some("n1".parse()?), ByteSize::mib(192));
    change(&mut create);
    let vm = client.create_vm(&create, &IdempotencyKey::random()).await?.value.vm;
    let log = cluster.host(1).path(&format!("/var/lib/waifud/serial/{}.log", vm.id));
    wait("the guest", async || fs::read_to_string(&log).ok()?.contains("READY").then_some(())).await.map(|()| vm)
}

pub(super) async fn stage(scale: &Scale) -> Result<Stage> {
    let cluster = Cluster::start(Lab::new(3)?, WITH_GUESTS).await?;
    let vm = boot(&cluster, |vm| vm.disk = Some(ByteSize::gib(8))).await?;
    let id = vm.id.to_string();
    let blocks = cluster.host(1).exec("virsh", ["qemu-monitor-command", "--hmp", &id, "info block"])?;
    let device = blocks.split_whitespace().find(|word| word.ends_with("virtio-backend")).context("no disk")?;
    // qemu-io writes less than 2 GiB at once, and the monitor does not report its errors.
    for at in (0..scale.image_mib).step_by(100) {
        let fill = format!("qemu-io -d {device} \"write -f -P 7 {}M {}M\"", 1024 + at, 100.min(scale.image_mib - at));
        cluster.host(1).exec("virsh", ["qemu-monitor-command", "--hmp", &id, &fill])?;
    }
    let filled = fs::metadata(cluster.host(1).path(&disk_of(&vm)))?.len() >> 20;
    ensure!(filled >= scale.image_mib.into(), "the guest's disk has only {filled} MiB");
    let watch = |at| cluster.host(at).spawn("virsh", ["event", "--event=lifecycle", "--loop", "--timestamp"]);
    let (events, device) = ([Events(watch(1)?), Events(watch(2)?)], device.to_owned());
    Ok(Stage { cluster, vm, device, events })
}

/// Waits until the host that a guest has left has cleared up.
pub(super) async fn left(host: &Host, vm: &Vm) -> Result<()> {
    let note = host.path(&format!("/var/lib/waifud/migrations/{}.json", vm.id));
    wait("the source to clear up", async || (!note.exists()).then_some(())).await
}

/// Of the total times (0) or the downtimes (1).
pub(super) fn median(moves: &[[Duration; 2]], at: usize) -> Duration {
    Measured::of(moves.iter().map(|one| one[at]).collect()).quantile(0.5)
}

pub(super) async fn measure(scale: &Scale, table: &mut Table, progress: &dyn Fn(&str)) -> Result<()> {
    // Without a limit, the CPUs that both hosts share decide the speed.
    for mbit in [Some(1000), None] {
        on_link(mbit, scale, table, progress).await?;
    }
    Ok(())
}

async fn on_link(mbit: Option<u32>, scale: &Scale, table: &mut Table, progress: &dyn Fn(&str)) -> Result<()> {
    let Stage { mut cluster, vm, events, .. } = stage(scale).await?;
    if let Some(mbit) = mbit {
        cluster.lab().hosts().iter().try_for_each(|host| limit(host, mbit))?;
    }
    let (client, id, disk) = (cluster.client(3), vm.id.to_string(), disk_of(&vm));

    progress("waifud: a guest that moves");
    let (mut ours, mut changes) = (Vec::new(), Vec::new());
    // Two more moves run beside a stream of changes. They are not timed, because libvirt's have no such load.
    for round in 0..scale.boots + 2 {
        let (from, to) = (round % 2, (round + 1) % 2);
        let query = MigrateQuery { to: Some(format!("n{}", to + 1).parse()?), ..MigrateQuery::default() };
        let work = async {
            client.migrate_vm(&vm.name, &query).await?;
            while round >= scale.boots && client.vm(&vm.name).await?.value.status.migration.is_some() {
                let begun = Instant::now();
                client.cordon_node(&"n3".parse()?, changes.len() % 2 == 0).await?;
                changes.push(begun.elapsed());
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            Ok(())
        };
        ours.push(timed([&events[from], &events[to]], work).await?);
        left(cluster.host(from + 1), &vm).await?;
    }
    ours.truncate(scale.boots);
    let status = fs::read_to_string(format!("/proc/{}/status", cluster.daemon(1).pid()))?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse().ok());
    let peak: f64 = peak.context("the daemon's peak memory is unknown")?;

    progress("libvirt alone: the same guest");
    (1..=3).try_for_each(|at| cluster.daemon(at).terminate(SOON).map(drop))?;
    let mut plain = Vec::new();
    for round in scale.boots..2 * scale.boots {
        let (from, to) = (round % 2, (round + 1) % 2);
        let (source, target) = (cluster.host(from + 1), cluster.host(to + 1));
        let info = source.exec("qemu-img", ["info", "--force-share", "--output=json", &disk])?;
        let info: serde_json::Value = serde_json::from_str(&info)?;
        let base = info["full-backing-filename"].as_str().context("the disk has no backing file")?;
        target.exec("qemu-img", ["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b", base, &disk, "8G"])?;
        let flags = "--live --persistent --undefinesource --copy-storage-inc --suspend";
        let (there, address) = (uri(target), target.address());
        let commands = format!("migrate {flags} {id} {there} tcp://{address}; connect {there}; resume {id}");
        let work = async { source.exec("virsh", [&commands]).map(drop) };
        plain.push(timed([&events[from], &events[to]], work).await?);
    }

    let link = mbit.map_or("no limit".to_owned(), |mbit| format!("{mbit} Mbit/s"));
    table.part(format!("A live move with {} MiB, {link}, median of {}", scale.image_mib, scale.boots), "virsh");
    table.row("total time", Figure::seconds(median(&ours, 0)), Figure::seconds(median(&plain, 0)), "<= 1.1");
    table.row("downtime", Figure::ms(median(&ours, 1)), Figure::ms(median(&plain, 1)), "<= 1.2");
    table.row("a change through the API meanwhile, p99", Figure::ms(Measured::of(changes).quantile(0.99)), None, "");
    table.row("peak memory of a daemon", Figure::MiB(peak / 1024.0), None, "");
    Ok(())
}
