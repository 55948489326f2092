//! Files out of disks that `sfdisk` and `mke2fs` made.

use std::os::unix::fs::{FileExt, symlink};

use super::*;

struct Image {
    dir: TempDir,
    file: fs::File,
}

impl Image {
    /// A disk of 24 MiB, with the partition table that this script of `sfdisk` describes.
    fn new(table: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = fs::File::create_new(dir.path().join("disk")).unwrap();
        file.set_len(24 << 20).unwrap();
        let image = Self { dir, file };
        if !table.is_empty() {
            image.shell(&format!("printf '{table}' | sfdisk --quiet --no-tell-kernel disk"));
        }
        image
    }

    fn shell(&self, script: &str) {
        let script = format!("PATH=$PATH:/usr/sbin:/sbin; {script}");
        succeeded(Command::new("sh").args(["-ec", &script]).current_dir(&self.dir).output().unwrap());
    }

    /// Makes a file system of 8 MiB that begins at `mebibytes`.
    fn format(&self, kind: &str, mebibytes: usize, files: &[(&str, &[u8])]) {
        let root = tempfile::tempdir().unwrap();
        for (path, content) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        symlink(format!("/{}", files[0].0), root.path().join("link")).unwrap();
        symlink("/nowhere", root.path().join("dangling")).unwrap();
        let offset = mebibytes * MIB;
        self.shell(&format!("mke2fs -qF -t {kind} -E nodiscard,offset={offset} -d {} disk 8M", root.path().display()));
    }

    fn back_up(&self) -> (TempDir, GuestFiles) {
        let (dir, _, repository) = in_directory();
        let backup = store(&repository, &fs::read(self.dir.path().join("disk")).unwrap()).unwrap();
        (dir, repository.files(&backup.id, "root.raw").unwrap())
    }
}

/// As on a node without libguestfs.
fn open(files: &GuestFiles, partition: Option<u32>) -> Result<Tree> {
    files.open(&Place { partition, ..Place::default() }, &Readers::new("/absent", "/absent"), true)
}

fn list(files: &GuestFiles, partition: Option<u32>, path: &str) -> Result<Vec<Entry>> {
    open(files, partition)?.list(path)
}

fn get(files: &GuestFiles, partition: Option<u32>, path: &str) -> Result<Vec<u8>> {
    let mut tree = open(files, partition)?;
    let mut content = Vec::new();
    assert_eq!(tree.get(path, &mut content)?, content.len() as u64);
    assert_eq!(tree.size(path)?, content.len() as u64);
    Ok(content)
}

fn kinds(files: &GuestFiles) -> Vec<String> {
    files
        .partitions()
        .iter()
        .map(|Partition { number, kind, size }| format!("{number} {kind} {}", size >> 20))
        .collect()
}

#[test]
fn files_come_from_the_partition_with_etc() {
    let image = Image::new(r"label: gpt\n1MiB,8MiB\n9MiB,8MiB\n17MiB,1MiB\n");
    let large = noise(3 * MIB + 1);
    image.format("ext2", 1, &[("vmlinuz", b"kernel")]);
    image.format("ext4", 9, &[("etc/fstab", b"root"), ("etc/ä b", b""), ("large", &large)]);
    image.file.write_all_at(b"XFSB", 17 << 20).unwrap();
    let (_dir, files) = image.back_up();

    assert_eq!(kinds(&files), ["1 ext2 8", "2 ext4 8", "3 xfs 1"]);
    assert_eq!(get(&files, None, "/etc/fstab").unwrap(), b"root");
    assert_eq!(get(&files, None, "etc/../link").unwrap(), b"root");
    assert!(get(&files, None, "/large").unwrap() == large);
    assert_eq!(get(&files, Some(1), "/vmlinuz").unwrap(), b"kernel");

    let names =
        |path| Vec::from_iter(list(&files, None, path).unwrap().iter().map(|e| format!("{:?} {}", e.kind, e.name)));
    assert_eq!(names(""), ["Link dangling", "Directory etc", "File large", "Link link", "Directory lost+found"]);
    assert_eq!(names("/etc/"), ["File fstab", "File ä b"]);
    assert_eq!(names("/dangling"), ["Link dangling"]);
    assert_eq!(names("/etc/fstab"), ["File fstab"]);

    assert_fails!(get(&files, None, "/vmlinuz"), NoFile(_), "does not exist in partition 2", "partition 1 (ext2");
    assert_fails!(list(&files, None, "/etc/fstab/x"), NoFile(_), "does not exist");
    assert_fails!(get(&files, None, "/etc"), NoFile(_), "is a directory");
    assert_fails!(list(&files, Some(9), "/"), NoFile(_), "no partition 9");
    assert_fails!(list(&files, Some(3), "/"), Unsupported(_), "xfs", "apt install guestfish", "--as");
    let mut tree = open(&files, None).unwrap();
    assert_fails!(tree.get("/large", &mut &mut [0; 9][..]), Source(_), "could not write /large");
}

