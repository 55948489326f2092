//! All commands that change an existing VM, each through a node that does not own it, and checked inside the guest.

use super::{
    guest::Guest,
    shell::Shell,
    support::{ctl, three_with_tiny, tiny, until},
};
use anyhow::{Context, Result};
use waifud_api::{
    exit::Exit,
    vm::{Vm, VmStatus},
};
use waifud_model::{
    observed::{VmState, Waiting},
    size::ByteSize,
};
use waifud_tests::cluster::{Cluster, SOON, wait};

/// Commands that write and read the root disk far behind the template's data.
const MARK: &str = "dd bs=512 seek=200000 conv=notrunc of=/dev/vda";
const READ: &str = "dd bs=512 skip=200000 count=1 if=/dev/vda 2>/dev/null | head -c 6";

/// A CPU usage in percent, far above that of an idle guest and far below that of a busy loop, even on a busy machine.
const BUSY: u8 = 6;

#[tokio::test(flavor = "multi_thread")]
async fn every_command_works_through_a_node_without_the_vm() -> Result<()> {
    let mut cluster = three_with_tiny().await?;
    let guest = tiny(&cluster, "web-1", "n2", &["--memory-max", "320M", "--add-disk", "data=1G"]).await?;

    pause_and_resume(&mut cluster, &guest).await?;
    cpus_and_disks_grow_live(&cluster, &guest).await?;
    cpu_and_memory_usage_are_reported(&cluster, &guest).await?;
    pending_memory_change_is_applied_by_reboot(&cluster, &guest).await?;
    labels_and_settings(&cluster, &guest).await?;
    let guest = rename(&cluster, guest).await?;
    forced_stop(&cluster, &guest).await?;
    protect(&cluster, &guest).await?;
    reinit(&cluster, &guest).await
}

async fn vm_record(cluster: &Cluster, guest: &Guest) -> Result<Vm> {
    Ok(cluster.client(3).vm(&guest.name.parse()?).await?.value)
}

async fn pause_and_resume(cluster: &mut Cluster, guest: &Guest) -> Result<()> {
    ctl(cluster, 3, &["pause", "web-1"])?;
    assert_eq!(guest.virsh(cluster, &["domstate", &guest.id])?.trim(), "paused");
    assert_eq!(guest.page(cluster), None, "the paused guest does not answer");
    // The VM stays paused when its daemon is restarted.
    cluster.daemon(2).terminate(SOON)?;
    cluster.start_daemon(2)?;
    until(&cluster.client(3), "web-1", VmState::Paused).await?;
    ctl(cluster, 1, &["resume", "web-1"])?;
    guest.serves(cluster).await?;
    assert_eq!(guest.boots(cluster), 1, "it continued without a boot");
    Ok(())
}

async fn cpus_and_disks_grow_live(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let mut shell = Shell::open(cluster, guest)?;
    assert_eq!(shell.run("ls -d /sys/devices/system/cpu/cpu[0-9]* | wc -l")?.output, "1");
    ctl(cluster, 3, &["resize", "web-1", "-c", "2"])?;
    let cpus = shell.run("ls -d /sys/devices/system/cpu/cpu[0-9]* | wc -l")?;
    assert_eq!(cpus.output, "2", "{cpus:?}");

    let sectors = "cat /sys/block/vda/size";
    assert_eq!(shell.run(sectors)?.output, (10_u64 << 21).to_string());
    ctl(cluster, 1, &["resize", "web-1", "-d", "11G"])?;
    assert_eq!(shell.run(sectors)?.output, (11_u64 << 21).to_string());

    assert_eq!(shell.run("cat /sys/block/vdb/size /sys/block/vdb/serial")?.output, format!("{}\ndata", 1_u64 << 21));
    ctl(cluster, 1, &["disk", "grow", "web-1", "data", "2G"])?;
    assert_eq!(shell.run("cat /sys/block/vdb/size")?.output, (2_u64 << 21).to_string());
    ctl(cluster, 3, &["disk", "add", "web-1", "more", "1G"])?;
    assert_eq!(shell.run("cat /sys/block/vdc/serial")?.output, "more");
    ctl(cluster, 3, &["disk", "remove", "web-1", "more", "--yes"])?;
    assert!(!shell.run("test -e /sys/block/vdc")?.succeeded());

    let vm = vm_record(cluster, guest).await?;
    assert_eq!(vm.status.waits, [], "the guest applied all changes: {:?}", vm.status);
    Ok(())
}

