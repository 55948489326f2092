//! The files that browsers have sent for imports. They have no name on disk, so none outlives the daemon.

use parking_lot::Mutex;
use std::{collections::BTreeMap, fs::File, sync::Arc, time::Duration};
use waifud_model::command::Actor;

/// Enough to upload the other disks of a VM, and to read the plan.
const KEPT_FOR: Duration = Duration::from_hours(6);

#[derive(Debug, Default)]
pub struct Uploads(Mutex<BTreeMap<String, Upload>>);

#[derive(Debug)]
struct Upload {
    by: Actor,
    name: String,
    file: File,
}

impl Uploads {
    pub(crate) fn keep(self: &Arc<Self>, id: String, by: Actor, name: String, file: File) {
        self.0.lock().insert(id.clone(), Upload { by: by.clone(), name, file });
        let uploads = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(KEPT_FOR).await;
            uploads.upgrade().inspect(|uploads| uploads.remove(&id, &by));
        });
    }

    /// The name and the file. Only its sender gets it.
    pub(crate) fn open(&self, id: &str, by: &Actor) -> Option<(String, File)> {
        let all = self.0.lock();
        let upload = all.get(id).filter(|upload| upload.by == *by)?;
        Some((upload.name.clone(), upload.file.try_clone().ok()?))
    }

    pub(crate) fn remove(&self, id: &str, by: &Actor) {
        let removed: Vec<_> = self.0.lock().extract_if(.., |key, upload| key == id && upload.by == *by).collect();
        // Closing a large file deletes it, which takes seconds.
        tokio::task::spawn_blocking(move || drop(removed));
    }
}
