//! A second pool on XFS, which has reflinks: moves of running disks, a pool that fills up, and one that is not mounted.
//! Also a pool that hangs.

use super::{
    cells::{expect, merged, write},
    guest::Guest,
    shell::Shell,
    support::{ctl, refused, tiny, until},
};
use anyhow::{Context as _, Result};
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{Lab, tiny_image},
};

const POOL: &str = "[[pool]]\nname = \"fast\"\nkind = \"dir\"\npath = \"/var/lib/waifud/fast\"\nreserve = \"200M\"\n";
const MOUNT: &str = "mount -o loop xfs fast";

fn on_owner(cluster: &Cluster, command: &str) -> Result<String> {
    cluster.host(2).exec("sh", ["-ec", &format!("cd /var/lib/waifud; {command}")])
}

async fn shows(cluster: &Cluster, arguments: &[&str], words: &str) -> Result<()> {
    let output = || cluster.waifuctl(1, arguments).map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    wait(words, async || output().ok()?.contains(words).then_some(())).await.with_context(|| format!("{:?}", output()))
}

#[tokio::test(flavor = "multi_thread")]
async fn disks_move_and_survive_a_full_or_missing_pool() -> Result<()> {
    let mut cluster = Cluster::start_on(Lab::new(2)?, 1, WITH_GUESTS).await?;
    on_owner(&cluster, &format!("mkdir fast; truncate -s 1G xfs; mkfs.xfs -q xfs; {MOUNT}"))?;
    cluster.join_through(2, 1, &format!("{WITH_GUESTS}{POOL}"))?;
    shows(&cluster, &["node", "show", "n2"], "fast (dir): ok").await?;
    ctl(&cluster, 1, &["template", "add", "tiny", "--file", tiny_image()?.to_str().context("the path is not UTF-8")?])?;
    let guest = tiny(&cluster, "web", "n2", &["-d", "128M", "--add-disk", "data=128M"]).await?;
    moves(&cluster, &guest).await?;
    fills_up(&cluster, &guest).await?;
    not_mounted_at_boot(&mut cluster, &guest).await?;
    ctl(&cluster, 1, &["snapshot", "restore", "web", "split", "--yes"])?;
    expect(&cluster, &guest, "ab").await
}

async fn moves(cluster: &Cluster, guest: &Guest) -> Result<()> {
    write(cluster, guest, 0, 'a')?;
    // The guest counts on its root disk all the time.
    let mut shell = Shell::open(cluster, guest)?;
    shell.run("(n=0; while [ ! -e /stop ]; do n=$((n+1)); echo $n | dd bs=4k seek=$((16384+n)) conv=notrunc,fsync of=/dev/vda 2> /dev/null; usleep 50000; done; seq $n > /all) & true")?;
    ctl(cluster, 1, &["disk", "move", "web", "--pool", "fast"])?;
    write(cluster, guest, 1, 'b')?;
    ctl(cluster, 1, &["snapshot", "create", "web", "split"])?;
    ctl(cluster, 1, &["disk", "move", "web", "data", "--pool", "fast"])?;
    write(cluster, guest, 2, 'c')?;
    ctl(cluster, 1, &["snapshot", "create", "web"])?;
    merged(cluster, guest, 2).await?;
    let counted = shell.run("touch /stop; wait; echo 3 > /proc/sys/vm/drop_caches; dd bs=4k skip=16385 count=$(wc -l < /all) if=/dev/vda | tr -d '\\0' | cmp - /all")?;
    assert!(counted.succeeded(), "a write was lost: {counted:?}");
    assert_eq!(guest.virsh(cluster, &["domblklist", &guest.id])?.matches("/fast/").count(), 2);
    assert_eq!(guest.boots(cluster), 1);
    expect(cluster, guest, "abc").await
}

