//! Lists and creates the images of a pool.
//!
//! Each command starts a process, and hangs with Ceph. So what was read is remembered until this node changes it, and a VM
//! without images here costs no command.

use super::{
    RbdPool,
    client::failed,
    names::{Image, LIVE, Shelf},
};
use crate::volumes::{
    Snapshot, VolumeError, Which,
    error::at,
    pool::Area,
    work::{Result, crash_point, on_thread},
};
use futures::future::try_join_all;
use parking_lot::Mutex;
use serde::{Deserialize, de::DeserializeOwned};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    path::Path,
};
use tokio::time::Instant;
use waifud_model::{
    digest::Blake3,
    ids::{SnapshotId, VmId},
    size::ByteSize,
};

/// How the names of our snapshots begin. The description of one is in its image's metadata, under the same name.
pub(super) const OURS: &str = "waifud-";
/// Without `fast-diff`, finding the used space reads each object.
const FEATURES: &str = "--image-feature=layering,exclusive-lock,object-map,fast-diff,deep-flatten";

#[derive(Debug, Default)]
pub(super) struct Memory {
    /// Orders readings and changes.
    clock: u64,
    /// When the last list was asked for.
    listed: u64,
    pub(super) heard: Option<Instant>,
    /// The last test of a write has failed.
    pub(super) is_stuck: bool,
    /// A test has added an entry to the blocklist.
    pub(super) has_blocked: bool,
    /// Templates and the trash have no VM.
    pub(super) images: BTreeMap<Option<VmId>, Vec<Image>>,
    changed: BTreeMap<VmId, u64>,
    parts: BTreeMap<String, (u64, Vec<Part>)>,
    /// By the images' contents, with the time of the reading.
    pub(super) used: BTreeMap<String, (u64, ByteSize)>,
    /// Those of the VMs that this node owns or is getting.
    pub(super) epochs: BTreeMap<VmId, u32>,
    /// The digests of the notes that this node has written; none for one that it has removed.
    pub(super) notes: BTreeMap<(VmId, String), Option<Blake3>>,
    /// The clients that this run of the daemon has last registered for each guest.
    pub(super) clients: BTreeMap<VmId, Vec<String>>,
}

impl Memory {
    fn now(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn changed(&self, vm: VmId) -> u64 {
        self.changed.get(&vm).copied().unwrap_or_default()
    }
}

/// Outdates what was read of a VM when a change ends, also if it is given up.
struct Changing<'a>(&'a Mutex<Memory>, VmId);

impl Drop for Changing<'_> {
    fn drop(&mut self) {
        let mut memory = self.0.lock();
        let now = memory.now();
        memory.changed.insert(self.1, now);
    }
}

/// A snapshot of one image.
#[derive(Debug, Clone, Deserialize)]
pub(super) struct Part {
    pub(super) name: String,
    /// The VM's snapshot that it belongs to, and how many parts that has in this pool.
    #[serde(skip)]
    pub(super) of: Option<(Snapshot, usize)>,
}

pub(super) fn part_name(id: SnapshotId) -> String {
    format!("{OURS}{id}")
}

pub(super) fn cannot_open(error: &VolumeError) -> bool {
    matches!(error, VolumeError::Ceph { message, .. } if message.contains("error opening image"))
}

/// What was written to an image before one of its snapshots, or after the last.
#[derive(Deserialize)]
pub(super) struct Used {
    #[serde(default)]
    pub(super) snapshot: String,
    pub(super) used_size: ByteSize,
}

impl RbdPool {
    pub(super) async fn text(&self, command: &[&str]) -> Result<String> {
        Ok(String::from_utf8_lossy(&self.client.run(command, &[]).await?).into_owned())
    }

    /// Some commands print nothing for an empty result.
    pub(super) async fn json<T: DeserializeOwned>(&self, command: &[&str]) -> Result<T> {
        let text = self.text(&[command, &["--format=json"]].concat()).await?;
        let parsed = serde_json::from_str(Some(text.trim()).filter(|text| !text.is_empty()).unwrap_or("{}"));
        parsed.map_err(|error| failed(command, format!("unexpected output: {error}")))
    }

