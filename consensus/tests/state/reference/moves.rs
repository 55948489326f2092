//! The reference model's rules for moves, replicas, failovers and the emptying of nodes.

use super::{Reference, bad};
use waifud_model::{
    command::Reply,
    event::EventKind,
    failover::{Failover, FailoverPolicy},
    ids::{NodeId, TaskId, VmId},
    lease::Standing,
    migration::{
        CephFailover, Evacuation, Home, Migration, MigrationCommand,
        MigrationPhase::{self, *},
        Mode, Moves, Stay, WayBack,
    },
    node::Node,
    reject::Reject,
    replica::Replica,
    safety::ReplicaOrigin,
    token::Role,
    vm::{Desired, Vm},
};

impl Reference {
    /// The role and the node that may send a command.
    pub(super) fn move_permission(&self, command: &MigrationCommand) -> Result<(Option<Role>, Option<NodeId>), Reject> {
        Ok(match command {
            MigrationCommand::Begin { vm, .. } => (Some(Role::Operator), Some(self.vm(*vm)?.node)),
            MigrationCommand::Advance { vm, id, .. } => (None, Some(self.moving(*vm, *id)?.0.node)),
            MigrationCommand::Stay(vm, _) => (None, Some(self.vm(*vm)?.node)),
            MigrationCommand::Evacuate(node, _) | MigrationCommand::Restore(node) => (Some(Role::Admin), Some(*node)),
            MigrationCommand::CephFailover(command) if !command.by.is_manual() => (None, Some(command.to)),
            MigrationCommand::Lease(command) => (None, Some(self.lease_sender(command)?)),
            _ => (Some(Role::Operator), None),
        })
    }

    pub(super) fn move_command(&mut self, command: &MigrationCommand) -> Result<Reply, Reject> {
        let vm = match command {
            MigrationCommand::Begin { vm, migration, expect } => {
                self.begin(at_rest(self.live(*vm, *expect)?)?, migration)?
            }
            MigrationCommand::Advance { vm, id, from, to, .. } => {
                let (vm, current) = self.moving(*vm, *id)?;
                self.advance(vm, current, *from, *to)?
            }
            MigrationCommand::Cancel(vm, id) => {
                let (mut vm, current) = self.moving(*vm, *id)?;
                vm.moves.stays =
                    current.by.is_none().then(|| Stay { why: "its move was cancelled".to_owned(), is_final: true });
                vm.moves.current = Some(Migration { phase: Cancelling, ..current }.into());
                vm
            }
            MigrationCommand::Stay(vm, stay) => {
                let mut vm = self.vm(*vm)?;
                vm.moves.stays = Some(stay.clone());
                vm
            }
            MigrationCommand::Replicate { vm, replica, expect } => {
                self.replicate(at_rest(self.live(*vm, *expect)?)?, replica.clone())?
            }
            MigrationCommand::FailOver { vm, point, expect, any_platform } => {
                let vm = self.live(*vm, Some(*expect))?;
                let replica = vm.moves.replica.clone().ok_or(bad("vm"))?;
                let mut vm = self.without_move(vm);
                if *any_platform {
                    vm.spec.hardware.take_any_platform();
                }
                let restored = self.with_disks(&vm, point.snapshot, &point.disks);
                let mut vm = self.fail_over(restored, replica.node, 0, FailoverPolicy::Manual);
                if self.state.cluster.iter().any(|cluster| cluster.feature_level >= 5) {
                    let back = self.state.log_time.since(point.at).as_secs();
                    vm.moves.failovers.last_mut().unwrap().lost = Some(u32::try_from(back).unwrap_or(u32::MAX));
                }
                vm
            }
            MigrationCommand::CephFailover(command) => self.fail_over_on_ceph(command)?,
            MigrationCommand::Lease(command) => self.lease_command(command)?,
            MigrationCommand::Reboot(_) => unreachable!("no scenario has it; see reboots.rs"),
            MigrationCommand::RelocateReplica { .. } | MigrationCommand::SwitchReplica(..) => {
                unreachable!("no scenario has these; see replicas.rs")
            }
            MigrationCommand::Evacuate(node, wanted) => return self.evacuate(*node, Some(*wanted)),
            MigrationCommand::Restore(node) => return self.evacuate(*node, None),
        };
        Ok(self.put(vm, EventKind::Changed))
    }

