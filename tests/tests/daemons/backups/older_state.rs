//! An older state is put back, and a copy of the cluster writes to the same target.

use crate::{
    lines::{ctl, refused, shows},
    support::disk_image,
};
use anyhow::{Context as _, Result, ensure};
use std::fs;
use waifud_api::backup::Backup;
use waifud_tests::{
    cluster::{Cluster, SOON, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab, ShiftedClock, program},
};

const CREATE: &str = "create -t disk -m 64M -d 1G --no-start -n";

#[tokio::test(flavor = "multi_thread")]
async fn what_an_older_state_lacks_is_kept_and_adopted() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut cluster = Cluster::start_on(Lab::plain(2)?, 1, WITHOUT_GUESTS).await?;
    prepare(&cluster, &targets)?;
    for name in ["db", "gone", "swap"] {
        ctl(&cluster, &format!("{CREATE} {name}"))?;
        ctl(&cluster, &format!("snapshot create {name} one"))?;
    }
    ctl(&cluster, "delete gone --yes")?;
    ctl(&cluster, "backup create swap")?;
    ctl(&cluster, "backup create --cluster")?;
    ctl(&cluster, "backup restore swap --yes")?;
    for line in ["snapshot restore db one --yes", "disk add db logs 16M", "resize db -d 2G", "undelete gone"] {
        ctl(&cluster, line)?;
    }
    ctl(&cluster, &format!("{CREATE} young"))?;
    ctl(&cluster, "backup create young")?;
    let before = cluster.client(1).vms(&Default::default()).await?.value;

    cluster.daemon(1).terminate(SOON)?;
    cluster.host(1).exec(program("waifud")?, ["restore", &targets.text("nas.sheet")])?;
    cluster.start_daemon(1)?;
    shows(&cluster, "doctor", "db (a newer root disk, disk logs of 16 MiB)").await?;
    for name in ["db", "gone", "young", "swap"] {
        shows(&cluster, "adopt --dry-run", &format!("{name} on n1")).await?;
    }
    for line in ["snapshot restore db one --yes", "reinit db --yes", "disk add db more 16M"] {
        refused(&cluster, line, "waifuctl adopt db")?;
    }
    shows(&cluster, "adopt --dry-run", "the name swap-old").await?;
    assert!(ctl(&cluster, "backup restore --lost --dry-run")?.contains("no lost VM"));
    ctl(&cluster, &format!("{CREATE} next"))?;
    ctl(&cluster, "backup create db")?;
    let all = backups(&cluster, 1, 4).await?;
    assert!(all.iter().all(|backup| !backup.foreign) && all.iter().any(|backup| backup.disks.len() == 2), "{all:?}");

    ctl(&cluster, "adopt")?;
    for was in before {
        let vm = cluster.client(1).vm(&was.name).await?.value;
        assert_eq!(vm.instance_id, was.instance_id);
        assert_eq!((vm.id, vm.ip, vm.disk, vm.hardware.disks), (was.id, was.ip, was.disk, was.hardware.disks));
    }
    ctl(&cluster, "disk remove db logs --yes")?;
    ctl(&cluster, "snapshot restore db one --yes")?;
    let disks = ctl(&cluster, "disk list")?;
    let is_lasting = |line: &str| line.contains("unclaimed") && !line.contains("-logs.");
    assert!(disks.contains(".3.qcow2") && !disks.lines().any(is_lasting), "{disks}");
    copies_are_told_apart(cluster, &targets).await
}

async fn backups(cluster: &Cluster, node: usize, count: usize) -> Result<Vec<Backup>> {
    let ask = async || Some(cluster.client(node).backups(&Default::default()).await.ok()?.value);
    wait(&format!("{count} backups"), async || ask().await.filter(|all| all.len() == count)).await
}

