//! Moves that are disturbed. Each ends or is undone by itself, and the guest loses nothing.

use super::{
    cells::{expect, write},
    guest::Guest,
    moves::{Talk, run},
    support::{ctl, print_measurement, refused, tiny, until, with_tiny},
};
use anyhow::{Context as _, Result};
use nix::sys::signal::Signal;
use waifud_model::{observed::VmState, size::ByteSize};
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS, wait},
    lab::{Lab, eventually},
};

/// Begins a slow move of `web` between n3 and n4, and waits until bytes flow. Returns its source and its target.
async fn begin(cluster: &Cluster, options: &str) -> Result<(usize, usize)> {
    let from = Guest::named(cluster, "web")?.owner;
    ctl(cluster, 1, &Vec::from_iter(format!("migrate web --to n{} --no-wait {options}", 7 - from).split(' ')))?;

    let (client, name) = (cluster.client(1), "web".parse()?);
    let flows =
        async || client.vm(&name).await.ok()?.value.status.migration?.done.filter(|done| *done > ByteSize::ZERO);
    wait("the first bytes", flows).await?;
    Ok((from, 7 - from))
}

/// Waits until the move has ended, and only its owner has a guest. Returns the owner.
async fn end(cluster: &Cluster, state: VmState) -> Result<usize> {
    let (client, name) = (cluster.client(1), "web".parse()?);
    wait("the end of the move", async || client.vm(&name).await.ok()?.value.status.migration.is_none().then_some(()))
        .await?;
    let guest = Guest::of(cluster, &until(&client, "web", state).await?)?;
    let other = Guest { owner: 7 - guest.owner, ..guest.clone() };
    let is_gone = || other.virsh(cluster, &["domstate", &other.id]).is_err() && !other.disk(cluster).exists();
    wait("the other node to clear up", async || is_gone().then_some(())).await?;
    Ok(guest.owner)
}

#[tokio::test(flavor = "multi_thread")]
async fn disturbed_move_ends_or_is_undone() -> Result<()> {
    let mut cluster = with_tiny(Cluster::start(Lab::new(4)?, WITH_GUESTS).await?)?;
    let web = tiny(&cluster, "web", "n3", &["--add-disk", "data=1G"]).await?;
    write(&cluster, &web, 0, 'a')?;
    let talk = Talk::begin(&cluster, &tiny(&cluster, "client", "n1", &[]).await?, &web)?;
    guest_waits_for_the_quorum(&mut cluster, &talk).await?;
    fails_without_a_quorum(&mut cluster, &talk).await?;
    last_answer_is_lost(&mut cluster, &talk).await?;
    let daemons = ["source", "target", "source, after a cancel", "target, after a cancel"];
    for fault in daemons.into_iter().chain(["cancel", "source's libvirt", "target's libvirt", "link", "target's power"])
    {
        let (from, to) = begin(&cluster, "--rate 2M").await?;
        match fault {
            "cancel" => {
                ctl(&cluster, 1, &["migrate", "web", "--cancel"])?;
                ctl(&cluster, 1, &["migrate", "web", "--to", &format!("n{to}"), "--dry-run"])?;
            }
            "source" => kill(&mut cluster, from)?,
            "target" => kill(&mut cluster, to)?,
            "source, after a cancel" | "target, after a cancel" => {
                let node = if fault.starts_with("source") { from } else { to };
                cluster.daemon(node).signal(Signal::SIGSTOP)?;
                ctl(&cluster, 1, &["migrate", "web", "--cancel", "--no-wait"])?;
                kill(&mut cluster, node)?;
            }
            "source's libvirt" => cluster.host(from).libvirtd_restart()?,
            "target's libvirt" => cluster.host(to).libvirtd_restart()?,
            "link" => {
                cluster.lab().wire().cut(cluster.host(from), cluster.host(to))?;
                let is_undone = || ctl(&cluster, from, &["task", "list", "-o", "name"]).is_ok_and(|all| all.is_empty());
                wait("the silent link to be closed", async || is_undone().then_some(())).await?;
                cluster.lab().wire().heal()?;
            }
            _ => {
                cluster.host(to).cut_power()?;
                cluster.boot(to)?;
            }
        }
        assert_eq!(end(&cluster, VmState::Running).await.context(fault)?, from, "{fault}");
        talk.goes_on(&cluster, "web").await.context(fault)?;
    }
    print_measurement(&ctl(&cluster, 1, &["history", "web"])?);
    target_is_full(&cluster, &talk).await?;
    stopped_copy_goes_on(&mut cluster).await?;
    restart_is_interrupted(&mut cluster).await?;
    waiting_command_gives_the_recorded_reason(&cluster)
}

