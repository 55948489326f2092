//! What a backup looks like in its repository: its files, and the tags from which its record is made. Pure.

use super::Error;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use waifud_backup::{NewBackup, Stored, TAG};
use waifud_model::{
    backup::{BackedUp, Backup, Proof},
    digest::Sha256,
    ids::ClusterId,
    name::{DiskName, NodeName, TargetName},
    node::Arch,
    size::ByteSize,
    time::Timestamp,
    vm::Vm,
};

/// The VM for `waifuctl apply`, and for people.
pub(super) const DOCUMENT: &str = "vm.json";
pub(super) const MANIFEST: &str = "waifud.json";
/// The UEFI variables, if the guest has any.
pub(super) const VARIABLES: &str = "uefi-variables.fd";
/// The state of its TPM, as swtpm keeps it, if it has one.
pub(super) const TPM: &str = "tpm2-00.permall";
/// The cluster's state, as `waifuctl cluster backup` writes it, with the password of the repository.
pub(super) const STATE: &str = "cluster.age";
/// restic's host for backups of that state. No VM has a dot in its name.
pub(super) const STATE_HOST: &str = "waifud.cluster";

/// Raised if an older waifud would restore a backup wrongly.
const FORMAT: u32 = 1;

pub(super) fn disk_file(disk: Option<&DiskName>) -> String {
    disk.map_or_else(|| "root.raw".to_owned(), |name| format!("disk-{name}.raw"))
}

/// The name of the data disk that is in this file.
pub(super) fn data_disk(file: &str) -> Option<&str> {
    file.strip_prefix("disk-")?.strip_suffix(".raw")
}

/// Everything that a restore needs besides the disks.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Manifest {
    format: u32,
    pub(super) arch: Arch,
    /// The record, with the disks that the backup has.
    pub(super) vm: Vm,
}

impl Manifest {
    pub(super) const fn new(arch: Arch, vm: Vm) -> Self {
        Self { format: FORMAT, arch, vm }
    }

    pub(super) fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let manifest: Self = serde_json::from_slice(bytes).map_err(|error| Error::Manifest(Some(error)))?;
        if manifest.format == FORMAT { Ok(manifest) } else { Err(Error::Manifest(None)) }
    }
}

#[derive(Debug)]
pub(super) struct Label<'a> {
    pub(super) cluster: ClusterId,
    pub(super) history: u64,
    pub(super) node: &'a NodeName,
    pub(super) order: u64,
    pub(super) scheduled: bool,
    pub(super) of: Option<BackedUp>,
    pub(super) disks: Vec<(String, u64)>,
}

impl Label<'_> {
    pub(super) fn host(&self) -> String {
        self.of.as_ref().map_or_else(|| STATE_HOST.to_owned(), |of| of.name.to_string())
    }

    pub(super) fn tags(&self) -> Vec<String> {
        let Self { cluster, history, node, order, scheduled, of, disks } = self;
        let mut tags = vec![format!("cluster={cluster}"), format!("node={node}"), format!("order={order}")];
        tags.extend((*history != 0).then(|| format!("history={history}")));
        tags.extend(scheduled.then(|| "scheduled".to_owned()));
        if let Some(BackedUp { vm, guest, live, frozen, .. }) = of {
            tags.extend([format!("vm={vm}"), format!("guest={guest}")]);
            tags.extend(
                [(live, "live"), (frozen, "frozen")].into_iter().filter(|(is, _)| **is).map(|(_, tag)| tag.to_owned()),
            );
        }
        tags.extend(disks.iter().map(|(file, size)| format!("disk={file}:{size}")));
        tags
    }
}

fn values<'a>(stored: &'a Stored, key: &'a str) -> impl Iterator<Item = &'a str> {
    stored.tags.iter().filter_map(move |tag| tag.strip_prefix(key)?.strip_prefix('='))
}

/// The value of a tag such as `node=n1`.
pub(super) fn value<T: std::str::FromStr>(stored: &Stored, key: &str) -> Option<T> {
    values(stored, key).next()?.parse().ok()
}

/// The cluster that made a backup, and its history.
pub(super) fn origin(stored: &Stored) -> (ClusterId, u64) {
    (value(stored, "cluster").unwrap_or_default(), value(stored, "history").unwrap_or_default())
}

/// Whether a schedule made it.
pub(super) fn is_scheduled(stored: &Stored) -> bool {
    stored.tags.iter().any(|tag| tag == "scheduled")
}

