//! Asks the chosen node's libvirt whether the guest would start there. Placement itself knows only the nodes' records, which
//! say nothing about named CPU models and firmware.

use crate::{Control, ports::Judgement};
use waifud_model::{
    hardware::Firmware,
    ids::NodeId,
    name::NodeName,
    placement::{self, Candidate, Decision, PlacementError, Request},
    vm::VmSpec,
};

/// None if there is nothing to ask.
pub async fn ask(control: &Control, node: NodeId, spec: &VmSpec) -> Option<Judgement> {
    let hardware = &spec.hardware;
    let takes_any =
        hardware.cpu_model.named().is_none() && hardware.machine.is_newest() && hardware.firmware == Firmware::Bios;
    if takes_any {
        return None;
    }
    Some(control.moves.judge(node, spec).await)
}

/// What is left of a guest when a failover to its replica has given up all that it can.
pub fn at_worst(spec: &VmSpec) -> VmSpec {
    let mut spec = spec.clone();
    spec.hardware.take_any_platform();
    spec
}

/// Whether the chosen node could start the guest. If not, it is no candidate any more.
pub async fn confirm(control: &Control, spec: &VmSpec, decision: &mut Decision, candidates: &mut [Candidate]) -> bool {
    match ask(control, decision.node, spec).await {
        None | Some(Judgement::Starts) => {}
        Some(Judgement::Unanswered(why)) => decision.notes.push(unanswered(&decision.name, &why)),
        Some(Judgement::Refused(why)) => {
            candidates.iter_mut().filter(|one| one.id == decision.node).for_each(|one| one.refusal = Some(why.clone()));
            return false;
        }
    }
    true
}

/// Chooses a node that could start the guest.
pub async fn place(
    control: &Control,
    spec: &VmSpec,
    request: &Request,
    candidates: &mut [Candidate],
) -> Result<Decision, PlacementError> {
    loop {
        let mut decision = placement::place(request, candidates)?;
        if confirm(control, spec, &mut decision, candidates).await {
            return Ok(decision);
        }
    }
}

/// The note for a plan that rests on the node's record alone.
pub fn unanswered(node: &NodeName, why: &str) -> String {
    format!("the libvirt of {node} could not try its CPU, machine type and firmware, so the guest may not start: {why}")
}