    /// Runs an `rbd` command that changes something of a VM.
    pub(super) async fn change(&self, vm: VmId, command: &[&str]) -> Result<()> {
        crash_point(vm)?;
        let _changing = Changing(&self.memory, vm);
        let command = [&["rbd"], command].concat();
        self.text(&command)
            .await
            .map(drop)
            .map_err(|error| if self.is_stuck() { failed(&command, self.why_stuck()) } else { error })
    }

    /// A value in the map of an object. `rados` prints only a hex dump of it.
    pub(super) async fn value(&self, object: &str, key: &str) -> Result<Vec<u8>> {
        let file =
            on_thread(&(), |()| tempfile::NamedTempFile::new().map_err(at("create a file in", Path::new("/tmp"))));
        let file = file.await?.into_temp_path();
        self.text(&["rados", "getomapval", object, key, &file.to_string_lossy()]).await?;
        on_thread(&file.to_path_buf(), |file| std::fs::read(file).map_err(at("read", file))).await
    }

    /// `rbd image-meta list` opens its image for writing, so in a full pool this reads the image's header instead.
    async fn metadata(&self, image: &str) -> Result<BTreeMap<String, String>> {
        if !self.is_stuck() {
            return self.json(&["rbd", "image-meta", "list", image]).await;
        }
        let info: serde_json::Value = self.json(&["rbd", "info", image]).await?;
        let header = format!("rbd_header.{}", info["id"].as_str().unwrap_or_default());
        let mut found = BTreeMap::new();
        for key in self.text(&["rados", "listomapkeys", &header]).await?.lines() {
            if let Some(name) = key.strip_prefix("metadata_") {
                found.insert(name.to_owned(), String::from_utf8_lossy(&self.value(&header, key).await?).into_owned());
            }
        }
        Ok(found)
    }

    /// Reads the names of all images again. Only this list counts: an interrupted rename leaves two names that can be opened.
    pub(super) async fn list(&self) -> Result<()> {
        let asked = self.memory.lock().now();
        let _turn = self.listing.lock().await;
        if self.memory.lock().listed > asked {
            return Ok(());
        }
        let (began, heard) = (self.memory.lock().now(), Instant::now());
        let names: BTreeSet<String> = self.json(&["rbd", "ls"]).await?;
        let mut images = BTreeMap::<_, Vec<_>>::new();
        for image in names.iter().filter_map(|name| Image::parse(name)) {
            images.entry(image.origin().map(|(vm, _)| vm)).or_default().push(image);
        }
        let contents: BTreeSet<_> = images.values().flatten().map(|image| &image.content).collect();
        let mut memory = self.memory.lock();
        memory.parts.retain(|name, _| names.contains(name));
        memory.used.retain(|content, _| contents.contains(content));
        memory.changed.retain(|vm, at| *at > began || images.contains_key(&Some(*vm)));
        (memory.listed, memory.heard, memory.images) = (began, Some(heard), images);
        Ok(())
    }

    /// The images of one VM or of all, on a shelf and of any node.
    pub(super) async fn on_shelf(&self, shelf: Shelf, vm: Option<VmId>) -> Result<Vec<Image>> {
        let is_outdated = {
            let memory = self.memory.lock();
            vm.map_or(memory.changed.values().copied().max(), |vm| Some(memory.changed(vm))) > Some(memory.listed)
        };
        if is_outdated {
            self.list().await?;
        }
        let memory = self.memory.lock();
        let found = memory.images.range(vm..).take_while(|(of, _)| vm.is_none() || **of == vm);
        Ok(found.flat_map(|(_, images)| images).filter(|image| image.shelf == shelf).cloned().collect())
    }

    pub(super) async fn own(&self, shelf: Shelf, vm: Option<VmId>) -> Result<Vec<Image>> {
        Ok(self.on_shelf(shelf, vm).await?.into_iter().filter(|image| image.node == self.node).collect())
    }

    /// The images that a VM has, whichever node they are named for. A replaced node may have added a second one of a disk.
    pub(super) async fn live(&self, vm: VmId) -> Result<Vec<Image>> {
        let mut images = self.on_shelf(LIVE, Some(vm)).await?;
        images.sort_by_key(|image| (image.content.clone(), std::cmp::Reverse((image.epoch, image.node == self.node))));
        images.dedup_by(|second, first| second.content == first.content);
        Ok(images)
    }

