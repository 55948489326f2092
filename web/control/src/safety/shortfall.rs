//! Finds what a VM lacks of its replica and its failover, for the table, the alert and the doctor.

use super::need::why_away;
use crate::{Control, error::ControlError, ports::Observed, view};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use waifud_api::doctor::{Check, Finding};
use waifud_model::{
    cluster_settings::ClusterSettings,
    ids::NodeId,
    lease::is_too_strict,
    level,
    node::Node,
    safety::Wanted,
    time::{Timestamp, with_unit},
    vm::{Desired, Vm},
};

pub(super) const NO_QUORUM: &str = "without its node, the cluster would have no quorum to start it elsewhere";
pub(super) const MORE_VOTERS: &str = "bring back any silent node, or add one that votes: waifud join --witness";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shortfall {
    pub(crate) why: String,
    pub(crate) course: Course,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Course {
    /// The cluster mends it when its time has come.
    Waits,
    /// A first copy or a move is under way, which may take hours.
    Copies,
    /// The replica is too old. That has an alert and a finding of its own.
    Stale,
    /// It needs a person, who should do this.
    Stuck(String),
}

impl Shortfall {
    /// Whether people should hear of it if it lasts.
    pub(crate) const fn is_alarming(&self) -> bool {
        matches!(self.course, Course::Waits | Course::Stuck(_))
    }

    pub(crate) fn to_do(&self, vm: &Vm) -> Option<String> {
        match &self.course {
            Course::Waits | Course::Copies => None,
            Course::Stale => Some(format!("see why: waifuctl show {}", vm.name)),
            Course::Stuck(to_do) => Some(to_do.clone()),
        }
    }
}

/// What all VMs are judged by.
pub(crate) struct Situation<'a> {
    control: &'a Control,
    pub(super) observed: Arc<Observed>,
    pub(super) now: Timestamp,
    settings: ClusterSettings,
    pub(super) nodes: Vec<Node>,
    voters: BTreeSet<NodeId>,
}

impl<'a> Situation<'a> {
    pub(crate) async fn read(control: &'a Control) -> Result<Self, ControlError> {
        let (settings, nodes) = control.consensus.read(|view| Ok((view.settings()?, view.nodes()?))).await?;
        let voters = control.consensus.status().borrow().voters.clone();
        Ok(Self { control, observed: control.observed(), now: control.clock.now(), settings, nodes, voters })
    }

    pub(crate) fn heal_after(&self) -> Duration {
        Duration::from_secs(self.settings.heal_after().into())
    }

