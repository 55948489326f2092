//! Hourly backups into all kinds of target, and every way to get the VM back.

use super::{add_target, check_content, listed, with_vm};
use crate::lines::{ctl, refused, shows};
use anyhow::{Context as _, Result};
use std::fs;
use waifud_api::backup::{Backup, BackupSchedule};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab, ShiftedClock, program},
};

const NAMES: [&str; 3] = ["dir", "rest", "s3"];

#[tokio::test(flavor = "multi_thread")]
async fn hourly_backups_are_restored_with_and_without_the_cluster() -> Result<()> {
    let mut targets = BackupTargets::new()?;
    let lab = Lab::plain(3)?;
    let mut clock = ShiftedClock::new(&lab)?;
    let locations = [targets.text("dir"), targets.rest(lab.host(3), false)?, targets.s3(lab.host(3))?];
    let cluster = with_vm(Cluster::start_with_clock(lab, WITHOUT_GUESTS, &clock).await?, &targets).await?;
    for (name, location) in NAMES.iter().zip(&locations) {
        add_target(&cluster, &targets, name, location)?;
        ctl(&cluster, &format!("backup schedule -l env=prod --target {name} --every 1h --keep 2h"))?;
    }
    shows(&cluster, "doctor", "recovery sheet of the target s3 is not confirmed").await?;
    ctl(&cluster, "backup target sheet s3 --yes")?;
    refused(&cluster, "backup create db", "several backup targets")?;

    let first = kept(&cluster, 3, |backup| backup.verified_at.is_some()).await?;
    ctl(&cluster, "backup schedule --cluster --target dir --every 1000w --keep 7d")?;
    clock.advance(1)?;
    kept(&cluster, 6, |_| true).await?;
    clock.advance(1)?;
    let last = kept(&cluster, 6, |backup| first.iter().all(|expired| expired.id != backup.id)).await?;
    assert!(first.iter().all(|backup| backup.added.as_bytes() > 6 << 20), "{first:?}");
    assert!(last.iter().all(|backup| backup.added.as_bytes() < 64 << 10), "{last:?}");
    let metrics = cluster.host(2).exec("curl", ["-s", "--unix-socket", "/run/waifud/api.sock", "http://n2/metrics"])?;
    assert!(metrics.contains(r#"waifud_vm_backup_state{vm="db",state="ok",scheduled="true"} 1"#), "{metrics}");

    for backup in last.iter().skip(3) {
        let name = &backup.target;
        ctl(&cluster, &format!("backup restore db@{} --as from-{name} -N n3", backup.short_id()))?;
        check_content(&cluster, &targets, 3, &format!("from-{name}")).await?;
        ctl(&cluster, &format!("label from-{name} env- --yes"))?;
    }
    assert!(ctl(&cluster, "backup ls db:/etc --disk data")?.contains("fstab"));
    let got = ctl(&cluster, "backup get db@latest:/etc/fstab --disk data")?;
    assert!(got.starts_with("/dev/vdb /srv ext4\nusing the backup db@"), "{got}");
    let script = "restic dump --no-lock --host db latest root.raw | cmp - root.raw
        restic dump --no-lock --host db latest vm.json > vm.json";
    targets.with_sheet(cluster.host(1), "s3", script)?;
    let document = fs::read_to_string(targets.path("vm.json"))?;
    assert!(document.contains(r#""data": "16M""#), "{document}");
    ctl(&cluster, &format!("apply -f {} --dry-run", targets.text("vm.json")))?;

    // The daily prune leaves only what restic can check.
    ctl(&cluster, "backup schedule -l env=prod --target dir --off")?;
    clock.advance(24)?;
    let pruned = async || {
        cluster
            .client(1)
            .backup_targets()
            .await
            .ok()?
            .value
            .iter()
            .all(|target| target.pruned_at.is_some())
            .then_some(())
    };
    wait("the daily prune", pruned).await?;
    drop(cluster);
    on_empty_machines(&targets).await
}

/// Waits until `db` has so many backups, which all pass a test.
async fn kept(cluster: &Cluster, count: usize, test: impl Fn(&Backup) -> bool) -> Result<Vec<Backup>> {
    let ask = async || listed(cluster, 1).await.ok().filter(|all| all.len() == count && all.iter().all(&test));
    wait(&format!("{count} backups"), ask).await.with_context(|| format!("{:?}", ctl(cluster, "backup status")))
}

/// n1 starts a new cluster, and n2 restores the old one. Both have only the recovery sheet, as Windows saves it.
async fn on_empty_machines(targets: &BackupTargets) -> Result<()> {
    let mut cluster = Cluster::start_on(Lab::plain(2)?, 1, WITHOUT_GUESTS).await?;
    targets.with_sheet(cluster.host(1), "dir", "restic check --no-lock --read-data")?;
    let sheet = targets.text("saved.txt");
    fs::write(&sheet, format!("\u{feff}{}", fs::read_to_string(targets.path("dir.sheet"))?.replace('\n', "\r\n")))?;
    assert!(ctl(&cluster, &format!("backup target add old --sheet {sheet}"))?.contains("backup restore --lost"));
    ctl(&cluster, "backup restore --lost --from-node n2 --yes")?;
    check_content(&cluster, targets, 1, "db").await?;

    cluster.configure(2, WITHOUT_GUESTS)?;
    cluster.host(2).exec(program("waifud")?, ["restore", &sheet])?;
    cluster.start_daemon(2)?;
    let lost = async || {
        let all = cluster.client(2).backup_status().await.ok()?.value;
        all.into_iter().find(|status| {
            status.lost.is_some() && status.newest.as_ref().is_some_and(|newest| newest.target.as_str() == "dir")
        })
    };
    let offered = wait("the offer to restore", lost).await;
    let shown = || [&["backup", "status"], &["show", "db"]].map(|line| cluster.waifuctl(2, line));
    assert_eq!(offered.with_context(|| format!("{:?}", shown()))?.vm, Some("db".parse()?));
    let restored = cluster.waifuctl(2, &["backup", "restore", "--lost", "--from-node", "n2", "--yes"])?;
    assert!(restored.status.success(), "{restored:?}");
    check_content(&cluster, targets, 2, "db").await
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_snapshot_come_at_their_minute() -> Result<()> {
    let mut targets = BackupTargets::new()?;
    let lab = Lab::plain(3)?;
    let location = targets.rest(lab.host(3), false)?;
    let cluster = with_vm(Cluster::start(lab, WITHOUT_GUESTS).await?, &targets).await?;
    add_target(&cluster, &targets, "nas", &location)?;
    refused(&cluster, "cluster set --time-zone Mars/Olympus", "there is no zone")?;
    refused(&cluster, "backup schedule db --every 5h --at 03:00 --keep 7d", "interval of 1, 2, 3")?;
    ctl(&cluster, "cluster set --time-zone asia/kathmandu")?;
    // Its clocks are 5:45 ahead of UTC.
    let minute = (std::time::UNIX_EPOCH.elapsed()?.as_secs() + 20) / 60 + 1;
    let local = (minute + 5 * 60 + 45) % (24 * 60);
    for kind in ["backup", "snapshot"] {
        let line = format!("{kind} schedule db --at {}:{:02} --keep 7d", local / 60, local % 60);
        let (is_done, said) = crate::lines::attempt(&cluster, &line)?;
        assert!(is_done && said.contains("of Asia/Kathmandu"), "{said}");
    }
    let client = cluster.client(1);
    assert_eq!(client.schedules().await?.value[0].next_at.map(|at| at.0.0), Some(minute * 60_000));
    tokio::time::sleep(std::time::Duration::from_mins(minute).saturating_sub(std::time::UNIX_EPOCH.elapsed()?)).await;
    let name = "db".parse()?;
    let snapshot = wait("the snapshot", async || client.snapshots(&name).await.ok()?.value.pop()).await?;
    let backup = wait("the backup", async || listed(&cluster, 1).await.ok()?.pop()).await?;
    let late = [snapshot.created_at, backup.created_at].map(|at| at.0.0.checked_sub(minute * 60_000));
    assert!(late.iter().all(|late| late.is_some_and(|ms| ms < 60_000)), "they are not of their minute: {late:?}");
    second_schedule_ends_no_first(&cluster).await
}

/// `db` has daily schedules with a time of day, which keep `7d`.
async fn second_schedule_ends_no_first(cluster: &Cluster) -> Result<()> {
    for kind in ["backup", "snapshot"] {
        let change = |options: &str| format!("{kind} schedule db {options}");
        refused(cluster, &change("--every 1mo --at 04:00 --keep 7d,3mo"), "with one that protects less")?;
        refused(cluster, &format!("{kind} schedule -l new=one --keep 7d"), "yet: give --keep, and --every or --at")?;
        assert!(ctl(cluster, &change("--at 03:00"))?.contains("every 1d at 03:00, keep 7d; it replaces: every 1d at"));
        assert!(ctl(cluster, &change("--keep 7d,3mo"))?.contains("every 1d at 03:00, keep 7d,3mo;"));
        assert!(ctl(cluster, &change("--every 1w --yes"))?.contains("every 1w at 03:00, keep 7d,3mo;"));
    }
    ctl(cluster, "backup schedule db --verify-at 05:00")?;
    let client = cluster.client(1);
    let request = |every: &str| -> Result<_> {
        Ok(BackupSchedule { vm: Some("db".parse()?), every: Some(every.parse()?), ..Default::default() })
    };
    let rarer = client.set_backup_schedule(&request("1mo")?).await;
    assert!(rarer.is_err_and(|error| error.to_string().contains("would protect less")));
    client.set_backup_schedule(&request("1d")?).await?;
    let dropped = ctl(cluster, "backup schedule db --no-at")?;
    assert!(dropped.contains("every 1d, keep 7d,3mo, verify at 05:00; it replaces: every 1d at 03:00,"), "{dropped}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn running_vm_is_restored_stopped_on_a_full_node() -> Result<()> {
    let targets = BackupTargets::new()?;
    let config = format!("memory = \"250M\"\n{WITHOUT_GUESTS}");
    let cluster = with_vm(Cluster::start(Lab::plain(3)?, &config).await?, &targets).await?;
    add_target(&cluster, &targets, "nas", &targets.text("dir"))?;
    for line in ["backup create db", "cluster set --count-memory running", "start db --no-wait"] {
        ctl(&cluster, line)?;
    }
    refused(&cluster, "backup restore db --node n2 --dry-run", "--no-start")?;
    ctl(&cluster, "backup restore db --node n2 --dry-run --no-start").map(drop)
}
