//! Checks the file of a disk that a user brings from another hypervisor, with the checks for the images of templates.
//! Unlike an image, it may have any size and any content, and its format is given.

use super::{
    ImageError, Refusal,
    convert::{check_foreign, report},
    detect::{Wrapping, wrapping_of},
    inspect::{inspect, without_path},
    qemu_img::QemuImg,
};
use std::path::Path;
use waifud_model::{size::ByteSize, template::ImageFormat};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileFormat {
    /// The bytes that the guest sees.
    Raw,
    Qcow2,
    /// VMware's format, complete in one file.
    Vmdk,
}

impl FileFormat {
    /// QEMU's name for it.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Raw => "raw",
            Self::Qcow2 => "qcow2",
            Self::Vmdk => "vmdk",
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Checked {
    /// The size that a guest sees.
    pub(crate) size: ByteSize,
    /// The space that a copy without its holes takes.
    pub(crate) data: ByteSize,
}

/// Refuses a file that is damaged, has another format, or needs other files.
pub(crate) async fn check(file: &Path, format: FileFormat) -> Result<Checked, ImageError> {
    let tool = QemuImg::default();
    let any_size = ByteSize::bytes(u64::MAX);
    let size = match format {
        FileFormat::Raw => ByteSize::bytes(file.metadata().map_err(ImageError::io("read", file))?.len()),
        FileFormat::Qcow2 => {
            let seen = inspect(&tool, file, any_size).await?;
            if seen.format != ImageFormat::Qcow2 {
                return Err(Refusal::Corrupt("it does not begin like a qcow2 file".to_owned()).into());
            }
            seen.virtual_size
        }
        FileFormat::Vmdk => {
            if wrapping_of(file)? != Some(Wrapping::Foreign(format.name())) {
                return Err(Refusal::Corrupt("it does not begin like a vmdk file".to_owned()).into());
            }
            check_foreign(&tool, any_size, file, format.name()).await?
        }
    };
    let measured = report(&tool, file, "measure", &["-f", format.name(), "-O", "qcow2"]).await?;
    Ok(Checked { size, data: measured["required"].as_u64().map_or(size, ByteSize::bytes) })
}

/// The refusal of a file that passed [`check`], if its conversion has failed with this message.
pub(crate) fn unconvertible(message: &str, file: &Path) -> Refusal {
    Refusal::Corrupt(format!("QEMU cannot convert it: {}", without_path(message, &file.to_string_lossy())))
}
