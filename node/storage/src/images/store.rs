//! The images of this node: [`ImageStore`] on a directory, and the doors by which images come in and go out. In: uploads,
//! addresses, peers; out: read-only files. Puts the parts of this module together; each of them is a file of its own.

mod downloads;

use super::{
    ImageError, ImageStore,
    download::{DownloadSettings, Downloader},
    fetch::{self, FetchError, Patience},
    import::{self, Expected, ImportedImage, Limits, blocking},
    inspect::inspect,
    integrity::{Health, Held},
    layout::Layout,
    pace::Pace,
    peers::ImagePeers,
    qemu_img::QemuImg,
    refusal::Refusal,
    relay::Relays,
    rescue::rescue,
    serve,
    tree::Tree,
    users::OtherUser,
};
use crate::owner::Owner;
use async_trait::async_trait;
use bytes::Bytes;
use futures::Stream;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    os::unix::fs::MetadataExt as _,
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::watch,
    time::Instant,
};
use waifud_model::{
    digest::Blake3,
    ids::NodeId,
    size::ByteSize,
    template::{ImageFormat, Progress, TemplateVersion},
};

/// The unit of a file's `st_blocks` (stat(2)).
const BLOCK: u64 = 512;

#[derive(Debug, Clone)]
pub struct StoreSettings {
    /// Where the images are; made if it is not there.
    pub dir: PathBuf,
    /// The node that marks the directory.
    pub owner: Option<Owner>,
    /// What images leave free, if it is not the usual.
    pub reserve: Option<ByteSize>,
    pub limits: Limits,
    /// What may be downloaded, and how long that may take.
    pub download: DownloadSettings,
    /// How long peers may take.
    pub patience: Patience,
    /// The most bytes in a second that are copied from peers.
    pub copy_rate: Option<ByteSize>,
}

#[derive(Debug)]
pub struct Store {
    layout: Layout,
    limits: Limits,
    pub downloader: Downloader,
    patience: Patience,
    pace: Pace,
    relays: Relays,
    peers: Arc<dyn ImagePeers>,
    tool: QemuImg,
    /// One lock for each version that is being fetched now: who comes second waits, and then finds it.
    fetching: Mutex<BTreeMap<Blake3, Weak<tokio::sync::Mutex<()>>>>,
    /// Versions that were taken in.
    imports: tokio::sync::Mutex<Imports>,
    progress: watch::Sender<BTreeMap<Blake3, Progress>>,
}

impl Store {
    /// Opens the directory, and removes what interrupted imports left in it.
    pub fn open(settings: StoreSettings, peers: Arc<dyn ImagePeers>) -> Result<Self, ImageError> {
        Ok(Self {
            layout: Layout::open(settings.dir, settings.reserve, settings.owner)?,
            limits: settings.limits,
            downloader: Downloader::new(settings.download),
            patience: settings.patience,
            pace: Pace::new(settings.copy_rate),
            relays: Relays::default(),
            peers,
            tool: QemuImg::default(),
            fetching: Mutex::default(),
            imports: tokio::sync::Mutex::default(),
            progress: watch::Sender::default(),
        })
    }

    /// Takes in an image from a stream of bytes. `progress` follows it. Nothing is left behind after a failure, or when the
    /// future is dropped.
    pub async fn import<S>(
        &self,
        stream: S,
        expected: Expected,
        progress: &watch::Sender<Progress>,
    ) -> Result<ImportedImage, ImageError>
    where
        S: Stream<Item = io::Result<Bytes>> + Send,
    {
        use futures::TryStreamExt;
        let stream = stream.map_err(|source| ImageError::Upload { source });
        let imported = import::import(&self.layout, &self.tool, self.limits, stream, expected, progress).await?;
        self.taken_in(imported).await
    }

