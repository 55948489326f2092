//! A disk to import: its format, its size, and where its data is.

use super::{
    Device, GivenDisks, Result,
    package::Package,
    qcow2,
    span::{Span, Visit},
    vmdk::{self, Extent, Sparse},
};
use std::path::Path;
use waifud_api::import::DiskFormat;
use waifud_model::{hardware::DiskBus, name::DiskName};

/// Formats that must not be taken for raw disks: the place of their mark, the mark, and their name.
const UNSUPPORTED: [(u64, &[u8], &str); 5] = [
    (0, b"vhdxfile", "VHDX"),
    (0, b"conectix", "VHD"),
    (0, b"QED\0", "QED"),
    (0, b"COWD", "an old format of ESX"),
    (0x40, b"\x7f\x10\xda\xbe", "VDI"),
];

/// How a user gets a file that can be imported.
pub(super) const CONVERT: &str = "convert it first: qemu-img convert -O qcow2 FILE disk.qcow2";

#[derive(Debug)]
pub(super) struct Disk {
    pub(super) name: DiskName,
    pub(super) size: u64,
    pub(super) controller: Device<DiskBus>,
    pub(super) content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    /// In a file that is sent as it is, for a disk of this size.
    File(Span, DiskFormat, u64),
    /// In the files that a vmdk descriptor names, one after the other.
    Extents(Vec<Extent>),
    /// In the machine's backup, under the id of a device of this size.
    Backup(u8, u64),
    Empty,
}

impl Disk {
    pub(super) fn new(name: DiskName, content: Content, controller: Device<DiskBus>) -> Self {
        let size = match &content {
            Content::File(.., size) | Content::Backup(_, size) => *size,
            Content::Extents(_) | Content::Empty => content.length(),
        };
        Self { name, size, controller, content }
    }

    /// A disk that the imported files describe. Its content is the file that the user named, or else the result of
    /// `find`. A disk that the user leaves out is empty.
    pub(super) fn chosen(
        name: DiskName,
        given: &GivenDisks,
        controller: Device<DiskBus>,
        find: impl FnOnce() -> Result<Content>,
    ) -> Result<Self> {
        match given.get(&name) {
            Some(Some(path)) => Self::given(name, path, controller),
            Some(None) => Ok(Self::new(name, Content::Empty, controller)),
            None => Ok(Self::new(name, find()?, controller)),
        }
    }

    /// A disk from a file or device that the user has named.
    pub(super) fn given(name: DiskName, path: &Path, controller: Device<DiskBus>) -> Result<Self> {
        let (file, package) = (Span::open(path)?, Package::beside(path)?);
        let file = if is_always_raw(path, &package) { file } else { file.unpacked()? };
        Ok(Self::new(name, Content::given(path, file, &package)?, controller))
    }
}

/// A guest can write the header of any format to a raw disk, so the content of these decides nothing.
fn is_always_raw(path: &Path, package: &Package) -> bool {
    let is_device = matches!(package, Package::Directory(_)) && !path.is_file();
    is_device || path.extension().is_some_and(|extension| extension == "raw")
}

impl Content {
    pub(super) fn raw(file: Span) -> Self {
        let size = file.len;
        Self::File(file, DiskFormat::Raw, size)
    }

    /// The content of a file that the user has named.
    pub(super) fn given(path: &Path, file: Span, package: &Package) -> Result<Self> {
        if is_always_raw(path, package) {
            return Ok(Self::raw(file));
        }
        let found = Self::detect(&file, &mut |name| package.open(name))?;
        match path.extension().filter(|extension| *extension == "qcow2") {
            Some(_) if found.is_none() => Err(file.damaged("it does not begin like a qcow2 file")),
            _ => Ok(found.unwrap_or_else(|| Self::raw(file))),
        }
    }

    /// The content of a file with a known header. `open` opens the files that it names.
    pub(super) fn detect(file: &Span, open: &mut dyn FnMut(&str) -> Result<Span>) -> Result<Option<Self>> {
        for (at, mark, format) in UNSUPPORTED {
            if file.has_at(at, mark)? {
                return Err(file.refuse(format!("the disk is in {format}, which cannot be imported"), CONVERT));
            }
        }
        Ok(if file.has_at(0, qcow2::MAGIC)? {
            Some(Self::File(file.clone(), DiskFormat::Qcow2, qcow2::size(file)?))
        } else if file.has_at(0, vmdk::MAGIC)? {
            Some(Self::File(file.clone(), DiskFormat::Vmdk, vmdk::size_of_whole(file)?))
        } else if vmdk::is_descriptor(file)? {
            Some(Self::Extents(vmdk::extents(file, open)?))
        } else {
            None
        })
    }

    pub(super) fn is_raw(&self) -> bool {
        matches!(self, Self::File(_, DiskFormat::Raw, _))
    }

    pub(super) fn format(&self) -> DiskFormat {
        if let Self::File(_, format, _) = self { *format } else { DiskFormat::Raw }
    }

    /// The length of what is sent, including the holes.
    pub(super) fn length(&self) -> u64 {
        match self {
            Self::File(file, ..) => file.len,
            Self::Extents(extents) => extents.iter().map(Extent::size).fold(0, u64::saturating_add),
            Self::Backup(_, size) => *size,
            Self::Empty => 0,
        }
    }

    /// The first bytes that the guest sees: 64 KiB with the usual sizes of clusters. Empty if they are not known.
    pub(super) fn first_bytes(&self) -> Result<Vec<u8>> {
        match self {
            Self::File(file, DiskFormat::Raw, _) => file.head(),
            Self::File(file, DiskFormat::Qcow2, _) => qcow2::first_cluster(file),
            Self::File(file, DiskFormat::Vmdk, _) => Sparse::open(file)?.first_grain(),
            Self::Extents(extents) => extents.first().map_or(Ok(Vec::new()), Extent::first_bytes),
            Self::Backup(..) | Self::Empty => Ok(Vec::new()),
        }
    }

    /// Visits what is sent, unless it is in a backup.
    pub(super) fn visit(&self, visit: Visit<'_>) -> Result<()> {
        match self {
            Self::File(file, ..) => file.visit(visit),
            Self::Extents(extents) => {
                let mut start = 0_u64;
                for extent in extents {
                    extent.visit(&mut |at, data| visit(start.saturating_add(at), data))?;
                    start = start.saturating_add(extent.size());
                }
                Ok(())
            }
            Self::Backup(..) | Self::Empty => Ok(()),
        }
    }
}
