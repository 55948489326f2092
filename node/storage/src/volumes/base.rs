//! The image that a disk starts from, and the header of a disk.

use super::error::at;
use crate::{
    images::{LookError, Refusal, qcow2::Header},
    volumes::VolumeError,
};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};
use waifud_model::{ids::VmId, template::ImageFormat};

/// What a disk stands on.
#[derive(Debug)]
pub(super) struct Base {
    pub(super) path: PathBuf,
    pub(super) format: ImageFormat,
    /// Of the disk it makes, in bytes.
    pub(super) size: u64,
}

impl Base {
    pub(super) fn open(vm: VmId, path: PathBuf, format: ImageFormat) -> Result<Self, VolumeError> {
        let size = match format {
            ImageFormat::Qcow2 => header(&path)?.virtual_size,
            ImageFormat::Raw => fs::metadata(&path).map_err(at("open", &path))?.len(),
            ImageFormat::Iso => return Err(VolumeError::NotABase { vm, base: path }),
        };
        Ok(Self { path, format, size })
    }
}

pub(super) fn header(path: &Path) -> Result<Header, VolumeError> {
    let file = File::open(path).map_err(at("open", path))?;
    Header::read(&file).map_err(|e| match e {
        LookError::Read(source) => at("read", path)(source),
        LookError::Refused(Refusal::Truncated { what, end, have }) => {
            VolumeError::Truncated { path: path.to_owned(), what, end, have }
        }
        LookError::Refused(refusal) => VolumeError::Foreign { path: path.to_owned(), why: refusal.to_string() },
    })
}
