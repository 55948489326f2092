//! Plans what a node must do before it may treat a VM's disks as its own. Another node may have taken the VM over, its shared
//! disks may still be named for the old one, or a domain that is being imported may have them open.
//!
//! This comes before the domain is observed, because libvirt may hang on a guest that has lost its pool, and that guest must go.

use super::Obstacle;
use std::{collections::BTreeSet, path::PathBuf, time::Duration};
use waifud_hypervisor::{DomainState, ForeignChange, ForeignDomain, PauseReason, import::disk_paths};
use waifud_model::{
    import::Imported,
    vm::{Desired, Vm},
};
use waifud_storage::volumes::ImageOwnership;

/// How often the power button is pressed: a guest that is still booting ignores it.
const ASK_AGAIN: Duration = Duration::from_secs(10);

/// Who has a claim to the disks of a VM that this node's state assigns to it.
#[derive(Debug, Clone, Default)]
pub struct Claims {
    pub owner: Owner,
    /// This node has taken it over, its guest is off, and the lease of the old one may not have run out.
    pub awaits_lease: bool,
    /// Its guest may send only while its lease is renewed.
    pub has_lease: bool,
    pub import: Import,
    /// None if it has no shared disks.
    pub images: Option<ImageOwnership>,
    /// It is all in shared pools, yet this node's own pools have disks of it.
    pub has_former_disks: bool,
    /// Its disks outside the pools.
    pub user_disks: BTreeSet<PathBuf>,
}

/// What is known of a failover to the VM's replica. That can happen while this node is off, and its state may not show it.
#[derive(Debug, Clone, Copy, Default)]
pub enum Owner {
    #[default]
    Confirmed,
    /// The replica's node has taken it over, in this epoch.
    Replaced(u32),
    Unconfirmed {
        is_on: bool,
        /// A person has given a power command since the daemon started.
        is_asked_for: bool,
        /// A majority of three voters or more has just confirmed this node's state.
        has_majority: bool,
    },
}