    /// Notes that a version was taken in. It may have been here already, and removed as unwanted since it was found.
    async fn taken_in(&self, (imported, is_new): (ImportedImage, bool)) -> Result<ImportedImage, ImageError> {
        let mut imports = self.imports.lock().await;
        if self.find(imported.image).await?.is_none() {
            let path = self.layout.image(imported.image, imported.format);
            return Err(ImageError::Io { doing: "keep", path, source: io::ErrorKind::NotFound.into() });
        }
        imports.pending.push(TakenIn { version: imported.image, at: Instant::now(), is_new });
        Ok(imported)
    }

    /// The cluster has recorded an import of this version: it may go as soon as that record is deleted. True if the import
    /// brought bytes that were not here, or were damaged.
    pub async fn recorded(&self, version: Blake3) -> bool {
        let mut imports = self.imports.lock().await;
        imports.recorded.insert(version);
        let place = imports.pending.iter().position(|import| import.version == version);
        place.is_some_and(|place| imports.pending.remove(place).is_new)
    }

    /// The versions whose bytes came here by an import of this process that the cluster has not recorded, or not yet.
    pub async fn unrecorded(&self) -> BTreeSet<Blake3> {
        let imports = self.imports.lock().await;
        imports.pending.iter().filter(|import| import.is_new).map(|import| import.version).collect()
    }

    /// The versions that were [recorded](Self::recorded) since the last call.
    pub async fn take_recorded(&self) -> BTreeSet<Blake3> {
        std::mem::take(&mut self.imports.lock().await.recorded)
    }

    /// Answers a peer's questions for parts of images until it ends the stream.
    pub async fn serve_blocks(
        &self,
        from: NodeId,
        mut reader: impl AsyncRead + Unpin + Send,
        mut writer: impl AsyncWrite + Unpin + Send,
    ) -> io::Result<()> {
        serve::serve(&self.layout, &self.relays, from, &mut reader, &mut writer).await
    }

    /// How far the versions are that are being fetched now.
    pub fn fetching(&self) -> watch::Receiver<BTreeMap<Blake3, Progress>> {
        self.progress.subscribe()
    }

    /// How many bytes of images this node could still store.
    pub async fn room(&self) -> Result<ByteSize, ImageError> {
        let layout = self.layout.clone();
        blocking(move || layout.free()).await
    }

    /// The other nodes that use the directory. While there are any, nothing in it may be removed.
    pub async fn other_users(&self) -> Result<Vec<OtherUser>, ImageError> {
        let layout = self.layout.clone();
        blocking(move || layout.other_users()).await
    }

    /// All versions that are here, in order.
    pub async fn list(&self) -> Result<Vec<Blake3>, ImageError> {
        let layout = self.layout.clone();
        blocking(move || layout.list()).await
    }

    /// Versions of which a part was fetched and that are not whole: their parts are kept to go on from, until
    /// [`Self::remove`].
    pub async fn unfinished(&self) -> Result<Vec<Blake3>, ImageError> {
        let layout = self.layout.clone();
        blocking(move || layout.parts()).await
    }

    /// Removes a version as [`Self::remove`] does, unless an import of it less than `idle` ago may still be recorded. False: it
    /// may.
    pub async fn remove_idle(&self, version: Blake3, idle: Duration) -> Result<bool, ImageError> {
        let mut imports = self.imports.lock().await;
        imports.pending.retain(|import| import.at.elapsed() < idle);
        if imports.pending.iter().any(|import| import.version == version) {
            return Ok(false);
        }
        self.remove(version).await?;
        Ok(true)
    }

    /// Removes a version and every part of it; nothing happens if there is none. Disks that stand on it break: the
    /// caller knows that there are none.
    pub async fn remove(&self, version: Blake3) -> Result<(), ImageError> {
        let turn = self.version_lock(version);
        let _turn = turn.lock().await;
        let layout = self.layout.clone();
        blocking(move || layout.remove(version)).await
    }

    /// The lock of a version. Entries that nobody holds any more are swept out on the way.
    fn version_lock(&self, version: Blake3) -> Arc<tokio::sync::Mutex<()>> {
        let mut fetching = self.fetching.lock();
        fetching.retain(|_, turn| turn.strong_count() > 0);
        if let Some(turn) = fetching.get(&version).and_then(Weak::upgrade) {
            return turn;
        }
        let turn = Arc::default();
        fetching.insert(version, Arc::downgrade(&turn));
        turn
    }

