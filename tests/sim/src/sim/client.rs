//! The simulated client: it creates, changes and deletes VMs, adds templates, and retries requests without an answer, each time
//! through a random node.
//!
//! It makes the same proposals as the web layer and records every answer in the [`Oracle`].

use super::{
    clock::WallClock,
    oracle::{Operation, Oracle},
    planted::Planted,
    rng::SimRng,
    trace::Trace,
    verbs::Verb,
};
use anyhow::Result;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use waifud_consensus::{Committed, Handle, Proposal, ProposeError};
use waifud_model::{
    command::{Actor, Command, CreateVm, Origin, Reply, RequestKey},
    digest::{Blake3, Sha256},
    ids::{NodeId, TokenId, VmId},
    labels::LabelPatch,
    name::{NodeName, TemplateName, VmName},
    placement::{self, Candidate, place},
    size::ByteSize,
    template::{ImageFormat, Source, TemplateVersion},
    time::Timestamp,
    vm::{Desired, ImageRef, RestartPolicy, VmSpec},
};
use waifud_node::daemon::Overrides;

/// The client's token, so that all nodes see the same actor.
pub(crate) const TOKEN: u64 = 4711;

/// Few enough for names to collide.
const NAMES: u64 = 16;
const TEMPLATES: u64 = 2;

/// Access to a running node, and the set of nodes that it sees alive.
pub(crate) struct NodeAccess {
    pub(crate) handle: Handle,
    pub(crate) node: NodeId,
    pub(crate) alive_nodes: BTreeSet<NodeId>,
    /// The power changes that the node makes without consensus.
    pub(crate) overrides: Arc<Overrides>,
    pub(crate) clock: WallClock,
    pub(crate) stop: tokio_util::sync::CancellationToken,
}

#[derive(Debug, Clone)]
pub(crate) struct Client {
    pub(crate) oracle: Arc<Mutex<Oracle>>,
    trace: Trace,
    planted: Option<Planted>,
}

impl Client {
    pub(crate) fn new(trace: Trace, planted: Option<Planted>) -> Self {
        Self { oracle: Arc::default(), trace, planted }
    }

    /// Chooses a request: a new one, or an earlier one again, like after a lost answer.
    pub(crate) fn choose(&self, rng: &mut SimRng, nodes: &[(NodeId, NodeName)]) -> Result<usize> {
        let mut oracle = self.oracle.lock();
        let made: Vec<VmId> = oracle.created().map(|(_, vm)| vm.id).collect();
        let again: Vec<usize> = (0..oracle.requests.len()).collect();
        let operation = match rng.within(0..100) {
            0..25 => create(rng, nodes)?,
            25..68 => match rng.pick(&made) {
                Some(vm) if rng.permille(200) => Operation::Delete { vm: *vm },
                Some(vm) => Operation::Do { vm: *vm, verb: verb(rng)?, expect: oracle.generation(*vm, rng) },
                None => create(rng, nodes)?,
            },
            68..70 => template(rng, nodes, ImageFormat::Iso)?,
            70..73 => template(rng, nodes, ImageFormat::Qcow2)?,
            73..78 => match rng.pick(nodes) {
                Some((node, _)) if rng.permille(500) => Operation::Cordon { node: *node, cordoned: rng.permille(300) },
                Some((node, _)) => {
                    let labels = BTreeMap::from([("rack".to_owned(), Some(rng.within(0..3).to_string()))]);
                    Operation::Label { node: *node, labels: LabelPatch(labels) }
                }
                None => template(rng, nodes, ImageFormat::Qcow2)?,
            },
            _ => match rng.pick(&again) {
                Some(request) => return Ok(*request),
                None => template(rng, nodes, ImageFormat::Qcow2)?,
            },
        };
        Ok(oracle.ask(key(rng, &operation), operation))
    }

    /// Creates a request that adds a template version.
    pub(crate) fn new_template(&self, rng: &mut SimRng, nodes: &[(NodeId, NodeName)]) -> Result<usize> {
        let operation = template(rng, nodes, ImageFormat::Qcow2)?;
        Ok(self.oracle.lock().ask(key(rng, &operation), operation))
    }

