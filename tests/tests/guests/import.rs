//! Domains that `virt-install` made before their machine joined the cluster become VMs, and plain domains again.

use super::{
    guest::{Guest, virsh},
    shell::Shell,
    support::{ctl, refused, says, until},
};
use anyhow::{Context as _, Result, ensure};
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{BackupTargets, Lab, tiny_image},
};

const MAC: &str = "52:54:00:12:34:56";
/// The domain whose guest runs. Its root disk has a backing file, and its second disk is raw.
const SHOP: &str = "Old_Shop";
const INSTALL: &str = "virt-install --connect qemu:///system --virt-type qemu --osinfo debian11 --memory 256 --vcpus 1 \
                       --import --noautoconsole --graphics none";
const VARIABLES: &str = "/var/lib/libvirt/qemu/nvram/office_VARS.fd";

/// Runs a command in the directory of disks of the machine that joins.
fn sh(cluster: &Cluster, command: &str) -> Result<String> {
    cluster
        .host(2)
        .exec("sh", ["-ec", &format!("mkdir -p /var/lib/libvirt/images; cd /var/lib/libvirt/images; {command}")])
}

/// Waits until the guest serves its page in libvirt's network, and opens its shell. It has that address only with its MAC.
async fn shell(cluster: &Cluster, domain: &str) -> Result<Shell> {
    let guest = Guest { name: String::new(), id: domain.to_owned(), ip: "192.168.122.50".to_owned(), owner: 2 };
    wait("the guest at its old address", async || guest.page(cluster)).await?;
    Shell::open(cluster, &guest)
}

