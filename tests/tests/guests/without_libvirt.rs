//! Each choice of a node avoids one whose libvirt is down, and commands that pile up there lose nothing.

use super::{
    cells::{expect, write},
    guest::Guest,
    support::{ctl, refused, three_with_tiny, tiny, until},
};
use anyhow::{Context as _, Result};
use std::fs;
use waifud_model::observed::VmState;
use waifud_tests::{cluster::wait, lab::BackupTargets};

#[tokio::test(flavor = "multi_thread")]
async fn moves_replicas_and_restores_go_elsewhere() -> Result<()> {
    let cluster = &three_with_tiny().await?;
    let on = |line: &str| ctl(cluster, 1, &Vec::from_iter(line.split(' ')));
    let targets = BackupTargets::new()?;
    let old = tiny(cluster, "web", "n2", &["--add-disk", "data=64M"]).await?;
    write(cluster, &old, 0, 'a')?;
    on(&format!("backup target add nas {} --yes", targets.text("nas")))?;
    on("backup create web")?;
    // Placement now prefers n2.
    for (name, node) in [("db", "n1"), ("large", "n3")] {
        on(&format!("create -t tiny -n {name} -m 1G -N {node} --no-start"))?;
    }
    cluster.host(2).libvirtd_kill()?;
    let dry_run = ["migrate", "db", "--to", "n2", "--dry-run"];
    wait("the news", async || refused(cluster, 1, &dry_run, "n2 cannot reach its libvirt").ok()).await?;
    assert!(on("migrate db --dry-run")?.contains("n3"));
    refused(cluster, 1, &["snapshot", "create", "web", "one"], "on n2: the hypervisor")?;
    refused(cluster, 1, &["wait", "web", "--for", "stopped", "--timeout", "8s"], "libvirt on n2 does not answer")?;
    on("replicate db")?;
    let replica = cluster.client(1).vm(&"db".parse()?).await?.value.status.replica;
    assert_eq!(replica.map(|replica| replica.node), Some("n3".parse()?));

    on("backup restore web --yes")?;
    let new = Guest::named(cluster, "web")?;
    assert_ne!(new.owner, 2);
    expect(cluster, &new, "a").await?;
    let is_cut_off = || cluster.host(2).exec("ip", ["link", "show", "up"]).is_ok_and(|links| !links.contains("vnet"));
    wait("the old guest to be cut off", async || is_cut_off().then_some(())).await?;
    cluster.host(2).libvirtd_start()?;
    wait("the old guest to end", async || old.process(cluster).is_none().then_some(())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_that_overtakes_a_restore_keeps_the_uefi_variables() -> Result<()> {
    let cluster = &three_with_tiny().await?;
    let on = |line: &str| ctl(cluster, 1, &Vec::from_iter(line.split(' ')));
    on("create -t tiny -n efi -m 256M -N n1 --no-start")?;
    on("snapshot create efi bios")?;
    on("set efi --firmware uefi")?;
    on("start efi --no-wait")?;
    let id = until(&cluster.client(1), "efi", VmState::Running).await?.id;
    on("stop efi --force")?;
    let file = cluster.host(1).path(&format!("/var/lib/libvirt/qemu/nvram/{id}_VARS.fd"));
    let variables = fs::read(&file)?;

    cluster.host(1).libvirtd_kill()?;
    on("snapshot restore efi bios --yes --no-wait")?;
    on("delete efi --yes --no-wait")?;
    cluster.host(1).libvirtd_start()?;
    wait("the deletion", async || on("list -o name").ok().filter(|names| names.trim().is_empty())).await?;
    on("undelete efi")?;
    let snapshots = on("snapshot list efi -o name")?;
    let before = snapshots.lines().find(|name| name.contains("before-")).context("no snapshot has the old disk")?;
    on(&format!("snapshot restore efi {before} --yes"))?;
    assert!(fs::read(&file).ok() == Some(variables), "the old disk has lost its variables");
    Ok(())
}
