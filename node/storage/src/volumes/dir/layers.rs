//! Creates, links and merges the qcow2 files of a VM.

use super::{
    DirPool,
    stamps::Stamp,
    tables::Tables,
    tree::{Layer, MergeNames, Tree},
    vm_files::VmFiles,
};
use crate::volumes::{
    Merge, Snapshot, Volume, VolumeError, Which,
    base::{Base, header},
    error::at,
    pool::{Area, Pool},
    snapshot::CHAIN_MAX,
    work::{Result, Source, on_thread},
};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};
use tempfile::NamedTempFile;
use waifud_common::files::sync;
use waifud_model::{ids::VmId, template::ImageFormat};

impl DirPool {
    /// An empty file, on top of another one or of nothing.
    pub(super) async fn overlay(
        &self,
        vm: VmId,
        below: Option<(&Path, ImageFormat)>,
        size: u64,
    ) -> Result<NamedTempFile> {
        let file = on_thread(&self.files(vm), VmFiles::unfinished).await?;
        self.tool.create(vm, file.path(), below.map(|(path, format)| (self.in_header(path), format)), size).await?;
        Ok(file)
    }

    /// How a file names the one below it.
    fn in_header<'a>(&self, below: &'a Path) -> &'a Path {
        below.file_name().filter(|_| self.is_portable).map_or(below, Path::new)
    }

    /// Creates a disk with all data of `source`.
    pub(in crate::volumes) async fn add_copy(
        &self,
        vm: VmId,
        which: &Which,
        source: &Source,
        size: u64,
    ) -> Result<Volume> {
        let copy = self.copy_of(vm, source, size).await?;
        Ok(self.volume(self.install(vm, which, copy, Layer::default()).await?))
    }

    /// [`Pool::rename`], where the other VM has its files in `target`, on the same file system.
    pub(in crate::volumes) async fn rename_into(
        &self,
        (vm, which): (VmId, &Which),
        target: &Self,
        (to_vm, to): (VmId, &Which),
    ) -> Result<()> {
        let (tree, name) = self.find(vm, which, None).await?;
        let [old, new] = [which.file(vm), to.file(to_vm)];
        if tree.parent(&name).is_none() {
            let dir = target.dir.clone();
            on_thread(&self.files(vm), move |files| {
                files.link(&name, &dir.join(new)).and_then(|()| sync(&dir).map_err(at("write", &dir)))
            })
            .await?;
        } else if to_vm == vm {
            let renamed = move |tree: &mut Tree| Ok(tree.disks.remove(&old).and(tree.disks.insert(new, name)));
            on_thread(&self.files(vm), move |files| files.change(renamed)).await?;
        } else {
            target.add_copy(to_vm, to, &self.read(vm, which, None).await?, self.size(vm, which).await?).await?;
        }
        self.remove(Area::Live, vm, which).await
    }

    /// Makes a complete file the one that a guest writes to, and returns its path.
    pub(super) async fn install(&self, vm: VmId, which: &Which, file: NamedTempFile, layer: Layer) -> Result<PathBuf> {
        let disk = which.file(vm);
        on_thread(&self.files(vm), move |files| {
            let tree = files.tree()?;
            if layer == Layer::default() && !tree.files.contains_key(&disk) && !tree.disks.contains_key(&disk) {
                return files.finish(file, &disk).map(|()| files.path(&disk));
            }
            let name = add_layer(files, file)?;
            files.change(|tree| {
                tree.files.insert(name.clone(), layer);
                tree.disks.insert(disk, name.clone());
                Ok(files.path(&name))
            })
        })
        .await
    }

    /// A file and all below it, checked. Paths in their headers are corrected if the pool or the images were moved.
    pub(super) async fn chain(&self, vm: VmId, top: PathBuf, image: Option<&Base>) -> Result<Vec<PathBuf>> {
        let mut chain = Vec::new();
        let mut file = top;
        while !chain.contains(&file) {
            chain.push(file.clone());
            let read = |file: &PathBuf| header(file).and_then(|header| Tables::open(file).map(|_| header.backing));
            let Some(named) = on_thread(&file, read).await?.map(PathBuf::from) else { return Ok(chain) };
            let name = named.file_name().unwrap_or_default();
            let is_layer = name.to_str().and_then(super::vm_files::owner).is_some();
            // Images are named by their digest, so the same name in another directory is the same image.
            let below = match image {
                _ if is_layer || self.is_portable => self.dir.join(name),
                Some(image) if image.path.file_name() == Some(name) => image.path.clone(),
                Some(image) => {
                    return Err(VolumeError::OtherBase { vm, have: Some(named), wanted: Some(image.path.clone()) });
                }
                None => Some(self.images.join(name)).filter(|moved| moved.exists()).unwrap_or(named.clone()),
            };
            if self.in_header(&below) != named {
                self.tool.rebase(vm, &file, self.in_header(&below)).await?;
            }
            if !is_layer {
                chain.push(below);
                return Ok(chain);
            }
            file = below;
        }
        Err(VolumeError::Foreign { path: file, why: "it is based on itself".to_owned() })
    }

    /// Puts an empty file on top of a disk. Returns the old and the new one.
    pub(super) async fn cover(&self, vm: VmId, which: &Which) -> Result<(PathBuf, PathBuf)> {
        let (tree, name) = self.find(vm, which, None).await?;
        if tree.chain(&name).count() + 1 >= CHAIN_MAX {
            return Err(VolumeError::LongChain(CHAIN_MAX));
        }
        let old = self.dir.join(&name);
        let size = on_thread(&old, |old| header(old)).await?.virtual_size;
        let file = self.overlay(vm, Some((&old, ImageFormat::Qcow2)), size).await?;
        Ok((old, self.install(vm, which, file, Layer { parent: Some(name), unsettled: true }).await?))
    }

    /// Makes the files that [`Self::cover`] has covered a snapshot. With reflinks, the snapshot gets copies of them, so that
    /// the new files can be merged back at once.
    pub(super) async fn record(&self, vm: VmId, disks: &[Which], snapshot: Snapshot) -> Result<()> {
        let disks: Vec<_> = disks.iter().map(|which| which.file(vm)).collect();
        let reflinks = self.features().reflinks;
        on_thread(&self.files(vm), move |files| {
            let before = files.tree()?;
            let reflinks = reflinks && !snapshot.is_point() && !before.has_points();
            let mut parts = Vec::new();
            for disk in disks {
                let pair = before.file(&disk, None).and_then(|top| Some((top, before.parent(top)?)));
                let (top, covered) = pair.ok_or_else(|| VolumeError::NoDisk(disk.clone()))?;
                let part = if reflinks { add_layer(files, files.reflink(covered)?)? } else { covered.to_owned() };
                parts.push((disk, top, covered, part));
            }
            files.change(|tree| {
                for (_, top, covered, part) in &parts {
                    tree.files.entry((*top).to_owned()).or_default().unsettled = false;
                    let layer = tree.files.entry(part.clone()).or_default();
                    layer.parent = before.parent(covered).map(str::to_owned);
                }
                tree.snapshots.push((snapshot, parts.into_iter().map(|(disk, .., part)| (disk, part)).collect()));
                Ok(())
            })
        })
        .await
    }

    /// Deletes the garbage, and begins a merge that uses neither the files `avoided` nor those of one that has `failed`.
    pub(super) async fn next_merge(
        &self,
        vm: VmId,
        failed: &[Merge],
        mut avoided: BTreeSet<PathBuf>,
    ) -> Result<Option<(PathBuf, PathBuf)>> {
        self.committed.lock().remove(&vm);
        avoided.extend(failed.iter().flat_map(|merge| [merge.top.clone(), merge.base.clone()]));
        on_thread(&self.files(vm), move |files| {
            files.collect_garbage()?;
            let next = files.change(|tree| {
                // A file that is lost can never be merged. That is a failure only if a disk needs it.
                let used: BTreeSet<_> = tree.disks.values().flat_map(|top| tree.chain(top)).collect();
                let others =
                    tree.files.keys().filter(|name| !used.contains(name.as_str())).map(|name| files.path(name));
                avoided.extend(others.filter(|path| !path.exists()));
                Ok(tree.begin_merge(|name| avoided.contains(&files.path(name))))
            })?;
            Ok(next.map(|MergeNames { top, base }| (files.path(&top), files.path(&base))))
        })
        .await
    }

    /// Drops each unsettled file whose parent is in use without it.
    pub(super) async fn finish_merges(&self, vm: VmId, open: &BTreeSet<PathBuf>) -> Result<()> {
        let files = self.files(vm);
        let tree = on_thread(&files, VmFiles::tree).await?;
        let is_open = |name: &str| open.contains(&files.path(name));
        for MergeNames { top, base } in tree
            .merges()
            .filter(|MergeNames { top, base }| tree.files[*top].unsettled && is_open(base) && !is_open(top))
        {
            // QEMU has changed the child that it has open, and does not know the others.
            for child in tree.children(top).into_iter().filter(|child| !is_open(child)) {
                self.tool.rebase(vm, &files.path(child), self.in_header(&files.path(base))).await?;
            }
            let copied = self.committed.lock().extract_if(vm..=vm, |_, (file, _)| *file == files.path(top)).next();
            let [top, base] = [top, base].map(str::to_owned);
            on_thread(&files, move |files| {
                let _closed = files.lock_closed(&top)?;
                // Another program has written to it since its data was copied, so the merge is repeated.
                if copied.as_ref().is_some_and(|(_, (file, stamp))| Stamp::of(file).ok() != Some(*stamp)) {
                    return Ok(());
                }
                files.change(|tree| {
                    tree.finish_merge(&top, &base);
                    Ok(())
                })?;
                // A later write must fail, and not go into garbage. A paused guest would have to wait for this.
                copied.map_or(Ok(()), |_| files.unlink(&top))
            })
            .await?;
        }
        Ok(())
    }
}

/// Gives a complete file the name of a new layer. It is garbage until the tree refers to it.
fn add_layer(files: &VmFiles, file: NamedTempFile) -> Result<String> {
    let name = files.new_layer();
    files.change(|tree| Ok(tree.files.insert(name.clone(), Layer::default())))?;
    files.finish(file, &name)?;
    Ok(name)
}
