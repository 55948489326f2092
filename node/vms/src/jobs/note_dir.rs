//! A directory with one small note for each VM, which outlasts a power cut and is also kept in memory.

use super::{Result, on_file};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
};
use waifud_common::{
    files,
    side_file::{SideFile, write_json},
};
use waifud_model::ids::VmId;

#[derive(Debug)]
pub struct NoteDir<T> {
    dir: PathBuf,
    all: Mutex<BTreeMap<VmId, T>>,
}

fn file(vm: VmId) -> String {
    format!("{vm}.json")
}

fn list(dir: &Path) -> io::Result<BTreeSet<VmId>> {
    let mut found = BTreeSet::new();
    for entry in files::if_exists(fs::read_dir(dir))?.into_iter().flatten() {
        found.extend(entry?.file_name().to_str().and_then(|name| name.strip_suffix(".json")?.parse::<VmId>().ok()));
    }
    Ok(found)
}

impl<T: Clone + Serialize + DeserializeOwned + Send + 'static> NoteDir<T> {
    pub fn open(dir: PathBuf, kind: &SideFile) -> io::Result<Self> {
        let mut all = BTreeMap::new();
        for vm in list(&dir)? {
            all.extend(kind.read_json(&dir.join(file(vm)))?.map(|note| (vm, note)));
        }
        Ok(Self { dir, all: Mutex::new(all) })
    }

    pub fn of(&self, vm: VmId) -> Option<T> {
        self.all.lock().get(&vm).cloned()
    }

    pub fn all(&self) -> BTreeMap<VmId, T> {
        self.all.lock().clone()
    }

    /// The VMs whose files exist now.
    pub(crate) async fn on_disk(&self) -> Result<BTreeSet<VmId>> {
        on_file(self.dir.clone(), list).await
    }

    pub(crate) async fn set(&self, vm: VmId, note: T) -> Result<()> {
        let stored = note.clone();
        on_file(self.dir.clone(), move |dir| write_json(dir, &file(vm), &stored)).await?;
        self.all.lock().insert(vm, note);
        Ok(())
    }

    /// Works on a full disk too.
    pub async fn remove(&self, vm: VmId) -> Result<()> {
        let remove = move |dir: &Path| match files::remove(&dir.join(file(vm)))? {
            true => files::sync(dir),
            false => Ok(()),
        };
        on_file(self.dir.clone(), remove).await?;
        self.all.lock().remove(&vm);
        Ok(())
    }
}
