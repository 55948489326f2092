//! The hardware for Windows, with a Linux guest that boots Debian's signed loader and seals a secret to its TPM.

use super::{
    guest::{Guest, virsh},
    moves::run,
    support::{ctl, one_with_tiny, refused, says},
};
use anyhow::{Context as _, Result};
use waifud_tests::{
    cluster::{Cluster, wait},
    lab::{BackupTargets, Lab, live_image, probe_image},
};

pub(super) fn on(cluster: &Cluster, line: &str) -> Result<String> {
    ctl(cluster, 1, &Vec::from_iter(line.split(' ')))
}

/// Runs a command in a VM's guest once that is up, which takes a busy machine minutes.
async fn inside(cluster: &Cluster, name: &str, command: &str) -> Result<String> {
    let guest = Guest::named(cluster, name)?;
    let mut up = Ok(());
    for _ in 0..5 {
        up = wait(name, async || guest.page(cluster).map(drop)).await;
        if up.is_ok() {
            break;
        }
    }
    up.with_context(|| guest.serial(cluster))?;
    Ok(run(cluster, &guest, command)?.trim().to_owned())
}

/// What the guest's TPM reveals: `locked`, or a secret that is new if the TPM was empty.
pub(super) async fn secret(cluster: &Cluster, name: &str) -> Result<String> {
    inside(cluster, name, "secret").await
}

/// Creates the VM `win` on n2, and returns its secret.
pub(super) async fn sealed(cluster: &Cluster, image: &[&str], more: &str) -> Result<String> {
    on(cluster, &format!("template add probe --os windows --file {}", probe_image(image)?.display()))?;
    on(cluster, &format!("create -t probe -n win -N n2 -m 768M -d 64M --no-wait {more}"))?;
    let first = secret(cluster, "win").await?;
    assert_eq!(first.len(), 36, "{first}");
    Ok(first)
}

const SECURE_BOOT: &str =
    "modprobe efivarfs; mount -t efivarfs none /mnt; tail -c1 /mnt/SecureBoot-* | od -An -tu1; umount /mnt";

