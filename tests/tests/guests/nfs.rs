//! VMs in a pool on NFS. A directory that the hosts share stands for the server, because the lab's kernel may have no NFS.

use super::{
    cells::{expect, merged, snapshots, write},
    guest::Guest,
    moves::run,
    support::{ctl, print_measurement, refused, says, shows, tiny, with_tiny, words},
    writer::Writer,
};
use anyhow::{Context as _, Result, ensure};
use std::time::Instant;
use tempfile::TempDir;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{BackupTargets, Lab},
};

const POINT: &str = "/mnt/waifud-nfs/192.0.2.9-vms";
const ON_NFS: [&str; 6] = ["--pool", "nas", "-d", "256M", "--add-disk", "data=256M"];

fn on(cluster: &Cluster, line: &str) -> Result<String> {
    ctl(cluster, 1, &words(line))
}

/// Mounts the share with this command, as the package's unit would.
fn mount(cluster: &Cluster, node: usize, share: &TempDir, command: &str) -> Result<()> {
    let script = format!("mount -t tmpfs none /mnt; mkdir -p {POINT}; chmod 755 $0; {command} $0 {POINT}");
    cluster.host(node).exec("sh", ["-ec", &script, &share.path().to_string_lossy()]).map(drop)
}

async fn with_share(nodes: usize, command: &str) -> Result<(TempDir, Cluster)> {
    let (share, cluster) = (tempfile::tempdir()?, with_tiny(Cluster::start(Lab::new(nodes)?, WITH_GUESTS).await?)?);
    (1..=nodes).try_for_each(|node| mount(&cluster, node, &share, command))?;
    let said = says(&cluster, &words("pool add nas --nfs 192.0.2.9:/vms"))?;
    ensure!(said.contains(if nodes > 1 { "the server enforces locks" } else { "cannot fail over" }), "{said}");
    Ok((share, cluster))
}