    /// What a node keeps room for: its VMs, replicas, and VMs that move to it. Each comes with the power state that counts.
    pub(crate) fn held_on(&self, node: NodeId) -> Vec<(&Vm, Desired)> {
        let mut held = Vec::new();
        for vm in self.state.vms.values() {
            held.extend((vm.node == node).then_some((vm, vm.desired)));
            held.extend(vm.has_replica_on(node).then_some((vm, Desired::Stopped)));
            let coming = vm.moves.current.iter().filter(|current| current.to == node);
            held.extend(
                coming.map(|current| {
                    (vm, if current.mode == Mode::Stopped { Desired::Stopped } else { Desired::Running })
                }),
            );
        }
        held
    }

    fn moving(&self, vm: VmId, id: TaskId) -> Result<(Vm, Migration), Reject> {
        let vm = self.vm(vm)?;
        let current =
            vm.moves.current.clone().filter(|current| current.id == id).ok_or(Reject::MigrationChanged(vm.id))?;
        Ok((vm, *current))
    }

    fn other_node(&self, vm: &Vm, id: NodeId) -> Result<Node, Reject> {
        match self.node(id)? {
            _ if id == vm.node => Err(bad("to")),
            node if node.cordoned => Err(Reject::Cordoned(id)),
            node => Ok(node),
        }
    }

    fn begin(&self, mut vm: Vm, migration: &Migration) -> Result<Vm, Reject> {
        let target = self.other_node(&vm, migration.to)?;
        if !vm.has_replica_on(target.id) {
            self.room(&target, &vm.spec, vm.desired, None)?;
        }
        vm.moves.stays = None;
        vm.moves.current = Some(migration.clone().into());
        Ok(vm)
    }

    fn advance(&self, mut vm: Vm, current: Migration, from: MigrationPhase, to: MigrationPhase) -> Result<Vm, Reject> {
        let is_ready = match current.mode {
            Mode::Live => true,
            Mode::Stopped => from == Copying,
            Mode::Restart => from == Stopping,
        };
        match to {
            _ if from != current.phase => return Err(Reject::MigrationChanged(vm.id)),
            Undone => return Ok(undone(vm)),
            Stopping if (current.mode, from) == (Mode::Restart, Copying) => {
                vm.moves.current = Some(Migration { phase: Stopping, ..current }.into())
            }
            Switched if is_ready && self.node(current.to).is_ok() => {
                let source = self.node(vm.node)?;
                if source.evacuation.is_some() {
                    set_home(&mut vm, &source);
                } else if current.by.is_some() {
                    vm.moves.home = None;
                }
                vm.moves.home.take_if(|home| home.node == current.to);
                let pool = current.pool.map(|_| vm.spec.hardware.pool.clone());
                let way_back = WayBack { node: source.id, pool, generation: vm.generation.next() };
                vm.moves.way_back = (current.mode == Mode::Restart).then_some(way_back);
                self.end_lease(&mut vm, "it has just moved");
                self.give_to(&mut vm, current.to);
            }
            _ => return Err(Reject::MigrationChanged(vm.id)),
        }
        Ok(vm)
    }

    fn give_to(&self, vm: &mut Vm, to: NodeId) {
        if let Some(replica) = vm.moves.replica.as_mut().filter(|replica| replica.node == to) {
            replica.node = vm.node;
            replica.name = self.state.nodes[&vm.node].name.clone();
        }
        vm.moves = Moves { current: None, stays: None, ..vm.moves.clone() };
        vm.node = to;
        vm.generation.0 += 1;
    }

    /// For a command that ends a move on its way.
    pub(super) fn without_move(&mut self, vm: Vm) -> Vm {
        if vm.moves.current.is_none() {
            return vm;
        }
        let vm = undone(vm);
        self.put(vm.clone(), EventKind::Changed);
        vm
    }

    fn replicate(&self, mut vm: Vm, new: Option<Replica>) -> Result<Vm, Reject> {
        let is_new = vm.moves.replica.as_ref().map(|old| old.node) != new.as_ref().map(|new| new.node);
        if is_new {
            self.end_lease(&mut vm, if new.is_some() { "its replica is new" } else { "it has no replica" });
        }
        match (&vm.moves.replica, &new) {
            (_, Some(new)) if new.node == vm.node => return Err(bad("to")),
            (Some(_), _) if is_new && vm.spec.protected => return Err(Reject::Protected(vm.id)),
            (_, Some(new)) if is_new => {
                let node = self.other_node(&vm, new.node)?;
                if is_all_shared(&vm) {
                    return Err(bad("pool"));
                }
                self.room(&node, &vm.spec, Desired::Stopped, None)?;
            }
            _ => {}
        }
        if self.records_origins() {
            vm.spec.origins.replica = if new.is_some() { ReplicaOrigin::Own } else { ReplicaOrigin::Off };
        }
        vm.moves.replica = new;
        Ok(vm)
    }

