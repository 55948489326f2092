//! Snapshots of a running guest in a pool of files, through nodes that do not own it.

use super::{
    cells::{expect, merged, snapshots, write},
    guest::Guest,
    moves::move_live,
    support::{ctl, refused, three_with_tiny, tiny, until},
};
use anyhow::{Context as _, Result};
use std::fs;
use waifud_model::{hardware::Firmware, observed::VmState};
use waifud_tests::{
    cluster::{Cluster, SOON, wait},
    lab::eventually,
};

#[tokio::test(flavor = "multi_thread")]
async fn each_snapshot_keeps_its_own_content() -> Result<()> {
    let mut cluster = three_with_tiny().await?;
    let guest = tiny(&cluster, "web", "n2", &["--add-disk", "data=1G"]).await?;
    for (cell, letter, name) in [(0, 'a', "one"), (1, 'b', "two"), (2, 'c', "three")] {
        write(&cluster, &guest, cell, letter)?;
        ctl(&cluster, 1, &["snapshot", "create", "web", name])?;
    }
    write(&cluster, &guest, 3, 'd')?;
    restore_first(&cluster, &guest).await?;
    restore_third_with_a_power_cut(&mut cluster, &guest).await?;
    delete_while_it_runs(&cluster, &guest).await?;
    uefi_variables_are_restored(&cluster).await?;
    let twin = copies(&cluster, &guest).await?;
    moves_and_fails_over(&cluster, &twin).await
}

async fn uefi_variables_are_restored(cluster: &Cluster) -> Result<()> {
    ctl(
        cluster,
        1,
        &["create", "-t", "tiny", "-n", "efi", "-m", "256M", "-N", "n2", "--firmware", "uefi", "--no-wait"],
    )?;
    let id = until(&cluster.client(1), "efi", VmState::Running).await?.id;
    ctl(cluster, 1, &["stop", "efi", "--force"])?;
    let file = cluster.host(2).path(&format!("/var/lib/libvirt/qemu/nvram/{id}_VARS.fd"));
    let mut variables = fs::read(&file)?;
    variables.last_mut().into_iter().for_each(|byte| *byte ^= 1);
    fs::write(&file, &variables)?;
    ctl(cluster, 1, &["snapshot", "create", "efi", "one"])?;
    fs::write(&file, vec![0; variables.len()])?;
    ctl(cluster, 1, &["set", "efi", "--firmware", "bios"])?;
    ctl(cluster, 3, &["snapshot", "restore", "efi", "one", "--yes"])?;
    assert_eq!(until(&cluster.client(3), "efi", VmState::Stopped).await?.hardware.firmware, Firmware::Uefi);
    assert!(fs::read(&file)? == variables);
    ctl(cluster, 1, &["delete", "efi", "--yes"])?;
    ctl(cluster, 1, &["undelete", "efi"])?;
    assert!(fs::read(&file)? == variables);
    ctl(cluster, 1, &["delete", "efi", "--now", "--yes"]).map(drop)
}

async fn restore_first(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let before = until(&cluster.client(1), "web", VmState::Running).await?;
    ctl(cluster, 1, &["resize", "web", "-d", "11G"])?;
    ctl(cluster, 1, &["disk", "add", "web", "later", "1G"])?;
    ctl(cluster, 1, &["label", "web", "stays=yes"])?;
    ctl(cluster, 3, &["snapshot", "restore", "web", "one", "--yes"])?;
    expect(cluster, guest, "a").await?;
    let after = until(&cluster.client(3), "web", VmState::Running).await?;
    assert_eq!(
        (after.disk, after.hardware.disks, after.instance_id),
        (before.disk, before.hardware.disks, before.instance_id)
    );
    assert_eq!(after.labels.get("stays"), Some("yes"));
    let unclaimed = ctl(cluster, 1, &["disk", "list", "--unclaimed", "-o", "name"])?;
    assert!(unclaimed.lines().count() == 1 && unclaimed.contains("-later."), "{unclaimed}");
    write(cluster, guest, 1, 'x')
}

