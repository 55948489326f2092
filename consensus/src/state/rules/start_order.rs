//! Rules for the VMs after which a VM starts. They are given by name, so that the order also holds for a VM that a restore or a
//! document creates again. A name that no VM has is not waited for.

use super::{super::view::View, RuleError, bad, vms::Edit};
use std::collections::BTreeSet;
use waifud_model::{name::VmName, vm::VmSpec};

pub(super) fn has_no_cycle(view: View<'_>, name: &VmName, spec: &VmSpec) -> Result<(), RuleError> {
    let mut seen = BTreeSet::new();
    for first in spec.start_after.iter() {
        if first == name {
            return Ok(bad("start_after", format!("{name} would wait for itself"))?);
        }
        let mut left = vec![first.clone()];
        while let Some(next) = left.pop() {
            if next == *name {
                let why = format!("by way of {first}, {name} would wait for itself; first change the order of {first}");
                return Ok(bad("start_after", why)?);
            }
            if seen.insert(next.clone()) {
                left.extend(view.vm_by_name(&next)?.iter().flat_map(|vm| vm.spec.start_after.iter().cloned()));
            }
        }
    }
    Ok(())
}

/// The VMs that start after a renamed one, with its new name.
pub(in crate::state) fn after_rename(view: View<'_>, Edit { before, after }: &Edit) -> Result<Vec<Edit>, RuleError> {
    if before.name == after.name {
        return Ok(Vec::new());
    }
    let mut edits = Vec::new();
    for brief in view.vms_brief()?.iter().filter(|brief| brief.vm.spec.start_after.contains(&before.name)) {
        let follower = super::vms::find(view, brief.vm.id)?;
        let mut renamed = follower.clone();
        let names = follower.spec.start_after.iter().map(|name| if *name == before.name { &after.name } else { name });
        renamed.spec.start_after = names.cloned().collect();
        edits.push(Edit { before: follower, after: renamed });
    }
    Ok(edits)
}
