//! Compatibility with releases. `tests/released` has a directory for each released commit, with the state of a cluster, its disks and
//! its backups. That of the last release also has its commands, API, metrics and settings.

mod api;
mod commands;
mod disks;
mod migration;
mod schema;
pub(crate) mod state;

use super::support::run;
use anyhow::{Context, Result, ensure};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;
use waifud_api::event::Event;
use waifud_tests::{
    cluster::{Cluster, WITHOUT_GUESTS},
    lab::{Lab, ShiftedClock},
};

pub(crate) const LAST: &str = "4fdd1a4";
const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/released");

pub(crate) fn release(commit: &str) -> PathBuf {
    Path::new(RELEASED).join(commit)
}

/// The directories of all releases.
pub(crate) fn releases() -> Result<Vec<PathBuf>> {
    let found = fs::read_dir(RELEASED)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    ensure!(!found.is_empty(), "{RELEASED} is empty");
    Ok(found)
}

/// The first `count` nodes of a release's cluster, stopped, and one more host. Also returns the directory of its backup target.
pub(crate) fn stored(release: &Path, count: usize) -> Result<(Cluster, Option<TempDir>)> {
    let lab = Lab::plain(count + 1)?;
    for host in &lab.hosts()[..count] {
        unpack(release, host.name(), &host.path("/var/lib/waifud"))?;
        disks::restore_times(host)?;
    }
    // Certificates, deleted VMs and some snapshots expire.
    let events: Vec<Event> = serde_json::from_str(&text(release, "state/events.json")?)?;
    let clock = ShiftedClock::after(&lab, events.last().context("no events")?.at.0.0 / 1000)?;
    let repository = disks::mount_repository(&lab, release)?;
    Ok((Cluster::stopped(lab, count, WITHOUT_GUESTS, &clock)?, repository))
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
