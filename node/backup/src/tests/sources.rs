//! What a backup reads and a restore writes: holes, unreadable disks, cancellation and the rate limit.

use std::ops::Range;

use super::*;

/// Has ones in `data`, and fails the test if anything else is read.
struct Ones(Vec<Range<u64>>);

impl ReadAt for Ones {
    fn read_exact_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        assert!(self.0.iter().any(|range| range.start <= offset && offset + buffer.len() as u64 <= range.end));
        buffer.copy_from_slice(&vec![1; buffer.len()]);
        Ok(())
    }
}

fn sparse(size: u64, data: &[Range<u64>]) -> NewBackup {
    let reader = Box::new(Ones(data.to_vec()));
    backup_of(vec![NewFile { name: "root.raw".to_owned(), size, data: data.to_vec(), changed: None, reader }])
}

#[test]
fn empty_parts_of_a_terabyte_are_not_read_or_written() {
    let (_dir, _, repository) = in_directory();
    let control = Control::default();
    let size = (1 << 40) + 512;
    let block = 64 << 10;
    let data = [10..20, block..block + 1, 5 * block..6 * block, (1 << 39) - 1..(1 << 39) + 1];
    let backup = repository.store(sparse(size, &data), &control).unwrap();
    assert_eq!((backup.size, control.progress()), (size, (block + 13, block + 13)));

    let mut written = Vec::new();
    let mut write = |offset, data: &[u8]| {
        written.push(offset..offset + data.len() as u64);
        Ok(())
    };
    repository.restore(&backup.id, "root.raw", &mut write, &control).unwrap();
    assert_eq!(written, [0..2 * block, 5 * block..6 * block, (1 << 39) - block..1 << 39, 1 << 39..(1 << 39) + block]);
    assert_eq!(control.progress(), (3 * CHUNK, 3 * CHUNK));
}

#[test]
fn holes_are_zeros_for_stock_restic() {
    let (_dir, access, repository) = in_directory();
    let size = 6 * CHUNK + 5;
    // Full chunks come first, so that the later ones find used buffers.
    let data = [0..4 * CHUNK + 7, 4 * CHUNK + 7..4 * CHUNK + 7, 4 * CHUNK + 100..4 * CHUNK + 200];
    let backup = repository.store(sparse(size, &data), &Control::default()).unwrap();
    let part = |byte: u8, length: u64| vec![byte; length as usize];
    let disk = [part(1, 4 * CHUNK + 7), part(0, 93), part(1, 100), part(0, 2 * CHUNK - 195)].concat();
    assert!(restic(&access, &["dump", &backup.id, "root.raw"]) == disk);

    let empty = repository.store(sparse(2 * CHUNK, &[]), &Control::default()).unwrap();
    assert!(restore(&repository, &empty).unwrap() == part(0, 2 * CHUNK));
}

#[test]
fn wrong_ranges_and_names_are_refused() {
    let (_dir, _, repository) = in_directory();
    let control = Control::default();
    for data in [[0..5, 4..6], [5..6, 0..1], [0..1, 5..11]] {
        assert_fails!(repository.store(sparse(10, &data), &control), Source(_), "ranges");
    }
    for names in [["a", "a"], ["a", "b/c"], ["a", ""]] {
        let files = names.map(|name| NewFile::of_bytes(name, Vec::new()));
        assert_fails!(repository.store(backup_of(files.into()), &control), Source(_), "name");
    }
    assert_fails!(repository.read("../config", "a"), NoBackup(_));
}

#[test]
fn unreadable_disk_leaves_no_snapshot() {
    let (_dir, _, repository) = in_directory();
    let broken = |offset| if offset == CHUNK { Err(io::Error::other("bad sector")) } else { Ok(()) };
    let result = store_with(&repository, &vec![1; 9 * MIB], &Control::default(), broken);
    assert_fails!(result, Source(_), "root.raw at byte 4194304: bad sector");

    let short = NewFile { reader: Box::new(vec![1; 9]), ..NewFile::of_bytes("second.raw", vec![1; 10]) };
    let files = vec![NewFile::of_bytes("root.raw", vec![1; 10]), short];
    assert_fails!(repository.store(backup_of(files), &Control::default()), Source(_), "second.raw");
    assert_eq!(count(&repository, Kind::Snapshot) + count(&repository, Kind::Lock), 0);
}

#[test]
fn cancelling_during_the_last_read_leaves_no_snapshot() {
    let (_dir, _, repository) = in_directory();
    // With the same backup in place, the second one has nothing to write but its snapshot.
    store(&repository, b"data").unwrap();
    let control = Control::default();
    let canceller = control.clone();
    let cancel = move |_| {
        canceller.cancel();
        Ok(())
    };
    assert_fails!(store_with(&repository, b"data", &control, cancel), Cancelled);
    assert_eq!((count(&repository, Kind::Snapshot), count(&repository, Kind::Lock)), (1, 0));
}

#[test]
fn rate_limit_holds_reads_back_and_can_be_cancelled() {
    let (_dir, _, repository) = in_directory();
    let disk = noise(8 * MIB);
    let backup = store(&repository, &disk).unwrap();
    // At one byte a second, the first chunk uses up the rate for weeks.
    let control = Control::new(Some(1));
    thread::scope(|scope| {
        let running = scope.spawn(|| store_with(&repository, &disk, &control, |_| Ok(())));
        wait_for("the first chunk", || (control.progress().0 > 0).then_some(()));
        repository.verify(&backup.id, &Control::default()).unwrap();
        assert_eq!(control.progress(), (CHUNK, 2 * CHUNK));
        control.cancel();
        assert_fails!(running.join().unwrap(), Cancelled);
    });
}

#[test]
fn restore_reports_a_missing_file_and_a_failed_write() {
    let (_dir, _, repository) = in_directory();
    let backup = store(&repository, b"data").unwrap();
    let control = Control::default();
    let mut full = |_: u64, _: &[u8]| Err(io::ErrorKind::StorageFull.into());
    assert_fails!(
        repository.restore(&backup.id, "root.raw", &mut full, &control),
        Source(_),
        "could not write root.raw"
    );
    assert_fails!(repository.restore(&backup.id, "data.raw", &mut full, &control), NoFile(_), "it has root.raw");
}

#[tokio::test]
async fn calls_work_from_the_blocking_threads_of_tokio() {
    let (_dir, _, repository) = tokio::task::spawn_blocking(in_directory).await.unwrap();
    let moved = repository.clone();
    let backup = tokio::task::spawn_blocking(move || store(&moved, b"data")).await.unwrap().unwrap();
    assert_eq!(backup.size, 4);
    // Dropping does not block.
    drop(repository);
}
