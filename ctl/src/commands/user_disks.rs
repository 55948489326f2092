//! What commands say about a VM's disks outside the pools, which belong to the user.

use crate::context::Context;
use waifud_api::{domain::OutsideDisk, vm::Vm};

/// Prints one line for each such disk, which `sentence` makes.
pub(super) async fn mention(context: &Context, vm: &Vm, sentence: impl Fn(&OutsideDisk) -> Option<String>) {
    if !vm.hardware.has_user_disks() {
        return;
    }
    let listed = match vm.status.silent {
        None => context.client.vm_disks(&vm.name).await.map_err(|error| error.to_string()),
        Some(_) => Err("it does not answer".to_owned()),
    };
    match listed {
        Ok(answer) => answer.value.outside.iter().filter_map(sentence).for_each(|line| context.hint(&line)),
        Err(why) => {
            context.hint(&format!("{} has disks outside the pools, but {} did not name them: {why}", vm.name, vm.node))
        }
    }
}

pub(super) async fn show(context: &Context, vm: &Vm) {
    let name = |disk: &OutsideDisk| disk.name.as_ref().map_or_else(|| "root".to_owned(), ToString::to_string);
    mention(context, vm, |disk| Some(format!("disk {} is outside the pools: {}", name(disk), disk.path))).await;
}

/// Says what a deletion of the VM does with them.
pub(super) async fn before_delete(context: &Context, vm: &Vm, with_disks: bool) {
    let sentence = |OutsideDisk { path, undeletable, .. }: &OutsideDisk| match undeletable {
        Some(why) if with_disks => format!("{path} stays on {}, because {why}", vm.node),
        None if with_disks => format!("{path} on {} is deleted with {}", vm.node, vm.name),
        Some(_) => format!("{path} is yours, and stays on {}", vm.node),
        None => format!("{path} is yours, and stays on {}; --disks deletes it too", vm.node),
    };
    mention(context, vm, |disk| Some(sentence(disk))).await;
}