/// Starts a busy loop and fills memory in the guest. Its CPU and memory usage must rise, as seen through another node.
async fn cpu_and_memory_usage_are_reported(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let measured = async |what: &str, is: &dyn Fn(&VmStatus) -> bool| {
        let ask = async || vm_record(cluster, guest).await.ok().map(|vm| vm.status).filter(|status| is(status));
        wait(what, ask).await
    };
    let before = measured("its memory usage", &|status| status.memory_used.is_some()).await?;
    let before = before.memory_used.context("no memory usage")?;
    assert!(before < ByteSize::mib(256), "{before} used of 256 MiB");

    let mut shell = Shell::open(cluster, guest)?;
    assert!(shell.run("dd if=/dev/zero of=/ballast bs=1M count=60 2>/dev/null")?.succeeded());
    assert!(shell.run("(while :; do :; done) & echo $! > /busy")?.succeeded());
    let fuller = ByteSize::bytes(before.as_bytes() + (50 << 20));
    measured("a busier and fuller guest", &|status| {
        status.cpu_percent.is_some_and(|percent| percent >= BUSY)
            && status.memory_used.is_some_and(|used| used > fuller)
    })
    .await?;
    // A list has only what gossip has brought, while a single VM is read from its owner.
    wait("both numbers in the list", async || {
        let list = ctl(cluster, 1, &["list", "-o", "csv", "--columns", "cpu,used"]).ok()?;
        let (cpu, used) = list.lines().last()?.split_once(',')?;
        cpu.parse::<u8>().and(used.parse::<u64>()).ok()
    })
    .await?;
    let top = ctl(cluster, 1, &["top", "-o", "csv", "--columns", "cpu,memory,read,write,in,out"])?;
    assert!(top.lines().count() == 2 && !top.contains(",-"), "a value is missing: {top}");
    assert!(shell.run("kill $(cat /busy) && rm /busy /ballast")?.succeeded());
    Ok(())
}

async fn pending_memory_change_is_applied_by_reboot(cluster: &Cluster, guest: &Guest) -> Result<()> {
    ctl(cluster, 3, &["resize", "web-1", "-m", "512M", "--memory-max", "none"])?;
    let vm = vm_record(cluster, guest).await?;
    assert_eq!(vm.status.waits, [Waiting::Memory]);
    let change = vm.status.changes.first().context("no pending change")?;
    assert!(change.field == "memory" && change.wanted.contains("512 MiB") && !change.why.is_empty(), "{change:?}");
    assert!(ctl(cluster, 1, &["show", "web-1"])?.contains("after the next start"));

    ctl(cluster, 3, &["reboot", "web-1"])?;
    guest.serves(cluster).await?;
    assert_eq!(guest.boots(cluster), 2, "one reboot: {}", guest.serial(cluster));
    let vm = vm_record(cluster, guest).await?;
    assert_eq!(vm.status.waits, [], "{:?}", vm.status);
    let total = Shell::open(cluster, guest)?.run("grep MemTotal /proc/meminfo | tr -dc 0-9")?.output;
    assert!(total.parse::<u64>()? > 400 << 10, "{total} KiB");
    Ok(())
}

