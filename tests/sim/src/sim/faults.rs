//! Injects random faults: nodes crash and restart, the network is partitioned or unreliable, hypervisors fail, hang or
//! disappear, guests crash, and clocks are wrong.

use super::{fabric::Quality, host::Host, planted::Planted, power::Unsynced, rng::SimRng, world::World};
use anyhow::Result;
use std::time::Duration;
use waifud_hypervisor::{PauseReason, fake::HypervisorOp};
use waifud_model::ids::NodeId;
use waifud_net::fake::NetworkOp;
use waifud_storage::{images::fake::ImageOp, volumes::fake::VolumeOp};

/// Large clock errors in milliseconds. A leader must step down if its clock is more than five minutes off. An empty battery can
/// cause an error of years.
const FAR_OFF: [i64; 3] = [10 * 60 * 1000, YEAR, -YEAR];
const YEAR: i64 = 365 * 24 * 3600 * 1000;

const CALLS: [HypervisorOp; 10] = [
    HypervisorOp::List,
    HypervisorOp::Find,
    HypervisorOp::Define,
    HypervisorOp::Start,
    HypervisorOp::Shutdown,
    HypervisorOp::ForceStop,
    HypervisorOp::Suspend,
    HypervisorOp::Resume,
    HypervisorOp::Adjust,
    HypervisorOp::Undefine,
];

const DISKS: [VolumeOp; 9] = [
    VolumeOp::Disks,
    VolumeOp::Find,
    VolumeOp::FindData,
    VolumeOp::Ensure,
    VolumeOp::EnsureData,
    VolumeOp::RemoveOldLives,
    VolumeOp::RemoveData,
    VolumeOp::Remove,
    VolumeOp::List,
];

impl World {
    /// Injects a random fault, or repairs one.
    pub(crate) async fn inject_fault(&mut self) -> Result<()> {
        let mut rng = self.rng.fork();
        let hosts = self.hosts.clone();
        let Some(host) = rng.pick(&hosts) else { return Ok(()) };
        let others: Vec<&Host> = hosts.iter().filter(|other| other.id != host.id).collect();
        let Some(other) = rng.pick(&others) else { return Ok(()) };
        let down: Vec<&Host> = hosts.iter().filter(|host| !self.nodes.contains_key(&host.id)).collect();
        match rng.within(0..100) {
            // A stopped node is mostly restarted before the next one crashes, because little happens without a majority.
            0..26 => {
                let back = rng.pick(&down).copied().filter(|_| rng.permille(750));
                self.stop_or_start(back.unwrap_or(host), rng.within(0..10)).await?;
            }
            26..32 => self.isolate(host.id),
            32..40 => {
                self.trace.line(format_args!("{} cannot reach {}", host.name, other.name));
                self.fabric.cut(host.id, other.id);
            }
            40..58 => {
                self.trace.line(format_args!("all nodes are connected"));
                self.fabric.reconnect_all();
            }
            58..66 => {
                let bad = Quality {
                    loss: [0, 50, 200][usize::try_from(rng.within(0..3))?],
                    twice: rng.within(0..100),
                    late: rng.within(0..50),
                    micros: [1_000, 5_000, 40_000][usize::try_from(rng.within(0..3))?],
                };
                self.trace.line(format_args!("the network becomes {bad:?}"));
                self.fabric.set_quality(bad);
            }
            66..70 => {
                let far = rng.pick(&FAR_OFF).copied().filter(|_| rng.permille(200));
                let off = far.unwrap_or(i64::try_from(rng.within(0..120_000))? - 60_000);
                self.trace.line(format_args!("the clock of {} is {off} ms off", host.name));
                host.clock.set_off(off);
            }
            70..74 => {
                if let Some(node) = self.nodes.get(&host.id) {
                    self.trace.line(format_args!("{} builds a snapshot", host.name));
                    // A halted node cannot build one.
                    let _ = node.handle.snapshot_now().await;
                }
            }
            74..84 => self.guest(host, rng.number(), rng.within(0..10)),
            _ => self.host_fault(host, &mut rng)?,
        }
        Ok(())
    }

