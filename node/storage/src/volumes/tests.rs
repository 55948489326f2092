//! The default pool with the real `qemu-img`, and the rules that the fake must follow too.

mod bench;
pub(super) mod crashes;
mod exports;
mod fixture;
mod import;
mod moves;
mod nfs;
mod owners;
mod replicas;
mod suite;
mod trees;
mod zfs;

use super::{base::header, fake::FakeVolumes, work::names_in, *};
use crate::small_disk::on_small_disk;
use std::{fs, process::Command};
use tempfile::TempDir;

const MIB: ByteSize = ByteSize::mib(1);

fn vm(n: u8) -> VmId {
    VmId::from_random([n; 16])
}

fn mib(n: u64) -> ByteSize {
    ByteSize::mib(n)
}

/// Runs `qemu-img` for a test and gives what it printed.
pub(super) fn qemu_img(args: &[&str]) -> String {
    let output = Command::new("qemu-img").args(args).output().unwrap();
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn base(dir: &Path, format: &str, size: &str) -> PathBuf {
    let path = dir.join(format!("base.{format}"));
    qemu_img(&["create", "-q", "-f", format, path.to_str().unwrap(), size]);
    path
}

fn new() -> NewDisk {
    NewDisk::default()
}

fn open(dir: &Path) -> Pools {
    Pools::open(&dir.join("volumes"), Some(ByteSize::ZERO)).unwrap()
}

fn files(dir: &Path) -> Vec<String> {
    let mut names = names_in(&dir.join("volumes")).unwrap();
    names.retain(|name| name != "pool-id");
    names.sort();
    names
}

fn volumes() -> (TempDir, Pools) {
    let dir = tempfile::tempdir().unwrap();
    let volumes = open(dir.path());
    (dir, volumes)
}

/// The lives of which there is a root disk.
async fn lives(volumes: &dyn Volumes) -> Vec<u32> {
    volumes.disks(vm(1)).await.unwrap().roots.into_keys().collect()
}

/// What every implementation of [`Volumes`] must do; `base` makes a disk of 8 MiB.
async fn contract(volumes: &dyn Volumes, base: &Path, other: &Path) {
    assert_eq!(volumes.find(vm(1), 1).await.unwrap(), None);
    volumes.remove(vm(1)).await.unwrap();
    let made = volumes.ensure(vm(1), 1, Some((base, ImageFormat::Qcow2)), mib(16), &new()).await.unwrap();
    assert_eq!(
        volumes.ensure(vm(1), 1, Some((base, ImageFormat::Qcow2)), mib(16), &new()).await.unwrap(),
        made,
        "a repetition does no harm"
    );
    assert_eq!(volumes.find(vm(1), 1).await.unwrap().as_ref(), Some(&made));
    assert_eq!(
        volumes.ensure(vm(1), 1, Some((base, ImageFormat::Qcow2)), mib(32), &new()).await.unwrap(),
        made,
        "it grows in its place"
    );
    let shrunk = volumes.ensure(vm(1), 1, Some((base, ImageFormat::Qcow2)), mib(16), &new()).await.unwrap_err();
    assert!(matches!(shrunk, VolumeError::Shrink { have, wanted, .. } if have == mib(32) && wanted == mib(16)));
    let moved = volumes.ensure(vm(1), 1, Some((other, ImageFormat::Qcow2)), mib(32), &new()).await.unwrap_err();
    assert!(matches!(moved, VolumeError::OtherBase { have, .. } if have.as_deref() == Some(base)));
    volumes.ensure(vm(0), 1, Some((base, ImageFormat::Qcow2)), mib(16), &new()).await.unwrap();
    let iso = volumes.ensure(vm(2), 1, Some((base, ImageFormat::Iso)), mib(16), &new()).await.unwrap_err();
    assert!(matches!(iso, VolumeError::NotABase { .. }), "{iso}");

    // Another life has a disk of its own, with a base or without.
    let second = volumes.ensure(vm(1), 2, None, mib(16), &new()).await.unwrap();
    assert_eq!(volumes.ensure(vm(1), 2, None, mib(24), &new()).await.unwrap(), second);
    assert_ne!(second, made);
    volumes.ensure(vm(1), 10, None, mib(16), &new()).await.unwrap();
    assert_eq!(lives(volumes).await, [1, 2, 10]);
    volumes.remove_old_lives(vm(1), 2).await.unwrap();
    volumes.remove_old_lives(vm(1), 2).await.unwrap();
    assert_eq!(lives(volumes).await, [2, 10]);
    assert_eq!(volumes.find(vm(1), 1).await.unwrap(), None);

    // Data disks outlast lives, and are told apart by place, name and when they came.
    let data = |slot, name: &str, born| DataVolume { slot, name: name.parse().unwrap(), born: Generation(born) };
    let (db, log, again) = (data(3, "db", 1), data(3, "log", 1), data(3, "db", 7));
    let disk = volumes.ensure_data(vm(1), &db, mib(1), &new()).await.unwrap();
    assert_eq!(volumes.ensure_data(vm(1), &db, mib(2), &new()).await.unwrap(), disk);
    let shrunk = volumes.ensure_data(vm(1), &db, mib(1), &new()).await.unwrap_err();
    assert!(matches!(shrunk, VolumeError::Shrink { .. }), "{shrunk}");
    assert_eq!(volumes.find_data(vm(1), &db).await.unwrap(), Some(disk.clone()));
    for other in [&log, &again] {
        assert_eq!(volumes.find_data(vm(1), other).await.unwrap(), None);
        assert_ne!(volumes.ensure_data(vm(1), other, mib(1), &new()).await.unwrap(), disk);
    }
    volumes.ensure_data(vm(1), &data(0, "log", 1), mib(1), &new()).await.unwrap();
    volumes.remove_data(vm(1), &log).await.unwrap();
    volumes.remove_data(vm(1), &log).await.unwrap();
    volumes.remove_old_lives(vm(1), u32::MAX).await.unwrap();
    assert!(lives(volumes).await.is_empty());
    let left = volumes.disks(vm(1)).await.unwrap().data;
    assert_eq!(left[&db], disk.path);
    assert_eq!(left.into_keys().collect::<Vec<_>>(), [data(0, "log", 1), db.clone(), again]);
    let mut both = vec![vm(0), vm(1)];
    both.sort_unstable();
    assert_eq!(volumes.list().await.unwrap(), both);
    // One that is kept is nobody's, until it is wanted again.
    volumes.keep_data(vm(1), &db).await.unwrap();
    assert!(!volumes.disks(vm(1)).await.unwrap().data.contains_key(&db));
    assert_eq!(volumes.missing(vm(1)).await.unwrap(), Disks::default());
    assert_eq!(volumes.ensure_data(vm(1), &db, mib(2), &new()).await.unwrap(), disk);
    assert!(volumes.disks(vm(1)).await.unwrap().data.contains_key(&db));
    // A deletion can be undone: then all is as it was, and what was nobody's is so again.
    volumes.keep_data(vm(1), &db).await.unwrap();
    let before = volumes.disks(vm(1)).await.unwrap();
    for _ in 0..2 {
        volumes.set_aside(vm(1), None).await.unwrap();
        assert_eq!(volumes.disks(vm(1)).await.unwrap(), Disks::default());
        assert_eq!(volumes.missing(vm(1)).await.unwrap(), Disks::default());
        assert_eq!(volumes.list().await.unwrap(), [vm(0)]);
    }
    volumes.take_back(vm(1)).await.unwrap();
    volumes.take_back(vm(1)).await.unwrap();
    assert_eq!(volumes.disks(vm(1)).await.unwrap(), before);
    assert_eq!(volumes.ensure_data(vm(1), &db, mib(2), &new()).await.unwrap(), disk);
    volumes.remove(vm(1)).await.unwrap();
    volumes.remove(vm(1)).await.unwrap();
    assert_eq!(volumes.list().await.unwrap(), [vm(0)]);
    assert_eq!(volumes.missing(vm(1)).await.unwrap(), Disks::default());
}

#[tokio::test]
async fn the_directory_keeps_the_contract() {
    let (dir, volumes) = volumes();
    let first = base(dir.path(), "qcow2", "8M");
    let second = dir.path().join("second.qcow2");
    fs::copy(&first, &second).unwrap();
    contract(&volumes, &first, &second).await;
}

#[tokio::test]
async fn the_fake_keeps_the_contract() {
    contract(&FakeVolumes::default(), Path::new("/a"), Path::new("/b")).await;
}

/// A power cut may come after each step.
#[tokio::test]
async fn a_deletion_that_was_interrupted_goes_on_either_way() {
    let (dir, volumes) = volumes();
    let aside = dir.path().join("volumes/deleted").join(vm(1).to_string());
    let data = DataVolume { slot: 0, name: "db".parse().unwrap(), born: Generation(1) };
    let root = volumes.ensure(vm(1), 1, None, mib(1), &new()).await.unwrap().path;
    let disk = volumes.ensure_data(vm(1), &data, mib(1), &new()).await.unwrap().path;
    let was = record(1);
    let deleted = volumes.deleted();
    // Only the data disk was moved.
    deleted.begin(vm(1), Some(was.clone())).unwrap();
    fs::rename(&disk, aside.join(disk.file_name().unwrap())).unwrap();
    volumes.take_back(vm(1)).await.unwrap();
    assert!(root.exists() && disk.exists() && !aside.exists());
    volumes.set_aside(vm(1), Some(&was)).await.unwrap();
    assert!(!root.exists() && !disk.exists());
    let [found] = deleted.list().unwrap().try_into().unwrap();
    assert_eq!((found.0, found.1.vm, volumes.deleted_disks().await.unwrap().len()), (vm(1), Some(was.clone()), 2));

    // On its way back, the root disk has two names.
    fs::hard_link(aside.join(root.file_name().unwrap()), &root).unwrap();
    volumes.take_back(vm(1)).await.unwrap();
    assert!(root.exists() && disk.exists() && !aside.exists());
    // A disk that came in its place is never written over, and neither is lost.
    volumes.set_aside(vm(1), Some(&was)).await.unwrap();
    volumes.ensure(vm(1), 1, None, mib(1), &new()).await.unwrap();
    let refused = volumes.take_back(vm(1)).await.unwrap_err();
    assert!(matches!(&refused, VolumeError::Foreign { path, .. } if *path == root), "{refused}");
    assert!(root.exists() && aside.join(root.file_name().unwrap()).exists());

    deleted.add_run_time(std::time::Duration::from_secs(90)).unwrap();
    assert_eq!(deleted.run_time(), 90);
    assert_eq!(deleted.renew(vm(1)).unwrap(), Some(was));
    assert_eq!(deleted.list().unwrap()[0].1.run_time, 90);
    volumes.purge(vm(1)).await.unwrap();
    volumes.purge(vm(1)).await.unwrap();
    assert!(deleted.list().unwrap().is_empty() && !aside.exists() && root.exists());
}

#[tokio::test]
async fn a_disk_names_its_base_and_the_bases_format() {
    let (dir, volumes) = volumes();
    let raw = base(dir.path(), "raw", "8M");
    let made = volumes.ensure(vm(1), 1, Some((&raw, ImageFormat::Raw)), mib(16), &new()).await.unwrap();
    let info: serde_json::Value =
        serde_json::from_str(&qemu_img(&["info", "--output=json", made.path.to_str().unwrap()])).unwrap();
    assert_eq!(info["backing-filename"], raw.to_str().unwrap());
    assert_eq!(info["backing-filename-format"], "raw");
    assert_eq!(info["virtual-size"], 16 << 20);
    assert_eq!(info["format"], "qcow2");
}

#[tokio::test]
async fn a_disk_smaller_than_its_base_is_refused_and_leaves_nothing() {
    let (dir, volumes) = volumes();
    let base = base(dir.path(), "qcow2", "8M");
    let error = volumes.ensure(vm(1), 1, Some((&base, ImageFormat::Qcow2)), MIB, &new()).await.unwrap_err();
    assert!(matches!(&error, VolumeError::BelowBase { have, .. } if *have == mib(8)), "{error}");
    assert_eq!(files(dir.path()).len(), 0);
}

#[tokio::test]
async fn a_missing_base_is_named() {
    let (dir, volumes) = volumes();
    let error =
        volumes.ensure(vm(1), 1, Some((&dir.path().join("gone"), ImageFormat::Qcow2)), MIB, &new()).await.unwrap_err();
    assert!(error.to_string().contains("cannot open") && error.to_string().contains("gone"), "{error}");
}

#[tokio::test]
async fn what_a_crash_left_is_removed_and_nothing_else() {
    let (dir, volumes) = volumes();
    let base = base(dir.path(), "qcow2", "8M");
    volumes.ensure(vm(1), 1, Some((&base, ImageFormat::Qcow2)), mib(8), &new()).await.unwrap();
    fs::write(dir.path().join("volumes/.new-abcdef.qcow2"), b"half").unwrap();
    fs::write(dir.path().join("volumes/notes.txt"), b"mine").unwrap();
    let again = open(dir.path());
    assert_eq!(again.list().await.unwrap(), [vm(1)]);
    assert_eq!(files(dir.path()), [format!("{}.qcow2", vm(1)), "notes.txt".to_owned()]);
}

#[tokio::test]
async fn disks_of_an_unmounted_file_system_are_missed_and_survive_a_recreated_vm() {
    let (dir, volumes) = volumes();
    let base = base(dir.path(), "qcow2", "8M");
    let base = Some((base.as_path(), ImageFormat::Qcow2));
    let first = volumes.ensure(vm(1), 1, base, mib(8), &new()).await.unwrap().path;
    let aside = dir.path().join("aside");
    fs::rename(&first, &aside).unwrap();
    let again = open(dir.path());
    assert_eq!(again.missing(vm(1)).await.unwrap().roots, [(1, first.clone())].into());
    again.ensure(vm(1), 2, base, mib(8), &new()).await.unwrap();
    fs::rename(&aside, &first).unwrap();
    again.remove_old_lives(vm(1), 2).await.unwrap();
    assert!(first.exists());
    assert_eq!(lives(&again).await, [2], "nothing is left to be removed");
    let kept: Vec<_> = again.inventory().await.unwrap().into_iter().filter(|disk| disk.is_kept).collect();
    assert_eq!(kept.iter().map(|disk| (disk.vm, &disk.path)).collect::<Vec<_>>(), [(vm(1), &first)]);
    // One that was here goes, as ever.
    again.ensure(vm(1), 3, base, mib(8), &new()).await.unwrap();
    again.remove_old_lives(vm(1), 3).await.unwrap();
    assert!(first.exists() && again.find(vm(1), 2).await.unwrap().is_none());
}

#[tokio::test]
async fn disks_follow_their_images_to_another_directory() {
    let (dir, volumes) = volumes();
    let old = base(dir.path(), "qcow2", "8M");
    let made = volumes.ensure(vm(1), 1, Some((&old, ImageFormat::Qcow2)), mib(8), &new()).await.unwrap();
    let images = dir.path().join("images");
    fs::create_dir(&images).unwrap();
    let moved = images.join("base.qcow2");
    fs::rename(&old, &moved).unwrap();
    assert_eq!(volumes.ensure(vm(1), 1, Some((&moved, ImageFormat::Qcow2)), mib(8), &new()).await.unwrap(), made);
    qemu_img(&["check", "-q", made.path.to_str().unwrap()]);
    assert_eq!(header(&made.path).unwrap().backing.as_deref(), moved.to_str());
}

#[tokio::test]
async fn truncated_disks_are_refused_by_name() {
    let (dir, volumes) = volumes();
    let base = base(dir.path(), "qcow2", "8M");
    let base = Some((base.as_path(), ImageFormat::Qcow2));
    let path = volumes.ensure(vm(1), 1, base, mib(8), &new()).await.unwrap().path;
    let write = |at: &str| {
        let done = Command::new("qemu-io").args(["-f", "qcow2", "-c", at]).arg(&path).output().unwrap();
        assert!(done.status.success(), "{done:?}");
    };
    write("write 0 64k");
    let whole = fs::read(&path).unwrap();
    volumes.ensure(vm(1), 1, base, mib(8), &new()).await.unwrap();
    for (have, what) in [
        (30, "the header"),
        (100_000, "the reference count table"),
        (190_000, "the L1 table"),
        (200_000, "an L2 table"),
    ] {
        fs::write(&path, &whole[..have]).unwrap();
        let error = volumes.ensure(vm(1), 1, base, mib(8), &new()).await.unwrap_err();
        let told = error.to_string();
        assert!(matches!(error, VolumeError::Truncated { .. }), "{have}: {told}");
        assert!(told.contains(path.to_str().unwrap()) && told.contains(what), "{have}: {told}");
    }
}

#[tokio::test]
async fn what_is_not_ours_is_not_used() {
    let (dir, volumes) = volumes();
    let base = base(dir.path(), "qcow2", "8M");
    fs::write(
        dir.path().join("volumes").join(Which::Root(1).file(vm(1))),
        b"not a disk at all, but long enough to hold the header of one: ".repeat(4),
    )
    .unwrap();
    let error = volumes.ensure(vm(1), 1, Some((&base, ImageFormat::Qcow2)), mib(8), &new()).await.unwrap_err();
    assert!(matches!(error, VolumeError::Foreign { .. }), "{error}");
    std::os::unix::fs::symlink(&base, dir.path().join("volumes").join(Which::Root(1).file(vm(2)))).unwrap();
    let error = volumes.check(vm(2), &[PoolName::default()].into()).await.unwrap_err();
    assert!(matches!(error, VolumeError::Foreign { .. }), "{error}");
}

#[tokio::test]
async fn disk_in_use_is_neither_grown_nor_deleted() {
    use std::io::{BufRead, BufReader, Write};
    let (dir, volumes) = volumes();
    let base = base(dir.path(), "qcow2", "8M");
    let made = volumes.ensure(vm(1), 1, Some((&base, ImageFormat::Qcow2)), mib(8), &new()).await.unwrap();
    let mut user = Command::new("qemu-io")
        .args(["-f", "qcow2", made.path.to_str().unwrap()])
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    // It answers only once it has the disk open, and locked.
    user.stdin.as_mut().unwrap().write_all(b"length\n").unwrap();
    let mut line = String::new();
    BufReader::new(user.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains('8'), "{line}");
    assert_eq!(volumes.ensure(vm(1), 1, Some((&base, ImageFormat::Qcow2)), mib(8), &new()).await.unwrap(), made);
    let error = volumes.ensure(vm(1), 1, Some((&base, ImageFormat::Qcow2)), mib(16), &new()).await.unwrap_err();
    assert!(matches!(error, VolumeError::InUse { .. }), "{error}");
    let error = volumes.remove_old_lives(vm(1), 2).await.unwrap_err();
    assert!(matches!(error, VolumeError::InUse { .. }), "{error}");
    drop(user.stdin.take());
    user.wait().unwrap();
    volumes.ensure(vm(1), 1, Some((&base, ImageFormat::Qcow2)), mib(16), &new()).await.unwrap();
}

#[test]
fn a_full_disk_is_named_and_left_clean() {
    on_small_disk("volumes::tests::a_full_disk_is_named_and_left_clean", "8k", |disk| {
        let bases = tempfile::tempdir().unwrap();
        let base = base(bases.path(), "qcow2", "8M");
        let volumes = open(disk);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let error =
            runtime.block_on(volumes.ensure(vm(1), 1, Some((&base, ImageFormat::Qcow2)), mib(8), &new())).unwrap_err();
        assert!(matches!(&error, VolumeError::NoSpace { .. }), "{error}");
        assert_eq!(files(disk), Vec::<String>::new());
    });
}

fn record(seed: u8) -> waifud_model::vm::Vm {
    use waifud_model::{
        command::CreateVm,
        digest::Blake3,
        ids::NodeId,
        vm::{Desired, ImageRef, VmSpec},
    };
    let spec =
        VmSpec::new(1, mib(64), mib(1), ImageRef { template: "tiny".parse().unwrap(), version: Blake3::of(b"") });
    let (name, node) = ("web".parse().unwrap(), NodeId::from_random(1));
    let create = CreateVm {
        id: vm(seed),
        name,
        node,
        spec,
        desired: Desired::Running,
        past: None,
        beside_at_most: None,
        forwards: Vec::new(),
        expiry: None,
        address: None,
    };
    create.record([10, 77, 1, seed].into(), Default::default())
}
