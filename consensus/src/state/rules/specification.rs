//! Rules for a VM's specification: whether its node can run it. New and changed VMs are checked by the same function.
//! `change::check` in the model has the rules that hold on every node.

use super::{super::view::View, RuleError, SECTOR, bad, nodes, replicas};
use waifud_model::{
    cloud_init::{CloudInit, Contradiction},
    host::Misfit,
    ids::VmId,
    name::PoolName,
    node::Node,
    placement::{self, QEMU_MEMORY},
    reject::{Reject, Resource},
    size::ByteSize,
    template::{ImageFormat, TemplateVersion},
    vm::{Desired, ImageRef, VmSpec},
};

/// Linux kernels with a distribution's initrd do not boot with less; small unikernels do.
const MEMORY_MIN: ByteSize = ByteSize::mib(64);
/// More keys than any person has.
const SSH_KEYS_MAX: usize = 64;
/// RSA keys of 16,384 bits take 2.8 KB; comments are short.
const SSH_KEY_MAX: usize = 8 << 10;
/// Limit for all keys of a VM together; they are in every document of its metadata.
const SSH_KEYS_BYTES: usize = 64 << 10;

/// Whether `node` can run the VM `id` with this specification and desired state. `before` is the VM's current
/// specification; none for a new VM. The node of its replica must be able to run it too.
pub(super) fn fits(
    view: View<'_>,
    node: &Node,
    id: VmId,
    spec: &VmSpec,
    desired: Desired,
    before: Option<&VmSpec>,
) -> Result<(), RuleError> {
    let Some(vm) = view.vm(id)?.filter(|vm| vm.moves.replica.is_some()) else {
        return fits_on(view, node, id, spec, desired, before);
    };
    // The replica's node has room for it already. If the VM moves there, its present node gets the replica.
    let is_turn = vm.has_replica_on(node.id);
    fits_on(view, node, id, spec, desired, if is_turn { Some(&vm.spec) } else { before })?;
    let other = vm.moves.replica.as_ref().filter(|_| !is_turn).map_or(vm.node, |replica| replica.node);
    for other in std::iter::once(other).chain(vm.moves.next_replica.as_ref().map(|next| next.node)) {
        replicas::fits(view, [node, &nodes::find(view, other)?], id, spec, Some(&vm.spec))?;
    }
    Ok(())
}

/// The same for one node.
pub(super) fn fits_on(
    view: View<'_>,
    node: &Node,
    id: VmId,
    spec: &VmSpec,
    desired: Desired,
    before: Option<&VmSpec>,
) -> Result<(), RuleError> {
    check_values(id, spec, node)?;
    images_exist(view, spec)?;
    if before.is_none_or(|before| before.hardware.macs != spec.hardware.macs) {
        macs_are_free(view, id, spec)?;
    }
    if before.is_some() {
        super::further_addresses::are_usable(view, before, spec)?;
    }
    if let Some(why) = view.pool_misfit(node, Some(id), before, spec)? {
        return Ok(bad("pool", format!("{} {why}", node.name))?);
    }
    if let Some(Misfit { field, why }) = view.host_misfit(node, Some(id), before, spec)? {
        return Ok(bad(field, format!("{} {why}", node.name))?);
    }
    super::failovers::may_ask(view, id, spec)?;
    let runs = desired != Desired::Stopped || view.vm(id)?.is_some_and(|vm| vm.desired != Desired::Stopped);
    has_capacity(view, node, spec, (desired, runs), before)
}

fn macs_are_free(view: View<'_>, id: VmId, spec: &VmSpec) -> Result<(), RuleError> {
    if spec.hardware.macs.is_empty() {
        return Ok(());
    }
    let cluster = view.cluster()?.ok_or(Reject::NotInitialised)?;
    let others = view.vms_brief()?;
    let taken =
        || others.iter().filter(|other| other.vm.id != id).flat_map(|other| other.vm.spec.hardware.macs.chosen());
    match spec.hardware.macs.chosen().find(|mac| mac.belongs_to(cluster.cidr) || taken().any(|other| other == *mac)) {
        Some(mac) => Ok(bad("macs", format!("{mac} belongs to another network card of the cluster"))?),
        None => Ok(()),
    }
}

