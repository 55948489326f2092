//! Gives a VM back to libvirt. Its record stays until the plain domain exists, so an interrupted release goes on by itself.
//!
//! ```text
//!   note the new XML and the UEFI variables ─► undefine ours ─► take the disks out of the pools ─► define ─► start
//! ```

use crate::jobs::{JobError, Jobs, Pair, Result};
use std::path::Path;
use uuid::Uuid;
use waifud_common::causes::chain;
use waifud_control::ports::ReleasePlan;
use waifud_hypervisor::{
    Element, ForeignChange, HypervisorError,
    import::{self, Place, PlainDomain},
    tpm_file,
};
use waifud_model::{
    storage::DiskSet,
    vm::{Desired, Vm},
};
use waifud_storage::volumes::{DataVolume, DomainNote, Which};

/// Where libvirt's users keep disks. Those from pools go there.
const IMAGES: &str = "/var/lib/libvirt/images";

/// The name and the UUID of the plain domain.
fn identity(vm: &Vm) -> (&str, Uuid) {
    match &vm.spec.hardware.imported {
        Some(imported) => (&imported.domain, imported.uuid),
        None => (vm.name.as_str(), vm.guest_id().neutral_uuid()),
    }
}

/// A name for files that no other VM's release has used.
fn unique(vm: &Vm) -> String {
    let id = vm.id.to_string();
    format!("{}-{}", vm.name, id.rsplit('-').next().unwrap_or(&id))
}

fn parse(xml: &str) -> Result<Element> {
    Ok(Element::parse(xml).map_err(|source| HypervisorError::Failed { what: "read a domain", source })?)
}

impl Jobs {
    /// Checks that a VM can be released, and changes nothing.
    pub async fn plan_release(&self, vm: &Vm) -> Result<ReleasePlan> {
        let (name, uuid) = identity(vm);
        let mut plan = ReleasePlan { domain: name.to_owned(), changes: Vec::new() };
        if self.is_importing(vm).await? {
            plan.changes.push("the import is given up, and the domain stays as it was".to_owned());
            return Ok(plan);
        }
        let others = self.hypervisor.foreign_domains().await?;
        if let Some(other) = others.iter().find(|other| other.name == name || other.uuid == uuid) {
            return Err(JobError::DomainInTheWay(other.name.clone()));
        }
        if vm.desired != Desired::Stopped {
            plan.changes.push("its guest is shut down, by force if it ignores that, and started again".to_owned());
        }
        let places = self.final_places(vm).await?;
        self.plain_domain(vm, &places, &mut plan.changes).await?;
        let moved: Vec<_> = places.into_iter().filter(|(_, place)| place.is_from_pool).collect();
        let disks: Vec<_> = moved.iter().map(|(which, _)| which.clone()).collect();
        self.pools.check_room_to_hand_over(vm.id, &disks, Path::new(IMAGES)).await?;
        for (which, Place { path, .. }) in moved {
            plan.changes.push(format!("its disk {} becomes {path}", which.name().map_or("root", |name| name.as_str())));
        }
        let snapshots = self.pools.snapshots(vm.id).await?.iter().filter(|one| one.is_lasting()).count();
        plan.changes.extend((snapshots > 0).then(|| format!("its snapshots are deleted: it has {snapshots}")));
        Ok(plan)
    }

    async fn is_importing(&self, vm: &Vm) -> Result<bool> {
        Ok(vm.spec.hardware.imported.is_some() && self.pools.domain_note(vm.id, DomainNote::Imported).await?.is_none())
    }

    /// Where the disks of a VM will be, the root disk first.
    async fn final_places(&self, vm: &Vm) -> Result<Vec<(Which, Place)>> {
        let created = self.pools.places(vm.id).await?;
        let mut outside = self.pools.user_disks(vm.id).await?;
        let place = |(which, ..): (Which, _, _)| {
            // A data disk may be called `root`, but its slot is part of the name.
            let part = match &which {
                Which::Root(_) => String::new(),
                Which::Data(data) => format!("-{}-{}", data.slot + 1, data.name),
            };
            let place = match outside.remove(&which) {
                Some(disk) => Place { path: disk.path, is_from_pool: false },
                None => Place { path: format!("{IMAGES}/{}{part}.qcow2", unique(vm)), is_from_pool: true },
            };
            if created.contains_key(&which) { Ok((which, place)) } else { Err(JobError::NotReady) }
        };
        Which::all(&DiskSet::of(vm)).into_iter().map(place).collect()
    }