/// n2 becomes a drill, and then a copy that writes.
async fn copies_are_told_apart(mut cluster: Cluster, targets: &BackupTargets) -> Result<()> {
    cluster.configure(2, WITHOUT_GUESTS)?;
    cluster.host(2).exec(program("waifud")?, ["restore", &targets.text("nas.sheet"), "--drill"])?;
    cluster.start_daemon(2)?;
    let all = backups(&cluster, 2, 4).await?;
    assert_eq!(all.iter().filter(|backup| backup.foreign).count(), 1, "only that of the other new history: {all:?}");
    let output = cluster.waifuctl(2, &["backup", "create", "--cluster"])?;
    ensure!(!output.status.success() && String::from_utf8(output.stderr)?.contains("recovery drill"));
    let said = |words: &[&str]| {
        let output = cluster.waifuctl(2, words)?;
        anyhow::Ok(String::from_utf8([output.stdout, output.stderr].concat())?)
    };
    assert!(said(&["notify", "test"])?.contains("sends no notifications"));
    for to in ["9.9.9.9", "192.0.2.200", "10.76.255.255", "10.78.0.0"] {
        assert!(said(&["net", "check", "db", to, "25"])?.contains("reach only each other"), "{to}");
    }
    assert!(said(&["net", "check", "db", "swap", "25"])?.contains("no rule is in its way"));

    cluster.daemon(2).terminate(SOON)?;
    fs::remove_file(cluster.host(2).path("/var/lib/waifud/cluster/drill"))?;
    cluster.start_daemon(2)?;
    let create = || cluster.waifuctl(2, &["backup", "create", "--cluster"]).ok().filter(|made| made.status.success());
    wait("a backup of the copy", async || create()).await?;
    ctl(&cluster, &format!("backup target add nas {} --read-only", targets.text("nas")))?;
    let all = backups(&cluster, 1, 5).await?;
    let foreign = all.iter().find(|backup| backup.foreign).context("no backup is marked")?;
    let status = cluster.client(1).backup_status().await?.value;
    assert!(foreign.vm.is_none() && status[0].newest.as_ref().is_some_and(|newest| !newest.foreign), "{status:?}");
    for line in ["backup create db", "backup target prune nas", &format!("backup delete {} --yes", foreign.short_id())]
    {
        refused(&cluster, line, "read-only")?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn smaller_rules_of_an_older_state_wait() -> Result<()> {
    let (targets, lab) = (BackupTargets::new()?, Lab::plain(1)?);
    let mut clock = ShiftedClock::new(&lab)?;
    let mut cluster = Cluster::start_with_clock(lab, WITHOUT_GUESTS, &clock).await?;
    prepare(&cluster, &targets)?;
    ctl(&cluster, &format!("{CREATE} db"))?;
    let schedule = |cluster: &Cluster, keep| {
        ["snapshot", "backup"]
            .iter()
            .try_for_each(|what| ctl(cluster, &format!("{what} schedule db --every 1h --keep {keep}")).map(drop))
    };
    schedule(&cluster, "1h")?;
    backups(&cluster, 1, 1).await?;
    shows(&cluster, "snapshot list db", "scheduled").await?;
    ctl(&cluster, "backup create --cluster")?;
    schedule(&cluster, "4h")?;
    clock.advance(1)?;
    schedule(&cluster, "5h")?;
    backups(&cluster, 1, 3).await?;
    let count = async || Some(ctl(&cluster, "snapshot list db").ok()?.matches("scheduled").count());
    wait("the second snapshot", async || count().await.filter(|count| *count == 2)).await?;

    cluster.daemon(1).terminate(SOON)?;
    cluster.host(1).exec(program("waifud")?, ["restore", &targets.text("nas.sheet")])?;
    cluster.start_daemon(1)?;
    for what in ["backup", "snapshot"] {
        shows(&cluster, "doctor", &format!("a smaller rule deletes 1 {what} of db")).await?;
    }
    shows(&cluster, "history db", "backups in nas: keep 1h takes effect in seven days").await?;
    backups(&cluster, 1, 3).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn change_of_disks_is_not_done_if_the_owner_returns_with_newer_ones() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut cluster = Cluster::start(Lab::plain(2)?, WITHOUT_GUESTS).await?;
    prepare(&cluster, &targets)?;
    for line in [&format!("{CREATE} db -N n2"), "backup create --cluster", "disk add db logs 16M"] {
        ctl(&cluster, line)?;
    }
    cluster.daemon(1).terminate(SOON)?;
    let drill = cluster.host(1).exec(program("waifud")?, ["restore", &targets.text("nas.sheet"), "--drill"]);
    assert!(drill.is_err_and(|error| format!("{error:#}").contains("needs a spare machine")));
    cluster.host(1).exec(program("waifud")?, ["restore", &targets.text("nas.sheet")])?;
    cluster.start_daemon(1)?;
    shows(&cluster, "cluster status", "n2 is left out").await?;
    let resize = format!("({} resize db -d 2G; echo exit $?) > /run/resize 2>&1 &", program("waifuctl")?.display());
    cluster.host(1).exec("sh", ["-c", &resize])?;
    shows(&cluster, "history db", "2 GiB").await?;
    assert!(cluster.client(1).vm(&"db".parse()?).await?.value.status.pending, "n2 has that generation too");
    cluster.daemon(2).terminate(SOON)?;
    cluster.host(2).exec(program("waifud")?, ["rejoin", "--yes"])?;
    cluster.start_daemon(2)?;
    let output = || cluster.host(1).exec("cat", ["/run/resize"]).ok().filter(|output| output.contains("exit "));
    let output = wait("the end of the command", async || output()).await?;
    ensure!(output.contains("disk logs of 16 MiB; run waifuctl adopt db") && !output.contains("exit 0"), "{output}");
    shows(&cluster, "show db", "waifuctl adopt db").await?;
    ctl(&cluster, "adopt db")?;
    ctl(&cluster, "resize db -d 2G").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn vm_that_has_moved_since_keeps_its_disk_until_it_is_adopted() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut cluster = Cluster::start(Lab::plain(2)?, WITHOUT_GUESTS).await?;
    prepare(&cluster, &targets)?;
    for line in [&format!("{CREATE} db -N n1"), "backup create db", "backup create --cluster", "migrate db --to n2"] {
        ctl(&cluster, line)?;
    }
    shows(&cluster, "disk list", "db.moved-").await?;
    let file = format!("{}.qcow2", cluster.client(1).vm(&"db".parse()?).await?.value.id);
    for (node, command) in [(1, vec!["restore", &targets.text("nas.sheet"), "--yes"]), (2, vec!["rejoin", "--yes"])] {
        cluster.daemon(node).terminate(SOON)?;
        cluster.host(node).exec(program("waifud")?, command)?;
        cluster.start_daemon(node)?;
    }
    shows(&cluster, "adopt --dry-run", "db on n2").await?;
    let lines =
        "delete db --yes, backup restore db --yes, migrate db --to n2, stop db, backup create db, snapshot list db";
    for line in lines.split(", ") {
        refused(&cluster, line, "first run: waifuctl adopt db")?;
    }
    shows(&cluster, "disk list", &file).await?;
    refused(&cluster, &format!("disk delete {file} --yes"), &file)?;
    ctl(&cluster, "adopt db")?;
    ctl(&cluster, "snapshot create db whole").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_vms_of_one_name_are_told_apart_by_id() -> Result<()> {
    let targets = BackupTargets::new()?;
    let cluster = Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?;
    prepare(&cluster, &targets)?;
    ctl(&cluster, "template set disk --user admin")?;
    let mut ids = Vec::new();
    for memory in ["64M", "96M"] {
        ctl(&cluster, &format!("create -t disk -m {memory} -d 16M --no-start -n db"))?;
        ids.push(cluster.client(1).vm(&"db".parse()?).await?.value.id.to_string());
        ctl(&cluster, "backup create db")?;
        ctl(&cluster, "delete db --yes")?;
    }
    let list = ctl(&cluster, "backup list")?;
    assert!(ids.iter().all(|id| list.contains(id)), "{list}");
    ctl(&cluster, &format!("backup restore {} --no-start", ids[0]))?;
    assert_eq!(cluster.client(1).vm(&"db".parse()?).await?.value.memory.to_string(), "64 MiB");
    ctl(&cluster, "copy db twin --no-start")?;
    assert_eq!(cluster.client(1).vm(&"twin".parse()?).await?.value.hardware.default_user.as_deref(), Some("admin"));
    for line in ["backup create twin", "rename twin third", "delete third --yes", "backup restore third --no-start"] {
        ctl(&cluster, line)?;
    }
    ctl(&cluster, "show third").map(drop)
}

/// Adds the template `disk`, and the target `nas` with its sheet.
pub(crate) fn prepare(cluster: &Cluster, targets: &BackupTargets) -> Result<()> {
    ctl(cluster, &format!("template add disk --file {}", disk_image(&targets.path(""))?.display()))?;
    let added = cluster.waifuctl(1, &["backup", "target", "add", "nas", &targets.text("nas")])?;
    Ok(fs::write(targets.path("nas.sheet"), added.stdout)?)
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_names_the_newer_backup_that_it_passes_over() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut cluster = Cluster::start(Lab::plain(1)?, WITHOUT_GUESTS).await?;
    prepare(&cluster, &targets)?;
    let put_back = |cluster: &mut Cluster| {
        cluster.daemon(1).terminate(SOON)?;
        cluster.host(1).exec(program("waifud")?, ["restore", &targets.text("nas.sheet")])?;
        cluster.start_daemon(1)
    };
    for line in [&format!("{CREATE} db"), "backup create db", "backup create --cluster"] {
        ctl(&cluster, line)?;
    }
    put_back(&mut cluster)?;
    backups(&cluster, 1, 2).await?;
    let root = |cluster: &Cluster, vm: waifud_api::vm::Vm, command| {
        cluster.host(1).exec("qemu-io", ["-c", command, &cluster.host(1).root_files(vm.id)?[0]])
    };
    root(&cluster, cluster.client(1).vm(&"db".parse()?).await?.value, "write -P 5 9M 1M")?;
    ctl(&cluster, "backup create db")?;
    put_back(&mut cluster)?;
    let newer = backups(&cluster, 1, 3).await?[2].short_id();
    for line in ["backup restore db --dry-run", "backup status -o json"] {
        shows(&cluster, line, &format!("backup {newer} is newer")).await?;
    }
    ctl(&cluster, &format!("backup restore {newer} --as newer --no-start"))?;
    root(&cluster, cluster.client(1).vm(&"newer".parse()?).await?.value, "read -P 5 9M 1M").map(drop)
}
