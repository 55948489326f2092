//! Turns a compressed file, or the image of another hypervisor, into an image that can be stored. The result is not
//! trusted: the caller inspects it like any other file.

use super::{
    ImageError, Limits, Refusal,
    detect::{Wrapping, wrapping_of},
    inspect::{argument, examine, without_path},
    layout::Layout,
    qemu_img::{Budget, Files, Output, QemuImg},
    unpack::unpack,
};
use serde_json::Value;
use std::path::Path;
use tempfile::TempPath;
use waifud_model::{size::ByteSize, template::ImageFormat};

/// The kinds of VMDK that are complete in one file.
const WHOLE_VMDKS: [&str; 2] = ["monolithicSparse", "streamOptimized"];

/// Removes the wrapping of `file`, and deletes the file.
pub(super) async fn convert(
    layout: &Layout,
    tool: &QemuImg,
    limits: Limits,
    mut file: TempPath,
    wrapping: Wrapping,
) -> Result<TempPath, ImageError> {
    if let Wrapping::Compressed(program) = wrapping {
        file = unpack(layout, limits, program, &file).await?;
    }
    if let Some(Wrapping::Foreign(format)) = wrapping_of(&file)? {
        check_foreign(tool, limits.max_virtual_size, &file, format).await?;
        return to_qcow2(layout, tool, limits, &file, format).await;
    }
    match examine(file.to_path_buf(), limits.max_virtual_size).await?.format {
        // Other nodes would copy and store all its zeros.
        ImageFormat::Raw => to_qcow2(layout, tool, limits, &file, "raw").await,
        ImageFormat::Qcow2 | ImageFormat::Iso => Ok(file),
    }
}

/// Refuses an image that needs other files. Its conversion would copy them into the result. Returns the size of its disk.
pub(super) async fn check_foreign(
    tool: &QemuImg,
    max: ByteSize,
    file: &Path,
    format: &str,
) -> Result<ByteSize, ImageError> {
    let info = report(tool, file, "info", &["-f", format]).await?;
    if let Some(backing) = info["backing-filename"].as_str() {
        return Err(Refusal::BackingFile(backing.to_owned()).into());
    }
    let details = &info["format-specific"]["data"];
    let is_whole = WHOLE_VMDKS.iter().any(|kind| details["create-type"] == *kind);
    let mut extents = details["extents"].as_array().into_iter().flatten();
    if format == "vmdk" && !(is_whole && extents.all(|extent| extent["filename"] == info["filename"])) {
        return Err(Refusal::ExternalData(None).into());
    }
    let size = ByteSize::bytes(info["virtual-size"].as_u64().unwrap_or(u64::MAX));
    if size > max {
        return Err(Refusal::TooLarge { size, max }.into());
    }
    check_complete(tool, file, format).await.map(|()| size)
}

/// A run of an image's data, from `qemu-img map`.
#[derive(serde::Deserialize)]
struct Extent {
    /// Its place in the file, unless it is compressed or a hole.
    offset: Option<u64>,
    length: u64,
}

/// Refuses an image that is cut off. QEMU would read the missing data as zeros.
async fn check_complete(tool: &QemuImg, file: &Path, format: &str) -> Result<(), ImageError> {
    let output = run(tool, file, "map", &["-f", format]).await?;
    // There is one extent in each line. Of a very long list, only the beginning was kept.
    let list = String::from_utf8_lossy(&output.stdout);
    let extents =
        list.lines().filter_map(|line| serde_json::from_str::<Extent>(line.trim_matches(['[', ',', ']'])).ok());
    let end = extents.filter_map(|extent| Some(extent.offset?.saturating_add(extent.length))).max().unwrap_or(0);
    let have = file.metadata().map_err(ImageError::io("read", file))?.len();
    if end > have { Err(Refusal::Truncated { what: "the data", end, have }.into()) } else { Ok(()) }
}

async fn to_qcow2(
    layout: &Layout,
    tool: &QemuImg,
    limits: Limits,
    file: &Path,
    format: &str,
) -> Result<TempPath, ImageError> {
    let formats = ["-f", format, "-O", "qcow2"];
    let needed = ByteSize::bytes(report(tool, file, "measure", &formats).await?["required"].as_u64().unwrap_or(0));
    limits.check(needed)?;
    layout.require(needed)?;
    let converted = layout.temporary()?.into_temp_path();
    let mut budget = Budget::DATA;
    budget.file_size = Some(layout.free()?.min(limits.max_size).as_bytes());
    // One request at a time, so that the same file gives the same bytes and can replace a lost image.
    let arguments = [&formats[..], &["-m", "1", argument(file)?, argument(&converted)?]].concat();
    let output = tool.with(budget).run("convert", &arguments, Files { read: &[file], write: &[&converted] }).await?;
    if !output.status.success() {
        // Other programs may have filled the disk.
        layout.require(ByteSize::mib(1))?;
    }
    succeeded(output, file)?;
    Ok(converted)
}

pub(super) async fn report(tool: &QemuImg, file: &Path, command: &str, options: &[&str]) -> Result<Value, ImageError> {
    Ok(run(tool, file, command, options).await?.json(command)?)
}

async fn run(tool: &QemuImg, file: &Path, command: &str, options: &[&str]) -> Result<Output, ImageError> {
    let arguments = [options, &["--output=json", argument(file)?]].concat();
    let output = tool.run(command, &arguments, Files { read: &[file], write: &[] }).await?;
    Ok(succeeded(output, file)?)
}

fn succeeded(output: Output, file: &Path) -> Result<Output, Refusal> {
    if output.status.success() {
        return Ok(output);
    }
    Err(Refusal::Corrupt(format!(
        "QEMU cannot convert it ({}): {}",
        output.status,
        without_path(&output.message, argument(file)?)
    )))
}
