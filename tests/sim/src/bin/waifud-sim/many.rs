//! Runs many seeds in parallel, each in its own process.

use super::Scenario;
use anyhow::{Context, Result};
use nix::{
    sched::{CpuSet, sched_getaffinity, sched_setaffinity},
    unistd::Pid,
};
use parking_lot::Mutex;
use std::{
    num::NonZero,
    process::{Command, Stdio},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Instant,
};
use waifud_sim::sim::{Outcome, Tally};

/// The state that all workers share.
struct Work {
    next: AtomicU64,
    end: u64,
    scenario: Scenario,
    /// Set when a planted bug was found, which ends the run.
    enough: AtomicBool,
    done: Mutex<Done>,
}

#[derive(Default)]
struct Done {
    seeds: u64,
    total: Tally,
    failed: Vec<Outcome>,
}

/// Runs the seeds and prints the results. Returns true if no violation was found, or if a planted bug was found.
pub(crate) fn run(first: u64, seeds: u64, jobs: Option<usize>, scenario: Scenario) -> Result<bool> {
    let jobs = jobs.or_else(|| thread::available_parallelism().ok().map(NonZero::get)).unwrap_or(1);
    let work = Work {
        next: AtomicU64::new(first),
        end: first.saturating_add(seeds),
        scenario,
        enough: AtomicBool::new(false),
        done: Mutex::default(),
    };
    let began = Instant::now();
    let results: Vec<Result<()>> = thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs)
            .map(|number| (number, &work))
            .map(|(number, work)| scope.spawn(move || worker(number, work)))
            .collect();
        workers.into_iter().map(|worker| worker.join().unwrap_or_else(|_| anyhow::bail!("a worker died"))).collect()
    });
    results.into_iter().collect::<Result<()>>()?;
    let done = work.done.into_inner();
    print(&done, began.elapsed().as_secs_f64(), jobs);
    Ok(done.failed.is_empty() == scenario.planted.is_none())
}

/// Keeps this thread and its children on one CPU. The threads of a run take turns, and waking one on another CPU takes longer
/// than its work.
fn stay_on_cpu(number: usize) -> Result<()> {
    let (me, mut one) = (Pid::from_raw(0), CpuSet::new());
    let allowed = sched_getaffinity(me)?;
    let cpus = (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu) == Ok(true));
    one.set(cpus.cycle().nth(number).context("no CPU is allowed")?)?;
    Ok(sched_setaffinity(me, &one)?)
}

fn worker(number: usize, work: &Work) -> Result<()> {
    stay_on_cpu(number)?;
    loop {
        let seed = work.next.fetch_add(1, Ordering::Relaxed);
        if seed >= work.end || work.enough.load(Ordering::Relaxed) {
            return Ok(());
        }
        let outcome = match child(seed, work.scenario) {
            // A planted bug may also keep a run from reaching its end. That does not count as finding it.
            Err(error) if work.scenario.planted.is_some() => {
                println!("{error:#}");
                continue;
            }
            outcome => outcome?,
        };
        let mut done = work.done.lock();
        done.seeds += 1;
        done.total += outcome.tally;
        if outcome.violation.is_some() {
            print_violation(&outcome, work.scenario);
            done.failed.push(outcome);
            work.enough.fetch_or(work.scenario.planted.is_some(), Ordering::Relaxed);
        }
    }
}

fn child(seed: u64, scenario: Scenario) -> Result<Outcome> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("--seed").arg(seed.to_string()).stdin(Stdio::null());
    command.args(scenario.options());
    let output = command.output()?;
    let lines = String::from_utf8_lossy(&output.stdout);
    let last = lines.lines().last().unwrap_or_default();
    serde_json::from_str(last).with_context(|| {
        let errors = String::from_utf8_lossy(&output.stderr);
        format!("the simulation of seed {seed:#x} did not finish ({}): {errors}", output.status)
    })
}

fn print_violation(outcome: &Outcome, scenario: Scenario) {
    let violation = outcome.violation.as_deref().unwrap_or_default();
    let option = scenario.options().join(" ");
    let seed = outcome.seed;
    println!("seed {seed:#x}: {violation}");
    println!("  replay: cargo run --bin waifud-sim -- --seed {seed:#x} --trace {option}");
}

fn print(done: &Done, seconds: f64, jobs: usize) {
    let Done { seeds, total, failed } = done;
    let each = |count: u64| count.checked_div(*seeds).unwrap_or(0);
    println!(
        "{seeds} seeds in {seconds:.1} s, {jobs} at a time ({:.0} a minute); {} failed",
        60.0 * *seeds as f64 / seconds,
        failed.len()
    );
    println!(
        "a seed, on average: {} steps in {} s of simulated time, {} writes acknowledged, {} rejected, {} unanswered \
         ({} done by a node without quorum), {} VMs, {} terms, {} crashes, {} snapshots sent, {} messages",
        each(total.steps),
        each(total.millis) / 1000,
        each(total.writes),
        each(total.refused),
        each(total.unanswered),
        each(total.alone),
        each(total.vms),
        each(total.terms),
        each(total.crashes),
        each(total.snapshots),
        each(total.messages),
    );
    if total.redeemed > 0 {
        let (redeemed, [snapshots, merges, moves, backups]) = (total.redeemed, total.interrupted);
        println!(
            "in all: {redeemed} promises redeemed; crashes inside {snapshots} snapshots, {merges} merges, {moves} moves and \
             {backups} backups"
        );
    }
}
