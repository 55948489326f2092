//! Records in the audit trail who opened a console of a VM.
//!
//! This runs in the background after the console is open, because consoles must also work without a quorum.

use crate::{
    app::{App, request_id},
    caller::Caller,
    request::idempotency,
};
use std::error::Error;
use waifud_model::{
    command::Command,
    digest::Blake3,
    vm::{Console, Vm},
};

/// Proposes one command, which adds the event. If it fails, only this node's log says who opened the console.
pub(crate) fn record(app: &App, caller: &Caller, vm: &Vm, console: Console) {
    tracing::info!(vm = %vm.name, who = %caller.actor, %console, "a console is opened");
    // The client's own key is not used: opening a console again is a new event.
    let key = idempotency::fresh(app.random.as_ref(), app.clock.now(), Blake3::of(vm.id.to_string().as_bytes()));
    let author = caller.author(key);
    let (consensus, id, name) = (app.consensus.clone(), vm.id, vm.name.clone());
    request_id::spawn(async move {
        if let Err(failure) = author.propose(&consensus, Command::OpenConsole { vm: id, console }).await {
            let error = &failure as &dyn Error;
            tracing::warn!(vm = %name, who = %author.actor, %console, error, "the cluster does not know who opened a console");
        }
    });
}
