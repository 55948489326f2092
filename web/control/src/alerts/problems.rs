//! Finds the problems that this node judges. The conditions and their delays are those of `alerts.yml`.

mod host;

use super::{
    losses::{self, Sources},
    watch::{Found, NO_QUORUM, NODE_DOWN, Problem},
};
use crate::{
    Control,
    error::ControlError,
    failover::replica::silenced,
    ports::{Diagnosis, Observed, Outlook},
    safety::shortfall::Situation,
    view::{self, quorum_status},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use waifud_api::{
    app::AppState,
    backup::{BackupStatus, BootTest},
    problem::ProblemCode,
};
use waifud_consensus::{Role, Status};
use waifud_model::{
    alert::{Alert, Judge},
    app::Update,
    backup::Coverage,
    ids::{NodeId, VmId},
    node::Node,
    observed::VmState,
    scope::Scope,
    size::ByteSize,
    time::Timestamp,
    vm::{Desired, Phase, Vm},
};

const CERTIFICATE_LEFT: Duration = Duration::from_hours(14 * 24);
const RISK: &str = "The loss of one more voting node stops all changes.";

struct Examination<'a> {
    control: &'a Control,
    observed: Arc<Observed>,
    now: Timestamp,
    nodes: Vec<Node>,
    /// The nodes whose loss is no news: see [`may_be_off`].
    quiet: BTreeSet<NodeId>,
    /// The node that has not returned from its turn in a reboot.
    overdue: Option<NodeId>,
    problems: Vec<Problem>,
    /// The keys of the conditions that cannot be seen now.
    unknown: BTreeSet<String>,
    outlooks: BTreeMap<VmId, Outlook>,
}

/// A condition that raises an [`Alert`] with this kind, judge and part.
struct AlertCondition<'a> {
    kind: &'a str,
    judge: Judge,
    part: &'a str,
    /// How long it must hold before the alert is raised.
    minutes: u64,
}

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
        Ok((view.nodes()?, view.vms_on(me)?, gone, view.reboot()?))
    });
    let (nodes, mut own, gone, reboot) = read.await?;
    own.retain(|vm| vm.phase == Phase::Live);
    let observed = control.observed();
    let now = control.clock.now();
    let status = control.consensus.status().borrow().clone();
    let has_quorum = quorum_status::of(&status, &observed, now).quorum;
    let leads = has_quorum && status.role == Role::Leader;
    let is_off = |node: NodeId| node != me && open.contains_key(&Alert::off(node, now).key());
    let overdue = reboot.as_ref().and_then(|reboot| reboot.overdue(now));
    let is_meant =
        |node: &&Node| ((node.cordoned && !node.is_witness()) || is_off(node.id)) && Some(node.id) != overdue;
    let quiet = may_be_off(control, nodes.iter().filter(is_meant).map(|node| node.id).collect()).await?;
    // A removed node has an old state.
    let speaks = !quiet.contains(&me) && !observed.removed && !control.power.is_shutting_down();
    let outlook = |(vm, problem): (&VmId, &waifud_api::problem::Problem)| match problem.code {
        ProblemCode::InUse => (*vm, Outlook::StillRuns(problem.detail.clone())),
        _ => (*vm, Outlook::Down { why: problem.detail.clone(), remedy: problem.remedy.clone() }),
    };
    let outlooks = control.stuck_failovers.lock().iter().map(outlook).collect();
    let names = Vec::from_iter(nodes.iter().map(|node| node.name.to_string()));
    let cluster = format!("From the cluster of {}.", losses::listed(&names, 3));
    let (problems, unknown) = Default::default();
    let mut all = Examination { control, observed, now, nodes, quiet, overdue, problems, unknown, outlooks };
    let backups = view::backup_status::own(control, &Scope::default()).await?;
    for (pool, warning) in crate::placement::room::overpromised(control).await? {
        let subject = format!("pool {pool} on {} is filling up", control.name);
        let body = format!("{}. When it is full, its VMs are paused.", warning.as_deref().unwrap_or_default());
        let condition = AlertCondition { kind: "disk_full", judge: Judge::Node(me), part: pool.as_str(), minutes: 10 };
        all.note(condition, Some(warning.is_some()), subject, &body);
    }
    if leads {
        all.cluster(&status, open).await?;
        let why = reboot.filter(|reboot| reboot.update.is_some()).and_then(|update| update.stopped);
        let body = format!("Why: {}\n\nwaifuctl cluster status says how to go on.", why.as_deref().unwrap_or_default());
        let condition = AlertCondition { kind: "update_stopped", judge: Judge::Leader, part: "", minutes: 0 };
        all.note(condition, Some(why.is_some()), "the update of the hosts has stopped".to_owned(), &body);
        all.backup(Judge::Leader, "the cluster's state", backups.iter().find(|status| status.vm.is_none()));
    }
    if speaks && !has_quorum {
        all.no_quorum(&status).await?;
    }
    if speaks {
        all.host(&own);
        all.drives(&own, open);
        let backups: BTreeMap<_, _> = backups.iter().map(|status| (status.vm.as_ref(), status)).collect();
        own.iter().for_each(|vm| all.vm(vm, backups.get(&Some(&vm.name)).copied(), open));
        let situation = Situation::read(control).await?;
        own.iter().for_each(|vm| all.safety(vm, &situation));
        own.iter().filter(|vm| vm.spec.hardware.is_app).for_each(|vm| all.app(vm));
    }
    control.observer.publish_failovers(all.outlooks);
    let is_mine = |judge: Judge| match judge {
        _ if gone.contains(&judge) => leads,
        Judge::Leader => leads,
        Judge::Node(node) => speaks && node == me,
        Judge::OwnerOf(id) => speaks && own.iter().any(|vm| vm.id == id),
    };
    let judged = open.iter().filter(|(key, alert)| is_mine(alert.judge) && !all.unknown.contains(*key));
    Ok(Found { judged: judged.map(|(key, _)| key.clone()).collect(), problems: all.problems, has_quorum, cluster })
}

