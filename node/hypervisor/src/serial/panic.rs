//! Finds kernel panics of Linux guests in their serial logs.

use super::{SerialLogs, log_files::Part};
use std::{collections::BTreeMap, io};
use waifud_model::ids::VmId;

/// The text before the reason, at the beginning of a kernel panic.
const PANIC: &str = "Kernel panic - not syncing: ";
/// The beginning of the last line of a panic, unless the kernel reboots by itself. After it, only a reset helps.
const END: &str = "---[ end Kernel panic - not syncing: ";
/// The text that a kernel writes if it reboots by itself.
const RESTARTS: &str = "] Rebooting in ";
/// How much of the log to read: enough for the registers and the call trace between the first and the last line.
const TRACE: u64 = 16 << 10;
/// How much of the log to read for the last line.
const LINE: u64 = 1 << 10;

impl SerialLogs {
    /// Why the guest's kernel panicked, if the end of its log since the last start contains a panic.
    pub fn panic(&self, vm: VmId) -> io::Result<Option<String>> {
        Ok(reason(&self.last(vm, TRACE)?.1))
    }

    /// The guests whose log ends with the last line of a kernel panic, each with the length of its log. Logs that
    /// cannot be read are left out.
    pub fn hanging(&self) -> BTreeMap<VmId, u64> {
        let hangs_at = |vm| self.last(vm, LINE).ok().filter(|(_, text)| hangs(text)).map(|(end, _)| end);
        self.guests().into_iter().filter_map(|vm| Some((vm, hangs_at(vm)?))).collect()
    }

    /// The length of the log, and the last bytes that were written since the guest's start.
    fn last(&self, vm: VmId, bytes: u64) -> io::Result<(u64, String)> {
        let Some(log) = self.open(vm)? else { return Ok((0, String::new())) };
        let boot = self.boot_range(vm, &log, false)?;
        let text = log.read_part(Part { begin: boot.end.saturating_sub(bytes).max(boot.begin), end: boot.end })?;
        Ok((boot.end, String::from_utf8_lossy(&text).into_owned()))
    }
}

fn reason(text: &str) -> Option<String> {
    let (begin, _) = text.rmatch_indices(PANIC).find(|(at, _)| !text[..*at].ends_with("---[ end "))?;
    let rest = &text[begin + PANIC.len()..];
    let why = rest.lines().next()?.trim();
    (!rest.contains(RESTARTS)).then(|| why.chars().filter(|c| !c.is_control()).collect())
}

fn hangs(text: &str) -> bool {
    text.trim_end().lines().next_back().is_some_and(|line| line.contains(END))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Output of Linux 6.1, shortened.
    const LOG: &str = "[    2.1] List of all partitions:\r\n\
        [    2.2] Kernel panic - not syncing: VFS: Unable to mount root fs on unknown-block(0,0)\r\n\
        [    2.3] CPU: 0 PID: 1 Comm: swapper/0 Not tainted 6.1.0-28-cloud-amd64 #1  Debian 6.1.119-1\r\n\
        [    2.4] Kernel Offset: 0x2c00000 from 0xffffffff81000000\r\n";
    const LAST: &str =
        "[    2.5] ---[ end Kernel panic - not syncing: VFS: Unable to mount root fs on unknown-block(0,0) ]---\r\n";

    #[test]
    fn reason_is_taken_from_the_kernel_message() {
        let why = Some("VFS: Unable to mount root fs on unknown-block(0,0)".to_owned());
        assert_eq!(reason(LOG), why, "QEMU exited before the last line");
        assert_eq!(reason(&format!("{LOG}{LAST}")), why);
        assert_eq!(reason(&format!("{LOG}[    2.5] Rebooting in 10 seconds..\r\n")), None);
        assert_eq!(reason("debian login: "), None);
    }

    #[test]
    fn kernel_hangs_if_panic_is_the_last_output() {
        assert!(hangs(&format!("{LOG}{LAST}")));
        assert!(!hangs(LOG) && !hangs(""));
        assert!(!hangs(&format!("{LOG}{LAST}root@web-1:~# ")), "a healthy guest displays an old log");
    }
}
