//! The reference model's rules for VMs and templates.

use super::{Reference, Who, bad, changes::amounts};
use std::{collections::BTreeSet, net::Ipv4Addr};
use waifud_model::{
    command::{CreateVm, Reply, VmReport},
    digest::Blake3,
    event::{EventKind, Subject},
    ids::Generation,
    name::TemplateName,
    name::VmName,
    node::Node,
    reject::{Reject, Resource},
    size::ByteSize,
    storage::{Deletion, ScheduleTarget},
    template::VersionChange,
    vm::{Desired, ImageRef, Mac, Phase, RestartPolicy, Vm, VmSpec},
};

pub(super) fn sizes(node: &Node, spec: &VmSpec) -> Result<(), Reject> {
    if spec.cpus < 1 || spec.cpus > node.capacity.threads {
        return Err(bad("cpus"));
    }
    if spec.memory < ByteSize::mib(64) || !spec.memory.as_bytes().is_multiple_of(1 << 20) {
        return Err(bad("memory"));
    }
    if spec.disk == ByteSize::ZERO || !spec.disk.as_bytes().is_multiple_of(512) {
        return Err(bad("disk"));
    }
    Ok(())
}

impl Reference {
    pub(super) fn create_vm(&mut self, create: &CreateVm) -> Result<Reply, Reject> {
        if self.state.vms.contains_key(&create.id) {
            return Err(Reject::IdTaken(create.id.to_string()));
        }
        if let Some(holder) = self.holder_of(&create.name) {
            return Err(Reject::VmNameTaken { name: create.name.clone(), holder: holder.id, node: holder.node });
        }
        let node = self.node(create.node)?;
        let spec = &create.spec;
        if node.cordoned && create.past.is_none() {
            return Err(Reject::Cordoned(node.id));
        }
        sizes(&node, spec)?;
        self.images(spec)?;
        self.room(&node, spec, create.desired, None)?;
        let past = create.past.as_ref();
        // Guests have the host numbers 2 to 14 of sixteen, in the first three subnets.
        let base = node.subnet.network().to_bits();
        let is_free = |ip: &Ipv4Addr| {
            let [.., host] = ip.octets();
            host < 48 && (2..=14).contains(&(host % 16)) && self.state.vms.values().all(|vm| vm.ip != *ip)
        };
        let last = self.last_host.get(&node.id).copied().unwrap_or(14);
        let former = past.map(|past| past.ip);
        let next = (1..=13).map(|step| Ipv4Addr::from_bits(base + (last - 2 + step) % 13 + 2));
        let ip = match create.address {
            Some(chosen) => Some(chosen).filter(is_free).ok_or(bad("address"))?,
            None => former.into_iter().chain(next).find(is_free).ok_or(Reject::NoAddress(node.id))?,
        };
        if node.subnet.contains(&ip) {
            self.last_host.insert(node.id, ip.to_bits() - base);
        }
        self.take_name(&create.name);
        let [a, b, c, d] = ip.octets();
        let vm = Vm {
            history: past.map(|past| past.history.clone()).unwrap_or_default(),
            moves: Default::default(),
            id: create.id,
            name: create.name.clone(),
            node: create.node,
            spec: spec.clone(),
            desired: create.desired,
            phase: Phase::Live,
            ip,
            mac: Mac([0x52, 0x54, a, b, c, d]),
            generation: Generation(past.map_or(0, |past| past.generation.0) + 1),
            instance: past.map_or(1, |past| past.instance),
            disk_life: past.map_or(1, |past| past.disk_life),
            reboots: past.map_or(0, |past| past.reboots),
            grace: None,
            power_at: Some(self.state.log_time),
            delete_now: false,
            cd_boot: None,
            removal: None,
            expiry: None,
            created_at: self.state.log_time,
        };
        Ok(self.put(vm, EventKind::Created))
    }

    /// Checks that the node has enough capacity for what the VM needs in addition to `before`.
    pub(super) fn room(&self, node: &Node, spec: &VmSpec, desired: Desired, before: Option<&Vm>) -> Result<(), Reject> {
        let mut others = self.held_on(node.id);
        if let Some(own) = others.iter().position(|(vm, _)| Some(vm.id) == before.map(|vm| vm.id)) {
            others.remove(own);
        }
        // Each VM needs memory for QEMU, this one too.
        let qemu = (others.len() as u64 + 1) * (80 << 20);
        let capacity = &node.capacity;
        let has = [u64::from(capacity.cpus), capacity.memory.as_bytes(), capacity.disk.as_bytes()];
        let takes_cpus = desired != Desired::Stopped;
        for (n, (resource, wanted)) in amounts(spec, takes_cpus).into_iter().enumerate() {
            let taken: u64 =
                others.iter().map(|(vm, desired)| amounts(&vm.spec, *desired != Desired::Stopped)[n].1).sum();
            let used = if resource == Resource::Memory { taken + qemu } else { taken };
            let free = u64::saturating_sub(has[n], used);
            if wanted > free && before.is_none_or(|before| amounts(&before.spec, takes_cpus)[n].1 < wanted) {
                return Err(Reject::DoesNotFit { node: node.id, resource, wanted, free });
            }
        }
        Ok(())
    }

