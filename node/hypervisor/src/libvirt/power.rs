//! Starts, stops, pauses and resumes guests over one open connection, and records this in their marks.

use super::{
    cards::connect_all,
    explain::{cause, is},
    ffi::Handle,
    live::Description,
    session::{Marked, Result, Session, has_agent, refused},
    state::domain_state,
};
use crate::{Cause, DomainState, HypervisorError, Mark, StartMode, tpm_file};
use std::time::SystemTime;
use virt::{
    error::{Error, ErrorNumber},
    sys,
};
use waifud_common::{
    clock::{Clock as _, SystemClock},
    files,
};
use waifud_model::{
    ids::{Generation, VmId},
    name::{Names, VmName},
};

/// How long the agent may take to set the guest's clock, in seconds. It also sets the hardware clock, which takes up
/// to a second.
const CLOCK_S: i32 = 5;
const KEY_SPACE: u32 = 57;
/// More than the firmware reads of all disks until an installer asks for a key.
const LOADER_BYTES: i64 = 16 << 20;

/// Lets the guest's next reset try the CD last. libvirt cannot change the boot order of a running guest. QEMU reads it at
/// each reset (`fw_cfg_machine_reset`), so the present boot keeps its order.
fn put_cd_last(handle: &Handle) -> std::result::Result<(), Cause> {
    let guest = Description::parse(&handle.xml_desc(0).map_err(|e| cause(&e))?)?;
    let drive = guest.drive().and_then(|drive| drive.alias()).ok_or_else(|| Cause::new("it has no drive"))?;
    let arguments = serde_json::json!({ "path": drive, "property": "bootindex", "value": 99 });
    let request = serde_json::json!({ "execute": "qom-set", "arguments": arguments });
    let answer = handle.qemu_monitor_command(&request.to_string(), 0).map_err(|e| cause(&e))?;
    if answer.contains("\"error\"") { Err(Cause::new(answer)) } else { Ok(()) }
}

impl Session {
    /// True if an installer has started that needs a key.
    pub(super) fn start(&self, vm: VmId, generation: Generation, mode: StartMode) -> Result<bool> {
        let (handle, Marked { mark: before, persistent }) = self.ours(vm)?;
        let refused = |e: Error| refused("start", vm, &e);
        let mut mark = Mark { started: Some(generation), ..before.clone() };
        let is_off = !handle.is_active().map_err(refused)?;
        let is_new_disk = before.started.is_none() || before.booted.disk_life < before.boot.disk_life;
        let needs_key = is_off && before.needs_key && (is_new_disk || before.is_cd_first) && !self.mock;
        if is_off {
            mark.since = Some(SystemClock.now());
            mark.booted = before.boot;
            let started = match mode {
                StartMode::Run => handle.create(),
                // The mock driver does not support this flag.
                StartMode::Paused if self.mock => handle.create().and_then(|()| handle.suspend().map(drop)),
                StartMode::Paused => handle.create_with_flags(sys::VIR_DOMAIN_START_PAUSED),
            };
            if let Err(error) = started
                // Another tool may have started the guest first; then it runs, as requested.
                && !handle.is_active().map_err(refused)?
            {
                return Err(refused(error));
            }
            self.end_cd_boot(vm, &handle);
        }
        if mark != before && persistent {
            let unnoted = |e| HypervisorError::Refused { what: "note the start of", vm, source: cause(&e) };
            self.write_mark(vm, &handle, &mark).map_err(unnoted)?;
        }
        Ok(needs_key)
    }

    /// Presses the space bar, unless the guest is off or has begun to load a system. True if it was pressed.
    pub(super) fn press_key(&self, vm: VmId) -> Result<bool> {
        let what = "press a key in";
        let Some(handle) = self.active(what, vm)? else { return Ok(false) };
        let refused = |e: Error| refused(what, vm, &e);
        if handle.block_stats("").map_err(refused)?.rd_bytes > LOADER_BYTES {
            return Ok(false);
        }
        if seen(&handle).map_err(refused)? == DomainState::Running {
            handle.send_key(sys::VIR_KEYCODE_SET_LINUX, 0, [KEY_SPACE].as_mut_ptr(), 1, 0).map_err(refused)?;
        }
        Ok(true)
    }

    pub(super) fn start_order(&self, vm: VmId) -> Result<(String, Names<VmName>)> {
        let (handle, Marked { mark, .. }) = self.ours(vm)?;
        let title = handle.metadata(sys::VIR_DOMAIN_METADATA_TITLE.cast_signed(), None, 0);
        Ok((title.map_err(|e| refused("look at", vm, &e))?, mark.start_after))
    }

    /// A failure is only logged: the guest runs either way, and its next start from outside follows its order.
    fn end_cd_boot(&self, vm: VmId, handle: &Handle) {
        let started = self.read_mark(vm, handle, sys::VIR_DOMAIN_AFFECT_LIVE).map_err(|e| cause(&e));
        let is_needed = started.map(|mark| mark.is_some_and(|mark| mark.is_cd_first) && !self.mock);
        if let Err(error) = is_needed.and_then(|is_needed| if is_needed { put_cd_last(handle) } else { Ok(()) }) {
            tracing::warn!(%vm, %error, "a reboot from inside the guest may start its CD again");
        }
    }

