//! One suite for every kind of target, with stock `restic` as the judge; and how repositories are created and opened.

use std::os::unix::fs::PermissionsExt;

use super::{servers::*, *};

fn suite(access: &Access) {
    assert_fails!(Repository::open(access, None), Missing(_), &access.location);
    let (repository, created) = Repository::open_or_create(access).unwrap();
    assert!(created);
    assert_eq!(repository.list().unwrap(), []);
    let config: serde_json::Value = serde_json::from_slice(&restic(access, &["cat", "config"])).unwrap();
    assert_eq!(config["id"], repository.id());

    let access = &Access { location: format!("{}/cheap", access.location.trim_end_matches('/')), ..access.clone() };
    let repository = create(access, quick());
    assert_fails!(Repository::open(&Access { password: "wrong".to_owned(), ..access.clone() }, None), WrongPassword);
    assert_fails!(Repository::open(access, Some("0123")), OtherRepository { .. }, "0123");
    let (again, created) = Repository::open_or_create(access).unwrap();
    assert_eq!((again.id(), created), (repository.id(), false));

    // Data, a hole, and a short last chunk.
    let mut disk = [noise(MIB), vec![0; 7 * MIB], noise(MIB + 123)].concat();
    let files = vec![
        NewFile::of_bytes("vm.json", b"{}".to_vec()),
        NewFile::of_bytes("root.raw", disk.clone()),
        NewFile::of_bytes("empty \"ä\"", Vec::new()),
    ];
    let control = Control::default();
    let first = repository.store(NewBackup { tags: vec!["vm=a,b".to_owned()], ..backup_of(files) }, &control).unwrap();
    assert_eq!(control.progress(), (first.size, disk.len() as u64 + 2));
    assert_eq!(first.tags, ["vm=a,b", "waifud"]);
    assert_eq!((first.host.as_str(), first.time_ms), ("web", 1_700_000_000_123));
    assert!(restore(&repository, &first).unwrap() == disk);
    assert!(restic(access, &["dump", "latest", "root.raw"]) == disk);
    assert_eq!(repository.read(&first.id, "vm.json").unwrap().unwrap(), b"{}");
    assert_eq!(repository.read(&first.id, "empty \"ä\"").unwrap().unwrap(), b"");
    assert_eq!(repository.read(&first.id, "other").unwrap(), None);

    // Name, size and time are those of the first backup. Stock prune must wait for this one.
    disk[100] ^= 1;
    let during = access.clone();
    let second = store_during(&repository, &disk, move || {
        let output = String::from_utf8(try_restic(&during, &["prune"]).stderr).unwrap();
        assert!(output.contains("already locked") && output.contains("waifud"), "{output}");
    })
    .unwrap();
    assert!((MIB..MIB + MIB / 8).contains(&(second.added as usize)), "{second:?}");
    let older = NewBackup { time_ms: 5, ..backup_of(vec![NewFile::of_bytes("root.raw", disk.clone())]) };
    let third = repository.store(older, &control).unwrap();
    assert!(third.added < 1000, "{third:?}");
    let listed = again.list().unwrap();
    assert!(listed.len() == 3 && listed[0] == third && listed.contains(&first) && listed.contains(&second));
    assert!(count(&repository, Kind::Pack) > 3);
    repository.verify(&first.id, &control).unwrap();

    // The first pack is now half unused, and must be rewritten.
    repository.forget(&[first.id.clone(), first.id.clone()]).unwrap();
    assert_fails!(repository.verify(&first.id, &control), NoBackup(_));
    let pruned = repository.prune(&control).unwrap();
    assert!(pruned.freed > MIB as u64 && !pruned.is_cramped, "{pruned:?}");
    assert_eq!(again.list().unwrap(), [third.clone(), second.clone()]);
    assert_eq!(count(&repository, Kind::Lock), 0);
    restic(access, &["check", "--read-data"]);

    restic(access, &["forget", &third.id, "--prune", "--max-unused=0"]);
    assert!(restore(&repository, &second).unwrap() == disk);
    assert_eq!(repository.list().unwrap(), [second]);
}

#[test]
fn suite_passes_in_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    suite(&access(dir.path().join("repository")));
}

#[test]
fn suite_passes_on_s3() {
    let (_server, access) = moto();
    suite(&access);
}

#[test]
fn suite_passes_on_rest() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, access) = rclone(dir.path(), &[]);
    suite(&access);
}

#[test]
fn repositories_of_stock_restic_work_and_keep_their_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let access = access(dir.path().join("repository"));
    let note = dir.path().join("note");
    fs::write(&note, "theirs").unwrap();
    // Version 1 has no compression.
    restic(&access, &["init", "--repository-version=1"]);
    restic(&access, &["backup", note.to_str().unwrap()]);
    let (repository, created) = Repository::open_or_create(&access).unwrap();
    assert!(!created && repository.list().unwrap().is_empty());
    let theirs = repository.ids(Kind::Snapshot, &Control::default()).unwrap()[0].to_string();
    assert_fails!(repository.forget(std::slice::from_ref(&theirs)), Forbidden(_), "did not make");

    let disk = noise(1000);
    let ours = store(&repository, &disk).unwrap();
    repository.prune(&Control::default()).unwrap();
    assert_eq!(restore(&repository, &ours).unwrap(), disk);
    assert_eq!(count(&repository, Kind::Snapshot), 2);
    restic(&access, &["check", "--read-data"]);
}

