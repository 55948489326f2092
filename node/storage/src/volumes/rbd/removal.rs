//! Deletes images, also in a pool that is too full for any other change.

use super::{
    RbdPool,
    client::{failed, if_exists},
    images::{OURS, Part, cannot_open},
    names::{Image, Shelf},
};
use crate::volumes::{
    VolumeError,
    fence::Fence as _,
    work::{Result, unique},
};
use futures::future::try_join_all;
use waifud_model::ids::VmId;

impl RbdPool {
    /// Makes an image one of which only the snapshots count.
    pub(super) async fn retire(&self, vm: VmId, image: &Image) -> Result<()> {
        let old = Image { content: format!("{}+{}", image.content, unique()), ..image.on(image.shelf) };
        self.give_name(vm, image, &old).await
    }

    /// Deletes the retired images of a VM that no snapshot needs any more.
    pub(super) async fn discard_retired(&self, shelf: Shelf, vm: VmId) -> Result<()> {
        let mut unneeded = Vec::new();
        for image in self.own(shelf, Some(vm)).await?.into_iter().filter(|image| image.disk().is_none()) {
            unneeded.extend(self.parts(vm, &image).await?.iter().all(|part| part.of.is_none()).then_some(image));
        }
        self.discard(vm, &unneeded).await
    }

    /// Deletes images. Each leaves its VM in one step, because freeing its objects may take minutes.
    pub(super) async fn discard(&self, vm: VmId, images: &[Image]) -> Result<()> {
        let mut trash = Vec::new();
        for image in images {
            if self.is_stuck() {
                self.destroy_in_place(vm, image).await?;
                continue;
            }
            trash.push(image.on(Shelf::Trash));
            self.give_name(vm, image, &trash[trash.len() - 1]).await?;
        }
        if !images.is_empty() && self.list().await.map(|()| !self.memory.lock().images.contains_key(&Some(vm)))? {
            if_exists(self.text(&["rados", "rm", "--force-full", &super::fence::object_of(vm)]).await)?;
            self.forget(vm);
        }
        let _beside_others = self.trash.read().await;
        try_join_all(trash.iter().map(|image| self.destroy(image))).await.map(drop)
    }

    /// A full pool takes no new name. No sweep would find the image, so this fails unless it is gone.
    async fn destroy_in_place(&self, vm: VmId, image: &Image) -> Result<()> {
        let foreign = self.destroy(image).await?;
        self.list().await?;
        match (self.own(image.shelf, Some(vm)).await?.contains(image), foreign.first()) {
            (false, _) => Ok(()),
            (true, None) => Err(failed(
                &["rbd", "rm"],
                "Ceph still counts a client of it, which takes half a minute to end".to_owned(),
            )),
            (true, Some(snapshot)) => Err(failed(&["rbd", "rm"], format!("another program has created {snapshot}"))),
        }
    }

    /// Destroys an image of the trash, or returns the snapshots of other programs that prevent this. With clones, it stays
    /// in Ceph's own trash until the last of them is gone.
    pub(super) async fn destroy(&self, image: &Image) -> Result<Vec<String>> {
        let name = image.to_string();
        // An image whose removal was interrupted is still listed, but cannot be opened.
        let parts: Vec<Part> = match self.json(&["rbd", "snap", "ls", &name]).await {
            Err(error) if cannot_open(&error) => Vec::new(),
            parts => parts?,
        };
        let (ours, foreign): (Vec<_>, Vec<_>) = parts.iter().partition(|part| part.name.starts_with(OURS));
        for part in ours {
            self.text(&["rbd", "snap", "rm", "--no-progress", &format!("{name}@{}", part.name)]).await?;
        }
        if foreign.is_empty() {
            match self.text(&["rbd", "rm", "--no-progress", "--rbd-move-parent-to-trash-on-remove=true", &name]).await {
                // The watch of a killed program lasts half a minute, so the next sweep succeeds.
                Err(VolumeError::Ceph { message, .. }) if message.contains("still has watchers") => {}
                Err(VolumeError::Ceph { message, .. }) if message.contains("(2) No such file") => {}
                other => drop(other?),
            }
        }
        Ok(foreign.iter().map(|part| format!("{}@{}", self.spec(image), part.name)).collect())
    }
}
