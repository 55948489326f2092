//! A node with the default pool and the pool under test, and a VM in it.
//!
//! The pool is a temporary directory, unless `WAIFUD_TEST_POOL` names another directory, a ZFS dataset, after `nfs:` a share,
//! or after `rbd:` the directory of a Ceph (`tests/lab/pools.sh`).

use super::{mib, record};
use crate::owner::Owner;
use crate::volumes::{
    CephAccess, Claimant, NewDisk, PoolSettings, Pools, Snapshot, SnapshotDisk, SnapshotKind, Volume, Volumes as _,
    Which,
    fake_files::{FakeFiles, SECTOR},
    is_on_ceph,
    work::{Result, format_name, names_in, unique},
};
use std::{
    cell::{Cell, RefCell},
    fs,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;
use waifud_model::{
    hardware::DataDisk,
    ids::{ClusterId, Generation, NodeId, SnapshotId, VmId},
    name::PoolName,
    size::ByteSize,
    storage::{DiskSet, NodePools, PoolKind, Restore},
    template::ImageFormat,
    vm::Vm,
};

/// A disk has some cells, each in a block of its own. The image has this byte in the first one.
pub(super) const IMAGE: u8 = 9;
const CELL: u64 = 64 << 10;
type Cells = [u8; 4];

thread_local! {
    /// Set while a test runs without QEMU, as the simulation does.
    pub(super) static FAKE: RefCell<Option<FakeFiles>> = const { RefCell::new(None) };
    /// Set while a temporary directory stands for a share.
    pub(super) static IS_SHARE: Cell<bool> = const { Cell::new(false) };
}

fn fake() -> Option<FakeFiles> {
    FAKE.with_borrow(Clone::clone)
}

pub(super) fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output().unwrap();
    assert!(output.status.success(), "{program} {arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub(super) fn tested() -> PoolName {
    "tested".parse().unwrap()
}

pub(super) fn id(number: u64) -> SnapshotId {
    SnapshotId::from_random(number)
}

/// The node with this number, on the data directory with this id.
pub(super) fn claimant(node: u64, data: &str) -> Claimant {
    let owner = Owner::new(format!("n{node}").parse().unwrap(), NodeId::from_random(node), data, false);
    Claimant { cluster: ClusterId::from_random([1; 16]), owner, members: None }
}

pub(super) struct Node {
    pub(super) number: u64,
    pub(super) dir: TempDir,
    pub(super) settings: PoolSettings,
    pub(super) pools: Pools,
    pub(super) image: PathBuf,
}

impl Node {
    pub(super) fn new() -> Self {
        Self::below(std::env::var("WAIFUD_TEST_POOL").ok().filter(|_| fake().is_none()))
    }

    pub(super) fn below(parent: Option<String>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let parent = parent.unwrap_or(format!("{}{}", if IS_SHARE.get() { "nfs:" } else { "" }, dir.path().display()));
        let (kind, place, ceph) = match parent.strip_prefix("rbd:").map(Path::new) {
            Some(ceph) => {
                let (config, keyring) = (ceph.join("ceph.conf"), ceph.join("admin.keyring"));
                (PoolKind::Rbd, unique(), Some(CephAccess { user: "admin".to_owned(), config, keyring }))
            }
            None if let Some(share) = parent.strip_prefix("nfs:") => {
                (PoolKind::Nfs, format!("{share}/{}", unique()), None)
            }
            None if parent.starts_with('/') => (PoolKind::Dir, format!("{parent}/{}", unique()), None),
            None => (PoolKind::Zfs, format!("{parent}/{}", unique()), None),
        };
        match kind {
            PoolKind::Dir | PoolKind::Nfs => {}
            PoolKind::Zfs => drop(run("zfs", &["create", &place])),
            PoolKind::Rbd => {
                let script = "ceph osd pool create $0 1 && rbd pool init $0 &&
                    until ceph df --format json | grep -q \"$0[^}]*max_avail.:[1-9]\"; do sleep 0.2; done";
                run("timeout", &["120", "sh", "-c", script, &place]);
            }
        }
        Self::with(
            1,
            dir,
            PoolSettings { name: tested(), kind, place, reserve: Some(ByteSize::ZERO), ceph, source: None },
        )
    }

    pub(super) fn with(number: u64, dir: TempDir, settings: PoolSettings) -> Self {
        let image = dir.path().join("images/base.raw");
        fs::create_dir(dir.path().join("images")).unwrap();
        fs::write(&image, [IMAGE; 512]).unwrap();
        Self { pools: Self::open(number, dir.path(), &settings), number, dir, settings, image }
    }

    fn open(number: u64, dir: &Path, settings: &PoolSettings) -> Pools {
        let open_fake = |files: FakeFiles| files.pools(&dir.join("volumes"), Some(ByteSize::ZERO)).unwrap();
        fake()
            .map_or_else(|| super::open(dir), open_fake)
            .with(std::slice::from_ref(settings), claimant(number, "first"), &NodePools::new())
            .unwrap()
    }

    pub(super) fn restart(&mut self) {
        self.pools = Self::open(self.number, self.dir.path(), &self.settings);
    }

    /// A new VM with a root disk in the pool under test.
    pub(super) async fn vm(&self) -> Vm {
        let vm = planned();
        self.ensure(&vm).await.unwrap();
        vm
    }

    pub(super) async fn add_disk(&self, vm: &mut Vm, pool: PoolName) {
        let disk = DataDisk { name: "db".parse().unwrap(), slot: 0, size: mib(1), born: Generation::FIRST };
        vm.spec.hardware.disk_pools.insert(disk.name.clone(), pool);
        vm.spec.hardware.disks.push(disk);
        self.ensure(vm).await.unwrap();
    }

    /// Creates the disks of the record, and deletes the others.
    pub(super) async fn ensure(&self, vm: &Vm) -> Result<()> {
        let wanted = Which::all(&DiskSet::of(vm));
        for (which, _, size) in &wanted {
            let new = NewDisk::of(vm, which);
            match which {
                Which::Root(life) => {
                    self.pools.ensure(vm.id, *life, Some((&self.image, ImageFormat::Raw)), *size, &new).await?
                }
                Which::Data(data) => self.pools.ensure_data(vm.id, data, *size, &new).await?,
            };
        }
        for old in self.pools.places(vm.id).await?.keys().filter(|old| wanted.iter().all(|(which, ..)| which != *old)) {
            self.pools.remove_disk(vm.id, old).await?;
        }
        Ok(())
    }

    pub(super) async fn volumes(&self, vm: &Vm) -> Vec<Volume> {
        let mut all = vec![self.pools.find(vm.id, vm.disk_life).await.unwrap().unwrap()];
        for disk in &vm.spec.hardware.disks {
            all.push(self.pools.find_data(vm.id, &disk.into()).await.unwrap().unwrap());
        }
        all
    }

    /// Writes a byte into a cell of all disks.
    pub(super) async fn write(&self, vm: &Vm, cell: u64, byte: u8) {
        for volume in self.volumes(vm).await {
            let (path, format) = (for_qemu(&volume), volume.format);
            if let Some(files) = fake() {
                let sector = (cell * CELL / SECTOR as u64, vec![byte; SECTOR]);
                files.open_chain(&path, true).unwrap().change(|layer| layer.sectors.extend([sector])).unwrap();
            } else if path.starts_with("/dev/zvol") {
                let device = fs::File::options().write(true).open(path).unwrap();
                device.write_all_at(&[byte; 512], cell * CELL).and_then(|()| device.sync_all()).unwrap();
            } else {
                run(
                    "qemu-io",
                    &[
                        "-f",
                        format_name(format),
                        "-c",
                        &format!("write -P {byte} {} 512", cell * CELL),
                        path.to_str().unwrap(),
                    ],
                );
            }
        }
    }

    /// Frees a cell of the root disk, as a guest's `fstrim` does.
    pub(super) async fn discard(&self, vm: &Vm, cell: u64) {
        if fake().is_some() {
            return self.write(vm, cell, 0).await;
        }
        let volume = &self.volumes(vm).await[0];
        let (path, command) = (for_qemu(volume), format!("write -z -u {} {CELL}", cell * CELL));
        run("qemu-io", &["-f", format_name(volume.format), "-c", &command, "-c", "flush", path.to_str().unwrap()]);
    }

    /// Takes a snapshot for a moment. Returns the cells of its root disk that count as changed, with their bytes.
    pub(super) async fn changed_cells(&self, vm: &Vm, since: &Snapshot, number: u64) -> Option<Vec<(u64, u8)>> {
        let new = self.snapshot(vm, number).await.unwrap();
        let SnapshotDisk { mut content, changed, .. } =
            self.pools.open_snapshot(vm.id, &new, Some(since)).await.unwrap().remove(0);
        let data = content.data_ranges().unwrap();
        let has = |ranges: &[Range<u64>], cell: u64| ranges.iter().any(|range| range.contains(&(cell * CELL)));
        let mut read = |cell: u64| {
            let mut bytes = [0; 512];
            if has(&data, cell) {
                content.read_exact_at(&mut bytes, cell * CELL).unwrap();
            }
            (cell, bytes[0])
        };
        let cells = changed.map(|changed| (0..4).filter(|cell| has(&changed, *cell)).map(&mut read).collect());
        content.close().await.unwrap();
        self.delete(vm, number).await.unwrap();
        cells
    }

    /// The cells of the root disk. Apart from the first one, those of the data disks must be the same.
    pub(super) async fn read(&self, vm: &Vm) -> Cells {
        let all: Vec<_> = self.volumes(vm).await.iter().map(|volume| cells(&for_qemu(volume), volume.format)).collect();
        assert!(all.iter().all(|cells| cells[1..] == all[0][1..]), "{all:?}");
        all[0]
    }

    pub(super) async fn snapshot(&self, vm: &Vm, number: u64) -> Result<Snapshot> {
        self.snapshot_of_kind(vm, number, SnapshotKind::Manual).await
    }

    pub(super) async fn snapshot_of_kind(&self, vm: &Vm, number: u64, kind: SnapshotKind) -> Result<Snapshot> {
        let prepared = self.pools.prepare_snapshot(vm.id, DiskSet::of(vm)).await?;
        let snapshot = Snapshot {
            id: id(number),
            name: format!("s{number}").parse().unwrap(),
            number,
            at: Default::default(),
            kind,
            live: false,
            frozen: false,
            disks: prepared.disks.clone(),
            incomplete: false,
            note: String::new(),
        };
        self.pools.capture(&prepared, &snapshot).await?;
        self.pools.finish_snapshot(prepared, &snapshot, Some(number.to_string().into())).await?;
        self.tidy(vm).await?;
        Ok(snapshot)
    }

    pub(super) async fn delete(&self, vm: &Vm, number: u64) -> Result<()> {
        self.pools.delete_snapshot(vm.id, id(number)).await?;
        self.tidy(vm).await
    }

    pub(super) async fn tidy(&self, vm: &Vm) -> Result<()> {
        while let Some(merge) = self.pools.tidy(vm.id, &[]).await? {
            self.pools.merge_closed(vm.id, &merge).await?;
            self.pools.settle(vm.id, &[merge.base].into()).await?;
        }
        Ok(())
    }

    /// Changes the record as the request for a restore does.
    pub(super) async fn request_restore(&self, vm: &mut Vm, number: u64) {
        vm.generation = vm.generation.next();
        vm.disk_life += 1;
        vm.spec = self.pools.snapshot(vm.id, id(number)).await.unwrap().disks.applied(vm.spec.clone(), vm.generation);
        vm.history.restore = Some(Restore { snapshot: id(number), disk_life: vm.disk_life, born: vm.generation });
    }

    pub(super) async fn restore(&self, vm: &mut Vm, number: u64) -> Cells {
        self.request_restore(vm, number).await;
        self.ensure(vm).await.unwrap();
        self.read(vm).await
    }

    pub(super) async fn move_root(&self, vm: &Vm, to: &PoolName) -> Result<()> {
        let root = Which::Root(vm.disk_life);
        if self.pools.places(vm.id).await?[&root] != *to {
            let begun = self.pools.begin_move(vm.id, &root, to).await?;
            self.pools.copy_closed(&begun).await?;
            self.pools.settle(vm.id, &[begun.to.path].into()).await?;
        }
        self.tidy(vm).await
    }

    /// The files or volumes of VMs in the pool under test, found without the code under test.
    pub(super) fn stored(&self) -> Vec<String> {
        let place = &self.settings.place;
        let all = match self.settings.kind {
            PoolKind::Dir => names_in(Path::new(place)).unwrap(),
            PoolKind::Nfs => {
                let files = run("find", &[place, "-mindepth", "2", "-type", "f", "!", "-name", "note.*"]);
                files.lines().map(str::to_owned).collect()
            }
            PoolKind::Zfs => {
                run("zfs", &["list", "-Hr", "-t", "volume", "-o", "name", place]).lines().map(str::to_owned).collect()
            }
            PoolKind::Rbd => run("rbd", &["ls", place]).lines().map(str::to_owned).collect(),
        };
        all.into_iter()
            .filter(|name| {
                !["pool-id", "pool-owner", "deleted", ".json"].iter().any(|end| name.ends_with(end))
                    && !name.contains("base.raw")
            })
            .collect()
    }
}

/// The record of a new VM in the pool under test.
pub(super) fn planned() -> Vm {
    let mut vm = Vm { id: VmId::from_random(rand::random()), ..record(1) };
    vm.spec.hardware.pool = tested();
    vm
}

pub(super) fn for_qemu(volume: &Volume) -> PathBuf {
    volume.remote.as_ref().map_or(volume.path.clone(), |remote| remote.for_qemu().into())
}

pub(super) fn cells(path: &Path, format: ImageFormat) -> Cells {
    if let Some(files) = fake() {
        let sectors = files.open_chain(path, false).unwrap().content().unwrap().sectors;
        return [0, 1, 2, 3].map(|cell| sectors.get(&(cell * CELL / SECTOR as u64)).map_or(0, |data| data[0]));
    }
    let raw = tempfile::NamedTempFile::new().unwrap();
    let is_converted = format == ImageFormat::Qcow2 || is_on_ceph(path);
    if is_converted {
        run(
            "qemu-img",
            &["convert", "-f", format_name(format), "-O", "raw", path.to_str().unwrap(), raw.path().to_str().unwrap()],
        );
    }
    let file = fs::File::open(if is_converted { raw.path() } else { path }).unwrap();
    [0, 1, 2, 3].map(|cell| {
        let mut byte = [0];
        file.read_exact_at(&mut byte, cell * CELL).unwrap();
        byte[0]
    })
}