#[test]
fn creating_refuses_other_data_and_resumes_after_an_interruption() {
    let (dir, access, repository) = in_directory();
    let backup = store(&repository, b"data").unwrap();
    fs::remove_file(dir.path().join("config")).unwrap();
    assert_fails!(Repository::open_or_create(&access), Location(_), "lost its config");
    assert_eq!(count(&repository, Kind::Key), 1);
    assert!(dir.path().join("snapshots").join(backup.id).exists());

    for part in ["snapshots", "index", "data"] {
        fs::remove_dir_all(dir.path().join(part)).unwrap();
    }
    fs::write(dir.path().join("photo.jpg"), "").unwrap();
    assert_fails!(Repository::open_or_create(&access), Location(_), "not empty", "photo.jpg");

    fs::remove_file(dir.path().join("photo.jpg")).unwrap();
    fs::create_dir(dir.path().join("lost+found")).unwrap();
    let (new, created) = Repository::open_or_create(&access).unwrap();
    assert!(created && count(&new, Kind::Key) == 1);
    assert_fails!(store(&repository, b"data"), OtherRepository { .. }, &repository.id());
    assert_fails!(repository.prune(&Control::default()), OtherRepository { .. });
    assert_eq!(count(&new, Kind::Pack) + count(&new, Kind::Lock), 0);
}

#[test]
fn nothing_is_written_where_the_repository_has_gone() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("mount");
    let repository = create(&access(&root), quick());
    let paths = (root.clone(), dir.path().join("away"));
    let unmount = move || {
        fs::rename(&paths.0, &paths.1).unwrap();
        fs::create_dir(&paths.0).unwrap();
    };
    assert_fails!(store_during(&repository, b"data", unmount), Missing(_), "mounted");
    assert_fails!(store(&repository, b"data"), Missing(_));
    assert_fails!(repository.list(), Missing(_));
    assert_fails!(Repository::open(&access(&root), None), Missing(_));
    assert_eq!(fs::read_dir(&root).unwrap().count(), 0);
}

#[test]
fn files_get_the_permissions_of_the_directory() {
    let (dir, _, repository) = in_directory();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o775)).unwrap();
    store(&repository, b"data").unwrap();
    let pack = &packs(dir.path())[0];
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(pack), mode(pack.parent().unwrap())), (0o660, 0o770));
}

#[test]
fn rest_server_with_own_ca_and_password_works() {
    let dir = tempfile::tempdir().unwrap();
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let option = |name: &str, content: String| {
        fs::write(dir.path().join(name), content).unwrap();
        format!("--{name}={}", dir.path().join(name).display())
    };
    let certificate = option("cert", certified.cert.pem());
    let key = option("key", certified.signing_key.serialize_pem());
    let (_server, anonymous) =
        rclone(&dir.path().join("served"), &[&certificate, &key, "--user=me", "--pass=s:e/c@ret"]);
    let ca = format!("\u{feff}{}", certified.cert.pem().replace('\n', "\r\n"));
    let access = Access { user: Some("me".into()), secret: Some("s:e/c@ret".into()), ca: Some(ca), ..anonymous };

    let repository = create(&access, quick());
    assert_eq!(restore(&repository, &store(&repository, b"data").unwrap()).unwrap(), b"data");
    let open = |access| Repository::open(&access, None);
    assert_fails!(open(Access { secret: Some("wrong".into()), ..access.clone() }), Denied(_), "401");
    assert_fails!(open(Access { ca: None, ..access.clone() }), Location(_), "certificate");
    assert_fails!(open(Access { ca: Some("text".into()), ..access.clone() }), Location(_), "PEM");
}

#[test]
fn append_only_target_takes_backups_and_refuses_deleting() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, access) = rclone(dir.path(), &["--append-only"]);
    let repository = create(&access, quick());
    let control = Control::default();
    let disk = noise(MIB);
    let first = store(&repository, &disk).unwrap();
    assert_fails!(repository.forget(std::slice::from_ref(&first.id)), Forbidden(_), "append-only");
    repository.forget(&["1".repeat(64)]).unwrap();
    assert_fails!(repository.prune(&control), Forbidden(_), "append-only");
    assert_eq!(count(&repository, Kind::Lock), 0);

    // Damage cannot be removed here, but new backups must not rely on it.
    flip_bit(&packs(dir.path())[0], 1000);
    assert_fails!(repository.verify(&first.id, &control), Damaged(_), "restic repair packs");
    let second = store(&repository, &disk).unwrap();
    assert!(second.added > MIB as u64);
    repository.verify(&second.id, &control).unwrap();
    assert!(restore(&repository, &first).unwrap() == disk);
    restic(&access, &["check"]);

    // With full access, pruning keeps the intact copy.
    let direct = super::access(dir.path());
    Repository::open(&direct, None).unwrap().prune(&control).unwrap();
    restic(&direct, &["check", "--read-data"]);
}
