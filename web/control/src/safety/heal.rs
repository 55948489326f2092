//! The loop in which a node gives its VMs what is wanted: a replica, another one for a lost one, and their failover.

use super::{
    need::{Condition, Need, need, why_away},
    place::{Copies, Placed},
};
use crate::{Control, error::ControlError, failover::check_fence, propose::Author};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;
use waifud_consensus::state::{ReadError, View};
use waifud_model::{
    command::Command,
    failover::FenceRights,
    ids::{NodeId, VmId},
    level,
    reboot::PATIENCE,
    reject::Reject,
    replica::Replica,
    safety::{Follow, Place, SafetyCommand, Wanted},
    time::Timestamp,
    vm::{Phase, Vm},
};
use waifud_tasks::{Next, RoundError};

const LOOK_EVERY: Duration = Duration::from_secs(4);
const PACE: Duration = Duration::from_secs(1);
/// The pause after a VM could not get what is wanted. A try may ask other nodes, or Ceph.
const TRY_AGAIN: Duration = Duration::from_secs(15);

/// A new VM gets no replica for so long, in which `apply` gives it the settings that a request to create it cannot have.
const NEW_FOR: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub async fn maintain(control: Control) {
    let work = control.periodic.work("safety", LOOK_EVERY).woken_by(control.consensus.applied()).at_most_every(PACE);
    let (away, tried, copies) = Default::default();
    let mut healer = Healer { control, looked: Instant::now(), away, tried, copies };
    work.run(async move || healer.round().await).await;
}

struct Healer {
    control: Control,
    looked: Instant,
    /// How long each replica has taken no rounds. Time without a quorum does not count: this node may have been the one that was away.
    away: BTreeMap<(VmId, NodeId), Duration>,
    /// The VMs that could not get what is wanted, and when that was.
    tried: BTreeMap<VmId, (Wanted, Instant)>,
    copies: Copies,
}

/// What a round reads of the state.
struct Records {
    /// This node's VMs that have or want something.
    vms: Vec<(Vm, Wanted)>,
    /// Those whose records would stay as they are if they followed their rules.
    settled: BTreeSet<VmId>,
    heal_after: Duration,
    /// Whether a host is in its turn of a reboot, and not overdue.
    is_rebooting: bool,
    /// The nodes that a person has emptied or cordoned, and so may have switched off.
    serviced: Vec<NodeId>,
}

impl Records {
    fn read(view: &View<'_>, me: NodeId, now: Timestamp) -> Result<Self, ReadError> {
        let (settings, pools) = (view.settings()?, view.node(me)?.map(|node| node.pools).unwrap_or_default());
        let with_wanted = |vm: Vm| {
            let wanted = Wanted::of(&vm, &settings.safety_rules, &pools);
            let has_any = vm.moves.unmet.is_some() || !vm.spec.origins.is_empty();
            let wants_any = wanted.replica.is_some() || wanted.is_automatic || wanted.max_loss.get().is_some();
            (vm.phase == Phase::Live && (has_any || wants_any)).then_some((vm, wanted))
        };
        let vms = Vec::from_iter(view.vms_on(me)?.into_iter().filter_map(with_wanted));
        let nodes = if vms.is_empty() { Vec::new() } else { view.nodes()? };
        let mut settled = BTreeSet::new();
        for (vm, wanted) in &vms {
            let after = view.try_follow(vm, *wanted, &Follow::of(vm.id), now)?;
            settled.extend(after.is_ok_and(|after| after == *vm).then_some(vm.id));
        }
        Ok(Self {
            vms,
            settled,
            heal_after: Duration::from_secs(settings.heal_after().into()),
            is_rebooting: view
                .reboot()?
                .is_some_and(|it| it.is_running() && (it.since..it.since.plus(PATIENCE)).contains(&now)),
            serviced: nodes.iter().filter(|node| node.cordoned).map(|node| node.id).collect(),
        })
    }
}

impl Healer {
    async fn round(&mut self) -> Result<Next, RoundError> {
        let control = self.control.clone();
        if control.consensus.check_level(level::FIFTH).is_err() || control.backups.is_drill() {
            return Ok(Next::WhenWoken);
        }
        let (me, now) = (control.node, control.clock.now());
        let mut records = control.consensus.read(move |view| Records::read(view, me, now)).await?;
        let step = std::mem::replace(&mut self.looked, Instant::now()).elapsed().min(2 * LOOK_EVERY);
        let is_led = control.consensus.status().borrow().is_led && !control.power.is_shutting_down();
        self.count_away(&records, if is_led { step } else { Duration::ZERO });
        self.tried.retain(|_, (_, at)| at.elapsed() < TRY_AGAIN);
        self.copies.begin_round();
        if records.vms.is_empty() {
            return Ok(Next::WhenWoken);
        }
        records.serviced.extend(control.power.shutdown().borrow().iter().flat_map(|last| last.nodes.clone()));
        let mut failure = None;
        for (vm, wanted) in records.vms.iter().filter(|(vm, _)| is_led && vm.moves.current.is_none()) {
            if self.tried.get(&vm.id).is_none_or(|(tried, _)| tried != wanted)
                && let Err(error) = self.look_after(vm, *wanted, &records).await
            {
                self.tried.insert(vm.id, (*wanted, Instant::now()));
                // Without a quorum, each of the others would wait in vain too.
                if matches!(failure.insert(error), ControlError::Propose(_)) {
                    break;
                }
            }
        }
        failure.map_or(Ok(if self.copies.has_waiting() { Next::After(PACE) } else { Next::Interval }), |error| {
            Err(error.into())
        })
    }

