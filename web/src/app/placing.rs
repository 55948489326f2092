//! The VMs that this node has placed and the cluster has not recorded yet. Without them, requests at the same moment would
//! all choose the same node. Those that do choose the same one share the question whether it answers.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::{
        Arc, Weak,
        atomic::{AtomicU32, Ordering},
    },
};
use tokio::sync::OnceCell;
use waifud_model::{
    ids::{NodeId, VmId},
    labels::Labels,
    placement::{Candidate, Decision, PlacementError, QEMU_MEMORY, Request, group, is_in_group, obstacles, place},
    vm::{Allocation, VmSpec},
};

type Placed = BTreeMap<VmId, (NodeId, Allocation, Labels)>;

#[derive(Debug, Default)]
pub struct Placing {
    placed: Mutex<Placed>,
    questions: Mutex<BTreeMap<NodeId, Weak<OnceCell<bool>>>>,
}

/// One VM, which counts for other requests until this is dropped.
#[derive(Debug)]
pub(crate) struct Turn<'a> {
    placing: &'a Placing,
    pub(crate) vm: VmId,
    /// These may be recorded, and leave the list, after the state was read without them.
    earlier: Placed,
    /// See [`Self::beside_at_most`].
    beside: AtomicU32,
}

impl Placing {
    /// Must be called before the state is read.
    pub(crate) fn begin(&self, vm: VmId) -> Turn<'_> {
        Turn { placing: self, vm, earlier: self.placed.lock().clone(), beside: AtomicU32::new(0) }
    }

    /// Waits for the node's answer to a question that is still open, and otherwise runs `ask`.
    pub(crate) async fn answers(&self, node: NodeId, ask: impl Future<Output = bool>) -> bool {
        let question = {
            let mut questions = self.questions.lock();
            let open = questions.get(&node).and_then(Weak::upgrade).filter(|question| !question.initialized());
            let question = open.unwrap_or_default();
            questions.insert(node, Arc::downgrade(&question));
            question
        };
        *question.get_or_init(|| ask).await
    }
}

impl Turn<'_> {
    /// Chooses a node. The other VMs may never be recorded, so they are no reason for a refusal.
    pub(crate) fn place(
        &self,
        request: &Request,
        spec: &VmSpec,
        candidates: &[Candidate],
    ) -> Result<Decision, PlacementError> {
        let mut placed = self.placing.placed.lock();
        placed.remove(&self.vm);
        let mut loaded = candidates.to_vec();
        let earlier = self.earlier.iter().filter(|(vm, _)| !placed.contains_key(vm));
        let group = group(spec);
        for (_, (node, taken, labels)) in placed.iter().chain(earlier) {
            if let Some(Candidate { reserved, group_count, .. }) =
                loaded.iter_mut().find(|candidate| candidate.id == *node)
            {
                *group_count += u32::from(group.as_ref().is_some_and(|group| is_in_group(labels, group)));
                reserved.cpus += u64::from(taken.cpus);
                reserved.memory = reserved.memory + taken.memory + QEMU_MEMORY;
                reserved.disk = reserved.disk + taken.disk;
                reserved.vms += 1;
            }
        }
        let decision = match place(request, &loaded) {
            Ok(best) if placed.is_empty() || request.subnet_of == Some(best.node) => best,
            Ok(best) => any_equal(best, request, &loaded, self.vm),
            Err(_) => place(request, candidates)?,
        };
        let Request { cpus, memory, disk, .. } = *request;
        let chosen = loaded.iter().find(|candidate| candidate.id == decision.node);
        let beside = chosen.map_or(0, |chosen| chosen.reserved.vms);
        // On a node with many VMs, a few more are not worth another try, unless they may be of its group.
        self.beside.store(if group.is_some() { beside } else { beside + beside / 4 }, Ordering::Relaxed);
        placed.insert(
            self.vm,
            (decision.node, Allocation { cpus, memory, disk, replicas: [None; 2] }, spec.labels.clone()),
        );
        Ok(decision)
    }

    /// The most VMs that the chosen node may have when this one is recorded. Only the cluster knows those that other nodes
    /// have placed.
    pub(crate) fn beside_at_most(&self) -> u32 {
        self.beside.load(Ordering::Relaxed)
    }
}

/// In a burst, all nodes that accept requests would choose the first by name, and all but one would have to try again. So the
/// VM's id chooses among the nodes that are as good as the `best`.
fn any_equal(best: Decision, request: &Request, candidates: &[Candidate], vm: VmId) -> Decision {
    let merit = |c: &Candidate| {
        let room = (c.capacity.memory, c.capacity.cpus, c.reserved, c.uncounted);
        (room, c.has_template, c.group_count, c.has_libvirt, c.lacks_kvm)
    };
    let wanted = candidates.iter().find(|candidate| candidate.id == best.node).map(merit);
    let equal: Vec<_> =
        candidates.iter().filter(|c| Some(merit(c)) == wanted && obstacles(request, c).is_empty()).collect();
    let lot = |candidate: &&&Candidate| BuildHasherDefault::<DefaultHasher>::new().hash_one((vm, candidate.id));
    match equal.iter().max_by_key(lot).filter(|chosen| chosen.id != best.node) {
        Some(chosen) => {
            let reason = format!("one of {} equally good nodes", equal.len());
            Decision { node: chosen.id, name: chosen.name.clone(), reason, ..best }
        }
        None => best,
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.placing.placed.lock().remove(&self.vm);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_open_questions_to_one_node_are_shared() {
        let placing = Placing::default();
        let ask = |node, answer| {
            placing.answers(NodeId::from_random(node), async move {
                tokio::task::yield_now().await;
                answer
            })
        };
        assert_eq!(tokio::join!(ask(1, true), ask(1, false), ask(2, false)), (true, true, false));
        assert!(!ask(1, false).await);
    }
}
