//! Detects guests that the host's kernel killed for lack of memory. libvirt reports only that their process has
//! ended; the reason is in the kernel's log.

use nix::fcntl::OFlag;
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read as _},
    os::unix::fs::OpenOptionsExt as _,
};
use waifud_model::ids::VmId;

/// The age limit of a log record, in microseconds. Older ones are about an earlier death.
const RECENT_US: u64 = 60_000_000;
/// The size limit of a record (`CONSOLE_EXT_LOG_MAX`). The kernel returns one whole record with each read.
const RECORD: usize = 8192;

/// True if the kernel killed this VM's QEMU within the last minute for lack of memory. False if the kernel's log
/// cannot be read.
pub(super) fn ran_out_of_memory(vm: VmId) -> bool {
    let found = now_us().and_then(|now| Ok((now, records()?)));
    match found {
        Ok((now, records)) => records.iter().any(|record| is_victim(record, vm, now)),
        Err(error) => {
            tracing::debug!(%error, "could not read the kernel's log");
            false
        }
    }
}

/// Microseconds since the host's boot, the time base of the kernel's log.
fn now_us() -> io::Result<u64> {
    let text = fs::read_to_string("/proc/uptime")?;
    let seconds = text.split(['.', ' ']).next().and_then(|seconds| seconds.parse::<u64>().ok());
    seconds
        .map(|seconds| seconds.saturating_mul(1_000_000))
        .ok_or_else(|| io::Error::other("/proc/uptime has no number"))
}

/// All records of the log, oldest first.
fn records() -> io::Result<Vec<String>> {
    let mut log = File::options().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open("/dev/kmsg")?;
    let mut records = Vec::new();
    let mut record = vec![0; RECORD];
    loop {
        match log.read(&mut record) {
            Ok(0) => return Ok(records),
            Ok(length) => records.push(String::from_utf8_lossy(&record[..length]).into_owned()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(records),
            // The record was overwritten during the read (`EPIPE`). The next read returns the oldest one that is
            // left.
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::Interrupted) => {}
            Err(error) => return Err(error),
        }
    }
}

/// Parses a record such as
/// `6,1234,5678901234,-;oom-kill:constraint=…,task_memcg=/machine.slice/machine-qemu…,task=qemu-system-x86,pid=1234,uid=0`,
/// which `dump_oom_summary` in the kernel's `mm/oom_kill.c` writes.
fn is_victim(record: &str, vm: VmId, now: u64) -> bool {
    let Some((head, text)) = record.split_once(';') else { return false };
    let at = head.split(',').nth(2).and_then(|at| at.parse::<u64>().ok());
    if at.is_none_or(|at| now.saturating_sub(at) > RECENT_US) || !text.starts_with("oom-kill:") {
        return false;
    }
    // systemd escapes the dashes in a scope's name, and the log escapes those backslashes.
    let text = text.replace("\\x5c", "\\").replace("\\x2d", "-");
    // If libvirt creates no control groups, the record identifies only the program, not the VM.
    text.contains(",task=qemu") && (!text.contains("machine-qemu") || text.contains(&vm.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_kill_of_this_vm_counts() {
        let vm = VmId::from_random([7; 16]);
        let scope = |vm: VmId| {
            let name = vm.to_string().replace('-', "\\x5cx2d");
            format!("/machine.slice/machine-qemu\\x5cx2d3\\x5cx2d{name}.scope/libvirt/emulator")
        };
        let record = |group: &str, task: &str| {
            format!(
                "4,900,70000000,-;oom-kill:constraint=CONSTRAINT_NONE,nodemask=(null),cpuset=emulator,mems_allowed=0,\
                 global_oom,task_memcg={group},task={task},pid=4711,uid=64055\n"
            )
        };
        assert!(is_victim(&record(&scope(vm), "qemu-system-x86"), vm, 80_000_000));
        assert!(is_victim(&record("/", "qemu-system-x86"), vm, 80_000_000));
        assert!(!is_victim(&record(&scope(vm), "qemu-system-x86"), vm, 170_000_000), "long ago");
        assert!(!is_victim(&record(&scope(VmId::from_random([8; 16])), "qemu-system-x86"), vm, 80_000_000));
        assert!(!is_victim(&record("/", "postgres"), vm, 80_000_000));
        assert!(!is_victim("6,1,2,-;device eth0 entered promiscuous mode\n", vm, 3));
    }
}