    pub(super) fn records_origins(&self) -> bool {
        self.state.cluster.iter().any(|cluster| cluster.feature_level >= 5)
    }

    fn fail_over_on_ceph(&mut self, &CephFailover { vm, to, epoch, by, expect }: &CephFailover) -> Result<Vm, Reject> {
        let vm = self.live(vm, Some(expect))?;
        if self.node(to).is_ok() && !is_all_shared(&vm) {
            return Err(bad("to"));
        }
        let target = self.other_node(&vm, to)?;
        let is_try = |one: &&Failover| !one.by.is_manual() && self.state.log_time.since(one.at).as_secs() < 3600;
        if !by.is_manual() && (vm.spec.failover.is_manual() || vm.moves.failovers.iter().filter(is_try).count() >= 3) {
            return Err(bad("failover"));
        }
        if vm.moves.current.as_ref().is_none_or(|current| current.to != to) {
            self.room(&target, &vm.spec, vm.desired, None)?;
        }
        let mut vm = self.without_move(vm);
        vm.moves.lease = None;
        Ok(self.fail_over(vm, to, epoch, by))
    }

    pub(super) fn fail_over(&self, mut vm: Vm, to: NodeId, known_epoch: u32, by: FailoverPolicy) -> Vm {
        vm.moves.failovers.push(Failover {
            at: self.state.log_time,
            from: self.state.nodes[&vm.node].name.clone(),
            by,
            lost: None,
        });
        if let Some(lease) = vm.moves.lease.as_mut().filter(|lease| lease.standing == Standing::Held) {
            (lease.standing, lease.since) = (Standing::TakenOver, self.state.log_time);
        }
        if vm.moves.failovers.len() > 3 {
            vm.moves.failovers.remove(0);
        }
        vm.moves.epoch = vm.moves.epoch.max(known_epoch) + 1;
        vm.moves.home = None;
        vm.moves.way_back = None;
        if vm.desired == Desired::Paused {
            vm.desired = Desired::Running;
        }
        self.give_to(&mut vm, to);
        vm
    }

    fn evacuate(&mut self, id: NodeId, mut evacuation: Option<Evacuation>) -> Result<Reply, Reject> {
        let old = self.node(id)?;
        if let Some(new) = &mut evacuation {
            new.at_shutdown &= !old.cordoned || old.evacuation.is_some_and(|old| old.at_shutdown);
            self.cancel_towards(id);
        }
        for vm in self.state.vms.values_mut() {
            try_again(vm, id);
            if evacuation.is_none() && vm.node == id && vm.moves.current.iter().any(|current| current.by.is_none()) {
                set_home(vm, &old);
            }
        }
        Ok(self.changed(Node { cordoned: evacuation.is_some(), evacuation, ..old }))
    }

    fn cancel_towards(&mut self, node: NodeId) {
        let moves = self.state.vms.values_mut().filter_map(|vm| vm.moves.current.as_mut());
        moves.filter(|current| current.to == node).for_each(|current| current.phase = Cancelling);
    }

    /// No VM goes to this node by itself any more.
    pub(super) fn forget_home(&mut self, node: NodeId) {
        self.cancel_towards(node);
        for vm in self.state.vms.values_mut() {
            try_again(vm, node);
            vm.moves.home.take_if(|home| home.node == node);
        }
    }
}

/// These logs have no other named pool.
pub(super) fn is_all_shared(vm: &Vm) -> bool {
    vm.spec.hardware.pool.as_str() == "ceph"
}

fn at_rest(vm: Vm) -> Result<Vm, Reject> {
    if vm.moves.current.is_some() { Err(Reject::Migrating(vm.id)) } else { Ok(vm) }
}

fn undone(mut vm: Vm) -> Vm {
    vm.generation.0 += u64::from(vm.moves.current.take().is_some_and(|current| current.mode == Mode::Restart));
    vm.moves.home.take_if(|home| home.node == vm.node);
    vm
}

fn set_home(vm: &mut Vm, node: &Node) {
    let restart = vm.moves.current.iter().any(|current| current.mode == Mode::Restart);
    vm.moves.home.get_or_insert(Home { node: node.id, name: node.name.clone(), restart });
}

fn try_again(vm: &mut Vm, node: NodeId) {
    if vm.node == node || vm.moves.home.iter().any(|home| home.node == node) {
        vm.moves.stays = None;
    }
}