fn waiting_command_gives_the_recorded_reason(cluster: &Cluster) -> Result<()> {
    std::thread::scope(|threads| {
        let delete = threads.spawn(|| {
            eventually("the move", SOON, || {
                ctl(cluster, 1, &["show", "web"]).ok().filter(|shown| shown.contains("copying"))
            })?;
            ctl(cluster, 1, &["delete", "web", "--yes"]).map(drop)
        });
        refused(cluster, 1, &["migrate", "web", "--rate", "1M"], "the VM was deleted")?;
        delete.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Kills a daemon, and starts it again.
fn kill(cluster: &mut Cluster, node: usize) -> Result<()> {
    cluster.daemon(node).kill9()?;
    cluster.start_daemon(node)
}

/// The target's libvirt takes the guest, and its answer never reaches the source. Both then have the guest.
async fn last_answer_is_lost(cluster: &mut Cluster, talk: &Talk) -> Result<()> {
    let web = Guest::named(cluster, "web")?;
    let (from, to) = begin(cluster, "--rate 30M").await?;
    let arrived = Guest { owner: to, ..web.clone() };
    let says = async |cluster: &Cluster, guest: &Guest, command: &str, words: &str| {
        let command = Vec::from_iter(command.split(' ').chain([guest.id.as_str()]));
        wait(words, async || guest.virsh(cluster, &command).ok()?.contains(words).then_some(())).await
    };
    says(cluster, &web, "domjobinfo", "Memory processed").await?;
    cluster.host(to).libvirtd_signal(Signal::SIGSTOP)?;
    says(cluster, &web, "domstate", "paused").await?;
    // Of all that waits for the target's libvirt, only the source's last request is large: it has the domain's XML.
    let has_request = async || {
        let sockets = cluster.host(to).exec("ss", ["-Hx", "src", "/run/libvirt/libvirt-sock"]).ok()?;
        sockets
            .lines()
            .filter_map(|line| line.split_whitespace().nth(2)?.parse().ok())
            .find(|unread: &u32| *unread > 2000)
    };
    wait("the last request", has_request).await?;
    cluster.daemon(to).signal(Signal::SIGSTOP)?;
    cluster.host(to).libvirtd_signal(Signal::SIGCONT)?;
    says(cluster, &arrived, "dominfo", "Persistent:     yes").await?;
    kill(cluster, to)?;
    assert_eq!(end(cluster, VmState::Running).await?, from);
    talk.goes_on(cluster, "web").await.map(drop)
}

async fn fails_without_a_quorum(cluster: &mut Cluster, talk: &Talk) -> Result<()> {
    let (from, to) = begin(cluster, "--rate 2M").await?;
    [1, 2, to].into_iter().try_for_each(|node| cluster.daemon(node).kill9())?;
    wait("a snapshot", async || ctl(cluster, from, &["snapshot", "create", "web", "meanwhile"]).ok()).await?;
    [1, 2, to].into_iter().try_for_each(|node| cluster.start_daemon(node))?;
    assert_eq!(end(cluster, VmState::Running).await?, from);
    ctl(cluster, 1, &["snapshot", "delete", "web", "meanwhile", "--yes"])?;
    talk.goes_on(cluster, "web").await.map(drop)
}

async fn target_is_full(cluster: &Cluster, talk: &Talk) -> Result<()> {
    let web = Guest::named(cluster, "web")?;
    let on_target = |script| cluster.host(7 - web.owner).exec("sh", ["-ec", &format!("cd /var/lib/waifud; {script}")]);
    on_target("cp -a volumes copy; mount -t tmpfs -o size=20G small volumes; cp -a copy/. volumes")?;
    begin(cluster, "--rate 2M").await?;
    // The guest's data would fit, but only into the reserve.
    on_target("fallocate -l 600M volumes/filler; mount -o remount,size=700M volumes")?;
    assert_eq!(end(cluster, VmState::Running).await?, web.owner);
    let history = ctl(cluster, 1, &["history", "web", "-o", "json"])?;
    assert!(history.contains("keeps a reserve"), "{history}");
    on_target("rm volumes/filler; mount -o remount,size=20G volumes")?;
    let dry_run = ["migrate", "web", "--dry-run", "--to", &format!("n{}", 7 - web.owner)];
    wait("room on the target", async || ctl(cluster, 1, &dry_run).ok()).await?;
    talk.goes_on(cluster, "web").await.map(drop)
}

/// Each daemon is killed while the guest still runs, and while it shuts down.
async fn restart_is_interrupted(cluster: &mut Cluster) -> Result<()> {
    let (client, name) = (cluster.client(1), "web".parse()?);
    for (phase, is_source) in [("copying", true), ("copying", false), ("stopping", true), ("stopping", false)] {
        let web = Guest::named(cluster, "web")?;
        // The guest now waits for the test before it shuts down.
        run(cluster, &web, "echo '#!/bin/sh' > /etc/acpi/PWRF/00000080")?;
        let (from, to) = begin(cluster, if phase == "copying" { "--restart --rate 2M" } else { "--restart" }).await?;
        let is_there = async || (client.vm(&name).await.ok()?.value.status.migration?.phase == phase).then_some(());
        wait(phase, is_there).await?;
        cluster.daemon(if is_source { from } else { to }).kill9()?;
        if phase == "stopping" {
            web.virsh(cluster, &["destroy", &web.id])?;
        }
        cluster.start_daemon(if is_source { from } else { to })?;
        end(cluster, VmState::Running).await.context(phase)?;
        expect(cluster, &Guest::named(cluster, "web")?, "a").await?;
    }
    Ok(())
}

/// Two of the three voters end, so the guest arrives, but nothing can be recorded. Then source and target are killed too.
async fn guest_waits_for_the_quorum(cluster: &mut Cluster, talk: &Talk) -> Result<()> {
    let web = Guest::named(cluster, "web")?;
    let (from, to) = begin(cluster, "--rate 10M").await?;
    (1..=2).try_for_each(|node| cluster.daemon(node).kill9())?;
    let speed = || web.virsh(cluster, &["migrate-getspeed", &web.id]).ok();
    wait("the whole rate for the memory", async || speed().filter(|speed| speed.trim() == "10")).await?;
    wait("the guest to leave", async || web.process(cluster).is_none().then_some(())).await?;
    let arrived = Guest { owner: to, ..web };
    for node in [from, to] {
        let says_why = || ctl(cluster, from, &["show", "web"]).is_ok_and(|shown| shown.contains("paused until"));
        wait("the reason", async || says_why().then_some(())).await?;
        assert_eq!(arrived.virsh(cluster, &["domstate", &arrived.id])?.trim(), "paused");
        kill(cluster, node)?;
    }
    (1..=2).try_for_each(|node| cluster.start_daemon(node))?;
    assert_eq!(end(cluster, VmState::Running).await?, to, "{}", ctl(cluster, 1, &["history", "web"])?);
    talk.goes_on(cluster, "web").await.map(drop)
}

async fn stopped_copy_goes_on(cluster: &mut Cluster) -> Result<()> {
    ctl(cluster, 1, &["stop", "web"])?;
    let (from, to) = begin(cluster, "--rate 2M").await?;
    [to, from].into_iter().try_for_each(|node| kill(cluster, node))?;

    assert_eq!(end(cluster, VmState::Stopped).await?, to);
    ctl(cluster, 1, &["start", "web"])?;
    expect(cluster, &Guest::named(cluster, "web")?, "a").await
}
