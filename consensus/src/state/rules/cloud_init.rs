//! Rules for changing cloud-init data, of one VM or of all guests.

use super::{super::view::View, RuleError, next, specification, vms};
use waifud_model::{
    change,
    cloud_init::CloudDefaults,
    command::{SetCloudDefaults, SetCloudInit},
    reject::Reject,
};

pub(in crate::state) fn may_set(view: View<'_>, set: &SetCloudInit) -> Result<vms::Edit, RuleError> {
    specification::check_cloud_init(&set.cloud_init)?;
    let before = vms::find_changeable(view, set.vm, set.expect)?;
    let mut after = before.clone();
    after.spec.cloud_init = set.cloud_init.clone();
    change::check_cluster_card(&after.spec)?;
    if set.rerun {
        after.instance = next(before.highest_instance(), "rerun", "this guest has had too many lives")?;
    }
    Ok(vms::Edit { before, after })
}

/// Whether the cloud-init data of all guests may be replaced. Returns the current data.
pub(in crate::state) fn may_set_defaults(view: View<'_>, set: &SetCloudDefaults) -> Result<CloudDefaults, RuleError> {
    let current = view.cloud_defaults()?;
    match set.expect {
        Some(expected) if expected != current.generation => {
            Err(Reject::StaleDefaults { expected, actual: current.generation }.into())
        }
        _ => Ok(current),
    }
}
