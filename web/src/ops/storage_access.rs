//! Lists, opens and closes the exceptions by which VMs reach the NFS and Ceph servers of pools and targets.

use crate::{app::App, problem::Failure};
use std::collections::BTreeSet;
use waifud_api::firewall::{NetStorage, StorageException, StorageExceptionChange};
use waifud_control::{
    error::ControlError,
    propose::{Author, Done},
};
use waifud_model::{
    command::Command,
    firewall::{RuleCommand, Storage, StorageAccess, StorageClient, spelled},
    labels::Labels,
    scope::Scope,
    vm::{Phase, Vm},
};

/// A scope sees the exceptions of its VMs.
pub(crate) async fn list(app: &App, scope: &Scope) -> Result<Vec<NetStorage>, Failure> {
    let (access, mut vms) = recorded(app).await?;
    vms.retain(|vm| scope.has(&vm.spec.labels));
    let observed = app.observed();
    let borders = observed.nodes.values().flat_map(|seen| &seen.borders);
    let servers: BTreeSet<_> = borders.flat_map(|borders| &borders.closed_servers).collect();
    let all: BTreeSet<_> =
        servers.iter().map(|one| one.storage()).chain(access.iter().map(|one| one.storage)).collect();
    let exception = |one: &StorageAccess| {
        let mut vms = Vec::from_iter(vms.iter().filter(|vm| one.is_for(vm)).map(|vm| vm.name.clone()));
        vms.sort();
        let (labels, vm) = match &one.client {
            StorageClient::Labels(labels) => (Some(labels.clone()), None),
            StorageClient::Vm(id) => (None, Some(*id)),
        };
        (scope.is_whole() || !vms.is_empty()).then_some(StorageException { labels, vm, vms })
    };
    let shown = |storage: Storage| NetStorage {
        storage,
        addresses: servers.iter().filter(|server| server.storage() == storage).map(|server| server.1).collect(),
        exceptions: access.iter().filter(|one| one.storage == storage).filter_map(exception).collect(),
    };
    Ok(all.into_iter().map(shown).collect())
}

pub(crate) async fn change(
    app: &App,
    author: &Author,
    StorageExceptionChange { storage, open, labels, vm }: StorageExceptionChange,
) -> Result<Done<Vec<NetStorage>>, Failure> {
    let committed = match author.replay(&app.consensus).await? {
        Some(earlier) => earlier,
        None => author.propose(&app.consensus, Command::Rule(command(app, storage, open, (labels, vm)).await?)).await?,
    };
    Ok(Done { index: committed.index, replayed: committed.replayed, value: list(app, &author.scope).await? })
}

async fn command(
    app: &App,
    storage: Storage,
    opens: bool,
    client: (Option<Labels>, Option<String>),
) -> Result<RuleCommand, Failure> {
    let wrong = |field, why: String| Failure::from(ControlError::Field { field, why });
    let (access, vms) = recorded(app).await?;
    let mut present = access.into_iter().filter(|one| one.storage == storage);
    let (field, name, found) = match client {
        (Some(labels), None) if opens => {
            return Ok(RuleCommand::OpenStorage(vec![StorageAccess {
                storage,
                client: StorageClient::Labels(labels),
            }]));
        }
        (Some(labels), None) => {
            let client = StorageClient::Labels(labels.clone());
            ("labels", spelled(&labels), present.find(|one| one.client == client))
        }
        (None, Some(name)) if !opens => {
            let id = vms.iter().find(|vm| vm.name.as_str() == name).map(|vm| vm.id).or_else(|| name.parse().ok());
            ("vm", name, present.find(|one| id.is_some_and(|id| one.client == StorageClient::Vm(id))))
        }
        _ => return Err(wrong("labels", "give labels; only to close an exception, a VM can take their place".into())),
    };
    let found = found.ok_or_else(|| wrong(field, format!("{storage} has no exception for {name}")))?;
    Ok(RuleCommand::CloseStorage(vec![found]))
}

/// The exceptions, and the live VMs.
async fn recorded(app: &App) -> Result<(Vec<StorageAccess>, Vec<Vm>), Failure> {
    let (settings, vms) = app.consensus.read(|view| Ok((view.settings()?, view.vms_brief()?))).await?;
    let vms = vms.into_iter().map(|brief| brief.vm).filter(|vm| vm.phase == Phase::Live);
    Ok((settings.storage_access, vms.collect()))
}
