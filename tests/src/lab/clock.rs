//! A wall clock that tests can move, for programs that run with `shifted-clock.c`.

use super::Lab;
use anyhow::Result;
use std::{
    ffi::OsString,
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::PathBuf,
    time::{SystemTime, UNIX_EPOCH},
};

const HOUR_S: u64 = 3600;

#[derive(Debug)]
pub struct ShiftedClock {
    library: PathBuf,
    file: PathBuf,
    /// The hour since 1970 that it shows.
    hour: u64,
}

impl ShiftedClock {
    /// A clock at the beginning of the next hour, so that no test crosses one by chance. Needs a C compiler.
    pub fn new(lab: &Lab) -> Result<Self> {
        Self::after(lab, now()?)
    }

    /// A clock at the beginning of the hour after this second since 1970, which may be in the past.
    pub fn after(lab: &Lab, second: u64) -> Result<Self> {
        let library = lab.library("shifted-clock")?;
        let file = library.with_extension("seconds");
        fs::write(&file, [0; 8])?;
        let mut clock = Self { library, file, hour: second / HOUR_S };
        clock.advance(1)?;
        Ok(clock)
    }

    /// Jumps to the beginning of a later hour.
    pub fn advance(&mut self, hours: u64) -> Result<()> {
        self.hour += hours;
        let seconds = (self.hour * HOUR_S).cast_signed() - now()?.cast_signed();
        Ok(File::options().write(true).open(&self.file)?.write_all_at(&seconds.to_ne_bytes(), 0)?)
    }

    /// The variables that give a program this clock, as `NAME=VALUE`.
    pub fn environment(&self) -> Vec<OsString> {
        [format!("LD_PRELOAD={}", self.library.display()), format!("SHIFTED_CLOCK={}", self.file.display())]
            .map(Into::into)
            .into()
    }
}

fn now() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())
}
