//! Imports the libvirt domain that a VM's record names. The cluster has the record before the domain is touched, and the
//! VM gets the disks after the domain is gone. So at every moment exactly one of them can run, or will without further help.
//!
//! ```text
//!   shut the guest down ─► note its XML and UEFI variables ─► undefine ─► note the disks ─► note that it is done
//! ```

mod release;

use crate::{
    jobs::{JobError, Jobs, Pair, Result},
    reconcile::Import,
};
use std::collections::BTreeMap;
use waifud_common::causes::chain;
use waifud_hypervisor::{
    ForeignChange, ForeignDomain,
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

impl Jobs {
    /// How far the import of a VM's domain has got.
    pub(crate) async fn import(&self, vm: &Vm) -> Result<Import> {
        let Some(imported) = &vm.spec.hardware.imported else { return Ok(Import::Done) };
        // A VM that is moving has its disks, and the note that shows this may already be gone.
        if vm.moves.current.is_some() || self.pools.domain_note(vm.id, DomainNote::Imported).await?.is_some() {
            return Ok(Import::Done);
        }
        Ok(self
            .hypervisor
            .foreign_domain(imported.uuid)
            .await?
            .map_or(Import::Disks, |domain| Import::Domain(domain.into())))
    }

    pub(crate) async fn ask_domain(&self, vm: &Vm, change: ForeignChange) -> Result<()> {
        let Some(imported) = &vm.spec.hardware.imported else { return Ok(()) };
        Ok(self.hypervisor.change_foreign(imported.uuid, change).await?)
    }

    pub(crate) async fn undefine_domain(&self, vm: &Vm) -> Result<()> {
        let Import::Domain(domain) = self.import(vm).await? else { return Ok(()) };
        self.note_domain(vm, &domain).await?;
        self.ask_domain(vm, ForeignChange::Undefine).await
    }

    pub(crate) async fn take_domains_disks(&self, vm: &Vm) -> Result<()> {
        let Some(imported) = &vm.spec.hardware.imported else { return Ok(()) };
        self.pools.import_in_place(vm.id, &Which::Root(1), &imported.root).await?;
        for (record, disk) in &imported.data {
            self.pools.import_in_place(vm.id, &Which::Data(record.into()), disk).await?;
        }
        self.pools.set_domain_note(vm.id, DomainNote::Imported, import::hardware_summary(&vm.spec)).await?;
        tracing::info!(vm = %vm.id, domain = imported.domain, "took over a libvirt domain");
        Ok(())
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