    pub(super) fn owner(&self, vm: &Vm) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == vm.node)
    }

    pub(super) fn wanted(&self, vm: &Vm) -> Wanted {
        let none = Default::default();
        Wanted::of(vm, &self.settings.safety_rules, self.owner(vm).map_or(&none, |owner| &owner.pools))
    }

    pub(super) fn is_alive(&self, node: NodeId) -> bool {
        node == self.control.node || self.observed.alive(node).is_some()
    }

    pub(super) fn has_quorum_without(&self, node: NodeId) -> bool {
        self.observed.has_quorum_without(node, &self.voters, self.control.node)
    }

    pub(crate) fn shortfall(&self, vm: &Vm) -> Option<Shortfall> {
        let wanted = self.wanted(vm);
        let (why, course) =
            wanted.replica.and_then(|_| self.of_replica(vm)).or_else(|| self.of_failover(vm, wanted))?;
        Some(Shortfall { why, course })
    }

    fn of_replica(&self, vm: &Vm) -> Option<(String, Course)> {
        let (name, moves) = (&vm.name, &vm.moves);
        let pools = |node| self.control.observer.pools(node);
        let lack = match &moves.replica {
            None => Some("it has no replica".to_owned()),
            Some(replica) => why_away(vm, replica, &self.observed, &pools(replica.node)),
        };
        let Some(lack) = lack else {
            let replica = view::replica(vm, &self.observed)?;
            return match replica.stale_at {
                None => Some((format!("its replica on {} has no complete copy yet", replica.node), Course::Copies)),
                Some(at) if at.0 >= self.now => None,
                Some(_) if moves.next_replica.is_some() || moves.current.is_some() => {
                    Some(("its replica waits for a move".to_owned(), Course::Copies))
                }
                Some(_) => Some((format!("its replica on {} is stale", replica.node), Course::Stale)),
            };
        };
        let next = moves.next_replica.as_ref().filter(|next| self.is_alive(next.node));
        Some(match (next, &moves.unmet) {
            (Some(next), _) => (format!("{lack}; {} is getting a new one", next.name), Course::Copies),
            (None, Some(why)) => {
                let (why, back) = match &moves.replica {
                    Some(replica) => (format!("{lack}, and {why}"), format!("bring {} back, or ", replica.name)),
                    None => (why.clone(), String::new()),
                };
                let cordoned =
                    self.nodes.iter().find(|node| node.cordoned && node.id != vm.node && self.is_alive(node.id));
                let room = cordoned.map_or_else(
                    || "make room on another node, or add one".to_owned(),
                    |node| format!("waifuctl node uncordon {}", node.name),
                );
                let to_do = format!("{back}{room}. To do without a replica: waifuctl replicate {name} --off");
                (why, Course::Stuck(to_do))
            }
            _ if self.control.consensus.check_level(level::FIFTH).is_err() => {
                (lack, Course::Stuck(format!("waifuctl replicate {name} --to NODE")))
            }
            _ if !self.control.consensus.status().borrow().is_led => {
                (format!("{lack}, and healing needs a quorum"), Course::Stuck("bring the silent nodes back".to_owned()))
            }
            _ if moves.replica.is_none() => (format!("{lack} yet"), Course::Waits),
            _ => {
                (format!("{lack}; another node gets it after {}", with_unit(self.settings.heal_after())), Course::Waits)
            }
        })
    }

    fn of_failover(&self, vm: &Vm, wanted: Wanted) -> Option<(String, Course)> {
        let name = &vm.name;
        let stuck = |why: &str, to_do: String| Some((why.to_owned(), Course::Stuck(to_do)));
        match &vm.moves.unmet {
            _ if !wanted.is_automatic => return None,
            Some(why) if wanted.replica.is_none() && !wanted.is_all_shared => {
                return stuck(why, format!("add --replica to its rule, or: waifuctl replicate {name}"));
            }
            Some(why) if vm.spec.failover.is_manual() => {
                return stuck(why, format!("mend that. To do without: waifuctl set {name} --failover manual"));
            }
            _ if vm.spec.failover.is_manual() => {
                return Some(("its failover is not automatic yet".to_owned(), Course::Waits));
            }
            _ if !wanted.is_all_shared && vm.moves.replica.is_none() => {
                return stuck("it has automatic failover, but no replica", format!("waifuctl replicate {name}"));
            }
            _ if vm.desired == Desired::Stopped => return None,
            _ if !self.has_quorum_without(vm.node) => return stuck(NO_QUORUM, MORE_VOTERS.to_owned()),
            _ => {}
        }
        let replica = vm.moves.replica.as_ref()?;
        if is_too_strict(vm.max_loss(replica), replica.every) {
            let why =
                format!("with a round every {}, a failover could lose more than its limit", with_unit(replica.every));
            return stuck(&why, format!("waifuctl replicate {name} --every 10s"));
        }
        let why = format!("it is not ready to fail over: {}", view::vm::protection(vm, &self.observed)?.why?);
        if vm.has_used_its_tries(self.now) {
            return stuck(&why, format!("find out why its nodes fail: waifuctl history {name}"));
        }
        Some((why, if vm.moves.current.is_some() { Course::Copies } else { Course::Waits }))
    }
}

/// The doctor's findings about the VMs of this node that the cluster cannot give what is wanted.
pub(crate) async fn findings(control: &Control, own: &[Vm]) -> Result<Vec<Finding>, ControlError> {
    let situation = Situation::read(control).await?;
    let finding = |vm: &Vm| {
        let short = situation.shortfall(vm)?;
        let (seen, means) =
            (format!("{}: {}", vm.name, short.why), "it is less safe than was asked; see waifuctl safety");
        Some(Finding::warning(Check::Safety, seen, means, short.to_do(vm)?))
    };
    Ok(own.iter().filter(|vm| vm.moves.unmet.is_some()).filter_map(finding).collect())
}

/// Those of these VMs that would raise an alert if nothing changed.
pub async fn alarming<'a>(control: &Control, mut vms: Vec<&'a Vm>) -> Result<Vec<&'a Vm>, ControlError> {
    let situation = Situation::read(control).await?;
    vms.retain(|vm| situation.shortfall(vm).is_some_and(|short| short.is_alarming()));
    Ok(vms)
}
