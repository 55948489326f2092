//! Measures and prints the cost of a command.

use crate::fixture::*;
use std::time::Instant;
use waifud_model::{
    command::{Actor, Command},
    level,
    time::Timestamp,
    vm::Desired,
};

/// The number of measured commands.
const COMMANDS: u32 = 5_000;

/// Run it alone and optimised: `cargo test --release -p waifud-consensus --test state -- --ignored --nocapture
/// cost`. valgrind counts the instructions: `--tool=callgrind
/// --toggle-collect=waifud_consensus::state::apply::apply`.
#[test]
#[ignore = "prints times, and means something only where nothing else runs"]
#[allow(clippy::print_stdout, reason = "the times are what it is for")]
fn measure_cost_of_a_command() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Bench::on(&dir.path().join("state.db"));
    founding(1, level::NEWEST).into_iter().for_each(|command| drop(bench.done(command)));
    (0..5).for_each(|n| drop(bench.done(create(n, 0))));
    // A current time, so that the age limit for events is checked too.
    bench.at = Timestamp(1_760_000_000_000);
    for (name, actor) in [("local", local()), ("token", Actor::Token(token_id(11)))] {
        let envelopes: Vec<_> = (0..COMMANDS)
            .map(|n| {
                let vm = vm_id(u8::try_from(n % 5).unwrap());
                let desired = if n / 5 % 2 == 0 { Desired::Stopped } else { Desired::Running };
                let set = Command::SetPower { vm, desired, grace: None, expect: None, asked: None };
                envelope(actor.clone(), &format!("{name}-{n}"), Timestamp(bench.at.0 + u64::from(n)), set)
            })
            .collect();
        let begun = Instant::now();
        for group in envelopes.chunks(64) {
            bench.db.execute_batch("BEGIN IMMEDIATE").unwrap();
            group.iter().for_each(|envelope| drop(bench.apply(envelope).unwrap().unwrap()));
            bench.db.execute_batch("COMMIT").unwrap();
        }
        println!("{name}: {:?} a command", begun.elapsed() / COMMANDS);
    }
}
