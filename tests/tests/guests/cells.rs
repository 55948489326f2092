//! Letters that the tiny guest writes to its root disk and its first data disk, each into a block of its own.

use super::{guest::Guest, shell::Shell, support::ctl};
use anyhow::{Result, ensure};
use waifud_tests::cluster::{Cluster, wait};

/// Writes a letter into one of the cells 0 to 3.
pub(crate) fn write(cluster: &Cluster, guest: &Guest, cell: u8, letter: char) -> Result<()> {
    let command =
        format!("for d in a b; do echo {letter} | dd bs=1M seek=4{cell} conv=notrunc,fsync of=/dev/vd$d; done");
    let result = Shell::open(cluster, guest)?.run(&command)?;
    ensure!(result.succeeded(), "{result:?}");
    Ok(())
}

/// Waits for the guest, and checks the letters of both disks.
pub(crate) async fn expect(cluster: &Cluster, guest: &Guest, letters: &str) -> Result<()> {
    guest.serves(cluster).await?;
    let command = "echo 3 > /proc/sys/vm/drop_caches; for d in a b; do for c in 0 1 2 3; do \
                   dd bs=1k skip=4${c}k count=1 if=/dev/vd$d 2> /dev/null; done; done | tr -dc a-z";
    let found = Shell::open(cluster, guest)?.run(command)?.output;
    // The kernel logs that it has dropped its caches.
    ensure!(found.lines().last() == Some(&letters.repeat(2)), "expected {letters} twice: {found}");
    Ok(())
}

/// The names of the VM's snapshots, as n1 lists them.
pub(crate) fn snapshots(cluster: &Cluster, guest: &Guest) -> Result<Vec<String>> {
    Ok(ctl(cluster, 1, &["snapshot", "list", &guest.name, "-o", "name"])?.lines().map(str::to_owned).collect())
}

/// Waits until the running guest's disks consist of so many files, without the image, and no task is left.
pub(crate) async fn merged(cluster: &Cluster, guest: &Guest, files: usize) -> Result<()> {
    wait(&format!("{files} open files"), async || {
        let xml = guest.virsh(cluster, &["dumpxml", &guest.id]).ok()?;
        let open = xml.lines().filter(|line| line.contains("<source file=") && line.contains(&guest.id)).count();
        (open == files && cluster.client(1).tasks().await.ok()?.value.is_empty()).then_some(())
    })
    .await
}
