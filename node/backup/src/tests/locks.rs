//! Locks: those of stock restic, stale ones, lost ones, and those of a killed daemon.

use std::process::Stdio;

use jiff::{SignedDuration, Timestamp};

use super::{servers::*, *};
use crate::restic::lock::{Lock, LockFile};

fn plant_lock(repository: &Repository, exclusive: bool, minutes_old: i64) {
    let time = Timestamp::now() - SignedDuration::from_mins(minutes_old);
    let file = LockFile { time, exclusive, hostname: "laptop".into(), username: "ann".into(), pid: 7, pid_scope: None };
    repository.save(Kind::Lock, &file, &Control::default()).unwrap();
}

#[test]
fn lock_of_stock_prune_stops_backups() {
    let (dir, _, repository) = in_directory();
    let backup = store(&repository, b"data").unwrap();
    // restic takes its lock, and then waits for the index.
    let root = dir.path().to_owned();
    let server = Fake::new(move |request| match request.path.as_str() {
        "/index/" => Reply::Silence,
        _ => plain_rest(&root, request),
    });
    let access = server.access();
    let mut command = Command::new("restic");
    command.args(["--no-cache", "-r", &access.location, "prune"]).env("RESTIC_PASSWORD", &access.password);
    let prune = Process(command.stdout(Stdio::null()).spawn().unwrap());
    wait_for("restic's lock", || repository.ids(Kind::Lock, &Control::default()).unwrap().pop());

    assert_fails!(store(&repository, b"more"), Locked(_), "exclusively", &format!("pid {}", prune.0.id()), " s ago");
    assert_fails!(restore(&repository, &backup), Locked(_));
    assert_eq!((count(&repository, Kind::Lock), repository.list().unwrap().len()), (1, 1));
}

#[test]
fn locks_count_for_thirty_minutes() {
    let (_dir, _, repository) = in_directory();
    plant_lock(&repository, true, 31);
    store(&repository, b"data").unwrap();
    assert_eq!(count(&repository, Kind::Lock), 0);

    plant_lock(&repository, false, 28);
    store(&repository, b"data").unwrap();
    assert_fails!(repository.prune(&Control::default()), Locked(_), "in use by \"ann\" on \"laptop\"", "min");
    assert_eq!(count(&repository, Kind::Lock), 1);
}

#[test]
fn own_locks_count_only_while_they_are_held() {
    let (_dir, _, repository) = in_directory();
    let control = Control::default();
    let held = Lock::exclusive(&repository, &control).unwrap();
    assert_fails!(store(&repository, b"data"), Locked(_));
    drop(held);
    // As if the target had been unreachable when the lock was released.
    repository.save(Kind::Lock, &LockFile::ours(true), &control).unwrap();
    let other = repository.clone();
    let beside = move || {
        assert_fails!(other.prune(&Control::default()), Locked(_));
        store(&other, b"at the same time").unwrap();
    };
    store_during(&repository, b"data", beside).unwrap();
    assert_eq!((count(&repository, Kind::Lock), count(&repository, Kind::Snapshot)), (0, 2));
}

#[test]
fn lock_is_refreshed_during_a_backup() {
    let dir = tempfile::tempdir().unwrap();
    let repository = create(&access(dir.path()), Timing { refresh: Duration::from_millis(20), ..quick() });
    let watched = repository.clone();
    let watch = move || {
        let locks = || watched.ids(Kind::Lock, &Control::default()).unwrap();
        let first = locks();
        wait_for("a new lock", || locks().iter().all(|id| !first.contains(id)).then_some(()));
        assert_fails!(watched.prune(&Control::default()), Locked(_));
    };
    store_during(&repository, b"data", watch).unwrap();
    assert_eq!(count(&repository, Kind::Lock), 0);
}

#[test]
fn backup_whose_lock_expired_is_not_saved() {
    let dir = tempfile::tempdir().unwrap();
    let lock_valid = Duration::from_millis(500);
    let repository = create(&access(dir.path()), Timing { lock_valid, ..quick() });
    let outlast = move || {
        let begun = Instant::now();
        wait_for("the lock to expire", || (begun.elapsed() > lock_valid).then_some(()));
    };
    assert_fails!(store_during(&repository, b"data", outlast), Locked(_), "refreshed");
    assert_eq!(count(&repository, Kind::Snapshot) + count(&repository, Kind::Index), 0);
}

#[test]
fn backup_is_not_saved_after_a_forced_prune() {
    let (_dir, access, repository) = in_directory();
    let first = store(&repository, b"data").unwrap();
    repository.forget(&[first.id]).unwrap();
    // The backup relies on the chunk that this deletes.
    let force = move || {
        restic(&access, &["unlock", "--remove-all"]);
        restic(&access, &["prune"]);
    };
    assert_fails!(store_during(&repository, b"data", force), Locked(_), "removed");
    assert_eq!(count(&repository, Kind::Snapshot), 0);
}

#[test]
fn killed_backup_blocks_nothing_and_is_pruned() {
    if let Some(dir) = std::env::var_os(INNER) {
        let repository = Repository::open(&access(dir), None).unwrap();
        // The first file fills a pack. The second one is a pipe that nothing is written to.
        struct Stuck;
        impl ReadAt for Stuck {
            fn read_exact_at(&mut self, buffer: &mut [u8], _: u64) -> io::Result<()> {
                io::Read::read_exact(&mut io::stdin(), buffer)
            }
        }
        let stuck = NewFile { reader: Box::new(Stuck), ..NewFile::of_bytes("b", vec![0]) };
        let result =
            repository.store(backup_of(vec![NewFile::of_bytes("a", noise(16 * MIB)), stuck]), &Control::default());
        panic!("{result:?}");
    }
    let (dir, access, repository) = in_directory();
    let control = Control::default();
    let daemon = Process(run_again(&["env"], dir.path()).stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap());
    let pack = wait_for("a pack", || repository.ids(Kind::Pack, &control).unwrap().pop());
    // `unlock` must neither take the lock for stale nor send its holder a signal.
    restic(&access, &["unlock"]);
    assert_fails!(repository.prune(&control), Locked(_), &format!("pid {}", daemon.0.id()));
    drop(daemon);
    let unfinished = dir.path().join(Kind::Pack.path(&format!("{pack}-tmp-1")));
    fs::write(&unfinished, "half").unwrap();

    assert_eq!((repository.list().unwrap().len(), count(&repository, Kind::Lock)), (0, 1));
    let backup = store(&repository, b"data").unwrap();
    assert!(repository.prune(&control).unwrap().freed > 16 * MIB as u64);
    assert!(!unfinished.exists());
    assert_eq!(restore(&repository, &backup).unwrap(), b"data");
    restic(&access, &["check", "--read-data"]);
}
