//! The reference model's rules for leases.

use super::{Reference, bad};
use waifud_model::{
    failover::FailoverPolicy,
    ids::NodeId,
    lease::{Lease, LeaseCommand, Standing},
    reject::Reject,
    replica::Replica,
    vm::{Desired, Vm},
};

impl Reference {
    pub(super) fn lease_sender(&self, command: &LeaseCommand) -> Result<NodeId, Reject> {
        Ok(match *command {
            LeaseCommand::Take { vm, expect, .. } => self.live(vm, Some(expect))?.node,
            LeaseCommand::End { vm, .. } => self.vm(vm)?.node,
            LeaseCommand::FailOver { vm, expect, .. } => self.ready_replica(&self.live(vm, Some(expect))?)?.node,
        })
    }

    fn ready_replica(&self, vm: &Vm) -> Result<Replica, Reject> {
        let tries = vm.moves.failovers.iter().filter(|one| self.state.log_time.since(one.at).as_secs() < 3600);
        let is_ready = !vm.spec.failover.is_manual()
            && vm.desired != Desired::Stopped
            && vm.moves.current.is_none()
            && tries.filter(|one| !one.by.is_manual()).count() < 3;
        vm.moves.replica.clone().filter(|_| is_ready).ok_or(bad("lease"))
    }

    pub(super) fn end_lease(&self, vm: &mut Vm, why: &str) {
        let Some(lease) = &mut vm.moves.lease else { return };
        if std::mem::replace(&mut lease.standing, Standing::Ended(why.to_owned())) == Standing::Held {
            lease.since = self.state.log_time;
        }
    }

    pub(super) fn lease_command(&mut self, command: &LeaseCommand) -> Result<Vm, Reject> {
        let (LeaseCommand::Take { vm, number, .. }
        | LeaseCommand::End { vm, number, .. }
        | LeaseCommand::FailOver { vm, number, .. }) = *command;
        let mut vm = self.vm(vm)?;
        let old = vm.moves.lease.clone();
        let last = old.as_ref().map_or(0, |old| old.number);
        let held = Lease { number, standing: Standing::Held, since: self.state.log_time };
        match command {
            LeaseCommand::Take { replica, .. } if self.ready_replica(&vm)?.id == *replica && number > last => {
                vm.moves.lease = Some(held);
            }
            LeaseCommand::End { why, .. } if number >= last => {
                vm.moves.lease = (!vm.spec.failover.is_manual()).then(|| Lease { number, ..old.unwrap_or(held) });
                self.end_lease(&mut vm, why);
            }
            // These logs have a round every minute.
            LeaseCommand::FailOver { point, lost: lost @ ..=200, .. }
                if number == last && old.is_some_and(|old| old.standing == Standing::Held) =>
            {
                let (to, restored) =
                    (self.ready_replica(&vm)?.node, self.with_disks(&vm, point.snapshot, &point.disks));
                vm = self.fail_over(restored, to, 0, FailoverPolicy::Automatic);
                vm.moves.failovers.last_mut().into_iter().for_each(|last| last.lost = Some(*lost));
            }
            _ => return Err(bad("lease")),
        }
        Ok(vm)
    }
}
