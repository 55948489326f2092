//! Asks a VM's owner for details that only it knows: the last error, the number of attempts, and the newest
//! observation of the guest.
//!
//! If this node is the owner, it adds the details itself. Otherwise it requests the same VM from the owner, and waits
//! at most half a second. If the owner is silent, the answer has only what this node knows. Requests are forwarded
//! only once: the header [`HOPS`] prevents two nodes with different replicas from asking each other forever.

use super::vm_change::about;
use crate::{
    app::{App, request_id},
    caller::Caller,
    forwarder::ForwardError,
    problem::Failure,
    request::{
        forward::{ANSWER_MAX, HOPS, WHILE_ALIVE, at_node},
        vm_ref::{self, VmRef},
    },
    view,
};
use axum::{
    body::{Body, to_bytes},
    extract::FromRequestParts,
};
use http::{HeaderMap, Method, Request, Response, request::Parts};
use std::time::Duration;
use waifud_api::{paths, vm as wire};
use waifud_control::{
    error::ControlError,
    ports::{BackupsError, OwnerDetails, StorageError},
    propose::dry_run,
};
use waifud_model::{hardware::Firmware, name::NodeName, observed::VmState, reject::Reject, storage::Lead, vm::Vm};

/// How long to wait for the owner. It must not noticeably delay a person who looks at ten VMs.
const TIMEOUT: Duration = Duration::from_millis(500);

/// How long the owner waits for a guest's agent. This is less than [`TIMEOUT`], so that the owner's answer still
/// arrives.
const AGENT_WITHIN: Duration = Duration::from_millis(300);

/// How long another node may take to change something about its disks.
pub(crate) const WORK_WITHIN: Duration = Duration::from_secs(20);

/// A request that only the owner of its VM can answer.
pub(crate) struct OwnerRequest {
    pub(crate) app: App,
    method: Method,
    path: String,
    headers: HeaderMap,
}

impl FromRequestParts<App> for OwnerRequest {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, !> {
        let path = parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
        Ok(Self { app: app.clone(), method: parts.method.clone(), path, headers: parts.headers.clone() })
    }
}

impl OwnerRequest {
    pub(crate) fn is_forwarded(&self) -> bool {
        self.headers.contains_key(HOPS)
    }

    /// This node, if another one has chosen it for the request.
    pub(crate) fn here_if_forwarded(&self) -> Option<NodeName> {
        self.is_forwarded().then(|| self.app.name.clone())
    }

    pub(crate) async fn pass_to(self, caller: &Caller, node: NodeName) -> Result<Response<Body>, Failure> {
        let Self { app, method, path, headers } = self;
        let node =
            app.consensus.read(move |view| view::find_node(view, &node)).await?.map_err(ControlError::Missing)?;
        at_node(&app, caller, &node, method, path, &headers, WHILE_ALIVE).await
    }

    /// Forwards the request, or does the `work` if this node is the owner. The work goes on if the client leaves. A
    /// change is refused while the VM is moving, because it would wait for the move and then find the VM gone.
    pub(crate) async fn answer<F>(
        self,
        caller: &Caller,
        name: VmRef,
        work: impl FnOnce(App, Vm) -> F,
    ) -> Result<Response<Body>, Failure>
    where
        F: Future<Output = Result<Response<Body>, Failure>> + Send + 'static,
    {
        let is_change = !self.method.is_safe();
        let unless_moving = |app: App, vm: Vm| {
            let work = if is_change && app.moves.is_moving(&vm) {
                Err(about(&vm, Reject::Migrating(vm.id)))
            } else {
                Ok(work(app, vm))
            };
            async { work?.await }
        };
        self.answer_while_moving(caller, name, unless_moving).await
    }

    pub(crate) async fn answer_while_moving<F>(
        self,
        caller: &Caller,
        name: VmRef,
        work: impl FnOnce(App, Vm) -> F,
    ) -> Result<Response<Body>, Failure>
    where
        F: Future<Output = Result<Response<Body>, Failure>> + Send + 'static,
    {
        let app = self.app.clone();
        // A client may have changed the VM through another node just now. For writes, a layer has waited already.
        if self.method.is_safe() {
            app.consensus.linearize(TIMEOUT).await.ok();
        }
        let scope = caller.scope.clone();
        let (vm, owner) =
            app.consensus.read(move |view| view::find_vm(view, &scope, &name)).await?.map_err(ControlError::Missing)?;
        let vm = dry_run(&app.consensus, &caller.scope, move |view| view.try_owner(vm)).await?;
        self.about(&vm).answer_on(caller, Some(owner), |app| work(app, vm)).await
    }

    /// Makes another node act on this VM, whichever has its name by then.
    pub(crate) fn about(mut self, vm: &Vm) -> Self {
        vm_ref::pin(vm.id, &mut self.headers);
        self
    }

    /// The same for work that a certain node has to do, or without one this node.
    pub(crate) async fn answer_on<F>(
        self,
        caller: &Caller,
        node: Option<NodeName>,
        work: impl FnOnce(App) -> F,
    ) -> Result<Response<Body>, Failure>
    where
        F: Future<Output = Result<Response<Body>, Failure>> + Send + 'static,
    {
        if let Some(node) = node.filter(|node| *node != self.app.name) {
            return self.pass_to(caller, node).await;
        }
        let here = self.app.name.clone();
        request_id::detached(work(self.app)).await.map_err(|mut failure| {
            // The errors of libvirt and of the tools for disks do not say on which machine they happened.
            if let Failure::Control(ControlError::Storage(_, StorageError::Failed(why)))
            | Failure::Backups(BackupsError::Failed(why)) = &mut failure
            {
                *why = format!("on {here}: {why}");
            }
            failure
        })
    }
}