async fn fills_up(cluster: &Cluster, guest: &Guest) -> Result<()> {
    on_owner(cluster, "fallocate -l $(($(df --output=avail -m fast | tail -1) - 50))M fast/filler")?;
    until(&cluster.client(1), "web", VmState::Paused).await?;
    shows(cluster, &["node", "show", "n2"], "fast (dir): full").await?;
    for arguments in [&["show", "web"][..], &["history", "web"], &["doctor"]] {
        shows(cluster, arguments, "its VMs are paused").await?;
    }
    refused(cluster, 1, &["disk", "add", "web", "more", "1M"], "less than its reserve")?;
    on_owner(cluster, "rm fast/filler")?;
    expect(cluster, guest, "abc").await
}

async fn not_mounted_at_boot(cluster: &mut Cluster, guest: &Guest) -> Result<()> {
    cluster.host(2).cut_power()?;
    on_owner(cluster, "umount --lazy fast")?;
    cluster.boot(2)?;
    shows(cluster, &["node", "show", "n2"], "fast (dir): unavailable").await?;
    for arguments in [&["show", "web"][..], &["doctor"]] {
        shows(cluster, arguments, "pool fast is unavailable").await?;
    }
    refused(cluster, 1, &["create", "-t", "tiny", "-d", "128M", "--pool", "fast"], "cannot use pool fast")?;
    refused(cluster, 1, &["snapshot", "restore", "web", "split", "--yes"], "its pool is unavailable")?;
    assert_eq!(on_owner(cluster, "ls -A fast")?, "");
    on_owner(cluster, MOUNT)?;
    expect(cluster, guest, "abc").await
}

/// A stopped bindfs stands for a server that is off.
#[tokio::test(flavor = "multi_thread")]
async fn pool_that_hangs_stops_no_work_in_others() -> Result<()> {
    let mut cluster = Cluster::start_on(Lab::new(2)?, 1, WITH_GUESTS).await?;
    on_owner(&cluster, "mkdir real fast; setsid bindfs -f real fast > /dev/null 2>&1 & echo $! > bindfs.pid")?;
    wait("the mount", async || on_owner(&cluster, "mountpoint fast").ok()).await?;
    cluster.join_through(2, 1, &format!("{WITH_GUESTS}{POOL}"))?;
    shows(&cluster, &["node", "show", "n2"], "fast (dir): ok").await?;
    ctl(&cluster, 1, &["template", "add", "tiny", "--file", tiny_image()?.to_str().context("the path is not UTF-8")?])?;
    let run =
        |cluster: &Cluster, line: &str| ctl(cluster, 2, &Vec::from_iter(line.split(' ').chain(["--timeout", "2m"])));
    for more in ["-n on-nas --pool fast", "-n local"] {
        run(&cluster, &format!("create -t tiny -m 128M -d 128M -N n2 --no-start {more}"))?;
    }
    run(&cluster, "start on-nas local")?;

    on_owner(&cluster, "kill -STOP $(cat bindfs.pid)")?;
    let work = async {
        // This makes the node look at the guest.
        run(&cluster, "label on-nas pool=hangs --no-wait")?;
        let client = cluster.client(2);
        let is_first = async || {
            let report = client.node_doctor(&"n2".parse().ok()?).await.ok()?.value;
            report.findings.first().filter(|first| first.seen == "pool fast is unavailable").map(drop)
        };
        wait("the doctor to name the pool first", is_first).await?;
        for line in ["snapshot create local one", "stop local --force", "start local"] {
            run(&cluster, line)?;
        }
        cluster.daemon(2).kill9()?;
        cluster.start_daemon(2)?;
        wait("the daemon", async || run(&cluster, "list").ok()).await?;
        for line in
            ["create -t tiny -m 128M -d 128M -N n2 -n new --no-start", "stop local --force", "migrate local --to n1"]
        {
            run(&cluster, line)?;
        }
        anyhow::Ok(())
    };
    let done = work.await;
    on_owner(&cluster, "kill -CONT $(cat bindfs.pid)")?;
    done?;
    run(&cluster, "stop on-nas --force").map(drop)
}
