//! Measures the time from the request for a VM until its guest has an address, and that of a snapshot, compared with
//! libvirt alone.
//!
//! The comparison favours libvirt: it uses the domain and network that waifud defined, its disk is created before the measurement, and
//! no daemon runs.

use super::{
    load::Measured,
    records::add_tiny,
    scale::Scale,
    table::{Figure, Table},
};
use anyhow::{Context, Result, ensure};
use std::{
    fs,
    path::PathBuf,
    time::{Duration, Instant},
};
use waifud_api::{client::IdempotencyKey, vm::VmCreate};
use waifud_model::size::ByteSize;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{Host, Lab, promptly, tiny_image},
};

/// The limit for an emulated guest on a busy machine.
const BOOT: Duration = Duration::from_secs(120);

/// The times of a start, measured from the request.
#[derive(Debug, Clone, Copy)]
struct Start {
    /// Until QEMU runs.
    runs: Duration,
    /// Until the guest reports its address on its serial port.
    ready: Duration,
}

pub(super) async fn measure(scale: &Scale, table: &mut Table, progress: &dyn Fn(&str)) -> Result<()> {
    // Built before the lab starts, so that the lab does not wait for it.
    tiny_image()?;
    let mut cluster = Cluster::start(Lab::new(1)?, WITH_GUESTS).await?;
    add_tiny(&cluster).await?;
    progress("waifud: guests that boot");
    let (mut acknowledged, mut ours) = (Vec::new(), Vec::new());
    let mut last = None;
    for boot in 0..scale.boots {
        if let Some(before) = last.take() {
            remove(&cluster, &before).await?;
        }
        let (took, start, guest) = create(&cluster, boot).await?;
        acknowledged.push(took);
        ours.push(start);
        last = Some(guest);
    }
    let guest = last.context("no guest was created")?;
    let plain = Plain::take_over(cluster.host(1), &guest)?;
    let (snapshots, pauses) = snapshots(&mut cluster, &guest, scale.boots).await?;
    progress("libvirt alone: the same guest");
    cluster.daemon(1).terminate(Duration::from_secs(30))?;
    let plain = (0..scale.boots).map(|_| plain.start(cluster.host(1), &guest)).collect::<Result<Vec<_>>>()?;
    let plain_snapshots = (0..scale.boots).map(|number| plain_snapshot(cluster.host(1), &guest, number));
    let plain_snapshots = plain_snapshots.collect::<Result<Vec<_>>>()?;

    table.part(format!("A guest without KVM, median of {}", scale.boots), "virsh");
    let median = |starts: &[Start], moment: fn(&Start) -> Duration| {
        Figure::seconds(Measured::of(starts.iter().map(moment).collect()).quantile(0.5))
    };
    table.row(
        "create, acknowledged with its address",
        Figure::ms(Measured::of(acknowledged).quantile(0.5)),
        None,
        "<= 5 ms",
    );
    table.row("create, to QEMU running", median(&ours, |s| s.runs), median(&plain, |s| s.runs), "<= 0.2 s more");
    table.row("create, to the guest's lease", median(&ours, |s| s.ready), median(&plain, |s| s.ready), "<= 1.1");
    let median_ms = |times: &[Duration]| Figure::ms(Measured::of(times.to_vec()).quantile(0.5));
    table.row("snapshot, the whole request", median_ms(&snapshots), median_ms(&plain_snapshots), "");
    table.row("snapshot, longest possible pause of writes", median_ms(&pauses), median_ms(&plain_snapshots), "");
    Ok(())
}

/// Takes snapshots. Returns the times of the requests, and those from before the freeze to after the thaw, which the daemon
/// logs.
async fn snapshots(cluster: &mut Cluster, guest: &Guest, count: usize) -> Result<(Vec<Duration>, Vec<Duration>)> {
    let client = cluster.client(1);
    let mut requests = Vec::new();
    for _ in 0..count {
        let begun = Instant::now();
        client.create_snapshot(&guest.name.parse()?, None).await?;
        requests.push(begun.elapsed());
    }
    let log = cluster.daemon(1).log();
    let pauses = log.split_whitespace().filter_map(|word| word.strip_prefix("pause_ms=")?.parse().ok());
    let pauses: Vec<_> = pauses.map(Duration::from_millis).collect();
    ensure!(pauses.len() == count, "the daemon has logged {} of {count} snapshots", pauses.len());
    Ok((requests, pauses))
}

