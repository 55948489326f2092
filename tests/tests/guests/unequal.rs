//! A node that cannot start what another can, and a QEMU that is slow to start.

use super::{
    guest::Guest,
    support::{SMALL_BALLOON, ctl, refused, says, tiny, until, with_tiny, words},
};
use anyhow::Result;
use std::fs;
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, SOON, WITH_GUESTS, wait},
    lab::{BackupTargets, Lab, eventually},
};

/// Puts a script before QEMU. That lacks the model Nehalem, and fails or halts if a file in /var/lib/libvirt says so for its VM.
/// The real QEMU stays in its directory, because it looks for its files from there.
const ODD_QEMU: &str = r#"
cat > /var/lib/libvirt/odd-qemu <<'END'
#!/bin/bash
[[ $* != *Nehalem* ]] || { echo "unable to find CPU model 'Nehalem'" >&2; exit 1; }
[[ ! $* =~ guest=([^,]*) ]] || vm=${BASH_REMATCH[1]}
[ ! -e "/var/lib/libvirt/fail-$vm" ] || { echo 'this guest fails here' >&2; exit 1; }
while [ -e "/var/lib/libvirt/halt-$vm" ]; do touch /var/lib/libvirt/halted; sleep 0.2; done
exec /usr/bin/qemu-system-i386 "$@"
END
chmod +x /var/lib/libvirt/odd-qemu
mount --bind /usr/bin/qemu-system-x86_64 /usr/bin/qemu-system-i386
mount --bind /var/lib/libvirt/odd-qemu /usr/bin/qemu-system-x86_64
mount -t tmpfs none /usr/share/OVMF
virsh capabilities
"#;

#[tokio::test(flavor = "multi_thread")]
async fn guests_go_only_where_they_start() -> Result<()> {
    let lab = Lab::new(2)?;
    lab.host(2).exec("sh", ["-ec", ODD_QEMU])?;
    let cluster = with_tiny(Cluster::start(lab, WITH_GUESTS).await?)?;
    tiny(&cluster, "web", "n1", &["--cpu-model", "Nehalem"]).await?;
    missing_model_and_firmware_are_refused(&cluster)?;
    restore_and_failover_take_the_nodes_cpu(&cluster).await?;
    guest_that_does_not_start_returns(&cluster).await?;
    slow_start_holds_up_no_other(&cluster).await
}

fn missing_model_and_firmware_are_refused(cluster: &Cluster) -> Result<()> {
    let refused = |line, why| refused(cluster, 1, &words(line), why);
    refused("create -t tiny --cpu-model Nonsense --dry-run", "Unknown CPU model Nonsense")?;
    refused("set web --cpu-model Nonsense", "Unknown CPU model Nonsense")?;
    refused("create -t tiny --os windows --firmware bios", "UEFI")?;
    refused("migrate web --to n2 --dry-run", "n2 cannot start the guest")?;
    refused("migrate web --to n2 --restart", "n2 cannot start the guest")?;
    ctl(cluster, 1, &words("set web --cpu-model qemu64"))?;
    refused("migrate web --to n2 --dry-run", "n2 cannot take the running guest")?;
    ctl(cluster, 1, &words("set web --cpu-model Nehalem"))?;
    // The emptier node comes first.
    ctl(cluster, 1, &words("create -t tiny -n new -m 64M --firmware uefi --no-start"))?;
    assert_eq!(Guest::named(cluster, "new")?.owner, 1);
    refused("migrate new --to n2 --dry-run", "/usr/share/OVMF/")?;
    refused("replicate new", "/usr/share/OVMF/")?;
    assert_eq!(cluster.host(2).exec("virsh", ["list", "--all", "--name"])?.trim(), "");
    Ok(())
}

async fn restore_and_failover_take_the_nodes_cpu(cluster: &Cluster) -> Result<()> {
    let targets = BackupTargets::new()?;
    ctl(cluster, 1, &["backup", "target", "add", "nas", &targets.text("nas"), "--yes"])?;
    ctl(cluster, 1, &words("backup create web"))?;
    let restored = says(cluster, &words("backup restore web --as twin --node n2 --no-start"))?;
    assert!(restored.contains("it gets the CPU model and the machine type of its node"), "{restored}");
    ctl(cluster, 1, &words("replicate web"))?;
    refused(cluster, 1, &words("set web --firmware uefi"), "/usr/share/OVMF/")?;
    let taken = says(cluster, &words("failover web --force --yes"))?;
    assert!(taken.contains("it gets the CPU model and the machine type of n2"), "{taken}");
    assert_eq!(until(&cluster.client(1), "web", VmState::Running).await?.node.as_str(), "n2");
    Ok(())
}

async fn guest_that_does_not_start_returns(cluster: &Cluster) -> Result<()> {
    let other = tiny(cluster, "other", "n1", &["--add-disk", "data=1G"]).await?;
    fs::write(cluster.host(2).path(&format!("/var/lib/libvirt/fail-{}", other.id)), "")?;
    super::cells::write(cluster, &other, 0, 'a')?;
    refused(cluster, 1, &words("migrate other --to n2 --restart"), "did not start on n2, and has moved to n1")?;
    wait("its guest on the old node", async || other.process(cluster)).await?;
    let moves = ctl(cluster, 1, &words("task list --all kind=migration object=vm/other -o name"))?;
    let has_failed = |task| refused(cluster, 1, &["task", "wait", task], "did not start on n2").is_ok();
    assert!(moves.lines().any(has_failed), "{moves}");
    super::cells::expect(cluster, &other, "a").await?;
    ctl(cluster, 1, &words("set other --multiqueue no"))?;
    refused(cluster, 1, &words("node evacuate n1 --restart --yes"), "this guest fails here")?;
    ctl(cluster, 1, &words("stop other --force")).map(drop)
}

async fn slow_start_holds_up_no_other(cluster: &Cluster) -> Result<()> {
    ctl(cluster, 1, &words(&format!("create -t tiny -n slow -N n2 -m 256M {SMALL_BALLOON} --no-start")))?;
    let slow = Guest::named(cluster, "slow")?;
    let [halt, halted] = [format!("halt-{}", slow.id), "halted".to_owned()]
        .map(|name| cluster.host(2).path(&format!("/var/lib/libvirt/{name}")));
    fs::write(&halt, "")?;
    let begin = || {
        ctl(cluster, 1, &words("start slow --no-wait"))?;
        eventually("its QEMU", SOON, || fs::remove_file(&halted).ok())
    };
    begin()?;
    ctl(cluster, 1, &words("start twin --no-wait"))?;
    until(&cluster.client(1), "twin", VmState::Running).await?;
    ctl(cluster, 1, &words("stop twin web --force"))?;
    ctl(cluster, 1, &words("stop slow --timeout 1m"))?;
    let history = ctl(cluster, 1, &words("history slow"))?;
    assert!(!history.contains("started") && !history.contains("crashed"), "{history}");
    fs::remove_file(&halted).ok();
    begin()?;
    fs::remove_file(&halt)?;
    slow.serves(cluster).await
}
