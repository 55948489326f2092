//! Proposes commands, with what every operation needs: the author, the request key, and names instead of ids when the
//! cluster rejects a command.

use crate::{
    Control,
    error::{ControlError, Names},
    ports::draw,
    request_id,
};
use std::collections::BTreeSet;
use waifud_consensus::{
    Committed, Handle, Proposal, ProposeError,
    state::{ReadError, View},
};
use waifud_model::{
    command::{Actor, Command, Origin, Reply, RequestKey},
    digest::Blake3,
    ids::{NodeId, TokenId},
    reject::Reject,
    scope::Scope,
    template::TemplateVersion,
    vm::{Phase, Vm},
};

/// The author of a command and the request's key, which make a command an
/// [`Envelope`](waifud_model::command::Envelope).
#[derive(Debug, Clone)]
pub struct Author {
    pub actor: Actor,
    /// The scope, which limits the VMs that are visible.
    pub scope: Scope,
    pub key: RequestKey,
}

#[derive(Debug)]
pub struct Done<T> {
    /// Its index in the log, which is sent as `Waifu-Index`.
    pub index: u64,
    /// True if an earlier request with the same key had already done it.
    pub replayed: bool,
    /// The object in its new state.
    pub value: T,
}

impl<T> Done<T> {
    /// The result of a request that needed no command.
    pub fn unchanged(consensus: &Handle, value: T) -> Self {
        Self { index: consensus.applied().borrow().index, replayed: false, value }
    }

    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> Done<U> {
        Done { index: self.index, replayed: self.replayed, value: f(self.value) }
    }
}

impl Author {
    pub fn node(control: &Control) -> Self {
        Self::once(control, Actor::Node(control.node))
    }

    /// The author of one command that is never taken for a repetition of another.
    pub fn once(control: &Control, actor: Actor) -> Self {
        let body = Blake3::of(&draw::<16>(control.random.as_ref()));
        let key = RequestKey { key: body.to_string(), body, origin: Origin::Internal };
        Self { actor, scope: Scope::default(), key }
    }

    /// The actor, unless it is a node.
    pub fn person(&self) -> Option<Actor> {
        Some(self.actor.clone()).filter(|actor| !matches!(actor, Actor::Node(_)))
    }

    /// The reply of an earlier request with the same key, for when this one can no longer be proposed: its VM is gone,
    /// or no node has capacity for a second one. Without an earlier request, the failure is returned.
    pub async fn replay_or<E: From<ControlError>>(&self, consensus: &Handle, failure: E) -> Result<Committed, E> {
        self.replay(consensus).await?.ok_or(failure)
    }

    /// The reply of an earlier request with the same key, if there was one.
    pub async fn replay(&self, consensus: &Handle) -> Result<Option<Committed>, ControlError> {
        if self.key.origin != Origin::Client {
            return Ok(None);
        }
        let actor = self.actor.clone();
        let key = self.key.clone();
        let reply = consensus
            .read(move |view| view.remembered(&actor, &key))
            .await?
            .transpose()
            .map_err(ControlError::rejected)?;
        Ok(reply.map(|reply| Committed { index: consensus.applied().borrow().index, reply, replayed: true }))
    }

    /// Proposes `command`. A reject is returned unchanged, for operations that can handle it.
    pub async fn try_propose(
        &self,
        consensus: &Handle,
        command: Command,
    ) -> Result<Result<Committed, Reject>, ControlError> {
        let request_id = request_id::current();
        let proposal = Proposal { request: self.key.clone(), actor: self.actor.clone(), command, request_id };
        // The cluster's log has no request ids. These log lines are in the request's span, which has its id, and their
        // index is the same as in the cluster's log and audit trail on every node.
        match consensus.propose(proposal).await {
            Ok(committed) => {
                tracing::info!(
                    index = committed.index,
                    replayed = committed.replayed,
                    "the cluster agreed to a command"
                );
                Ok(Ok(committed))
            }
            Err(ProposeError::Rejected { reject: Reject::UnknownActor, .. })
                if !matches!(self.actor, Actor::Token(_)) =>
            {
                Err(ControlError::Removed)
            }
            Err(ProposeError::Rejected { index, reject }) => {
                tracing::info!(index, "the cluster rejected a command");
                Ok(Err(reject))
            }
            Err(error) => Err(ControlError::Propose(error)),
        }
    }

    pub async fn propose(&self, consensus: &Handle, command: Command) -> Result<Committed, ControlError> {
        match self.try_propose(consensus, command).await? {
            Ok(committed) => Ok(committed),
            Err(reject) => Err(rejected(consensus, &self.scope, reject).await),
        }
    }

