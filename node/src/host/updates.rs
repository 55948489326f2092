//! Reports which packages of this machine wait for an upgrade, and has `waifud-update@.service` upgrade them.

use super::{switch, systemd};
use crate::doctor::NodeDoctor;
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{
    path::Path,
    process::Stdio,
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::{process::Command, task::spawn_blocking};
use waifud_api::{
    doctor::{Check, Finding},
    updates::Updates,
};
use waifud_common::files::if_exists;
use waifud_control::ports::Probe;
use waifud_gossip::membership::Gossip;
use waifud_model::ids::TaskId;
use waifud_tasks::{Next, Periodic, RoundError};

/// The gossip key.
pub(crate) const UPDATES: &str = "updates";
const APT: &str = "/usr/bin/apt-get";
/// apt takes a second of CPU time, so it is asked only when one of these has changed.
const INPUTS: [&str; 3] = ["/var/lib/dpkg/status", "/var/lib/apt/lists", "/run/reboot-required"];
const LOOK_EVERY: Duration = Duration::from_secs(10);
const NAMED_MAX: usize = 20;
const COMPLAINTS_MAX: usize = 6;

pub(super) fn is_possible() -> bool {
    systemd::is_active("waifud.service") && Path::new(APT).exists()
}

/// See [`HostSwitch::update`](waifud_control::ports::HostSwitch::update).
pub(super) async fn upgrade(id: TaskId) -> Result<bool, String> {
    let path = |ending| format!("/run/waifud/update-{id}.{ending}");
    let read = async |ending| {
        let text =
            if_exists(tokio::fs::read(path(ending)).await).map_err(|error| format!("{}: {error}", path(ending)))?;
        Ok::<_, String>(text.map(|text| String::from_utf8_lossy(&text).into_owned()))
    };
    match (read("result").await?.unwrap_or_default().trim(), read("log").await?) {
        ("success", _) => Ok(true),
        ("", Some(_)) => Ok(false),
        ("", None) => {
            let start = ["start".to_owned(), "--no-block".to_owned(), format!("waifud-update@{id}.service")];
            switch::run("systemctl", &start).await.map(|()| false)
        }
        (result, log) => Err(format!(
            "apt has failed ({result}; all of it is in {}): {}",
            path("log"),
            complaints(&log.unwrap_or_default())
        )),
    }
}

/// The errors of apt and dpkg. Those of dpkg continue on the next line.
fn complaints(output: &str) -> String {
    let (mut found, mut continues) = (Vec::new(), false);
    for line in output.lines() {
        let is_of_dpkg = line.starts_with("dpkg: error");
        if (is_of_dpkg || continues || line.starts_with("E: ")) && !found.contains(&line.trim()) {
            found.push(line.trim());
        }
        continues = is_of_dpkg && line.ends_with(':');
    }
    found.truncate(COMPLAINTS_MAX);
    found.join(" ")
}

/// Reads what `apt-get --simulate` prints: `Inst NAME [OLD] (NEW LABEL:VERSION/ARCHIVE, … [ARCH])`. A new package has no old version.
fn pending(plan: &str) -> Updates {
    let upgrades = plan.lines().filter_map(|line| {
        let (name, rest) = line.strip_prefix("Inst ")?.split_once(' ').filter(|(_, rest)| rest.starts_with('['))?;
        Some((!rest.split(')').next()?.contains("-security"), name))
    });
    let mut upgrades = Vec::from_iter(upgrades);
    upgrades.sort_unstable();
    let kept = plan.lines().skip_while(|line| !line.ends_with("have been kept back:")).skip(1);
    let kept = Vec::from_iter(kept.take_while(|line| line.starts_with(' ')).flat_map(str::split_whitespace));
    Updates {
        pending: upgrades.len() as u32,
        security: upgrades.partition_point(|(is_ordinary, _)| !is_ordinary) as u32,
        packages: upgrades.iter().take(NAMED_MAX).map(|(_, name)| (*name).to_owned()).collect(),
        kept_back: kept.len() as u32,
        kept_packages: kept.into_iter().take(NAMED_MAX).map(str::to_owned).collect(),
        problem: plan.lines().find(|line| line.ends_with("not fully installed or removed.")).map(str::to_owned),
        needs_reboot: None,
    }
}

#[derive(Debug, Default)]
struct Pending(Mutex<Option<Updates>>);

/// Runs until it is dropped, or returns at once.
pub(crate) async fn watch(doctor: Arc<NodeDoctor>, gossip: Gossip, periodic: Periodic) {
    if is_possible() {
        let (pending, mut known) = (Arc::new(Pending::default()), None);
        doctor.add_probe(pending.clone());
        periodic.work("updates", LOOK_EVERY).run(async move || pending.round(&gossip, &mut known).await).await;
    }
}

impl Pending {
    async fn round(&self, gossip: &Gossip, known: &mut Option<[Option<SystemTime>; 3]>) -> Result<Next, RoundError> {
        let changed = Some(INPUTS.map(|path| Path::new(path).metadata().and_then(|file| file.modified()).ok()));
        if changed == *known {
            return Ok(Next::Interval);
        }
        let mut apt = Command::new(APT);
        apt.args(["--simulate", "upgrade", "--with-new-pkgs"]).env("LC_ALL", "C.UTF-8").env_remove("NOTIFY_SOCKET");
        let output = apt.stdin(Stdio::null()).kill_on_drop(true).output().await?;
        let mut updates = pending(&String::from_utf8_lossy(&output.stdout));
        updates.needs_reboot = spawn_blocking(|| switch::needs_reboot(Path::new("/"))).await?;
        if !output.status.success() {
            updates.problem = Some(complaints(&String::from_utf8_lossy(&output.stderr)));
        }
        gossip.publish(UPDATES.to_owned(), serde_json::to_string(&updates)?)?;
        (*known, *self.0.lock()) = (changed, Some(updates));
        Ok(Next::Interval)
    }
}

#[async_trait]
impl Probe for Pending {
    fn check(&self) -> Check {
        Check::Updates
    }

    async fn findings(&self) -> Vec<Finding> {
        let Some(updates) = self.0.lock().clone() else { return Vec::new() };
        let (seen, remedy) = (updates.summary(), "waifuctl cluster update --reboot-if-needed");
        vec![match updates {
            Updates { problem: Some(why), .. } => Finding::warning(
                Check::Updates,
                why,
                "unless apt is running, its next update may fail",
                "run apt upgrade there, and do as it says",
            ),
            Updates { security: 0, needs_reboot: None, .. } => Finding::well(Check::Updates, seen),
            Updates { .. } => {
                Finding::warning(Check::Updates, seen, "this host runs programs with known flaws", remedy)
            }
        }]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrades_are_counted_and_new_packages_are_not() {
        let plan = "The following packages have been kept back:
  ceph ceph-common
3 upgraded, 1 newly installed, 0 to remove and 2 not upgraded.
Inst base-files [12.4] (12.5 Debian:12.5/stable [amd64])
Inst linux-image-6.1.0-9-amd64 (6.1.9-1 Debian-Security:12/stable-security [amd64])
Inst openssl [3.0.1] (3.0.2 Debian:12.5/oldstable, Debian-Security:12/oldstable-security [amd64]) []
Inst debian-security-support [1] (2 Debian:12.5/stable [all]) [debian-security-tools:amd64 ]
Conf base-files (12.5 Debian:12.5/stable [amd64])";
        assert_eq!(pending(plan).summary(), "3 pending, 1 for security, 2 kept back");
        assert_eq!(pending(plan).packages, ["openssl", "base-files", "debian-security-support"]);
        assert_eq!(pending(plan).kept_packages, ["ceph", "ceph-common"]);
        assert_eq!(pending("1 not fully installed or removed.").summary(), "apt needs attention");
        assert_eq!(pending("0 upgraded, 0 newly installed, 0 to remove and 0 not upgraded.").summary(), "none");
    }

    #[test]
    fn only_errors_are_quoted_and_each_once() {
        let failure = "Setting up x (2) ...\ndpkg: error processing package x (--configure):\n script failed\nErrors were encountered\n";
        let expected = "dpkg: error processing package x (--configure): script failed E: dpkg has failed";
        assert_eq!(complaints(&format!("{failure}{failure}E: dpkg has failed\n")), expected);
    }
}
