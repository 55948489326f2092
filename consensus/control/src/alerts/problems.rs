//! Finds the problems that this node judges. The conditions and their delays are those of `alerts.yml`.

use super::watch::{FAILOVER, Found, Problem};
use crate::{
    Control,
    error::ControlError,
    ports::{DiskSpace, Observed},
    view::{self, quorum_status},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use waifud_api::{backup::BackupStatus, time::Time};
use waifud_consensus::{Role, Status};
use waifud_model::{
    alert::{Alert, Judge},
    backup::Coverage,
    ids::NodeId,
    level,
    node::Node,
    observed::VmState,
    scope::Scope,
    size::ByteSize,
    storage::PoolHealth,
    time::Timestamp,
    vm::{Phase, Vm},
};

const CERTIFICATE_LEFT: Duration = Duration::from_hours(14 * 24);
/// An older failover is no news.
const FAILOVER_NEW: Duration = Duration::from_hours(1);
/// More VMs of a node than this are only counted.
const NAMED: usize = 50;
const DOCTOR: &str = "waifuctl doctor shows what that means, and what to do.";

struct Examination<'a> {
    control: &'a Control,
    observed: Arc<Observed>,
    now: Timestamp,
    nodes: Vec<Node>,
    /// The nodes that are cordoned, or were stopped on purpose.
    quiet: BTreeSet<NodeId>,
    problems: Vec<Problem>,
    /// The keys of the conditions that cannot be seen now.
    unknown: BTreeSet<String>,
}

/// A condition: its kind, its judge, its part, and the minutes that it must last.
struct Rule<'a>(&'a str, Judge, &'a str, u64);

pub(super) async fn examine(control: &Control, open: &BTreeMap<String, Alert>) -> Result<Found, ControlError> {
    let me = control.node;
    let judges = open.values().map(|alert| alert.judge).collect::<Vec<_>>();
    let read = control.consensus.read(move |view| {
        let mut gone = Vec::new();
        for judge in judges {
            let exists = match judge {
                Judge::Leader => true,
                Judge::Node(node) => view.node(node)?.is_some(),
                Judge::OwnerOf(vm) => view.vm(vm)?.is_some_and(|vm| vm.phase == Phase::Live),
            };
            gone.extend((!exists).then_some(judge));
        }
        Ok((view.nodes()?, view.vms_on(me)?, gone))
    });
    let (nodes, mut own, gone) = read.await?;
    own.retain(|vm| vm.phase == Phase::Live);
    let observed = control.observed();
    let now = control.clock.now();
    let status = control.consensus.status().borrow().clone();
    let has_quorum = quorum_status::of(&status, &observed, now).quorum;
    let leads = has_quorum && status.role == Role::Leader;
    let is_off = |node: NodeId| node != me && open.contains_key(&Alert::off(node, now).key());
    let is_quiet = |node: &&Node| (node.cordoned && !node.is_witness()) || is_off(node.id);
    let quiet: BTreeSet<_> = nodes.iter().filter(is_quiet).map(|node| node.id).collect();
    // A removed node has an old state.
    let speaks = !quiet.contains(&me) && !observed.removed;
    let mut all = Examination { control, observed, now, nodes, quiet, problems: Vec::new(), unknown: BTreeSet::new() };
    let backups = view::backup_status::own(control, &Scope::default()).await?;
    if leads {
        all.cluster(&status).await?;
        all.backup(Judge::Leader, "the cluster's state", backups.iter().find(|status| status.vm.is_none()));
    }
    if speaks && !has_quorum {
        all.no_quorum(&status).await?;
    }
    if speaks {
        all.host(&own);
        let backups: BTreeMap<_, _> = backups.iter().map(|status| (status.vm.as_ref(), status)).collect();
        own.iter().for_each(|vm| all.vm(vm, backups.get(&Some(&vm.name)).copied()));
    }
    let is_mine = |judge: Judge| match judge {
        _ if gone.contains(&judge) => leads,
        Judge::Leader => leads,
        Judge::Node(node) => speaks && node == me,
        Judge::OwnerOf(id) => speaks && own.iter().any(|vm| vm.id == id),
    };
    let judged = open.iter().filter(|(key, alert)| is_mine(alert.judge) && !all.unknown.contains(*key));
    Ok(Found { judged: judged.map(|(key, _)| key.clone()).collect(), problems: all.problems, has_quorum })
}

