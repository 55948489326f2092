//! Measures the CPU time of a VM's backups into a directory, with all programs that the daemon starts, beside stock `restic` on
//! a raw copy of the disk. Each takes the snapshot, reads, and merges afterwards, as a run of an hourly schedule does.

use super::{
    idle::cpu_with_ended_children,
    records::{add_tiny, settle},
    scale::Scale,
    stand_in::stopped,
    table::{Figure, Table},
};
use anyhow::{Context as _, Result, ensure};
use std::{fs::File, io::Write as _, path::Path};
use waifud_api::{backup::BackupsQuery, client::IdempotencyKey};
use waifud_model::{ids::VmId, size::ByteSize};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::Lab,
};

/// The size of a backup's chunks, in MiB. One in a hundred is changed.
const CHUNK: u64 = 4;

/// Writes MiBs that all differ, and compress well.
fn fill(path: &Path, mib: u64) -> Result<()> {
    let (mut file, mut noise) = (File::create(path)?, vec![0; 64 << 10]);
    rand::fill(&mut noise[..]);
    let mut block = noise.repeat(16);
    for number in 0..mib {
        block[..8].copy_from_slice(&number.to_be_bytes());
        file.write_all(&block)?;
    }
    Ok(())
}

fn backup(cluster: &Cluster, arguments: &[&str]) -> Result<()> {
    let output = cluster.waifuctl(1, &[&["--timeout", "1d", "backup"], arguments].concat())?;
    ensure!(output.status.success(), "backup {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Waits until no task runs, and the disk has so many files. A task may take as long as it needs.
async fn quiet(cluster: &Cluster, vm: VmId, files: usize) -> Result<()> {
    let (client, host) = (cluster.client(1), cluster.host(1));
    while let Some(task) = client.tasks().await?.value.pop() {
        cluster.waifuctl(1, &["--timeout", "1d", "task", "wait", &task.id.to_string()])?;
    }
    wait("the merge", async || (host.root_files(vm).ok()?.len() == files).then_some(())).await
}

/// The CPU seconds of one backup.
async fn timed(cluster: &mut Cluster, vm: VmId, files: usize) -> Result<f64> {
    quiet(cluster, vm, files).await?;
    let before = cpu_with_ended_children(cluster.daemon(1).pid())?;
    backup(cluster, &["create", "db"])?;
    quiet(cluster, vm, files).await?;
    Ok(cpu_with_ended_children(cluster.daemon(1).pid())? - before)
}

pub(super) async fn measure(scale: &Scale, table: &mut Table, progress: &dyn Fn(&str)) -> Result<()> {
    // Not /tmp, which may be in memory.
    let (dir, mib) = (tempfile::tempdir_in("/var/tmp")?, scale.backup_mib);
    let [ours, theirs, raw] = ["ours", "theirs", "disk.raw"].map(|name| dir.path().join(name).display().to_string());
    let mut cluster = Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?;
    add_tiny(&cluster).await?;
    let mut create = stopped(1, "db")?;
    create.disk = Some(ByteSize::mib(mib));
    let vm = cluster.client(1).create_vm(&create, &IdempotencyKey::random()).await?.value.vm.id;
    settle(&cluster, 1, 1).await?;
    fill(raw.as_ref(), mib)?;
    let first = cluster.host(1).root_files(vm)?.remove(0);
    cluster.host(1).exec("qemu-img", ["convert", "-n", "-t", "none", "-O", "qcow2", &raw, &first])?;

    progress("waifud: the first backup, and its weekly check");
    backup(&cluster, &["target", "add", "nas", &ours, "--rate", "100G", "--yes"])?;
    backup(&cluster, &["schedule", "db", "--every", "1d", "--keep", "7d"])?;
    let is_verified = async |cluster: &Cluster| {
        let all = cluster.client(1).backups(&BackupsQuery { vm: None }).await?.value;
        anyhow::Ok(all.iter().any(|backup| backup.verified_at.is_some()))
    };
    while !is_verified(&cluster).await? {
        quiet(&cluster, vm, 2).await?;
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    }
    progress("waifud: unchanged, changed, and without a checkpoint");
    let unchanged = timed(&mut cluster, vm, 2).await?;
    let restic = |command: &str| {
        let line = format!("time -f '%U %S' restic --quiet --no-cache --repo {theirs} {command} 2>&1 < {raw}");
        let printed = cluster.host(1).exec("env", ["RESTIC_PASSWORD=benchmark", "sh", "-c", &line])?;
        let times = printed.lines().last().context("time has printed nothing")?.split(' ');
        times.map(|time| Ok(time.parse::<f64>()?)).sum::<Result<f64>>()
    };
    restic("init").and_then(|_| restic("backup --stdin"))?;
    let top = cluster.host(1).root_files(vm)?.remove(0);
    for at in (0..mib).step_by(100 * CHUNK as usize) {
        let script = format!(
            "head -c {CHUNK}M /dev/urandom > $0.new; dd if=$0.new of=$0 bs=1M seek={at} conv=notrunc status=none
            qemu-io -t none -c \"write -q -s $0.new {at}M {CHUNK}M\" $1"
        );
        cluster.host(1).exec("sh", ["-ec", &script, &raw, &top])?;
    }
    let stock = restic("backup --stdin")?;
    let changed = timed(&mut cluster, vm, 2).await?;
    backup(&cluster, &["schedule", "db", "--off", "--yes"])?;
    quiet(&cluster, vm, 1).await?;
    // A merge of a stopped VM's files goes through the page cache.
    cluster.host(1).exec("dd", [&format!("if={first}"), "iflag=nocache", "count=0"])?;
    let whole = timed(&mut cluster, vm, 1).await?;
    let cached: f64 =
        cluster.host(1).exec("fincore", ["--bytes", "--noheadings", "--output=RES", &first])?.trim().parse()?;

    table.part(format!("CPU time of a backup of {mib} MiB of data"), "restic");
    table.row("unchanged", Figure::Seconds(unchanged), None, "<= 5 s for 100 GiB");
    table.row("1 % of its chunks changed", Figure::Seconds(changed), Figure::Seconds(stock), "<= 0.1");
    table.row(
        "unchanged, and all is read: for each GiB",
        Figure::Seconds(whole * 1024.0 / mib as f64),
        None,
        "<= 1.5 s",
    );
    table.row("of the disk in the page cache afterwards", Figure::MiB(cached / f64::from(1 << 20)), None, "");
    Ok(())
}
