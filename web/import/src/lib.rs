//! Reads the files that other hypervisors leave of a VM, and sends its disks.
//!
//! The files are untrusted. A name in one of them is opened only through a `Package`, which keeps it within its own
//! directory or archive. The node checks and converts qcow2 and whole vmdk files itself; all else is sent as raw data.
//!
//! ```text
//!   .ova, .ovf ──► ovf ─────┐
//!   .conf, .vma ─► proxmox ─┼─► Machine ─► plan ─► send ─► node
//!   .vmx ────────► vmx ─────┤
//!   one disk ───────────────┘     └─ disk (vmdk, qcow2), vma
//! ```

mod disk;
mod firmware;
mod manifest;
mod ovf;
mod ovf_notes;
mod package;
mod plan;
mod proxmox;
mod proxmox_notes;
mod qcow2;
mod send;
mod span;
#[cfg(test)]
mod tests;
mod unpacker;
mod vma;
mod vmdk;
mod vmx;
mod xml;

pub use firmware::guess as guess_firmware;
pub use plan::Plan;
pub use send::{Progress, blocks};

use disk::{Content, Disk};
use package::Package;
use span::Span;
use std::{
    collections::BTreeMap,
    fs::File,
    io,
    path::{Path, PathBuf},
};
use waifud_model::{
    hardware::{BootOrder, CardModel, Firmware, Vlans},
    name::DiskName,
    node::Arch,
    size::ByteSize,
    vm::Mac,
};

type Result<T> = std::result::Result<T, Error>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file is damaged, or describes what cannot be imported.
    #[error("{message}")]
    Refused { message: String, remedy: String },
    /// The user's choices do not fit the files.
    #[error("{0}")]
    Usage(String),
    #[error("{path}: {source}")]
    File { path: String, source: io::Error },
    #[error("the blocks are no longer read")]
    Closed,
}

/// The files that the user has named for disks. A disk without one is left out.
pub type GivenDisks = BTreeMap<DiskName, Option<PathBuf>>;

const TPM: &str =
    "the files lack the state of its TPM, so it gets an empty one: a guest with BitLocker asks for its recovery key";

/// What the files say about a VM.
#[derive(Debug, Default)]
pub struct Machine {
    name: String,
    description: String,
    /// Each becomes a label with the value `true`.
    tags: Vec<String>,
    protected: bool,
    cpus: Option<u32>,
    memory: Option<ByteSize>,
    firmware: Option<Firmware>,
    arch: Option<Arch>,
    is_windows: bool,
    /// Whether its hardware clock shows local time. By default, that of Windows does.
    local_clock: Option<bool>,
    secure_boot: bool,
    tpm: bool,
    /// The volumes with its UEFI variables and its TPM's state, by their numbers in blocks.
    firmware_volumes: BTreeMap<u32, disk::Content>,
    boot_order: BootOrder,
    start_order: Option<u32>,
    /// The boot disk comes first.
    disks: Vec<Disk>,
    cards: Vec<Card>,
    /// The Proxmox backup that has the data of the disks.
    backup: Option<Span>,
    /// What cannot be kept, and what else the user should know.
    notes: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Card {
    model: Device<CardModel>,
    mac: Option<Mac>,
    vlans: Option<Vlans>,
}

/// The controller of a disk, or the model of a card.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Device<T> {
    /// Guests can have the same one here.
    Same(T),
    /// They cannot. This is its name.
    Other(String),
    Unknown,
}

/// Reads `path` and the files that it names, except the data of disks. The digests of a manifest are checked.
pub fn read(path: &Path, given: &GivenDisks) -> Result<Machine> {
    let file = Span::open(path)?;
    read_from(path, file, Package::beside(path)?, given)
}

/// The same for files that a user has uploaded, with their names. Nothing else is opened.
pub fn read_uploads(files: Vec<(String, File)>, without: &[DiskName]) -> Result<Machine> {
    let spans = files.into_iter().map(|(name, file)| Ok((PathBuf::from(&name), Span::of(name, file)?)));
    let files: BTreeMap<_, _> = spans.collect::<Result<_>>()?;
    // What describes the VM comes before its disks. Of the files of a vmdk, the descriptor is the smallest.
    let kinds = [".ova", ".ovf", ".vma", ".vma.zst", ".vma.gz", ".vma.lzo", ".conf", ".vmx", ".vmdk"];
    let rank =
        |file: &Span| kinds.iter().position(|end| file.name.to_lowercase().ends_with(end)).unwrap_or(kinds.len());
    let first = files.iter().min_by_key(|(_, file)| (rank(file), file.len));
    let (path, file) =
        first.map(|(path, file)| (path.clone(), file.clone())).ok_or_else(|| Error::Usage("name a file".to_owned()))?;
    let all: Vec<_> = files.values().cloned().collect();
    let given = without.iter().map(|disk| (disk.clone(), None)).collect();
    let mut machine = read_from(&path, file, Package::Archive { name: "the upload".to_owned(), files }, &given)?;
    let unread =
        all.iter().filter(|file| !file.is_in_use() && !file.name.ends_with(".mf") && Path::new(&file.name) != path);
    machine.notes.extend(unread.map(|file| format!("{} is not imported as a disk", file.name)));
    Ok(machine)
}