    /// The definition from before the import if it still describes the VM, otherwise one that is made from waifud's.
    async fn plain_domain(&self, vm: &Vm, places: &[(Which, Place)], changes: &mut Vec<String>) -> Result<Element> {
        let summary = self.pools.domain_note(vm.id, DomainNote::Imported).await?;
        let original = self.pools.domain_note(vm.id, DomainNote::Original).await?;
        let hardware = &vm.spec.hardware;
        // A disk that was attached since has the place of another one in that definition, even if it has its name.
        let has_same_disks = hardware.imported.as_ref().is_some_and(|imported| {
            imported.data.iter().map(|(disk, _)| DataVolume::from(disk)).eq(hardware.disks.iter().map(DataVolume::from))
        });
        let is_unchanged = has_same_disks && summary == Some(import::hardware_summary(&vm.spec));
        let plain = match original {
            Some(original) if is_unchanged => {
                changes.push("the domain gets the definition that it had before the import".to_owned());
                PlainDomain(parse(&original)?)
            }
            _ => {
                let own = parse(&self.hypervisor.definition(vm.id).await?.ok_or(JobError::NotReady)?)?;
                let network = PlainDomain::NETWORK;
                let keeps_card = hardware.bridges.is_empty() && self.hypervisor.has_network(network).await?;
                changes.push("the domain gets the hardware that the VM has now, with an empty CD drive".to_owned());
                changes.push(match keeps_card {
                    true => format!("its network card moves to libvirt's network {network}"),
                    false => "it loses its card in the cluster's network".to_owned(),
                });
                for (bridge, vlans) in hardware.cards().filter_map(|(bridge, vlans)| Some((bridge, vlans?))) {
                    changes.push(format!(
                        "its card on {bridge}:{vlans} is disconnected; give it its VLANs, and set its link up"
                    ));
                }
                changes.extend(
                    (!hardware.devices.is_empty()).then(|| "it keeps its devices, except those on USB".to_owned()),
                );
                // Debian defines this network, but does not start it.
                if keeps_card && !self.hypervisor.is_network_active(network).await? {
                    changes.push(format!(
                        "that network is not active, so the domain cannot start; first run `virsh net-start {network}` \
                         on the node"
                    ));
                }
                let (name, uuid) = identity(vm);
                PlainDomain::of_own(own, name, uuid, &unique(vm), keeps_card).with_nesting(hardware.nested)
            }
        };
        let places: Vec<_> = places.iter().map(|(_, place)| place.clone()).collect();
        Ok(plain.with_disks(&places).ok_or(JobError::NotReady)?.0)
    }

    /// Makes the plain domain. The guest is off, and the caller has locked the disks.
    pub async fn release(&self, vm: &Vm, start: bool) -> Result<()> {
        if self.pools.domain_note(vm.id, DomainNote::Released).await?.is_some() {
            return Ok(());
        }
        let (name, uuid) = identity(vm);
        if self.is_importing(vm).await? {
            if self.hypervisor.foreign_domain(uuid).await?.is_none()
                && let Some(original) = self.pools.domain_note(vm.id, DomainNote::Original).await?
            {
                self.hypervisor.define_foreign(original).await?;
            }
        } else if self.pools.places(vm.id).await?.is_empty() {
            // An earlier run has finished, and has removed its notes.
            return Ok(());
        } else {
            self.define_plain(vm).await?;
        }
        self.hypervisor.change_foreign(uuid, ForeignChange::Autostart(vm.spec.autostart)).await?;
        if start && let Err(error) = self.hypervisor.change_foreign(uuid, ForeignChange::Start).await {
            // The domain is complete, and its user can mend it with libvirt's tools.
            self.report(vm.id, format!("domain {name} is defined, but did not start: {}", chain(&error)));
        }
        Ok(self.pools.set_domain_note(vm.id, DomainNote::Released, String::new()).await?)
    }

    async fn define_plain(&self, vm: &Vm) -> Result<()> {
        let places = self.final_places(vm).await?;
        let xml = match self.pools.domain_note(vm.id, DomainNote::Plain).await? {
            Some(noted) => parse(&noted)?,
            None => {
                let xml = self.plain_domain(vm, &places, &mut Vec::new()).await?;
                self.pools.keep_variables(vm.id, vm.disk_life, self.variables(vm.id, vm.disk_life).await?).await?;
                self.pools.set_domain_note(vm.id, DomainNote::Plain, xml.to_string()).await?;
                xml
            }
        };
        self.hypervisor.undefine(vm.id).await?;
        for (which, place) in places.iter().filter(|(_, place)| place.is_from_pool) {
            self.pools.hand_over(vm.id, which, Path::new(&place.path)).await?;
        }
        if let Some(there) = self.hypervisor.foreign_domain(identity(vm).1).await? {
            let is_ours =
                import::disk_paths(&there).into_iter().eq(places.iter().map(|(_, place)| place.path.as_str()));
            return if is_ours { Ok(()) } else { Err(JobError::DomainInTheWay(there.name)) };
        }
        if let Some(packed) =
            self.pools.waiting_variables(vm.id, vm.disk_life).await?.filter(|packed| !packed.is_empty())
        {
            Pair::unpack(&packed).write(import::variables_file(&xml), tpm_file(identity(vm).1)).await?;
        }
        Ok(self.hypervisor.define_foreign(xml.to_string()).await?)
    }
}
