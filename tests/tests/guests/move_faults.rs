//! Moves that are disturbed. Each ends or is undone by itself, and the guest loses nothing.

use super::{
    cells::{expect, write},
    guest::Guest,
    moves::{Talk, run},
    support::{ctl, print_measurement, tiny, until, with_tiny},
};
use anyhow::{Context as _, Result};
use waifud_model::{observed::VmState, size::ByteSize};
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::Lab,
};

/// Begins a slow move of `web` between n3 and n4, and waits until bytes flow. Returns its source and its target.
async fn begin(cluster: &Cluster, rate: &str) -> Result<(usize, usize)> {
    let from = Guest::named(cluster, "web")?.owner;
    ctl(cluster, 1, &["migrate", "web", "--to", &format!("n{}", 7 - from), "--rate", rate, "--no-wait"])?;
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
    for fault in ["cancel", "source", "target", "source's libvirt", "target's libvirt", "link", "target's power"] {
        let (from, to) = begin(&cluster, "2M").await?;
        match fault {
            "cancel" => drop(ctl(&cluster, 1, &["migrate", "web", "--cancel"])?),
            "source" | "target" => {
                let node = if fault == "source" { from } else { to };
                cluster.daemon(node).kill9()?;
                cluster.start_daemon(node)?;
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
    stopped_copy_goes_on(&mut cluster).await
}

/// Two of the three voters end, so the guest arrives, but nothing can be recorded. Then source and target are killed too.
async fn guest_waits_for_the_quorum(cluster: &mut Cluster, talk: &Talk) -> Result<()> {
    let web = Guest::named(cluster, "web")?;
    let (from, to) = begin(cluster, "10M").await?;
    (1..=2).try_for_each(|node| cluster.daemon(node).kill9())?;
    wait("the guest to leave", async || web.process(cluster).is_none().then_some(())).await?;
    let arrived = Guest { owner: to, ..web };
    for node in [from, to] {
        let says_why = || ctl(cluster, from, &["show", "web"]).is_ok_and(|shown| shown.contains("paused until"));
        wait("the reason", async || says_why().then_some(())).await?;
        assert_eq!(arrived.virsh(cluster, &["domstate", &arrived.id])?.trim(), "paused");
        cluster.daemon(node).kill9()?;
        cluster.start_daemon(node)?;
    }
    (1..=2).try_for_each(|node| cluster.start_daemon(node))?;
    assert_eq!(end(cluster, VmState::Running).await?, to, "{}", ctl(cluster, 1, &["history", "web"])?);
    talk.goes_on(cluster, "web").await.map(drop)
}

async fn stopped_copy_goes_on(cluster: &mut Cluster) -> Result<()> {
    let fill = "dd if=/dev/urandom of=/dev/vdb bs=1M seek=500 count=12 conv=fsync";
    run(cluster, &Guest::named(cluster, "web")?, fill)?;
    ctl(cluster, 1, &["stop", "web"])?;
    let (from, to) = begin(cluster, "2M").await?;
    for node in [to, from] {
        cluster.daemon(node).kill9()?;
        cluster.start_daemon(node)?;
    }
    assert_eq!(end(cluster, VmState::Stopped).await?, to);
    ctl(cluster, 1, &["start", "web"])?;
    expect(cluster, &Guest::named(cluster, "web")?, "a").await
}
