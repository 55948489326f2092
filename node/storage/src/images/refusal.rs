//! Why bytes are not taken as an image. Each reason stands by itself, so that the person who brought the file knows what
//! to mend; the API shows these texts as they are.

use std::io;
use waifud_model::size::ByteSize;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the file is empty")]
    Empty,
    #[error("the file is {kind}; unpack it and give the image in it")]
    Packed {
        /// What it is, with its article.
        kind: &'static str,
    },
    #[error("the image is in {format} format; convert it first: qemu-img convert -O qcow2 IN OUT")]
    OtherFormat { format: &'static str },
    #[error("it is a web page; the address is that of a page, not of the image")]
    WebPage,
    #[error("the file is neither qcow2 nor a disk with a partition table: {why}")]
    NotAnImage { why: &'static str },
    #[error("the image is qcow2 version {0}; only 2 and 3 are known")]
    Version(u32),
    /// It continues in another file, which would be read from this host with the hypervisor's rights.
    #[error("the image stands on a backing file ({0:?}); flatten it first: qemu-img convert -O qcow2 IN OUT")]
    BackingFile(String),
    /// Its data is in another file, which would be read from this host with the hypervisor's rights.
    #[error(
        "the image keeps its data in another file{}; convert it first: qemu-img convert -O qcow2 IN OUT",
        .0.as_ref().map(|name| format!(" ({name:?})")).unwrap_or_default()
    )]
    ExternalData(Option<String>),
    #[error("the image makes a disk of {size}; at most {max} is allowed ([images] max_virtual_size)")]
    TooLarge { size: ByteSize, max: ByteSize },
    #[error("the image is encrypted; decrypt it first")]
    Encrypted,
    #[error("the image needs {} that are not known here", .0.join(", "))]
    UnknownFeatures(Vec<String>),
    #[error("the image is cut off: {what} would end at byte {end}, but there are only {have}")]
    Truncated { what: &'static str, end: u64, have: u64 },
    #[error("the image's tables are out of all proportion: {0}")]
    Bomb(&'static str),
    #[error("the image is corrupt: {0}")]
    Corrupt(String),
    /// Verified bytes turned out as something other than the template says.
    #[error("the image is {found}, but its template says {recorded}")]
    OtherThanRecorded { found: String, recorded: String },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum LookError {
    #[error("the file cannot be read")]
    Read(#[from] io::Error),
    #[error(transparent)]
    Refused(#[from] Refusal),
}
