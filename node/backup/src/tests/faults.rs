//! Targets that are full, slow, gone or unreliable, and repositories with damaged files.

use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
};

use super::{servers::*, *};

/// A repository behind a REST server, for which `fault` may answer instead.
fn behind(
    timing: Timing,
    fault: impl Fn(&Path, &Request) -> Option<Reply> + Send + Sync + 'static,
) -> (TempDir, Fake, Repository) {
    let (dir, ..) = in_directory();
    let root = dir.path().to_owned();
    let server = Fake::new(move |request| fault(&root, request).unwrap_or_else(|| plain_rest(&root, request)));
    let repository = Repository::open_with(&server.access(), None, timing).unwrap();
    (dir, server, repository)
}

fn is_upload(request: &Request) -> bool {
    request.method == "POST" && request.path.starts_with("/data/")
}

#[test]
fn flipped_bit_is_found_and_healed_by_the_next_backup() {
    let (dir, access, repository) = in_directory();
    let control = Control::default();
    let disk = [noise(MIB), vec![0; 3 * MIB], noise(MIB)].concat();
    let first = store(&repository, &disk).unwrap();
    let pack = packs(dir.path()).remove(0);
    let name = pack.file_name().unwrap().to_str().unwrap();
    flip_bit(&pack, 1000);
    assert_fails!(restore(&repository, &first), Damaged(_), name);
    assert_fails!(repository.verify(&first.id, &control), Damaged(_), name, "next backup");
    assert_fails!(repository.verify(&first.id, &control), Damaged(_), "missing");
    assert_fails!(repository.prune(&control), Incomplete { .. }, &format!("{} of web", &first.id[..8]));
    assert!(pack.exists());

    // The other chunk of the pack was saved, so only one is sent again.
    let second = store(&repository, &disk).unwrap();
    assert!((MIB..2 * MIB).contains(&(second.added as usize)), "{second:?}");
    repository.verify(&first.id, &control).unwrap();
    repository.prune(&control).unwrap();
    assert!(!pack.exists());
    assert!(restic(&access, &["dump", &first.id, "root.raw"]) == disk);
    restic(&access, &["check", "--read-data"]);
}

#[test]
fn damage_that_a_restore_finds_is_stored_again() {
    let (dir, _, repository) = in_directory();
    let disk = noise(10_000);
    let first = store(&repository, &disk).unwrap();
    let [data, _] = packs(dir.path()).try_into().unwrap();
    fs::write(&data, vec![0; fs::read(&data).unwrap().len()]).unwrap();
    assert_fails!(restore(&repository, &first), Damaged(_));
    let second = store(&repository, &disk).unwrap();
    assert_eq!(restore(&repository, &second).unwrap(), disk);
}

#[test]
fn missing_and_short_packs_are_damage() {
    let (dir, _, repository) = in_directory();
    let control = Control::default();
    let disk = noise(10_000);
    let backup = store(&repository, &disk).unwrap();
    let [data, tree] = packs(dir.path()).try_into().unwrap();
    fs::write(&data, "short").unwrap();
    assert_fails!(repository.prune(&control), Damaged(_));
    assert_fails!(repository.verify(&backup.id, &control), Damaged(_), data.file_name().unwrap().to_str().unwrap());
    fs::remove_file(&tree).unwrap();
    assert_fails!(repository.verify(&backup.id, &control), Damaged(_), tree.file_name().unwrap().to_str().unwrap());
    store(&repository, &disk).unwrap();
    assert_eq!(restore(&repository, &backup).unwrap(), disk);
}

#[test]
fn damaged_small_files_hide_no_other_backup_and_stop_pruning() {
    let (dir, _, repository) = in_directory();
    let control = Control::default();
    let first = store(&repository, b"first").unwrap();
    let index = repository.ids(Kind::Index, &control).unwrap()[0].to_string();
    let second = store(&repository, b"second").unwrap();
    for (kind, name) in [(Kind::Index, &index), (Kind::Snapshot, &first.id)] {
        flip_bit(&dir.path().join(kind.path(name)), 20);
        assert_fails!(restore(&repository, &first), Damaged(_), name);
        assert_fails!(repository.prune(&control), Damaged(_), name);
        assert_eq!(restore(&repository, &second).unwrap(), b"second");
        assert_eq!(count(&repository, Kind::Pack), 4);
    }
    assert_eq!(repository.list().unwrap(), [second]);
    repository.forget(&[first.id]).unwrap();
    assert_eq!(count(&repository, Kind::Snapshot), 1);
}