/// Those of the nodes that are cordoned or were stopped on purpose on which no VM should run, or whose turn in a reboot it is.
async fn may_be_off(control: &Control, meant: Vec<NodeId>) -> Result<BTreeSet<NodeId>, ControlError> {
    let read = control.consensus.read(move |view| {
        let rebooting = view.reboot()?.and_then(|reboot| reboot.going_down().map(|turn| turn.node));
        let should_run = |vm: &Vm| vm.phase == Phase::Live && vm.desired != Desired::Stopped;
        let mut quiet = BTreeSet::new();
        for node in meant {
            if Some(node) == rebooting || !view.vms_on(node)?.iter().any(should_run) {
                quiet.insert(node);
            }
        }
        Ok(quiet)
    });
    Ok(read.await?)
}

impl Examination<'_> {
    /// Notes whether a condition holds, if that is known.
    fn note(&mut self, condition: AlertCondition<'_>, holds: Option<bool>, subject: String, body: &str) {
        let AlertCondition { kind, judge, part, minutes } = condition;
        let alert = Alert { kind: kind.to_owned(), judge, part: part.to_owned(), subject, since: self.now };
        match holds {
            Some(true) => self.problems.push(Problem::new(alert, Duration::from_mins(minutes), body.to_owned())),
            Some(false) => {}
            None => drop(self.unknown.insert(alert.key())),
        }
    }

    /// The same for a condition that the doctor explains, in the findings with this name or word.
    fn note_for_doctor(&mut self, condition: AlertCondition<'_>, holds: bool, subject: String, topic: &str) {
        self.note(condition, Some(holds), subject, "waifuctl doctor shows what that means, and what to do.");
        self.problems.last_mut().into_iter().filter(|_| holds).for_each(|last| last.topic = Some(topic.to_owned()));
    }

    fn is_alive(&self, node: NodeId) -> bool {
        node == self.control.node || self.observed.alive(node).is_some()
    }

    fn silent(&self) -> Vec<Node> {
        self.nodes.iter().filter(|node| !self.is_alive(node.id)).cloned().collect()
    }

    /// What is on a silent node, and whether a person could fail some of it over.
    async fn load_of(&self, node: &Node) -> Result<(String, bool), ControlError> {
        let id = node.id;
        let vms = self.control.consensus.read(move |view| view.vms_on(id)).await?;
        let vms: Vec<_> = vms.iter().filter(|vm| vm.phase == Phase::Live).collect();
        let has_copy = |vm: &Vm| crate::view::replica(vm, &self.observed).is_some_and(|replica| replica.at.is_some());
        let can_move = |vm: &&Vm| has_copy(vm) || vm.spec.is_all_shared(&node.pools);
        let is_manual = |vm: &Vm| vm.spec.failover.is_manual() || vm.desired == Desired::Stopped;
        let reboot = if self.overdue == Some(id) { "It has not returned from waifuctl cluster reboot. " } else { "" };
        Ok((format!("{reboot}{}", losses::load(node, &vms)), vms.iter().copied().filter(can_move).any(is_manual)))
    }

    /// The nodes that are silent, or whose VMs have failed over.
    async fn losses(&mut self, open: &BTreeMap<String, Alert>, at_risk: &BTreeSet<NodeId>) -> Result<(), ControlError> {
        let (control, now) = (self.control, self.now);
        let down = |node: &Node| Alert {
            kind: NODE_DOWN.to_owned(),
            judge: Judge::Leader,
            part: node.id.to_string(),
            subject: format!("node {} does not answer", node.name),
            since: now,
        };
        let alive = self.nodes.iter().filter(|node| self.is_alive(node.id));
        let outlooks: BTreeMap<_, _> = alive.flat_map(|node| control.observer.failovers(node.id)).collect();
        let is_new = |node: &Node| !self.quiet.contains(&node.id) && !open.contains_key(&down(node).key());
        // A node may be off for months.
        let vms = match !outlooks.is_empty() || self.silent().iter().any(is_new) {
            true => control.consensus.read(|view| view.vms_brief()).await?.into_iter().map(|brief| brief.vm).collect(),
            false => Vec::new(),
        };
        let (nodes, observed) = (self.nodes.clone(), self.observed.clone());
        let sources = Sources { nodes: &nodes, vms: &vms, observed: &observed, outlooks: &outlooks, open, now };
        for node in &nodes {
            let is_silent = !self.is_alive(node.id);
            let loss = sources.loss(node, is_silent);
            let mut body = loss.details();
            if is_silent {
                let (load, can_fail_over) = self.load_of(node).await?;
                body += &load;
                if can_fail_over {
                    body += &format!(" Some can start on another node: waifuctl failover --from-node {}", node.name);
                }
                let risk = if at_risk.contains(&node.id) { RISK } else { "" };
                body += &format!("\n\nCheck that the machine is on, and that waifud runs there. {risk}");
            }
            let after = match (loss.is_open, loss.failovers.is_empty()) {
                (true, _) => losses::PATIENCE,
                (false, false) => Duration::ZERO,
                (false, true) => Duration::from_mins(2),
            };
            let headline = loss.headline(&node.name, is_silent);
            let mut alerts = loss.failovers;
            match (is_silent, self.quiet.contains(&node.id)) {
                (true, true) => drop(self.unknown.insert(down(node).key())),
                (true, false) => alerts.push(down(node)),
                (false, _) => {}
            }
            let problem = |alert| Problem { headline: headline.clone(), ..Problem::new(alert, after, body.clone()) };
            self.problems.extend(alerts.into_iter().map(problem));
        }
        Ok(())
    }

    async fn cluster(&mut self, status: &Status, open: &BTreeMap<String, Alert>) -> Result<(), ControlError> {
        let counted = quorum_status::of(status, &self.observed, self.now);
        let is_at_risk = counted.alive < counted.voters && (counted.alive - 1) * 2 <= counted.voters;
        self.losses(open, &if is_at_risk { status.voters.clone() } else { BTreeSet::new() }).await?;
        // A silent voter has its own message, or is off on purpose.
        let halted = self.nodes.iter().filter(|node| status.voters.contains(&node.id)).find_map(|node| {
            Some(format!("{} has stopped taking part: {}.", node.name, self.observed.alive(node.id)?.halted.as_ref()?))
        });
        let holds = if is_at_risk { halted.is_some().then_some(true) } else { Some(false) };
        let body = format!("{} {RISK}", halted.unwrap_or_default());
        let condition = AlertCondition { kind: "quorum_at_risk", judge: Judge::Leader, part: "", minutes: 15 };
        self.note(condition, holds, "the quorum is at risk".to_owned(), &body);
        for target in self.control.consensus.read(|view| view.backup_targets()).await? {
            let room = self.control.backup_targets.room(&target).await;
            let subject = format!("the backup target {} is almost full", target.name);
            let body = "When it is full, backups fail. Keep fewer of them, or enlarge the file system.";
            let condition =
                AlertCondition { kind: "target_full", judge: Judge::Leader, part: target.name.as_str(), minutes: 10 };
            self.note(condition, room.map(|(free, size)| is_tight(free, size)), subject, body);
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
        for id in self.observed.nodes.values().filter(|seen| seen.alive).flat_map(|seen| seen.silenced.clone()) {
            let vm = self.control.consensus.read(move |view| view.vm(id)).await?;
            body.extend(vm.map(|vm| format!("\nBut {}.\n", silenced(&vm).seen)));
        }
        for node in &silent {
            body += &format!("\nIt does not hear {}. {}", node.name, self.load_of(node).await?.0);
        }
        let subject = format!("{} has no quorum", self.control.name);
        let condition = AlertCondition { kind: NO_QUORUM, judge: Judge::Leader, part: "", minutes: 1 };
        self.note(condition, Some(true), subject, &body);
        Ok(())
    }

    fn vm(&mut self, vm: &Vm, backups: Option<&BackupStatus>, open: &BTreeMap<String, Alert>) {
        let owner = Judge::OwnerOf(vm.id);
        let name = &vm.name;
        let seen = view::vm_status(vm, &self.observed);
        let details = self.control.reconciler.details(vm.id).unwrap_or_default();
        let error = details.last_error.map(|error| error.message);
        let why = error.clone().or(details.held).or(details.doing).unwrap_or_else(|| format!("It is {}.", seen.state));
        let is_down =
            (seen.state != VmState::Unknown && !self.waits_for_server(vm)).then(|| view::is_down(vm, seen.state));
        let condition = AlertCondition { kind: "vm_down", judge: owner, part: "", minutes: 10 };
        self.note(condition, is_down, format!("VM {name} should run and does not"), &why);
        let subject = format!("a merge, a move or a scheduled snapshot of VM {name} keeps failing");
        let has_failed = self.control.disk_status.upkeep_has_failed(vm);
        let condition = AlertCondition { kind: "disk_upkeep", judge: owner, part: "", minutes: 30 };
        self.note_for_doctor(condition, has_failed, subject, name.as_str());
        let danger = self.control.disk_status.danger(vm);
        let body = danger.map(|Diagnosis { seen, remedy }| format!("{name}: {seen}.\n\nTo do: {remedy}"));
        let subject = format!("a disk of VM {name} on Ceph is in danger");
        let condition = AlertCondition { kind: "disk_in_danger", judge: owner, part: "", minutes: 0 };
        self.note(condition, Some(body.is_some()), subject, &body.unwrap_or_default());
        self.backup(owner, &format!("VM {name}"), backups);
        if let Some((record, replica)) = vm.moves.replica.as_ref().zip(seen.replica) {
            // A silent node has its own message.
            let is_seen = self.is_alive(record.node);
            let problem = self.control.failovers.replica_problem(vm.id);
            let waits = "No round has failed. One takes long, or waits for a move or a merge.";
            let show = problem.map_or(waits.to_owned(), |why| format!("The last round failed: {why}"));
            let is_stale = is_seen.then(|| replica.stale_at.is_some_and(|at| at.0 < self.now));
            let condition = AlertCondition { kind: "replica_stale", judge: owner, part: "", minutes: 10 };
            self.note(condition, is_stale, format!("the replica of VM {name} is stale"), &show);
            let subject = format!("the replica of VM {name} has no complete copy");
            let condition = AlertCondition { kind: "replica_incomplete", judge: owner, part: "", minutes: 360 };
            self.note(condition, is_seen.then_some(replica.at.is_none()), subject, &show);
        }
        if let Some(why) = seen.protection.and_then(|protection| protection.silenced) {
            let condition = AlertCondition { kind: "vm_silenced", judge: owner, part: "", minutes: 1 };
            self.note(condition, Some(true), format!("VM {name} is cut off the network"), &why);
        }
        let Some(alert) = losses::failover_alert(vm, &self.control.name, self.now) else { return };
        // The leader tells of it.
        if !open.contains_key(&alert.key()) {
            let outlook = error.map_or(Outlook::Arrived, |why| Outlook::Down { why, remedy: None });
            self.outlooks.insert(vm.id, outlook);
        }
        self.unknown.insert(alert.key());
    }

    fn app(&mut self, vm: &Vm) {
        let (judge, name) = (Judge::OwnerOf(vm.id), &vm.name);
        let health = self.observed.seen(vm.node).and_then(|seen| seen.apps.get(&vm.id)).cloned();
        let holds = health.as_ref().map(|health| health.state == AppState::Unknown || !health.problems.is_empty());
        let problems = health.map(|health| health.problems.join("; ")).filter(|all| !all.is_empty());
        let seen = problems.unwrap_or_else(|| "its guest does not answer".to_owned());
        let body = format!("{name}: {seen}.\n\nTo do: waifuctl compose ps -n {name}");
        let condition = AlertCondition { kind: "app_unhealthy", judge, part: "", minutes: 5 };
        let holds = if vm.desired == Desired::Running { holds } else { Some(false) };
        self.note(condition, holds, format!("app {name} has a problem"), &body);
        // Each failure is news, because it names another snapshot.
        let Some(Update { at, why, .. }) = vm.failed_update() else { return };
        let body = format!("{name}: {why}.\n\nTo do: mend the cause, then waifuctl compose update -n {name}");
        let condition = AlertCondition { kind: "app_update_failed", judge, part: &at.0.to_string(), minutes: 0 };
        self.note(condition, Some(true), format!("the update of app {name} has failed"), &body);
    }

    fn safety(&mut self, vm: &Vm, situation: &Situation<'_>) {
        let Some(short) = situation.shortfall(vm) else { return };
        let is_planned = vm.moves.replica.as_ref().is_some_and(|replica| self.quiet.contains(&replica.node));
        let holds = (short.is_alarming() && !is_planned).then_some(true);
        let to_do = short.to_do(vm).unwrap_or_else(|| "see waifuctl safety, and waifuctl doctor".to_owned());
        let body = format!("{}: {}.\n\nTo do: {to_do}", vm.name, short.why);
        // The new copy begins some seconds after that time.
        let minutes = situation.heal_after().as_secs() / 60 + 2;
        let condition = AlertCondition { kind: "safety_short", judge: Judge::OwnerOf(vm.id), part: "", minutes };
        self.note(condition, holds, format!("VM {} is less safe than was asked", vm.name), &body);
    }

    fn backup(&mut self, judge: Judge, of: &str, status: Option<&BackupStatus>) {
        let awaits_first = |status: &BackupStatus| {
            status.newest.is_none() && status.failure.is_none() && status.next_at.is_some_and(|at| at.0 > self.now)
        };
        let is_overdue = status.is_some_and(|status| {
            let is_recent = [Coverage::Ok, Coverage::Partial, Coverage::Unbootable]
                .iter()
                .any(|state| status.state == state.as_str());
            status.every.is_some() && !is_recent && !awaits_first(status)
        });
        let subject = format!("{of} has no recent, verified backup");
        let body = match status.and_then(|status| status.failure.as_ref()) {
            Some(why) => format!("The last attempt failed: {why}"),
            None => "No attempt has failed. A backup or its verification takes long, or has not begun.".to_owned(),
        };
        let condition = AlertCondition { kind: "backup_overdue", judge, part: "", minutes: 360 };
        self.note(condition, Some(is_overdue), subject, &body);
        let test = status.and_then(|status| status.boot_test.as_ref());
        let body = test.map(|test| format!("{test}.\n\nTo do: {}", test.remedy())).unwrap_or_default();
        let subject = format!("the backup of {of} does not boot");
        let condition = AlertCondition { kind: "boot_test_failed", judge, part: "", minutes: 0 };
        self.note(condition, Some(test.is_some_and(BootTest::has_failed)), subject, &body);
        let subject = format!("the boot test of {of} cannot run");
        let condition = AlertCondition { kind: "boot_test_skipped", judge, part: "", minutes: 24 * 60 };
        self.note(condition, Some(test.is_some_and(BootTest::is_skipped)), subject, &body);
    }
}

fn is_tight(free: ByteSize, size: ByteSize) -> bool {
    free.as_bytes() < size.as_bytes() / 10
}