async fn restore_third_with_a_power_cut(cluster: &mut Cluster, guest: &Guest) -> Result<()> {
    ctl(cluster, 3, &["snapshot", "restore", "web", "three", "--yes", "--no-wait"])?;
    let new_root = cluster.host(2).path(&format!("/var/lib/waifud/volumes.made/{}.3.qcow2", guest.id));
    eventually("the first new disk", SOON, || new_root.exists().then_some(()))?;
    cluster.host(2).cut_power()?;
    refused(cluster, 1, &["snapshot", "list", "web"], "n2 does not answer")?;
    cluster.boot(2)?;
    for node in [1, 3] {
        until(&cluster.client(node), "web", VmState::Running).await?;
    }
    expect(cluster, guest, "abc").await
}

async fn delete_while_it_runs(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let all = snapshots(cluster, guest)?;
    assert!(all.len() == 5 && all[..3] == ["one", "two", "three"], "{all:?}");
    let process = guest.process(cluster);
    ctl(cluster, 3, &["snapshot", "delete", "web", "two", "--yes"])?;
    merged(cluster, guest, 6).await?;
    expect(cluster, guest, "abc").await?;
    assert_eq!(guest.process(cluster), process);

    // The state before the first restore was based on the files that the guest has just merged.
    ctl(cluster, 3, &["snapshot", "restore", "web", &all[3], "--yes"])?;
    expect(cluster, guest, "abcd").await?;
    write(cluster, guest, 0, 'e')?;
    for name in snapshots(cluster, guest)? {
        ctl(cluster, 1, &["snapshot", "delete", "web", &name, "--yes"])?;
    }
    ctl(
        cluster,
        1,
        &["disk", "delete", "--yes", ctl(cluster, 1, &["disk", "list", "--unclaimed", "-o", "name"])?.trim()],
    )?;
    merged(cluster, guest, 3).await?;
    expect(cluster, guest, "ebcd").await?;
    let events = ctl(cluster, 1, &["history", "web"])?;
    assert!(!events.contains("failed"), "{events}");
    Ok(())
}

async fn copies(cluster: &Cluster, guest: &Guest) -> Result<Guest> {
    ctl(cluster, 3, &["copy", "web", "twin"])?;
    wait("the temporary snapshot to go", async || snapshots(cluster, guest).ok()?.is_empty().then_some(())).await?;
    ctl(cluster, 3, &["delete", "web", "--now", "--yes"])?;
    ctl(cluster, 3, &["template", "delete", "tiny", "--yes"])?;
    let twin = Guest::of(cluster, &until(&cluster.client(1), "twin", VmState::Running).await?)?;
    expect(cluster, &twin, "ebcd").await.context("the copy")?;
    Ok(twin)
}

/// The suite `moving` is rarely due, so this is the live move and the failover that every CI runs.
async fn moves_and_fails_over(cluster: &Cluster, twin: &Guest) -> Result<()> {
    ctl(cluster, 1, &["snapshot", "create", "twin", "early"])?;
    let moved = move_live(cluster, twin, 3).await?;
    write(cluster, &moved, 1, 'f')?;
    ctl(cluster, 1, &["replicate", "twin", "--to", "n1", "--every", "1h"])?;
    cluster.host(3).cut_power()?;
    let is_silent = || ctl(cluster, 1, &["failover", "twin", "--dry-run"]).ok()?.contains("fell silent").then_some(());
    wait("n3 to be silent", async || is_silent()).await?;
    ctl(cluster, 1, &["failover", "twin", "--yes"])?;
    let successor = Guest { owner: 1, ..moved };
    expect(cluster, &successor, "efcd").await?;
    assert_eq!(snapshots(cluster, &successor)?, ["early"]);
    Ok(())
}
