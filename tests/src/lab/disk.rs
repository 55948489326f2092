//! Simulates slow, hanging and failing disks for programs that run with `slow-disk.c`.

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use anyhow::{Context, Result};

use super::{Host, Lab, RUNNING, checked};

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/lab");
/// The file that `slow-disk.c` reads.
const DELAY: &str = "/run/waifud/disk-delay-ms";

impl Lab {
    /// Builds the library for `LD_PRELOAD` that makes [`Host::slow_down_disk`] affect a program. Needs a C compiler.
    pub fn slow_disk(&self) -> Result<PathBuf> {
        self.library("slow-disk")
    }

    /// Builds a C file of the lab as a library.
    pub(super) fn library(&self, name: &str) -> Result<PathBuf> {
        let library = PathBuf::from(RUNNING).join(&self.name).join(format!("{name}.so"));
        let options = ["-shared", "-fPIC", "-Wall", "-Werror", "-O1", "-o"];
        checked(Command::new("cc").args(options).arg(&library).arg(format!("{SOURCES}/{name}.c")))?;
        Ok(library)
    }
}

impl Host {
    /// Sets the duration of each sync, including those in progress.
    pub fn slow_down_disk(&self, write: Duration) -> Result<()> {
        self.set_delay(&write.as_millis().to_string())
    }

    /// Makes every sync fail.
    pub fn break_disk(&self) -> Result<()> {
        self.set_delay("-1")
    }

    fn set_delay(&self, milliseconds: &str) -> Result<()> {
        let file = self.path(DELAY);
        fs::create_dir_all(file.parent().context("a file without a directory")?)?;
        // The rename is atomic, so no program reads an incomplete number.
        let new = file.with_extension("new");
        fs::write(&new, milliseconds)?;
        Ok(fs::rename(new, file)?)
    }

    /// Restores the disk's normal speed.
    pub fn mend_disk(&self) -> Result<()> {
        match fs::remove_file(self.path(DELAY)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}
