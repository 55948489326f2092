//! Targets that are full, slow, gone or damaged, and nodes that die in the middle.

use super::{add_target, check_content, listed, newest, with_vm};
use crate::{
    lines::{attempt, ctl, refused, shows},
    support::three,
};
use anyhow::{Context as _, Result};
use std::fs;
use waifud_api::{
    backup::{BackupQuery, RestoreQuery},
    task::Task,
};
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::{BackupTargets, WEBHOOK},
};

#[tokio::test(flavor = "multi_thread")]
async fn broken_targets_are_reported_and_nothing_is_lost() -> Result<()> {
    let mut targets = BackupTargets::new()?;
    let cluster = with_vm(three().await?, &targets).await?;
    let hook = cluster.host(1).spawn("python3", ["-c", WEBHOOK])?;
    let shown = ctl(
        &cluster,
        &format!("notify set --name rack --webhook http://{}:8099/secret-path", cluster.host(1).address()),
    )?;
    assert!(!shown.contains("secret-path"));
    wait("the test message", async || ctl(&cluster, "notify test").ok()).await?;
    let notified = async |words: &str| {
        wait(words, async || hook.log().contains(words).then_some(())).await.with_context(|| hook.log())
    };

    // Only n2 has this file system.
    let dir = targets.text("nas");
    fs::create_dir(&dir)?;
    cluster.host(2).exec("mount", ["-t", "tmpfs", "-o", "size=2m", "nas", &dir])?;
    add_target(&cluster, &targets, "nas", &format!("{dir} --yes"))?;
    refused(&cluster, "backup create db", "is full")?;
    notified("rack: a backup of VM db failed").await?;
    shows(&cluster, "history db", "backup_failed").await?;
    shows(&cluster, "doctor", "this node cannot use the target nas").await?;
    assert!(listed(&cluster, 1).await?.is_empty() && fs::read_dir(&dir)?.next().is_none());

    // A schedule tries again by itself.
    ctl(&cluster, "backup schedule db --every 1000w --keep 7d")?;
    shows(&cluster, "backup status", "is full").await?;
    cluster.host(2).exec("mount", ["-o", "remount,size=64m", &dir])?;
    let first =
        wait("a verified backup", async || newest(&cluster).await.ok().filter(|backup| backup.verified_at.is_some()))
            .await?;
    wait("the end of the failure", async || ctl(&cluster, "backup status").ok().filter(|all| !all.contains("is full")))
        .await?;
    refused(&cluster, "backup schedule db --off", "the last schedule that backs up db.")?;
    ctl(&cluster, "backup schedule db --off --yes")?;
    shows(&cluster, "backup schedule db --off", "there is no such schedule").await?;

    let flip = "import sys; f = open(sys.argv[1], 'r+b'); f.seek(3 << 20); bit = f.read(1)[0] ^ 1; f.seek(3 << 20); f.write(bytes([bit]))";
    cluster.host(2).exec("python3", ["-c", flip, &largest_pack(&cluster, &dir)?])?;
    refused(&cluster, "backup verify db -N n2", "pack")?;
    notified("a backup of VM db is damaged").await?;
    shows(&cluster, "doctor", &format!("damaged backups: {}", first.short_id())).await?;
    refused(&cluster, &format!("backup restore {} --as half -N n2", first.short_id()), "use another backup")?;
    assert_eq!(ctl(&cluster, "disk list --unclaimed -o name")?, "");
    ctl(&cluster, "backup create db")?;
    ctl(&cluster, "backup restore db --as whole -N n2")?;
    check_content(&cluster, &targets, 2, "whole").await?;

    // The prune finds that a file is missing, although no check has read the backup.
    let lossy = targets.text("lossy");
    add_target(&cluster, &targets, "lossy", &lossy)?;
    ctl(&cluster, "backup create db --target lossy")?;
    let unchecked = newest(&cluster).await?;
    fs::remove_file(largest_pack(&cluster, &lossy)?)?;
    prune_fails(&cluster, "lossy", "lack data").await?;
    wait("the mark", async || {
        listed(&cluster, 1).await.ok()?.into_iter().find(|backup| backup.id == unchecked.id)?.damage
    })
    .await?;
    ctl(&cluster, "backup target remove lossy --yes")?;

    let rest = targets.rest(cluster.host(3), true)?;
    add_target(&cluster, &targets, "vault", &rest)?;
    refused(&cluster, &format!("backup target add again {rest}"), "give its password or its recovery sheet")?;
    refused(
        &cluster,
        &format!("backup target add again {rest} --password-file {}", targets.text("tree/etc/fstab")),
        "password does not open",
    )?;
    ctl(&cluster, "backup create db --target vault")?;
    assert!(ctl(&cluster, "backup delete db@latest --yes")?.contains("vault still has the backup"));
    prune_fails(&cluster, "vault", "append-only").await?;
    shows(&cluster, "doctor", "vault could not be pruned, and has 1 deleted backups").await?;

    // The mark of a kept backup needs no deletion.
    ctl(&cluster, "backup schedule --cluster --target vault --every 1000w --keep 7d")?;
    let of_state = async || {
        let all = cluster.client(1).backups(&Default::default()).await.ok()?.value;
        all.into_iter().find(|backup| backup.vm.is_none())
    };
    let scheduled = wait("a backup of the state", of_state).await?;
    ctl(&cluster, &format!("backup keep {}", scheduled.short_id()))?;
    ctl(&cluster, "backup target remove vault --yes")?;
    ctl(&cluster, &format!("backup target add vault --sheet {}", targets.text("vault.sheet")))?;
    assert_eq!(of_state().await.map(|kept| (kept.id, kept.scheduled)), Some((scheduled.id, false)));

    ctl(&cluster, "delete db --now --yes")?;
    assert_eq!(listed(&cluster, 1).await?.len(), 3);

    // Opening a pipe hangs like a dead NFS server. The first doctor starts an attempt, and the second finds it under way.
    shows(&cluster, "doctor", "the target nas answers").await?;
    cluster.host(2).exec("sh", ["-ec", &format!("cd {dir}; mkfifo pipe; mv pipe config")])?;
    for _ in 0..2 {
        let (_, found) = attempt(&cluster, "doctor")?;
        assert!(!found.contains("the target nas answers"), "{found}");
    }
    shows(&cluster, "doctor", "the target nas has not answered").await
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_backups_and_restores_leave_nothing_behind() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut cluster = with_vm(three().await?, &targets).await?;
    let dir = targets.text("nas");
    add_target(&cluster, &targets, "nas", &format!("{dir} --rate 64K"))?;
    let begin = async |cluster: &Cluster| {
        let client = cluster.client(1);
        let request = tokio::spawn(async move {
            client.create_backup(Some(&"db".parse()?), &BackupQuery::default()).await.context("a backup")
        });
        Ok::<_, anyhow::Error>((request, task(cluster, "backup", |task| task.total.is_some()).await?))
    };

    // The slow backup does not hold up the VM's other jobs.
    let (request, slow) = begin(&cluster).await?;
    ctl(&cluster, "snapshot create db meanwhile")?;
    ctl(&cluster, &format!("task cancel {}", slow.id))?;
    assert!(request.await?.is_err_and(|error| format!("{error:#}").contains("cancelled")));
    let (request, _) = begin(&cluster).await?;
    cluster.host(2).cut_power()?;
    assert!(request.await?.is_err());
    cluster.boot(2)?;
    wait("the temporary snapshots to go", async || {
        (ctl(&cluster, "snapshot list db -o name").ok()? == "meanwhile\n").then_some(())
    })
    .await?;
    assert!(listed(&cluster, 1).await?.is_empty());
    assert!(fs::read_dir(targets.path("nas/locks"))?.next().is_some(), "the dead daemon has left its lock");
    add_target(&cluster, &targets, "nas", &format!("{dir} --rate 0"))?;
    ctl(&cluster, "backup create db")?;
    wait("its check", async || newest(&cluster).await.ok()?.verified_at).await?;
    assert!(cluster.waifuctl(2, &["label", "db", "changed=yes"])?.status.success());

    // A backup needs no quorum, and is listed later.
    [1, 3].into_iter().try_for_each(|node| cluster.daemon(node).kill9())?;
    let alone = cluster.waifuctl(2, &["backup", "create", "db"])?;
    assert!(alone.status.success() && String::from_utf8_lossy(&alone.stderr).contains("quorum"), "{alone:?}");
    [1, 3].into_iter().try_for_each(|node| cluster.start_daemon(node))?;
    let backup = wait("the backup in the list", async || listed(&cluster, 3).await.ok()?.get(1).cloned()).await?;

    shows(&cluster, "backup restore db -N n3 --dry-run", "db on n3").await?;
    // Reading the disks' data never ends while its pack is a pipe. The VM's description is in another pack.
    let pack = largest_pack(&cluster, &dir)?;
    fs::rename(&pack, targets.path("pack"))?;
    cluster.host(3).exec("mkfifo", [&pack])?;
    let client = cluster.client(1);
    let query = RestoreQuery { over: true, node: Some("n3".parse()?), ..RestoreQuery::default() };
    let request = tokio::spawn(async move { client.restore_backup(backup.id, &query).await });
    let has_disk = |cluster: &Cluster| {
        cluster.host(3).exec("ls", ["/var/lib/waifud/volumes"]).ok().map(|names| names.contains(".qcow2"))
    };
    wait("the first disk", async || (has_disk(&cluster)? || request.is_finished()).then_some(())).await?;
    anyhow::ensure!(!request.is_finished(), "{:?}", request.await);
    assert_eq!(task(&cluster, "restore", |_| true).await?.node, "n3");
    cluster.host(3).cut_power()?;
    assert!(request.await?.is_err());
    fs::rename(targets.path("pack"), &pack)?;
    cluster.boot(3)?;
    wait("the half-written disk to go", async || (!has_disk(&cluster)?).then_some(())).await?;
    assert_eq!(ctl(&cluster, "list -o name")?, "db\n");

    cluster.host(2).cut_power()?;
    shows(&cluster, "backup status", "its node is silent").await?;
    wait("a leader", async || attempt(&cluster, "backup restore db --dry-run").ok()?.0.then_some(())).await?;
    ctl(&cluster, "backup restore db -N n3 --yes")?;
    check_content(&cluster, &targets, 3, "db").await?;
    assert_eq!(ctl(&cluster, "list -l env=prod -o name")?, "db\ndb-old\n");
    cluster.boot(2)?;
    shows(&cluster, "snapshot list db-old -o name", "meanwhile").await
}

/// A new target gets its first daily prune at once, and a new backup its check. Until those have ended, a prune is refused.
async fn prune_fails(cluster: &Cluster, target: &str, words: &str) -> Result<()> {
    let attempt = || refused(cluster, &format!("backup target prune {target}"), words);
    wait(words, async || attempt().ok()).await.with_context(|| format!("{:?}", attempt()))
}

async fn task(cluster: &Cluster, kind: &str, test: impl Fn(&Task) -> bool) -> Result<Task> {
    wait(kind, async || {
        cluster.client(1).tasks().await.ok()?.value.into_iter().find(|task| task.kind == kind && test(task))
    })
    .await
}

fn largest_pack(cluster: &Cluster, dir: &str) -> Result<String> {
    Ok(cluster.host(2).exec("sh", ["-c", &format!("ls -S {dir}/data/*/* | head -1")])?.trim().into())
}
