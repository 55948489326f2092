//! Records what a node has of a VM that an older state lacks.

use super::vm_change::shown;
use crate::{app::App, problem::Failure, request::vm_ref::VmRef};
use waifud_api::{disk::Unrecorded, vm::Vm};
use waifud_consensus::state::{ReadError, View};
use waifud_control::{
    ports::BackupsError,
    propose::{Author, Done, expect, vm_of},
};
use waifud_model::{
    command::Command,
    storage::{Lead, StorageCommand},
    vm::Vm as Record,
};

/// VMs with a record come first, because they may have to give a name and an address to the others.
pub(crate) fn list(view: &View<'_>) -> Result<Vec<Unrecorded>, ReadError> {
    let mut found = Vec::new();
    for ahead in view.all_ahead()?.into_iter().filter(|ahead| ahead.lead == Lead::Disks) {
        let record = view.vm(ahead.vm.id)?;
        let has = ahead.describe(record.as_ref());
        let (is_new, ip) = (record.is_none(), ahead.vm.ip);
        let node = ahead.vm.node;
        let Record { id, name, .. } = record.unwrap_or(ahead.vm);
        found.extend(view.node(node)?.map(|node| (is_new, Unrecorded { id, name, node: node.name, ip, has })));
    }
    found.sort_by_key(|(is_new, vm)| (*is_new, vm.name.clone()));
    Ok(found.into_iter().map(|(_, vm)| vm).collect())
}

pub(crate) async fn run(app: &App, author: &Author, wanted: VmRef) -> Result<Done<Vm>, Failure> {
    if let Some(committed) = author.replay(&app.consensus).await? {
        return shown(app, &author.scope, expect(committed, vm_of)?).await;
    }
    let mut all = app.consensus.read(list).await?;
    all.retain(|vm| wanted.allows(vm.id));
    let named = all.iter().find(|vm| vm.name == wanted.name);
    let Some(vm) = named.or_else(|| all.iter().find(|vm| Some(vm.id) == wanted.id())) else {
        return Err(
            BackupsError::Missing(format!("no node has more of a VM {} than the state records", wanted.name)).into()
        );
    };
    let committed = author.propose(&app.consensus, Command::Storage(StorageCommand::Adopt(vm.id))).await?;
    shown(app, &author.scope, expect(committed, vm_of)?).await
}
