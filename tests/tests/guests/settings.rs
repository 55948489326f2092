//! The start order across nodes, limits on disks, a guest's addresses on a bridge, and the export of a VM for Windows.

use super::{
    guest::Guest,
    moves::run,
    support::{ctl, refused, three_of, tiny, until},
    windows::on,
};
use anyhow::Result;
use waifud_model::observed::VmState;
use waifud_tests::{cluster::wait, lab::Lab};

#[tokio::test(flavor = "multi_thread")]
async fn guests_start_in_order_and_keep_their_limits() -> Result<()> {
    let lab = Lab::new(3)?;
    lab.host(2).exec("ip", ["link", "add", "br0", "up", "type", "bridge"])?;
    let cluster = three_of(lab, "[network]\nbridges = [\"br0\"]\n").await?;
    refused(&cluster, 1, &["create", "-t", "tiny", "--bridge", "br0:20"], "does not filter by VLAN")?;

    // Its firmware looks for a CD that is not there, so it is never up.
    on(&cluster, "create -t tiny -n dns -N n1 -m 64M --boot-order cd --wait running")?;
    on(
        &cluster,
        "create -t tiny -n app -N n2 -m 256M --start-after dns --bridge br0 --disk-iops 700 --nested --no-wait",
    )?;
    let app = "app".parse()?;
    let held = async || cluster.client(3).vm(&app).await.ok()?.value.status.held;
    assert!(wait("the wait for dns", held).await?.contains("when dns is up"));
    refused(&cluster, 1, &["set", "dns", "--start-after", "app"], "would wait for itself")?;
    on(&cluster, "delete dns --yes --now")?;
    tiny(&cluster, "dns", "n1", &[]).await?;
    on(&cluster, "rename dns names")?;
    assert_eq!(until(&cluster.client(1), "app", VmState::Running).await?.start_after.to_string(), "names");
    let guest = Guest::named(&cluster, "app")?;
    guest.serves(&cluster).await?;
    run(&cluster, &guest, "grep -qw svm /proc/cpuinfo")?;

    let limits = || guest.virsh(&cluster, &["qemu-monitor-command", "--hmp", &guest.id, "info block"]);
    assert!(limits()?.contains("iops=700 "));
    on(&cluster, "disk add app data 16M")?;
    on(&cluster, "set app --disk-rate 2M --disk-iops 0")?;
    on(&cluster, "snapshot create app one")?;
    assert_eq!(limits()?.matches("bps=2097152 ").count(), 2, "{}", limits()?);
    on(&cluster, "set app --disk-rate none")?;
    assert!(!limits()?.contains("bps="));

    run(
        &cluster,
        &guest,
        "ip address add 198.51.100.7/24 dev eth1 && ip link set eth1 up && arping -U -c 1 -I eth1 198.51.100.7",
    )?;
    let address = wait("its address", async || ctl(&cluster, 3, &["ip", "app", "--lan"]).ok()).await?;
    assert_eq!(address.trim(), "198.51.100.7");

    // An older Windows, which has nothing of what a new VM for Windows gets.
    on(&cluster, "create -t tiny -n old -m 64M --stopped")?;
    on(&cluster, "set old --os windows --time-zone=")?;
    let (exported, file) = (ctl(&cluster, 1, &["export", "vm/old"])?, tempfile::NamedTempFile::with_suffix(".yaml")?);
    std::fs::write(&file, &exported)?;
    on(&cluster, "delete old --yes --now")?;
    on(&cluster, &format!("apply -f {}", file.path().display()))?;
    assert_eq!(ctl(&cluster, 1, &["export", "vm/old"])?, exported);
    std::fs::write(
        &file,
        "{kind: vm, name: bios, template: tiny, memory: 64M, os: windows, firmware: bios, running: false}",
    )?;
    on(&cluster, &format!("apply -f {}", file.path().display()))?;

    on(&cluster, "create -t tiny -n first -N n2 -m 64M --stopped --bridge br0 --macs 00:15:5d:01:02:03")?;
    on(&cluster, "delete first --yes")?;
    on(&cluster, "create -t tiny -n second -N n2 -m 64M --stopped --bridge br0 --macs 00:15:5d:01:02:03")?;
    refused(&cluster, 1, &["undelete", "first"], "waifuctl set second --macs auto")?;
    on(&cluster, "set second --macs auto")?;
    on(&cluster, "undelete first")?;
    Ok(())
}
