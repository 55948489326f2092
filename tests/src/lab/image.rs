//! Guest images, built once and cached: see `tests/lab/tiny-image.sh` and `tests/lab/debian-image.sh`.

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Result, anyhow};

use super::checked;

/// The path of the tiny image, which is built first if necessary. It boots in three seconds without KVM, writes
/// `READY <uptime> <name> <address>` to its serial port, and serves a page with name and address on port 80.
/// `tests/lab/install.sh` installs the tools for the build.
pub fn tiny_image() -> Result<PathBuf> {
    // The script needs a second to find that nothing has changed.
    static PATH: OnceLock<Result<PathBuf>> = OnceLock::new();
    PATH.get_or_init(|| built("tiny-image.sh", &[])).as_ref().cloned().map_err(|error| anyhow!("{error:#}"))
}

/// The path of an ISO with the tiny guest as a live system, which can install itself: see `tests/lab/live-image.sh`.
pub fn live_image() -> Result<PathBuf> {
    built("live-image.sh", &[])
}

/// The path of the tiny guest with Debian's signed loader and a TPM's tools: see `tests/lab/probe-image.sh`.
pub fn probe_image(options: &[&str]) -> Result<PathBuf> {
    built("probe-image.sh", options)
}

/// The path of an image of Debian 12 with its cloud-init, which is built first if necessary. The build takes a minute or two. The
/// guest detects its datasource like standard images, and cloud-init writes `Cloud-init … finished` to the serial port. The
/// build needs root, apt's downloads, and the tools from `tests/lab/install.sh --for test`.
pub fn debian_image() -> Result<PathBuf> {
    built("debian-image.sh", &[])
}

/// Like [`debian_image`], with Debian 13 and without the guest agent. `/srv/mirror` in it is an apt repository that has the agent.
pub fn debian_13_image() -> Result<PathBuf> {
    built("debian-image.sh", &["--13"])
}

/// The path of the template `apps`, which is built first if necessary: see `tests/lab/apps-image.sh`.
pub fn apps_image() -> Result<PathBuf> {
    built("apps-image.sh", &[])
}

pub(super) fn built(script: &str, arguments: &[&str]) -> Result<PathBuf> {
    let path = checked(Command::new(format!("{}/lab/{script}", env!("CARGO_MANIFEST_DIR"))).args(arguments))?;
    Ok(PathBuf::from(path.trim()))
}
