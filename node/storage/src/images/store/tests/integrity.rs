//! Images that somebody deleted or damaged, while guests have them open.

use super::*;
use crate::images::integrity::{Health, Held};
use std::{fs::File, io::Read as _, os::unix::fs::FileExt as _};

/// Writes over a file although it is protected, as root does.
fn overwrite(path: &Path, at: u64, bytes: &[u8]) {
    fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
    File::options().write(true).open(path).unwrap().write_all_at(bytes, at).unwrap();
}

#[tokio::test]
async fn damaged_image_is_repaired_in_the_file_that_guests_have_open() {
    let (_a, holder, wanted) = holder().await;
    let peers = Arc::new(cluster([Behaviour::Serve(holder.clone())]));
    let (_dir, store) = store(peers.clone());
    let path = store.ensure(&wanted).await.unwrap();
    let original = fs::read(&path).unwrap();
    let mut open = File::open(&path).unwrap();
    peers.opened.store(0, Ordering::Relaxed);

    overwrite(&path, 5 << 20, b"damage");
    assert!(!store.present(wanted.version).await);
    assert_eq!(store.ensure(&wanted).await.unwrap(), path);
    assert_eq!(peers.opened.load(Ordering::Relaxed), 1, "only the damaged part is fetched");
    assert!(store.present(wanted.version).await && fs::read(&path).unwrap() == original);
    let mut seen = Vec::new();
    open.read_to_end(&mut seen).unwrap();
    assert!(seen == original, "the guest reads the repaired bytes");

    overwrite(&path, 0, b"");
    File::options().write(true).open(&path).unwrap().set_len(1 << 20).unwrap();
    store.ensure(&wanted).await.unwrap();
    assert!(fs::read(&path).unwrap() == original);
    assert_eq!(store.unfinished().await.unwrap(), []);
}

#[tokio::test]
async fn damaged_image_keeps_its_place_while_no_node_has_a_good_one() {
    let (_dir, store, wanted) = holder().await;
    let path = store.ensure(&wanted).await.unwrap();
    overwrite(&path, 5 << 20, b"damage");
    for _ in 0..2 {
        let error = store.ensure(&wanted).await.unwrap_err();
        assert!(matches!(&error, ImageError::Damaged { path: named, .. } if *named == path), "{error}");
        assert!(path.exists());
    }
    // The same file is added again.
    import(&store, &image(9)).await.unwrap();
    assert_eq!(store.ensure(&wanted).await.unwrap(), path);
    assert_eq!(Blake3::of(&fs::read(path).unwrap()), wanted.version);
}

#[tokio::test]
async fn changed_time_or_lost_tree_alone_damages_nothing() {
    let (_dir, store, wanted) = holder().await;
    let path = store.ensure(&wanted).await.unwrap();
    File::open(&path).unwrap().set_modified(std::time::SystemTime::now() + Duration::from_secs(5)).unwrap();
    assert!(matches!(store.layout.held(wanted.version), Held::Changed(..)));
    store.ensure(&wanted).await.unwrap();
    fs::remove_file(store.layout.tree(wanted.version)).unwrap();
    store.ensure(&wanted).await.unwrap();
    let (_b, other) = super::store(Arc::new(cluster([Behaviour::Serve(store)])));
    other.ensure(&wanted).await.unwrap();
}

/// A disk that forgets does not change the file's times.
#[tokio::test]
async fn silent_damage_is_found_by_reading() {
    let (_dir, store, wanted) = holder().await;
    let path = store.ensure(&wanted).await.unwrap();
    assert!(store.reread(wanted.version).await.unwrap());
    let before = fs::metadata(&path).unwrap().modified().unwrap();
    overwrite(&path, 100, b"damage");
    File::open(&path).unwrap().set_modified(before).unwrap();
    assert!(store.present(wanted.version).await);
    assert!(!store.reread(wanted.version).await.unwrap());
    assert!(!store.present(wanted.version).await);
    assert_eq!(store.layout.verify(wanted.version, &path).unwrap(), Health::Damaged);
}

#[tokio::test]
async fn deleted_images_come_back_from_a_process_that_has_them_open() {
    let (_dir, store) = store(Arc::new(NoPeers));
    // No other test has this image.
    let wanted = record(&import(&store, &image(3)).await.unwrap());
    let path = store.ensure(&wanted).await.unwrap();
    let dir = path.parent().unwrap();
    let mut guest = Command::new("sleep").arg("1000").stdin(File::open(&path).unwrap()).spawn().unwrap();
    fs::remove_dir_all(dir).unwrap();
    assert_eq!(store.list().await.unwrap(), []);
    assert_eq!(store.recover(wanted.version).await.unwrap(), Some(path.clone()));
    assert_eq!(Blake3::of(&fs::read(&path).unwrap()), wanted.version);

    guest.kill().unwrap();
    guest.wait().unwrap();
    fs::remove_dir_all(dir).unwrap();
    assert_eq!(store.recover(wanted.version).await.unwrap(), None);
    import(&store, &image(3)).await.unwrap();
    assert!(store.present(wanted.version).await, "the directory was made again");
}

#[test]
fn images_leave_room_for_the_node_itself() {
    on_small_disk("images::store::tests::integrity::images_leave_room_for_the_node_itself", "40m", |disk| {
        let store = Store::open(settings(disk), Arc::new(NoPeers)).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(import(&store, &image(9))).unwrap();
        // It would just fit, and nobody said before how large it is.
        let error = runtime.block_on(import(&store, &image(30))).unwrap_err();
        assert!(matches!(&error, ImageError::NoSpace { .. }), "{error}");
        runtime.block_on(import(&store, &image(20))).unwrap();
    });
}
