//! Simulates whole clusters in virtual time. For each seed that fails, the output has the command that replays it.
//!
//! The simulation runs in a separate program, `waifud-sim`, because a run can be replayed only if every random number of the
//! process comes from the seed.

#![allow(clippy::expect_used, reason = "helpers panic like the tests that call them")]
#![expect(clippy::print_stdout, reason = "the statistics are useful after a success too")]

use std::{
    env,
    process::{Command, Output},
};
use waifud_sim::sim::{Outcome, Planted};

/// As many seeds as two busy CPUs simulate in a minute in a debug build with openraft's assertions. `WAIFUD_TEST_SEEDS`
/// overrides the number. `waifud-sim --first` chooses the first seed.
const SEEDS: &str = "24";

/// If a planted bug is not found within this many seeds, no invariant covers it.
const SEEDS_FOR_A_BUG: &str = "200";

fn simulate(args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_waifud-sim")).args(args).output().expect("waifud-sim runs")
}

fn output_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

fn outcome(output: &Output) -> Outcome {
    let text = String::from_utf8_lossy(&output.stdout);
    let last = text.lines().last().unwrap_or_default();
    serde_json::from_str(last).unwrap_or_else(|error| panic!("{error}: {}", output_text(output)))
}

#[test]
fn invariants_hold_under_random_faults() {
    let seeds = env::var("WAIFUD_TEST_SEEDS").unwrap_or_else(|_| SEEDS.to_owned());
    let output = simulate(&["--seeds", &seeds]);
    println!("{}", output_text(&output));
    assert!(output.status.success(), "{}", output_text(&output));
}

#[test]
fn ledger_of_the_whole_product_holds() {
    let all = [
        ("--ledger", "8"),
        ("--moves", "16"),
        ("--replicas", "4"),
        ("--backups", "4"),
        ("--failovers", "6"),
        ("--shares", "6"),
        ("--leases", "8"),
        ("--healing", "4"),
        ("--devices", "4"),
        ("--pools", "2"),
        ("--power", "4"),
        ("--schedules", "2"),
        ("--apps", "8"),
        ("--rounds", "40"),
    ];
    for (scenario, seeds) in all {
        let output = simulate(&[scenario, "--seeds", seeds]);
        println!("{}", output_text(&output));
        assert!(output.status.success(), "{}", output_text(&output));
    }
}

#[test]
fn same_seed_gives_the_same_run_of_the_whole_product() {
    let runs = [(); 2].map(|()| simulate(&["--ledger", "--seed", "100", "--trace"]));
    let traces = runs.each_ref().map(output_text);
    let mut lines = traces[0].lines().zip(traces[1].lines()).filter(|(line, _)| !line.starts_with('{'));
    assert_eq!(lines.find(|(one, other)| one != other), None);
    let [first, second] = runs.each_ref().map(outcome);
    assert_eq!(first, second);
    assert!(first.tally.crashes > 0 && first.tally.redeemed > 0, "{first:?}");
}

#[test]
fn same_seed_gives_the_same_run() {
    for seed in ["0x5eed", "0x2a", "7"] {
        let (first, second) = (outcome(&simulate(&["--seed", seed])), outcome(&simulate(&["--seed", seed])));
        assert_eq!(first, second, "seed {seed}");
        assert!(first.tally.steps > 100 && first.tally.writes > 0, "too few steps or writes: {first:?}");
    }
    let (one, another) = (outcome(&simulate(&["--seed", "1"])), outcome(&simulate(&["--seed", "2"])));
    assert_ne!(one.trace, another.trace, "different seeds gave the same run");
}

#[test]
fn trace_shows_the_steps_before_a_violation() {
    let bug = Planted::ForeignOwner.as_str();
    let output = simulate(&["--seed", "0", "--trace", "--planted", bug]);
    assert!(!output.status.success());
    let outcome = outcome(&output);
    assert!(outcome.violation.is_some());
    let text = output_text(&output);
    assert!(text.contains("n1 starts") && text.contains("step 1\n"), "{text}");
}

#[test]
fn planted_bugs_are_found() {
    let in_rounds =
        [Planted::SilentGap, Planted::EarlyCheckpoint, Planted::KeptBase].map(|bug| (bug, Some("--rounds")));
    for (bug, scenario) in Planted::ALL.map(|bug| (bug, None)).into_iter().chain(in_rounds) {
        let planted =
            |seeds: [&str; 2]| simulate(&[&seeds, &["--planted", bug.as_str()], scenario.as_slice()].concat());
        let output = planted(["--seeds", SEEDS_FOR_A_BUG]);
        let text = output_text(&output);
        println!("{text}");
        assert!(output.status.success(), "{bug} is not found in {SEEDS_FOR_A_BUG} seeds: {text}");
        let replay = text.lines().find_map(|line| line.split("--seed ").nth(1)?.split(' ').next());
        let replayed = outcome(&planted(["--seed", replay.expect("a seed to replay")]));
        assert!(replayed.violation.is_some(), "{bug} is not found when its seed is replayed");
    }
}
