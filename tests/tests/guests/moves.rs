//! VMs that move to other nodes while their guests write and talk.

use super::{
    cells::{expect, snapshots, write},
    guest::Guest,
    hardware::iso,
    laptop::Connections,
    shell::Shell,
    support::{ctl, print_measurement, refused, says, three_of, three_with_tiny, tiny, until},
};
use anyhow::{Result, ensure};
use std::fs;
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, SOON, wait},
    lab::{Lab, eventually, program},
};

/// One connection from a guest to another. The server writes each number that it gets to both its disks, and sends it back.
pub(crate) struct Talk {
    client: Guest,
}

pub(crate) fn run(cluster: &Cluster, guest: &Guest, command: &str) -> Result<String> {
    let result = Shell::open(cluster, guest)?.run(command)?;
    ensure!(result.succeeded(), "{command}: {result:?}");
    Ok(result.output)
}

/// Moves a VM to the node with this number, and checks that its guest has not booted again.
pub(crate) async fn move_live(cluster: &Cluster, guest: &Guest, node: usize) -> Result<Guest> {
    let boot_id = |guest| run(cluster, guest, "cat /proc/sys/kernel/random/boot_id");
    let before = boot_id(guest)?;
    ctl(cluster, 1, &["migrate", &guest.name, "--to", &format!("n{node}")])?;
    let moved = Guest::named(cluster, &guest.name)?;
    assert_eq!(moved.owner, node);
    moved.serves(cluster).await?;
    assert_eq!(boot_id(&moved)?, before);
    Ok(moved)
}

impl Talk {
    pub(crate) fn begin(cluster: &Cluster, client: &Guest, server: &Guest) -> Result<Self> {
        let write =
            "for d in a b; do echo $n | dd bs=512 seek=$((200000+n)) conv=notrunc,fsync of=/dev/vd$d 2>&-; done";
        let script = format!("echo 'while read n; do {write}; echo $n; done' > /writer");
        run(cluster, server, &format!("{script}; (setsid nc -l -p 7 -e sh /writer &); sleep 1"))?;
        // At a higher rate, both emulated guests take all the CPU time that they get.
        let numbers = "n=0; while sleep 1; do n=$((n+1)); echo $n; done";
        run(cluster, client, &format!("(setsid sh -c '({numbers}) | nc {} 7 > /answers' &)", server.ip))?;
        Ok(Self { client: client.clone() })
    }

    fn answers(&self, cluster: &Cluster) -> Result<usize> {
        Ok(run(cluster, &Guest::named(cluster, &self.client.name)?, "wc -l < /answers")?.parse()?)
    }

