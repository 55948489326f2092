//! The output that guests have written to their serial ports. libvirt writes it to files; this module finds the boots in
//! them, limits their size and removes them.
//!
//! ```text
//!   <vm>.log      written by QEMU or virtlogd, always at its end          0 ……hole…… │ kept ……………… │ end
//!   <vm>.log.0    older output, if virtlogd writes the log                           ▲ given back from the front
//!   <vm>.starts   the places in these files at which the guest's boots began, the newest last
//! ```
//!
//! The log's size is limited by returning the blocks at its front to the file system (`fallocate(2)`, punch hole):
//! nothing is copied, output that is written meanwhile is not lost, and offsets stay valid. virtlogd has its own
//! limit (2 MiB and three older files, by its configuration), but it is not always used: QEMU may write the file
//! itself. The older files are only read here, and removed with the VM's log.

use super::log_files::{LogFiles, Part, Place};
use nix::{
    errno::Errno,
    fcntl::{FallocateFlags, fallocate},
};
use std::{
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};
use waifud_common::files;
use waifud_model::ids::VmId;

/// The disk usage of a log at which its front is freed.
const MOST: u64 = 4 << 20;
/// How much is kept then: some ten thousand lines.
const KEPT: u64 = 2 << 20;
/// Only whole blocks of this size are freed. It is a multiple of the block size of all common file systems.
const BLOCK: u64 = 64 << 10;
/// How many boots are remembered: the current one, the previous one, and some more for people who read the file.
const BOOTS: usize = 8;

#[derive(Debug, Clone)]
pub struct SerialLogs {
    dir: PathBuf,
}

impl SerialLogs {
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    pub fn path(&self, vm: VmId) -> PathBuf {
        self.dir.join(format!("{vm}.log"))
    }

    fn starts(&self, vm: VmId) -> PathBuf {
        self.dir.join(format!("{vm}.starts"))
    }

    /// Records that the guest is about to be started: output from now on belongs to a new boot.
    pub fn begin(&self, vm: VmId) -> io::Result<()> {
        let Some(log) = self.open(vm)? else {
            // This will be the guest's first log; any recorded places belong to another one.
            return files::remove(&self.starts(vm)).map(drop);
        };
        let now = log.end()?;
        let mut boots = self.boots(vm, &log);
        // A boot without output is replaced by this one.
        boots.retain(|begin| *begin < now);
        boots.push(now);
        let kept = boots.len().saturating_sub(BOOTS);
        let text: String = boots[kept..].iter().map(|begin| format!("{}\n", log.place(*begin))).collect();
        let new = self.dir.join(format!("{vm}.starts.new"));
        File::create(&new)?.write_all(text.as_bytes())?;
        fs::rename(new, self.starts(vm))
    }

    /// The offsets at which the boots began whose first output still exists.
    fn boots(&self, vm: VmId, log: &LogFiles) -> Vec<u64> {
        let text = fs::read_to_string(self.starts(vm)).unwrap_or_default();
        text.lines().filter_map(|line| log.offset(Place::parse(line)?)).collect()
    }

    /// The output of the previous boot, and that of the current one.
    pub fn last_boots(&self, vm: VmId) -> io::Result<[Vec<u8>; 2]> {
        let Some(log) = self.open(vm)? else { return Ok(Default::default()) };
        let read = |previous| {
            let Part { begin, end } = self.boot_range(vm, &log, previous)?;
            log.read_part(Part { begin: begin.max(end.saturating_sub(MOST)), end })
        };
        Ok([read(true)?, read(false)?])
    }

    /// Adds output that the guest wrote on another node.
    pub fn append(&self, vm: VmId, output: &[u8]) -> io::Result<()> {
        File::options().append(true).create(true).mode(0o600).open(self.path(vm))?.write_all(output)
    }

    /// Removes the guest's log and all files that belong to it.
    pub fn remove(&self, vm: VmId) -> io::Result<()> {
        let prefix = format!("{vm}.");
        for entry in files::if_exists(fs::read_dir(&self.dir))?.into_iter().flatten() {
            let entry = entry?;
            if entry.file_name().to_str().is_some_and(|name| name.starts_with(&prefix)) {
                files::remove(&entry.path())?;
            }
        }
        Ok(())
    }

    pub fn open(&self, vm: VmId) -> io::Result<Option<LogFiles>> {
        LogFiles::open(&self.path(vm))
    }

    /// The part of the log that was written during the current boot of the guest, or the previous one.
    pub fn boot_range(&self, vm: VmId, log: &LogFiles, previous: bool) -> io::Result<Part> {
        let end = log.end()?;
        let first = log.first_kept()?;
        let mut boots = self.boots(vm, log);
        // If the log is shorter than a recorded offset, it was truncated.
        boots.retain(|begin| *begin <= end);
        let this = boots.pop().unwrap_or(0);
        let part =
            if previous { Part { begin: boots.pop().unwrap_or(0), end: this } } else { Part { begin: this, end } };
        Ok(Part { begin: part.begin.max(first).min(part.end), end: part.end })
    }

