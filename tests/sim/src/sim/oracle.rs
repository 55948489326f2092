//! Records the client's requests and the answers. The invariants compare the cluster with them. The oracle must not depend on
//! nodes or their states.

use super::{rng::SimRng, verbs::Verb};
use std::collections::{BTreeMap, BTreeSet};
use waifud_consensus::{Committed, ProposeError};
use waifud_model::{
    command::{Reply, RequestKey},
    ids::{Generation, NodeId, VmId},
    labels::LabelPatch,
    name::{NodeName, TemplateName, VmName},
    template::TemplateVersion,
    vm::{Desired, RestartPolicy, Vm},
};
use waifud_node::daemon::Override;

/// The operation that a request asks for.
#[derive(Debug, Clone)]
pub(crate) enum Operation {
    /// Create a VM.
    Create {
        name: VmName,
        template: TemplateName,
        cpus: u32,
        pin: Option<NodeName>,
        desired: Desired,
        restart: RestartPolicy,
    },
    /// Change a VM, optionally only at the expected generation.
    Do {
        vm: VmId,
        verb: Verb,
        expect: Option<Generation>,
    },
    Delete {
        vm: VmId,
    },
    /// Add a template version.
    Template(Box<TemplateVersion>),
    /// Cordon or uncordon a node.
    Cordon {
        node: NodeId,
        cordoned: bool,
    },
    /// Change a node's labels.
    Label {
        node: NodeId,
        labels: LabelPatch,
    },
}

/// What the client knows about one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AttemptOutcome {
    /// No answer yet, or an error after which the request may still be committed.
    Open,
    /// An answer that guarantees that nothing was or will be written.
    Never,
    Done,
}

/// A VM id that an attempt generated.
#[derive(Debug, Clone)]
pub(crate) struct Minted {
    pub(crate) request: usize,
    /// The node that placement chose.
    pub(crate) node: NodeId,
    pub(crate) outcome: AttemptOutcome,
}

/// A request with one idempotency key and one or more attempts.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) key: RequestKey,
    pub(crate) operation: Operation,
    /// The log index and the reply, once acknowledged.
    pub(crate) accepted: Option<(u64, Reply)>,
}

/// All requests and answers.
#[derive(Debug, Default)]
pub(crate) struct Oracle {
    pub(crate) requests: Vec<Request>,
    pub(crate) minted: BTreeMap<VmId, Minted>,
    /// VMs with an attempted deletion, and the log index at which it was accepted.
    pub(crate) deletes: BTreeMap<VmId, Option<u64>>,
    /// The last accepted change of each VM, with its log index.
    pub(crate) changes: BTreeMap<VmId, (u64, Vm)>,
    /// The last power change that each VM's owner accepted without quorum.
    pub(crate) promises: BTreeMap<VmId, Override>,
    /// VMs with an attempted rename.
    pub(crate) renamed: BTreeSet<VmId>,
    /// Answers that contradict each other.
    pub(crate) contradictions: Vec<String>,
    /// The number of attempts without an answer.
    pub(crate) open: u64,
    pub(crate) writes: u64,
    pub(crate) refused: u64,
    pub(crate) unanswered: u64,
    /// The number of power changes accepted without quorum.
    pub(crate) alone: u64,
}

impl Oracle {
    /// Adds a request and returns its number.
    pub(crate) fn ask(&mut self, key: RequestKey, operation: Operation) -> usize {
        self.requests.push(Request { key, operation, accepted: None });
        self.requests.len() - 1
    }

    /// Records the start of an attempt. `minted` is the id and node of a VM to be created.
    pub(crate) fn begin_attempt(&mut self, request: usize, minted: Option<(VmId, NodeId)>) {
        self.open += 1;
        if let Some((vm, node)) = minted {
            self.minted.insert(vm, Minted { request, node, outcome: AttemptOutcome::Open });
        }
        match self.requests[request].operation {
            Operation::Delete { vm } => {
                self.deletes.entry(vm).or_insert(None);
            }
            Operation::Do { vm, verb: Verb::Rename(_), .. } => {
                self.renamed.insert(vm);
            }
            _ => {}
        }
    }

