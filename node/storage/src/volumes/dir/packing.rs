//! Sends the files of a VM to a directory of another node, and takes them there. The tree goes first, so that the target
//! knows each file before it exists.

use super::{
    DirPool,
    tree::{Layer, Tree},
    vm_files::{VmFiles, owner},
};
use crate::volumes::{
    Snapshot, Stage, VolumeError, Which,
    base::header,
    error::at,
    shipment::{Order, Piece, Receiver, Sender},
    sync::{self, PlainFile},
    work::{Result, format_of, on_thread},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs::File,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};
use waifud_common::files;
use waifud_model::{digest::Blake3, ids::VmId, name::PoolName};

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::volumes) enum FilePiece {
    Tree(Tree),
    /// Its content follows. It may share most blocks with the file that it is `like`.
    File {
        name: String,
        length: u64,
        like: Option<String>,
    },
    /// An empty file, which the running guest fills.
    Top {
        name: String,
        size: u64,
        image: Option<String>,
    },
    /// All files are there, and get the target's paths into their headers.
    Rebase,
}

#[derive(Debug, Default)]
pub(in crate::volumes) struct PackedFiles {
    tree: Tree,
    paths: BTreeMap<String, PathBuf>,
    /// The images that files stand on, by the names of those files.
    images: BTreeMap<String, PathBuf>,
    has_reflinks: bool,
}

pub(super) fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

impl PackedFiles {
    pub(in crate::volumes) fn images(&self) -> impl Iterator<Item = &PathBuf> {
        self.images.values()
    }

    /// Adds the files of another pool. A disk that was moved between the two has a first file in both.
    pub(in crate::volumes) fn absorb(&mut self, vm: VmId, other: Self) {
        let taken = self.paths.clone();
        let renamed = |name: String| match other.paths.get(&name).filter(|_| taken.contains_key(&name)) {
            Some(path) => VmFiles::layer(vm, &Blake3::of(path.as_os_str().as_encoded_bytes()).to_string()[..16]),
            None => name,
        };
        let all_renamed = |files: BTreeMap<_, _>| files.into_iter().map(|(disk, file)| (disk, renamed(file)));
        for (name, layer) in other.tree.files {
            self.tree.files.insert(renamed(name), Layer { parent: layer.parent.map(renamed), ..layer });
        }
        self.tree.disks.extend(all_renamed(other.tree.disks));
        self.tree.altered.extend(other.tree.altered);
        for (snapshot, files) in other.tree.snapshots {
            match self.tree.snapshots.iter_mut().find(|(known, _)| known.id == snapshot.id) {
                Some((_, known)) => known.extend(all_renamed(files)),
                None => self.tree.snapshots.push((snapshot, all_renamed(files).collect())),
            }
        }
        self.paths.extend(other.paths.iter().map(|(name, path)| (renamed(name.clone()), path.clone())));
        self.images.extend(other.images.into_iter().map(|(name, image)| (renamed(name), image)));
        self.has_reflinks |= other.has_reflinks;
    }

    pub(in crate::volumes) async fn send(&self, pool: &PoolName, stage: Stage, sender: &mut Sender) -> Result<()> {
        let order = |piece| Order::Piece(pool.clone(), Piece::File(piece));
        let tree = &self.tree;
        sender.wire.ask::<()>(&order(FilePiece::Tree(tree.clone()))).await?;
        let mut last = BTreeMap::new();
        let mut seen = std::collections::BTreeSet::new();
        for (disk, top) in tree.snapshots.iter().flat_map(|(_, files)| files).chain(&tree.disks) {
            for name in tree.chain(top).collect::<Vec<_>>().into_iter().rev().filter(|name| seen.insert(*name)) {
                let (path, is_top) = (&self.paths[name], tree.disks.values().any(|top| top == name));
                let like = last.insert((disk, tree.parent(name)), name).filter(|_| self.has_reflinks);
                if is_top && stage == Stage::Open {
                    let size = on_thread(path, |path| header(path)).await?.virtual_size;
                    let image = self.images.get(name).map(|image| file_name(image));
                    sender.wire.ask::<()>(&order(FilePiece::Top { name: name.to_owned(), size, image })).await?;
                } else if (!is_top || stage == Stage::Closed) && !sender.sent.contains(path) {
                    let open = |path: &PathBuf| File::open(path).and_then(|file| Ok((file.metadata()?.len(), file)));
                    let (length, file) = on_thread(path, move |path| open(path).map_err(at("open", path))).await?;
                    let piece = FilePiece::File { name: name.to_owned(), length, like: like.map(str::to_owned) };
                    sender.wire.send(&order(piece)).await?;
                    sync::send(Box::new(PlainFile(file, length)), path, None, sender).await?;
                    sender.wire.reply::<()>().await?;
                    sender.sent.insert(path.clone());
                }
            }
        }
        if matches!(stage, Stage::Early(_)) { Ok(()) } else { sender.wire.ask(&order(FilePiece::Rebase)).await }
    }
}

