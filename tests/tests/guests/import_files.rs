//! VMs from an OVA and from a vmdk, sent through a node that is not their owner; and imports that are interrupted.

use super::{
    cells::expect,
    guest::Guest,
    support::{ctl, refused, until},
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, channel::mpsc};
use parking_lot::Mutex;
use serde_json::json;
use std::{io, path::Path, process::Command};
use tokio::task::JoinHandle;
use waifud_api::{
    client::ClientError,
    import::{BlockHeader, VmImport},
};
use waifud_model::observed::VmState;
use waifud_tests::{
    cluster::{Cluster, WITH_GUESTS, wait},
    lab::{Lab, tiny_image},
};

const OWNER: &str = "[network]\nbridges = [\"br0\"]\n\
                     [[pool]]\nname = \"small\"\nkind = \"dir\"\npath = \"/var/lib/waifud/small\"\nreserve = \"1M\"\n";
const MAC: &str = "00:50:56:8a:01:02";

/// Makes the files from the tiny guest's image. Both disks have a letter in their first cell.
const EXPORT: &str = r"
    qemu-img convert -O raw $0 root.raw; truncate -s 64M root.raw; truncate -s 1G data.raw
    for disk in root data; do
        echo x | dd of=$disk.raw bs=1M seek=40 conv=notrunc status=none
        qemu-img convert -f raw -O vmdk -o subformat=streamOptimized $disk.raw $disk.vmdk
    done
    sha256sum --tag shop.ovf root.vmdk data.vmdk > shop.mf
    tar -cf shop.ova shop.ovf shop.mf root.vmdk data.vmdk
    qemu-img convert -f raw -O vmdk -o subformat=twoGbMaxExtentSparse root.raw split.vmdk
    cp root.vmdk bad.vmdk; printf damage | dd of=bad.vmdk bs=1 seek=3000000 conv=notrunc status=none";

fn descriptor() -> String {
    let item = |kind: u8, rest: &str| format!("<Item><ResourceType>{kind}</ResourceType>{rest}</Item>");
    let items = [
        item(3, "<VirtualQuantity>2</VirtualQuantity>"),
        item(4, "<AllocationUnits>byte * 2^20</AllocationUnits><VirtualQuantity>256</VirtualQuantity>"),
        item(10, &format!("<Address>{MAC}</Address><ResourceSubType>virtio</ResourceSubType>")),
        item(17, "<HostResource>ovf:/disk/root</HostResource>"),
        item(17, "<HostResource>ovf:/disk/data</HostResource>"),
    ];
    format!(
        r#"<Envelope><References><File id="1" href="root.vmdk"/><File id="2" href="data.vmdk"/></References>
           <DiskSection><Disk diskId="root" fileRef="1"/><Disk diskId="data" fileRef="2"/></DiskSection>
           <VirtualSystem id="Shop"><VirtualHardwareSection>{}</VirtualHardwareSection></VirtualSystem></Envelope>"#,
        items.concat()
    )
}

fn run(dir: &Path, script: &str, argument: &Path) -> Result<()> {
    let output = Command::new("sh").args(["-ec", script]).arg(argument).current_dir(dir).output()?;
    ensure!(output.status.success(), "{script}: {output:?}");
    Ok(())
}

/// The files in the owner's pools.
fn stored(cluster: &Cluster) -> Vec<String> {
    let pools = ["volumes", "small"].map(|pool| cluster.host(2).path(&format!("/var/lib/waifud/{pool}")));
    let files = pools.into_iter().flat_map(|pool| pool.read_dir().into_iter().flatten().flatten());
    files
        .map(|file| file.file_name().to_string_lossy().into_owned())
        .filter(|name| name != "pool-id" && name != "pool-owner")
        .collect()
}

async fn has_files(cluster: &Cluster, count: usize, end: &str) -> Result<()> {
    let is_so = || Some(stored(cluster)).filter(|all| all.len() == count && all.iter().all(|name| name.ends_with(end)));
    wait(&format!("{count} files"), async || is_so()).await.map(drop).with_context(|| format!("{:?}", stored(cluster)))
}

/// An import to n2 that has sent one block.
struct Begun {
    blocks: mpsc::UnboundedSender<io::Result<Bytes>>,
    answer: JoinHandle<Result<(), ClientError>>,
}

impl Begun {
    async fn through(cluster: &Cluster, node: usize, name: &str) -> Result<Self> {
        let root = json!({ "format": "raw", "length": 1, "size": "64M" });
        let import: VmImport = serde_json::from_value(
            json!({ "name": name, "cpus": 1, "memory": "64M", "node": "n2", "stopped": true, "root": root }),
        )?;
        let (blocks, body) = mpsc::unbounded();
        let header = BlockHeader { file: 0, length: 1, offset: 0 };
        blocks.unbounded_send(Ok([&header.to_bytes()[..], b"x"].concat().into()))?;
        let body = Mutex::new(Some(body));
        let open = move || futures::stream::iter(body.lock().take()).flatten().boxed();
        let (client, before) = (cluster.client(node), stored(cluster).len());
        let answer = tokio::spawn(async move { client.import_vm(&import, open).await.map(drop) });
        has_files(cluster, before + 1, "").await?;
        Ok(Self { blocks, answer })
    }

