//! Imports the libvirt domain that a VM's record names. The cluster has the record before the domain is touched, and the
//! VM gets the disks after the domain is gone. So at every moment exactly one of them can run, or will without further help.
//!
//! ```text
//!   shut the guest down ─► note its XML and UEFI variables ─► undefine ─► note the disks ─► note that it is done
//! ```

mod release;

use crate::jobs::{JobError, Jobs, Pair, Result, queue::Queue};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use waifud_common::causes::chain;
use waifud_hypervisor::{
    DomainState, ForeignChange, ForeignDomain, PauseReason,
    import::{self, Host, Reading},
    tpm_file,
};
use waifud_model::{
    import::{Imported, UserDisk},
    node::Node,
    state::ClusterInfo,
    template::ImageFormat,
    vm::Vm,
};
use waifud_storage::volumes::{DomainNote, Which, backing_files};

/// How often the power button is pressed: a guest that is still booting ignores it.
const ASK_AGAIN: Duration = Duration::from_secs(10);

/// What to do next with a domain that is still there.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    /// Send this to the guest. It is never forced off: its user has not agreed to lose data.
    Ask(&'static [ForeignChange]),
    Undefine,
    /// A user has to act, for this reason.
    Wait(&'static str),
}

fn next(domain: &ForeignDomain, imported: &Imported) -> Next {
    if !import::disk_paths(domain).into_iter().eq(imported.disks().map(|disk| disk.path.as_str())) {
        return Next::Wait("has other disks than at the import");
    }
    match domain.state {
        DomainState::Off(_) if domain.saved => Next::Wait("has saved its memory; start it with virsh"),
        DomainState::Off(_) => Next::Undefine,
        DomainState::Running => Next::Ask(&[ForeignChange::ShutDown]),
        DomainState::Paused(PauseReason::Asked) => Next::Ask(&[ForeignChange::Resume, ForeignChange::ShutDown]),
        DomainState::Paused(_) => Next::Wait("is paused for a job of libvirt or by a disk error, or sleeps"),
        DomainState::ShuttingDown => Next::Ask(&[]),
    }
}

impl Jobs {
    /// Continues the import of a VM's domain, if it has one. Returns what it waits for. The caller has locked the disks.
    pub(crate) async fn import_domain(&self, vm: &Vm, queue: &Queue) -> Result<Option<String>> {
        let Some(imported) = &vm.spec.hardware.imported else { return Ok(None) };
        if self.pools.domain_note(vm.id, DomainNote::Imported).await?.is_some() {
            return Ok(None);
        }
        // A guest that was started just before its definition went is still there afterwards.
        while let Some(domain) = self.hypervisor.foreign_domain(imported.uuid).await? {
            let why = match next(&domain, imported) {
                Next::Undefine => {
                    self.note_domain(vm, &domain).await?;
                    self.hypervisor.change_foreign(domain.uuid, ForeignChange::Undefine).await?;
                    continue;
                }
                Next::Ask(changes) => {
                    if queue.state().asked_domain.is_none_or(|at| at.elapsed() >= ASK_AGAIN) {
                        for change in changes {
                            self.hypervisor.change_foreign(domain.uuid, *change).await?;
                        }
                        queue.state().asked_domain = Some(Instant::now());
                    }
                    "was asked to shut down; if it does not, shut it down from inside"
                }
                Next::Wait(why) => why,
            };
            return Ok(Some(format!(
                "domain {} {why}. To give up the import: waifuctl release {}",
                domain.name, vm.name
            )));
        }
        self.pools.import_in_place(vm.id, &Which::Root(1), &imported.root).await?;
        for (record, disk) in &imported.data {
            self.pools.import_in_place(vm.id, &Which::Data(record.into()), disk).await?;
        }
        self.pools.set_domain_note(vm.id, DomainNote::Imported, import::hardware_summary(&vm.spec)).await?;
        tracing::info!(vm = %vm.id, domain = imported.domain, "took over a libvirt domain");
        Ok(None)
    }

    async fn note_domain(&self, vm: &Vm, domain: &ForeignDomain) -> Result<()> {
        // A guest that was never started has neither part.
        let pair = Pair::read(import::variables_file(&domain.xml), tpm_file(domain.uuid)).await?;
        if pair != Pair::default() {
            self.pools.keep_variables(vm.id, 1, pair.pack()).await?;
        }
        Ok(self.pools.set_domain_note(vm.id, DomainNote::Original, domain.xml.to_string()).await?)
    }

    /// The foreign domains of this node, or only the one with this UUID, each with the VM that it would become.
    pub async fn importable(&self, node: &Node, only: Option<&str>) -> Result<Vec<(ForeignDomain, Reading)>> {
        let ClusterInfo { cidr, feature_level, .. } =
            self.consensus.read(|view| view.cluster()).await?.ok_or(JobError::NotReady)?;
        let host = Host {
            arch: node.capacity.arch,
            threads: node.capacity.threads,
            cidr,
            name: node.name.as_str(),
            feature_level,
        };
        let mut domains = self.hypervisor.foreign_domains().await?;
        let mut users = BTreeMap::<_, Vec<_>>::new();
        for domain in &domains {
            domain.paths.values().for_each(|path| users.entry(path.clone()).or_default().push(domain.name.clone()));
        }
        let ours = self.pools.inventory().await?;
        let ours: BTreeMap<_, _> = ours.iter().filter_map(|disk| Some((disk.path.to_str()?, disk))).collect();
        let mut found = Vec::new();
        domains.retain(|domain| only.is_none_or(|uuid| uuid == domain.uuid.to_string()));
        for domain in domains {
            let mut reading = import::read(&domain, &self.hypervisor.foreign_details(domain.uuid).await?, host);
            let mut disks = Vec::new();
            if let Some(Imported { root, data, .. }) = reading.spec.hardware.imported.as_deref_mut() {
                disks.push(root);
                disks.extend(data.iter_mut().map(|(_, disk)| disk));
            }
            for disk in disks {
                let other = users.get(&disk.path).into_iter().flatten().find(|name| **name != domain.name);
                let obstacle = match (other, ours.get(disk.path.as_str())) {
                    (Some(other), _) => Some(format!("domain {other} has its disk {} too", disk.path)),
                    (_, Some(known)) => {
                        Some(format!("waifuctl disk list has its disk {} as {}", disk.path, known.name()))
                    }
                    (None, None) => examine(disk).await.err(),
                };
                reading.findings.obstacles.extend(obstacle);
            }
            found.push((domain, reading));
        }
        Ok(found)
    }
}

/// Checks that this daemon sees a disk, and adds its backing files.
async fn examine(disk: &mut UserDisk) -> std::result::Result<(), String> {
    let found = tokio::fs::metadata(&disk.path).await.map_err(|error| {
        format!("waifud cannot find its disk {}: {error}; its service has a /tmp and a /var/tmp of its own", disk.path)
    })?;
    if found.is_file() && disk.format == ImageFormat::Qcow2 {
        disk.backing = backing_files(&disk.path).await.map_err(|error| chain(&error))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_hypervisor::{OffReason, import::samples};

    #[test]
    fn domain_goes_only_if_it_is_off_and_unchanged() {
        let imported = samples::spec(samples::WINDOWS).hardware.imported.unwrap();
        let mut domain = samples::domain(samples::WINDOWS);
        assert_eq!(next(&domain, &imported), Next::Ask(&[ForeignChange::ShutDown]));
        domain.state = DomainState::Off(OffReason::ShutDown);
        assert_eq!(next(&domain, &imported), Next::Undefine);
        assert!(matches!(next(&ForeignDomain { saved: true, ..domain.clone() }, &imported), Next::Wait(_)));
        // As after an external snapshot: the file of the import is outdated now.
        domain.paths.insert("vda".to_owned(), "/overlay.qcow2".to_owned());
        assert!(matches!(next(&domain, &imported), Next::Wait(_)));
    }
}
