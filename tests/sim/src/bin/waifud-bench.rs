//! Compares waifud with etcd, plain libvirt, nginx, other WireGuard programs and the disk, and prints one table.
//! `tests/lab/bench.sh` builds it and installs its dependencies.
//!
//! ```text
//! waifud-bench                         all parts; takes up to an hour
//! waifud-bench --smoke                 all parts with tiny counts, to check that they work
//! waifud-bench --only records,guests   selected parts
//! ```

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "the program exists to print results")]

use anyhow::{Context, Result};
use clap::{Parser, Subcommand, ValueEnum as _};
use std::{fs, path::Path, time::Instant};
use waifud_sim::bench::{Crowd, Part, Scale, Table, make_crowd, run};

/// Compare waifud with etcd, plain libvirt, nginx, other WireGuard programs and the disk
#[derive(Debug, Parser)]
struct Args {
    /// Use tiny counts, to check that all measurements work
    #[arg(long)]
    smoke: bool,
    /// The size of the image, of the moved data and of the disk that is backed up
    #[arg(long)]
    mib: Option<u32>,
    /// The number of daemons in the part `nodes`
    #[arg(long, value_parser = clap::value_parser!(u8).range(5..=250))]
    nodes: Option<u8>,
    /// Run only these parts
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Part>,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Add many silent nodes and their VMs from a host of the lab; started by the benchmark itself
    #[command(hide = true)]
    Crowd(Crowd),
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse();
    if let Some(Command::Crowd(crowd)) = args.command {
        println!("{}", make_crowd(&crowd).await?);
        return Ok(());
    }
    let mut scale = if args.smoke { Scale::smoke() } else { Scale::full() };
    scale.image_mib = args.mib.unwrap_or(scale.image_mib);
    scale.backup_mib = args.mib.map_or(scale.backup_mib, u64::from);
    scale.nodes = args.nodes.map_or(scale.nodes, usize::from);
    let parts = match args.only.is_empty() {
        true => Part::value_variants().iter().copied().collect(),
        false => args.only.into_iter().collect(),
    };
    let begun = Instant::now();
    let progress = |what: &str| eprintln!("[{:4} s, load {}] {what}", begun.elapsed().as_secs(), load());
    let before = load();
    let mut table = Table::default();
    let outcome = run(&scale, &parts, &mut table, &progress).await;
    println!("{} on {}; load {before} before, {} after", build()?, machine(), load());
    println!("The ratio is waifud's figure divided by the other one; both were measured in this run.");
    print!("{table}");
    outcome
}

/// The version and build profile of the measured programs, which are in the same directory as this one.
fn build() -> Result<String> {
    let this = std::env::current_exe()?;
    let profile = this.parent().and_then(Path::file_name).context("this program has no directory")?;
    Ok(format!("waifud {}, {} build", env!("CARGO_PKG_VERSION"), profile.to_string_lossy()))
}

fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": ").map(|(_, name)| name));
    format!("{cores} cores ({})", model.unwrap_or("unknown"))
}

/// The load average of the last minute.
fn load() -> String {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().unwrap_or_default().to_owned()
}
