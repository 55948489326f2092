//! Compressed files and the images of other hypervisors, made by the real programs.

use super::*;

/// Runs a script beside `raw`, a disk of 8 MiB with a partition and little data, and returns the file `out`.
fn made(dir: &Path, script: &str) -> Vec<u8> {
    let prepare = "rm -f ./*; truncate -s 8M raw; echo start=2048 | /sbin/sfdisk -q raw; seq 9999 | dd of=raw seek=4096 conv=notrunc";
    let output = Command::new("sh").args(["-ec", &format!("{prepare}; {script}")]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    fs::read(dir.join("out")).unwrap()
}

#[tokio::test]
async fn all_formats_in_all_compressions_keep_content_and_identity() {
    let (_dir, store) = store(Arc::new(NoPeers));
    let work = tempfile::tempdir().unwrap();
    for format in ["qcow2", "raw", "vmdk", "vmdk -o subformat=streamOptimized", "vdi"] {
        for packer in ["cat", "gzip", "xz -0", "zstd", "bzip2"] {
            let script = format!("qemu-img convert -f raw -O {format} raw disk; {packer} < disk > out");
            let bytes = made(work.path(), &script);
            let imported = import(&store, &bytes).await.unwrap_or_else(|error| panic!("{script}: {error:?}"));
            assert_eq!((imported.version, Checksum::Sha256(imported.sha256)), (Blake3::of(&bytes), sha256(&bytes)));
            let stored = store.ensure(&record(&imported)).await.unwrap();
            assert_eq!(imported.image, Blake3::of(&fs::read(&stored).unwrap()));
            assert_eq!(imported.size < ByteSize::mib(1), (format, packer) != ("raw", "cat"), "{script}");
            let same =
                Command::new("qemu-img").args(["compare", "-q"]).args([stored, work.path().join("raw")]).status();
            assert!(same.unwrap().success(), "{script}");
        }
    }
    assert!(names(&store).iter().all(|name| !name.starts_with('.')));
}

#[tokio::test]
async fn same_file_is_converted_to_the_same_bytes() {
    let (_dir, store) = store(Arc::new(NoPeers));
    let bytes = made(tempfile::tempdir().unwrap().path(), "gzip < raw > out; echo signature >> out");
    assert_eq!(import(&store, &bytes).await.unwrap(), import(&store, &bytes).await.unwrap());
}

#[tokio::test]
async fn incomplete_and_oversized_files_are_refused_with_the_reason() {
    let (_dir, store) = store(Arc::new(NoPeers));
    let work = tempfile::tempdir().unwrap();
    for (script, reason) in [
        ("qemu-img create -f qcow2 -F raw -b $PWD/raw disk; xz < disk > out", "backing file"),
        ("qemu-img create -f qcow2 -o data_file=$PWD/data disk 1M; zstd < disk > out", "another file"),
        ("qemu-img create -f vmdk base 1M; qemu-img create -f vmdk -F vmdk -b $PWD/base out", "backing file"),
        ("qemu-img create -f vmdk -o subformat=monolithicFlat out 1M", "another file"),
        ("qemu-img convert -O vdi raw disk; head -c 1100000 disk > out", "cut off"),
        ("qemu-img convert -O vmdk raw disk; head -c -40000 disk > out", "cut off"),
        ("xz -0 < raw | head -c 900 > out", "xz cannot unpack"),
        ("gzip < raw | gzip > out", "more than once"),
        ("tar czf out raw", "a tar archive"),
        ("echo text | bzip2 > out", "no partition table"),
        ("truncate -s 65M raw; zstd < raw > out", "max_size"),
    ] {
        let error = import(&store, &made(work.path(), script)).await.expect_err(script).to_string();
        assert!(error.contains(reason), "{script}: {error}");
        assert_eq!(names(&store), BTreeSet::new(), "{script}");
    }
}

#[tokio::test]
async fn archive_is_refused_before_its_end_arrives() {
    let (_dir, store) = store(Arc::new(NoPeers));
    let endless = blocks(b"PK\x03\x04").chain(stream::pending());
    let error = store.import(endless, Expected::default(), &watch::Sender::default()).await.unwrap_err();
    assert!(error.to_string().contains("a zip archive"), "{error}");
}

#[test]
fn unpacking_on_a_full_disk_leaves_nothing() {
    on_small_disk("images::store::tests::formats::unpacking_on_a_full_disk_leaves_nothing", "2m", |disk| {
        let bytes = made(tempfile::tempdir().unwrap().path(), "yes | head -c 4M >> raw; gzip < raw > out");
        let store = Store::open(settings(disk), Arc::new(NoPeers)).unwrap();
        let error = tokio::runtime::Runtime::new().unwrap().block_on(import(&store, &bytes)).unwrap_err();
        assert!(matches!(error, ImageError::NoSpace { .. }), "{error}");
        assert_eq!(names(&store), BTreeSet::new());
    });
}
