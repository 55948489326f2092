//! Finds the drives and arrays of this machine, and what lies on them. It opens no drive, and no file system of a pool.

use serde::Deserialize;
use std::{
    fs, iter,
    path::{Path, PathBuf},
};
use waifud_api::drive::{Drive, DriveHealth, DriveReading};
use waifud_model::{
    name::{DeviceName, NodeName, PoolName},
    size::ByteSize,
    storage::PoolKind,
};
use waifud_storage::volumes::PoolSettings;

pub(super) const LSBLK: [&str; 4] =
    ["--json", "--bytes", "--tree", "--output=KNAME,TYPE,SIZE,MODEL,SERIAL,FSTYPE,LABEL,UUID,MOUNTPOINTS"];

#[derive(Debug, Deserialize)]
pub(super) struct Blocks {
    blockdevices: Vec<Block>,
}

/// A disk, or what is built on it. An array appears below each of its members.
#[derive(Debug, Deserialize)]
struct Block {
    kname: String,
    #[serde(rename = "type")]
    kind: String,
    size: Option<u64>,
    model: Option<String>,
    serial: Option<String>,
    fstype: Option<String>,
    label: Option<String>,
    uuid: Option<String>,
    mountpoints: Vec<Option<PathBuf>>,
    #[serde(default)]
    children: Vec<Self>,
}

/// What has the data of a pool.
#[derive(Debug, PartialEq, Eq)]
enum Store {
    Zfs(String),
    /// The UUID that all devices of a file system have.
    FileSystem(String),
}

/// `root` is `/`, except in tests.
pub(super) struct Machine<'a> {
    pub(super) root: &'a Path,
    pub(super) node: &'a NodeName,
    pub(super) blocks: &'a Blocks,
    pub(super) pools: &'a [PoolSettings],
    /// The host's devices that are whole disks, with the kernel's names of those.
    pub(super) devices: &'a [(DeviceName, String)],
}

impl Block {
    /// Itself, and all that is built on it.
    fn all(&self) -> Box<dyn Iterator<Item = &Self> + '_> {
        Box::new(iter::once(self).chain(self.children.iter().flat_map(Self::all)))
    }

    fn has(&self, store: &Store) -> bool {
        self.all().any(|block| match store {
            Store::Zfs(pool) => block.fstype.as_deref() == Some("zfs_member") && block.label.as_ref() == Some(pool),
            Store::FileSystem(uuid) => block.uuid.as_ref() == Some(uuid),
        })
    }
}

impl Machine<'_> {
    fn text(&self, path: &str) -> Option<String> {
        Some(fs::read_to_string(self.root.join(path)).ok()?.trim().to_owned())
    }

    fn all(&self) -> impl Iterator<Item = &Block> {
        self.blocks.blockdevices.iter().flat_map(Block::all)
    }

    fn store_of(&self, PoolSettings { kind, place, .. }: &PoolSettings) -> Option<Store> {
        let zpool = |dataset: &str| Some(Store::Zfs(dataset.split('/').next()?.to_owned()));
        if *kind != PoolKind::Dir {
            return zpool(place).filter(|_| *kind == PoolKind::Zfs);
        }
        let table = self.text("proc/self/mounts")?;
        let mounts = table.lines().filter_map(|line| {
            let [source, point, kind, ..] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
            Some((source, PathBuf::from(point.replace(r"\040", " ")), kind))
        });
        let (source, point, kind) = mounts
            .filter(|(_, point, _)| Path::new(place).starts_with(point))
            .max_by_key(|(_, point, _)| point.clone())?;
        if kind == "zfs" {
            return zpool(source);
        }
        self.all().find(|block| block.mountpoints.contains(&Some(point.clone())))?.uuid.clone().map(Store::FileSystem)
    }

    /// The readings of the drives themselves are left unknown.
    pub(super) fn drives(&self) -> Vec<Drive> {
        let stores = Vec::from_iter(self.pools.iter().filter_map(|pool| Some((&pool.name, self.store_of(pool)?))));
        let pools = |has: &dyn Fn(&Store) -> bool| -> Vec<PoolName> {
            stores.iter().filter(|(_, store)| has(store)).map(|(name, _)| (*name).clone()).collect()
        };
        let trimmed =
            |text: &Option<String>| text.as_ref().map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
        let mut found = Vec::<Drive>::new();
        for block in self.all().filter(|block| block.size > Some(0)) {
            let name = &block.kname;
            // Volumes of ZFS, images of Ceph and compressed memory have no device.
            let (model, reading) = match block.kind.as_str() {
                "disk" if self.root.join(format!("sys/block/{name}/device")).exists() => {
                    (trimmed(&block.model).unwrap_or_else(|| "unknown model".to_owned()), DriveReading::default())
                }
                level if level.starts_with("raid") => (level.to_owned(), self.array(name)),
                _ => continue,
            };
            if found.iter().all(|known| known.name != *name) {
                found.push(Drive {
                    node: self.node.clone(),
                    name: name.clone(),
                    model,
                    serial: trimmed(&block.serial),
                    size: block.size.map(ByteSize::bytes),
                    reading,
                    pools: pools(&|store| block.has(store)),
                    devices: self
                        .devices
                        .iter()
                        .filter(|(_, disk)| disk == name)
                        .map(|(device, _)| device.clone())
                        .collect(),
                });
            }
        }
        for entry in fs::read_dir(self.root.join("proc/spl/kstat/zfs")).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(state) = self.text(&format!("proc/spl/kstat/zfs/{name}/state")) else { continue };
            let why = (state != "ONLINE").then(|| format!("it is {}; see zpool status {name}", state.to_lowercase()));
            found.push(Drive {
                node: self.node.clone(),
                name: format!("zfs:{name}"),
                model: "zpool".to_owned(),
                serial: None,
                size: None,
                reading: of_array(why),
                pools: pools(&|store| *store == Store::Zfs(name.clone())),
                devices: Vec::new(),
            });
        }
        found
    }

    fn array(&self, name: &str) -> DriveReading {
        let value = |file: &str| self.text(&format!("sys/block/{name}/md/{file}"));
        // Without redundancy, an array has no such count.
        let why = match (value("degraded").filter(|missing| missing != "0"), value("sync_action").as_deref()) {
            (Some(missing), Some("recover")) => Some(format!("it is being rebuilt onto {missing} of its drives")),
            (Some(missing), _) => Some(format!("it lacks {missing} of its drives; see mdadm --detail /dev/{name}")),
            (None, _) => value("array_state").filter(|state| state == "broken").map(|_| "it is broken".to_owned()),
        };
        of_array(why)
    }
}

