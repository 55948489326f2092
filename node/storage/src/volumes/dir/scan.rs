//! Looks at all files of a pool. Everything here blocks.

use super::{DirPool, ID, vm_files};
use crate::{
    images::Dependents,
    volumes::work::{Result, names_in},
};
use std::{fs, path::Path};

impl DirPool {
    /// The images that this node's files depend on. No file gets or loses a name meanwhile.
    pub(in crate::volumes) fn dependents(&self) -> Dependents {
        let _alone = self.naming.write();
        let share = self.share.lock().clone();
        let id = |dir: &Path| fs::read(dir.join(ID)).ok();
        Dependents::below(&self.dir, |path| {
            let vm = path.file_name().and_then(|name| vm_files::owner(name.to_str()?));
            // A subdirectory may be the pool of another node.
            vm.map_or_else(|| id(path).is_none_or(|other| Some(other) == id(&self.dir)), |vm| share.has(vm))
        })
    }

    /// Whether any node has a disk or a snapshot here.
    pub(in crate::volumes) fn has_files(&self) -> Result<bool> {
        Ok(names_in(&self.dir)?.iter().any(|name| vm_files::owner(name).is_some()))
    }
}