    /// Proposes a command that stores the token with this id, and returns its index. Fails if another request with the same key
    /// has stored its own token, whose secret only that request knew.
    pub async fn propose_token(&self, consensus: &Handle, id: TokenId, command: Command) -> Result<u64, ControlError> {
        let Committed { index, replayed, .. } = self.propose(consensus, command).await?;
        // `replayed` is only a guess: this node repeats a proposal for a new leader, and simultaneous requests share one answer.
        let is_own = match self.key.origin {
            Origin::Internal => true,
            Origin::Client if consensus.applied().borrow().index < index => !replayed,
            Origin::Client => {
                consensus.read(move |view| Ok(view.api_token(id)?.is_some() || view.join_token(id)?.is_some())).await?
            }
        };
        is_own.then_some(index).ok_or(ControlError::SecretShown)
    }
}

/// Asks a `rule` whether the cluster would accept a command. A refusal is the failure that proposing the command would
/// return. The caller checks the feature level, if the command needs a new one.
pub async fn dry_run<T: Send + 'static>(
    consensus: &Handle,
    scope: &Scope,
    rule: impl FnOnce(&View<'_>) -> Result<Result<T, Reject>, ReadError> + Send + 'static,
) -> Result<T, ControlError> {
    match consensus.read(rule).await? {
        Ok(allowed) => Ok(allowed),
        Err(reject) => Err(rejected(consensus, scope, reject).await),
    }
}

/// Turns a reject into a failure, with the names that are visible in the scope. If the names cannot be read, ids are
/// shown.
pub async fn rejected(consensus: &Handle, scope: &Scope, reject: Reject) -> ControlError {
    let about = reject.clone();
    let scope = scope.clone();
    let alive = consensus.alive();
    let names = consensus.read(move |view| names(view, &scope, &alive, &about)).await.unwrap_or_else(|error| {
        let error = &error as &dyn std::error::Error;
        tracing::warn!(error, "the names for a reject could not be read");
        Names::default()
    });
    ControlError::Rejected { reject, names: Box::new(names) }
}

/// Looks up the names of the objects in a reject.
fn names(view: &View<'_>, scope: &Scope, alive: &BTreeSet<NodeId>, reject: &Reject) -> Result<Names, ReadError> {
    let (nodes, vms) = match reject {
        Reject::NotYours(node)
        | Reject::NoSuchNode(node)
        | Reject::NodeNameTaken { holder: node, .. }
        | Reject::NodeTaken { holder: node, .. }
        | Reject::NodeHasVms { node, .. }
        | Reject::Cordoned(node)
        | Reject::DoesNotFit { node, .. }
        | Reject::NoSuchBridge { node, .. }
        | Reject::NoAddress(node) => (Some(*node), None),
        Reject::VmNameTaken { node, holder, .. } => (Some(*node), Some(*holder)),
        Reject::NoRoomToStart { node, vm, .. } => (Some(*node), Some(*vm)),
        Reject::NoSuchVm(vm)
        | Reject::VmDeleting(vm)
        | Reject::Protected(vm)
        | Reject::NotRunning(vm)
        | Reject::NotDeleting(vm)
        | Reject::Migrating(vm)
        | Reject::MigrationChanged(vm)
        | Reject::Stale { vm, .. } => (None, Some(*vm)),
        _ => (None, None),
    };
    let mut names = Names::default();
    if let Some(node) = nodes.map(|id| view.node(id)).transpose()?.flatten() {
        names.nodes.insert(node.id, node.name);
        names.is_silent = !alive.contains(&node.id);
        names.bridges = node.capacity.bridges;
        names.running_only = node.host.overcommit.running_only;
    }
    if let Some(vm) = vms.map(|id| view.vm(id)).transpose()?.flatten().filter(|vm| scope.has(&vm.spec.labels)) {
        if let Reject::NoRoomToStart { node, wanted, free, .. } = reject {
            names.room = Some(crate::placement::room::remedy(view, scope, alive, &vm, *node, wanted - free)?);
        }
        names.is_deleting = vm.phase == Phase::Deleting;
        names.vms.insert(vm.id, vm.name);
    }
    Ok(names)
}

/// Extracts the object from a reply. The state machine answers each command with one kind of reply.
pub fn expect<T>(committed: Committed, take: impl FnOnce(Reply) -> Option<T>) -> Result<Done<T>, ControlError> {
    let Committed { index, reply, replayed, .. } = committed;
    take(reply)
        .map(|value| Done { index, replayed, value })
        .ok_or(ControlError::Internal("the reply does not match the command"))
}

pub fn vm_of(reply: Reply) -> Option<Vm> {
    match reply {
        Reply::Vm(vm) => Some(*vm),
        _ => None,
    }
}

pub fn version_of(reply: Reply) -> Option<TemplateVersion> {
    if let Reply::Template(version) = reply { Some(*version) } else { None }
}
