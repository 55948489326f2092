//! Copies of backups in a second repository.

use super::*;

fn copy(to: &Repository, from: &Repository, backup: &Stored) -> (Result<Stored>, u64) {
    let control = Control::default();
    (to.copy(from, &backup.id, Vec::new(), &control), control.progress().0)
}

#[test]
fn copy_sends_what_is_lacking_and_restic_reads_it() {
    let ((near_dir, _, near), (_far_dir, access, far)) = (in_directory(), in_directory());
    let mut disk = noise(12 * MIB);
    let first = store(&near, &disk).unwrap();
    disk[5 * MIB] ^= 1;
    let second = store(&near, &disk).unwrap();
    assert_eq!(copy(&far, &near, &first).1, 12 * MIB as u64);
    let (copied, read) = copy(&far, &near, &second);
    assert_eq!(read, CHUNK);
    drop(near_dir);
    let copied = copied.unwrap();
    assert!(copied.added < 5 * MIB as u64 && restore(&far, &copied).unwrap() == disk);
    restic(&access, &["check", "--read-data"]);
    assert!(restic(&access, &["dump", &copied.id, "root.raw"]) == disk);
}

#[test]
fn damage_is_not_copied_and_a_damaged_copy_heals() {
    let ((near_dir, _, near), (far_dir, _, far)) = (in_directory(), in_directory());
    let largest = |root: &Path| packs(root).into_iter().max_by_key(|pack| fs::metadata(pack).unwrap().len()).unwrap();
    let disk = noise(MIB);
    let backup = store(&near, &disk).unwrap();
    let copied = copy(&far, &near, &backup).0.unwrap();
    flip_bit(&largest(far_dir.path()), 100);
    assert_fails!(far.verify(&copied.id, &Control::default()), Damaged(_));
    copy(&far, &near, &backup).0.unwrap();
    assert!(restore(&far, &copied).unwrap() == disk);

    let (_third_dir, _, third) = in_directory();
    flip_bit(&largest(near_dir.path()), 100);
    assert_fails!(copy(&third, &near, &backup).0, Damaged(_));
    assert_eq!(third.list().unwrap(), []);
}