#[tokio::test(flavor = "multi_thread")]
async fn secret_opens_after_restores_copies_and_an_undelete() -> Result<()> {
    let cluster = one_with_tiny(Lab::new(2)?).await?;
    let answers = cluster.host(1).path("/var/lib/waifud/answers.xml");
    std::fs::write(&answers, "\u{feff}<?xml version=\"1.0\"?>\r\n<unattend/>\r\n")?;
    on(&cluster, &format!("template add virtio-win --file {}", live_image()?.display()))?;
    let more = format!("-c 1 --time-zone asia/tokyo --drivers-cd virtio-win --unattend {}", answers.display());
    let first = sealed(&cluster, &["--2023"], &more).await?;
    assert_eq!(inside(&cluster, "win", SECURE_BOOT).await?, "1");
    let guest = Guest::named(&cluster, "win")?;
    assert!(guest.virsh(&cluster, &["dumpxml", &guest.id])?.contains("<topology sockets='1'"));
    let ahead = inside(&cluster, "win", "date +%s").await?.parse::<u64>()? - std::time::UNIX_EPOCH.elapsed()?.as_secs();
    assert_eq!((ahead + 1800) / 3600, 9, "Linux takes the clock for UTC");
    let read = "modprobe ahci; sleep 9; for cd in /dev/sr?; do mount $cd /mnt 2>&- && ls /mnt && umount /mnt; done";
    let files = inside(&cluster, "win", read).await?;
    assert!(files.contains("isolinux.bin") && files.contains("autounattend.xml"), "{files}");
    refused(&cluster, 1, &["template", "delete", "virtio-win", "--yes"], "win")?;

    let targets = BackupTargets::new()?;
    on(&cluster, &format!("backup target add nas {} --yes", targets.text("nas")))?;
    on(&cluster, "backup create win")?;
    on(&cluster, "snapshot create win one")?;
    on(&cluster, "set win --firmware uefi")?;
    on(&cluster, "reboot win --force")?;
    assert_eq!(secret(&cluster, "win").await?, "locked");
    assert_eq!(inside(&cluster, "win", SECURE_BOOT).await?, "0");
    inside(&cluster, "win", "TPM2TOOLS_TCTI=device:/dev/tpmrm0 /usr/bin/tpm2 evictcontrol -c 0x81000010").await?;
    for (line, name) in [
        ("copy win@one twin", "twin"),
        ("backup restore win --as back -N n1", "back"),
        ("snapshot restore win one --yes", "win"),
    ] {
        on(&cluster, &format!("{line} --timeout 10m"))?;
        on(&cluster, &format!("start {name} --no-wait"))?;
        assert_eq!(secret(&cluster, name).await?, first, "{line}");
        on(&cluster, &format!("delete {name} --yes"))?;
    }
    on(&cluster, "undelete win --no-wait")?;
    on(&cluster, "start win --no-wait")?;
    assert_eq!(secret(&cluster, "win").await?, first);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn secret_opens_after_moves_a_failover_and_a_release() -> Result<()> {
    let cluster = one_with_tiny(Lab::new(2)?).await?;
    let first = sealed(&cluster, &[], "-c 1").await?;
    for lines in [
        &["migrate win --to n1"][..],
        &["stop win --force", "migrate win --to n2", "start win --no-wait"],
        &["replicate win --to n1 --every 1m", "failover win --yes", "replicate win --off --yes"],
    ] {
        lines.iter().try_for_each(|line| on(&cluster, &format!("{line} --timeout 10m")).map(drop))?;
        assert_eq!(secret(&cluster, "win").await?, first, "{lines:?}");
    }
    on(&cluster, "stop win --force")?;
    on(&cluster, "release win --yes")?;
    assert!(virsh(cluster.host(1), &["dumpxml", "win"])?.contains("<tpm"));
    on(&cluster, "import libvirt win -N n1 --yes")?;
    on(&cluster, "set win --no-bridge")?;
    let shown = on(&cluster, "show win -o json")?;
    assert!(["\"tpm\": true", "\"secure_boot\": true"].iter().all(|field| shown.contains(field)), "{shown}");
    on(&cluster, "start win --no-wait")?;
    assert_eq!(secret(&cluster, "win").await?, first);

    // Proxmox keeps the same pair in two volumes. swtpm itself writes the one for the TPM.
    let (win, dir) = (Guest::named(&cluster, "win")?, tempfile::tempdir()?);
    on(&cluster, "stop win --force")?;
    let script = format!(
        "cd {dir} && cp /var/lib/libvirt/qemu/nvram/{id}_VARS.fd efi.raw && truncate -s 4M efi.raw tpm.raw && cp {image} root.qcow2 &&
         swtpm socket --tpm2 --tpmstate dir=/var/lib/libvirt/swtpm/{id}/tpm2 --ctrl type=unixio,path=old --flags not-need-init -d &&
         swtpm_ioctl --unix old --save permanent blob && swtpm_ioctl --unix old -s &&
         swtpm socket --tpm2 --tpmstate backend-uri=file://{dir}/tpm.raw --ctrl type=unixio,path=new -d &&
         swtpm_ioctl --unix new --load permanent blob && swtpm_ioctl --unix new -i && swtpm_ioctl --unix new -s",
        dir = dir.path().display(),
        id = win.id,
        image = probe_image(&[])?.display(),
    );
    cluster.host(1).exec("sh", ["-c", &script])?;
    let config = "name: pve\nbios: ovmf\nostype: win11\nmemory: 768\nvirtio0: a:root.qcow2\nnet0: virtio=BC:24:11:00:00:01\n\
                  efidisk0: a:efi,efitype=4m,pre-enrolled-keys=1\ntpmstate0: a:tpm,version=v2.0\n";
    std::fs::write(dir.path().join("100.conf"), config)?;
    on(&cluster, &format!("import {}/100.conf --yes --no-wait", dir.path().display()))?;
    assert_eq!(secret(&cluster, "pve").await?, first);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn installer_gets_a_key_and_hardware_without_drivers() -> Result<()> {
    let cluster = one_with_tiny(Lab::new(1)?).await?;
    on(&cluster, &format!("template add setup --file {}", live_image()?.display()))?;
    let warnings = says(&cluster, &["create", "-t", "setup", "-n", "win", "-m", "256M", "-c", "1", "--os", "windows"])?;
    assert!(warnings.contains("SATA and e1000e") && warnings.contains("Windows 11 needs"), "{warnings}");
    // The firmware cannot start this CD, and opens its menu only after a key.
    let guest = Guest::named(&cluster, "win")?;
    wait("the menu", async || guest.serial(&cluster).contains("Device Manager").then_some(()))
        .await
        .with_context(|| guest.serial(&cluster))
}
