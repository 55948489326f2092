//! Nothing goes by surprise: smaller rules, reused names, undelete, and targets that lose their backups.

use super::{add_target, listed, with_vm};
use crate::{
    lines::{ctl, refused, shows},
    support::with_template,
};
use anyhow::{Context as _, Result};
use std::fs;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab, ShiftedClock},
};

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_snapshots_go_only_as_announced() -> Result<()> {
    let targets = BackupTargets::new()?;
    let lab = Lab::plain(3)?;
    let mut clock = ShiftedClock::new(&lab)?;
    let cluster = with_vm(Cluster::start_with_clock(lab, WITHOUT_GUESTS, &clock).await?, &targets).await?;
    add_target(&cluster, &targets, "nas", &targets.text("nas"))?;
    ctl(&cluster, "backup schedule db --every 1h --keep 4h")?;
    ctl(&cluster, "snapshot schedule db --every 1h --keep 4h")?;
    for count in 1..=4 {
        clock.advance(u64::from(count > 1))?;
        // A new schedule makes the nodes look at once.
        ctl(&cluster, &format!("snapshot schedule -l round={count} --every 1h --keep 1h"))?;
        has(&cluster, count, count).await?;
    }
    smaller_rules_wait(&cluster).await?;
    kept_backup_is_marked_in_its_target(&cluster, &targets).await?;
    undelete_takes_an_id(&cluster).await?;

    let sheet = format!("backup target add other {} --sheet {}", targets.text("unmounted"), targets.text("nas.sheet"));
    refused(&cluster, &sheet, "repository")?;
    assert!(!targets.path("unmounted").exists());
    for snapshot in fs::read_dir(targets.path("nas/snapshots"))? {
        fs::remove_file(snapshot?.path())?;
    }
    shows(&cluster, "backup target prune nas", "freed").await?;
    shows(&cluster, "doctor", "backups have vanished").await?;
    ctl(&cluster, "backup delete --vanished --yes")?;
    assert!(!ctl(&cluster, "backup list")?.contains("vanished"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_of_a_directory_that_was_copied_back_waits_too() -> Result<()> {
    let lab = Lab::plain(3)?;
    let mut clock = ShiftedClock::new(&lab)?;
    let mut cluster = with_template(Cluster::start_with_clock(lab, WITHOUT_GUESTS, &clock).await?).await?;
    let while_off = |cluster: &mut Cluster, script: &str| -> Result<()> {
        (1..=3).try_for_each(|node| cluster.daemon(node).kill9())?;
        for node in 1..=3 {
            cluster.host(node).exec("sh", ["-ec", &format!("cd /var/lib/waifud; {script}")])?;
            cluster.start_daemon(node)?;
        }
        Ok(())
    };
    ctl(&cluster, "create -t disk -n db -m 64M -d 16M -N n2 --no-start")?;
    ctl(&cluster, "snapshot schedule db --every 1h --keep 1h")?;
    has(&cluster, 0, 1).await?;
    while_off(&mut cluster, "cp -a cluster saved")?;
    shows(&cluster, "snapshot schedule db --every 1h --keep 2h", "2h").await?;
    clock.advance(1)?;
    ctl(&cluster, "snapshot schedule -l round=2 --every 1h --keep 1h")?;
    has(&cluster, 0, 2).await?;
    ctl(&cluster, "delete db --yes")?;
    while_off(&mut cluster, "rm -r cluster; mv saved cluster")?;
    shows(&cluster, "history db", "keep 1h takes effect in seven days").await?;
    let again = cluster.waifuctl(1, &["snapshot", "schedule", "db", "--every", "1h", "--keep", "2h"])?;
    assert!(again.status.success() && !String::from_utf8_lossy(&again.stderr).contains("smaller rule"), "{again:?}");
    has(&cluster, 0, 2).await
}

/// Waits until `db` has so many backups and lasting snapshots.
async fn has(cluster: &Cluster, backups: usize, snapshots: usize) -> Result<()> {
    let counts = async || {
        let all = cluster.client(2).snapshots(&"db".parse().ok()?).await.ok()?.value;
        Some((listed(cluster, 1).await.ok()?.len(), all.iter().filter(|one| one.kind != "temporary").count()))
    };
    let found = wait("the counts", async || counts().await.filter(|found| *found == (backups, snapshots))).await;
    let last = counts().await;
    found.map(drop).with_context(|| format!("{last:?}, not {backups} and {snapshots}"))
}

async fn smaller_rules_wait(cluster: &Cluster) -> Result<()> {
    ctl(cluster, "backup schedule --all --every 1h --keep 1h")?;
    let ended = ctl(cluster, "backup schedule db --off")?;
    assert!(ended.contains("deletes 3 backups of db") && !ended.contains("its backups stay"), "{ended}");
    assert!(ctl(cluster, "snapshot schedule db --keep 2h --yes")?.contains("deletes 2 snapshots of db"));
    for noted in ["backups in nas: keep 1h", "snapshots: keep 2h"] {
        shows(cluster, "history db", &format!("{noted} takes effect in seven days")).await?;
    }
    shows(cluster, "doctor -o json", "waifuctl backup schedule db --target nas --now").await?;
    has(cluster, 4, 4).await?;

    ctl(cluster, &format!("backup keep {}", listed(cluster, 1).await?[0].short_id()))?;
    let oldest =
        cluster.client(2).snapshots(&"db".parse()?).await?.value.into_iter().find(|one| one.kind == "scheduled");
    ctl(cluster, &format!("snapshot keep db {}", oldest.context("no snapshot")?.name))?;
    assert!(ctl(cluster, "backup schedule db --target nas --now")?.contains("minute: 2"));
    assert!(ctl(cluster, "snapshot schedule db --now")?.contains("minute: 1"));
    ctl(cluster, "snapshot schedule -l round=1 --off")?;
    ctl(cluster, "backup schedule -l round=1 --every 1h --keep 1h")?;
    has(cluster, 2, 3).await
}

/// Of the two backups of `db`, the older one is kept.
async fn kept_backup_is_marked_in_its_target(cluster: &Cluster, targets: &BackupTargets) -> Result<()> {
    let kept = listed(cluster, 2).await?.remove(0);
    let restic = |script: &str| targets.with_sheet(cluster.host(1), "nas", script);
    let marks = format!("restic snapshots --no-lock --json --tag keeps={}", kept.id);
    let mark = serde_json::from_str::<serde_json::Value>(&restic(&marks)?)?[0]["id"].take();
    let mark = targets.path("nas/snapshots").join(mark.as_str().context("there is no mark")?);

    // Version 0.4 has left the mark only in the state.
    fs::remove_file(&mark)?;
    shows(cluster, "backup target prune nas", "freed").await?;
    assert!(restic(&marks)?.contains(&format!("kept.{}", kept.short_id())));
    restic("restic check --no-lock --read-data; restic dump --no-lock latest vm.json")?;

    ctl(cluster, "backup target remove nas --yes")?;
    ctl(cluster, &format!("backup target add nas --sheet {}", targets.text("nas.sheet")))?;
    let found = listed(cluster, 1).await?;
    assert_eq!(Vec::from_iter(found.iter().map(|backup| backup.scheduled)), [false, true]);
    assert_eq!(found[0].id, kept.id);
    ctl(cluster, "backup schedule --all --every 1h --keep 1h --now")?;

    ctl(cluster, &format!("backup delete {} --yes", kept.short_id()))?;
    assert!(!restic(&marks)?.contains("kept."));
    Ok(())
}

/// The older of two deleted VMs with one name comes back with its schedule, although its template is gone.
async fn undelete_takes_an_id(cluster: &Cluster) -> Result<()> {
    ctl(cluster, "backup schedule --all --off --yes")?;
    let first = cluster.client(1).vm(&"db".parse()?).await?.value.id;
    ctl(cluster, "delete db --yes")?;
    ctl(cluster, "create -t disk -n db -m 64M -d 1G -N n2 --no-start")?;
    refused(cluster, "backup restore db --yes", "--as NAME")?;
    assert!(ctl(cluster, "backup list db")?.contains("of an earlier VM"));
    refused(cluster, "undelete db", &format!("waifuctl undelete {first} --as NAME"))?;
    ctl(cluster, "delete db --yes")?;
    ctl(cluster, "template delete disk --yes")?;
    assert!(ctl(cluster, "list --deleted")?.contains(&first.to_string()));
    ctl(cluster, &format!("undelete {first} --as db-first"))?;
    assert_eq!(cluster.client(1).vm(&"db-first".parse()?).await?.value.id, first);
    assert!(ctl(cluster, "snapshot schedule db-first")?.contains("2h"));
    Ok(())
}