fn homes(share: &TempDir) -> Result<Vec<String>> {
    let cluster = std::fs::read_dir(share.path().join("waifud"))?.next().context("the share is empty")??.path();
    let names = std::fs::read_dir(cluster)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    Ok(names.collect::<Result<Vec<_>>>()?.into_iter().filter(|name| name.contains('_')).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_does_all_that_a_directory_does_and_moves_copy_nothing() -> Result<()> {
    let (share, cluster) = with_share(2, "mount --bind").await?;
    let web = tiny(&cluster, "web", "n2", &ON_NFS).await?;
    refused(&cluster, 1, &["replicate", "web"], "is on Ceph or NFS")?;
    for (cell, letter) in [(0, 'a'), (1, 'b'), (2, 'c')] {
        write(&cluster, &web, cell, letter)?;
        on(&cluster, &format!("snapshot create web {letter}"))?;
    }
    // QEMU writes the name of the base into the file above a merged one. The next host must find that in its own directory.
    on(&cluster, "snapshot delete web b --yes")?;
    merged(&cluster, &web, 7).await?;
    let targets = BackupTargets::new()?;
    on(&cluster, &format!("backup target add far {} --yes", targets.text("far")))?;
    on(&cluster, "backup create web")?;
    on(&cluster, "disk add web more 16M")?;
    on(&cluster, "disk detach web more")?;

    on(&cluster, "migrate web --rate 1M --no-wait")?;
    wait("the lent directory", async || (homes(&share).ok()?.len() == 2).then_some(())).await?;
    on(&cluster, "migrate web --cancel")?;
    run(&cluster, &web, "dd if=/dev/urandom of=/dev/vdb bs=1M seek=100 count=100 conv=fsync")?;
    print_measurement(&format!("on the share: {}", says(&cluster, &["migrate", "web"])?));
    let web = Guest::named(&cluster, "web")?;
    write(&cluster, &web, 3, 'd')?;
    on(&cluster, "backup create web")?;
    on(&cluster, "snapshot delete web c --yes")?;
    merged(&cluster, &web, 5).await?;
    expect(&cluster, &web, "abcd").await?;
    assert_eq!((web.owner, web.boots(&cluster), snapshots(&cluster, &web)?), (1, 1, vec!["a".to_owned()]));

    for (name, line, letters) in [("back", "backup restore web --as back", "abcd"), ("twin", "copy web@a twin", "a")] {
        on(&cluster, line)?;
        on(&cluster, &format!("start {name}"))?;
        expect(&cluster, &Guest::named(&cluster, name)?, letters).await?;
        on(&cluster, &format!("delete {name} --yes --now"))?;
    }
    for line in ["migrate web --restart", "delete web --yes", "undelete web", "start web"] {
        on(&cluster, line)?;
    }
    let web = Guest::named(&cluster, "web")?;
    expect(&cluster, &web, "abcd").await?;
    on(&cluster, "snapshot restore web a --yes")?;
    expect(&cluster, &web, "a").await?;
    on(&cluster, "delete web --yes --now")?;
    let kept = on(&cluster, "disk list --unclaimed -o name")?;
    assert!(kept.lines().count() == 1 && kept.contains("-more"), "{kept}");
    on(&cluster, &format!("disk delete {} --yes", kept.trim()))?;
    assert_eq!(homes(&share)?, [""; 0]);
    on(&cluster, "pool delete nas").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_move_to_it_and_from_it() -> Result<()> {
    let (share, cluster) = with_share(2, "mount --bind").await?;
    let web = tiny(&cluster, "web", "n1", &ON_NFS[2..]).await?;
    write(&cluster, &web, 0, 'a')?;
    run(&cluster, &web, "dd if=/dev/urandom of=/dev/vdb bs=1M seek=100 count=100 conv=fsync")?;
    print_measurement(&format!("with a copy: {}", says(&cluster, &["migrate", "web"])?));
    for line in ["disk move web --pool nas", "migrate web", "migrate web --pool default", "migrate web --pool nas"] {
        on(&cluster, line)?;
        expect(&cluster, &Guest::named(&cluster, "web")?, "a").await.context(line)?;
    }
    on(&cluster, "delete web --yes --now")?;
    wait("the old copies to go with it", async || homes(&share).ok()?.is_empty().then_some(())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn vm_fails_over_only_when_its_guest_has_ended() -> Result<()> {
    let (share, mut cluster) = with_share(3, "mount --bind").await?;
    on(&cluster, "node cordon n1")?;
    let web = tiny(&cluster, "web", "n2", &[&ON_NFS[..], &["--failover", "automatic"]].concat()).await?;
    shows(&cluster, 1, "safety", "nothing (NFS)").await?;
    on(&cluster, "snapshot create web one")?;
    let writer = Writer::start(&cluster, &web, 0).await?;
    cluster.daemon(2).kill9()?;
    shows(&cluster, 1, "doctor", "has not given up its locks").await?;
    refused(&cluster, 1, &["failover", "web", "--yes"], "--force")?;
    writer.goes_on(&cluster).await?;
    cluster.start_daemon(2)?;
    shows(&cluster, 1, "safety safety=safe", "on n3, by itself").await?;

    cluster.host(2).cut_power()?;
    let (began, new) = (Instant::now(), Guest { owner: 3, ..web.clone() });
    wait("the new guest", async || new.process(&cluster)).await?;
    print_measurement(&format!("from the power cut to the new guest: {:?}", began.elapsed()));
    writer.is_replaced(&cluster).await?;
    cluster.boot(2)?;
    wait("n2 to clear up", async || web.virsh(&cluster, &["domstate", &web.id]).is_err().then_some(())).await?;

    // The old node hears nothing of this one, and learns of it from the share.
    let writer = Writer::start(&cluster, &new, 1).await?;
    [1, 2].into_iter().try_for_each(|other| cluster.lab().wire().cut(cluster.host(3), cluster.host(other)))?;
    wait("the failover", async || on(&cluster, "failover web --force --yes --no-wait").ok()).await?;
    let (last, _) = writer.is_replaced(&cluster).await?;
    writer.ends(&cluster).await?;
    assert_eq!((snapshots(&cluster, &last)?.len(), homes(&share)?.len()), (1, 1));
    Ok(())
}

/// A stopped bindfs stands for a silent server. One that was started again has forgotten the open files.
#[tokio::test(flavor = "multi_thread")]
async fn silent_server_stops_only_its_guests_and_lost_locks_restart_them() -> Result<()> {
    let (share, cluster) = with_share(1, "bindfs").await?;
    let shell = |script: &str| cluster.host(1).exec("sh", ["-ec", script]);
    let web = tiny(&cluster, "web", "n1", &ON_NFS).await?;
    let writer = Writer::start(&cluster, &web, 0).await?;
    on(&cluster, "create -t tiny -n local -m 128M --no-start")?;
    shell("pkill -STOP bindfs")?;
    let work = async {
        on(&cluster, "label web pool=hangs --no-wait")?;
        for line in ["start local", "snapshot create local one", "stop local --force"] {
            on(&cluster, line)?;
        }
        shows(&cluster, 1, "node show n1", "nas (nfs): unavailable").await?;
        ["start local", "disk list --unclaimed", "delete local --yes"]
            .iter()
            .try_for_each(|line| on(&cluster, line).map(drop))
    };
    let done = work.await;
    shell("pkill -CONT bindfs")?;
    done?;
    shows(&cluster, 1, "node show n1", "nas (nfs): ok").await?;
    writer.goes_on(&cluster).await?;
    assert_eq!(web.boots(&cluster), 1);

    shell(&format!("pkill -KILL bindfs; umount --lazy {POINT}"))?;
    shows(&cluster, 1, "node show n1", "nas (nfs): unavailable").await?;
    assert_eq!(shell(&format!("ls -A {POINT}"))?, "");
    mount(&cluster, 1, &share, "bindfs")?;
    shows(&cluster, 1, "history web -o json", "has dropped its locks").await?;
    wait("a new guest", async || (web.boots(&cluster) == 2).then_some(())).await?;
    web.serves(&cluster).await?;
    writer.has_lost_nothing(&cluster, &web).map(drop)
}