    /// Sends the request, records the answer, and returns it if the request was committed.
    pub(crate) async fn ask(self, request: usize, access: NodeAccess, mut rng: SimRng) -> Option<Committed> {
        let (key, operation) = {
            let oracle = self.oracle.lock();
            let known = &oracle.requests[request];
            (known.key.clone(), known.operation.clone())
        };
        let key = self.maybe_replace_key(key, &mut rng);
        let command = command(&operation, &access, &mut rng).await?;
        let minted = match &command {
            Command::CreateVm(create) => Some((create.id, create.node)),
            _ => None,
        };
        self.oracle.lock().begin_attempt(request, minted);
        self.trace.line(format_args!("ask {request} at {}: {command:?}", access.node));
        let answer = match self.propose(&access, key, command).await {
            // The handle of a crashed daemon has read this in the database of its successor. A real one is gone.
            Ok(Committed { replayed: true, .. }) if access.stop.is_cancelled() => Err(ProposeError::Unknown),
            answer => answer,
        };
        self.trace.line(format_args!("answer to {request}: {answer:?}"));
        self.oracle.lock().finish_attempt(request, minted.map(|(vm, _)| vm), &answer);
        if let (Operation::Do { vm, verb, expect }, Err(error)) = (&operation, &answer)
            && matches!(error, ProposeError::NoQuorum { .. } | ProposeError::NoLeaderYet | ProposeError::Unknown)
        {
            let alone = verb.alone(*vm, *expect, &access).await;
            self.trace.line(format_args!("{} handles {request} without the cluster: {alone:?}", access.node));
            if let Ok(Some(promise)) = alone {
                self.oracle.lock().promise(*vm, promise);
            }
        }
        answer.ok()
    }

    async fn propose(
        &self,
        access: &NodeAccess,
        request: RequestKey,
        command: Command,
    ) -> Result<Committed, ProposeError> {
        let proposal =
            Proposal { request, actor: Actor::Token(TokenId::from_random(TOKEN)), command, request_id: None };
        match (self.planted, &proposal.command) {
            (Some(Planted::EarlyAck), Command::CreateVm(create)) => {
                let answer = premature_answer(create, access.handle.status().borrow().last_log + 1);
                let handle = access.handle.clone();
                tokio::spawn(async move { handle.propose(proposal).await });
                Ok(answer)
            }
            _ => access.handle.propose(proposal).await,
        }
    }

    /// Keeps the request's key, unless the planted bug replaces it.
    fn maybe_replace_key(&self, key: RequestKey, rng: &mut SimRng) -> RequestKey {
        match self.planted {
            Some(Planted::FreshKeys) => RequestKey { key: format!("{}-{}", key.key, rng.number()), ..key },
            _ => key,
        }
    }
}

fn key(rng: &mut SimRng, operation: &Operation) -> RequestKey {
    let body = Blake3::of(format!("{operation:?}").as_bytes());
    RequestKey { key: format!("{:016x}", rng.number()), body, origin: Origin::Client }
}

fn vm_name(rng: &mut SimRng) -> Result<VmName> {
    Ok(VmName::new(format!("guest-{}", rng.within(0..NAMES)))?)
}

fn verb(rng: &mut SimRng) -> Result<Verb> {
    let (name, template) = (vm_name(rng)?, template_name(rng)?);
    Verb::choose(rng, name, template)
}

fn template_name(rng: &mut SimRng) -> Result<TemplateName> {
    Ok(TemplateName::new(format!("tiny-{}", rng.within(0..TEMPLATES)))?)
}

fn create(rng: &mut SimRng, nodes: &[(NodeId, NodeName)]) -> Result<Operation> {
    let restarts = [RestartPolicy::OnFailure, RestartPolicy::OnFailure, RestartPolicy::Always, RestartPolicy::Never];
    Ok(Operation::Create {
        name: vm_name(rng)?,
        template: template_name(rng)?,
        cpus: u32::try_from(rng.within(1..6))?,
        pin: if rng.permille(200) { rng.pick(nodes).map(|(_, name)| name.clone()) } else { None },
        desired: if rng.permille(800) { Desired::Running } else { Desired::Stopped },
        restart: rng.pick(&restarts).copied().unwrap_or_default(),
    })
}

