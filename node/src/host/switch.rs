//! Reboots this machine or powers it off, by the commands of the configuration. systemd lets root ask for that without a capability.

use crate::config::NodeConfig;
use async_trait::async_trait;
use std::{fs, os::unix::fs::MetadataExt as _, path::Path, process::Stdio};
use tokio::{process::Command, time::timeout};
use waifud_control::ports::{HostSwitch, Switch};
use waifud_model::{ids::TaskId, reboot::PATIENCE};

#[derive(Debug)]
pub(crate) struct Commands {
    boot: String,
    reboot: Vec<String>,
    power_off: Vec<String>,
    force_off: Vec<String>,
}

impl Commands {
    pub(crate) fn new(config: &NodeConfig) -> Self {
        Self {
            boot: boot().unwrap_or_default(),
            reboot: config.reboot_command.clone(),
            power_off: config.poweroff_command.clone(),
            force_off: config.force_poweroff_command.clone(),
        }
    }

    /// Without an id of the boot, a request would hold for all boots.
    fn of(&self, switch: Switch) -> Option<(&String, &[String])> {
        let command = match switch {
            Switch::Reboot => &self.reboot,
            Switch::PowerOff => &self.power_off,
            Switch::ForceOff => &self.force_off,
        };
        command.split_first().filter(|_| !self.boot.is_empty())
    }
}

/// A container keeps the kernel's id when it reboots, so the start of the first process counts too (field 22, `proc_pid_stat(5)`).
fn boot() -> Option<String> {
    let (kernel, init) =
        (fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?, fs::read_to_string("/proc/1/stat").ok()?);
    Some(format!("{}/{}", kernel.trim(), init.rsplit_once(") ")?.1.split(' ').nth(19)?))
}

/// Debian writes the first file only for some packages, and for kernels only if unattended-upgrades is installed.
pub(super) fn needs_reboot(root: &Path) -> Option<String> {
    if root.join("run/reboot-required").exists() {
        return Some("/run/reboot-required exists".to_owned());
    }
    let stat = fs::read_to_string(root.join("proc/stat")).ok()?;
    let booted: i64 = stat.lines().find_map(|line| line.strip_prefix("btime "))?.parse().ok()?;
    fs::read_dir(root.join("boot")).ok()?.flatten().find_map(|file| {
        let name = file.file_name().into_string().ok()?;
        // dpkg sets the time of the content to that of the package.
        let is_new = file.metadata().ok()?.ctime() > booted;
        Some(format!("kernel {} was installed since its boot", name.strip_prefix("vmlinuz-").filter(|_| is_new)?))
    })
}

#[async_trait]
impl HostSwitch for Commands {
    fn boot(&self) -> String {
        self.boot.clone()
    }

    fn allows(&self, switch: Switch) -> bool {
        self.of(switch).is_some()
    }

    async fn needs_reboot(&self) -> Option<String> {
        tokio::task::spawn_blocking(|| needs_reboot(Path::new("/"))).await.ok()?
    }

    async fn switch(&self, switch: Switch) -> Result<(), String> {
        let (program, arguments) = self.of(switch).ok_or("its configuration forbids that")?;
        run(program, arguments).await
    }

    fn can_update(&self) -> bool {
        let unit = Path::new("/etc/systemd/system/waifud-update@.service").read_link();
        super::updates::is_possible() && !unit.is_ok_and(|to| to == Path::new("/dev/null"))
    }

    async fn update(&self, id: TaskId) -> Result<bool, String> {
        super::updates::upgrade(id).await
    }
}

pub(super) async fn run(program: &str, arguments: &[String]) -> Result<(), String> {
    let mut command = Command::new(program);
    command.args(arguments).env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
    let output = timeout(PATIENCE, command.output()).await.map_err(|_| format!("{program} does not end"))?;
    let output = output.map_err(|error| format!("{program} could not be run: {error}"))?;
    let said = String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    if output.status.success() {
        Ok(())
    } else {
        Err(format!("{program} failed ({}) {said}", output.status).trim().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_kernel_or_debians_marker_needs_a_reboot() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            fs::write(root.path().join(path), text).unwrap();
            needs_reboot(root.path())
        };
        write("proc/stat", "cpu 1\nbtime 99999999999\n");
        assert_eq!(write("boot/vmlinuz-6.1.0-9", ""), None);
        assert_eq!(write("proc/stat", "btime 5\n").unwrap(), "kernel 6.1.0-9 was installed since its boot");
        assert_eq!(write("run/reboot-required", "").unwrap(), "/run/reboot-required exists");
    }
}
