//! The file of an additional disk disappears, is undeleted with its VM, and is attached from a copy.

use super::{
    guest::Guest,
    shell::Shell,
    support::{ctl, one_with_tiny, tiny, until},
};
use anyhow::Result;
use std::fs;
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::Lab,
};

/// A shell expression for the device with the serial `data`.
const DATA: &str = "/dev/$(grep -lx data /sys/block/vd*/serial | cut -d/ -f4)";

#[tokio::test(flavor = "multi_thread")]
async fn missing_and_deleted_disks_come_back() -> Result<()> {
    let cluster = one_with_tiny(Lab::new(1)?).await?;
    let guest = tiny(&cluster, "web-1", "n1", &["--add-disk", "data=1G"]).await?;
    missing_disk_file_is_not_replaced(&cluster, &guest).await?;
    undelete_restores_the_vm(&cluster, &guest).await
}

/// The files of the VM's additional disks.
fn files(cluster: &Cluster, guest: &Guest) -> Result<Vec<String>> {
    let names = fs::read_dir(guest.host(cluster).path("/var/lib/waifud/volumes"))?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect::<Result<Vec<_>>>()?;
    let is_one = |name: &String| name.starts_with(&format!("{}.data", guest.id)) && name.ends_with(".qcow2");
    Ok(names.into_iter().filter(is_one).collect())
}

/// `undelete` restores the VM with its disks, address and desired state.
async fn undelete_restores_the_vm(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let data = files(cluster, guest)?.remove(0);
    ctl(cluster, 1, &["delete", "web-1", "--yes"])?;
    assert!(files(cluster, guest)?.is_empty() && !guest.disk(cluster).exists());
    let kept = ctl(cluster, 1, &["disk", "list", "--unclaimed", "--output", "json"])?;
    assert_eq!(kept.matches("\"standing\": \"deleted\"").count(), 2, "{kept}");
    // A manual copy of the data disk, named after a VM that the cluster never had.
    let volumes = guest.host(cluster).path("/var/lib/waifud/volumes");
    let unknown = "ec200000-0000-4000-8000-000000000001.data0-data.qcow2";
    fs::copy(volumes.join("deleted").join(&guest.id).join(&data), volumes.join(unknown))?;
    ctl(cluster, 1, &["undelete", "web-1"])?;
    let vm = until(&cluster.client(1), "web-1", VmState::Running).await?;
    assert_eq!((vm.ip.to_string(), vm.id.to_string()), (guest.ip.clone(), guest.id.clone()));
    guest.serves(cluster).await?;
    assert_eq!(Shell::open(cluster, guest)?.run(&format!("head -c 4 {DATA}"))?.output, "mine");
    assert_eq!(ctl(cluster, 1, &["disk", "list", "--unclaimed", "--output", "name"])?.trim(), unknown);
    ctl(cluster, 1, &["disk", "attach", "web-1", "saved", unknown])?;
    let saved = DATA.replace("data", "saved");
    assert_eq!(Shell::open(cluster, guest)?.run(&format!("head -c 4 {saved}"))?.output, "mine");
    assert_eq!(ctl(cluster, 1, &["disk", "list", "--unclaimed", "--output", "name"])?.trim(), "");

    ctl(cluster, 1, &["delete", "web-1", "--yes", "--now"])?;
    assert_eq!(ctl(cluster, 1, &["disk", "list", "--output", "name"])?.trim(), "");
    assert!(ctl(cluster, 1, &["undelete", "web-1"]).is_err());
    Ok(())
}

/// A disk file disappears, first while the guest runs and then while it is off. waifud must not create a new one.
async fn missing_disk_file_is_not_replaced(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let mut shell = Shell::open(cluster, guest)?;
    assert!(shell.run(&format!("echo mine > {DATA}; sync"))?.succeeded());
    let names = files(cluster, guest)?;
    let path = guest.host(cluster).path("/var/lib/waifud/volumes").join(&names[0]);
    let aside = path.with_extension("aside");
    fs::rename(&path, &aside)?;
    // A change makes the owner check the VM now. By itself it would do so only every five minutes.
    ctl(cluster, 1, &["set", "web-1", "--description", "mine", "--no-wait"])?;
    let client = cluster.client(guest.owner);
    let missed = async || {
        let held = client.vm(&guest.name.parse().ok()?).await.ok()?.value.status.held?;
        (held.contains(&names[0]) && held.contains("waifuctl disk remove")).then_some(())
    };
    wait("the missing file to be reported", missed).await?;
    assert_eq!(shell.run(&format!("head -c 4 {DATA}"))?.output, "mine", "the guest still has it");
    ctl(cluster, 1, &["stop", "web-1", "--force", "--no-wait"])?;
    wait("the guest to be off", async || guest.process(cluster).is_none().then_some(())).await?;
    ctl(cluster, 1, &["start", "web-1", "--no-wait"])?;
    until(&client, "web-1", VmState::Failed).await?;
    wait("the missing file to be reported", missed).await?;
    assert!(files(cluster, guest)?.is_empty() && guest.process(cluster).is_none(), "no new disk is created");
    fs::rename(&aside, &path)?;
    until(&client, "web-1", VmState::Running).await?;
    guest.serves(cluster).await?;
    assert_eq!(Shell::open(cluster, guest)?.run(&format!("head -c 4 {DATA}"))?.output, "mine");
    Ok(())
}
