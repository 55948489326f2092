//! A guest writes numbered blocks to two disks on Ceph, and its node is lost in each way. n1 only watches.

use super::{ON_CEPH, ceph, on, shows, with_ceph};
use crate::{
    guest::Guest,
    support::{ctl, print_measurement, refused, tiny, until},
    writer::Writer,
};
use anyhow::{Context as _, Result};
use nix::sys::signal::Signal;
use std::time::Instant;
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, SOON, wait},
    lab::program,
};

async fn automatic() -> Result<(Cluster, Guest)> {
    let cluster = with_ceph(3).await?;
    on(&cluster, "node cordon n1")?;
    let web = tiny(&cluster, "web", "n2", &[&ON_CEPH[..], &["--failover", "automatic"]].concat()).await?;
    Ok((cluster, web))
}

fn cut(cluster: &Cluster, node: usize, from: &[usize]) -> Result<()> {
    from.iter()
        .filter(|other| **other != node)
        .try_for_each(|other| cluster.lab().wire().cut(cluster.host(node), cluster.host(*other)))
}

#[tokio::test(flavor = "multi_thread")]
async fn old_guest_never_writes_again() -> Result<()> {
    let (mut cluster, web) = automatic().await?;
    // A rule gives it the failover, and no replica.
    on(&cluster, "set web --failover default")?;
    shows(&cluster, 1, "safety", "on n3, by failover").await?;
    on(&cluster, "safety set --all --replica 1m --failover automatic")?;
    shows(&cluster, 1, "safety safety=safe", "on n3, by itself").await?;
    assert!(on(&cluster, "safety")?.contains("nothing") && !on(&cluster, "show web")?.contains("replica"));
    on(&cluster, "snapshot create web one")?;
    shows(&cluster, 1, "doctor -o json", "have room for this node's VMs").await?;
    refused(&cluster, 1, &["disk", "move", "web", "data", "--pool", "default"], "needs all disks")?;
    let web = loses_power_and_returns_with_its_old_state(&mut cluster, &web).await?;
    let web = is_cut_off_from_both(&cluster, &web).await?;
    let web = is_frozen_and_wakes(&mut cluster, &web).await?;
    on(&cluster, "snapshot restore web one --yes")?;
    web.serves(&cluster).await?;
    assert_eq!(on(&cluster, "disk list --unclaimed -o name")?, "");
    cluster.host(web.owner).cut_power()?;
    shows(&cluster, 1, "doctor", "has failed over 3 times within an hour").await?;
    let lost = cluster.waifuctl(1, &["backup", "restore", "--lost", "--dry-run"])?;
    assert!(String::from_utf8_lossy(&lost.stderr).contains("web is left out"), "{lost:?}");
    refused(&cluster, 1, &["node", "remove", "n3", "--force", "--yes"], "failover --from-node n3")?;
    wait("the watches to end", async || on(&cluster, "failover --from-node n3").ok()).await?;
    Guest { owner: 2, ..web }.serves(&cluster).await
}

async fn loses_power_and_returns_with_its_old_state(cluster: &mut Cluster, web: &Guest) -> Result<Guest> {
    let writer = Writer::start(cluster, web, 0).await?;
    cluster.host(2).cut_power()?;
    let (began, new) = (Instant::now(), Guest { owner: 3, ..web.clone() });
    wait("the new guest", async || new.process(cluster)).await?;
    print_measurement(&format!("from the power cut to the new guest: {:?}", began.elapsed()));
    writer.is_replaced(cluster).await?;
    cut(cluster, 2, &[1, 3])?;
    cluster.boot(2)?;
    shows(cluster, 2, "show web", "has taken its shared disks over").await?;
    assert!(web.process(cluster).is_none() && web.virsh(cluster, &["start", &web.id]).is_err());
    cluster.lab().wire().heal()?;
    wait("n2 to clear up", async || web.virsh(cluster, &["domstate", &web.id]).is_err().then_some(())).await?;
    Ok(new)
}

/// The guest is idle, so only the register knows its clients, and it would go on answering.
async fn is_cut_off_from_both(cluster: &Cluster, web: &Guest) -> Result<Guest> {
    on(cluster, "reboot web")?;
    web.serves(cluster).await?;
    let client =
        ceph(cluster).run(&format!("rados -p vms listomapkeys waifud-{} | grep ^client | cut -d' ' -f4", web.id))?;
    cut(cluster, web.owner, &[1, 2, 4])?;
    let writer = Writer::idle(web);
    let (new, _) = writer.is_replaced(cluster).await?;
    assert!(web.process(cluster).is_some() && web.page(cluster).is_none());
    let blocked = ceph(cluster).run("ceph osd blocklist ls")?;
    // One for each disk, of this guest and of the one that the first failover has replaced.
    assert!(client.lines().filter(|address| blocked.contains(address)).count() == 4, "{client}{blocked}");
    cluster.lab().wire().heal()?;
    writer.ends(cluster).await.map(|()| new)
}