impl DirPool {
    pub(super) async fn pack_files(&self, vm: VmId, disks: &[Which], snapshots: &[Snapshot]) -> Result<PackedFiles> {
        let all = on_thread(&self.files(vm), VmFiles::tree).await?;
        let mut packed = PackedFiles { has_reflinks: self.features().reflinks, ..PackedFiles::default() };
        packed.tree.altered = self.altered(vm).await?;
        for which in disks {
            packed.tree.disks.insert(which.file(vm), self.find(vm, which, None).await?.1);
        }
        for snapshot in snapshots {
            let files = all.snapshots.iter().filter(|(known, _)| known.id == snapshot.id);
            packed.tree.snapshots.extend(files.map(|(_, files)| (snapshot.clone(), files.clone())));
        }
        let named = packed.tree.snapshots.iter().map(|(_, files)| files).chain([&packed.tree.disks]);
        for name in named.flat_map(BTreeMap::values).flat_map(|top| all.chain(top)) {
            packed.paths.insert(name.to_owned(), self.dir.join(name));
        }
        for (name, path) in &packed.paths {
            let layer = all.files.get(name).cloned().unwrap_or_default();
            if layer.parent.is_none()
                && let Some(image) = on_thread(path, |path| header(path)).await?.backing
            {
                packed.images.insert(name.clone(), self.images.join(file_name(Path::new(&image))));
            }
            packed.tree.files.insert(name.clone(), layer);
        }
        Ok(packed)
    }

    pub(super) async fn unpack_file(&self, vm: VmId, piece: FilePiece, receiver: &mut Receiver<'_>) -> Result<()> {
        let own = self.files(vm);
        own.check_own()?;
        let checked = |name: &str| match owner(name) == Some(vm) && !name.contains('/') {
            true => Ok(self.dir.join(name)),
            false => Err(VolumeError::Foreign { path: name.into(), why: "it is no file of this VM".to_owned() }),
        };
        match piece {
            FilePiece::Tree(new) => {
                new.files.keys().try_for_each(|name| checked(name).map(drop))?;
                on_thread(&own, |own| {
                    own.change(|tree| {
                        let mut outdated = tree.files.keys().filter(|name| !new.files.contains_key(*name));
                        outdated.try_for_each(|name| own.unlink(name))?;
                        *tree = new;
                        Ok(())
                    })
                })
                .await
            }
            FilePiece::File { name, length, like } => {
                let path = checked(&name)?;
                like.as_deref().map(checked).transpose()?;
                let like = like.filter(|_| self.features().reflinks);
                let file = on_thread(&own, move |own| {
                    let path = own.path(&name);
                    if let Some(like) = like.filter(|_| !path.exists()) {
                        own.finish(own.reflink(&like)?, &name)?;
                    }
                    let file =
                        File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(&path);
                    let sized =
                        file.and_then(|file| file.set_len(length).and_then(|()| files::sync(&own.dir)).map(|()| file));
                    sized.map_err(at("create", &path))
                });
                sync::receive(Box::new(PlainFile(file.await?, length)), &path, true, receiver).await
            }
            FilePiece::Top { name, size, image } => {
                checked(&name)?;
                let below = self.below(&on_thread(&own, VmFiles::tree).await?, &name, image.as_deref());
                let file = self.overlay(vm, below.as_deref().map(|path| (path, format_of(path))), size).await?;
                on_thread(&own, move |own| own.finish(file, &name)).await
            }
            FilePiece::Rebase => {
                let tree = on_thread(&own, VmFiles::tree).await?;
                for name in tree.files.keys() {
                    let named = on_thread(&own.path(name), |path| header(path)).await?.backing;
                    let below = self.below(&tree, name, named.as_deref());
                    if let Some(below) = below.filter(|below| named.as_deref().map(Path::new) != Some(below)) {
                        self.tool.rebase(vm, &own.path(name), &below).await?;
                    }
                }
                // The move itself has written these files, so only what the source has noticed counts.
                on_thread(&own, |own| {
                    own.change(|now| {
                        now.altered = tree.altered;
                        own.renew_stamps(now);
                        Ok(())
                    })
                })
                .await
            }
        }
    }

    /// What a file stands on here: its parent, or else the image with that name.
    fn below(&self, tree: &Tree, name: &str, image: Option<&str>) -> Option<PathBuf> {
        let image = image.map(|image| self.images.join(file_name(Path::new(image))));
        tree.parent(name).map(|parent| self.dir.join(parent)).or(image)
    }
}
