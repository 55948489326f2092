//! Finds out why a guest died. libvirt reports only that its QEMU process ended; the guest's serial log and the
//! host's kernel log contain the reason.

use crate::{Domain, DomainState, OffReason, oom::ran_out_of_memory, serial::SerialLogs};
use std::path::Path;

/// The reason as text for people; none for a guest that did not die, or that somebody switched off.
pub(super) fn crash_reason(domain: &Domain, serial_log: Option<&Path>) -> Option<String> {
    let vm = domain.vm;
    let DomainState::Off(reason @ (OffReason::Crashed | OffReason::Destroyed)) = domain.state else { return None };
    let panic = serial_log.and_then(Path::parent).and_then(|logs| {
        SerialLogs::new(logs.to_owned()).panic(vm).unwrap_or_else(|error| {
            tracing::debug!(%vm, %error, "could not read the serial log of a guest that died");
            None
        })
    });
    match (panic, reason) {
        (Some(why), _) => Some(format!("its kernel panicked: {why}")),
        (None, OffReason::Destroyed) => None,
        (None, _) if ran_out_of_memory(vm) => {
            Some("the host ran out of memory, and its kernel killed the guest's QEMU process".to_owned())
        }
        (None, _) => Some(format!(
            "its QEMU process was killed or failed, most often because the host ran out of memory: journalctl -k on the node \
             shows that, and /var/log/libvirt/qemu/{vm}.log what QEMU wrote"
        )),
    }
}