/// A template version that a client uploaded to one of the nodes.
pub(crate) fn template(rng: &mut SimRng, nodes: &[(NodeId, NodeName)], format: ImageFormat) -> Result<Operation> {
    let bytes = rng.bytes();
    let template = if format == ImageFormat::Iso { super::verbs::ISO.parse()? } else { template_name(rng)? };
    Ok(Operation::Template(Box::new(TemplateVersion {
        template,
        version: Blake3::of(&bytes),
        sha256: Sha256([bytes[0]; 32]),
        size: ByteSize::mib(50),
        virtual_size: ByteSize::gib(rng.within(1..4)),
        format,
        source: Source::Upload,
        origin: rng.pick(nodes).map(|(node, _)| *node).unwrap_or_default(),
        added_at: Timestamp(0),
        sha512: None,
        converted: None,
        reserved_until: None,
        only_for: None,
        system: Default::default(),
    })))
}

/// The command that the node's web layer would create for the request. `None` if that layer would reject the request without
/// proposing it.
async fn command(operation: &Operation, access: &NodeAccess, rng: &mut SimRng) -> Option<Command> {
    match operation.clone() {
        Operation::Create { name, template, cpus, pin, desired, restart } => {
            let spec = Spec { template, cpus, pin, restart };
            let (node, spec) = placed(spec, access).await?;
            Some(Command::CreateVm(Box::new(CreateVm {
                id: VmId::from_random(rng.bytes()),
                name,
                node,
                spec,
                desired,
                past: None,
                beside_at_most: None,
                forwards: Vec::new(),
                expiry: None,
                address: None,
            })))
        }
        Operation::Do { vm, verb, expect } => verb.command(vm, expect, access).await,
        Operation::Delete { vm } => Some(Command::DeleteVm { vm, expect: None, now: false }),
        Operation::Template(version) => Some(Command::AddTemplateVersion(version)),
        Operation::Cordon { node, cordoned } => Some(Command::SetCordon { node, cordoned }),
        Operation::Label { node, labels } => Some(Command::SetNodeLabels { node, labels }),
    }
}

struct Spec {
    template: TemplateName,
    cpus: u32,
    pin: Option<NodeName>,
    restart: RestartPolicy,
}

/// Places the VM by what this node knows.
async fn placed(wanted: Spec, access: &NodeAccess) -> Option<(NodeId, VmSpec)> {
    let template = wanted.template.clone();
    let read =
        access.handle.read(move |view| Ok((view.newest_version(&template)?, view.nodes()?, view.reserved_by_node()?)));
    let (version, nodes, reserved) = read.await.ok()?;
    let version = version?;
    let request = placement::Request {
        cpus: wanted.cpus,
        memory: ByteSize::mib(512),
        disk: ByteSize::gib(4),
        arch: None,
        cpu: None,
        machine: Default::default(),
        pin: wanted.pin,
        subnet_of: None,
        node_labels: Default::default(),
        bridges: Vec::new(),
    };
    let candidate = |node: &waifud_model::node::Node| Candidate {
        has_libvirt: true,
        lacks_kvm: false,
        is_at_risk: false,
        refusal: None,
        misfit: None,
        id: node.id,
        name: node.name.clone(),
        alive: access.alive_nodes.contains(&node.id),
        cordoned: node.cordoned,
        running_only: false,
        capacity: node.capacity.clone(),
        platform: Default::default(),
        reserved: reserved.get(&node.id).copied().unwrap_or_default(),
        uncounted: Default::default(),
        labels: node.labels.clone(),
        has_template: node.id == version.origin,
        group_count: 0,
    };
    let candidates: Vec<Candidate> = nodes.iter().map(candidate).collect();
    let decision = place(&request, &candidates).ok()?;
    let image = ImageRef { template: version.template.clone(), version: version.version };
    let spec = VmSpec { restart: wanted.restart, ..VmSpec::new(request.cpus, request.memory, request.disk, image) };
    Some((decision.node, spec))
}

/// The answer of a server that does not wait for the commit: see [`Planted::EarlyAck`].
fn premature_answer(create: &CreateVm, index: u64) -> Committed {
    let vm = create.record([10, 77, 0, 2].into(), Timestamp(0));
    Committed { index, reply: Reply::Vm(Box::new(vm)), replayed: false }
}