/// Completes `shown` with what the owner of `vm` knows.
pub(crate) async fn complete(app: &App, caller: &Caller, headers: &HeaderMap, vm: &Vm, shown: &mut wire::Vm) {
    add_details(app, caller, headers, vm, shown).await;
    let id = vm.id;
    match app.consensus.read(move |view| view.ahead(id)).await {
        Ok(ahead) => {
            shown.status.ahead = ahead.filter(|ahead| ahead.lead == Lead::Disks).map(|ahead| ahead.describe(Some(vm)));
        }
        Err(error) => tracing::warn!(%error, vm = %vm.name, "could not read whether a VM's node is ahead"),
    }
}

async fn add_details(app: &App, caller: &Caller, headers: &HeaderMap, vm: &Vm, shown: &mut wire::Vm) {
    if vm.node == app.node {
        if let Some(OwnerDetails { last_error, changes, doing, held, restarts, .. }) = app.reconciler.details(vm.id) {
            let status = &mut shown.status;
            (status.last_error, status.changes, status.doing) = (last_error, changes, doing);
            (status.held, status.restarts) = (held, restarts);
        }
        if let Some(replica) = &mut shown.status.replica {
            replica.problem = app.failovers.replica_problem(vm.id);
        }
        if let Some(migration) = &mut shown.status.migration {
            let progress =
                app.tasks.records().into_iter().rfind(|task| task.id == migration.id).and_then(|task| task.progress);
            (migration.done, migration.total) = (progress.map(|far| far.done), progress.and_then(|far| far.total));
        }
        if shown.status.state == VmState::Fetching
            && let Ok(image) = crate::view::stored_image(&app.consensus, shown.template.clone()).await
        {
            shown.status.fetching = app.images.fetching(image);
        }
        if shown.status.state == VmState::Running {
            let agent = tokio::time::timeout(AGENT_WITHIN, app.agents.info(vm.id)).await;
            shown.status.agent = agent.ok().flatten();
            if let Some(cd) = shown.hardware.cd.clone().filter(|_| vm.spec.hardware.firmware == Firmware::Uefi)
                && let Ok(image) = crate::view::stored_image(&app.consensus, cd).await
                && app.images.needs_bios(image).await
            {
                let name = &vm.name;
                shown.status.boot_warning = Some(format!(
                    "its CD starts only with a BIOS: waifuctl set {name} --firmware bios && waifuctl reboot {name} --force"
                ));
            }
        }
        return;
    }
    // An owner of another history may have reached the same generation by other changes.
    if headers.contains_key(HOPS) || !worth_asking(shown) || app.is_parted_from(vm.node) {
        return;
    }
    match tokio::time::timeout(TIMEOUT, ask(app, caller, vm)).await {
        // Only the status is taken over, and only for the same generation: this answer is not about a newer one.
        Ok(Ok(owners)) if owners.id == shown.id && owners.generation == shown.generation => {
            // The move is part of the record, of which the owner may have an older or a newer one.
            let wire::VmStatus { migration, home, stays, mut replica, origins, .. } =
                std::mem::replace(&mut shown.status, owners.status);
            let progress = shown
                .status
                .migration
                .take()
                .filter(|theirs| migration.as_ref().is_some_and(|ours| ours.id == theirs.id));
            shown.status.migration = progress.or(migration);
            if let Some((ours, theirs)) = replica.as_mut().zip(shown.status.replica.take()) {
                ours.problem = theirs.problem;
            }
            (shown.status.home, shown.status.stays, shown.status.replica) = (home, stays, replica);
            shown.status.origins = origins;
        }
        Ok(Ok(_)) => {}
        Ok(Err(error)) => {
            let error = &error as &dyn std::error::Error;
            tracing::debug!(error, vm = %vm.name, "the owner could not be asked for the status of its VM");
        }
        Err(_) => tracing::debug!(vm = %vm.name, "the owner took too long to send the status of its VM"),
    }
}

/// A silent owner cannot be asked. If a VM is in its desired state and does not run, there are no further details. For
/// a running VM, only the owner knows the guest's agent.
fn worth_asking(shown: &wire::Vm) -> bool {
    let status = &shown.status;
    let settled = status.state == VmState::of(shown.desired);
    status.silent.is_none()
        && (status.pending
            || status.migration.is_some()
            || status.replica.is_some()
            || !settled
            || status.state == VmState::Running
            || !status.waits.is_empty())
}

#[derive(Debug, thiserror::Error)]
enum AskError {
    #[error("the request could not be made")]
    Request(#[from] http::Error),
    #[error("the owner could not be reached")]
    Forward(#[from] ForwardError),
    #[error("the owner answered {0}")]
    Status(http::StatusCode),
    #[error("the answer is incomplete")]
    Body(#[from] axum::Error),
    #[error("the answer could not be parsed")]
    Json(#[from] serde_json::Error),
}

async fn ask(app: &App, caller: &Caller, vm: &Vm) -> Result<wire::Vm, AskError> {
    let request = Request::get(paths::vm(paths::VM, &vm.name)).header(HOPS, "1").body(Body::empty())?;
    let response = app.forward(vm.node, caller, request).await?;
    if !response.status().is_success() {
        return Err(AskError::Status(response.status()));
    }
    Ok(serde_json::from_slice(&to_bytes(response.into_body(), ANSWER_MAX).await?)?)
}