#[test]
fn full_or_read_only_target_still_restores() {
    let Some(dir) = std::env::var_os(INNER).map(PathBuf::from) else {
        let dir = tempfile::tempdir().unwrap();
        let mount = format!(r#"mount -t tmpfs -o size=18m small "${INNER}"; exec "$@""#);
        let wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-ec", &mount, "sh"];
        let printed = succeeded(run_again(&wrapper, dir.path()).output().unwrap());
        return assert!(String::from_utf8_lossy(&printed).contains("1 passed"));
    };
    let repository = create(&access(&dir), quick());
    let control = Control::default();
    let disk = noise(300_000);
    let both = vec![NewFile::of_bytes("root.raw", disk.clone()), NewFile::of_bytes("old", noise(300_000))];
    let old = repository.store(backup_of(both), &control).unwrap();
    let backup = store(&repository, &disk).unwrap();
    // The first pack of this one fits, and is removed again.
    assert_fails!(store(&repository, &noise(20 * MIB)), Full(_), "is full");
    assert_eq!([Kind::Pack, Kind::Snapshot, Kind::Lock].map(|kind| count(&repository, kind)), [3, 2, 0]);

    let readable = || {
        assert!(restore(&repository, &backup).unwrap() == disk);
        repository.verify(&backup.id, &control).unwrap();
        repository.files(&backup.id, "root.raw").unwrap();
    };
    let filler = dir.join("filler");
    fs::write(&filler, vec![1; 18 * MIB]).unwrap_err();
    readable();
    assert_fails!(store(&repository, b"data"), Full(_));

    // There is room for a lock and an index, but not for repacking.
    let length = filler.metadata().unwrap().len() - 100_000;
    fs::File::options().write(true).open(&filler).unwrap().set_len(length).unwrap();
    repository.forget(&[old.id]).unwrap();
    let pruned = repository.prune(&control).unwrap();
    assert!((1..300_000).contains(&pruned.freed) && pruned.is_cramped, "{pruned:?}");
    readable();

    succeeded(Command::new("mount").args(["-o", "remount,bind,ro"]).arg(&dir).output().unwrap());
    readable();
    assert_fails!(store(&repository, b"data"), Forbidden(_), "writable");
    assert_fails!(repository.prune(&control), Forbidden(_));
}

#[test]
fn server_that_dies_during_a_backup_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let (server, access) = rclone(dir.path(), &[]);
    let repository = create(&access, quick());
    assert_fails!(store_during(&repository, b"data", move || drop(server)), Unreachable(_), &access.location);
    assert_fails!(repository.list(), Unreachable(_), "refused");

    let direct = Repository::open(&super::access(dir.path()), None).unwrap();
    assert_eq!(direct.list().unwrap(), []);
    direct.prune(&Control::default()).unwrap();
}

#[test]
fn failed_requests_and_lost_answers_are_repeated() {
    let seen = Mutex::new(std::collections::HashMap::<String, usize>::new());
    let (dir, _server, repository) = behind(quick(), move |root, request| {
        let key = format!("{} {}", request.method, request.path);
        let attempt = *seen.lock().entry(key).and_modify(|count| *count += 1).or_default();
        match attempt {
            // The sizes of packs are part of a list, which is repeated as a whole.
            _ if request.method == "HEAD" => None,
            0 => Some(Reply::Status(503, Vec::new())),
            1 if request.method != "GET" => {
                plain_rest(root, request);
                Some(Reply::Hangup)
            }
            _ => None,
        }
    });
    let first = store(&repository, &noise(10_000)).unwrap();
    let second = store(&repository, b"data").unwrap();
    repository.forget(&[first.id]).unwrap();
    assert!(repository.prune(&Control::default()).unwrap().freed > 10_000);
    assert_eq!(restore(&repository, &second).unwrap(), b"data");
    restic(&access(dir.path()), &["check", "--read-data"]);
}

#[test]
fn stalled_and_trickling_targets_end_in_an_error() {
    let timing = Timing { stall: Duration::from_secs(3), ..quick() };
    let (_dir, _server, repository) = behind(timing, |_, request| match request.path.as_str() {
        "/snapshots/" => Some(Reply::Trickle),
        _ => is_upload(request).then_some(Reply::Silence),
    });
    assert_fails!(store(&repository, b"data"), Unreachable(_), "too slow");
    assert_fails!(repository.list(), Unreachable(_), "too slow");
}

#[test]
fn cancel_ends_the_wait_for_a_silent_target() {
    let control = Control::default();
    let canceller = control.clone();
    let (dir, _server, repository) = behind(Timing { stall: Duration::from_hours(1), ..quick() }, move |_, request| {
        if is_upload(request) {
            canceller.cancel();
        }
        canceller.check().err().map(|_| Reply::Silence)
    });
    let running = thread::spawn(move || store_with(&repository, b"data", &control, |_| Ok(())));
    wait_for("the backup to end", || running.is_finished().then_some(()));
    assert_fails!(running.join().unwrap(), Cancelled);
    assert_eq!(fs::read_dir(dir.path().join("snapshots")).unwrap().count(), 0);
}