impl Examination<'_> {
    /// Notes whether a condition holds, if that is known.
    fn note(&mut self, Rule(kind, judge, part, minutes): Rule<'_>, holds: Option<bool>, subject: String, body: &str) {
        let alert = Alert { kind: kind.to_owned(), judge, part: part.to_owned(), subject, since: self.now };
        match holds {
            Some(true) => {
                self.problems.push(Problem { alert, after: Duration::from_mins(minutes), body: body.to_owned() })
            }
            Some(false) => {}
            None => drop(self.unknown.insert(alert.key())),
        }
    }

    fn is_alive(&self, node: NodeId) -> bool {
        node == self.control.node || self.observed.alive(node).is_some()
    }

    fn silent(&self) -> Vec<Node> {
        self.nodes.iter().filter(|node| !self.is_alive(node.id)).cloned().collect()
    }

    /// What is on a silent node, and whether some of it can fail over.
    async fn load_of(&self, Node { id, name, pools, .. }: &Node) -> Result<(String, bool), ControlError> {
        let id = *id;
        let mut vms = self.control.consensus.read(move |view| view.vms_on(id)).await?;
        vms.retain(|vm| vm.phase == Phase::Live);
        let mut names: Vec<_> = vms.iter().take(NAMED).map(|vm| vm.name.to_string()).collect();
        names.extend((vms.len() > NAMED).then(|| format!("and {} more", vms.len() - NAMED)));
        let text = format!("VMs on {name}: {}.", if vms.is_empty() { "none".to_owned() } else { names.join(", ") });
        Ok((text, vms.iter().any(|vm| vm.moves.replica.is_some() || vm.spec.is_on_ceph(pools))))
    }

    async fn cluster(&mut self, status: &Status) -> Result<(), ControlError> {
        let counted = quorum_status::of(status, &self.observed, self.now);
        let is_at_risk = counted.alive < counted.voters && (counted.alive - 1) * 2 <= counted.voters;
        let risk = "The loss of one more voting node stops all changes.";
        for node in self.silent() {
            let risk = if is_at_risk && status.voters.contains(&node.id) { risk } else { "" };
            let advice = "Check that the machine is on, and that waifud runs there.";
            let (mut body, can_fail_over) = self.load_of(&node).await?;
            if can_fail_over {
                body += &format!(" Some can start on another node: waifuctl failover --from-node {}", node.name);
            }
            body += &format!("\n\n{advice} {risk}");
            let holds = (!self.quiet.contains(&node.id)).then_some(true);
            let subject = format!("node {} does not answer", node.name);
            self.note(Rule("node_down", Judge::Leader, &node.id.to_string(), 2), holds, subject, body.trim_end());
        }
        // A silent voter has its own message, or is off on purpose.
        let has_halted =
            status.voters.iter().any(|id| self.observed.alive(*id).is_some_and(|seen| seen.halted.is_some()));
        let holds = if is_at_risk { has_halted.then_some(true) } else { Some(false) };
        let body = format!("A voting node has stopped taking part. {risk} {DOCTOR}");
        self.note(Rule("quorum_at_risk", Judge::Leader, "", 15), holds, "the quorum is at risk".to_owned(), &body);
        for target in self.control.consensus.read(|view| view.backup_targets()).await? {
            let room = self.control.backups.room(&target).await;
            let subject = format!("the backup target {} is almost full", target.name);
            let body = "When it is full, backups fail. Keep fewer of them, or enlarge the file system.";
            self.note(
                Rule("target_full", Judge::Leader, target.name.as_str(), 10),
                room.map(|(free, size)| is_tight(free, size)),
                subject,
                body,
            );
        }
        Ok(())
    }

    /// Of the nodes that hear each other, the one with the lowest id speaks.
    async fn no_quorum(&mut self, status: &Status) -> Result<(), ControlError> {
        let silent = self.silent();
        let me = self.control.node;
        let missing: Vec<_> = silent.iter().filter(|node| status.voters.contains(&node.id)).collect();
        let is_meant = !missing.is_empty() && missing.iter().all(|node| self.quiet.contains(&node.id));
        let speaks = |node: &Node| self.is_alive(node.id) && !self.quiet.contains(&node.id);
        if is_meant || self.nodes.iter().any(|node| node.id < me && speaks(node)) {
            return Ok(());
        }
        let mut body = format!(
            "VMs keep running, but nothing can be changed through {}. It may be the one that is cut off: compare waifuctl \
             cluster status on other nodes.\n",
            self.control.name
        );
        for node in &silent {
            body += &format!("\nIt does not hear {}. {}", node.name, self.load_of(node).await?.0);
        }
        let subject = format!("{} has no quorum", self.control.name);
        self.note(Rule("no_quorum", Judge::Leader, "", 1), Some(true), subject, &body);
        Ok(())
    }

    fn host(&mut self, own: &[Vm]) {
        let control = self.control;
        let readings = self.control.doctor.readings();
        let me = Judge::Node(control.node);
        let name = &control.name;
        for DiskSpace { directory, free, size } in &readings.disks {
            let body = format!("{free} of {size} are free. When it is full, guests that write are paused.");
            let subject = format!("{directory} on {name} is almost full");
            self.note(Rule("disk_full", me, directory, 10), Some(is_tight(*free, *size)), subject, &body);
        }
        for (pool, reading) in control.observer.pools(control.node) {
            let subject = format!("pool {pool} on {name} is {}", reading.health);
            self.note(
                Rule("pool_unhealthy", me, pool.as_str(), 5),
                Some(reading.health != PoolHealth::Ok),
                subject,
                DOCTOR,
            );
        }
        for (certificate, at) in readings.certificates {
            let subject = format!("a certificate ({certificate}) of {name} expires at {}", Time(at));
            self.note(
                Rule("certificate", me, certificate, 60),
                Some(at.since(self.now) < CERTIFICATE_LEFT),
                subject,
                DOCTOR,
            );
        }
        let is_unknown = own.iter().any(|vm| view::vm_status(vm, &self.observed).state == VmState::Unknown);
        self.note(
            Rule("vms_unknown", me, "", 10),
            Some(is_unknown),
            format!("libvirt on {name} does not answer"),
            DOCTOR,
        );
    }

    fn vm(&mut self, vm: &Vm, backups: Option<&BackupStatus>) {
        let owner = Judge::OwnerOf(vm.id);
        let name = &vm.name;
        let seen = view::vm_status(vm, &self.observed);
        let show = format!("waifuctl show {name} has the reason.");
        let is_down = (seen.state != VmState::Unknown).then(|| view::is_down(vm, seen.state));
        self.note(Rule("vm_down", owner, "", 10), is_down, format!("VM {name} should run and does not"), &show);
        let subject = format!("a merge, a move or a scheduled snapshot of VM {name} keeps failing");
        self.note(
            Rule("disk_upkeep", owner, "", 30),
            Some(self.control.storage.upkeep_has_failed(vm)),
            subject,
            DOCTOR,
        );
        if self.control.consensus.applied().borrow().level >= level::FOURTH {
            let body =
                self.control.storage.danger(vm).map(|(seen, remedy)| format!("{name}: {seen}.\n\nTo do: {remedy}"));
            let subject = format!("a disk of VM {name} on Ceph is in danger");
            self.note(Rule("disk_in_danger", owner, "", 0), Some(body.is_some()), subject, &body.unwrap_or_default());
        }
        self.backup(owner, &format!("VM {name}"), backups);
        if let Some((record, replica)) = vm.moves.replica.as_ref().zip(seen.replica) {
            // A silent node has its own message.
            let is_seen = self.is_alive(record.node);
            let is_stale = is_seen.then(|| replica.stale_at.is_some_and(|at| at.0 < self.now));
            self.note(
                Rule("replica_stale", owner, "", 10),
                is_stale,
                format!("the replica of VM {name} is stale"),
                &show,
            );
            let subject = format!("the replica of VM {name} has no complete copy");
            self.note(
                Rule("replica_incomplete", owner, "", 360),
                is_seen.then_some(replica.at.is_none()),
                subject,
                &show,
            );
        }
        if let Some(last) = vm.moves.failovers.last() {
            let is_new = self.now.since(last.at) < FAILOVER_NEW;
            let subject = format!("VM {name} has failed over to {}", self.control.name);
            let body = format!("waifuctl history {name} shows which node it has lost.");
            self.note(Rule(FAILOVER, owner, &last.at.0.to_string(), 0), Some(is_new), subject, &body);
        }
    }

    fn backup(&mut self, judge: Judge, of: &str, status: Option<&BackupStatus>) {
        let is_overdue = status.is_some_and(|status| status.every.is_some() && status.state != Coverage::Ok.as_str());
        let subject = format!("{of} has no recent, verified backup");
        let body = "waifuctl backup status shows the last failure.";
        self.note(Rule("backup_overdue", judge, "", 360), Some(is_overdue), subject, body);
    }
}

fn is_tight(free: ByteSize, size: ByteSize) -> bool {
    free.as_bytes() < size.as_bytes() / 10
}