#[derive(Debug, Clone, Default)]
pub enum Import {
    /// Or the VM was not imported.
    #[default]
    Done,
    Domain(Box<ForeignDomain>),
    /// The domain is gone, and its disks are not noted as the VM's yet.
    Disks,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClaimStep {
    ConfirmOwner,
    /// Make sure that the kernel enforces its lease for all its cards.
    CoverCards,
    /// Send this to the guest that is being imported. It is never forced off: its user has not agreed to lose data.
    AskDomain(ForeignChange),
    /// Note its XML and UEFI variables, and remove its definition.
    UndefineDomain,
    TakeDomainsDisks,
    DestroyGuest,
    SetFormerDisksAside,
    /// Name the images that a failover has given to this node for it.
    TakeImages,
    /// Register the guest's clients of Ceph that are not yet. A disk that was attached is a client of its own.
    RegisterNewClients,
    /// Store in its shared pools what another node needs for a failover.
    ShareState,
    /// Record how far an interrupted merge or move of a disk got.
    Settle,
}

#[derive(Debug, PartialEq, Eq)]
pub(in crate::reconcile) enum Then {
    GoOn,
    LookAgain,
    Hold(Obstacle),
}

/// `asked` is how long ago a domain that is being imported was asked to shut down.
pub(in crate::reconcile) fn plan_claim(vm: &Vm, seen: &Claims, asked: Option<Duration>) -> (Vec<ClaimStep>, Then) {
    let mut steps = Vec::new();
    let then = ownership(vm, seen.owner, &mut steps)
        .or_else(|| lease(vm, seen, &mut steps))
        .or_else(|| import(vm, &seen.import, asked, &mut steps))
        .or_else(|| shared(vm, seen, &mut steps));
    if then.is_none() {
        steps.push(ClaimStep::Settle);
    }
    (steps, then.unwrap_or(Then::GoOn))
}

fn ownership(vm: &Vm, owner: Owner, steps: &mut Vec<ClaimStep>) -> Option<Then> {
    let should_run = vm.desired != Desired::Stopped;
    let other = vm.moves.replica.as_ref().map(|replica| &replica.name);
    let why = match (owner, other) {
        (Owner::Replaced(epoch), Some(other)) if epoch > vm.moves.epoch => format!(
            "{other} has taken it over, which this node's state lacks. If waifuctl doctor says that their histories \
             differ, run here: waifud rejoin"
        ),
        (Owner::Confirmed, _) | (Owner::Replaced(_), Some(_)) => return None,
        // Waiting for the other node in every case would let a machine that is off stop this one.
        (Owner::Unconfirmed { is_on: false, is_asked_for, has_majority: false }, Some(other))
            if !(is_asked_for && should_run) =>
        {
            format!(
                "{other} has its replica, and has not confirmed yet that it did not take it over. If you are sure: \
                 waifuctl start {}",
                vm.name
            )
        }
        _ => {
            steps.push(ClaimStep::ConfirmOwner);
            return None;
        }
    };
    should_run.then_some(Then::Hold(Obstacle::Waiting(why)))
}

fn lease(vm: &Vm, seen: &Claims, steps: &mut Vec<ClaimStep>) -> Option<Then> {
    steps.extend(seen.has_lease.then_some(ClaimStep::CoverCards));
    let why = "it starts when its old guest is off the network, in half a minute at most";
    (seen.awaits_lease && vm.desired != Desired::Stopped).then(|| Then::Hold(Obstacle::Waiting(why.to_owned())))
}

fn import(vm: &Vm, seen: &Import, asked: Option<Duration>, steps: &mut Vec<ClaimStep>) -> Option<Then> {
    let imported = vm.spec.hardware.imported.as_ref()?;
    let domain = match seen {
        Import::Done => return None,
        Import::Domain(domain) => domain,
        Import::Disks => {
            steps.push(ClaimStep::TakeDomainsDisks);
            return Some(Then::LookAgain);
        }
    };
    let why = match next(domain, imported) {
        // A guest that was started just before its definition went is still there afterwards.
        Next::Undefine => {
            steps.push(ClaimStep::UndefineDomain);
            return Some(Then::LookAgain);
        }
        Next::Ask(changes) => {
            if asked.is_none_or(|ago| ago >= ASK_AGAIN) {
                steps.extend(changes.iter().copied().map(ClaimStep::AskDomain));
            }
            "was asked to shut down; if it does not, shut it down from inside"
        }
        Next::Wait(why) => why,
    };
    let why = format!("domain {} {why}. To give up the import: waifuctl release {}", domain.name, vm.name);
    Some(Then::Hold(Obstacle::Waiting(why)))
}

/// What to do next with a domain that is still there.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Ask(&'static [ForeignChange]),
    Undefine,
    /// A user has to act, for this reason.
    Wait(&'static str),
}

fn next(domain: &ForeignDomain, imported: &Imported) -> Next {
    if !disk_paths(domain).into_iter().eq(imported.disks().map(|disk| disk.path.as_str())) {
        return Next::Wait("has other disks than at the import");
    }
    match domain.state {
        DomainState::Off(_) if domain.saved => Next::Wait("has saved its memory; start it with virsh"),
        DomainState::Off(_) => Next::Undefine,
        DomainState::Running => Next::Ask(&[ForeignChange::ShutDown]),
        DomainState::Paused(PauseReason::Asked) => Next::Ask(&[ForeignChange::Resume, ForeignChange::ShutDown]),
        DomainState::Paused(_) => Next::Wait("is paused for a job of libvirt or by a disk error, or sleeps"),
        DomainState::ShuttingDown => Next::Ask(&[]),
    }
}

fn shared(vm: &Vm, seen: &Claims, steps: &mut Vec<ClaimStep>) -> Option<Then> {
    let hold = |why| {
        let remedy =
            format!("If this lasts, see waifuctl doctor; to start it anyway: waifuctl failover {} --force", vm.name);
        Some(Then::Hold(Obstacle::Unavailable(format!("{why}. {remedy}"))))
    };
    // Another node has had the images since this guest started, so its memory no longer fits them.
    if matches!(seen.images, Some(ImageOwnership::Lost | ImageOwnership::Takeable)) {
        steps.push(ClaimStep::DestroyGuest);
    }
    if seen.images == Some(ImageOwnership::Takeable) && seen.has_former_disks {
        steps.push(ClaimStep::SetFormerDisksAside);
    }
    match seen.images {
        Some(ImageOwnership::Lost) => {
            return hold("another node has taken its shared disks over, which this node's state lacks");
        }
        // The move lends them, and takes them back if it is undone.
        _ if vm.moves.current.is_some() => return None,
        Some(ImageOwnership::Lent) => {
            return hold("a move that this node's state lacks has given its shared disks to another node");
        }
        // Also without shared disks, because it may have snapshots there.
        _ if vm.moves.epoch > 0 => steps.push(ClaimStep::TakeImages),
        _ => {}
    }
    if seen.images.is_some() {
        steps.extend([ClaimStep::RegisterNewClients, ClaimStep::ShareState]);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_hypervisor::{OffReason, import::samples};

    #[test]
    fn domain_goes_only_if_it_is_off_and_unchanged() {
        let imported = samples::spec(samples::WINDOWS).hardware.imported.unwrap();
        let mut domain = samples::domain(samples::WINDOWS);
        assert_eq!(next(&domain, &imported), Next::Ask(&[ForeignChange::ShutDown]));
        domain.state = DomainState::Off(OffReason::ShutDown);
        assert_eq!(next(&domain, &imported), Next::Undefine);
        assert!(matches!(next(&ForeignDomain { saved: true, ..domain.clone() }, &imported), Next::Wait(_)));
        // As after an external snapshot: the file of the import is outdated now.
        domain.paths.insert("vda".to_owned(), "/overlay.qcow2".to_owned());
        assert!(matches!(next(&domain, &imported), Next::Wait(_)));
    }
}