    /// Checks that answers still arrive, and that the server's disks have all numbers. Returns the server.
    pub(crate) async fn goes_on(&self, cluster: &Cluster, server: &str) -> Result<Guest> {
        let (server, count) = (Guest::named(cluster, server)?, self.answers(cluster)?);
        wait("more answers", async || (self.answers(cluster).ok()? > count + 1).then_some(())).await?;
        let read = format!("dd bs=512 skip=200001 count={count} iflag=direct if=/dev/vd$d 2>&- | tr -d '\\0'");
        run(cluster, &server, &format!("(for d in a b; do test \"$({read})\" = \"$(seq {count})\" || exit; done)"))?;
        Ok(server)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn guest_moves_with_all_that_it_has() -> Result<()> {
    let cluster = three_of(Lab::new(4)?, "").await?;
    let cd = cluster.host(1).path("/var/lib/libvirt/tools.iso");
    fs::write(&cd, iso("on the CD\n"))?;
    ctl(&cluster, 1, &["template", "add", "tools", "--file", &cd.to_string_lossy()])?;
    let mut web = tiny(&cluster, "web", "n1", &["--add-disk", "data=1G"]).await?;
    ctl(&cluster, 1, &["cd", "insert", "web", "tools"])?;
    for (cell, letter, name) in [(0, 'a', "one"), (1, 'b', "two"), (2, 'c', "three")] {
        write(&cluster, &web, cell, letter)?;
        ctl(&cluster, 1, &["snapshot", "create", "web", name])?;
    }
    let talk = Talk::begin(&cluster, &tiny(&cluster, "client", "n2", &[]).await?, &web)?;
    print_measurement(&ctl(&cluster, 3, &["migrate", "web", "--dry-run"])?);
    ctl(&cluster, 2, &["snapshot", "note", "web", "one", "before a & b"])?;
    let usage = async || {
        let answer = cluster.client(2).vm_usage(&"web".parse().ok()?).await.ok()?;
        answer.value.samples.first().copied()
    };
    let first_sample = wait("a measurement of the guest", usage).await?;
    Connections::prepare(&cluster, &web)?;
    let mut from_laptop = Vec::new();
    for node in [2, 3, 1, 3] {
        from_laptop.push(Connections::open(&cluster, &web)?);
        let report = says(&cluster, &["migrate", "web", "--to", &format!("n{node}")])?;
        assert!(report.contains("the guest was paused for about"), "{report}");
        print_measurement(&report);
        let left = std::mem::replace(&mut web, talk.goes_on(&cluster, "web").await?);
        assert_eq!((web.owner, web.boots(&cluster), left.process(&cluster)), (node, 1, None));
        assert_eq!(snapshots(&cluster, &web)?, ["one", "two", "three"]);
        from_laptop.iter().try_for_each(Connections::go_on)?;
    }
    drop(from_laptop);
    assert_eq!(usage().await, Some(first_sample), "its charts have moved too");
    let first = cluster.client(1).snapshots(&"web".parse()?).await?.value.remove(0);
    assert!(first.note == "before a & b" && first.size.is_some_and(|size| size.as_bytes() > 0), "{first:?}");

    assert!(run(&cluster, &web, "mkdir /cd; mount -t iso9660 -o ro /dev/sr0 /cd && cat /cd/*")?.ends_with("on the CD"));
    let kept = ctl(&cluster, 1, &["disk", "list", "--unclaimed", "-o", "name"])?;
    assert_eq!(kept.matches(".moved-").count(), 4, "{kept}");
    for file in kept.lines().filter(|file| file.contains(".moved-")) {
        refused(&cluster, 1, &["disk", "attach", "web", "old", file], "cannot be attached")?;
    }
    refused(&cluster, 1, &["undelete", "web"], "web")?;

    ctl(&cluster, 1, &["snapshot", "delete", "web", "two", "--yes"])?;
    expect(&cluster, &web, "abc").await?;
    ctl(&cluster, 1, &["snapshot", "restore", "web", "one", "--yes"])?;
    expect(&cluster, &web, "a").await?;
    moves_by_a_restart(&cluster).await?;
    moves_while_stopped(&cluster).await
}

async fn moves_by_a_restart(cluster: &Cluster) -> Result<()> {
    write(cluster, &Guest::named(cluster, "web")?, 1, 'r')?;
    ctl(cluster, 2, &["migrate", "web", "--to", "n2", "--restart"])?;
    expect(cluster, &Guest::named(cluster, "web")?, "ar").await?;
    ctl(cluster, 2, &["migrate", "web", "--to", "n3", "--without-snapshots", "--yes"])?;
    let web = Guest::named(cluster, "web")?;
    assert_eq!(snapshots(cluster, &web)?, [""; 0]);
    expect(cluster, &web, "ar").await
}

async fn moves_while_stopped(cluster: &Cluster) -> Result<()> {
    ctl(cluster, 1, &["pause", "web"])?;
    assert!(!says(cluster, &["migrate", "web", "--to", "n2"])?.contains("was paused"));
    until(&cluster.client(1), "web", VmState::Paused).await?;
    ctl(cluster, 1, &["resume", "web"])?;
    ctl(cluster, 1, &["snapshot", "create", "web", "last"])?;
    ctl(cluster, 1, &["stop", "web"])?;
    ctl(cluster, 1, &["disk", "add", "web", "logs", "16M"])?;
    ctl(cluster, 1, &["disk", "detach", "web", "logs"])?;
    refused(cluster, 1, &["migrate", "web", "n1"], "write --to n1")?;
    ctl(cluster, 1, &["migrate", "web", "--to", "n1"])?;
    let unclaimed = || ctl(cluster, 1, &["disk", "list", "--unclaimed", "-o", "json"]).ok();
    wait("the detached disk", async || unclaimed()?.contains("VM web left it here").then_some(())).await?;
    ctl(cluster, 1, &["start", "web"])?;
    expect(cluster, &Guest::named(cluster, "web")?, "ar").await?;

    let create = "create -t tiny -n efi -m 256M -N n2 --firmware uefi --no-wait";
    ctl(cluster, 1, &Vec::from_iter(create.split(' ')))?;
    let id = until(&cluster.client(1), "efi", VmState::Running).await?.id;
    ctl(cluster, 1, &["migrate", "efi", "--to", "n3"])?;
    ctl(cluster, 1, &["stop", "efi", "--force"])?;
    let file = |node| cluster.host(node).path(&format!("/var/lib/libvirt/qemu/nvram/{id}_VARS.fd"));
    let mut variables = fs::read(file(3))?;
    variables.last_mut().into_iter().for_each(|byte| *byte ^= 1);
    fs::write(file(3), &variables)?;
    ctl(cluster, 1, &["migrate", "efi", "--to", "n1"])?;
    assert!(fs::read(file(1))? == variables);

    let has_copies =
        || Some(ctl(cluster, 1, &["disk", "list", "--unclaimed", "-o", "name"]).ok()?.contains("efi.moved-"));
    wait("the copies that its moves have left", async || has_copies()?.then_some(())).await?;
    ctl(cluster, 1, &["delete", "efi", "--now", "--yes"])?;
    wait("those copies to go", async || (!has_copies()?).then_some(())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_reboot_in_turn_while_all_guests_run() -> Result<()> {
    let mut cluster = three_with_tiny().await?;
    let web = tiny(&cluster, "web", "n1", &["--add-disk", "data=1G"]).await?;
    let talk = Talk::begin(&cluster, &tiny(&cluster, "client", "n2", &[]).await?, &web)?;
    for node in 1..=3 {
        let name = format!("n{node}");
        if node == 2 {
            assert!(
                cluster
                    .host(2)
                    .exec(program("waifud")?, ["move-guests", "--evacuate-at-shutdown", "2m"])?
                    .contains("0 VMs stay")
            );
        } else {
            ctl(&cluster, 2, &["node", "evacuate", &name, "--yes"])?;
        }
        cluster.reboot(node)?;
        if node != 2 {
            ctl(&cluster, 2, &["node", "restore", &name])?;
        }
        let places = || ["web", "client"].map(|vm| Guest::named(&cluster, vm).map(|guest| guest.owner).ok());
        wait("the VMs to return", async || (places() == [Some(1), Some(2)]).then_some(())).await?;
        until(&cluster.client(1), "client", VmState::Running).await?;
        talk.goes_on(&cluster, "web").await?;
    }
    stray_disk_is_named_and_can_be_deleted(&cluster, &web)?;
    restore_ends_an_evacuation(&cluster)?;
    talk.goes_on(&cluster, "web").await?;
    ctl(&cluster, 1, &["node", "cordon", "n3"])?;
    ctl(&cluster, 1, &["node", "cordon", "n2"])?;
    refused(&cluster, 1, &["node", "evacuate", "n1", "--yes"], "web stays on n1")?;
    assert!(ctl(&cluster, 1, &["node", "list"])?.contains("evacuating"));
    Ok(())
}

fn stray_disk_is_named_and_can_be_deleted(cluster: &Cluster, web: &Guest) -> Result<()> {
    let (file, plan) = (format!("{}.qcow2", web.id), ["migrate", "web", "--to", "n2", "--dry-run"]);
    ctl(cluster, 1, &plan)?;
    let path = format!("/var/lib/waifud/volumes/{file}");
    for node in [2, 3] {
        cluster.host(node).exec("qemu-img", ["create", "-f", "qcow2", &path, "16M"])?;
    }
    refused(cluster, 1, &["disk", "delete", &file, "--yes"], "several nodes")?;
    ctl(cluster, 1, &["disk", "delete", &format!("n3:{file}"), "--yes"])?;
    refused(cluster, 1, &["disk", "attach", "web", "old", &file], "Attach it to a VM on n2")?;
    refused(cluster, 1, &["migrate", "web", "--to", "n2"], &file)?;
    ctl(cluster, 1, &["disk", "delete", &file, "--yes"])?;
    refused(cluster, 1, &["disk", "delete", &file, "--yes"], "a VM uses")?;
    ctl(cluster, 1, &plan).map(drop)
}

fn restore_ends_an_evacuation(cluster: &Cluster) -> Result<()> {
    // This move keeps the evacuation waiting.
    ctl(cluster, 1, &["migrate", "web", "--rate", "1M", "--no-wait"])?;
    std::thread::scope(|threads| {
        let evacuate = threads.spawn(|| refused(cluster, 1, &["node", "evacuate", "n1", "--yes"], "n1 was restored"));
        eventually("the evacuation", SOON, || ctl(cluster, 1, &["node", "list"]).ok()?.find("evacuating"))?;
        ctl(cluster, 1, &["node", "restore", "n1", "--no-wait"])?;
        evacuate.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })?;
    ctl(cluster, 1, &["migrate", "web", "--cancel"]).map(drop)
}
