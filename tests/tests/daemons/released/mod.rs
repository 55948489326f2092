//! Compatibility: programs and files for an earlier release work with this version. `tests/released` has a directory for each released
//! commit, with its commands, API, metrics, settings, and the state of a cluster with its disks and backups.

mod api;
mod commands;
mod disks;
mod schema;
mod state;

use super::support::run;
use anyhow::{Context, Result, ensure};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released");

/// The directories of all releases.
fn releases() -> Result<Vec<PathBuf>> {
    let found = fs::read_dir(RELEASED)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    ensure!(!found.is_empty(), "{RELEASED} is empty");
    Ok(found)
}

fn text(release: &Path, file: &str) -> Result<String> {
    fs::read_to_string(release.join(file)).with_context(|| file.to_owned())
}

/// Unpacks `state/NAME.tar.zst` of a release.
fn unpack(release: &Path, name: &str, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    let archive = release.join(format!("state/{name}.tar.zst"));
    run(Command::new("tar").args(["--zstd", "--extract", "--file"]).arg(archive).arg("-C").arg(to))
}

/// Fails with a list of everything that is missing.
fn none(missing: &[String], what: &str) {
    assert!(missing.is_empty(), "{what}:\n{}", missing.join("\n"));
}
