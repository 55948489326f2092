//! Deleted VMs and removed disks can be restored while their node keeps the disks, and are gone for good after `keep_deleted`.

use super::{
    lines::{attempt, ctl, shows},
    support::{key, small, with_template},
};
use anyhow::Result;
use std::fs;
use waifud_api::disk::HostDisk;
use waifud_model::vm::Desired;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS, wait},
    lab::Lab,
};

#[tokio::test(flavor = "multi_thread")]
async fn deleted_vms_can_be_restored_until_they_expire() -> Result<()> {
    // These settings are appended to the section `[node]`.
    let settings = format!("keep_deleted = \"12s\"\n{WITHOUT_GUESTS}");
    let mut cluster = with_template(Cluster::start(Lab::plain(3)?, &settings).await?).await?;
    for name in ["web-1", "web-2"] {
        let mut request = small(name);
        request.node = Some("n2".parse()?);
        let vm = cluster.client(1).create_vm(&request, &key(name)).await?.value.vm;
        let disk = cluster.host(2).path(&format!("/var/lib/waifud/volumes/{}.qcow2", vm.id));
        wait("the VM's disk", async || disk.exists().then_some(())).await?;
        delete(&cluster, name).await?;
    }

    cluster.daemon(2).kill9()?;
    let exit_code = wait("a hint at the node that is down", async || {
        let output = cluster.waifuctl(1, &["undelete", "web-1"]).ok()?;
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        stderr.contains("switch these on, if it was there: n2").then_some(output.status.code())
    });
    assert_eq!(exit_code.await?, Some(3), "no such VM");
    cluster.start_daemon(2)?;
    let back = wait("the VM to be back", async || cluster.client(3).undelete_vm(&"web-1".parse().ok()?).await.ok());
    assert_eq!(back.await?.value.node.as_str(), "n2");

    let deleted = cluster.host(2).path("/var/lib/waifud/volumes/deleted");
    wait("only the disks of web-2 to be deleted", async || {
        let left = fs::read_dir(&deleted).ok()?.filter(|entry| entry.as_ref().is_ok_and(|entry| entry.path().is_dir()));
        (left.count() == 0).then_some(())
    })
    .await?;
    let disks = cluster.client(3).disks().await?.value.disks;
    assert!(disks.len() == 1 && disks[0].vm.as_ref().is_some_and(|vm| vm.as_str() == "web-1"), "{disks:?}");
    Ok(())
}

async fn delete(cluster: &Cluster, name: &str) -> Result<()> {
    cluster.client(1).delete_vm(&name.parse()?).await?;
    wait("the VM to be gone", async || cluster.client(1).vm(&name.parse().ok()?).await.err()).await.map(drop)
}