fn read_from(path: &Path, file: Span, package: Package, given: &GivenDisks) -> Result<Machine> {
    // Its name spares unpacking it.
    if path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("vzdump-lxc-")) {
        return Err(container(&file));
    }
    let mut machine = if vma::is_backup(&file)? {
        proxmox::from_backup(file, given)?
    } else {
        read_unpacked(path, file.unpacked()?, package, given)?
    };
    for (name, path) in given {
        match (path, machine.disks.iter().position(|disk| disk.name == *name)) {
            (Some(path), None) => machine.disks.push(Disk::given(name.clone(), path, Device::Unknown)?),
            (Some(_), Some(_)) => {}
            (None, Some(at)) => machine.notes.push(format!("disk {} is left out", machine.disks.remove(at).name)),
            (None, None) => return Err(Error::Usage(format!("there is no disk {name} to leave out"))),
        }
    }
    if machine.name.is_empty() {
        machine.name = stem(path);
    }
    Ok(machine)
}

fn read_unpacked(path: &Path, file: Span, package: Package, given: &GivenDisks) -> Result<Machine> {
    let extension = path.extension().unwrap_or_default().to_string_lossy().to_lowercase();
    match extension.as_str() {
        "conf" => proxmox::from_config(&file, &package, given),
        "vmx" => vmx::read(&file, &package, given),
        "ovf" => ovf::read(package, &file.name, &file, given),
        _ if extension == "ova" || Package::is_archive(&file)? => {
            let (package, name, descriptor) = Package::archive(&file)?;
            ovf::read(package, &name, &descriptor, given)
        }
        _ => one_disk(path, file, &package, given),
    }
}

fn container(file: &Span) -> Error {
    file.refuse(
        "this is the backup of a container, and waifud runs only VMs",
        "create a VM, and copy its files in; see proxmox.md",
    )
}

/// The refusal of a file that has no disk. Two kinds of text are common.
fn no_disk(file: &Span) -> Result<Error> {
    let head = file.head()?;
    let text = String::from_utf8_lossy(&head);
    Ok(if text.to_lowercase().contains(".filename") {
        file.refuse("this looks like a configuration of VMware", "rename it, so that it ends in .vmx")
    } else if text.lines().any(|line| ["memory:", "boot:", "ostype:"].iter().any(|key| line.starts_with(key))) {
        file.refuse("this looks like a configuration of Proxmox", "rename it, so that it ends in .conf")
    } else {
        file.refuse(
            "this is neither a VM nor a disk with a partition table",
            "give an .ova, .ovf, .vmx, .vmdk, .qcow2 or raw file, or a .conf or .vma of Proxmox",
        )
    })
}

fn one_disk(path: &Path, file: Span, package: &Package, given: &GivenDisks) -> Result<Machine> {
    let content = Content::given(path, file.clone(), package)?;
    if content.is_raw() {
        // The first volume descriptor of ISO 9660 (ECMA-119, 8.1).
        if file.has_at(0x8001, b"CD001")? {
            return Err(file.refuse("this is a CD image", "waifuctl template add NAME --file FILE"));
        }
        if !file.has_at(510, &[0x55, 0xaa])? {
            return Err(no_disk(&file)?);
        }
    }
    let notes = vmdk::later_snapshot(path, package).map(|snapshot| {
        format!("{snapshot} looks like a snapshot of this disk; what the guest wrote since then is not imported")
    });
    let disk = Disk::chosen(numbered(1)?, given, vmdk::controller(path, &file, &content, package)?, || Ok(content))?;
    Ok(Machine { disks: vec![disk], notes: notes.into_iter().collect(), ..Machine::default() })
}

/// Whether a list of words, with spaces between them, has this one.
fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|other| other == word)
}

/// The name of a disk that has none, counted from one.
fn numbered(number: usize) -> Result<DiskName> {
    DiskName::new(format!("disk{number}")).map_err(|error| Error::Usage(error.to_string()))
}

/// The name of a file without the extensions of its format and its compression.
fn stem(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let name = [".gz", ".zst", ".xz", ".bz2", ".lzo"].iter().find_map(|end| name.strip_suffix(end)).unwrap_or(&name);
    name.rsplit_once('.').map_or(name, |(stem, _)| stem).to_owned()
}

fn refuse(file: &str, why: impl std::fmt::Display, hint: impl Into<String>) -> Error {
    Error::Refused { message: format!("{file}: {why}"), remedy: hint.into() }
}

fn damaged(file: &str, why: impl std::fmt::Display) -> Error {
    refuse(file, why, "copy or export it again")
}

/// The `count` bytes at `at` as a number with the lowest byte first. Bytes beyond the end count as zeros.
fn little_endian(bytes: &[u8], at: usize, count: usize) -> u64 {
    bytes.iter().skip(at).take(count).rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

/// The same with the highest byte first. The caller has checked the length.
fn big_endian(bytes: &[u8], at: usize, count: usize) -> u64 {
    bytes.iter().skip(at).take(count).fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}
