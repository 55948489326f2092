//! Watches this machine's drives and arrays, and reports them to the other nodes and the doctor.
//!
//! The daemon may not open a drive. `waifud-drives@.service` runs smartctl for it; without that unit, no drive is listed.

mod layout;
mod smart;

use async_trait::async_trait;
use layout::{LSBLK, Machine};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    path::Path,
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{io::AsyncReadExt as _, net::UnixStream, task::spawn_blocking};
use waifud_api::{
    doctor::{Check, Finding},
    drive::{Drive, DriveHealth, DriveReading},
};
use waifud_consensus::Handle;
use waifud_control::ports::Probe;
use waifud_gossip::membership::Gossip;
use waifud_model::{
    host::DeviceSource,
    ids::NodeId,
    node::Node,
    storage::{PoolHealth, PoolKind},
};
use waifud_storage::volumes::{PoolSettings, Pools};
use waifud_tasks::{Next, Periodic, RoundError};

/// The gossip keys of drives begin like this, and end with a drive's name.
pub(crate) const DRIVE: &str = "drive/";
const SOCKET: &str = "/run/waifud/drives.sock";
const LOOK_EVERY: Duration = Duration::from_mins(1);
/// As smartd does. Some drives count a question as use, and would never fall asleep if it came more often.
const ASK_EVERY: Duration = Duration::from_mins(30);

#[derive(Debug)]
pub(crate) struct Drives {
    pub(crate) me: NodeId,
    pub(crate) consensus: Handle,
    pub(crate) gossip: Gossip,
    pub(crate) pools: Arc<Pools>,
    pub(crate) published: Mutex<Vec<Drive>>,
}

/// What smartctl last said, by the names and ids of the drives.
#[derive(Default)]
struct Answers {
    at: Option<Instant>,
    readings: BTreeMap<(String, String), DriveReading>,
}

fn key(drive: &Drive) -> (String, String) {
    (drive.name.clone(), drive.id().to_owned())
}

/// Blocks.
fn find(node: Node, mut pools: Vec<PoolSettings>) -> Result<Vec<Drive>, RoundError> {
    let listed = Command::new("lsblk").args(LSBLK).output()?;
    if !listed.status.success() {
        return Err(format!("lsblk failed: {}", String::from_utf8_lossy(&listed.stderr).trim()).into());
    }
    for pool in pools.iter_mut().filter(|pool| pool.kind == PoolKind::Dir) {
        pool.place = Path::new(&pool.place).canonicalize()?.display().to_string();
    }
    let disks = node.host.devices.iter().filter_map(|(name, source)| match source {
        DeviceSource::Disk(link) => {
            Some((name.clone(), Path::new(link).canonicalize().ok()?.file_name()?.to_str()?.to_owned()))
        }
        _ => None,
    });
    let (blocks, devices) = (&serde_json::from_slice(&listed.stdout)?, &Vec::from_iter(disks));
    Ok(Machine { root: Path::new("/"), node: &node.name, blocks, pools: &pools, devices }.drives())
}

impl Answers {
    /// Gives the drives their readings. It asks again when that is due, or a drive is new.
    async fn complete(&mut self, all: &mut [Drive]) -> Result<(), RoundError> {
        let mut drives = Vec::from_iter(all.iter_mut().filter(|drive| drive.reading.health == DriveHealth::Unknown));
        let is_new = |drive: &&mut Drive| !self.readings.contains_key(&key(drive));
        if self.at.is_none_or(|at| at.elapsed() >= ASK_EVERY) || drives.iter().any(is_new) {
            let mut answer = Vec::new();
            UnixStream::connect(SOCKET).await?.read_to_end(&mut answer).await?;
            let answer = String::from_utf8_lossy(&answer);
            let reports = BTreeMap::from_iter(answer.lines().filter_map(|line| line.split_once(' ')));
            let judged = drives.iter().map(|drive| {
                let judge = |json: &&str| smart::judge(json, self.readings.get(&key(drive)));
                (key(drive), reports.get(drive.name.as_str()).map(judge).unwrap_or_default())
            });
            *self = Self { at: Some(Instant::now()), readings: judged.collect() };
        }
        drives.iter_mut().for_each(|drive| drive.reading = self.readings[&key(drive)].clone());
        Ok(())
    }
}

impl Drives {
    /// Never returns.
    pub(crate) async fn watch(self: Arc<Self>, periodic: Periodic) {
        let mut answers = Answers::default();
        let work = periodic.work("drives", LOOK_EVERY).woken_by(self.pools.changes());
        work.run(async move || self.round(&mut answers).await).await;
    }

    async fn round(&self, answers: &mut Answers) -> Result<Next, RoundError> {
        let me = self.me;
        let node = self.consensus.read(move |view| view.node(me)).await?;
        let Some(node) = node.filter(|_| Path::new(SOCKET).exists()) else { return Ok(Next::Interval) };
        // The path of an unavailable pool may hang, or lead to another drive.
        let pools = self.pools.statuses().await.into_iter().filter(|pool| pool.health != PoolHealth::Unavailable);
        let pools = pools.map(|pool| pool.settings).collect();
        let mut drives = spawn_blocking(move || find(node, pools)).await??;
        answers.complete(&mut drives).await?;
        let mut published = self.published.lock();
        for gone in published.iter().filter(|old| drives.iter().all(|drive| drive.name != old.name)) {
            self.gossip.withdraw(&format!("{DRIVE}{}", gone.name));
        }
        for drive in drives.iter().filter(|drive| !published.contains(drive)) {
            self.gossip.publish(format!("{DRIVE}{}", drive.name), serde_json::to_string(drive)?)?;
        }
        *published = drives;
        Ok(Next::Interval)
    }
}

#[async_trait]
impl Probe for Drives {
    fn check(&self) -> Check {
        Check::Drives
    }

    async fn findings(&self) -> Vec<Finding> {
        let drives = self.published.lock().clone();
        let judge = |drive: &Drive| {
            let (label, DriveReading { health, why, .. }) = (drive.label(), &drive.reading);
            let because = why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            Some(match health {
                DriveHealth::Failing | DriveHealth::Degraded => Finding::wrong(
                    Check::Drives,
                    format!("{label} is {health}{because}"),
                    "its data may be lost soon, and new VMs avoid its pools",
                    format!("move the VMs away (waifuctl node evacuate {}), and replace the drive", drive.node),
                ),
                DriveHealth::Warning => {
                    let remedy = "check your backups, and replace it if this gets worse";
                    Finding::warning(Check::Drives, format!("{label}{because}"), "it may fail", remedy)
                }
                DriveHealth::Unknown if why.is_some() => Finding::unknown(Check::Drives, format!("{label}{because}")),
                DriveHealth::Ok | DriveHealth::Unknown => return None,
            })
        };
        let mut found = Vec::from_iter(drives.iter().filter_map(judge));
        let well = Vec::from_iter(
            drives.iter().filter(|drive| drive.reading.health == DriveHealth::Ok).map(|drive| drive.name.as_str()),
        );
        found.extend((!well.is_empty()).then(|| Finding::well(Check::Drives, format!("healthy: {}", well.join(", ")))));
        found
    }
}
