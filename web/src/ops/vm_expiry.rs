//! Turns a request to change a VM's expiry into the time that is recorded.

use super::vm_change::expiry;
use crate::{app::App, problem::Failure};
use std::time::Duration;
use waifud_api::vm_change::ExpiryChange;
use waifud_control::error::ControlError;
use waifud_model::{
    change::Patch,
    expiry::{Expiry, Life},
    vm::Vm,
};

pub(super) fn changed(app: &App, vm: &Vm, wanted: Option<ExpiryChange>) -> Result<Patch<Expiry>, Failure> {
    let more = match wanted {
        None => return Ok(Patch::Keep),
        Some(ExpiryChange::FromNow(life)) => return Ok(Some(expiry(app, life)).into()),
        Some(ExpiryChange::Later(seconds)) => seconds,
    };
    let refuse = |why| ControlError::Field { field: "expires", why };
    let old = vm.expiry.ok_or_else(|| {
        let life = Life::Seconds(more);
        refuse(format!("{} does not expire, so nothing can be added; {life} without the plus counts from now", vm.name))
    })?;
    // An expiry that is overdue gets the whole time too.
    let now = app.clock.now();
    let at = old.at.max(now).plus(Duration::from_secs(more.into()));
    let seconds =
        u32::try_from(at.since(now).as_secs()).map_err(|_| refuse("it is too far; write never".to_owned()))?;
    Ok(Patch::Set(Expiry { at, seconds, history: app.consensus.history() }))
}