#[test]
fn tar_unpacks_a_directory_with_modes_times_and_links() {
    let image = Image::new("");
    image.shell(
        r"mkdir -p tree/docs/inner; cd tree/docs; echo a > inner/a; chmod 4751 inner/a; ln -s ./inner//a link; mkfifo pipe
          chmod 750 inner; touch -hd @1700000000 . link inner inner/a; cd ../..; mke2fs -qF -t ext4 -d tree disk",
    );
    let (_dir, files) = image.back_up();
    let mut tree = open(&files, None).unwrap();
    let Entry { name, kind, size, mode, modified, .. } = tree.entry("/docs/link").unwrap();
    assert_eq!((name.as_str(), kind, size, mode, modified), ("link", crate::Kind::File, 2, 0o4751, 1_700_000_000));
    tree.pack("/docs/", &mut fs::File::create(image.dir.path().join("archive")).unwrap()).unwrap();
    image.shell(
        r"mkdir new; tar -xpf archive -C new; diff -r -x pipe tree new
          show() { find $1/docs ! -name pipe -printf '%P %y %m %U %T@ %l\n' | sort; }; show tree > wanted; show new | cmp - wanted",
    );
}

#[test]
fn logical_partitions_are_found_and_ambiguity_is_reported() {
    let image = Image::new(r"label: dos\n1MiB,8MiB\n9MiB,,E\n10MiB,1MiB\n12MiB,8MiB\n");
    image.format("ext3", 1, &[("a", b"first")]);
    image.format("ext4", 12, &[("a", b"sixth")]);
    let (_dir, files) = image.back_up();
    assert_eq!(kinds(&files), ["1 ext3 8", "5 unknown 1", "6 ext4 8"]);
    assert_eq!(get(&files, Some(6), "/a").unwrap(), b"sixth");
    assert_fails!(list(&files, None, "/"), NoFile(_), "choose a partition", "partition 6 (ext4, 8 MiB)");
}

#[test]
fn journal_of_a_running_guest_is_replayed() {
    let image = Image::new("");
    image.format("ext4 -b 1024", 0, &[("a", &[b'o'; 1024])]);
    image.shell(
        r"tr '\0' n < /dev/zero | head -c 1024 > new; block=$(debugfs -R 'bmap /a 0' disk)
          printf 'jo -c\njw -b %s new\njc\n' $block | debugfs -w -f - disk",
    );
    let (_dir, files) = image.back_up();
    assert_eq!(kinds(&files), ["0 ext4 24"]);
    assert_eq!(get(&files, None, "/a").unwrap(), [b'n'; 1024]);
}

#[test]
fn unreadable_disks_say_what_was_found() {
    let image = Image::new(r"label: dos\n1MiB,8MiB\n");
    image.file.write_all_at(b"LABELONE", (1 << 20) + 512).unwrap();
    assert_fails!(
        list(&image.back_up().1, None, "/"),
        Unsupported(_),
        "partition 1 (LVM, 8 MiB)",
        "apt install guestfish"
    );

    let image = Image::new("");
    image.format("ext4", 0, &[("a", b"")]);
    image.file.write_all_at(b"garbage", 1024).unwrap();
    let (_dir, files) = image.back_up();
    assert_fails!(list(&files, None, "/"), Unsupported(_), "corrupt", "--as");

    // A table whose place and size are far beyond the disk.
    let image = Image::new(r"label: gpt\n1MiB,8MiB\n");
    image.file.write_all_at(&[0xff; 16], 512 + 72).unwrap();
    assert_fails!(list(&image.back_up().1, None, "/"), Unsupported(_), "empty partition table");
}

#[test]
fn open_disk_survives_a_prune_that_moves_its_chunks() {
    let image = Image::new("");
    let large = noise(5 * MIB);
    image.format("ext2", 0, &[("large", &large)]);
    let disk = fs::read(image.dir.path().join("disk")).unwrap();
    let (dir, _, repository) = in_directory();
    let both = vec![NewFile::of_bytes("root.raw", disk.clone()), NewFile::of_bytes("old", noise(MIB))];
    let old = repository.store(backup_of(both), &Control::default()).unwrap();
    let backup = store(&repository, &disk).unwrap();
    let files = repository.files(&backup.id, "root.raw").unwrap();
    let unlucky = repository.files(&backup.id, "root.raw").unwrap();
    repository.forget(&[old.id]).unwrap();
    assert!(repository.prune(&Control::default()).unwrap().freed > MIB as u64 / 2);
    assert!(get(&files, None, "/large").unwrap() == large);
    drop(dir);
    assert_fails!(get(&unlucky, None, "/large"), Missing(_));
}

#[test]
fn name_that_is_not_utf8_is_found_as_listed() {
    let image = Image::new("");
    image.shell(
        r#"a=$(printf '\344'); b=$(printf '\366'); mkdir -p tree/d$a; cd tree/d$a; echo x > f$a; touch g$a g$b
           cd ../..; mke2fs -qF -t ext4 -d tree disk"#,
    );
    let (_dir, files) = image.back_up();
    let (mut tree, mut content) = (open(&files, None).unwrap(), Vec::new());
    tree.get("/d\u{fffd}/f\u{fffd}", &mut content).unwrap();
    assert_eq!(content, b"x\n");
    assert!(tree.entry("/d\u{fffd}/g\u{fffd}").unwrap_err().to_string().contains("several names"));
}