    /// Where a version is, if it is here.
    pub async fn find(&self, version: Blake3) -> Result<Option<PathBuf>, ImageError> {
        let layout = self.layout.clone();
        blocking(move || Ok(layout.find(version).map(|(path, _)| path))).await
    }

    /// Whether an image is here, and is known to be a CD that UEFI does not start.
    pub async fn needs_bios(&self, version: Blake3) -> bool {
        let layout = self.layout.clone();
        let read = move || super::boot_catalog::needs_bios(&std::fs::File::open(layout.find(version)?.0).ok()?).ok();
        matches!(blocking(move || Ok(read())).await, Ok(Some(true)))
    }

    /// How a version is here, by the look of its file.
    async fn held(&self, version: Blake3) -> Result<Held, ImageError> {
        let layout = self.layout.clone();
        blocking(move || Ok(layout.held(version))).await
    }

    /// Gives the file of a version if it is here and whole, which is read if it changed since it was verified. One that was
    /// deleted or damaged comes back if a guest still has the original open.
    pub async fn recover(&self, version: Blake3) -> Result<Option<PathBuf>, ImageError> {
        let turn = self.version_lock(version);
        let _turn = turn.lock().await;
        Ok(self.recover_in_turn(version).await?.ok())
    }

    /// As [`Self::recover`]; otherwise what is wrong with the file, if there is one.
    async fn recover_in_turn(&self, version: Blake3) -> Result<Result<PathBuf, Option<Damage>>, ImageError> {
        let layout = self.layout.clone();
        blocking(move || {
            let damage = match layout.held(version) {
                Held::Verified(path) => return Ok(Ok(path)),
                Held::Missing => None,
                Held::Changed(path, format) => match layout.verify(version, &path)? {
                    Health::Whole => return Ok(Ok(path)),
                    health => Some(Damage { path, format, health }),
                },
            };
            match rescue(&layout, version) {
                Ok(found) => Ok(found.ok_or(damage)),
                // A damaged file can be repaired where it is.
                Err(ImageError::NoSpace { .. }) => Ok(Err(damage)),
                Err(error) => Err(error),
            }
        })
        .await
    }

    /// Reads a whole version although nothing says that it changed: disks forget, too. False if it is damaged; then it counts
    /// as not [present](ImageStore::present) until it is repaired.
    pub async fn reread(&self, version: Blake3) -> Result<bool, ImageError> {
        let layout = self.layout.clone();
        blocking(move || layout.reread(version)).await
    }

    /// Fetches the parts that are wrong, or all of it where the disk does not give it back.
    async fn repair(&self, wanted: &TemplateVersion, damage: Damage) -> Result<PathBuf, ImageError> {
        let Damage { path, format, health } = damage;
        tracing::warn!(path = %path.display(), ?health, "an image is damaged and is fetched again");
        let repair = async {
            if self.peers.holders(wanted.image()).await.is_empty() {
                return Err(FetchError::NoHolder(wanted.image()).into());
            }
            let _aside = match health {
                Health::Damaged => Some(self.layout.set_aside(wanted.image(), format)?),
                _ => None,
            };
            self.fetch(wanted).await
        };
        repair.await.map_err(|source| ImageError::Damaged { path, source: Box::new(source) })
    }

