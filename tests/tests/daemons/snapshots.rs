//! Schedules, limits and tasks of snapshots, with real files of VMs that are off. Requests go through nodes that do not own
//! the VM.

use super::{
    lines::{ctl, refused, shows},
    support::{three_with_template, with_template},
};
use anyhow::Result;
use std::fs;
use waifud_api::snapshot::Snapshot;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::Lab,
};

const POOL: &str = "[[pool]]\nname = \"big\"\nkind = \"dir\"\npath = \"/var/lib/waifud/big\"\n";

/// Waits until the snapshots of `web` have these kinds, and returns them.
async fn kinds(cluster: &Cluster, wanted: &[&str]) -> Result<Vec<Snapshot>> {
    wait(&format!("the snapshots {wanted:?}"), async || {
        let all = cluster.client(2).snapshots(&"web".parse().ok()?).await.ok()?.value;
        all.iter().map(|snapshot| &snapshot.kind).eq(wanted).then_some(all)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshots_are_limited_protected_and_kept_before_a_recreation() -> Result<()> {
    let cluster = three_with_template().await?;
    ctl(&cluster, "create -t disk -n web -m 64M -d 16M -N n2 --no-start")?;
    ctl(&cluster, "snapshot create web s1")?;
    refused(&cluster, "snapshot create web s1", "there is a snapshot s1 already")?;
    refused(&cluster, "snapshot restore web s2 --yes", "did you mean \"s1\"?")?;
    assert!(ctl(&cluster, "reinit web --yes")?.contains("waifuctl snapshot restore web before-"));
    assert!(kinds(&cluster, &["manual", "safety"]).await?[1].expires_at.is_some());

    ctl(&cluster, "protect web")?;
    for line in ["snapshot restore web s1 --yes", "snapshot delete web s1 --yes"] {
        refused(&cluster, line, "protected")?;
    }
    ctl(&cluster, "unprotect web")?;
    ctl(&cluster, "template add saved --from-vm web@s1")?;
    ctl(&cluster, "template add common --from-vm web@s1 --shared")?;
    for (name, is_hidden) in [("saved", true), ("common", false)] {
        assert_eq!(cluster.client(1).template(&name.parse()?).await?.value.versions[0].only_for.is_some(), is_hidden);
    }
    ctl(&cluster, "create -t saved -n other -m 64M -N n3 --no-start")?;

    if !["xfs", "btrfs"].contains(&cluster.host(2).exec("stat", ["-fc", "%T", "/var/lib/waifud"])?.trim()) {
        refused(&cluster, "snapshot schedule web --every 1h --keep 24h", "a VM can have 14")?;
        (2..=14).try_for_each(|number| ctl(&cluster, &format!("snapshot create web s{number}")).map(drop))?;
        refused(&cluster, "snapshot create web", "a VM can have 14")?;
    }
    assert!(ctl(&cluster, "delete web --yes")?.contains("these snapshots go with web: s1, before-"));
    ctl(&cluster, "undelete web")?;
    ctl(&cluster, "snapshot restore web s1 --yes").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn schedule_runs_after_a_restart_without_quorum() -> Result<()> {
    let mut cluster = with_pool().await?;
    let id = cluster.host(2).path("/var/lib/waifud/big/pool-id");
    fs::rename(&id, id.with_extension("away"))?;
    shows(&cluster, "node show n2", "big (dir): unavailable").await?;
    ctl(&cluster, "snapshot schedule -l env=prod --every 1000w --keep 7d")?;
    shows(&cluster, "doctor", "VM web: pool big is unavailable").await?;

    for node in 1..=3 {
        cluster.daemon(node).kill9()?;
    }
    fs::rename(id.with_extension("away"), &id)?;
    cluster.start_daemon(2)?;
    kinds(&cluster, &["scheduled"]).await?;
    let taken = cluster.waifuctl(2, &["snapshot", "create", "web", "alone"])?;
    assert!(taken.status.success() && String::from_utf8_lossy(&taken.stderr).contains("could not record"), "{taken:?}");
    assert!(!cluster.waifuctl(2, &["snapshot", "delete", "web", "alone", "--yes"])?.status.success());
    kinds(&cluster, &["scheduled", "manual"]).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn detached_disk_outlives_a_vm_that_is_deleted_while_the_pool_is_away() -> Result<()> {
    let cluster = with_pool().await?;
    ctl(&cluster, "disk add web data 8M")?;
    ctl(&cluster, "snapshot create web s1")?;
    ctl(&cluster, "disk detach web data --yes")?;
    ctl(&cluster, "disk move web --pool default")?;
    let id = cluster.host(2).path("/var/lib/waifud/big/pool-id");
    fs::rename(&id, id.with_extension("away"))?;
    shows(&cluster, "node show n2", "big (dir): unavailable").await?;
    refused(&cluster, "snapshot delete web s1 --yes --if-exists", "pool big is unavailable")?;
    ctl(&cluster, "delete web --now --yes --no-wait")?;
    shows(&cluster, "show web", "pool big is unavailable").await?;
    fs::rename(id.with_extension("away"), &id)?;
    wait("the VM to go", async || cluster.client(1).vm(&"web".parse().ok()?).await.err()).await?;
    shows(&cluster, "disk list --unclaimed", "data0-data").await?;

    ctl(&cluster, "create -t disk -n other -m 64M -d 16M -N n2 --no-start")?;
    let files = ctl(&cluster, "disk list --unclaimed -o name")?;
    let file = files.lines().find(|file| file.contains("data0-data")).unwrap_or_default();
    let url = format!("http://n2/api/v1/disks/n2/{file}/attach?vm=other&disk=data");
    let post = ["--fail-with-body", "--unix-socket", "/run/waifud/api.sock", "-XPOST", "-HIdempotency-Key: once", &url];
    // A client that has lost the answer repeats the request.
    (0..2).try_for_each(|_| cluster.host(2).exec("curl", post).map(drop))
}

#[tokio::test(flavor = "multi_thread")]
async fn move_is_cancelled_or_begins_again_after_a_crash() -> Result<()> {
    let mut cluster = with_pool().await?;
    let in_pool = |cluster: &Cluster, pool: &str| -> Result<usize> {
        let names = cluster.host(2).exec("ls", [format!("/var/lib/waifud/{pool}")])?;
        Ok(names.matches(".qcow2").count())
    };
    // On n2, a copy never ends.
    let stall = "cd /var/lib/waifud; mount --bind /usr/bin/qemu-img /usr/bin/qemu-nbd
        printf '#!/bin/sh\\n[ $1 != convert ] || exec sleep 600\\nexec qemu-nbd \"$@\"\\n' > stall
        chmod 755 stall; mount --bind stall /usr/bin/qemu-img";
    cluster.host(2).exec("sh", ["-ec", stall])?;
    let begin = async |cluster: &Cluster| {
        ctl(cluster, "disk move web --pool default --no-wait")?;
        wait("the target", async || (in_pool(cluster, "volumes").ok()? == 1).then_some(())).await?;
        wait("the task", async || cluster.client(3).tasks().await.ok()?.value.pop()).await
    };

    let task = begin(&cluster).await?;
    assert_eq!([&task.kind, &task.object, &task.node], ["move", "vm/web", "n2"]);
    assert_eq!(task.started_by.as_deref(), Some("uid 0 on n1"));
    ctl(&cluster, &format!("task cancel {}", task.id))?;
    wait("the target to go", async || (in_pool(&cluster, "volumes").ok()? == 0).then_some(())).await?;
    assert_eq!(cluster.client(2).vm(&"web".parse()?).await?.value.hardware.pool.as_str(), "big");
    shows(&cluster, "task list --all result=cancelled", &task.id.to_string()).await?;

    let crashed = begin(&cluster).await?.id.to_string();
    let file = cluster.host(2).path("/var/lib/waifud/cluster/tasks.json");
    wait("the task in its file", async || fs::read_to_string(&file).ok()?.contains(&crashed).then_some(())).await?;
    cluster.host(2).cut_power()?;
    let listed = cluster.waifuctl(1, &["task", "list"])?;
    assert!(String::from_utf8_lossy(&listed.stderr).contains("n2 does not answer"), "{listed:?}");
    cluster.host(2).exec("umount", ["--lazy", "/usr/bin/qemu-img"])?;
    cluster.boot(2)?;
    wait("the source to go", async || (in_pool(&cluster, "big").ok()? == 0).then_some(())).await?;
    assert_eq!(cluster.client(2).vm_disks(&"web".parse()?).await?.value.disks[0].pool.as_str(), "default");
    shows(&cluster, &format!("task show {}", task.id), "cancelled").await?;
    let waited = cluster.waifuctl(2, &["task", "wait", &crashed])?;
    assert_eq!(waited.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&waited.stderr).contains("move of vm/web was interrupted"), "{waited:?}");
    shows(&cluster, "task list --all kind=move result=done", "vm/web").await
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_can_be_undone_if_the_pool_was_away_and_says_so_if_it_is_full() -> Result<()> {
    let cluster = with_pool().await?;
    ctl(&cluster, "snapshot create web s1")?;
    let pool = "/var/lib/waifud/big";
    cluster.host(2).exec("mount", ["-t", "tmpfs", "-o", "size=64M", "empty", pool])?;
    shows(&cluster, "node show n2", "big (dir): unavailable").await?;
    ctl(&cluster, "delete web --yes --no-wait")?;
    cluster.host(2).exec("umount", ["--lazy", pool])?;
    shows(&cluster, "list --deleted", "web").await?;
    wait("the VM to be back", async || ctl(&cluster, "undelete web").ok()).await?;
    kinds(&cluster, &["manual"]).await?;

    let fill = format!(
        "cp -a {pool} /run/pool; fallocate -l 60M /run/pool/rubbish; mount -t tmpfs -o size=64M small {pool}
        cp -a --sparse=never /run/pool/. {pool}; rm -r /run/pool"
    );
    cluster.host(2).exec("sh", ["-ec", &fill])?;
    shows(&cluster, "delete web --dry-run", "the deletion of web cannot be undone").await?;
    shows(&cluster, "delete web --dry-run -o json", "\"deletion_is_final\": true").await
}

/// Three nodes, and the VM `web` in the pool `big` of n2.
async fn with_pool() -> Result<Cluster> {
    let cluster = with_template(Cluster::start(Lab::plain(3)?, &format!("{WITHOUT_GUESTS}{POOL}")).await?).await?;
    shows(&cluster, "node show n2", "big (dir): ok").await?;
    ctl(&cluster, "create -t disk -n web -m 64M -d 16M -N n2 --pool big --label env=prod --no-start")?;
    wait("its disk", async || cluster.client(1).vm_disks(&"web".parse().ok()?).await.ok()?.value.disks.pop()).await?;
    Ok(cluster)
}
