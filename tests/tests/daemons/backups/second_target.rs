//! Copies in a second target: what they cost, when they expire, and that they restore without the first one.

use super::{add_target, check_content, listed, with_vm};
use crate::lines::{ctl, refused, shows};
use anyhow::{Context as _, Result};
use std::fs;
use waifud_api::backup::{Backup, BackupsQuery};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab, ShiftedClock, program},
};

/// Waits until both targets have so many backups of `db`, none from before `after`. Returns the originals and the copies.
async fn in_both(cluster: &Cluster, count: usize, after: Option<&Backup>) -> Result<(Vec<Backup>, Vec<Backup>)> {
    let ask = async || {
        let all = listed(cluster, 1).await.ok()?;
        let is_late = all.iter().all(|backup| after.is_none_or(|gone| backup.created_at > gone.created_at));
        let (near, far): (Vec<_>, Vec<_>) = all.into_iter().partition(|backup| backup.target.as_str() == "nas");
        let are_copies = near.iter().map(|backup| Some(backup.id)).eq(far.iter().map(|copy| copy.copy_of));
        (is_late && are_copies && near.len() == count).then_some((near, far))
    };
    wait("the copies", ask).await.with_context(|| format!("{:?}", ctl(cluster, "backup list")))
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_expire_by_themselves_and_outlive_the_first_target() -> Result<()> {
    let targets = BackupTargets::new()?;
    let lab = Lab::plain(3)?;
    let mut clock = ShiftedClock::new(&lab)?;
    let cluster = with_vm(Cluster::start_with_clock(lab, WITHOUT_GUESTS, &clock).await?, &targets).await?;
    for name in ["nas", "far"] {
        add_target(&cluster, &targets, name, &targets.text(name))?;
    }
    refused(&cluster, "backup schedule --all --target nas --every 1h --keep 2h --copy-to nas", "in nas already")?;
    ctl(&cluster, "backup schedule --all --every 1h --keep 2h --copy-to far")?;
    ctl(&cluster, "backup schedule --cluster --every 1000w --keep 7d --copy-to far")?;
    let (_, first) = in_both(&cluster, 1, None).await?;
    clock.advance(1)?;
    in_both(&cluster, 2, None).await?;
    clock.advance(1)?;
    let (near, far) = in_both(&cluster, 2, first.first()).await?;
    assert!(first[0].added.as_bytes() > 6 << 20 && far.iter().all(|copy| copy.added.as_bytes() < 64 << 10), "{far:?}");
    assert!(ctl(&cluster, "backup copy -l env=prod --to far")?.contains("it was there already"));
    assert!(ctl(&cluster, "backup verify --all --target far")?.contains(&far[1].short_id()));
    assert!(ctl(&cluster, "backup verify d*")?.contains(&near[1].short_id()));

    // A change that does not name the copies leaves them on, and a file has them.
    ctl(&cluster, "backup schedule --all --target nas --verify-at 04:00")?;
    assert!(ctl(&cluster, "export backup_schedule/nas:@all")?.contains("copy_to: far"));
    ctl(&cluster, &format!("backup delete {} --yes", near[0].short_id()))?;
    assert!(listed(&cluster, 1).await?.iter().any(|backup| backup.id == far[0].id && !backup.deleting));

    let is_copy_of_state = |backup: &Backup| backup.vm.is_none() && backup.copy_of.is_some();
    let all = async || cluster.client(1).backups(&BackupsQuery::default()).await.ok();
    wait("the copy of the state", async || all().await?.value.into_iter().find(is_copy_of_state)).await?;
    fs::rename(targets.path("nas"), targets.path("gone"))?;
    assert!(ctl(&cluster, "backup get db:/etc/fstab --disk data")?.starts_with("/dev/vdb /srv ext4\n"));
    assert!(ctl(&cluster, "backup restore db --as back -N n1")?.contains("is read from far"));
    check_content(&cluster, &targets, 1, "back").await?;
    ctl(&cluster, "delete back --now --yes")?;
    fs::rename(targets.path("gone"), targets.path("nas"))?;

    // A second target that is away is reported, and one that is removed gets nothing more.
    fs::rename(targets.path("far"), targets.path("away"))?;
    clock.advance(1)?;
    shows(&cluster, "backup status", "far: there is no backup repository").await?;
    assert!(ctl(&cluster, "backup target remove far --yes")?.contains("no copies any more"));
    assert!(!ctl(&cluster, "backup schedule")?.contains("far"));
    fs::rename(targets.path("away"), targets.path("far"))?;
    drop(cluster);
    fs::remove_dir_all(targets.path("nas"))?;
    from_the_second_sheet(&targets).await
}

async fn from_the_second_sheet(targets: &BackupTargets) -> Result<()> {
    let mut cluster = Cluster::start_on(Lab::plain(2)?, 1, WITHOUT_GUESTS).await?;
    let script = "restic check --no-lock --read-data; restic dump --no-lock --host db latest root.raw | cmp - root.raw";
    targets.with_sheet(cluster.host(1), "far", script)?;
    cluster.configure(2, WITHOUT_GUESTS)?;
    cluster.host(2).exec(program("waifud")?, ["restore", &targets.text("far.sheet")])?;
    ctl(&cluster, &format!("backup target add old --sheet {}", targets.text("far.sheet")))?;
    ctl(&cluster, "backup restore --lost --from-node n2 --yes")?;
    check_content(&cluster, targets, 1, "db").await
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_go_from_server_to_server() -> Result<()> {
    let (lab, mut targets) = (Lab::plain(3)?, BackupTargets::new()?);
    let locations = [targets.text("nas"), targets.rest(lab.host(3), true)?, targets.s3(lab.host(3))?];
    let cluster = with_vm(Cluster::start(lab, WITHOUT_GUESTS).await?, &targets).await?;
    for (name, location) in ["nas", "vault", "bucket"].iter().zip(&locations) {
        add_target(&cluster, &targets, name, location)?;
    }
    ctl(&cluster, "backup create db --target nas")?;
    ctl(&cluster, "backup copy db --to vault")?;
    ctl(&cluster, "backup target remove nas --yes")?;
    ctl(&cluster, "backup copy db --to bucket")?;
    ctl(&cluster, "backup target remove vault --yes")?;
    ctl(&cluster, "backup restore db --as back -N n1")?;
    check_content(&cluster, &targets, 1, "back").await
}
