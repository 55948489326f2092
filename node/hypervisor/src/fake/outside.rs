//! Test scripts for events that waifud did not cause: what happens inside guests, what other tools do, and failures
//! of the hypervisor.

use super::{FakeHypervisor, Guest};
use crate::{
    Adjustment, Cause, DomainEventKind, DomainSpec, DomainState, Health, HypervisorError, OffReason, PauseReason,
};
use std::{sync::Arc, time::Duration};
use waifud_common::clock::Clock;
use waifud_model::{ids::VmId, time::Timestamp};
use waifud_storage::volumes::fake::FakeVolumes;

/// The operations that can be made to fail and are recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HypervisorOp {
    List,
    Find,
    Agent,
    Usage,
    Define,
    Start,
    NoteCloudInit,
    Shutdown,
    ForceStop,
    Suspend,
    Resume,
    Adjust,
    Undefine,
    Console,
    Screen,
    /// The calls of [`BlockJobs`](crate::BlockJobs) for one guest.
    Disks,
    /// The calls of [`ForeignDomains`](crate::ForeignDomains).
    Foreign,
}

impl FakeHypervisor {
    /// Connects the guests to the disks of these volumes, with their sizes; without this, all disks are empty.
    pub fn connect_volumes(&self, volumes: Arc<FakeVolumes>) {
        self.world.lock().volumes = Some(volumes);
    }

    /// Sets the clock for start times; without one, start times are unknown.
    pub fn set_clock(&self, clock: Arc<dyn Clock>) {
        self.world.lock().clock = Some(clock);
    }

    pub fn crash(&self, vm: VmId) {
        self.stop(vm, OffReason::Crashed, None);
    }

    pub fn power_off_inside(&self, vm: VmId) {
        self.stop(vm, OffReason::ShutDown, None);
    }

    pub fn destroy_outside(&self, vm: VmId) {
        self.stop(vm, OffReason::Destroyed, None);
    }

    /// Another tool starts the guest. Does nothing if it is on.
    pub fn start_outside(&self, vm: VmId) {
        let began = {
            let world = &mut *self.world.lock();
            let guest = world.guests.get_mut(&vm).filter(|guest| !guest.state.is_active());
            guest.map(|guest| guest.boot(world.volumes.as_deref())).is_some()
        };
        if began {
            self.emit(Some(vm), DomainEventKind::Started);
        }
    }

    /// Another tool removes the definition. A guest that is on keeps running without one.
    pub fn undefine_outside(&self, vm: VmId) {
        {
            let guests = &mut self.world.lock().guests;
            if let Some(guest) = guests.get_mut(&vm) {
                guest.spec = None;
                if !guest.state.is_active() {
                    guests.remove(&vm);
                }
            }
        }
        self.emit(Some(vm), DomainEventKind::Definition);
    }

    pub fn edit_outside(&self, vm: VmId) {
        if let Some(guest) = self.world.lock().guests.get_mut(&vm) {
            guest.edited = true;
        }
        self.emit(Some(vm), DomainEventKind::Definition);
    }

    /// Another tool changes the running guest.
    pub fn adjust_outside(&self, vm: VmId, adjustment: &Adjustment) -> Result<(), HypervisorError> {
        let world = &mut *self.world.lock();
        let guest = world.guests.get_mut(&vm).ok_or(HypervisorError::NoDomain(vm))?;
        guest.adjust(vm, adjustment, world.volumes.as_deref())
    }

    pub fn pause(&self, vm: VmId, reason: PauseReason) {
        self.set(vm, DomainState::Paused(reason), DomainEventKind::Paused);
    }

    /// The guest ignores its power button from now on.
    pub fn ignore_shutdown(&self, vm: VmId) {
        if let Some(guest) = self.world.lock().guests.get_mut(&vm) {
            guest.ignores_shutdown = true;
        }
    }

    /// All guests react to their power buttons again.
    pub fn heed_shutdowns(&self) {
        self.world.lock().guests.values_mut().for_each(|guest| guest.ignores_shutdown = false);
    }

    /// Sets whether the guest rejects all live changes, so that they have to wait for its next start.
    pub fn refuse_live_changes(&self, vm: VmId, refuses_live_changes: bool) {
        if let Some(guest) = self.world.lock().guests.get_mut(&vm) {
            guest.refuses_live_changes = refuses_live_changes;
        }
    }

    /// Sets how long a guest takes to shut down when asked.
    pub fn shutdown_takes(&self, time: Duration) {
        self.world.lock().shutdown_takes = time;
    }

    pub fn lose_events(&self, lose: bool) {
        self.world.lock().loses_events = lose;
    }

    /// Sets whether an operation that changes something only pretends to succeed from now on.
    pub fn pretend_success(&self, op: HypervisorOp, pretend_success: bool) {
        let pretending = &mut self.world.lock().pretending;
        if pretend_success {
            pretending.insert(op)
        } else {
            pretending.remove(&op)
        };
    }

    /// The hypervisor's daemon stops, or comes back. Guests keep running; events are lost meanwhile.
    pub fn set_down(&self, down: bool) {
        self.world.lock().down = down;
        if down {
            self.health.send_replace(Health::Down(Cause::new("injected: the daemon is away")));
        } else {
            self.health.send_replace(Health::Up);
            self.emit(None, DomainEventKind::Reconnected);
        }
    }

    /// The host loses power and comes back: every guest is off, for an unknown reason.
    pub fn reboot_host(&self) {
        {
            let mut world = self.world.lock();
            for guest in world.guests.values_mut() {
                guest.go_off(OffReason::Unknown);
                guest.start_count += 1;
            }
            // A guest that ran without a definition leaves no domain behind.
            world.guests.retain(|_, guest| !guest.ours || guest.spec.is_some());
        }
        self.emit(None, DomainEventKind::Reconnected);
    }

    /// Adds a running domain that has a VM's name and UUID but does not belong to this cluster.
    pub fn add_foreign(&self, vm: VmId) {
        self.world.lock().guests.insert(vm, Guest::found(false));
    }

    /// Adds a running domain of this cluster that was not created through this hypervisor.
    pub fn add_running(&self, vm: VmId) {
        self.world.lock().guests.insert(vm, Guest::found(true));
    }
}

/// Inspection without a hypervisor call, and so without injected faults.
impl FakeHypervisor {
    /// The specification that a domain was last defined from.
    pub fn spec(&self, vm: VmId) -> Option<DomainSpec> {
        self.world.lock().guests.get(&vm)?.spec.clone()
    }

    pub fn booted_at(&self, vm: VmId) -> Option<Timestamp> {
        self.world.lock().guests.get(&vm)?.since
    }

    /// The state of a domain, including foreign ones.
    pub fn state(&self, vm: VmId) -> Option<DomainState> {
        self.world.lock().guests.get(&vm).map(|guest| guest.state)
    }

    /// The VMs of this cluster whose guests are on and so have their disks open.
    pub fn active(&self) -> Vec<VmId> {
        self.world.lock().guests.iter().filter(|(_, g)| g.ours && g.state.is_active()).map(|(vm, _)| *vm).collect()
    }

    /// Returns all recorded calls that change something, in order, and clears the record.
    pub fn take_changes(&self) -> Vec<(HypervisorOp, VmId)> {
        std::mem::take(&mut self.world.lock().changes)
    }
}