    /// The guests that have a log; none if the directory cannot be read.
    pub fn guests(&self) -> Vec<VmId> {
        let files = fs::read_dir(&self.dir).into_iter().flatten().flatten();
        files.filter_map(|file| file.file_name().to_str()?.strip_suffix(".log")?.parse().ok()).collect()
    }

    /// Limits the size of every log. An error for one is logged, and the others are still processed.
    pub fn trim(&self) {
        let logs = match fs::read_dir(&self.dir) {
            Ok(logs) => logs,
            Err(error) => {
                tracing::warn!(%error, dir = %self.dir.display(), "could not list the console logs");
                return;
            }
        };
        for path in logs.flatten().map(|entry| entry.path()).filter(|path| path.extension().is_some_and(|e| e == "log"))
        {
            if let Err(error) = trim(&path) {
                tracing::warn!(%error, path = %path.display(), "could not limit the size of a console log");
            }
        }
    }
}

/// Frees the front of a log if the log uses too much disk space.
fn trim(path: &Path) -> io::Result<()> {
    let found = fs::metadata(path)?;
    // `blocks` counts units of 512 bytes, whatever the file system's block size is (stat(2)).
    if found.blocks() * 512 <= MOST {
        return Ok(());
    }
    let file = File::options().write(true).open(path)?;
    let end = file.metadata()?.len().saturating_sub(KEPT) / BLOCK * BLOCK;
    let hole = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    match fallocate(&file, hole, 0, i64::try_from(end).unwrap_or(i64::MAX)) {
        // This file system does not support holes. The limit is more important than the old output, so truncate the
        // file; writers append, so they continue at the new end.
        Err(Errno::EOPNOTSUPP) => file.set_len(0),
        other => Ok(other?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serial::log_files::CHUNK;
    use std::fs::OpenOptions;

    const VM: [u8; 16] = [7; 16];

    struct Guest {
        logs: SerialLogs,
        vm: VmId,
        _dir: tempfile::TempDir,
    }

    impl Guest {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            Self { logs: SerialLogs::new(dir.path().to_owned()), vm: VmId::from_random(VM), _dir: dir }
        }

        /// Opens the log for appending, like QEMU.
        fn writer(&self) -> File {
            OpenOptions::new().create(true).append(true).open(self.logs.path(self.vm)).unwrap()
        }

        fn write(&self, text: &str) {
            self.writer().write_all(text.as_bytes()).unwrap();
        }

        fn output(&self, previous: bool) -> String {
            let log = self.logs.open(self.vm).unwrap().unwrap();
            let part = self.logs.boot_range(self.vm, &log, previous).unwrap();
            String::from_utf8(log.read_part(part).unwrap()).unwrap()
        }

        /// Begins a new file, like virtlogd, which keeps three older ones.
        fn rotate(&self) {
            let name = |number: u32| self.logs.path(self.vm).with_extension(format!("log.{number}"));
            for number in [1, 0] {
                if name(number).exists() {
                    fs::rename(name(number), name(number + 1)).unwrap();
                }
            }
            fs::rename(self.logs.path(self.vm), name(0)).unwrap();
            self.writer();
        }

        fn tail(&self, lines: u32) -> String {
            let log = self.logs.open(self.vm).unwrap().unwrap();
            let part = self.logs.boot_range(self.vm, &log, false).unwrap();
            let begin = log.tail(part, lines).unwrap();
            String::from_utf8(log.read_part(Part { begin, end: part.end }).unwrap()).unwrap()
        }
    }

    #[test]
    fn boots_are_separated() {
        let guest = Guest::new();
        assert!(guest.logs.open(guest.vm).unwrap().is_none());
        guest.logs.begin(guest.vm).unwrap();
        guest.write("boot 1\npanic\n");
        assert_eq!((guest.output(false).as_str(), guest.output(true).as_str()), ("boot 1\npanic\n", ""));
        guest.logs.begin(guest.vm).unwrap();
        assert_eq!((guest.output(false).as_str(), guest.output(true).as_str()), ("", "boot 1\npanic\n"));
        guest.write("boot 2\n");
        guest.logs.begin(guest.vm).unwrap();
        guest.write("boot 3\n");
        assert_eq!((guest.output(false).as_str(), guest.output(true).as_str()), ("boot 3\n", "boot 2\n"));
        for _ in 0..20 {
            guest.write("again\n");
            guest.logs.begin(guest.vm).unwrap();
        }
        assert_eq!(fs::read_to_string(guest.logs.starts(guest.vm)).unwrap().lines().count(), BOOTS);
        assert_eq!(guest.output(true), "again\n");
    }

    #[test]
    fn retried_start_counts_as_one_boot() {
        let guest = Guest::new();
        guest.write("boot 1\n");
        guest.logs.begin(guest.vm).unwrap();
        guest.logs.begin(guest.vm).unwrap();
        guest.write("boot 2\n");
        assert_eq!((guest.output(false).as_str(), guest.output(true).as_str()), ("boot 2\n", "boot 1\n"));
    }

    #[test]
    fn boots_are_separated_across_rotated_files() {
        let guest = Guest::new();
        guest.write("boot 1\n");
        guest.logs.begin(guest.vm).unwrap();
        guest.write("boot 2\n");
        guest.rotate();
        assert_eq!((guest.output(false).as_str(), guest.output(true).as_str()), ("boot 2\n", "boot 1\n"));
        // The new file grows past the offset at which the boot began in the old one.
        guest.write("more of boot 2\n");
        assert_eq!(guest.output(false), "boot 2\nmore of boot 2\n");
        assert_eq!((guest.output(true).as_str(), guest.tail(2).as_str()), ("boot 1\n", "boot 2\nmore of boot 2\n"));
        guest.logs.begin(guest.vm).unwrap();
        guest.rotate();
        guest.write("boot 3\n");
        assert_eq!(
            (guest.output(false).as_str(), guest.output(true).as_str()),
            ("boot 3\n", "boot 2\nmore of boot 2\n")
        );
    }

    #[test]
    fn boots_in_deleted_files_are_forgotten() {
        let guest = Guest::new();
        guest.write("the end of boot 2\n");
        // An inode and a time that no file has.
        fs::write(guest.logs.starts(guest.vm), "4 1 1\n").unwrap();
        assert_eq!((guest.output(false).as_str(), guest.output(true).as_str()), ("the end of boot 2\n", ""));
    }

    #[test]
    fn open_log_continues_in_the_next_file() {
        let guest = Guest::new();
        let path = guest.logs.path(guest.vm);
        guest.write("one\n");
        let mut log = guest.logs.open(guest.vm).unwrap().unwrap();
        guest.write("two\n");
        guest.rotate();
        guest.write("three\n");
        assert!(log.update(&path, 4).unwrap());
        let all = Part { begin: 0, end: log.end().unwrap() };
        assert_eq!(log.read_part(all).unwrap(), b"one\ntwo\nthree\n");
        guest.logs.remove(guest.vm).unwrap();
        assert!(!log.update(&path, all.end).unwrap(), "the log was deleted");
    }

    #[test]
    fn offsets_of_the_first_release_are_read() {
        let guest = Guest::new();
        guest.write("boot 1\nboot 2\n");
        fs::write(guest.logs.starts(guest.vm), "0\n7\n").unwrap();
        assert_eq!((guest.output(false).as_str(), guest.output(true).as_str()), ("boot 2\n", "boot 1\n"));
    }

    #[test]
    fn tail_returns_the_last_lines() {
        let guest = Guest::new();
        guest.write("one\ntwo\nthree\n");
        assert_eq!(guest.tail(2), "two\nthree\n");
        assert_eq!(guest.tail(3), "one\ntwo\nthree\n");
        assert_eq!(guest.tail(9), "one\ntwo\nthree\n");
        assert_eq!(guest.tail(0), "");
        guest.write("login: ");
        assert_eq!(guest.tail(1), "login: ");
        assert_eq!(guest.tail(2), "three\nlogin: ");
        guest.write(&format!("{}\nend\n", "x".repeat(3 * CHUNK)));
        assert_eq!(guest.tail(1), "end\n");
        assert!(guest.tail(2).starts_with("login: xxx"));
    }

    #[test]
    fn trimmed_log_keeps_its_end() {
        let guest = Guest::new();
        guest.logs.begin(guest.vm).unwrap();
        let mut writer = guest.writer();
        let mut number = 0;
        for _ in 0..6 {
            for _ in 0..(1 << 20) / 16 {
                writeln!(writer, "line {number:010}").unwrap();
                number += 1;
            }
            guest.logs.trim();
            let log = fs::metadata(guest.logs.path(guest.vm)).unwrap();
            assert!(log.blocks() * 512 <= MOST + BLOCK, "{} blocks", log.blocks());
        }
        let boot = guest.output(false);
        assert!(boot.len() as u64 >= KEPT - BLOCK, "{} bytes", boot.len());
        let lines: Vec<&str> = boot.lines().collect();
        for (n, line) in lines.iter().rev().enumerate() {
            assert_eq!(*line, format!("line {:010}", number - 1 - n));
        }
        assert_eq!(guest.tail(1), format!("line {:010}\n", number - 1));
    }

    #[test]
    fn remove_deletes_only_this_guests_files() {
        let guest = Guest::new();
        guest.write("x\n");
        guest.logs.begin(guest.vm).unwrap();
        fs::write(guest.logs.path(guest.vm).with_extension("log.0"), "old").unwrap();
        let other = guest.logs.path(VmId::from_random([8; 16]));
        fs::write(&other, "y").unwrap();
        guest.logs.remove(guest.vm).unwrap();
        guest.logs.remove(guest.vm).unwrap();
        let left: Vec<PathBuf> = fs::read_dir(&guest.logs.dir).unwrap().map(|entry| entry.unwrap().path()).collect();
        assert_eq!(left, [other]);
    }
}