    fn count_away(&mut self, records: &Records, step: Duration) {
        let (observed, before) = (self.control.observed(), std::mem::take(&mut self.away));
        for (vm, _) in &records.vms {
            for replica in vm.moves.replica.iter().chain(&vm.moves.next_replica) {
                if why_away(vm, replica, &observed, &self.control.observer.pools(replica.node)).is_some() {
                    let key = (vm.id, replica.node);
                    self.away.insert(key, before.get(&key).map_or(Duration::ZERO, |time| *time + step));
                }
            }
        }
    }

    fn condition(&self, vm: &Vm, replica: &Replica, records: &Records) -> Condition {
        let patience = if records.serviced.contains(&replica.node) { PATIENCE } else { Duration::ZERO };
        match self.away.get(&(vm.id, replica.node)) {
            None => Condition::Usable,
            Some(time) if *time >= records.heal_after + patience => Condition::Lost,
            Some(_) => Condition::Away,
        }
    }

    async fn look_after(&mut self, vm: &Vm, wanted: Wanted, records: &Records) -> Result<(), ControlError> {
        let control = self.control.clone();
        let now = control.clock.now();
        let mut follow = Follow::of(vm.id);
        match need(vm, wanted, |replica| self.condition(vm, replica, records)) {
            Need::Nothing if records.settled.contains(&vm.id) => return Ok(()),
            Need::Nothing if wanted.is_all_shared && wanted.is_automatic && vm.spec.failover.is_manual() => {
                let lacking = check_fence(&control, &vm.spec, FenceRights::All).await.err();
                follow.obstacle = lacking.map(|error| error.to_string());
            }
            Need::Nothing => {}
            Need::Return(present) => {
                follow.place = Some(Place { replica: present.clone(), beside_at_most: Default::default() });
            }
            // A reboot moves VMs to and fro, and needs the room for that.
            Need::NewReplica if records.is_rebooting => return Ok(()),
            Need::NewReplica if now.since(vm.created_at).max(vm.created_at.since(now)) < NEW_FOR => return Ok(()),
            Need::NewReplica => match self.copies.place(&control, vm, records.heal_after).await? {
                Placed::On(place) => follow.place = Some(place),
                Placed::Later => return Ok(()),
                Placed::Nowhere(why) => follow.obstacle = Some(why),
            },
        }
        let mut after = try_out(&control, vm, wanted, &follow).await?;
        match &after {
            Ok(_) => {}
            Err(Reject::Crowded(_)) => return Ok(()),
            Err(reject) => {
                (follow.place, follow.obstacle) = (None, Some(format!("it can have no replica: {reject}")));
                after = try_out(&control, vm, wanted, &follow).await?;
            }
        }
        let after = after.map_err(ControlError::rejected)?;
        if after.moves.unmet.is_some() {
            self.tried.insert(vm.id, (wanted, Instant::now()));
        }
        if after == *vm {
            return Ok(());
        }
        let place = follow.place.as_ref().map(|place| place.replica.clone());
        let command = Command::Safety(SafetyCommand::Follow(Box::new(follow)));
        match (Author::node(&control).try_propose(&control.consensus, command).await?, place) {
            (Ok(_), Some(replica)) => {
                tracing::info!(vm = %vm.id, name = %vm.name, node = %replica.name, "chose the node of a replica");
                self.copies.add(vm, &replica);
            }
            (Ok(_), None) => {}
            // The next round sees the command that came first.
            (Err(reject), _) => tracing::debug!(vm = %vm.id, %reject, "could not give a VM what is wanted"),
        }
        Ok(())
    }
}

async fn try_out(
    control: &Control,
    vm: &Vm,
    wanted: Wanted,
    follow: &Follow,
) -> Result<Result<Vm, Reject>, ControlError> {
    let (vm, follow, now) = (vm.clone(), follow.clone(), control.clock.now());
    Ok(control.consensus.read(move |view| view.try_follow(&vm, wanted, &follow, now)).await?)
}
