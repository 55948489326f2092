//! Plans the deletion of the VMs that are in no file, for `--prune` and `--exact`.
//!
//! One that a document needs is refused: it is likely that a file was forgotten.

use super::{
    network::Network,
    plan::{Action, Object, Plan, Step},
    survey::describe,
};
use crate::{context::Context, exit::Failure};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::{client::ClientError, exit::Exit, vm::Vm};
use waifud_model::{name::VmName, vm::Phase};

/// What the documents of VMs say about names.
#[derive(Debug)]
pub(super) struct Named {
    pub(super) described: BTreeSet<String>,
    /// The VMs in a `start_after`, each with one that starts after it.
    pub(super) awaited: BTreeMap<VmName, VmName>,
}

/// Takes the VMs that it deletes out of `network`, and names those that stay.
pub(super) async fn plan(
    context: &Context,
    vms: &[Vm],
    named: &Named,
    network: &mut Network<'_>,
    plan: &mut Plan,
) -> Result<(), Failure> {
    let options = network.options;
    let names: BTreeSet<_> = vms.iter().map(|vm| vm.name.as_str()).collect();
    // Before feature level 5, only its name shows that a restore has set a VM aside.
    let is_replaced = |vm: &Vm| {
        let name = vm.name.as_str().trim_end_matches(|last: char| last.is_ascii_digit()).trim_suffix('-');
        vm.labels.is_empty() && name.strip_suffix("-old").is_some_and(|restored| names.contains(restored))
    };
    // A passive VM has the labels of its original, and may have the only copy of the data from before a restore.
    let goes = |vm: &&Vm| match options.exact {
        _ if vm.passive => false,
        true => !vm.protected && vm.expires_at.is_none() && !is_replaced(vm),
        false => options.prune && !options.labels.is_empty(),
    };
    let is_other =
        |vm: &&Vm| vm.phase == Phase::Live && !named.described.contains(vm.name.as_str()) && options.covers(&vm.labels);
    let (others, kept): (Vec<_>, Vec<_>) = vms.iter().filter(is_other).partition(goes);
    plan.left_over.extend(kept.iter().map(|vm| Object::vm(&vm.name)));
    for vm in &others {
        network.labels.remove(&vm.name);
    }
    let needs = Vec::from_iter(others.iter().map(|vm| needed_by(vm, named, network)));
    let is_refused = |step: &&Step| step.object.kind == "vm" && matches!(step.action, Action::Cannot { .. });
    let successor = plan
        .steps
        .iter()
        .filter(is_refused)
        .map(|step| step.object.name.clone())
        .find(|name| !names.contains(name.as_str()));
    let mut unneeded = Vec::new();
    for (vm, need) in others.into_iter().zip(needs) {
        let replaced = successor.as_ref().map(|new| {
            format!(
                "the new VM {new} is refused, which may be meant to take its place; for a new name, use waifuctl rename"
            )
        });
        let Some(why) = need.map(|need| format!("{need}; is a file missing?")).or(replaced) else {
            unneeded.push(vm);
            continue;
        };

        plan.steps.push(Step::undeletable(Object::vm(&vm.name), &why, Exit::Conflict));
        network.labels.insert(vm.name.clone(), vm.labels.clone());
        network.spared.insert(vm.name.clone());
    }
    if unneeded.is_empty() {
        return Ok(());
    }
    let mut notes = BTreeMap::<_, Vec<_>>::new();
    for forward in context.value(context.client.forwards(None).await?) {
        notes.entry(forward.vm).or_default().push(format!("its forward {} is deleted with it", forward.opening));
    }
    let answers = join_all(unneeded.iter().map(|vm| context.client.preview_delete(&vm.name))).await;
    for (vm, answer) in unneeded.into_iter().zip(answers) {
        let (object, mut notes) = (Object::vm(&vm.name), notes.remove(&Some(vm.name.clone())).unwrap_or_default());
        plan.steps.push(match answer {
            Ok(answer) => {
                let is_final = answer.value.status.deletion_is_final == Some(true);
                notes.extend(is_final.then(|| "this cannot be undone".to_owned()));
                Step { object, action: Action::Delete { vm: Box::new(vm.clone()) }, notes }
            }
            Err(ClientError::Problem(problem)) => {
                network.spared.insert(vm.name.clone());
                Step::undeletable(object, &describe(&problem), problem.exit())
            }
            Err(error) => return Err(error.into()),
        });
    }
    Ok(())
}

/// A forward to labels needs its VMs only if no other one stays.
fn needed_by(vm: &Vm, named: &Named, network: &Network<'_>) -> Option<String> {
    let forward = network.wanted_forwards.iter().find(|forward| match &forward.labels {
        Some(to) => vm.labels.contains_all(to) && !network.labels.iter().any(|other| network.leads(to, other)),
        None => forward.vm.as_ref() == Some(&vm.name),
    });
    let forward = forward.map(|forward| format!("the files' forward {} leads to it", forward.opening()));
    forward.or_else(|| Some(format!("the files start {} after it", named.awaited.get(&vm.name)?)))
}