    /// Records the answer to an attempt.
    pub(crate) fn finish_attempt(
        &mut self,
        request: usize,
        minted: Option<VmId>,
        answer: &Result<Committed, ProposeError>,
    ) {
        self.open -= 1;
        let outcome = match answer {
            Ok(committed) => {
                self.writes += 1;
                self.accepted(request, committed);
                AttemptOutcome::Done
            }
            // The cluster does not store rejections, so another attempt of the same request may still be accepted.
            Err(ProposeError::Rejected { .. }) => {
                self.refused += 1;
                AttemptOutcome::Open
            }
            Err(ProposeError::Unknown) => {
                self.unanswered += 1;
                AttemptOutcome::Open
            }
            Err(
                ProposeError::NoLeaderYet
                | ProposeError::NoQuorum { .. }
                | ProposeError::TooEarly { .. }
                | ProposeError::ClockSkew { .. }
                | ProposeError::Halted(_),
            ) => {
                self.unanswered += 1;
                AttemptOutcome::Never
            }
        };
        if let Some(minted) = minted.and_then(|vm| self.minted.get_mut(&vm)) {
            minted.outcome = outcome;
        }
    }

    /// Records a power change that the VM's owner accepted without quorum.
    pub(crate) fn promise(&mut self, vm: VmId, promise: Override) {
        self.alone += 1;
        self.promises.insert(vm, promise);
    }

    fn accepted(&mut self, request: usize, committed: &Committed) {
        let Committed { index, reply, .. } = committed;
        let known = &mut self.requests[request];
        match &known.accepted {
            Some((_, first)) if first != reply => {
                let key = &known.key.key;
                self.contradictions.push(format!("request {key} was answered with {first:?}, then with {reply:?}"));
            }
            // Answers may arrive out of order, and the earliest index applies.
            Some((first, _)) if first <= index => {}
            _ => known.accepted = Some((*index, reply.clone())),
        }
        match (&known.operation, reply) {
            (Operation::Delete { vm }, _) => {
                let at = self.deletes.entry(*vm).or_insert(None);
                *at = Some(at.map_or(*index, |first| first.min(*index)));
            }
            (Operation::Do { vm, .. }, Reply::Vm(record)) => {
                let newer = self.changes.get(vm).is_none_or(|(_, known)| known.generation < record.generation);
                if newer {
                    self.changes.insert(*vm, (*index, (**record).clone()));
                }
            }
            _ => {}
        }
    }

    /// Whether a later power command may have replaced this promise.
    pub(crate) fn is_overruled(&self, id: VmId, promise: &Override) -> bool {
        self.requests.iter().any(|request| {
            let is_power = matches!(&request.operation, Operation::Do { vm, verb, .. } if *vm == id && verb.is_power());
            is_power
                && match &request.accepted {
                    Some((_, Reply::Vm(vm))) => promise.asked.is_none_or(|asked| vm.power_at >= Some(asked)),
                    // Without an answer, the command may have been accepted at any time.
                    _ => true,
                }
        })
    }

    /// The generation for a conditional request: the last one that the client has seen.
    pub(crate) fn generation(&self, vm: VmId, rng: &mut SimRng) -> Option<Generation> {
        let known = self.changes.get(&vm).map(|(_, record)| record.generation);
        rng.permille(250).then_some(known.unwrap_or(Generation(1)))
    }

    /// The acknowledged VMs with the log index of their creation.
    pub(crate) fn created(&self) -> impl Iterator<Item = (u64, &Vm)> {
        self.requests.iter().filter_map(|request| match (&request.operation, &request.accepted) {
            (Operation::Create { .. }, Some((index, Reply::Vm(vm)))) => Some((*index, &**vm)),
            _ => None,
        })
    }

    /// The acknowledged template versions with their log index.
    pub(crate) fn templates(&self) -> impl Iterator<Item = (u64, &TemplateVersion)> {
        self.requests.iter().filter_map(|request| match &request.accepted {
            Some((index, Reply::Template(version))) => Some((*index, &**version)),
            _ => None,
        })
    }
}