    async fn images_in(&self, area: Area, vm: VmId) -> Result<Vec<Image>> {
        if area == Area::Live { self.live(vm).await } else { self.own(Shelf::Of(area), Some(vm)).await }
    }

    pub(super) async fn find(&self, vm: VmId, which: &Which) -> Result<Image> {
        self.find_in(Area::Live, vm, which).await
    }

    pub(super) async fn find_in(&self, area: Area, vm: VmId, which: &Which) -> Result<Image> {
        let found = self.images_in(area, vm).await?.into_iter().find(|image| image.disk().as_ref() == Some(which));
        found.ok_or_else(|| VolumeError::NoDisk(which.file(vm)))
    }

    /// Refuses an image that is named for another node.
    pub(super) fn held(&self, image: Image) -> Result<Image> {
        if image.node == self.node { Ok(image) } else { Err(VolumeError::HeldElsewhere(self.spec(&image))) }
    }

    /// All snapshots of an image, also those of other programs.
    pub(super) async fn parts(&self, vm: VmId, image: &Image) -> Result<Vec<Part>> {
        let name = image.to_string();
        let began = {
            let mut memory = self.memory.lock();
            let since = if image.node == self.node { memory.changed(vm) } else { memory.listed };
            if let Some((_, parts)) = memory.parts.get(&name).filter(|(at, _)| *at > since) {
                return Ok(parts.clone());
            }
            memory.now()
        };
        let mut parts: Vec<Part> = self.json(&["rbd", "snap", "ls", &name]).await?;
        if !parts.is_empty() {
            let descriptions = self.metadata(&name).await?;
            for part in &mut parts {
                let parsed = descriptions.get(&part.name).map(|text| serde_json::from_str(text)).transpose();
                part.of = parsed.map_err(|error| failed(&["rbd", "image-meta"], format!("{}: {error}", part.name)))?;
            }
        }
        self.memory.lock().parts.insert(name, (began, parts.clone()));
        Ok(parts)
    }

    /// The images that a VM has, each with its snapshots.
    pub(super) async fn with_parts(&self, area: Area, vm: VmId) -> Result<Vec<(Image, Vec<Part>)>> {
        self.images_with(area, vm, |image| async move { self.parts(vm, &image).await }).await
    }

    /// The same with anything that is read from an image. Another node may have renamed its own since the last list.
    pub(super) async fn images_with<T, F>(
        &self,
        area: Area,
        vm: VmId,
        read: impl Fn(Image) -> F,
    ) -> Result<Vec<(Image, T)>>
    where
        F: Future<Output = Result<T>>,
    {
        loop {
            let images = self.images_in(area, vm).await?;
            match try_join_all(images.clone().into_iter().map(&read)).await {
                Err(error) if cannot_open(&error) => {
                    self.list().await?;
                    if self.images_in(area, vm).await? == images {
                        return Err(error);
                    }
                }
                found => return Ok(images.into_iter().zip(found?).collect()),
            }
        }
    }

    /// The images with a part of this snapshot.
    pub(super) async fn with_part(&self, area: Area, vm: VmId, id: SnapshotId) -> Result<Vec<Image>> {
        let all = self.with_parts(area, vm).await?.into_iter();
        Ok(all.filter(|(_, parts)| parts.iter().any(|part| part.name == part_name(id))).map(|(one, _)| one).collect())
    }

    /// The name of a disk's part of a snapshot.
    pub(super) async fn find_part(&self, area: Area, vm: VmId, which: &Which, id: SnapshotId) -> Result<String> {
        let found =
            self.with_part(area, vm, id).await?.into_iter().find(|image| image.origin() == Some((vm, which.clone())));
        Ok(format!("{}@{}", found.ok_or(VolumeError::NoSnapshot(id))?, part_name(id)))
    }

    /// A name for a disk that does not exist, of a VM that no other node has taken over.
    pub(super) async fn new_name(&self, vm: VmId, content: String) -> Result<Image> {
        self.list().await?;
        let others = self.live(vm).await?;
        let known = self.memory.lock().epochs.get(&vm).copied();
        let own = others.iter().filter(|image| image.node == self.node).map(|image| image.epoch);
        let epoch = own.chain(known).max().unwrap_or_default();
        match others.iter().find(|other| other.content == content || other.epoch > epoch) {
            Some(other) => Err(VolumeError::HeldElsewhere(self.spec(other))),
            None => Ok(Image::new(LIVE, content, epoch, self.node)),
        }
    }

