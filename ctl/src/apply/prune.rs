//! Plans the deletion of the VMs that have the labels of `--prune` and are in no file.
//!
//! One that a document needs is refused: it is likely that a file was forgotten.

use super::{
    network::Network,
    plan::{Action, Object, Step},
    survey::{AT_ONCE, describe},
};
use crate::{context::Context, exit::Failure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::{
    client::ClientError,
    exit::Exit,
    filter::{Filter, Term},
    vm::Vm,
};
use waifud_model::{labels::Label, name::VmName, vm::Phase};

/// What the documents of VMs say about names.
#[derive(Debug)]
pub(super) struct Named {
    pub(super) described: BTreeSet<VmName>,
    /// The VMs in a `start_after`, each with one that starts after it.
    pub(super) awaited: BTreeMap<VmName, VmName>,
}

/// Takes the VMs that it deletes out of `network`.
pub(super) async fn steps(
    context: &Context,
    labels: &[Label],
    named: &Named,
    network: &mut Network,
) -> Result<Vec<Step>, Failure> {
    let filter: Filter = labels.iter().cloned().map(Term::Label).collect();
    let mut others = context.value(context.client.vms(&filter).await?);
    // A passive VM has the labels of its original, and may have the only copy of the data from before a restore.
    others.retain(|vm| vm.phase == Phase::Live && !vm.passive && !named.described.contains(&vm.name));
    network.labels.retain(|name, _| others.iter().all(|vm| vm.name != *name));
    let needs = Vec::from_iter(others.iter().map(|vm| needed_by(vm, named, network)));
    let (mut steps, mut unneeded) = (Vec::new(), Vec::new());
    for (vm, need) in others.into_iter().zip(needs) {
        let Some(need) = need else {
            unneeded.push(vm);
            continue;
        };
        let why = format!("{need}; is a file missing?");
        steps.push(Step::undeletable(Object::vm(&vm.name), &why, Exit::Conflict));
        network.labels.insert(vm.name, vm.labels);
    }
    let checked = stream::iter(unneeded).map(|vm| step(context, vm)).buffered(AT_ONCE);
    steps.extend(checked.try_collect::<Vec<_>>().await?);
    Ok(steps)
}

/// A forward to labels needs its VMs only if no other one stays.
fn needed_by(vm: &Vm, named: &Named, network: &Network) -> Option<String> {
    let forward = network.wanted_forwards.iter().find(|forward| match &forward.labels {
        Some(to) => vm.labels.contains_all(to) && !network.labels.iter().any(|other| network.leads(to, other)),
        None => forward.vm.as_ref() == Some(&vm.name),
    });
    let forward = forward.map(|forward| format!("the files' forward {} leads to it", forward.opening()));
    forward.or_else(|| Some(format!("the files start {} after it", named.awaited.get(&vm.name)?)))
}

async fn step(context: &Context, vm: Vm) -> Result<Step, Failure> {
    let object = Object::vm(&vm.name);
    match context.client.preview_delete(&vm.name).await {
        Ok(_) => {}
        Err(ClientError::Problem(problem)) => {
            return Ok(Step::undeletable(object, &describe(&problem), problem.exit()));
        }
        Err(error) => return Err(error.into()),
    }
    let forwards = context.client.forwards(Some(&vm.name)).await?.value;
    let own = forwards.iter().filter(|forward| forward.vm.as_ref() == Some(&vm.name));
    let notes = own.map(|forward| format!("its forward {} is deleted with it", forward.opening)).collect();
    Ok(Step { object, action: Action::Delete { vm: Box::new(vm) }, notes })
}