    /// True if that was not recorded before.
    pub(super) fn note_cloud_init(&self, vm: VmId, instance: u32) -> Result<bool> {
        let (handle, Marked { mark: before, persistent }) = self.ours(vm)?;
        let mark = Mark { cloud_init_done: Some(instance), ..before.clone() };
        if mark == before {
            return Ok(false);
        }
        let what = "note the cloud-init of";
        if !persistent {
            return Err(HypervisorError::Refused { what, vm, source: Cause::new("it has no definition") });
        }
        self.write_mark(vm, &handle, &mark).map_err(|e| refused(what, vm, &e))?;
        Ok(true)
    }

    pub(super) fn suspend(&self, vm: VmId) -> Result<()> {
        let (handle, _) = self.ours(vm)?;
        let refused = |e: Error| refused("suspend", vm, &e);
        if matches!(seen(&handle).map_err(refused)?, DomainState::Paused(_)) {
            return Ok(());
        }
        handle.suspend().map_err(refused)
    }

    /// True if the guest was paused until now.
    pub(super) fn resume(&self, vm: VmId) -> Result<bool> {
        let (handle, Marked { mark, .. }) = self.ours(vm)?;
        let refused = |e: Error| refused("resume", vm, &e);
        if seen(&handle).map_err(refused)? == DomainState::Running {
            return Ok(false);
        }
        connect_all(&handle, &mark).map_err(|source| HypervisorError::Refused { what: "resume", vm, source })?;
        // Another tool may have resumed the guest first.
        if let Err(error) = handle.resume()
            && !seen(&handle).is_ok_and(|state| state == DomainState::Running)
        {
            return Err(refused(error));
        }
        // A guest that has moved here has a new QEMU, with the order of its first boot.
        self.end_cd_boot(vm, &handle);
        Ok(true)
    }

    /// Sets the guest's clock to the host's time; false if no agent runs in the guest.
    pub(super) fn set_clock(&self, vm: VmId) -> Result<bool> {
        let what = "set the clock of";
        let Some(handle) = self.active(what, vm)? else { return Ok(false) };
        let refused = |e: Error| refused(what, vm, &e);
        if !has_agent(&handle.xml_desc(0).map_err(refused)?) {
            return Ok(false);
        }
        handle.limit_agent(CLOCK_S).map_err(refused)?;
        // Not VIR_DOMAIN_TIME_SYNC: agents on systems other than Linux treat it differently or ignore it.
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        handle.set_time(seconds, now.subsec_nanos().cast_signed(), 0).map_err(refused)?;
        Ok(true)
    }

    pub(super) fn shutdown(&self, vm: VmId) -> Result<()> {
        let (handle, _) = self.ours(vm)?;
        // Only the power button: with the agent's flag, libvirt waits for an agent that may hang.
        match handle.shutdown_flags(sys::VIR_DOMAIN_SHUTDOWN_ACPI_POWER_BTN) {
            // The mock driver and some machine types accept no flags.
            Err(e) if is(&e, ErrorNumber::InvalidArg) => unless_off(&handle, handle.shutdown()),
            other => unless_off(&handle, other),
        }
        .map_err(|e| refused("shut down", vm, &e))
    }

    pub(super) fn force_stop(&self, vm: VmId) -> Result<()> {
        match self.ours(vm) {
            Ok((handle, _)) => unless_off(&handle, handle.destroy()).map_err(|e| refused("stop", vm, &e)),
            Err(HypervisorError::NoDomain(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    pub(super) fn undefine(&self, vm: VmId) -> Result<()> {
        let (handle, marked) = match self.ours(vm) {
            Ok(found) => found,
            Err(HypervisorError::NoDomain(_)) => return Ok(()),
            Err(error) => return Err(error),
        };
        let refused = |e: Error| refused("undefine", vm, &e);
        if handle.is_active().map_err(refused)? {
            // libvirt would remove the definition and leave the guest running without one.
            let source = Cause::new("the guest is running");
            return Err(HypervisorError::Refused { what: "undefine", vm, source });
        }
        if !marked.persistent {
            return Ok(());
        }
        let mut flags = sys::VIR_DOMAIN_UNDEFINE_MANAGED_SAVE | sys::VIR_DOMAIN_UNDEFINE_SNAPSHOTS_METADATA;
        if !self.mock {
            flags |= sys::VIR_DOMAIN_UNDEFINE_CHECKPOINTS_METADATA | sys::VIR_DOMAIN_UNDEFINE_NVRAM;
        }
        let gone = handle.undefine_flags(flags);
        self.forget(vm);
        gone.or_else(|e| if is(&e, ErrorNumber::NoDomain) { Ok(()) } else { Err(refused(e)) })?;
        // libvirt leaves the state of a TPM that is switched off.
        let state = tpm_file(vm).ancestors().nth(2).map(|dir| files::if_exists(std::fs::remove_dir_all(dir)));
        let failed =
            |e: std::io::Error| HypervisorError::Refused { what: "undefine", vm, source: Cause::new(e.to_string()) };
        state.transpose().map(drop).map_err(failed)
    }
}

fn seen(handle: &Handle) -> std::result::Result<DomainState, Error> {
    handle.state().map(|(state, reason)| domain_state(state, reason))
}

/// Ignores an error of a stop if the guest is off or does not exist, because that is the desired state. Drivers
/// report this case with different error codes, so the guest's state is checked instead.
fn unless_off(handle: &Handle, result: std::result::Result<(), Error>) -> std::result::Result<(), Error> {
    let Err(error) = result else { return Ok(()) };
    match handle.is_active() {
        Ok(false) => Ok(()),
        Err(e) if is(&e, ErrorNumber::NoDomain) => Ok(()),
        _ => Err(error),
    }
}
