//! Commands for the leases of VMs with a replica.

use super::{
    super::{
        events::Changes,
        rules::{self, bad},
        stop::Stop,
    },
    Work, migrations, replicas,
};
use std::time::Duration;
use waifud_model::{
    lease::{Lease, LeaseCommand, Standing},
    vm::Vm,
};

const OUTDATED: &str = "another command has changed the lease";

pub(super) fn apply(work: &mut Work<'_>, command: &LeaseCommand) -> Result<Vm, Stop> {
    match *command {
        LeaseCommand::Take { vm, number, replica, expect } => {
            let mut vm = rules::vms::find_changeable(work.view, vm, Some(expect))?;
            work.caller.owner(vm.node)?;
            rules::ahead::none(work.view, &vm)?;
            if vm.replica_to_lease(work.now).or_else(|why| bad("lease", why))?.id != replica
                || number <= vm.last_lease()
            {
                bad("lease", OUTDATED)?;
            }
            vm.moves.lease = Some(Lease { number, standing: Standing::Held, since: work.now });
            migrations::write(work, &vm, Changes::none().set("lease", number)).map(|()| vm)
        }
        LeaseCommand::End { vm, number, ref why } => {
            let mut vm = rules::vms::find(work.view, vm)?;
            work.caller.owner(vm.node)?;
            if number < vm.last_lease() {
                bad("lease", OUTDATED)?;
            }
            let why = rules::migrations::cut(why);
            let old = vm.moves.lease.take().unwrap_or(Lease { number, standing: Standing::Held, since: work.now });
            let ended = Lease { number, ..old }.ended(Standing::Ended(why.to_owned()), work.now);
            vm.moves.lease = (!vm.spec.failover.is_manual()).then_some(ended);
            migrations::write(work, &vm, Changes::none().text("unprotected", why)).map(|()| vm)
        }
        LeaseCommand::FailOver { vm: id, number, ref point, lost, expect, any_platform } => {
            let vm = rules::vms::find_changeable(work.view, id, Some(expect))?;
            let replica = vm.replica_to_lease(work.now).or_else(|why| bad("lease", why))?;
            work.caller.owner(replica.node)?;
            if vm.held_lease() != Some(number) {
                bad("lease", OUTDATED)?;
            }
            vm.flaw_of(replica, point, Duration::from_secs(lost.into())).map_or(Ok(()), |why| bad("lease", why))?;
            replicas::fail_over(work, id, point, expect, any_platform, Some(lost))
        }
    }
}

/// For a command after which another node would have to enforce or to renew the lease.
pub(super) fn end(work: &Work<'_>, vm: &mut Vm, why: &str) {
    vm.moves.lease = vm.moves.lease.take().map(|lease| lease.ended(Standing::Ended(why.to_owned()), work.now));
}
