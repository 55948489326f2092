//! Warns in time of faults in the host's packages: firmware that Debian 13 drops, and a ZFS that damages encrypted snapshots.

use async_trait::async_trait;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};
use tokio::process::Command;
use waifud_api::doctor::{Check, Finding};
use waifud_common::causes::chain;
use waifud_consensus::Handle;
use waifud_control::ports::Probe;
use waifud_model::{
    hardware::Firmware,
    ids::NodeId,
    import::Loader,
    name::{PoolName, VmName},
    storage::{PoolKind, SourceKind},
};
use waifud_storage::volumes::PoolSettings;

#[derive(Debug)]
pub(super) struct KnownFaults {
    pub(super) me: NodeId,
    pub(super) consensus: Handle,
    pub(super) pools: Vec<PoolSettings>,
}

#[async_trait]
impl Probe for KnownFaults {
    fn check(&self) -> Check {
        Check::Packages
    }

    async fn findings(&self) -> Vec<Finding> {
        let me = self.me;
        let on_zfs = self.pools.iter().filter(|pool| pool.kind == PoolKind::Zfs);
        let mut datasets = BTreeMap::from_iter(on_zfs.map(|pool| (pool.name.clone(), pool.place.clone())));
        let mut found = match self.consensus.read(move |view| Ok((view.vms_on(me)?, view.settings()?.pools))).await {
            Ok((vms, pools)) => {
                let on_zfs = pools.into_iter().filter(|pool| pool.is_on(me) && pool.source.kind == SourceKind::Zfs);
                datasets.extend(on_zfs.map(|pool| (pool.name, pool.source.place)));
                let with_uefi = vms.iter().filter(|vm| vm.spec.hardware.firmware == Firmware::Uefi);
                let pinned = with_uefi.filter_map(|vm| Some((&vm.name, vm.spec.hardware.inherited.loader.as_ref()?)));
                pinned.filter_map(|(name, loader)| firmware(name, loader, Path::new("/var/lib/dpkg"))).collect()
            }
            Err(error) => vec![Finding::unknown(Check::Packages, chain(&error))],
        };
        let version = fs::read_to_string("/sys/module/zfs/version").unwrap_or_default();
        for (pool, dataset) in datasets.iter().filter(|_| damages_snapshots(&version)) {
            found.extend(encrypted(pool, dataset, version.trim()).await);
        }
        found
    }
}

/// An imported guest keeps its build of UEFI, because its variables fit no other. Debian 13 has only the builds of 4 MB.
fn firmware(vm: &VmName, loader: &Loader, dpkg: &Path) -> Option<Finding> {
    let named = || std::iter::once(&loader.code).chain(&loader.template);
    if let Some(missing) = named().find(|file| !Path::new(file).exists()) {
        let seen = format!("{vm} needs the firmware {missing}, which this node lacks");
        let remedy = "copy that file from a machine with Debian 12, or from its package ovmf";
        return Some(Finding::wrong(Check::Packages, seen, "its guest cannot start", remedy));
    }
    let [packaged, kept] =
        ["info/ovmf.list", "diversions"].map(|file| fs::read_to_string(dpkg.join(file)).unwrap_or_default());
    let has = |list: &str, file: &str| list.lines().any(|line| line == file);
    let linked = named().filter_map(|file| Some(fs::canonicalize(file).ok()?.to_str()?.to_owned()));
    let mut files: BTreeSet<_> = named().cloned().chain(linked).collect();
    files.retain(|file| !file.contains("_4M") && has(&packaged, file) && !has(&kept, file));
    let keep = Vec::from_iter(files.iter().map(|file| format!("dpkg-divert --local --no-rename {file}")));
    (!keep.is_empty()).then(|| {
        let seen = format!("{vm} needs the firmware {}, which the upgrade to Debian 13 removes", loader.code);
        Finding::warning(
            Check::Packages,
            seen,
            "its guest could not start then",
            format!("keep it: {}", keep.join("; ")),
        )
    })
}

/// Whether sending snapshots of an encrypted dataset can damage them: <https://github.com/openzfs/zfs/issues/12014>.
fn damages_snapshots(version: &str) -> bool {
    let numbers: Vec<u32> = version.trim().split(['.', '-']).take(3).filter_map(|part| part.parse().ok()).collect();
    matches!(numbers[..], [2, 0 | 1, _] | [2, 2, ..8] | [2, 3, ..3])
}

async fn encrypted(pool: &PoolName, dataset: &str, version: &str) -> Option<Finding> {
    // The check of the pools reports a dataset that cannot be read.
    let asked = Command::new("zfs").args(["get", "-Ho", "value", "encryption", dataset]).kill_on_drop(true).output();
    asked.await.ok()?.stdout.starts_with(b"aes").then(|| {
        Finding::warning(
            Check::Packages,
            format!("pool {pool} is encrypted, and ZFS {version} has a known fault with that"),
            "backups, replicas and moves can damage its snapshots, and then fail",
            "install ZFS 2.2.8, 2.3.3 or newer, and reboot; Debian 13 has that, but the backports of Debian 12 do not",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_firmware_is_named_until_it_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().canonicalize().unwrap().join(name).to_str().unwrap().to_owned();
        let found = |name| {
            let loader = Loader { code: path(name), template: None, secure: false };
            firmware(&"old".parse().unwrap(), &loader, dir.path()).map(|finding| finding.seen)
        };
        assert!(found("CODE.fd").unwrap().ends_with("which this node lacks"));
        fs::create_dir(path("info")).unwrap();
        let files = ["CODE.fd", "CODE_4M.fd"].map(path);
        files.iter().for_each(|file| fs::write(file, "").unwrap());
        fs::write(path("info/ovmf.list"), files.join("\n")).unwrap();
        assert!(found("CODE.fd").unwrap().contains("Debian 13"));
        assert_eq!(found("CODE_4M.fd"), None);
        fs::write(path("diversions"), format!("{0}\n{0}.distrib\n:\n", files[0])).unwrap();
        assert_eq!(found("CODE.fd"), None);
    }

    #[test]
    fn only_unmended_versions_of_zfs_are_named() {
        let versions = ["2.1.11-1+deb12u1\n", "2.2.7-1~bpo12+1", "2.2.8-1", "2.3.2-2", "2.3.3-1", "2.4.0-1", ""];
        assert_eq!(versions.map(damages_snapshots), [true, true, false, true, false, false, false]);
    }
}