    pub(super) async fn add_empty(&self, vm: VmId, image: &Image, size: u64) -> Result<()> {
        self.change(vm, &["create", FEATURES, &format!("--size={size}B"), &image.to_string()]).await
    }

    /// The second format needs no protected snapshot, so that any snapshot can be deleted.
    pub(super) async fn add_clone(&self, vm: VmId, origin: &str, image: &Image) -> Result<()> {
        self.change(vm, &["clone", FEATURES, "--rbd-default-clone-format=2", origin, &image.to_string()]).await
    }

    pub(super) async fn give_name(&self, vm: VmId, image: &Image, to: &Image) -> Result<()> {
        self.change(vm, &["rename", &image.to_string(), &to.to_string()]).await
    }

    pub(super) async fn size_of(&self, image: &str) -> Result<u64> {
        #[derive(Deserialize)]
        struct Info {
            size: u64,
        }
        Ok(self.json::<Info>(&["rbd", "info", image]).await?.size)
    }

    /// The ranges that `rbd diff` lists.
    pub(super) async fn diff(&self, arguments: &[&str]) -> Result<Vec<Range<u64>>> {
        #[derive(Deserialize)]
        struct Extent {
            offset: u64,
            length: u64,
        }
        let extents: Vec<Extent> = self.json(&[&["rbd", "diff"], arguments].concat()).await?;
        Ok(extents.iter().map(|extent| extent.offset..extent.offset + extent.length).collect())
    }

    pub(super) async fn usage(&self, image: &Image) -> Result<Vec<Used>> {
        #[derive(Deserialize)]
        struct Usage {
            images: Vec<Used>,
        }
        Ok(self.json::<Usage>(&["rbd", "du", &image.to_string()]).await?.images)
    }

    /// Reads the space that an image takes with its snapshots.
    pub(super) async fn measure_one(&self, image: &Image) -> Result<()> {
        let mut used: ByteSize = self.usage(image).await?.iter().map(|part| part.used_size).sum();
        // A data disk that continues in a clone would look empty, and so safe to delete.
        if image.disk().is_some_and(|which| which.name().is_some()) {
            let objects = self.diff(&["--whole-object", &image.to_string()]).await?;
            used = used.max(ByteSize::bytes(objects.iter().map(|range| range.end - range.start).sum()));
        }
        let mut memory = self.memory.lock();
        let reading = (memory.now(), used);
        memory.used.insert(image.content.clone(), reading);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{CephAccess, client::Client, names::content_of},
        *,
    };
    use crate::volumes::pool::Pool as _;
    use std::sync::Arc;
    use waifud_model::ids::NodeId;

    /// A Ceph that lists these names, and can open none of them.
    #[derive(Debug)]
    struct Listed(Mutex<Vec<String>>);

    #[async_trait::async_trait]
    impl Client for Listed {
        async fn run(&self, command: &[&str], _: &[u8]) -> Result<Vec<u8>> {
            match command[1] {
                "ls" => Ok(serde_json::to_vec(&*self.0.lock()).unwrap()),
                _ => Err(failed(command, "error opening image".to_owned())),
            }
        }
    }

    #[tokio::test]
    async fn only_an_image_that_is_still_listed_must_open() {
        let (vm, [own, other]) = (VmId::from_random([1; 16]), [1, 2].map(NodeId::from_random));
        let image = Image::new(LIVE, content_of(vm, &Which::Root(0)), 0, other);
        let ceph = Arc::new(Listed(Mutex::new(vec![image.to_string()])));
        let access = CephAccess { user: String::new(), config: "".into(), keyring: "".into() };
        let pool = RbdPool::new("ceph".parse().unwrap(), "vms", access, own, "".into());
        let pool = RbdPool { client: Arc::clone(&ceph) as Arc<dyn Client>, ..pool };
        pool.list().await.unwrap();
        assert!(cannot_open(&pool.contents(vm).await.unwrap_err()));
        *ceph.0.lock() = vec![image.on(Shelf::Trash).to_string()];
        assert!(pool.contents(vm).await.unwrap().disks.is_empty());
    }
}