async fn is_frozen_and_wakes(cluster: &mut Cluster, web: &Guest) -> Result<Guest> {
    let writer = Writer::start(cluster, web, 1).await?;
    let process = web.process(cluster).context("the guest does not run")?;
    let signal = |cluster: &Cluster, name| web.host(cluster).exec("sh", ["-c", &format!("kill -{name} {process}")]);
    cluster.daemon(web.owner).signal(Signal::SIGSTOP)?;
    signal(cluster, "STOP")?;
    // As librbd does when it breaks a lock. Such an entry cannot be made longer.
    let register = format!("rados -p vms listomapkeys waifud-{} | grep ^client | cut -d' ' -f4", web.id);
    ceph(cluster).run(&format!("ceph osd blocklist add $({register} | tail -1) 100"))?;
    let (new, stored) = writer.is_replaced(cluster).await?;
    assert_eq!(
        ceph(cluster).run("ceph osd blocklist ls 2> /dev/null | grep -c \" $(date +%Y)-\" || true")?.trim(),
        "0"
    );
    ceph(cluster).run("ceph osd blocklist clear")?;
    shows(cluster, 1, "history web -o json", "is blocked again").await?;
    signal(cluster, "CONT")?;
    for _ in 0..3 {
        let is_stuck = || web.virsh(cluster, &["domstate", &web.id]).ok()?.starts_with("paused").then_some(());
        wait("the old guest to be refused", async || is_stuck()).await?;
        web.virsh(cluster, &["resume", &web.id])?;
    }
    assert_eq!(writer.stored(cluster, &new)?, stored);
    cluster.daemon(web.owner).signal(Signal::SIGCONT)?;
    writer.ends(cluster).await.map(|()| new)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_loses_only_ceph_gives_its_vm_up() -> Result<()> {
    let (cluster, web) = automatic().await?;
    let writer = Writer::start(&cluster, &web, 0).await?;
    cut(&cluster, 2, &[4])?;
    shows(&cluster, 1, "node show n2", "ceph (rbd): unavailable").await?;
    writer.is_replaced(&cluster).await?;
    writer.ends(&cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_that_may_still_work_is_left_alone() -> Result<()> {
    let (mut cluster, web) = automatic().await?;
    let (writer, process) = (Writer::start(&cluster, &web, 0).await?, web.process(&cluster));
    cut(&cluster, 2, &[4])?;
    shows(&cluster, 1, "node show n2", "ceph (rbd): unavailable").await?;
    cut(&cluster, 2, &[1, 3])?;
    wait("the guest to be silenced", async || web.page(&cluster).is_none().then_some(())).await?;
    cluster.lab().wire().heal()?;
    web.serves(&cluster).await?;
    writer.goes_on(&cluster).await?;

    (1..=3).try_for_each(|node| cluster.daemon(node).terminate(SOON).map(drop))?;
    writer.goes_on(&cluster).await?;
    cut(&cluster, 2, &[1, 3])?;
    (1..=3).try_for_each(|node| cluster.start_daemon(node))?;
    shows(&cluster, 1, "doctor", "still reaches Ceph from 192.0.2.2").await?;
    refused(&cluster, 1, &["failover", "web"], "--force")?;
    writer.goes_on(&cluster).await?;
    assert!(web.process(&cluster) == process && web.page(&cluster).is_some());

    on(&cluster, "node uncordon n1")?;
    let take =
        |to: &'static str| cluster.waifuctl(1, &["failover", "web", "--to", to, "--force", "--yes", "--no-wait"]);
    std::thread::scope(|threads| ["n1", "n3"].map(|to| threads.spawn(move || take(to))).map(|one| one.join().is_ok()));
    until(&cluster.client(1), "web", VmState::Running).await?;
    let (new, stored) = writer.is_replaced(&cluster).await?;
    writer.ends(&cluster).await?;
    assert_eq!(writer.stored(&cluster, &new)?, stored);
    let guests = || (1..=3).filter_map(|owner| Guest { owner, ..web.clone() }.process(&cluster)).count();
    wait("one guest", async || (guests() == 1).then_some(())).await?;
    Writer::start(&cluster, &new, 1).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn drill_and_shutdown_keep_the_uefi_variables() -> Result<()> {
    let cluster = with_ceph(3).await?;
    on(&cluster, "node cordon n1")?;
    on(&cluster, "create -t tiny -n local -m 128M -N n2 --no-start")?;
    on(&cluster, "create -t tiny -n web -m 256M -N n2 --pool ceph --firmware uefi --failover automatic --no-wait")?;
    let old = Guest::of(&cluster, &until(&cluster.client(1), "web", VmState::Running).await?)?;
    let file = format!("/var/lib/libvirt/qemu/nvram/{}_VARS.fd", old.id);
    // The firmware does not use the end of the file.
    let mark = format!("printf kept-word | dd bs=1 seek=$(($(stat -c %s {file}) - 9)) conv=notrunc of={file}");
    on(&cluster, "pause web")?;
    cluster.host(2).exec("sh", ["-c", &mark])?;
    let note = format!("rados -p vms getomapval waifud-{} 'note 0 variables' /dev/stdout | grep -ac kept-word", old.id);
    wait("the variables on Ceph", async || ceph(&cluster).run(&note).ok()).await?;
    on(&cluster, "snapshot create web one")?;
    on(&cluster, "failover web --force --yes")?;
    cluster.host(3).exec("grep", ["-q", "kept-word", &file])?;
    on(&cluster, "snapshot restore web one --yes")?;
    cluster.host(3).exec("grep", ["-q", "kept-word", &file])?;

    // The image has no loader for UEFI, and the firmware ignores the power button.
    on(&cluster, "stop web --force")?;
    on(&cluster, "failover web")?;
    on(&cluster, "start web")?;
    assert_eq!(Guest::named(&cluster, "web")?.owner, 2);
    cluster.host(2).exec("grep", ["-q", "kept-word", &file])?;
    cluster.host(2).exec(program("waifud")?, ["move-guests"])?;
    assert_eq!([Guest::named(&cluster, "web")?.owner, Guest::named(&cluster, "local")?.owner], [3, 2]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn old_node_keeps_the_snapshots_in_its_own_pool() -> Result<()> {
    let cluster = with_ceph(2).await?;
    // n2 has been its replica, and must not take the snapshots for the rest of that.
    for line in [
        "create -t tiny -n web -m 128M -N n1 --no-start",
        "replicate web --to n2",
        "failover web",
        "replicate web --off --yes",
        "snapshot create web one",
        "disk move web --pool ceph",
    ] {
        on(&cluster, line)?;
    }
    wait("the failover", async || on(&cluster, "failover web --force --yes").ok()).await?;
    shows(&cluster, 1, "disk list --unclaimed", "web.moved-").await?;
    wait("n2 to clear up", async || on(&cluster, "migrate web --to n2").ok()).await?;
    on(&cluster, "start web")?;
    shows(&cluster, 1, "disk list --unclaimed", "web.moved-").await
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_writes_stay_when_the_vm_returns_on_ceph() -> Result<()> {
    let mut cluster = with_ceph(3).await?;
    let each = |cluster: &Cluster, lines: &[&str]| {
        let for_vm = |vm| lines.iter().try_for_each(|line| on(cluster, &line.replace("VM", vm)).map(drop));
        ["forced", "moved"].into_iter().try_for_each(for_vm)
    };
    each(
        &cluster,
        &["create -t tiny -n VM -m 128M -N n2 --no-start", "replicate VM --to n3", "snapshot create VM late"],
    )?;
    cluster.daemon(2).kill9()?;
    each(&cluster, &["failover VM --force --yes", "replicate VM --off --yes"])?;
    cluster.start_daemon(2)?;
    let domains = || cluster.host(2).exec("virsh", ["-q", "list", "--all"]).ok();
    wait("n2 to step down", async || domains().filter(|all| all.trim().is_empty())).await?;
    each(&cluster, &["disk move VM --pool ceph"])?;
    for line in ["failover forced --to n2 --force --yes", "migrate moved --to n2"] {
        wait(line, async || on(&cluster, line).ok()).await?;
    }
    each(&cluster, &["start VM"])?;
    for vm in ["forced", "moved"] {
        let snapshots = on(&cluster, &format!("snapshot list {vm}"))?;
        assert!(!snapshots.contains("late") && !snapshots.contains("before-"), "{snapshots}");
        let unclaimed = on(&cluster, &format!("disk list --unclaimed node=n2 {vm} --columns file"))?;
        let file = unclaimed.lines().find(|file| file.ends_with(".qcow2")).with_context(|| unclaimed.clone())?;
        assert!(unclaimed.contains(&format!("{vm}.moved-")), "{unclaimed}");
        on(&cluster, &format!("disk attach {vm} lost {file}"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn vm_moves_back_to_a_node_that_had_an_older_state() -> Result<()> {
    let mut cluster = with_ceph(3).await?;
    on(&cluster, "create -t tiny -n web -m 128M -N n1 --pool ceph")?;
    cluster.daemon(1).kill9()?;
    wait("the failover", async || ctl(&cluster, 2, &["failover", "web", "--to", "n2", "--force", "--yes"]).ok())
        .await?;
    for node in [2, 3] {
        cluster.daemon(node).kill9()?;
    }
    cluster.host(1).exec(program("waifud")?, ["recover", "--yes"])?;
    cluster.start_daemon(1)?;
    cluster.host(2).exec(program("waifud")?, ["rejoin", "--yes"])?;
    cluster.start_daemon(2)?;
    let is_adopted =
        || on(&cluster, "adopt --yes").ok().and(on(&cluster, "list --node n2").ok()).filter(|all| all.contains("web"));
    wait("the adoption", async || is_adopted()).await?;
    wait("the move", async || on(&cluster, "migrate web --to n1").ok()).await?;
    until(&cluster.client(1), "web", VmState::Running).await.map(drop)
}
