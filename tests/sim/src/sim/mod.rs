//! Simulates a whole cluster in virtual time: three nodes with real openraft, SQLite, apply, placement and reconcile run in one
//! thread. Their network, hypervisors and clocks are fakes that inject faults.
//!
//! That scenario presses on consensus and reconcile. The one in `product` has milder faults of the network, and all the rest.
//!
//! A seed determines the run. The [`Outcome`] has the first violated invariant, if any, and a digest of the trace.
//!
//! ```text
//!   seed ──> SimRng ──┬─> scenario: a step, all invariants, a step …  ──> repair, then the cluster must settle
//!                     ├─> client ──> consensus Handle of any node             (liveness)
//!                     ├─> faults ──> crashes, power loss, partitions, slow and failing hosts, wrong clocks
//!                     └─> Fabric: delay, loss, duplicates
//!
//!   Host (outlives the daemon): fake hypervisor, disks, images, network, files, clock
//!   Node (the daemon):          Handle + Reconciler on the Host
//! ```
//!
//! A seed can be replayed only if it determines every random number of the process, including std's hash keys, tokio's
//! scheduler and openraft's timeouts. `waifud-sim` ensures this and runs each seed in its own process. In other processes, a
//! run checks the same invariants but cannot be replayed.
//!
//! The product must not be changed for the simulation alone. [Planted bugs](Planted) wrap the product's ports instead.

mod client;
mod clock;
mod fabric;
mod faults;
mod founding;
mod gossip;
mod host;
mod invariants;
mod liveness;
mod node;
mod oracle;
mod panics;
mod people;
mod planted;
mod ports;
mod power;
mod product;
mod removal;
mod rng;
mod scenario;
mod settled;
mod tally;
mod trace;
mod verbs;
mod world;

pub use clock::simulated_time;
pub use planted::Planted;
pub use rng::SimRng;
pub use tally::Tally;

use serde::{Deserialize, Serialize};
use std::{fmt, io::Write, path::PathBuf};

/// The runs with VMs and their disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Product {
    /// With all commands.
    Ledger,
    /// With nothing but moves.
    Moves,
    /// With one VM that has a replica.
    Replicas,
    /// With one VM that has a schedule of backups.
    Backups,
    /// With VMs on Ceph, whose nodes are lost or emptied.
    Failovers,
    /// With a VM on NFS, whose host or server is lost.
    Shares,
    /// With one VM that fails over to its replica by itself.
    Leases,
    /// VMs under a safety rule, whose lost replicas are replaced.
    Healing,
    /// With two VMs that take turns with a disk of their host.
    Devices,
    /// With a pool of the cluster that is added, used and deleted.
    Pools,
    /// With hosts that reboot in turn, and then shut down together.
    Power,
    /// With schedules in clock time, across both changes of summer time; and a VM that expires.
    Schedules,
    /// With an app that is updated.
    Apps,
    /// With only the pools of a VM and of its replica.
    Rounds,
}

pub struct Run {
    /// Determines the whole run.
    pub seed: u64,
    /// None for a run of consensus and reconcile alone.
    pub product: Option<Product>,
    /// A bug that the invariants must find.
    pub planted: Option<Planted>,
    /// The directory for the nodes' files, which are not removed.
    pub dir: PathBuf,
    /// Where the trace is written, if anywhere.
    pub echo: Option<Box<dyn Write + Send>>,
}

impl fmt::Debug for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run").field("seed", &self.seed).field("planted", &self.planted).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    pub seed: u64,
    /// BLAKE3 of the trace, in hex.
    pub trace: String,
    /// The first violation, if there was one.
    pub violation: Option<String>,
    pub tally: Tally,
}

/// Runs a seed to its end, or to the first violation. An error means that the simulation could not be set up, which is no fault
/// of the product.
pub fn run(run: Run) -> anyhow::Result<Outcome> {
    panics::watch();
    waifud_consensus::seed_this_thread(run.seed);
    if let Some(scenario) = run.product.or(run.planted.and_then(Planted::product)) {
        return product::play(run, scenario);
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
    let outcome = runtime.block_on(scenario::play(run));
    // Ends the remaining tasks before the caller continues.
    drop(runtime);
    outcome
}