/// The node and the file of the disk that a user has removed.
async fn removed_disk(cluster: &Cluster) -> Option<(String, String)> {
    let mut disks = cluster.client(1).disks().await.ok()?.value.disks.into_iter();
    let is_removed =
        |disk: &HostDisk| disk.why.as_deref() == Some("it was removed from VM db") && disk.kept_seconds.is_some();
    disks.find(is_removed).map(|disk| (disk.node.to_string(), disk.file))
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_disk_can_be_attached_until_it_expires() -> Result<()> {
    let settings = format!("keep_deleted = \"40s\"\n{WITHOUT_GUESTS}");
    let cluster = with_template(Cluster::start(Lab::plain(3)?, &settings).await?).await?;
    ctl(&cluster, "create -t disk -n db -m 64M -d 16M -N n2 --no-start --add-disk data=4M --add-disk logs=4M")?;
    let on_n2 = |script: &str| cluster.host(2).exec("sh", ["-ec", &format!("cd /var/lib/waifud/volumes; {script}")]);
    ctl(&cluster, "snapshot create db ready")?;
    ctl(&cluster, "disk remove db data --yes")?;
    let (_, file) = wait("the removed disk", async || removed_disk(&cluster).await).await?;
    assert!(!attempt(&cluster, "doctor")?.1.contains(&file));
    ctl(&cluster, &format!("disk attach db data {file}"))?;

    // Its time goes on when the VM leaves, and that of a detached disk never begins.
    ctl(&cluster, "disk detach db data")?;
    ctl(&cluster, "disk remove db logs --yes")?;
    wait("the removed disk", async || removed_disk(&cluster).await).await?;
    ctl(&cluster, "migrate db --to n3")?;
    let notes = "cat ../volumes.made/*-logs.qcow2.kept";
    wait("it to stay behind", async || on_n2(notes).ok().filter(|note| note.contains(" removed="))).await?;
    wait("it to expire", async || on_n2(notes).err()).await?;
    let left = ctl(&cluster, "disk list --unclaimed")?;
    assert!(left.contains("-data.") && !left.contains("-logs."), "{left}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_now_leaves_only_detached_disks_on_former_nodes() -> Result<()> {
    let cluster = with_template(Cluster::start(Lab::plain(3)?, WITHOUT_GUESTS).await?).await?;
    ctl(&cluster, "create -t disk -n db -m 64M -d 16M -N n2 --no-start --add-disk data=4M --add-disk logs=4M")?;
    for line in ["snapshot create db ready", "disk detach db data", "disk remove db logs --yes"] {
        ctl(&cluster, line)?;
    }
    wait("the removed disk", async || removed_disk(&cluster).await).await?;
    ctl(&cluster, "migrate db --to n3")?;
    ctl(&cluster, "delete db --now --yes")?;
    let all = async || Some(cluster.client(1).disks().await.ok()?.value.disks);
    let left = wait("one disk", async || all().await.filter(|disks| disks.len() == 1)).await?.remove(0);
    assert!(left.file.contains("-data.") && left.why.as_deref() == Some("last known as VM db"), "{left:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_disks_go_early_only_below_the_reserve() -> Result<()> {
    let pool = "[[pool]]\nname = \"small\"\nkind = \"dir\"\npath = \"/var/lib/waifud/small\"\nreserve = \"10M\"\n";
    let mut cluster = Cluster::start_on(Lab::plain(3)?, 1, WITHOUT_GUESTS).await?;
    let on_n2 =
        |cluster: &Cluster, script: &str| cluster.host(2).exec("sh", ["-ec", &format!("cd /var/lib/waifud; {script}")]);
    on_n2(&cluster, "mkdir small; mount -t tmpfs -o size=200M small small")?;
    cluster.join_through(2, 1, &format!("{WITHOUT_GUESTS}{pool}"))?;
    cluster.join_through(3, 1, WITHOUT_GUESTS)?;
    shows(&cluster, "node show n2", "small (dir): ok").await?;
    let cluster = with_template(cluster).await?;
    for more in ["old", "db --add-disk data=4M"] {
        ctl(&cluster, &format!("create -t disk -m 64M -d 16M -N n2 --pool small --no-start -n {more}"))?;
    }
    wait("the disks", async || on_n2(&cluster, "ls small/*-data.qcow2").ok()).await?;
    on_n2(&cluster, "fallocate -l 184M small/filler")?;
    delete(&cluster, "old").await?;
    ctl(&cluster, "disk remove db data --yes")?;
    wait("the removed disk", async || removed_disk(&cluster).await).await?;
    // The node counts its run time each time that it looks for disks to erase.
    for _ in 0..2 {
        let run_time = || on_n2(&cluster, "cat volumes/deleted/seconds").ok();
        let before = run_time();
        wait("a look", async || run_time().filter(|now| Some(now) != before.as_ref())).await?;
    }
    assert!(ctl(&cluster, "list --deleted")?.contains("old") && removed_disk(&cluster).await.is_some());

    on_n2(&cluster, "fallocate -l 192M small/filler")?;
    shows(&cluster, "history old", "its disks were erased early, because pool small").await?;
    shows(&cluster, "history db", "its removed disk data was erased early").await?;
    assert!(!ctl(&cluster, "list --deleted")?.contains("old") && removed_disk(&cluster).await.is_none());

    // An expiry could not be undone now.
    ctl(&cluster, "start db --no-wait")?;
    ctl(&cluster, "set db --expires 1s --no-wait")?;
    let look = async || Some(cluster.client(1).vm(&"db".parse().ok()?).await.ok()?.value);
    wait("the stop", async || look().await.filter(|vm| vm.desired == Desired::Stopped)).await?;
    on_n2(&cluster, "rm small/filler")?;
    shows(&cluster, "list --deleted", "db").await
}