    async fn fetch(&self, wanted: &TemplateVersion) -> Result<PathBuf, ImageError> {
        let (version, len) = (wanted.image(), wanted.size.as_bytes());
        let (part, part_tree) = self.layout.part(version);
        let (tree, missing, grows) = {
            let (layout, part, part_tree) = (self.layout.clone(), part.clone(), part_tree.clone());
            blocking(move || {
                layout.make()?;
                let failed = |e| layout.write_error(&part, ByteSize::bytes(len), e);
                let tree = Tree::part(version, len, &part, &part_tree).map_err(failed)?;
                let missing = tree.missing().map_err(failed)?;
                let absent = missing.iter().map(|range| range.end - range.start).sum::<u64>();
                // A damaged image has its place on the disk already.
                let taken = std::fs::metadata(&part).map_err(failed)?.blocks().saturating_mul(BLOCK);
                let needed = ByteSize::bytes(absent.min(len.saturating_sub(taken)));
                layout.require(needed)?;
                Ok((tree, missing, needed > ByteSize::ZERO))
            })
            .await?
        };
        let absent: u64 = missing.iter().map(|range| range.end - range.start).sum();
        let _shown = Shown::new(
            &self.progress,
            version,
            Progress { done: ByteSize::bytes(len - absent), total: Some(wanted.size) },
        );
        let arrived = |bytes| {
            self.progress.send_modify(|all| {
                if let Some(progress) = all.get_mut(&version) {
                    progress.done = (progress.done + ByteSize::bytes(bytes)).min(wanted.size);
                }
            });
            // Others fill the disk too.
            match self.layout.require(ByteSize::bytes(u64::from(grows))) {
                Ok(()) => Ok(()),
                Err(_) => Err(io::ErrorKind::StorageFull.into()),
            }
        };
        // Other nodes get its parts from here until it has its name.
        let image = self.relays.offer(version, tree);
        match fetch::fetch(version, image.clone(), missing, &*self.peers, self.patience, &self.pace, &arrived).await {
            Ok(_) => {}
            Err(FetchError::Store { source, .. }) => return Err(self.layout.write_error(&part, wanted.size, source)),
            Err(other) => return Err(other.into()),
        }
        let seen = inspect(&self.tool, &part, self.limits.max_virtual_size).await?;
        // Of an image whose template was deleted, only the digest, the length and the format are known.
        if seen.format != wanted.format
            || (seen.virtual_size != wanted.virtual_size && wanted.virtual_size != ByteSize::ZERO)
        {
            return Err(Refusal::OtherThanRecorded {
                found: format!("{:?} with a disk of {}", seen.format, seen.virtual_size),
                recorded: format!("{:?} with {}", wanted.format, wanted.virtual_size),
            }
            .into());
        }
        let layout = self.layout.clone();
        blocking(move || layout.publish(version, seen.format, &part, &part_tree)).await
    }
}

/// A line of progress that disappears with whoever makes it, also when that is cancelled.
struct Shown<'a> {
    all: &'a watch::Sender<BTreeMap<Blake3, Progress>>,
    version: Blake3,
}

impl<'a> Shown<'a> {
    fn new(all: &'a watch::Sender<BTreeMap<Blake3, Progress>>, version: Blake3, progress: Progress) -> Self {
        all.send_modify(|all| {
            all.insert(version, progress);
        });
        Self { all, version }
    }
}

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        self.all.send_modify(|all| {
            all.remove(&self.version);
        });
    }
}

#[derive(Debug, Default)]
struct Imports {
    /// Those that the cluster may still record: until then they look as if nobody wanted them.
    pending: Vec<TakenIn>,
    recorded: BTreeSet<Blake3>,
}

#[derive(Debug)]
struct TakenIn {
    version: Blake3,
    at: Instant,
    /// Its bytes were not here before, or were damaged.
    is_new: bool,
}

struct Damage {
    path: PathBuf,
    format: ImageFormat,
    health: Health,
}

#[async_trait]
impl ImageStore for Store {
    async fn ensure(&self, wanted: &TemplateVersion) -> Result<PathBuf, ImageError> {
        if let Held::Verified(path) = self.held(wanted.image()).await? {
            return Ok(path);
        }
        let turn = self.version_lock(wanted.image());
        let _turn = turn.lock().await;
        match self.recover_in_turn(wanted.image()).await? {
            Ok(path) => Ok(path),
            Err(Some(damage)) => self.repair(wanted, damage).await,
            Err(None) => self.fetch(wanted).await,
        }
    }

    async fn present(&self, version: Blake3) -> bool {
        matches!(self.held(version).await, Ok(Held::Verified(_)))
    }
}

#[cfg(test)]
mod tests;
