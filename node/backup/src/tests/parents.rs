//! Backups that take their unchanged chunks from an earlier one.

use super::*;

const CHUNKS: usize = 3;
const SIZE: usize = CHUNKS * CHUNK as usize - 512;

/// Backs up a disk in an hour of the week, and returns how many chunks it has read too.
fn store_after(repository: &Repository, parent: &Stored, hour: u64, disk: &[u8], changed: &[u64]) -> (Stored, u64) {
    let changed = Some(changed.iter().map(|offset| *offset..offset + 1).collect());
    let files = vec![NewFile { changed, ..NewFile::of_bytes("root.raw", disk.to_vec()) }];
    let new = NewBackup { time_ms: hour * 3_600_000, parent: Some(parent.id.clone()), ..backup_of(files) };
    let control = Control::default();
    let stored = repository.store(new, &control).unwrap();
    let (done, total) = control.progress();
    assert_eq!(done, total);
    (stored, done.div_ceil(CHUNK))
}

#[test]
fn backup_with_a_parent_is_complete_without_it() {
    let (_dir, access, repository) = in_directory();
    let mut disk = noise(SIZE);
    let first = store(&repository, &disk).unwrap();
    disk[CHUNK as usize] ^= 1;
    let (second, read) = store_after(&repository, &first, 100, &disk, &[CHUNK]);
    assert_eq!(read, 1);
    repository.forget(std::slice::from_ref(&first.id)).unwrap();
    repository.prune(&Control::default()).unwrap();
    restic(&access, &["check"]);
    assert!(restic(&access, &["dump", &second.id, "root.raw"]) == disk);

    assert_eq!(store_after(&repository, &first, 101, &disk, &[]).1, 3, "the parent is gone");
    assert_eq!(store_after(&repository, &second, 101, &disk[..SIZE - 512], &[]).1, 3, "the size differs");
}

#[test]
fn unreported_write_is_found_in_its_hour() {
    let (_dir, _, repository) = in_directory();
    let mut disk = noise(SIZE);
    let first = store(&repository, &disk).unwrap();
    disk[CHUNK as usize] ^= 1;
    disk[2 * CHUNK as usize] ^= 1;
    let (second, read) = store_after(&repository, &first, 168, &disk, &[]);
    assert_eq!((read, second.tags.len()), (1, 1));
    let (third, read) = store_after(&repository, &second, 169, &disk, &[]);
    assert_eq!((read, &*third.tags[0]), (3, CORRECTED));
    assert!(restore(&repository, &third).unwrap() == disk);
}

#[test]
fn damaged_chunks_are_read_again() {
    let (dir, _, repository) = in_directory();
    let disk = noise(SIZE);
    let first = store(&repository, &disk).unwrap();
    flip_bit(&packs(dir.path())[0], 100);
    assert_fails!(repository.verify(&first.id, &Control::default()), Damaged(_));
    store_after(&repository, &first, 100, &disk, &[]);
    assert!(restore(&repository, &first).unwrap() == disk);
}

#[test]
fn chunks_that_a_prune_finds_missing_are_read_again() {
    let (dir, _, repository) = in_directory();
    let disk = noise(SIZE);
    let first = store(&repository, &disk).unwrap();
    fs::remove_file(&packs(dir.path())[0]).unwrap();
    assert_fails!(repository.prune(&Control::default()), Incomplete { .. }, &first.id[..8], "make new backups");
    store_after(&repository, &first, 100, &disk, &[]);
    assert!(restore(&repository, &first).unwrap() == disk);
    repository.prune(&Control::default()).unwrap();
}