/// The time of a snapshot by virsh, without the time that virsh takes to start and connect.
fn plain_snapshot(host: &Host, guest: &Guest, number: usize) -> Result<Duration> {
    let time = |command: String| {
        let begun = Instant::now();
        host.exec("virsh", ["--quiet", &command]).map(|_| begun.elapsed())
    };
    let nothing = time(format!("domid {}", guest.id))?;
    let taken = time(format!("snapshot-create-as {} plain-{number} --disk-only --atomic --no-metadata", guest.id))?;
    Ok(taken.saturating_sub(nothing))
}

/// The names of a guest on its host.
struct Guest {
    name: String,
    id: String,
}

impl Guest {
    /// libvirt's PID file for the running guest.
    fn process(&self, host: &Host) -> PathBuf {
        host.path(&format!("/run/libvirt/qemu/{}.pid", self.id))
    }

    /// How often the guest has reported its lease. Its later boot steps need waifud, so they are not counted. The log is kept when the
    /// guest stops.
    fn boots(&self, host: &Host) -> usize {
        let log = host.path(&format!("/var/lib/waifud/serial/{}.log", self.id));
        String::from_utf8_lossy(&fs::read(log).unwrap_or_default()).matches("LEASE ").count()
    }

    /// Measures a start that was requested at `begun`, after the guest had booted `before` times.
    fn follow(&self, host: &Host, begun: Instant, before: usize) -> Result<Start> {
        let process = self.process(host);
        promptly("the guest's process", BOOT, || process.exists().then_some(()))?;
        let runs = begun.elapsed();
        promptly("the guest's lease", BOOT, || (self.boots(host) > before).then_some(()))?;
        Ok(Start { runs, ready: begun.elapsed() })
    }
}

async fn create(cluster: &Cluster, boot: usize) -> Result<(Duration, Start, Guest)> {
    let mut create = VmCreate::from_template("tiny".parse()?);
    create.name = Some(format!("boot-{boot}").parse()?);
    create.memory = ByteSize::mib(192);
    create.disk = Some(ByteSize::mib(32));
    let client = cluster.client(1);
    // Opens the connection before the measurement, as is done for virsh.
    client.cluster().await?;
    let begun = Instant::now();
    let vm = client.create_vm(&create, &IdempotencyKey::random()).await?.value.vm;
    let acknowledged = begun.elapsed();
    let guest = Guest { name: vm.name.to_string(), id: vm.id.to_string() };
    let start = tokio::task::block_in_place(|| guest.follow(cluster.host(1), begun, 0))?;
    Ok((acknowledged, start, guest))
}

async fn remove(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let client = cluster.client(1);
    let name = guest.name.parse()?;
    client.delete_vm(&name).await?;
    wait("the end of a VM", async || client.vm(&name).await.is_err().then_some(())).await
}

/// A guest that waifud created and libvirt alone now controls.
struct Plain {
    disk: String,
    base: String,
}

/// The file with the domain's definition, on the host.
const DEFINITION: &str = "/var/lib/waifud/plain.xml";

impl Plain {
    fn take_over(host: &Host, guest: &Guest) -> Result<Self> {
        fs::write(host.path(DEFINITION), host.exec("virsh", ["dumpxml", "--inactive", &guest.id])?)?;
        let disk = format!("/var/lib/waifud/volumes/{}.qcow2", guest.id);
        let info = host.exec("qemu-img", ["info", "--force-share", "--output=json", &disk])?;
        let info: serde_json::Value = serde_json::from_str(&info)?;
        let base = info["full-backing-filename"].as_str().context("the disk has no backing file")?.to_owned();
        Ok(Self { disk, base })
    }

    /// Stops and undefines the guest and creates a new disk, then measures one call of virsh that defines and starts it.
    fn start(&self, host: &Host, guest: &Guest) -> Result<Start> {
        let virsh = |command: String| host.exec("virsh", ["--quiet", &command]);
        virsh(format!("destroy {id}; undefine {id}", id = guest.id))?;
        let process = guest.process(host);
        promptly("the end of a guest", BOOT, || (!process.exists()).then_some(()))?;
        host.exec("qemu-img", ["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b", &self.base, &self.disk, "32M"])?;
        let before = guest.boots(host);
        let begun = Instant::now();
        virsh(format!("define {DEFINITION}; start {}", guest.id))?;
        guest.follow(host, begun, before)
    }
}