fn check_values(id: VmId, spec: &VmSpec, node: &Node) -> Result<(), Reject> {
    if VmId::from_bytes(*id.as_bytes()) != Some(id) {
        return bad("id", "is not a VM id");
    }
    let threads = node.capacity.threads;
    if !(1..=threads).contains(&spec.cpus) {
        return bad("cpus", format!("{} given; 1 to {threads} are possible on node {}", spec.cpus, node.name));
    }
    if spec.memory < MEMORY_MIN || !spec.memory.as_bytes().is_multiple_of(ByteSize::mib(1).as_bytes()) {
        let next = spec.memory.max(MEMORY_MIN).rounded_up();
        return bad("memory", format!("{} given; at least {MEMORY_MIN}, in whole MiB, such as {next}", spec.memory));
    }
    if spec.disk == ByteSize::ZERO || !spec.disk.as_bytes().is_multiple_of(SECTOR) {
        let (given, next) = (spec.disk.as_bytes(), spec.disk.rounded_up());
        return bad("disk", format!("{given} bytes given; a multiple of {SECTOR} is needed, such as {next}"));
    }
    let is_allowed =
        |bridge| node.capacity.bridges.contains(bridge) || spec.hardware.inherited.bridges.contains(bridge);
    if let Some(bridge) = spec.hardware.bridges.iter().find(|bridge| !is_allowed(bridge)) {
        return Err(Reject::NoSuchBridge { node: node.id, bridge: bridge.clone() });
    }
    check_cloud_init(&spec.cloud_init)
}

/// Checks a VM's cloud-init data. The types already limit the size of documents.
pub(super) fn check_cloud_init(cloud_init: &CloudInit) -> Result<(), Reject> {
    if let Err(Contradiction { field, why }) = cloud_init.check() {
        return bad(field, why);
    }
    let keys = &cloud_init.ssh_keys;
    if keys.len() > SSH_KEYS_MAX {
        return bad("ssh_keys", format!("{} given; at most {SSH_KEYS_MAX}", keys.len()));
    }
    if keys.iter().any(|key| key.trim().is_empty() || key.len() > SSH_KEY_MAX || key.chars().any(char::is_control)) {
        return bad("ssh_keys", format!("each is one line of at most {SSH_KEY_MAX} bytes"));
    }
    if keys.iter().map(String::len).sum::<usize>() > SSH_KEYS_BYTES {
        return bad("ssh_keys", format!("at most {SSH_KEYS_BYTES} bytes in all"));
    }
    Ok(())
}

/// Whether the images for the root disk and the CD drives exist and have the right format.
pub(super) fn images_exist(view: View<'_>, spec: &VmSpec) -> Result<(), RuleError> {
    let least = if spec.image.is_none() { ByteSize::ZERO } else { image(view, &spec.image)?.least_disk() };
    if spec.disk < least {
        return Err(Reject::DiskTooSmall { wanted: spec.disk, least }.into());
    }
    for cd in spec.hardware.cds() {
        if image(view, cd)?.format != ImageFormat::Iso {
            let wanted = "a CD (ISO 9660)".to_owned();
            return Err(Reject::WrongFormat { template: cd.template.clone(), wanted }.into());
        }
    }
    Ok(())
}

fn image(view: View<'_>, image: &ImageRef) -> Result<TemplateVersion, RuleError> {
    let ImageRef { template, version } = image.clone();
    if let Some(found) = view.template_version(&template, version)? {
        return Ok(found);
    }
    let reject = match view.newest_version(&template)? {
        None => Reject::NoSuchTemplate(template),
        Some(_) => Reject::NoSuchVersion { template, version },
    };
    Err(reject.into())
}

/// Whether the node has enough unallocated CPUs, memory and disk space. The resources of `before` are already
/// allocated to the VM. A replica is stopped, even if its VM `runs`.
fn has_capacity(
    view: View<'_>,
    node: &Node,
    spec: &VmSpec,
    (desired, runs): (Desired, bool),
    before: Option<&VmSpec>,
) -> Result<(), RuleError> {
    let mut reserved = view.reserved(node.id)?;
    if let Some(before) = before.map(|before| before.allocation(desired)) {
        reserved.cpus = reserved.cpus.saturating_sub(before.cpus.into());
        reserved.memory = reserved.memory.saturating_sub(before.memory);
        reserved.disk = reserved.disk.saturating_sub(before.disk);
    } else {
        reserved.memory = reserved.memory + QEMU_MEMORY;
    }
    if node.host.overcommit.running_only && !runs {
        // It must fit when it is alone.
        reserved.memory = QEMU_MEMORY;
    }
    let (wanted, capacity) = (spec.allocation(desired), node.clone().inflated().capacity);
    // If a host's capacity shrank below what is allocated, existing VMs keep their resources, but none can get more.
    let grows = |of: fn(&VmSpec) -> u64| before.is_none_or(|before| of(before) < of(spec));
    let shortages = placement::shortages(&capacity, &reserved, wanted.cpus, wanted.memory, wanted.disk);
    let short = shortages.iter().find(|short| match short.resource {
        Resource::Cpus => grows(|spec| spec.cpus.into()),
        Resource::Memory => grows(|spec| spec.memory_promised().as_bytes()),
        Resource::Disk => grows(|spec| spec.allocated_in(&PoolName::default()).as_bytes()),
    });
    match short {
        None => Ok(()),
        Some(&placement::Shortage { resource, wanted, free, .. }) => {
            Err(Reject::DoesNotFit { node: node.id, resource, wanted, free }.into())
        }
    }
}
