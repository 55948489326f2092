//! Proves that a server enforces the locks of one host against another. Some do not, and the fence depends on it.
//!
//! Until the file `locks-proven` exists, each host holds a lock on `lock-<node>`, and looks for those of the others.

use super::Export;
use crate::volumes::{
    error::at,
    work::{Result, names_in},
};
use nix::{
    fcntl::{FcntlArg, fcntl},
    libc,
};
use std::{fs::File, io, path::Path};
use waifud_common::files;

const PROVEN: &str = "locks-proven";
const LOCK: &str = "lock-";

/// Of the kind that QEMU takes.
const WHOLE_FILE: libc::flock =
    libc::flock { l_type: libc::F_WRLCK as libc::c_short, l_whence: 0, l_start: 0, l_len: 0, l_pid: 0 };

/// How far this host is with its part.
#[derive(Debug, Default)]
pub(super) enum Part {
    #[default]
    Idle,
    Holding {
        _lock: File,
    },
    /// The pool is closed. An open file would keep the share mounted, and its lock would stop a later pool there.
    Ended,
}

fn is_locked(path: &Path) -> io::Result<bool> {
    let mut found = WHOLE_FILE;
    fcntl(File::options().write(true).open(path)?, FcntlArg::F_OFD_GETLK(&mut found))?;
    Ok(found.l_type != libc::F_UNLCK as libc::c_short)
}

/// These block.
impl Export {
    pub(super) fn is_proven(&self) -> Result<bool> {
        self.dir.join(PROVEN).try_exists().map_err(at("look at", &self.dir))
    }

    /// Does this host's part. Returns whether the proof is there.
    pub(super) fn prove(&self) -> Result<bool> {
        let mut part = self.proof.lock();
        if matches!(*part, Part::Ended) {
            return Ok(false);
        }
        if self.is_proven()? {
            *part = Part::Idle;
            return Ok(true);
        }
        let own = self.dir.join(format!("{LOCK}{}", self.node));
        if matches!(*part, Part::Idle) {
            let file = File::create(&own).map_err(at("create", &own))?;
            fcntl(&file, FcntlArg::F_OFD_SETLK(&WHOLE_FILE)).map_err(|error| at("lock", &own)(error.into()))?;
            *part = Part::Holding { _lock: file };
        }
        for other in names_in(&self.dir)?.iter().filter(|name| name.starts_with(LOCK)).map(|name| self.dir.join(name)) {
            if other != own && is_locked(&other).map_err(at("test the lock of", &other))? {
                return files::create(&self.dir.join(PROVEN), b"").map(|()| true).map_err(at("write", &self.dir));
            }
        }
        Ok(false)
    }
}
