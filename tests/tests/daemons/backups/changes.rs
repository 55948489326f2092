//! Backups that read only what has changed since the last one in their target.

use super::{add_target, listed, newest, with_vm};
use crate::lines::{attempt, ctl, refused, shows};
use anyhow::{Context as _, Result};
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::{BackupTargets, Lab, ShiftedClock},
};

/// Waits until `db` has so many backups, and each of its two disks so many files. Returns those of the root disk.
pub(super) async fn settled(cluster: &Cluster, backups: usize, files: usize) -> Result<Vec<String>> {
    let vm = cluster.client(2).vm(&"db".parse()?).await?.value.id;
    let ask = async || {
        let tree = std::fs::read(cluster.host(2).path(&format!("/var/lib/waifud/volumes/{vm}.tree.json"))).ok()?;
        let all = serde_json::from_slice::<serde_json::Value>(&tree).ok()?["files"].as_object()?.len();
        let is_done = all == 2 * files
            && listed(cluster, 2).await.ok()?.len() >= backups
            && cluster.client(2).tasks().await.ok()?.value.is_empty();
        cluster.host(2).root_files(vm).ok().filter(|found| is_done && found.len() == files)
    };
    wait(&format!("{backups} backups and {files} files"), ask).await
}

/// Writes into a file of the root disk, and into its raw copy.
pub(super) fn write(cluster: &Cluster, targets: &BackupTargets, file: &str, mib: u64) -> Result<()> {
    let command = format!("write -q -P 7 {mib}M 4k");
    cluster.host(2).exec("qemu-io", ["-c", &command, file])?;
    cluster.host(2).exec("qemu-io", ["-f", "raw", "-c", &command, &targets.text("root.raw")]).map(drop)
}

/// The MiB that the node's backups have read, oldest first.
fn read(cluster: &Cluster) -> Result<Vec<u64>> {
    let tasks: Vec<waifud_api::task::Task> = serde_json::from_str(&ctl(cluster, "task list --all -o json")?)?;
    let mut lines: Vec<_> = tasks.iter().flat_map(|task| &task.log).collect();
    lines.sort_by_key(|line| line.at.0);
    Ok(lines.iter().filter_map(|line| line.text.strip_prefix("read ")?.split(' ').next()?.parse().ok()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_read_the_changes_and_find_a_hidden_one() -> Result<()> {
    let (targets, lab) = (BackupTargets::new()?, Lab::plain(3)?);
    // The disk's noise is in the chunks 25 and 26, which are compared in these hours of a week.
    let now = std::time::UNIX_EPOCH.elapsed()?.as_secs();
    let mut clock = ShiftedClock::after(&lab, now.next_multiple_of(168 * 3600) + 20 * 3600)?;
    let cluster = with_vm(Cluster::start_with_clock(lab, WITHOUT_GUESTS, &clock).await?, &targets).await?;
    for name in ["nas", "far"] {
        add_target(&cluster, &targets, name, &targets.text(name))?;
        ctl(&cluster, &format!("backup schedule db --target {name} --every 1d --keep 7d"))?;
    }
    let is_equal = |name| {
        let script = "restic dump --no-lock --host db latest root.raw | cmp - root.raw";
        targets.with_sheet(cluster.host(1), name, script).with_context(|| format!("the backup in {name} differs"))
    };

    // Each target has a checkpoint of its own.
    for (count, (target, mib)) in (2..).zip([("nas", 200), ("far", 300)]) {
        write(&cluster, &targets, &settled(&cluster, count, 3).await?[0], mib)?;
        ctl(&cluster, &format!("backup create db --target {target}"))?;
    }
    is_equal("far")?;
    assert!(matches!(read(&cluster)?[..], [(6..), (6..), 1, 1]), "{:?}", read(&cluster));
    assert_eq!(ctl(&cluster, "snapshot list db -o name")?, "");
    ctl(&cluster, "backup schedule db --target far --off")?;

    // Like a failing drive, this changes a file below the checkpoint, but neither its length nor its time.
    let lowest = settled(&cluster, 4, 2).await?.remove(1);
    let file = std::fs::File::open(cluster.host(2).path(&lowest))?;
    let written = file.metadata()?.modified()?;
    write(&cluster, &targets, &lowest, 101)?;
    file.set_modified(written)?;
    clock.advance(4)?;
    ctl(&cluster, "backup create db --target nas")?;
    is_equal("nas")?;
    shows(&cluster, "doctor", "backups differ from their disks").await?;
    shows(&cluster, "history db", "where no write was reported").await?;

    // That backup may have the only right version. Without its mark, it would expire.
    let marked = async || listed(&cluster, 1).await.ok()?.into_iter().find(|backup| backup.damage.is_some());
    let id = marked().await.context("no backup is marked")?.short_id();
    refused(&cluster, &format!("backup verify {id}"), "can be restored, but it differs")?;
    assert_eq!(marked().await.map(|backup| backup.short_id()), Some(id.clone()));
    assert!(!ctl(&cluster, &format!("backup show {id} -o table"))?.contains("then delete"));
    ctl(&cluster, &format!("backup restore {id} --as earlier --no-start --yes"))?;

    // The checkpoint is still there, but the backup that belongs to it is not.
    std::fs::remove_file(targets.path(&format!("nas/snapshots/{}", newest(&cluster).await?.id)))?;
    ctl(&cluster, "backup create db --target nas")?;
    let tasks = ctl(&cluster, "task list --all -o json")?;
    assert_eq!(tasks.matches("MiB, because the previous backup is gone").count(), 1, "{tasks}");
    is_equal("nas")?;

    // At this rate, the next scheduled backup would never end.
    add_target(&cluster, &targets, "far", &format!("{} --rate 1K", targets.text("far")))?;
    clock.advance(1)?;
    ctl(&cluster, "backup schedule db --target far --every 1h --keep 7d")?;
    shows(&cluster, "task list --all", "to far\trunning").await?;
    clock.advance(2)?;
    shows(&cluster, "doctor", "one is due every 1h").await?;
    ctl(&cluster, "backup schedule db --target far --off")?;
    wait("the warning to end", async || (!attempt(&cluster, "doctor").ok()?.1.contains("one is due")).then_some(()))
        .await
}
