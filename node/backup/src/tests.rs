//! Tests against real targets and stock `restic`. This file has what they share.

mod contract;
mod copies;
mod faults;
mod guest;
mod locks;
mod notify;
mod parents;
mod retries;
mod servers;
mod sources;
mod targets;

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::{Command, Output},
    thread,
    time::{Duration, Instant},
};

use tempfile::TempDir;

use crate::{
    restic::{CHUNK, Id, cipher::Cipher, rustic},
    storage::{Kind, Storage, Timing},
    *,
};

const MIB: usize = 1 << 20;

/// Retries that take no time worth mentioning.
fn quick() -> Timing {
    Timing { pause: Duration::from_millis(1), ..Timing::default() }
}

fn access(location: impl AsRef<Path>) -> Access {
    Access { location: location.as_ref().display().to_string(), password: "pass wörd".to_owned(), ..Access::default() }
}

/// A new repository whose key is cheap to open.
fn create(access: &Access, timing: Timing) -> Repository {
    let storage = Storage::new(access, timing).unwrap();
    storage.create(&Control::default()).unwrap();
    for (kind, content) in rustic::cheap_repository(&access.password) {
        storage.write(kind, &Id::of(&content).to_string(), content.into(), &Control::default()).unwrap();
    }
    Repository::open_with(access, None, timing).unwrap()
}

fn in_directory() -> (TempDir, Access, Repository) {
    let dir = tempfile::tempdir().unwrap();
    let access = access(dir.path());
    let repository = create(&access, quick());
    (dir, access, repository)
}

/// Bytes that neither repeat nor compress.
fn noise(length: usize) -> Vec<u8> {
    let mut bytes = Cipher([7; 64]).seal(&vec![0; length]).unwrap();
    bytes.truncate(length);
    bytes
}

fn backup_of(files: Vec<NewFile>) -> NewBackup {
    NewBackup { host: "web".to_owned(), time_ms: 1_700_000_000_123, tags: Vec::new(), files, parent: None }
}

fn store(repository: &Repository, disk: &[u8]) -> Result<Stored> {
    repository.store(backup_of(vec![NewFile::of_bytes("root.raw", disk.to_vec())]), &Control::default())
}

/// Backs up `disk`, and calls `hook` with the offset before each read.
fn store_with(
    repository: &Repository,
    disk: &[u8],
    control: &Control,
    hook: impl FnMut(u64) -> io::Result<()> + Send + 'static,
) -> Result<Stored> {
    struct Hooked<F>(Box<dyn ReadAt>, F);
    impl<F: FnMut(u64) -> io::Result<()> + Send> ReadAt for Hooked<F> {
        fn read_exact_at(&mut self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
            (self.1)(offset)?;
            self.0.read_exact_at(buffer, offset)
        }
    }
    let file = NewFile::of_bytes("root.raw", disk.to_vec());
    repository.store(backup_of(vec![NewFile { reader: Box::new(Hooked(file.reader, hook)), ..file }]), control)
}

/// Backs up `disk`, and runs `action` once while the backup holds its lock.
fn store_during(repository: &Repository, disk: &[u8], action: impl FnOnce() + Send + 'static) -> Result<Stored> {
    let mut action = Some(action);
    store_with(repository, disk, &Control::default(), move |_| {
        action.take().into_iter().for_each(|action| action());
        Ok(())
    })
}

fn restore(repository: &Repository, backup: &Stored) -> Result<Vec<u8>> {
    let (_, size) = repository.contents(&backup.id)?.into_iter().find(|(name, _)| name == "root.raw").unwrap();
    let mut disk = vec![0; size as usize];
    let mut write = |offset: u64, data: &[u8]| {
        disk[offset as usize..][..data.len()].copy_from_slice(data);
        Ok(())
    };
    repository.restore(&backup.id, "root.raw", &mut write, &Control::default())?;
    Ok(disk)
}

fn count(repository: &Repository, kind: Kind) -> usize {
    repository.storage().list(kind, &Control::default()).unwrap().len()
}

/// The packs of a repository in a directory, largest first.
fn packs(root: &Path) -> Vec<PathBuf> {
    let entries = |dir: PathBuf| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut packs: Vec<PathBuf> = entries(root.join("data")).flat_map(entries).collect();
    packs.sort_by_key(|pack| std::cmp::Reverse(pack.metadata().map_or(0, |metadata| metadata.len())));
    packs
}

fn flip_bit(file: &Path, offset: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[offset] ^= 1;
    fs::write(file, bytes).unwrap();
}

fn try_restic(access: &Access, arguments: &[&str]) -> Output {
    let mut command = Command::new("restic");
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    command.env("RESTIC_REPOSITORY", &access.location).env("RESTIC_PASSWORD", &access.password);
    if let (Some(key), Some(secret)) = (&access.user, &access.secret) {
        command.env("AWS_ACCESS_KEY_ID", key).env("AWS_SECRET_ACCESS_KEY", secret);
    }
    command.arg("--no-cache").args(arguments).output().expect("restic, from tests/lab/install.sh --for test")
}

#[track_caller]
fn restic(access: &Access, arguments: &[&str]) -> Vec<u8> {
    succeeded(try_restic(access, arguments))
}

#[track_caller]
fn succeeded(output: Output) -> Vec<u8> {
    let printed = || String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{}", printed());
    output.stdout
}

#[track_caller]
fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(120);
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(Instant::now() < deadline, "still waiting for {what}");
        thread::sleep(Duration::from_millis(10));
    }
}

/// Set when a test runs itself again in another process; the value is its directory.
const INNER: &str = "WAIFUD_TEST_BACKUP_INNER";

/// The command that runs the current test again, as the arguments of `wrapper`.
fn run_again(wrapper: &[&str], dir: &Path) -> Command {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(std::env::current_exe().unwrap());
    command.args(["--exact", thread::current().name().unwrap()]).env(INNER, dir);
    command
}

/// Asserts that a result is an error of this form, whose text contains all of the given parts.
macro_rules! assert_fails {
    ($result:expr, $form:pat $(, $part:expr)*) => {{
        #[allow(unused_imports, reason = "the form may be of another error")]
        use crate::BackupError::*;
        let error = $result.map(drop).expect_err(stringify!($result));
        assert!(matches!(error, $form), "{error:?}");
        $(assert!(error.to_string().contains($part), "{error}");)*
    }};
}
use assert_fails;