/// The tags for a copy of a backup, or of one of its copies.
pub(super) fn copy_tags(source: &Stored, original: Sha256, scheduled: bool) -> Vec<String> {
    let is_inherited = |tag: &&String| !["scheduled", TAG].contains(&tag.as_str()) && !tag.starts_with("copy_of=");
    let mut tags: Vec<_> = source.tags.iter().filter(is_inherited).cloned().collect();
    tags.push(format!("copy_of={original}"));
    tags.extend(scheduled.then(|| "scheduled".to_owned()));
    tags
}

/// The snapshot that says that a backup is kept. It has a host of its own, because `restic forget` counts the snapshots of each
/// host. It is a moment older than the backup, so that restic never takes it for `latest`.
pub(super) fn mark(backup: &Stored) -> NewBackup {
    NewBackup {
        host: format!("kept.{:.8}", backup.id),
        time_ms: backup.time_ms.saturating_sub(1),
        tags: vec![format!("keeps={}", backup.id)],
        files: Vec::new(),
        parent: None,
    }
}

/// The backup that a snapshot marks as kept.
pub(super) fn kept_by(stored: &Stored) -> Option<Sha256> {
    value(stored, "keeps")
}

pub(super) fn marked(all: &[Stored]) -> BTreeSet<Sha256> {
    all.iter().filter_map(kept_by).collect()
}

/// The record of a snapshot; none if its tags are not those of a backup.
pub(super) fn record(stored: &Stored, target: &TargetName, foreign: bool) -> Option<Backup> {
    let has = |flag: &str| stored.tags.iter().any(|tag| tag == flag);
    let of = match stored.host.as_str() {
        STATE_HOST => None,
        name => Some(BackedUp {
            vm: value(stored, "vm")?,
            guest: value(stored, "guest")?,
            name: name.parse().ok()?,
            live: has("live"),
            frozen: has("frozen"),
            labels: None,
            by_scope: false,
        }),
    };
    let disk = |tag: &str| {
        let (file, size) = tag.split_once(':')?;
        Some((file.to_owned(), ByteSize::bytes(size.parse().ok()?)))
    };
    Some(Backup {
        id: stored.id.parse().ok()?,
        target: target.clone(),
        of,
        node: value(stored, "node")?,
        at: Timestamp(stored.time_ms),
        order: value(stored, "order")?,
        scheduled: is_scheduled(stored) && !foreign,
        disks: values(stored, "disk").filter_map(disk).collect(),
        size: ByteSize::bytes(stored.size),
        added: ByteSize::bytes(stored.added),
        proof: Proof::default(),
        deleted: false,
        foreign,
        copy_of: value(stored, "copy_of"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconcile::samples;

    #[test]
    fn only_backups_of_this_cluster_can_expire() {
        let vm = samples::vm(1);
        let ours = ClusterId::from_random([1; 16]);
        let of = Some(BackedUp {
            vm: vm.id,
            guest: samples::vm(2).id,
            name: vm.name,
            live: true,
            frozen: false,
            labels: None,
            by_scope: false,
        });
        let node = "n1".parse().unwrap();
        let disks = vec![(disk_file(None), 512)];
        let label = Label { cluster: ours, history: 3, node: &node, order: 7, scheduled: true, of: of.clone(), disks };
        let stored =
            Stored { id: "ab".repeat(32), host: label.host(), time_ms: 5, tags: label.tags(), size: 9, added: 3 };
        let [mine, foreign] = [false, true].map(|foreign| record(&stored, &"nas".parse().unwrap(), foreign).unwrap());
        assert_eq!(origin(&stored), (ours, 3));
        assert_eq!((mine.scheduled, foreign.scheduled), (true, false));
        assert_eq!((mine.of, mine.order, mine.disks["root.raw"].as_bytes()), (of, 7, 512));
        assert!(record(&Stored { tags: Vec::new(), ..stored }, &mine.target, false).is_none());
    }

    #[test]
    fn manifest_of_a_newer_format_is_refused() {
        let mut manifest = Manifest::new(Arch::X86_64, samples::vm(1));
        assert_eq!(Manifest::parse(&serde_json::to_vec(&manifest).unwrap()).unwrap().vm, manifest.vm);
        manifest.format += 1;
        assert!(Manifest::parse(&serde_json::to_vec(&manifest).unwrap()).is_err());
    }
}