/// Checks the letters on both disks, and appends one.
fn goes_on(mut shell: Shell, letters: &str, next: char) -> Result<()> {
    let read = "for d in a b; do dd bs=1k skip=30k count=1 if=/dev/vd$d 2> /dev/null; done | tr -dc a-z; echo .";
    let found = shell.run(read)?.output;
    ensure!(found.trim_end().ends_with(&format!("{letters}{letters}.")), "expected {letters} twice: {found}");
    let write =
        format!("for d in a b; do echo {letters}{next} | dd bs=1M seek=30 conv=notrunc,fsync of=/dev/vd$d; done");
    ensure!(shell.run(&write)?.succeeded());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn domains_are_taken_over_and_given_back() -> Result<()> {
    let mut cluster = Cluster::start_on(Lab::new(2)?, 1, WITH_GUESTS).await?;
    install(&cluster)?;
    goes_on(shell(&cluster, SHOP).await?, "", 'a')?;
    let process = sh(&cluster, &format!("cat /run/libvirt/qemu/{SHOP}.pid"))?;
    let definition = virsh(cluster.host(2), &["dumpxml", "--inactive", SHOP])?;

    cluster.join_through(2, 1, WITH_GUESTS)?;
    let doctor = || cluster.waifuctl(1, &["doctor"]).map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    wait("the doctor to name the domains", async || doctor().ok()?.contains("also has Old_Shop, office").then_some(()))
        .await?;
    assert_eq!(ctl(&cluster, 2, &["import", "libvirt", "-o", "name"])?, "Old_Shop\noffice\n");
    let plan = says(&cluster, &["import", "libvirt", "--node", "n2", SHOP, "--dry-run"])?;
    for part in
        ["becomes VM old-shop", "shop.raw, where it is", &format!("{MAC} on virbr0"), "shut down and started again"]
    {
        assert!(plan.contains(part), "{plan}");
    }
    without_quorum(&mut cluster)?;
    assert_eq!(sh(&cluster, &format!("cat /run/libvirt/qemu/{SHOP}.pid"))?, process, "the guest was not touched");

    running(&mut cluster).await?;
    let now = virsh(cluster.host(2), &["dumpxml", "--inactive", SHOP])?;
    let without_disks = |xml: &str| xml.lines().filter(|line| !line.contains("<source file")).collect::<String>();
    assert_eq!(without_disks(&now), without_disks(&definition));
    stopped(&cluster).await?;
    volume_of_a_stopped_domain_has_its_size(&cluster).await
}

async fn volume_of_a_stopped_domain_has_its_size(cluster: &Cluster) -> Result<()> {
    let script = format!(
        "virsh -c qemu:///system pool-create-as shelf dir --target /var/lib/libvirt/shelf --build
        virsh -c qemu:///system vol-create-as shelf box.qcow2 24M --format qcow2
        {INSTALL} --name box --disk vol=shelf/box.qcow2 --network none --print-xml > box.xml
        sed -i 's/type=\"file\"/type=\"volume\"/; s/<source file=.*/<source pool=\"shelf\" volume=\"box.qcow2\"\\/>/' box.xml
        virsh -c qemu:///system define box.xml"
    );
    sh(cluster, &script)?;
    ctl(cluster, 1, &["import", "libvirt", "--node", "n2", "box", "--yes"])?;
    assert_eq!(cluster.client(1).vm(&"box".parse()?).await?.value.disk.as_bytes(), 24 << 20);
    Ok(())
}

fn install(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    virsh(host, &["net-start", "default"])?;
    virsh(
        host,
        &["net-update", "default", "add", "ip-dhcp-host", &format!("<host mac='{MAC}' ip='192.168.122.50'/>")],
    )?;
    let script = format!(
        "cp '{}' base.qcow2
        qemu-img create -q -f qcow2 -b base.qcow2 -F qcow2 shop.qcow2 64M
        truncate -s 32M shop.raw
        {INSTALL} --name {SHOP} --disk shop.qcow2 --disk shop.raw,format=raw --network network=default,mac={MAC} --autostart
        for disk in office files; do qemu-img create -q -f qcow2 $disk.qcow2 8M; done
        {INSTALL} --name office --disk office.qcow2,bus=sata --disk files.qcow2,bus=sata --boot uefi \
            --network network=default,model=e1000e --print-xml > office.xml
        virsh -c qemu:///system define office.xml
        mkdir -p $(dirname {VARIABLES}); cp /usr/share/OVMF/OVMF_VARS_4M.snakeoil.fd {VARIABLES}",
        tiny_image()?.display()
    );
    sh(cluster, &script).map(drop)
}

/// Of two nodes, only the first votes.
fn without_quorum(cluster: &mut Cluster) -> Result<()> {
    cluster.daemon(1).kill9()?;
    ensure!(ctl(cluster, 2, &["import", "libvirt", SHOP, "--yes"]).is_err());
    cluster.start_daemon(1)
}

async fn running(cluster: &mut Cluster) -> Result<()> {
    let import = ["import", "libvirt", SHOP, "--yes", "--no-wait"];
    let name = "old-shop".parse()?;
    // The request without quorum may have arrived after all.
    let is_known = async || ctl(cluster, 2, &import).is_ok() || cluster.client(1).vm(&name).await.is_ok();
    wait("the import to be accepted", async || is_known().await.then_some(())).await?;
    cluster.daemon(2).kill9()?;
    cluster.start_daemon(2)?;
    let vm = until(&cluster.client(1), "old-shop", VmState::Running).await?;
    let id = vm.id.to_string();
    assert!(vm.autostart && vm.hardware.imported_from.as_deref() == Some(SHOP), "{vm:?}");
    assert!(virsh(cluster.host(2), &["domstate", SHOP]).is_err(), "the old domain is gone");
    goes_on(shell(cluster, &id).await?, "a", 'b')?;

    for arguments in
        [&["snapshot", "create", "old-shop"][..], &["copy", "old-shop", "b"], &["resize", "old-shop", "-d", "1G"]]
    {
        refused(cluster, 1, arguments, "waifuctl disk move")?;
    }
    ctl(cluster, 1, &["disk", "move", "old-shop", "--pool", "default"])?;
    let originals = sh(cluster, "cksum base.qcow2 shop.qcow2")?;
    goes_on(shell(cluster, &id).await?, "ab", 'c')?;

    ctl(cluster, 1, &["release", "old-shop", "--yes", "--no-wait"])?;
    cluster.daemon(2).kill9()?;
    cluster.start_daemon(2)?;
    let listed = || ctl(cluster, 1, &["list", "-o", "name"]);
    wait("the VM to be gone", async || listed().ok()?.is_empty().then_some(())).await?;
    goes_on(shell(cluster, SHOP).await?, "abc", 'd')?;
    assert_eq!(sh(cluster, "cksum base.qcow2 shop.qcow2")?, originals);
    assert!(virsh(cluster.host(2), &["list", "--autostart", "--name"])?.contains(SHOP));
    let left = || sh(cluster, &format!("find /var/lib/waifud /etc/libvirt -name '*{id}*'"));
    wait("its files to be gone", async || left().ok()?.is_empty().then_some(()))
        .await
        .with_context(|| format!("{:?}", left()))?;
    virsh(cluster.host(2), &["destroy", SHOP]).map(drop)
}

/// A domain with UEFI, SATA and an emulated card, whose disks are empty.
async fn stopped(cluster: &Cluster) -> Result<()> {
    let host = cluster.host(2);
    // waifud adds a variable of its own, so only the owners of the keys are compared.
    let keys = |file: &str| host.exec("grep", ["-aoE", "SnakeOil|Microsoft", file]);
    let own_keys = keys(VARIABLES)?;
    ctl(cluster, 2, &["import", "libvirt", "office", "--yes"])?;
    let id = until(&cluster.client(1), "office", VmState::Stopped).await?.id.to_string();
    ctl(cluster, 1, &["start", "office"])?;
    assert_eq!(keys(&format!("/var/lib/libvirt/qemu/nvram/{id}_VARS.fd"))?, own_keys);
    let xml = virsh(host, &["dumpxml", &id])?;
    assert!(["bus='sata'", "type='e1000e'", "secure='yes'"].iter().all(|part| xml.contains(part)), "{xml}");
    ctl(cluster, 1, &["stop", "office", "--force"])?;

    assert!(says(cluster, &["delete", "office", "--yes"])?.contains("office.qcow2 is yours"));
    sh(cluster, "test -f office.qcow2; test -f files.qcow2")?;
    ctl(cluster, 1, &["undelete", "office"])?;
    let file = ctl(cluster, 1, &["disk", "detach", "office", "sdb"])?;
    ctl(cluster, 1, &["disk", "attach", "office", "files", file.trim()])?;
    for disk in ["root", "files"] {
        ctl(cluster, 1, &["disk", "move", "office", disk, "--pool", "default"])?;
    }
    restored_as_it_was(cluster, &id).await?;
    ctl(cluster, 1, &["snapshot", "create", "office"])?;
    ctl(cluster, 1, &["disk", "detach", "office", "files"])?;

    // Its hardware has changed and its disk consists of several files, so both the definition and the disk are new.
    ctl(cluster, 1, &["release", "office", "--yes"])?;
    assert!(!virsh(host, &["dumpxml", "office"])?.contains("waifud"));
    virsh(host, &["start", "office", "--paused"])?;
    virsh(host, &["destroy", "office"])?;
    let detached = ctl(cluster, 1, &["disk", "list", "--unclaimed", "-o", "name"])?;
    ctl(cluster, 2, &["import", "libvirt", "office", "--as", "last", "--yes"])?;
    ctl(cluster, 1, &["disk", "attach", "last", "files", detached.trim()])
        .context("a detached disk outlasts its VM")?;
    ctl(cluster, 1, &["delete", "last", "--disks", "--yes"])?;
    assert_eq!(
        sh(cluster, "ls office*.qcow2 files.qcow2")?,
        "files.qcow2\noffice.qcow2\n",
        "only the originals are left"
    );
    Ok(())
}

/// A restored VM shows its guest the same machine: the system UUID, the firmware, the old bridge, and no datasource.
async fn restored_as_it_was(cluster: &Cluster, id: &str) -> Result<()> {
    let targets = BackupTargets::new()?;
    let machine = |id: &str| -> Result<Vec<String>> {
        let xml = virsh(cluster.host(2), &["dumpxml", id])?;
        let parts = ["type=1,uuid=", "<loader", "<mac ", "<source bridge", "ds=nocloud"];
        Ok(xml.lines().filter(|line| parts.iter().any(|part| line.contains(part))).map(str::to_owned).collect())
    };
    let before = machine(id)?;
    assert_eq!(before.len(), 5, "{before:?}");
    ctl(cluster, 1, &["backup", "target", "add", "nas", &targets.text("nas"), "--yes"])?;
    ctl(cluster, 1, &["backup", "create", "office"])?;
    ctl(cluster, 1, &["backup", "restore", "office", "--yes"])?;
    let restored = until(&cluster.client(1), "office", VmState::Stopped).await?.id.to_string();
    assert_ne!(restored, id);
    assert_eq!(machine(&restored)?, before);
    ctl(cluster, 1, &["backup", "target", "remove", "nas", "--yes"]).map(drop)
}
