//! What a node needs of repositories, so that a simulation can have them [in memory](crate::fake).

use std::{any::Any, fmt::Debug, io, sync::Arc};

use crate::{Access, BackupError, Control, GuestFiles, NewBackup, Pruned, Repository, Result, Stored};

/// Receives the parts of a file, with their offsets.
pub type WriteAt<'a> = &'a mut dyn FnMut(u64, &[u8]) -> io::Result<()>;

/// Opens repositories, as [`Repository`] does.
pub trait Repositories: Send + Sync + Debug {
    fn open(&self, access: &Access, id: Option<&str>) -> Result<Arc<dyn AnyRepository>>;
    fn open_or_create(&self, access: &Access) -> Result<(Arc<dyn AnyRepository>, bool)>;
}

/// The methods of [`Repository`].
pub trait AnyRepository: Any + Send + Sync + Debug {
    fn id(&self) -> String;
    fn check(&self) -> Result<()>;
    fn list(&self) -> Result<Vec<Stored>>;
    fn store(&self, new: NewBackup, control: &Control) -> Result<Stored>;
    fn copy(&self, source: &dyn AnyRepository, id: &str, tags: Vec<String>, control: &Control) -> Result<Stored>;
    fn read(&self, id: &str, file: &str) -> Result<Option<Vec<u8>>>;
    fn restore(&self, id: &str, file: &str, write: WriteAt<'_>, control: &Control) -> Result<()>;
    fn files(&self, id: &str, disk_file: &str) -> Result<GuestFiles>;
    fn verify(&self, id: &str, control: &Control) -> Result<()>;
    fn forget(&self, ids: &[String]) -> Result<()>;
    fn prune(&self, control: &Control) -> Result<Pruned>;
}

/// A node has only real repositories, or only fakes.
pub(crate) fn same_kind<T: AnyRepository>(other: &dyn AnyRepository) -> Result<&T> {
    (other as &dyn Any).downcast_ref().ok_or_else(|| BackupError::Unsupported("the targets differ in kind".to_owned()))
}

/// The real ones.
#[derive(Debug)]
pub struct Restic;

impl Repositories for Restic {
    fn open(&self, access: &Access, id: Option<&str>) -> Result<Arc<dyn AnyRepository>> {
        Ok(Arc::new(Repository::open(access, id)?))
    }

    fn open_or_create(&self, access: &Access) -> Result<(Arc<dyn AnyRepository>, bool)> {
        let (repository, is_new) = Repository::open_or_create(access)?;
        Ok((Arc::new(repository), is_new))
    }
}

impl AnyRepository for Repository {
    fn id(&self) -> String {
        self.id()
    }

    fn check(&self) -> Result<()> {
        self.check()
    }

    fn list(&self) -> Result<Vec<Stored>> {
        self.list()
    }

    fn store(&self, new: NewBackup, control: &Control) -> Result<Stored> {
        self.store(new, control)
    }

    fn copy(&self, source: &dyn AnyRepository, id: &str, tags: Vec<String>, control: &Control) -> Result<Stored> {
        self.copy(same_kind(source)?, id, tags, control)
    }

    fn read(&self, id: &str, file: &str) -> Result<Option<Vec<u8>>> {
        self.read(id, file)
    }

    fn restore(&self, id: &str, file: &str, write: WriteAt<'_>, control: &Control) -> Result<()> {
        self.restore(id, file, write, control)
    }

    fn files(&self, id: &str, disk_file: &str) -> Result<GuestFiles> {
        self.files(id, disk_file)
    }

    fn verify(&self, id: &str, control: &Control) -> Result<()> {
        self.verify(id, control)
    }

    fn forget(&self, ids: &[String]) -> Result<()> {
        self.forget(ids)
    }

    fn prune(&self, control: &Control) -> Result<Pruned> {
        self.prune(control)
    }
}