    fn finish(self) -> Result<JoinHandle<Result<(), ClientError>>> {
        self.blocks.unbounded_send(Ok(BlockHeader::END.to_bytes().to_vec().into()))?;
        Ok(self.answer)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_vms_boot_and_failed_imports_leave_nothing() -> Result<()> {
    let dir = tempfile::tempdir()?;
    std::fs::write(dir.path().join("shop.ovf"), descriptor())?;
    run(dir.path(), EXPORT, &tiny_image()?)?;
    let mut cluster = Cluster::start_on(Lab::new(2)?, 1, WITH_GUESTS).await?;
    let prepare =
        "ip link add br0 up type bridge; cd /var/lib/waifud; mkdir small; mount -t tmpfs -o size=100M small small";
    cluster.host(2).exec("sh", ["-ec", prepare])?;
    cluster.join_through(2, 1, &format!("{WITH_GUESTS}{OWNER}"))?;
    ready(&cluster, dir.path()).await?;
    failures(&mut cluster, dir.path()).await?;
    ready(&cluster, dir.path()).await?;
    races(&mut cluster).await?;
    ready(&cluster, dir.path()).await?;
    boots(&cluster, dir.path()).await
}

/// Waits until both nodes would import into a pool of n2, after one of them has started.
async fn ready(cluster: &Cluster, dir: &Path) -> Result<()> {
    let disk = dir.join("root.raw").display().to_string();
    let trial = |node| ctl(cluster, node, &["import", &disk, "--pool", "small", "-m", "64M", "--dry-run"]);
    let both = || trial(1).and(trial(2));
    wait("both nodes", async || both().ok()).await.map(drop).with_context(|| format!("{:?}", both()))
}

async fn failures(cluster: &mut Cluster, dir: &Path) -> Result<()> {
    let [ova, bad] = ["shop.ova", "bad.vmdk"].map(|name| dir.join(name).display().to_string());
    refused(cluster, 1, &["import", &ova], "use --yes")?;
    refused(cluster, 1, &["import", &bad, "-N", "n2", "-m", "64M", "--yes"], "disk root: the image is corrupt")?;
    cluster.host(2).exec("fallocate", ["-l", "96M", "/var/lib/waifud/small/filler"])?;
    let to_small = ["import", &bad, "--pool", "small", "-m", "64M", "--yes"];
    refused(cluster, 1, &to_small, "no space is left in /var/lib/waifud/small")?;
    cluster.host(2).exec("rm", ["/var/lib/waifud/small/filler"])?;
    has_files(cluster, 0, "").await?;

    let begun = Begun::through(cluster, 1, "left").await?;
    begun.blocks.unbounded_send(Err(io::Error::other("the client leaves")))?;
    ensure!(begun.answer.await?.is_err());
    has_files(cluster, 0, "").await?;

    let begun = Begun::through(cluster, 2, "killed").await?;
    cluster.daemon(2).kill9()?;
    ensure!(begun.answer.await?.is_err());
    cluster.start_daemon(2)?;
    has_files(cluster, 0, "").await?;
    assert_eq!(ctl(cluster, 1, &["list", "-o", "name"])?, "");
    Ok(())
}

/// Two imports want the same name, and the only voter is off when the first one has its disk.
async fn races(cluster: &mut Cluster) -> Result<()> {
    let first = Begun::through(cluster, 2, "twin").await?;
    let second = Begun::through(cluster, 2, "twin").await?;
    cluster.daemon(1).kill9()?;
    let first = first.finish()?;
    wait("the first disk", async || stored(cluster).into_iter().find(|name| name.ends_with(".qcow2"))).await?;
    cluster.start_daemon(1)?;
    first.await??;
    let error = second.finish()?.await?.err().context("the name was given twice")?;
    assert_eq!(error.problem().map(|problem| problem.code.as_str()), Some("name_taken"), "{error}");
    has_files(cluster, 1, ".qcow2").await
}

async fn boots(cluster: &Cluster, dir: &Path) -> Result<()> {
    let [ova, split] = ["shop.ova", "split.vmdk"].map(|name| dir.join(name).display().to_string());
    let plan = ctl(cluster, 1, &["import", &ova, "--bridge", "br0", "--dry-run"])?;
    assert!(plan.contains("sata (guessed") && plan.contains(MAC), "{plan}");
    // The tiny guest has drivers only for virtio. It needs no driver to boot from SATA.
    ctl(cluster, 1, &["import", &ova, "--bridge", "br0", "--disk-bus", "virtio", "--yes"])?;
    ctl(cluster, 1, &["import", &split, "-N", "n2", "-c", "1", "-m", "256M", "--card-model", "virtio", "--yes"])?;
    let vm = until(&cluster.client(1), "shop", VmState::Running).await?;
    assert_eq!((vm.node.as_str(), vm.cpus, vm.memory.to_string().as_str()), ("n2", 2, "256 MiB"));
    let shop = Guest::of(cluster, &vm)?;
    expect(cluster, &shop, "x").await?;
    assert!(shop.virsh(cluster, &["domiflist", &shop.id])?.contains(MAC));
    let split = Guest::of(cluster, &until(&cluster.client(1), "split", VmState::Running).await?)?;
    split.serves(cluster).await?;
    for guest in [&shop, &split] {
        run(dir, "qemu-img compare -U -f qcow2 -F raw $0 root.raw", &guest.disk(cluster))?;
    }
    let data = shop.disk(cluster).with_extension("data0-disk2.qcow2");
    run(dir, "qemu-img compare -U -f qcow2 -F raw $0 data.raw; test $(du -k $0 | cut -f 1) -lt 1024", &data)
}