async fn labels_and_settings(cluster: &Cluster, guest: &Guest) -> Result<()> {
    ctl(cluster, 1, &["label", "web-1", "env=prod", "tier=web"])?;
    ctl(cluster, 3, &["label", "web-1", "tier-"])?;
    ctl(cluster, 3, &["set", "web-1", "--description", "the shop", "--restart", "never", "--autostart", "no"])?;
    let vm = vm_record(cluster, guest).await?;
    assert_eq!(vm.labels.iter().collect::<Vec<_>>(), [("env", "prod")]);
    assert!(vm.description == "the shop" && !vm.autostart, "{vm:?}");
    assert_eq!(ctl(cluster, 1, &["list", "label.env=prod", "-o", "name"])?.trim(), "web-1");
    assert_eq!(guest.boots(cluster), 2, "these changes need no reboot");
    Ok(())
}

async fn rename(cluster: &Cluster, guest: Guest) -> Result<Guest> {
    ctl(cluster, 3, &["rename", "web-1", "shop-1"])?;
    let guest = Guest { name: "shop-1".to_owned(), ..guest };
    assert_eq!(ctl(cluster, 1, &["ip", "shop-1"])?.trim(), guest.ip);
    let not_found = cluster.waifuctl(1, &["show", "web-1"])?;
    assert_eq!(not_found.status.code(), Some(i32::from(Exit::NotFound.code())));
    until(&cluster.client(3), "shop-1", VmState::Running).await?;
    let title = |which| guest.virsh(cluster, &["desc", "--title", which, &guest.id]);
    for which in ["--live", "--config"] {
        wait("the title", async || (title(which).ok()?.trim() == "shop-1").then_some(())).await?;
    }
    Ok(guest)
}

async fn forced_stop(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let stops = guest.serial(cluster).matches("STOPPING").count();
    ctl(cluster, 1, &["stop", "shop-1", "--force"])?;
    assert_eq!(guest.virsh(cluster, &["domstate", "--reason", &guest.id])?.trim(), "shut off (destroyed)");
    assert_eq!(guest.serial(cluster).matches("STOPPING").count(), stops, "a forced stop skips the clean shutdown");
    let refused = cluster.waifuctl(3, &["pause", "shop-1"])?;
    assert_eq!(refused.status.code(), Some(i32::from(Exit::Conflict.code())), "a stopped VM cannot be paused");
    ctl(cluster, 3, &["start", "shop-1"])?;
    guest.serves(cluster).await
}

async fn protect(cluster: &Cluster, guest: &Guest) -> Result<()> {
    ctl(cluster, 3, &["protect", "shop-1"])?;
    for arguments in [
        &["delete", "shop-1", "--yes"][..],
        &["reinit", "shop-1", "--yes"],
        &["disk", "remove", "shop-1", "data", "-y"],
    ] {
        let refused = cluster.waifuctl(1, arguments)?;
        let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
        assert!(!refused.status.success() && stderr.contains("waifuctl unprotect shop-1"), "{arguments:?}: {stderr}");
    }
    guest.serves(cluster).await?;
    ctl(cluster, 1, &["unprotect", "shop-1"]).map(drop)
}

async fn reinit(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let before = vm_record(cluster, guest).await?;
    let mut shell = Shell::open(cluster, guest)?;
    assert!(shell.run(&format!("echo marked | {MARK} && sync"))?.succeeded());
    assert_eq!(shell.run(READ)?.output, "marked");
    let boots = guest.boots(cluster);
    ctl(cluster, 3, &["reinit", "shop-1", "--yes"])?;
    guest.serves(cluster).await?;
    assert_eq!(guest.boots(cluster), boots + 1);
    let mut shell = Shell::open(cluster, guest)?;
    assert_ne!(shell.run(READ)?.output, "marked", "the disk is reset to the template");
    let after = vm_record(cluster, guest).await?;
    assert_eq!((after.id, after.ip, after.hardware.disks), (before.id, before.ip, before.hardware.disks));
    assert_ne!(after.instance_id, before.instance_id, "cloud-init must run again");
    Ok(())
}
