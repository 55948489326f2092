//! What a node assumes of a repository, checked on a real one and on the simulation's.

use super::*;

fn contract(all: &dyn Repositories, access: &Access, second: &Access) {
    let control = Control::default();
    let (repository, _) = all.open_or_create(access).unwrap();
    assert!(!all.open_or_create(access).unwrap().1);
    assert_fails!(all.open(&Access { password: "wrong".to_owned(), ..access.clone() }, None), WrongPassword);
    assert_fails!(all.open(access, Some("0123")), OtherRepository { .. });
    let other = all.open(access, Some(&repository.id())).unwrap();
    other.check().unwrap();

    // Only the ranges with data are read.
    let disk = NewFile { data: std::iter::once(512..1024).collect(), ..NewFile::of_bytes("root.raw", vec![7; 2048]) };
    let files = vec![disk, NewFile::of_bytes("vm.json", b"{}".to_vec())];
    let first = repository.store(NewBackup { tags: vec!["z".to_owned()], ..backup_of(files) }, &control).unwrap();
    assert_eq!((first.size, &first.tags), (2050, &vec![TAG.to_owned(), "z".to_owned()]));
    let older = repository.store(NewBackup { time_ms: 5, ..backup_of(Vec::new()) }, &control).unwrap();
    let unreadable = NewFile { reader: Box::new(Vec::new()), ..NewFile::of_bytes("root.raw", vec![1]) };
    assert_fails!(repository.store(backup_of(vec![unreadable]), &control), Source(_));
    assert_eq!(other.list().unwrap(), [older.clone(), first.clone()]);

    let mut restored = vec![0; 2048];
    let mut write = |offset: u64, data: &[u8]| {
        restored[offset as usize..][..data.len()].copy_from_slice(data);
        Ok(())
    };
    assert_fails!(other.restore(&first.id, "other", &mut write, &control), NoFile(_));
    other.restore(&first.id, "root.raw", &mut write, &control).unwrap();
    assert!(restored == [vec![0; 512], vec![7; 512], vec![0; 1024]].concat());
    assert_eq!(other.read(&first.id, "vm.json").unwrap().unwrap(), b"{}");
    assert_eq!(other.read(&first.id, "other").unwrap(), None);
    other.verify(&first.id, &control).unwrap();

    let (far, _) = all.open_or_create(second).unwrap();
    let copy = far.copy(&*other, &first.id, vec!["y".to_owned()], &control).unwrap();
    assert!(far.id() != other.id() && copy.id != first.id);
    assert_eq!((&copy.host, copy.time_ms, copy.size), (&first.host, first.time_ms, first.size));
    assert_eq!(copy.tags, [TAG, "y"]);

    repository.forget(&[first.id.clone(), first.id.clone()]).unwrap();
    assert_fails!(far.copy(&*other, &first.id, Vec::new(), &control), NoBackup(_));
    assert_eq!(far.read(&copy.id, "vm.json").unwrap().unwrap(), b"{}");
    assert_eq!(far.list().unwrap(), [copy]);
    assert_fails!(other.verify(&first.id, &control), NoBackup(_));
    assert!(repository.prune(&control).unwrap().freed > 0);
    assert_eq!(other.list().unwrap(), [older]);

    // It is the turn of the first chunk in the first hour of a week. No change is ever reported.
    let mut parent = None;
    for (hour, byte, stored_byte, is_corrected) in [(166, 1, 1, false), (167, 2, 1, false), (168, 3, 3, true)] {
        let disk = NewFile { changed: Some(Vec::new()), ..NewFile::of_bytes("root.raw", vec![byte]) };
        let new = NewBackup { time_ms: hour * 3_600_000, parent, ..backup_of(vec![disk]) };
        let Stored { id, tags, .. } = repository.store(new, &control).unwrap();
        assert_eq!(other.read(&id, "root.raw").unwrap().unwrap(), [stored_byte]);
        assert_eq!(tags.iter().any(|tag| tag == CORRECTED), is_corrected);
        parent = Some(id);
    }
}

#[test]
fn directory_keeps_the_contract() {
    let (_dir, access, _) = in_directory();
    let (_other, second, _) = in_directory();
    contract(&Restic, &access, &second);
}

#[test]
fn fake_keeps_the_contract() {
    contract(&fake::FakeTarget::default(), &access("/anywhere"), &access(fake::FakeTarget::SECOND));
}