    async fn stop_or_start(&mut self, host: &Host, how: u64) -> Result<()> {
        let Some(node) = self.nodes.remove(&host.id) else {
            if self.planted == Some(Planted::LostDisk) {
                std::fs::remove_dir_all(&host.dir)?;
            }
            self.fabric.corrupt(self.planted, host.id);
            return self.start(host).await;
        };
        self.tally.crashes += 1;
        match how {
            0..2 => {
                self.trace.line(format_args!("{} shuts down", host.name));
                node.shut_down(host, &self.fabric, &self.gossip).await;
            }
            2..4 => {
                self.trace.line(format_args!("{} loses power", host.name));
                let unsynced = Unsynced::copy(&host.dir)?;
                node.crash(host, &self.fabric, &self.gossip).await;
                unsynced.restore_partly(self.rng.fork())?;
                host.hypervisor.reboot_host();
            }
            _ => {
                self.trace.line(format_args!("{} crashes", host.name));
                node.crash(host, &self.fabric, &self.gossip).await;
            }
        }
        Ok(())
    }

    fn isolate(&self, node: NodeId) {
        self.trace.line(format_args!("node {node} is isolated"));
        for host in &self.hosts {
            self.fabric.cut(node, host.id);
            self.fabric.cut(host.id, node);
        }
    }

    /// Makes something happen to a running guest.
    fn guest(&self, host: &Host, which: u64, what: u64) {
        let active = host.hypervisor.active();
        let Some(vm) = usize::try_from(which).ok().and_then(|which| active.get(which % active.len().max(1))) else {
            return;
        };
        self.trace.line(format_args!("guest {vm} on {}: {what}", host.name));
        match what {
            0 | 1 => host.hypervisor.crash(*vm),
            2 | 3 => host.hypervisor.power_off_inside(*vm),
            4 => host.hypervisor.destroy_outside(*vm),
            5 => host.hypervisor.pause(*vm, PauseReason::Asked),
            6 => host.hypervisor.pause(*vm, PauseReason::DiskError),
            7 => host.hypervisor.edit_outside(*vm),
            8 => host.hypervisor.refuse_live_changes(*vm, true),
            _ => host.hypervisor.ignore_shutdown(*vm),
        }
    }

    /// Injects a fault into a host's hypervisor, disks, images or network, or repairs the host.
    fn host_fault(&self, host: &Host, rng: &mut SimRng) -> Result<()> {
        let (what, times) = (rng.within(0..14), u32::try_from(rng.within(1..5))?);
        let (Some(call), Some(disk)) = (rng.pick(&CALLS).copied(), rng.pick(&DISKS).copied()) else { return Ok(()) };
        self.trace.line(format_args!("host fault {what} on {}, {call:?} or {disk:?}, {times} times", host.name));
        match what {
            0 | 1 => host.hypervisor.faults.fail(call, times),
            2 => host.hypervisor.faults.hang(call),
            3 => host.hypervisor.faults.delay(call, Duration::from_millis(u64::from(times) * 300)),
            4 => host.hypervisor.set_down(true),
            5 => host.hypervisor.lose_events(true),
            6..10 => host.volumes.faults.fail(disk, times),
            10 => host.images.faults.fail(ImageOp::Fetch, times),
            11 => host.network.faults.fail(NetworkOp::Reserve, times),
            12 => host.network.faults.fail(NetworkOp::Release, times),
            _ => repair(host),
        }
        Ok(())
    }
}

/// Repairs everything on a host. A stop without a grace period would wait for ever for a guest that ignores its power button.
pub(crate) fn repair(host: &Host) {
    host.hypervisor.heed_shutdowns();
    host.hypervisor.faults.heal();
    host.hypervisor.lose_events(false);
    host.hypervisor.set_down(false);
    host.volumes.faults.heal();
    host.images.faults.heal();
    host.network.faults.heal();
}
