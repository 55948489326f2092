//! Runs the simulation with many seeds, or replays one seed.
//!
//! ```text
//! cargo run --bin waifud-sim -- --seeds 1000
//! cargo run --bin waifud-sim -- --seeds 1000 --ledger
//! cargo run --bin waifud-sim -- --seed 0x2a --trace
//! ```
//!
//! Each seed runs in its own process, in which the seed determines every random number.

#![expect(clippy::print_stdout, reason = "the program exists to print results")]

mod clock;
mod many;
mod random;

use anyhow::{Context, Result, bail};
use clap::Parser;
use std::{
    fs, io,
    path::{Path, PathBuf},
    process::ExitCode,
    thread,
};
use waifud_sim::sim::{Outcome, Planted, Product, Run, run};

/// Simulate whole clusters in virtual time: run many seeds, or replay one
#[derive(Debug, Parser)]
struct Args {
    /// Run this many seeds
    #[arg(long, default_value_t = 100, conflicts_with = "seed")]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value = "0", value_parser = number)]
    first: u64,
    /// The number of parallel runs [default: one for each CPU]
    #[arg(long)]
    jobs: Option<usize>,
    /// Replay this seed
    #[arg(long, value_parser = number)]
    seed: Option<u64>,
    /// Print every event of the run; with WAIFUD_LOG, also the log of the nodes
    #[arg(long, requires = "seed")]
    trace: bool,
    #[command(flatten)]
    scenario: Scenario,
}

#[derive(Debug, Clone, Copy, clap::Args)]
struct Scenario {
    /// Simulate the whole product, with a ledger of what the manual promises
    #[arg(long, group = "product")]
    ledger: bool,
    /// The same with short runs, in which one VM moves between nodes
    #[arg(long, group = "product")]
    moves: bool,
    /// The same with short runs, in which one VM has a replica and loses its node
    #[arg(long, group = "product")]
    replicas: bool,
    /// The same with short runs, in which one VM is backed up again and again
    #[arg(long, group = "product")]
    backups: bool,
    /// The same with VMs on Ceph, whose nodes are lost or emptied
    #[arg(long, group = "product")]
    failovers: bool,
    /// The same with a VM on NFS, whose host or server is lost
    #[arg(long, group = "product")]
    shares: bool,
    /// The same with one VM that fails over to its replica by itself
    #[arg(long, group = "product")]
    leases: bool,
    /// The same with two VMs under a safety rule, whose lost replicas are replaced
    #[arg(long, group = "product")]
    healing: bool,
    /// The same with two VMs that take turns with a disk of their host
    #[arg(long, group = "product")]
    devices: bool,
    /// The same with a pool of the cluster that is added, used and deleted
    #[arg(long, group = "product")]
    pools: bool,
    /// The same with hosts that reboot in turn, and then shut down together
    #[arg(long, group = "product")]
    power: bool,
    /// The same with schedules in clock time, across both changes of summer time; and a VM that expires
    #[arg(long, group = "product")]
    schedules: bool,
    /// The same with an app whose updates are interrupted
    #[arg(long, group = "product")]
    apps: bool,
    /// Simulate only the pools of a VM and of its replica, which is much quicker
    #[arg(long, group = "product")]
    rounds: bool,
    /// Plant this bug; fail if the invariants do not find it
    #[arg(long)]
    planted: Option<Planted>,
}

impl Scenario {
    fn product(self) -> Option<Product> {
        let all = [
            (self.ledger, Product::Ledger),
            (self.moves, Product::Moves),
            (self.replicas, Product::Replicas),
            (self.backups, Product::Backups),
            (self.failovers, Product::Failovers),
            (self.leases, Product::Leases),
            (self.healing, Product::Healing),
            (self.devices, Product::Devices),
            (self.shares, Product::Shares),
            (self.pools, Product::Pools),
            (self.power, Product::Power),
            (self.schedules, Product::Schedules),
            (self.apps, Product::Apps),
            (self.rounds, Product::Rounds),
        ];
        all.into_iter().find_map(|(is_chosen, product)| is_chosen.then_some(product))
    }

    fn options(self) -> Vec<String> {
        let whole = self.product().map(|product| format!("--{product:?}").to_lowercase());
        whole.into_iter().chain(self.planted.map(|planted| format!("--planted={planted}"))).collect()
    }
}

fn number(text: &str) -> Result<u64, std::num::ParseIntError> {
    match text.strip_prefix("0x") {
        Some(hex) => u64::from_str_radix(hex, 16),
        None => text.parse(),
    }
}

fn main() -> Result<ExitCode> {
    let args = Args::parse();
    if !random::is_ours() {
        bail!("this build does not use the seeded random numbers, so runs could not be replayed");
    }
    let well = match args.seed {
        Some(seed) => one(seed, args.scenario, args.trace)?,
        None => many::run(args.first, args.seeds, args.jobs, args.scenario)?,
    };
    Ok(if well { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs one seed, and prints its outcome as JSON.
fn one(seed: u64, scenario: Scenario, trace: bool) -> Result<bool> {
    let files = Files::new()?;
    let dir = files.0.clone();
    if trace && let Ok(filter) = tracing_subscriber::EnvFilter::try_from_env("WAIFUD_LOG") {
        tracing_subscriber::fmt().with_env_filter(filter).without_time().with_ansi(false).init();
    }
    random::seed(seed);
    // A new thread has not generated its hash keys yet, so the seed determines them.
    let thread = thread::spawn(move || {
        run(Run {
            seed,
            product: scenario.product(),
            planted: scenario.planted,
            dir,
            echo: trace.then(|| Box::new(io::stdout()) as Box<dyn io::Write + Send>),
        })
    });
    let outcome: Outcome = match thread.join() {
        Ok(outcome) => outcome?,
        Err(_) => bail!("the simulation itself panicked"),
    };
    println!("{}", serde_json::to_string(&outcome)?);
    Ok(outcome.violation.is_none())
}

/// The prefix of the file directories; the process id follows.
const PREFIX: &str = "waifud-sim-";

/// The directory of the nodes' files, removed when dropped. It is in memory if possible.
struct Files(PathBuf);

impl Files {
    fn new() -> Result<Self> {
        let memory = Path::new("/dev/shm");
        let base = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
        sweep(&base);
        // Random names would be the same in every process with the same seed. Messages have this one, so its length is fixed.
        let dir = base.join(format!("{PREFIX}{:07}", std::process::id()));
        fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(Self(dir))
    }
}

/// Removes the directories of killed processes.
fn sweep(base: &Path) {
    for entry in fs::read_dir(base).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let process = name.to_str().and_then(|name| name.strip_prefix(PREFIX)?.parse::<u32>().ok());
        if process.is_some_and(|process| !Path::new("/proc").join(process.to_string()).exists()) {
            // Another process may remove it at the same time.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        // Leftover files are harmless, because they are in memory or in the directory for temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}
