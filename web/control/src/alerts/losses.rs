//! The one message about a lost node: which of its VMs run again, and which do not and why. Pure.
//!
//! The leader writes it from the state, and from what the nodes publish of the failovers that they try or have made.

use super::watch::FAILOVER;
use crate::{
    failover::replica::{stays, why_unprotected},
    ports::{Observed, Outlook},
    view,
};
use std::{collections::BTreeMap, time::Duration};
use waifud_model::{
    alert::{Alert, Judge},
    ids::VmId,
    name::NodeName,
    node::Node,
    observed::VmState,
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};

/// An older failover is no news.
const NEW_FOR: Duration = Duration::from_hours(1);
/// How long the message waits for guests that are still on their way.
pub(super) const PATIENCE: Duration = Duration::from_mins(4);
/// More VMs than this are only counted, in a body and in a subject.
const NAMED: usize = 50;
const NAMED_FIRST: usize = 5;

/// The alert for the last failover of a VM to this node, while that is news.
pub(super) fn failover_alert(vm: &Vm, owner: &NodeName, now: Timestamp) -> Option<Alert> {
    let last = vm.moves.failovers.last().filter(|last| now.since(last.at) < NEW_FOR)?;
    let (part, subject) = (last.at.0.to_string(), format!("VM {} has failed over to {owner}", vm.name));
    Some(Alert { kind: FAILOVER.to_owned(), judge: Judge::OwnerOf(vm.id), part, subject, since: now })
}

pub(crate) fn listed(names: &[String], most: usize) -> String {
    let more = (names.len() > most).then(|| format!("and {} more", names.len() - most));
    Vec::from_iter(names.iter().take(most).cloned().chain(more)).join(", ")
}

/// The sentences about the VMs that are still recorded on a silent node.
pub(super) fn load(node: &Node, vms: &[&Vm]) -> String {
    let names = Vec::from_iter(vms.iter().map(|vm| vm.name.to_string()));
    format!("VMs on {}: {}.", node.name, if names.is_empty() { "none".to_owned() } else { listed(&names, NAMED) })
}

pub(super) struct Sources<'a> {
    pub(super) nodes: &'a [Node],
    pub(super) vms: &'a [Vm],
    pub(super) observed: &'a Observed,
    pub(super) outlooks: &'a BTreeMap<VmId, Outlook>,
    pub(super) open: &'a BTreeMap<String, Alert>,
    pub(super) now: Timestamp,
}

/// What has become of the VMs of one node.
#[derive(Debug, Default)]
pub(super) struct Loss {
    /// The failovers that are not reported yet.
    pub(super) failovers: Vec<Alert>,
    /// Whether some guest is neither running nor known not to.
    pub(super) is_open: bool,
    running: Vec<String>,
    /// Names, each with its sentence.
    down: Vec<(String, String)>,
    /// Sentences about guests that may run where they were.
    notes: Vec<String>,
}

impl Sources<'_> {
    pub(super) fn loss(&self, node: &Node, is_silent: bool) -> Loss {
        let mut loss = Loss::default();
        for vm in self.vms.iter().filter(|vm| vm.phase == Phase::Live) {
            let outlook = self.outlooks.get(&vm.id);
            if vm.node == node.id {
                if is_silent && !vm.spec.failover.is_manual() && vm.desired != Desired::Stopped {
                    loss.add_left(vm, node, outlook);
                }
            } else if vm.moves.failovers.last().is_some_and(|last| last.from == node.name)
                && let Some(owner) = self.nodes.iter().find(|owner| owner.id == vm.node)
                && let Some(alert) = failover_alert(vm, &owner.name, self.now)
                && !self.open.contains_key(&alert.key())
            {
                loss.failovers.push(alert);
                loss.add_moved(vm, &owner.name, view::vm_status(vm, self.observed).state, outlook);
            }
        }
        loss
    }
}

impl Loss {
    fn add_down(&mut self, Vm { name, .. }: &Vm, why: &str, remedy: Option<&str>) {
        let remedy = remedy.map(|remedy| format!(" To do: {remedy}")).unwrap_or_default();
        self.down.push((name.to_string(), format!("{name}, because {why}.{remedy}")));
    }

    fn add_left(&mut self, vm: &Vm, node: &Node, outlook: Option<&Outlook>) {
        let name = &vm.name;
        let unprotected = why_unprotected(vm).filter(|_| !vm.spec.is_all_shared(&node.pools));
        match (outlook, unprotected) {
            (Some(Outlook::StillRuns(why)), _) => self.notes.push(format!("{name} is not taken over: {why}.")),
            (Some(Outlook::Down { why, remedy }), _) => self.add_down(vm, why, remedy.as_deref()),
            (_, Some(_)) if vm.moves.replica.is_none() => {
                let remedy = format!("bring {} back, or: waifuctl backup restore {name}", node.name);
                self.add_down(vm, "it has no replica", Some(&remedy));
            }
            (_, Some(why)) => self.add_down(vm, &why.clone(), stays(vm, why).problem().remedy.as_deref()),
            (_, None) => {
                self.is_open = true;
                let remedy = format!("wait, or: waifuctl failover {name}");
                self.add_down(vm, "no node has taken it over yet", Some(&remedy));
            }
        }
    }

    fn add_moved(&mut self, vm: &Vm, owner: &NodeName, state: VmState, outlook: Option<&Outlook>) {
        let name = &vm.name;
        match outlook {
            _ if vm.desired == Desired::Stopped => self.notes.push(format!("{name} is on {owner} now, and stopped.")),
            _ if state == VmState::Running => {
                let lost = match vm.moves.failovers.last().map(|last| (last.lost, last.by.is_manual())) {
                    Some((Some(seconds), true)) => format!(" (its disks went back {seconds} s)"),
                    Some((Some(seconds), false)) => format!(" (lost at most {seconds} s)"),
                    _ => String::new(),
                };
                self.running.push(format!("{name} on {owner}{lost}"));
            }
            Some(Outlook::Down { why, .. }) => {
                let remedy = format!("mend that on {owner}, which keeps trying");
                self.add_down(vm, &format!("it does not start on {owner}: {why}"), Some(&remedy));
            }
            _ => {
                self.is_open = true;
                self.add_down(vm, &format!("it is still {state} on {owner}"), None);
            }
        }
    }

    /// The subject, unless there is no more to say than that the node is silent.
    pub(super) fn headline(&self, node: &NodeName, is_silent: bool) -> Option<String> {
        if self.failovers.is_empty() && self.down.is_empty() {
            return None;
        }
        let mut text = if is_silent { format!("{node} is lost.") } else { format!("VMs of {node} have failed over.") };
        let down = Vec::from_iter(self.down.iter().map(|(name, _)| name.clone()));
        for (words, names) in [("Running again", &self.running), ("NOT running", &down)] {
            if !names.is_empty() {
                text += &format!(" {words}: {}.", listed(names, NAMED_FIRST));
            }
        }
        Some(text)
    }

    /// Paragraphs, each with an empty line after it.
    pub(super) fn details(&self) -> String {
        let down = self.down.iter().take(NAMED).map(|(_, sentence)| format!("NOT running: {sentence}"));
        let running = (!self.running.is_empty()).then(|| format!("Running again: {}.", listed(&self.running, NAMED)));
        running
            .into_iter()
            .chain(down)
            .chain(self.notes.iter().take(NAMED).cloned())
            .map(|text| text + "\n\n")
            .collect()
    }
}
