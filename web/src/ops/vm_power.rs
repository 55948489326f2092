//! Changes a VM's power state: start, stop, pause and resume. The change normally goes through the cluster. Without a
//! quorum the VM's owner does it alone, and informs the cluster later. No other change may work like this, because
//! only a power state can always be changed back.
//!
//! ```text
//!   propose ──> agreed
//!      └ no quorum ──> VM of this node ─────────────> done alone
//!                 └──> VM of another node that answers ──> forwarded once
//! ```

use super::vm_change::{about, checked, commit, find};
use crate::{
    app::App,
    caller::Caller,
    problem::Failure,
    request::{conditional::IfMatch, forward::HOPS, vm_ref::VmRef},
    view,
};
use axum::body::Body;
use http::{HeaderMap, Request, Response, header};
use std::time::Duration;
use waifud_api::{headers, paths, vm as wire, vm_change::GraceQuery};
use waifud_consensus::ProposeError;
use waifud_control::{
    error::ControlError,
    ports::PowerError,
    propose::{self, Author, Done},
};
use waifud_model::{
    command::Command,
    observed::VmState,
    reject::Reject,
    scope::Scope,
    vm::{Desired, RestartPolicy, Vm},
};

/// How long the owner may take. It also tries the cluster first, which takes up to a second.
const OWNER_WITHIN: Duration = Duration::from_secs(3);

/// The warning in the answer if the change was made without the cluster.
pub(crate) const ALONE: &str =
    "the cluster could not agree on it in time; the VM's node does it, and tells the cluster when it can";

#[derive(Debug, Clone, Copy)]
pub(crate) struct PowerChange {
    pub(crate) desired: Desired,
    /// How long the guest may take to shut down, in seconds.
    pub(crate) grace: Option<u32>,
}

#[derive(Debug)]
pub(crate) enum Powered {
    Agreed(Box<Done<wire::Vm>>),
    /// This node makes the change without the cluster.
    Alone(Box<wire::Vm>),
    /// The answer of the VM's owner.
    Passed(Response<Body>),
}

/// Starts, stops, pauses or resumes a VM. `headers` are those of the request.
pub(crate) async fn power(
    app: &App,
    author: &Author,
    caller: &Caller,
    headers: &HeaderMap,
    name: VmRef,
    change: PowerChange,
    expect: IfMatch,
) -> Result<Powered, Failure> {
    let PowerChange { desired, grace } = PowerChange { grace: checked(change.grace)?, ..change };
    let agreed = commit(app, author, name.clone(), |vm| match desired {
        Desired::Running if stays_crashed(app, vm) => {
            Command::RebootVm { vm: vm.id, grace, expect: expect.0.or(Some(vm.generation)), from_cd: false }
        }
        _ => Command::SetPower { vm: vm.id, desired, grace, expect: expect.0, asked: None },
    });
    match agreed.await {
        Ok(done) => Ok(Powered::Agreed(Box::new(done))),
        // With `Unknown`, the cluster may still agree later. The owner then learns that its change was made.
        Err(
            failure @ Failure::Control(ControlError::Propose(
                ProposeError::NoQuorum { .. } | ProposeError::NoLeaderYet | ProposeError::Unknown,
            )),
        ) => {
            let (vm, node) = find(app, &author.scope, name).await?.map_err(ControlError::Missing)?;
            if vm.node == app.node {
                alone(app, &author.scope, &vm, change, expect, failure).await?;
                let shown = view::vm(&vm, node, &app.observed());
                let mut shown = view::start_order::limit_to_scope(app, &author.scope, shown).await?;
                shown.desired = desired;
                shown.status.held = Some(ALONE.to_owned());
                return Ok(Powered::Alone(Box::new(shown)));
            }
            if headers.contains_key(HOPS) {
                return Err(failure);
            }
            match pass_on(app, caller, headers, &vm, change).await {
                Some(answer) => Ok(Powered::Passed(answer)),
                None => Err(failure),
            }
        }
        Err(failure) => Err(failure),
    }
}

/// True if the guest has crashed and its owner will not restart it. The record of such a VM already says that it
/// should run, so setting that again would change nothing. Only a newer generation makes the owner start it.
fn stays_crashed(app: &App, vm: &Vm) -> bool {
    let owner = app.observed().seen(vm.node).and_then(|node| node.vms.get(&vm.id).copied());
    vm.desired == Desired::Running
        && vm.spec.restart == RestartPolicy::Never
        && owner.is_some_and(|seen| seen.state == VmState::Crashed && seen.generation == vm.generation)
}

/// Makes the change here, without the cluster. `failure` is the reason why the cluster could not agree.
async fn alone(
    app: &App,
    scope: &Scope,
    vm: &Vm,
    change: PowerChange,
    expect: IfMatch,
    failure: Failure,
) -> Result<(), Failure> {
    let id = vm.id;
    app.consensus.read(move |view| view.try_power(id, expect.0)).await?.map_err(|reject| about(vm, reject))?;
    if change.desired == Desired::Running && !has_stopped_alone(app).await? {
        let vm = vm.clone();
        propose::dry_run(&app.consensus, scope, move |view| view.try_start(&vm)).await?;
    }
    match app.reconciler.power(vm, change.desired, change.grace).await {
        Ok(()) => Ok(()),
        Err(PowerError::NotRunning) => Err(about(vm, Reject::NotRunning(vm.id))),
        // The failure already explains what has to happen first.
        Err(PowerError::NotYet) => Err(failure),
        Err(error @ (PowerError::NotReady | PowerError::NotKept(_))) => {
            let error = &error as &dyn std::error::Error;
            tracing::error!(error, vm = %vm.name, "power cannot be changed without the cluster");
            Err(failure)
        }
    }
}

/// Whether a guest of this node is off although its record counts its memory. Only the reconciler can then tell what fits.
async fn has_stopped_alone(app: &App) -> Result<bool, Failure> {
    let (me, observed) = (app.node, app.observed());
    let is_off = |vm: &Vm| {
        observed.seen(me).and_then(|node| node.vms.get(&vm.id)).is_some_and(|seen| seen.state == VmState::Stopped)
    };
    let own = app.consensus.read(move |view| view.vms_on(me)).await?;
    Ok(own.iter().any(|vm| vm.desired != Desired::Stopped && is_off(vm)))
}

/// Forwards the request to the VM's owner. `None` if it does not answer in time.
async fn pass_on(
    app: &App,
    caller: &Caller,
    given: &HeaderMap,
    vm: &Vm,
    PowerChange { desired, grace }: PowerChange,
) -> Option<Response<Body>> {
    let path = match desired {
        Desired::Running => paths::VM_START,
        Desired::Stopped => paths::VM_STOP,
        Desired::Paused => paths::VM_PAUSE,
    };
    let grace = if desired == Desired::Stopped { grace } else { None };
    let uri = paths::queried(&paths::vm(path, &vm.name), &GraceQuery { grace });
    let mut request = Request::post(uri).header(HOPS, "1").header(headers::VM_ID, vm.id.to_string());
    for name in [headers::IDEMPOTENCY_KEY, headers::IF_MATCH, header::ACCEPT.as_str()] {
        if let Some(value) = given.get(name) {
            request = request.header(name, value);
        }
    }
    let request = request.body(Body::empty()).ok()?;
    match tokio::time::timeout(OWNER_WITHIN, app.forward(vm.node, caller, request)).await {
        Ok(Ok(answer)) => Some(answer),
        Ok(Err(error)) => {
            tracing::debug!(error = &error as &dyn std::error::Error, vm = %vm.name, "the owner cannot be reached");
            None
        }
        Err(_) => None,
    }
}
