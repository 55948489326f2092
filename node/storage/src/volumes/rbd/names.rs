//! What the images of a pool are called. Pure.
//!
//! ```text
//!   waifud-<shelf>_<content>_<epoch>_<node>_<time>-<mark>
//!
//!   shelf     vm, deleted, moved-<move>, template, or trash
//!   content   a disk's file name without .qcow2, and with +<hex> if only its snapshots count; or a template's file name
//!   epoch     how many failovers the VM had had
//!   node      the only node that may use it
//!   time      when it got this name, in hexadecimal milliseconds
//!   mark      the move that it was lent for, or a random number: no name is given twice
//! ```

use crate::volumes::{Which, names::SUFFIX, pool::Area, work::unique};
use std::{fmt, path::PathBuf};
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_model::{
    ids::{NodeId, VmId},
    time::Timestamp,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shelf {
    Of(Area),
    Template,
    /// It is being deleted, or is a template that is being written.
    Trash,
}

pub(super) const LIVE: Shelf = Shelf::Of(Area::Live);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Image {
    pub(super) shelf: Shelf,
    pub(super) content: String,
    pub(super) epoch: u32,
    pub(super) node: NodeId,
    pub(super) at: Timestamp,
    pub(super) mark: String,
}

pub(super) fn content_of(vm: VmId, which: &Which) -> String {
    which.file(vm).trim_end_matches(SUFFIX).to_owned()
}

/// What stands for the disk in the image `pool/name` under all its names. It is what a guest "has open".
pub fn ceph_path(image: &str) -> PathBuf {
    let ours = image.split_once('/').and_then(|(pool, name)| Some(format!("{pool}/{}", Image::parse(name)?.content)));
    format!("rbd:{}", ours.as_deref().unwrap_or(image)).into()
}

impl Image {
    pub(super) fn new(shelf: Shelf, content: String, epoch: u32, node: NodeId) -> Self {
        Self { shelf, content, epoch, node, at: SystemClock.now(), mark: unique()[..8].to_owned() }
    }

    /// The same under a new name.
    pub(super) fn on(&self, shelf: Shelf) -> Self {
        Self::new(shelf, self.content.clone(), self.epoch, self.node)
    }

    /// None for every name that waifud does not give.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let [shelf, content, epoch, node, end] = name.strip_prefix("waifud-")?.split('_').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let shelf = match shelf {
            "vm" => LIVE,
            "deleted" => Shelf::Of(Area::Deleted),
            "template" => Shelf::Template,
            "trash" => Shelf::Trash,
            _ => Shelf::Of(Area::Moved(shelf.strip_prefix("moved-")?.parse().ok()?)),
        };
        let (at, mark) = end.split_once('-')?;
        let (at, mark) = (Timestamp(u64::from_str_radix(at, 16).ok()?), mark.to_owned());
        let image =
            Self { shelf, content: content.to_owned(), epoch: epoch.parse().ok()?, node: node.parse().ok()?, at, mark };
        (image.to_string() == name).then_some(image)
    }

    /// The disk that it is or was.
    pub(super) fn origin(&self) -> Option<(VmId, Which)> {
        let is_of_vm = matches!(self.shelf, Shelf::Of(_));
        Which::of_file(&format!("{}{SUFFIX}", self.content.split('+').next()?)).filter(|_| is_of_vm)
    }

    /// The disk that it is; none if only its snapshots count.
    pub(super) fn disk(&self) -> Option<Which> {
        self.origin().filter(|_| !self.content.contains('+')).map(|(_, which)| which)
    }
}

impl fmt::Display for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { shelf, content, epoch, node, at: Timestamp(at), mark } = self;
        let shelf = match shelf {
            Shelf::Of(Area::Live) => "vm".to_owned(),
            Shelf::Of(Area::Deleted) => "deleted".to_owned(),
            Shelf::Of(Area::Moved(id)) => format!("moved-{id}"),
            Shelf::Template => "template".to_owned(),
            Shelf::Trash => "trash".to_owned(),
        };
        write!(f, "waifud-{shelf}_{content}_{epoch}_{node}_{at:x}-{mark}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_has_one_path_under_all_its_names() {
        let vm = VmId::from_random([1; 16]);
        let first = Image::new(LIVE, content_of(vm, &Which::Root(2)), 0, NodeId::from_random(1));
        let later = Image { epoch: 7, node: NodeId::from_random(2), ..first.on(Shelf::Of(Area::Deleted)) };
        for image in [first, later] {
            assert_eq!(Image::parse(&image.to_string()).unwrap().origin(), Some((vm, Which::Root(2))));
            assert_eq!(ceph_path(&format!("vms/{image}")), PathBuf::from(format!("rbd:vms/{vm}.2")));
            assert_eq!(Image::parse(&format!("{image}_copy")), None);
        }
        assert_eq!(ceph_path("vms/vm-100-disk-0"), PathBuf::from("rbd:vms/vm-100-disk-0"));
    }
}