fn of_array(why: Option<String>) -> DriveReading {
    DriveReading {
        health: if why.is_some() { DriveHealth::Degraded } else { DriveHealth::Ok },
        why,
        ..DriveReading::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pools_are_found_through_arrays_btrfs_and_zfs() {
        let root = tempfile::tempdir().unwrap();
        let mounts =
            "/dev/md0 / ext4 rw\n/dev/sdc /srv/my\\040vms btrfs rw\ntank/a /tank zfs rw\nnas:/a /mnt/nas nfs4 rw";
        let disks = ["sda", "sdb", "sdc", "sdd", "sde"].map(|name| format!("sys/block/{name}/device"));
        let files = [
            ("proc/self/mounts", mounts),
            ("sys/block/md0/md/degraded", "1\n"),
            ("proc/spl/kstat/zfs/tank/state", "ONLINE\n"),
        ];
        for (path, text) in files.into_iter().chain(disks.iter().map(|path| (path.as_str(), ""))) {
            fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            fs::write(root.path().join(path), text).unwrap();
        }
        let array = json!({ "kname": "md0", "type": "raid1", "size": 1, "uuid": "r", "mountpoints": ["/"] });
        let disk = |name, more: serde_json::Value| {
            let mut disk = json!({ "kname": name, "type": "disk", "size": 1, "mountpoints": [null] });
            disk.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            disk
        };
        let all = [
            disk("sda", json!({ "children": [array] })),
            disk("sdb", json!({ "children": [array] })),
            disk("sdc", json!({ "uuid": "b", "mountpoints": ["/srv/my vms"] })),
            disk("sdd", json!({ "uuid": "b" })),
            disk("sde", json!({ "fstype": "zfs_member", "label": "tank" })),
            disk("zd0", json!({})),
        ];
        let pools = [
            ("default", "/var/lib/waifud"),
            ("big", "/srv/my vms/n1"),
            ("files", "/tank/b"),
            ("far", "/mnt/nas"),
            ("fast", "tank/c"),
        ]
        .map(|(name, place)| PoolSettings {
            name: name.parse().unwrap(),
            kind: if place.starts_with('/') { PoolKind::Dir } else { PoolKind::Zfs },
            place: place.to_owned(),
            reserve: None,
            ceph: None,
            source: None,
        });
        let blocks = &serde_json::from_value(json!({ "blockdevices": all })).unwrap();
        let machine = Machine { root: root.path(), node: &"n1".parse().unwrap(), blocks, pools: &pools, devices: &[] };
        let line = |drive: Drive| format!("{} {} {}", drive.name, drive.reading.health, json!(drive.pools));
        assert_eq!(
            Vec::from_iter(machine.drives().into_iter().map(line)),
            [
                r#"sda unknown ["default"]"#,
                r#"md0 degraded ["default"]"#,
                r#"sdb unknown ["default"]"#,
                r#"sdc unknown ["big"]"#,
                r#"sdd unknown ["big"]"#,
                r#"sde unknown ["files","fast"]"#,
                r#"zfs:tank ok ["files","fast"]"#,
            ]
        );
    }
}
