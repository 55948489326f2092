//! Takes over libvirt domains and gives VMs back. Both run on the node of the domain, because only it can tell what would
//! happen. Nothing is changed there before the cluster has recorded the request.

use super::vm_change::{commit, shown};
use crate::{
    app::App,
    problem::Failure,
    request::{conditional::IfMatch, vm_ref::VmRef},
};
use std::net::Ipv4Addr;
use waifud_api::{
    domain::{ImportQuery, Release},
    vm as wire,
};
use waifud_control::{
    error::{ControlError, failure_of},
    ports::{OwnDomain, ReleasePlan, draw},
    propose::{self, Author, Done, vm_of},
};
use waifud_model::{
    command::{Command, CreateVm},
    ids::VmId,
    name::DiskName,
    node::Node,
    storage::StorageCommand,
    vm::{Desired, Vm},
};

/// The domains of this node, whose record is `node`.
pub(crate) async fn list(app: &App, node: &Node, only: Option<&str>) -> Result<Vec<OwnDomain>, Failure> {
    if node.is_witness() {
        return Ok(Vec::new());
    }
    app.domains.list(node, only).await.map_err(|error| Failure::Disks(error.into()))
}

pub(crate) async fn import(
    app: &App,
    author: &Author,
    node: &Node,
    uuid: &str,
    query: ImportQuery,
) -> Result<Done<wire::Vm>, Failure> {
    // The domain may be gone when a request is repeated.
    if let Some(committed) = author.replay(&app.consensus).await? {
        return shown(app, &author.scope, propose::expect(committed, vm_of)?).await;
    }
    let refuse = |field, why| Err(ControlError::Field { field, why }.into());
    let Some(OwnDomain { shown: domain, spec }) = list(app, node, Some(uuid)).await?.pop() else {
        return refuse("uuid", format!("{} has no such domain; see waifuctl import libvirt", node.name));
    };
    if !domain.obstacles.is_empty() {
        return refuse("domain", format!("{} cannot be imported: {}", domain.name, domain.obstacles.join("; ")));
    }
    let Some(name) = query.name.or(domain.vm) else {
        return refuse("name", format!("no VM name can be made from {:?}; choose one", domain.name));
    };
    let create = CreateVm {
        id: VmId::from_random(draw(app.random.as_ref())),
        name,
        node: node.id,
        spec,
        desired: if domain.running { Desired::Running } else { Desired::Stopped },
        past: None,
        beside_at_most: None,
        forwards: Vec::new(),
        expiry: None,
        address: None,
    };
    if query.dry_run {
        let preview = create.record(Ipv4Addr::UNSPECIFIED, app.clock.now());
        propose::dry_run(&app.consensus, &author.scope, move |view| view.try_import(&create)).await?;
        return shown(app, &author.scope, Done::unchanged(&app.consensus, preview)).await;
    }
    let committed = author.propose(&app.consensus, Command::Storage(StorageCommand::Import(Box::new(create)))).await?;
    shown(app, &author.scope, propose::expect(committed, vm_of)?).await
}

pub(crate) async fn release(
    app: &App,
    author: &Author,
    vm: Vm,
    expect: IfMatch,
    dry_run: bool,
) -> Result<Done<Release>, Failure> {
    let id = vm.id;
    // What the node checks here is true only of this generation.
    let expect = expect.0.or(Some(vm.generation));
    let repeated = author.replay(&app.consensus).await?;
    if repeated.is_none() {
        propose::dry_run(&app.consensus, &author.scope, move |view| view.try_release(id, expect)).await?;
    }
    let ReleasePlan { domain, mut changes } = match app.domains.plan_release(&vm).await {
        Err(_) if repeated.is_some() => {
            let imported = vm.spec.hardware.imported.as_ref();
            let domain = imported.map_or_else(|| vm.name.to_string(), |imported| imported.domain.clone());
            ReleasePlan { domain, changes: Vec::new() }
        }
        planned => planned.map_err(failure_of(&vm))?,
    };
    let lost = super::firewall::losses(app, &vm.name, &vm.spec, &Default::default(), false).await?;
    changes.extend(lost.into_iter().map(|loss| loss.text));
    changes.extend((!vm.spec.outside.is_all()).then(|| format!("--outside {} no longer limits it", vm.spec.outside)));
    let done = if dry_run {
        Done::unchanged(&app.consensus, vm)
    } else {
        let command = Command::Storage(StorageCommand::Release { vm: id, expect });
        propose::expect(author.propose(&app.consensus, command).await?, vm_of)?
    };
    Ok(shown(app, &author.scope, done).await?.map(|vm| Release { vm, domain, changes }))
}

/// Deletes a VM with the files of its disks outside the pools.
pub(crate) async fn delete_with_disks(
    app: &App,
    author: &Author,
    name: VmRef,
    expect: IfMatch,
) -> Result<Done<wire::Vm>, Failure> {
    super::vm_change::commit_deletion(app, author, name, expect, |vm, expect| {
        Command::Storage(StorageCommand::DeleteWithUserDisks { vm, expect })
    })
    .await
}

pub(crate) async fn detach(
    app: &App,
    author: &Author,
    (name, disk): (VmRef, DiskName),
    expect: IfMatch,
) -> Result<Done<wire::Vm>, Failure> {
    commit(app, author, name, |vm| Command::Storage(StorageCommand::Detach { vm: vm.id, disk, expect: expect.0 })).await
}