    pub(super) fn versions(&self, template: &TemplateName) -> BTreeSet<Blake3> {
        self.state.templates.keys().filter(|(name, _)| name == template).map(|(_, version)| *version).collect()
    }

    /// The newest version of a template, which its name refers to.
    pub(crate) fn newest(&self, template: &TemplateName) -> Option<Blake3> {
        let of_it = self.added.iter().filter(|(key, _)| key.0 == *template && self.state.templates.contains_key(*key));
        of_it.max_by_key(|(_, index)| **index).map(|(key, _)| key.1)
    }

    pub(super) fn change_version(&mut self, change: &VersionChange) -> Result<Reply, Reject> {
        let key = (change.template.clone(), change.version);
        if self.versions(&key.0).is_empty() {
            return Err(Reject::NoSuchTemplate(key.0));
        }
        let Some(version) = self.state.templates.get_mut(&key) else {
            return Err(Reject::NoSuchVersion { template: key.0, version: key.1 });
        };
        version.system = change.system.clone().or(version.system.clone());
        let reply = Reply::Template(Box::new(version.clone()));
        if change.newest {
            self.added.insert(key, self.index);
        }
        self.event(Subject::Template(change.template.clone()), EventKind::Changed);
        Ok(reply)
    }

    pub(super) fn with_deletion(&self, mut vm: Vm) -> Vm {
        let schedule =
            self.state.schedules.iter().find(|schedule| schedule.target == ScheduleTarget::Vm(vm.id)).cloned();
        let deletion = Deletion {
            name: vm.last_name().clone(),
            schedule,
            backup_schedules: Vec::new(),
            forwards: Vec::new(),
            devices: [].into(),
        };
        vm.history.deletion = Some(Box::new(deletion));
        vm
    }

    /// The VM that keeps others from having this name.
    pub(super) fn holder_of(&self, name: &VmName) -> Option<&Vm> {
        let yields = |vm: &Vm| vm.phase == Phase::Deleting && !vm.is_released();
        self.state.vms.values().find(|vm| vm.name == *name && !yields(vm))
    }

    pub(super) fn take_name(&mut self, name: &VmName) {
        if let Some(vm) = self.state.vms.values().find(|vm| vm.name == *name && vm.phase == Phase::Deleting).cloned() {
            self.state.vms.insert(vm.id, Vm { name: vm.id.into(), ..self.with_deletion(vm) });
        }
    }

    pub(super) fn delete_template(
        &mut self,
        template: &TemplateName,
        version: Option<Blake3>,
    ) -> Result<Reply, Reject> {
        let all = self.versions(template);
        if all.is_empty() {
            return Err(Reject::NoSuchTemplate(template.clone()));
        }
        let doomed: BTreeSet<Blake3> = version.map_or(all.clone(), |version| [version].into());
        if let Some(version) = version.filter(|version| !all.contains(version)) {
            return Err(Reject::NoSuchVersion { template: template.clone(), version });
        }
        let stands = |image: &ImageRef| image.template == *template && doomed.contains(&image.version);
        self.forget_installers(&stands);
        let vms = self.state.vms.values();
        let count = vms.filter(|vm| stands(&vm.spec.image) || vm.spec.hardware.cd.as_ref().is_some_and(stands)).count();
        if count > 0 {
            return Err(Reject::TemplateInUse { template: template.clone(), count: count as u32 });
        }
        self.state.templates.retain(|(name, version), _| name != template || !doomed.contains(version));
        if doomed == all {
            self.state.template_settings.remove(template);
            self.state.claims.remove(template);
        }
        let kind = if doomed == all { EventKind::Deleted } else { EventKind::Changed };
        Ok(self.done(Subject::Template(template.clone()), kind))
    }

    pub(super) fn reports(&mut self, who: Who, reports: &[VmReport]) -> Result<Reply, Reject> {
        let Who::Node(node) = who else { return Err(Reject::NodesOnly) };
        if reports.is_empty() {
            return Err(bad("reports"));
        }
        let odd = [EventKind::Created, EventKind::Changed, EventKind::Deleting, EventKind::Deleted, EventKind::Opened];
        if reports.iter().any(|report| odd.contains(&report.kind)) {
            return Err(bad("kind"));
        }
        for report in reports {
            let Some(mut vm) = self.state.vms.get(&report.vm).cloned() else { continue };
            if vm.node != node {
                return Err(Reject::NotYours(node));
            }
            let off = report.by_guest && report.kind == EventKind::Stopped && vm.spec.restart != RestartPolicy::Always;
            let fresh = report.generation == vm.generation && vm.phase == Phase::Live;
            if off && fresh && vm.desired != Desired::Stopped {
                vm.desired = Desired::Stopped;
                vm.generation = Generation(vm.generation.0 + 1);
            }
            self.put(vm, report.kind);
        }
        Ok(Reply::Done)
    }
}
