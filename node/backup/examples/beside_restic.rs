//! The benchmark of backups: CPU time, bytes written and peak memory, beside stock `restic` on the same disk.
//!
//! The disk has 2 GiB (16 MiB with `--smoke`). Its first half holds the files of `/usr`, and the rest is a hole. Each
//! backup is a process of its own that opens the repository with the password, measured by GNU `time`. The daemon opens
//! a repository only once, so the table also shows our figures without that step.

#![allow(clippy::print_stdout, reason = "the table is this program's result")]

use std::{
    env,
    error::Error,
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::FileExt,
    path::Path,
    process::Command,
};

use waifud_backup::{Access, Control, NewBackup, NewFile, Repository};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const PASSWORD: &str = "benchmark";
const MIB: f64 = 1_048_576.0;

fn main() -> Result<()> {
    match Vec::from_iter(env::args()).iter().map(String::as_str).collect::<Vec<_>>()[1..] {
        [] => compare(2 << 30),
        ["--smoke"] => compare(16 << 20),
        ["--store", repository, disk] => store(repository, disk),
        _ => Err("usage: beside_restic [--smoke]".into()),
    }
}

fn compare(size: u64) -> Result<()> {
    // Not /tmp, which may be in memory.
    let dir = tempfile::tempdir_in("/var/tmp")?;
    let [ours, theirs, path] = ["ours", "theirs", "disk.raw"].map(|name| dir.path().join(name));
    let mut disk = File::create_new(&path)?;
    if copy_files(Path::new("/usr"), &mut disk, size / 2)? > 0 {
        return Err("/usr has too few files to fill the disk".into());
    }
    disk.set_len(size)?;
    Repository::open_or_create(&access(&ours.to_string_lossy()))?;
    let restic = || {
        let mut command = timed();
        command.args(["restic", "--quiet", "--no-cache", "--repo"]).arg(&theirs).env("RESTIC_PASSWORD", PASSWORD);
        command
    };
    measure(restic().arg("init"), &theirs)?;

    println!(
        "| backup of a disk of {} MiB, half full | program | CPU s | MiB written | peak MiB | CPU beside restic |",
        size >> 20
    );
    println!("|---|---|---|---|---|---|");
    for case in ["first", "unchanged", "1 % changed in one run"] {
        if case.contains("changed in") {
            let mut noise = vec![0; size as usize / 100];
            rand::fill(&mut noise[..]);
            disk.write_all_at(&noise, size / 5)?;
        }
        let stock = measure(restic().args(["backup", "--stdin"]).stdin(File::open(&path)?), &theirs)?;
        let whole = measure(timed().arg(env::current_exe()?).arg("--store").arg(&ours).arg(&path), &ours)?;
        let [opening_cpu, opening_peak, job_peak] = numbers(&whole.printed)?;
        for (program, cpu, written, peak) in [
            ("restic", stock.cpu, stock.written, stock.peak_kib),
            ("waifud", whole.cpu, whole.written, opening_peak.max(job_peak)),
            ("waifud, repository already open", whole.cpu - opening_cpu, whole.written, job_peak),
        ] {
            let written = written as f64 / MIB;
            println!(
                "| {case} | {program} | {cpu:.2} | {written:.1} | {:.0} | {:.2} |",
                peak / 1024.0,
                cpu / stock.cpu
            );
        }
    }
    let dumped = Command::new("sh")
        .args(["-c", r#"restic --quiet --no-cache --repo "$0" dump latest root.raw | cmp - "$1""#])
        .args([&ours, &path])
        .env("RESTIC_PASSWORD", PASSWORD)
        .status()?;
    if dumped.success() { Ok(()) } else { Err("the last backup differs from the disk".into()) }
}

/// Makes one backup. Prints the CPU seconds and the peak KiB of opening, and the peak KiB of the backup.
fn store(repository: &str, disk: &str) -> Result<()> {
    let repository = Repository::open(&access(repository), None)?;
    // The 14th and 15th field of proc_pid_stat(5), in hundredths of a second.
    let stat = fs::read_to_string("/proc/self/stat")?;
    let [user, system] = numbers(&stat.split(' ').skip(13).take(2).collect::<Vec<_>>().join(" "))?;
    let opening_peak = peak_kib()?;
    fs::write("/proc/self/clear_refs", "5")?;

    let disk = File::open(disk)?;
    let size = disk.metadata()?.len();
    let data = std::iter::once(0..size / 2).collect();
    let files = vec![NewFile { name: "root.raw".to_owned(), size, data, reader: Box::new(disk) }];
    let time_ms = jiff::Timestamp::now().as_millisecond().try_into()?;
    repository.store(NewBackup { host: "bench".to_owned(), time_ms, tags: Vec::new(), files }, &Control::default())?;
    println!("{} {opening_peak} {}", (user + system) / 100.0, peak_kib()?);
    Ok(())
}

fn access(location: &str) -> Access {
    Access { location: location.to_owned(), password: PASSWORD.to_owned(), ..Access::default() }
}

fn peak_kib() -> Result<f64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).ok_or("the kernel reports no VmHWM")?;
    Ok(line.trim_end_matches("kB").trim().parse()?)
}

struct Measured {
    cpu: f64,
    peak_kib: f64,
    written: u64,
    printed: String,
}

fn timed() -> Command {
    let mut command = Command::new("time");
    command.arg("--format=%U %S %M");
    command
}

fn measure(command: &mut Command, repository: &Path) -> Result<Measured> {
    let before = if repository.exists() { size_of(repository)? } else { 0 };
    let output = command.output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        return Err(errors.into());
    }
    let [user, system, peak_kib] = numbers(errors.lines().last().unwrap_or_default())?;
    let printed = String::from_utf8(output.stdout)?;
    Ok(Measured { cpu: user + system, peak_kib, written: size_of(repository)? - before, printed })
}

fn numbers<const N: usize>(text: &str) -> Result<[f64; N]> {
    let numbers = text.split_whitespace().map(str::parse).collect::<std::result::Result<Vec<f64>, _>>()?;
    numbers.try_into().map_err(|_| format!("expected {N} numbers, not {text:?}").into())
}

fn size_of(path: &Path) -> io::Result<u64> {
    if path.is_dir() {
        fs::read_dir(path)?.map(|entry| size_of(&entry?.path())).sum()
    } else {
        Ok(path.metadata()?.len())
    }
}

/// Appends up to `wanted` bytes of the readable files below `path`. Returns how many bytes are still missing.
fn copy_files(path: &Path, disk: &mut File, mut wanted: u64) -> io::Result<u64> {
    let kind = path.symlink_metadata()?.file_type();
    if kind.is_file()
        && let Ok(file) = File::open(path)
    {
        wanted -= io::copy(&mut file.take(wanted), disk)?;
    } else if kind.is_dir()
        && let Ok(entries) = fs::read_dir(path)
    {
        let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        for path in paths {
            if wanted > 0 {
                wanted = copy_files(&path, disk, wanted)?;
            }
        }
    }
    Ok(wanted)
}
