//! Backups of a running guest, and restores after its node has died.

use super::{
    cells::{expect, merged, write},
    guest::Guest,
    shell::Shell,
    support::{ctl, three_with_tiny, tiny, until},
};
use anyhow::{Context as _, Result, ensure};
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::BackupTargets,
};

/// Writes each number to the data disk, then to the root disk, as a database writes its log and then its table.
const WRITER: &str = "(n=1000000; while :; do n=$((n + 1)); for d in b a; do \
                      echo $n | dd bs=1M seek=50 conv=notrunc,fsync of=/dev/vd$d; done; done > /dev/null 2>&1 &); \
                      until dd bs=1M skip=50 count=1 if=/dev/vda 2> /dev/null | grep -q 100; do :; done";
const NUMBERS: &str = "for d in a b; do dd bs=1k skip=50k count=1 if=/dev/vd$d 2> /dev/null | head -c 8; done";

#[tokio::test(flavor = "multi_thread")]
async fn guest_continues_on_another_node_after_its_own_died() -> Result<()> {
    let targets = BackupTargets::new()?;
    let mut cluster = three_with_tiny().await?;
    let guest = tiny(&cluster, "db", "n2", &["--add-disk", "data=1G"]).await?;
    let before = until(&cluster.client(1), "db", VmState::Running).await?;
    write(&cluster, &guest, 0, 'a')?;
    ctl(&cluster, 1, &["backup", "target", "add", "nas", &targets.text("nas"), "--yes"])?;
    ensure!(Shell::open(&cluster, &guest)?.run(WRITER)?.succeeded());
    // The second backup reads only the chunks that have changed since the first.
    ctl(&cluster, 1, &["backup", "schedule", "db", "--every", "6d", "--keep", "2w"])?;
    merged(&cluster, &guest, 4).await?;
    write(&cluster, &guest, 1, 'b')?;
    ctl(&cluster, 3, &["backup", "create", "db"])?;
    ctl(&cluster, 1, &["backup", "schedule", "db", "--off", "--yes"])?;
    write(&cluster, &guest, 2, 'c')?;
    merged(&cluster, &guest, 2).await?;

    cluster.host(2).cut_power()?;
    let offered = async || {
        ctl(&cluster, 1, &["backup", "restore", "--lost", "--yes"]).ok().and(ctl(&cluster, 1, &["show", "db-old"]).ok())
    };
    wait("the restore", offered).await?;
    let after = until(&cluster.client(1), "db", VmState::Running).await?;
    assert!(after.id != before.id && after.node != before.node);
    assert_eq!((after.ip, after.mac, &after.instance_id), (before.ip, before.mac, &before.instance_id));
    let restored = Guest::of(&cluster, &after)?;
    expect(&cluster, &restored, "ab").await?;
    disks_show_one_moment(&cluster, &restored)?;
    network_of_the_old_node_works(&cluster, &restored)?;

    cluster.boot(2)?;
    until(&cluster.client(1), "db-old", VmState::Stopped).await?;
    assert!(guest.process(&cluster).is_none() && guest.disk(&cluster).exists());

    ctl(&cluster, 1, &["backup", "verify", "db", "--boot", "--expect", "activate this console", "-N", "n2"])?;
    assert!(ctl(&cluster, 2, &["backup", "list"])?.contains("booted"));
    assert_eq!(guest.virsh(&cluster, &["list", "--all", "--name"])?.trim(), guest.id);
    assert_eq!(ctl(&cluster, 1, &["disk", "list", "--unclaimed", "-o", "name"])?, "");

    ctl(&cluster, 1, &["delete", "db-old", "--now", "--yes"])?;
    ctl(&cluster, 1, &["node", "remove", "n2", "--yes"])?;
    network_of_the_old_node_works(&cluster, &restored)
}

/// The guest uses the mask and the gateway of its address's subnet, as with a static configuration.
fn network_of_the_old_node_works(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let (ip, mut shell) = (&guest.ip, Shell::open(cluster, guest)?);
    let gateway = format!("{}.1", ip.rsplit_once('.').context("not an IPv4 address")?.0);
    let fixed = format!("ip address flush eth0; ip address add {ip}/24 dev eth0; ip route add default via {gateway}");
    ensure!(shell.run(&fixed)?.succeeded());
    for command in [
        format!("nslookup -type=a db.waifu.internal {gateway}"),
        "timeout 30 wget -q -O - http://169.254.169.254/latest/meta-data/local-ipv4".to_owned(),
    ] {
        let answer = shell.run(&command)?;
        ensure!(answer.succeeded() && answer.output.ends_with(ip), "{command}: {answer:?}");
    }
    for node in [1, 3] {
        cluster.host(node).exec("curl", ["--silent", "--fail", "--max-time", "30", &format!("http://{ip}/")])?;
    }
    Ok(())
}

fn disks_show_one_moment(cluster: &Cluster, guest: &Guest) -> Result<()> {
    let output = Shell::open(cluster, guest)?.run(NUMBERS)?.output;
    let numbers: Vec<u32> = output.lines().filter_map(|line| line.trim().parse().ok()).collect();
    ensure!(matches!(numbers[..], [table, log] if log == table || log == table + 1), "{output}");
    Ok(())
}
