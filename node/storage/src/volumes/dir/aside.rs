//! Moves the disks of a deleted VM aside, and back when the deletion is undone. Each step may be interrupted and repeated.

use super::{Dir, at};
use crate::volumes::{VolumeError, names::Which};
use std::{fs, io, os::unix::fs::MetadataExt as _, path::Path};
use waifud_model::{ids::VmId, vm::Vm};

impl Dir {
    pub(super) fn set_aside(&self, vm: VmId, was: Option<&Vm>) -> Result<(), VolumeError> {
        self.unlink(&self.seed(vm))?;
        let (roots, data): (Vec<_>, Vec<_>) =
            self.disks(|whose| whose == vm)?.into_iter().partition(|(_, which)| matches!(which, Which::Root(_)));
        if !(roots.is_empty() && data.is_empty()) {
            let aside = self.deleted().begin(vm, was)?;
            // The last root disk last: while it is there, the VM is known to have left something here.
            for (_, which) in data.into_iter().chain(roots) {
                self.deleted().mark_kept(vm, &which, self.1.is_kept(vm, &which))?;
                let path = self.disk(vm, &which);
                fs::rename(&path, aside.join(which.file(vm))).map_err(at("move aside", &path))?;
                self.1.forget(vm, &which)?;
            }
            self.sync()?;
        }
        // Those of disks that were missing already.
        self.1.of(vm)?.iter().try_for_each(|which| self.1.forget(vm, which))
    }

    pub(super) fn take_back(&self, vm: VmId) -> Result<(), VolumeError> {
        let aside = self.deleted().of(vm);
        if !aside.exists() {
            return Ok(());
        }
        for (which, is_used) in self.deleted().disks(vm)? {
            let (from, to) = (aside.join(which.file(vm)), self.disk(vm, &which));
            // Never over a disk. Two names for one file are harmless until the first one is gone, which is next.
            match fs::hard_link(&from, &to) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                    let file = |path: &Path| fs::metadata(path).map(|meta| meta.ino()).map_err(at("look at", path));
                    if file(&from)? != file(&to)? {
                        let why = format!(
                            "the VM that was deleted had its disk in its place, which is now {}",
                            from.display()
                        );
                        return Err(VolumeError::Foreign { path: to, why });
                    }
                }
                linked => linked.map_err(at("move back", &from))?,
            }
            if is_used {
                self.1.add(vm, &which)?
            } else {
                self.1.keep(vm, &which)?
            }
            self.sync()?;
            fs::remove_file(&from).map_err(at("move back", &from))?;
            self.deleted().mark_kept(vm, &which, false)?;
        }
        self.deleted().end(vm)
    }
}
