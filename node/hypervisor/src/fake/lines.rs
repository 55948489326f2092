//! The guests' ends of their serial ports and screens.

use super::{FakeHypervisor, World};
use crate::{HypervisorError, Line};
use std::collections::BTreeMap;
use tokio::io::DuplexStream;
use waifud_model::ids::VmId;

/// The buffer size of a line, the same as that of a pseudo terminal.
const LINE_BYTES: usize = 4096;

type Opened = Result<Option<Box<dyn Line>>, HypervisorError>;

/// The line of each kind that was opened last, by VM.
#[derive(Debug, Default)]
pub(super) struct Lines {
    consoles: BTreeMap<VmId, DuplexStream>,
    screens: BTreeMap<VmId, DuplexStream>,
}

impl Lines {
    /// Closes the lines of a guest that went off.
    pub(super) fn end(&mut self, vm: VmId) {
        self.consoles.remove(&vm);
        self.screens.remove(&vm);
    }
}

impl FakeHypervisor {
    /// Takes the guest's end of its serial port, if the port was opened since the last call. It is closed when the
    /// guest stops, unless a test has taken it; then the test has to drop it.
    pub fn take_console(&self, vm: VmId) -> Option<DuplexStream> {
        self.world.lock().lines.consoles.remove(&vm)
    }

    /// Takes the guest's end of its screen, like [`Self::take_console`].
    pub fn take_screen(&self, vm: VmId) -> Option<DuplexStream> {
        self.world.lock().lines.screens.remove(&vm)
    }

    pub(super) fn open_console(&self, vm: VmId) -> Opened {
        self.open_line(vm, |lines| &mut lines.consoles)
    }

    pub(super) fn open_screen(&self, vm: VmId) -> Opened {
        self.open_line(vm, |lines| &mut lines.screens)
    }

    fn open_line(&self, vm: VmId, kind: fn(&mut Lines) -> &mut BTreeMap<VmId, DuplexStream>) -> Opened {
        let World { guests, lines, .. } = &mut *self.world.lock();
        match guests.get(&vm) {
            Some(guest) if !guest.ours => Err(HypervisorError::Foreign(vm)),
            Some(guest) if guest.state.is_active() => {
                let (ours, guests_end) = tokio::io::duplex(LINE_BYTES);
                kind(lines).insert(vm, guests_end);
                Ok(Some(Box::new(ours)))
            }
            _ => Ok(None),
        }
    }
}
