//! A VM is installed from an ISO, and boots from a CD again: once, or by its boot order.

use super::{
    guest::Guest,
    shell::Shell,
    support::{SMALL_BALLOON, ctl, one_with_tiny, refused, says},
};
use anyhow::{Context, Result};
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::{Lab, live_image, tiny_image},
};

/// Waits for the guest's boot with this number, and checks whether it is that of the live system.
async fn booted(cluster: &Cluster, guest: &Guest, boots: usize, is_live: bool) -> Result<Shell> {
    let up = wait(&format!("boot {boots}"), async || (guest.boots(cluster) == boots).then_some(())).await;
    up.with_context(|| guest.serial(cluster))?;
    let mut shell = Shell::open(cluster, guest)?;
    assert_eq!(shell.run("grep -qw live /proc/cmdline")?.succeeded(), is_live, "boot {boots}");
    Ok(shell)
}

#[tokio::test(flavor = "multi_thread")]
async fn installed_system_boots_unless_the_cd_is_chosen() -> Result<()> {
    let cluster = one_with_tiny(Lab::new(2)?).await?;
    let (iso, disk) = (live_image()?.display().to_string(), tiny_image()?.display().to_string());
    ctl(&cluster, 1, &["template", "add", "live", "--file", &iso])?;
    refused(&cluster, 1, &["template", "add", "tiny", "--file", &iso], "this is an ISO, and tiny has disk images")?;
    refused(&cluster, 1, &["template", "add", "live", "--file", &disk], "this is a disk image, and live has ISOs")?;

    let hints = says(&cluster, &["create", "-t", "live", "-n", "desk", "-m", "256M", SMALL_BALLOON, "-N", "n1"])?;
    assert!(hints.contains("waifuctl vnc desk") && !hints.contains("booted"), "{hints}");
    let guest = Guest::named(&cluster, "desk")?;
    let restart = "(sleep 1; reboot -f) & true";
    booted(&cluster, &guest, 1, true)
        .await?
        .run(&format!("dd if=/disk.raw of=/dev/vda bs=1M conv=fsync; {restart}"))?;
    booted(&cluster, &guest, 2, false).await?;

    ctl(&cluster, 1, &["cd", "eject", "desk"])?;
    ctl(&cluster, 1, &["stop", "desk", "--force"])?;
    refused(&cluster, 1, &["cd", "boot", "desk"], "the drive is empty")?;
    ctl(&cluster, 1, &["cd", "boot", "desk", "live"])?;
    booted(&cluster, &guest, 3, true).await?.run(restart)?;
    booted(&cluster, &guest, 4, false).await?;

    assert!(says(&cluster, &["set", "desk", "--boot-order", "cd,disk"])?.contains("boot_order"), "it is pending");
    ctl(&cluster, 1, &["reboot", "desk", "--force"])?;
    booted(&cluster, &guest, 5, true).await?;

    // A move gives the guest a new QEMU.
    ctl(&cluster, 1, &["set", "desk", "--boot-order", "disk,cd"])?;
    ctl(&cluster, 1, &["cd", "boot", "desk", "--force"])?;
    booted(&cluster, &guest, 6, true).await?;
    ctl(&cluster, 1, &["migrate", "desk", "--to", "n2"])?;
    let guest = Guest::named(&cluster, "desk")?;
    let before = guest.boots(&cluster);
    Shell::open(&cluster, &guest)?.run(restart)?;
    booted(&cluster, &guest, before + 1, false).await?;

    ctl(&cluster, 1, &["cd", "eject", "desk"])?;
    ctl(&cluster, 1, &["reinit", "desk", "--yes"])?;
    booted(&cluster, &guest, before + 2, true).await.map(drop)
}