#[test]
fn prune_may_fail_at_any_request() {
    let left = Arc::new(AtomicUsize::new(usize::MAX));
    let budget = left.clone();
    let (dir, _server, repository) = behind(quick(), move |_, request| {
        let counted = !request.path.starts_with("/locks/");
        let spent = counted && budget.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_err();
        spent.then(|| Reply::Status(401, Vec::new()))
    });
    let control = Control::default();
    let direct = Repository::open(&access(dir.path()), None).unwrap();
    let disk = noise(10_000);
    let both = vec![NewFile::of_bytes("root.raw", disk.clone()), NewFile::of_bytes("old", noise(10_000))];
    let old = direct.store(backup_of(both), &control).unwrap();
    let backup = store(&direct, &disk).unwrap();
    direct.forget(&[old.id]).unwrap();
    let shell = |script| succeeded(Command::new("sh").args(["-ec", script]).current_dir(&dir).output().unwrap());
    shell("tar -cf .before index data");
    for requests in 0.. {
        assert!(requests < 200);
        shell("rm -r index data; tar -xf .before");
        left.store(requests, SeqCst);
        let result = repository.prune(&control);
        assert_eq!(restore(&direct, &backup).unwrap(), disk, "after {requests} requests");
        if result.is_ok() {
            break;
        }
        assert_fails!(result, Denied(_));
        direct.prune(&control).unwrap();
        direct.verify(&backup.id, &control).unwrap();
    }
    assert!(packs(dir.path())[0].metadata().unwrap().len() < 11_000);
    restic(&access(dir.path()), &["check", "--read-data"]);
}

#[test]
fn failed_list_of_snapshots_does_not_prune_everything() {
    let broken = Arc::new(AtomicBool::new(false));
    let switch = broken.clone();
    let (_dir, _server, repository) = behind(quick(), move |_, request| {
        (broken.load(SeqCst) && request.path == "/snapshots/").then(|| Reply::Status(404, Vec::new()))
    });
    let backup = store(&repository, b"data").unwrap();
    switch.store(true, SeqCst);
    assert_fails!(repository.prune(&Control::default()), Unreachable(_), "could not list");
    assert_eq!(restore(&repository, &backup).unwrap(), b"data");
}

#[test]
fn errors_of_s3_name_their_cause_and_no_key() {
    for (status, code, message, expected) in [
        (403, "SignatureDoesNotMatch", "", "credentials"),
        (403, "AccessDenied", "Request has expired", "clock"),
        (400, "AuthorizationQueryParametersError", "", "region"),
        (400, "LocationConstraintConflict", "", "region"),
        (400, "InvalidRequest", "Content-MD5 is\nrequired.", "(InvalidRequest: Content-MD5 is required.)"),
        (403, "InvalidAccessKeyId", "The key &apos;AKIAKEY&apos; is not valid", "The key '***' is not valid"),
        (400, "Long", "long ".repeat(1000).as_str(), "Long: long"),
        (403, "QuotaExceeded", "", "is full"),
        (503, "SlowDown", "", "SlowDown"),
        (307, "", "", "final address"),
        (0, "", "", "could not reach"),
    ] {
        let body = format!("<Error><Code>{code}</Code><Message>{message}</Message><Key>AKIAKEY</Key></Error>");
        let server =
            Fake::new(move |_| if status == 0 { Reply::Hangup } else { Reply::Status(status, body.clone().into()) });
        let anonymous = access(format!("s3:http://{}/bucket", server.address));
        assert_fails!(Repository::open(&anonymous, None), Location(_), "access key");
        let access = Access { user: Some("AKIAKEY".into()), secret: Some("secret".into()), ..anonymous };
        let error = Repository::open_with(&access, None, quick()).unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("AKIAKEY") && error.len() < 500, "{error}");
    }
}

#[test]
fn upload_to_s3_has_a_signed_checksum() {
    let server = Fake::new(|request| {
        let is_sent = request.head.iter().any(|line| line == "content-md5: kAFQmDzST7DWlj99KOF/cg==");
        let is_signed = request.path.contains("X-Amz-SignedHeaders=content-md5%3Bhost");
        Reply::Status(if is_sent && is_signed { 200 } else { 400 }, Vec::new())
    });
    let anonymous = access(format!("s3:http://{}/bucket", server.address));
    let access = Access { user: Some("key".into()), secret: Some("secret".into()), ..anonymous };
    Storage::new(&access, quick()).unwrap().write(Kind::Index, "a", "abc".into(), &Control::default()).unwrap();
}
