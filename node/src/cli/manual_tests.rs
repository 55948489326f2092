//! Tests that the manual agrees with the command line of `waifud`.

#[path = "../../../tests/manual/mod.rs"]
mod manual;

use super::args::command;
use expect_test::expect_file;
use manual::Example;

#[test]
fn commands_in_the_manual_are_accepted() {
    let (parser, examples) = (command(), manual::examples("waifud", &[]));
    assert!(examples.len() > 20, "only {} commands were found", examples.len());
    let faults: Vec<_> = examples.iter().filter_map(|example: &Example| example.fault(&parser)).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn reference_in_the_manual_is_current() {
    let introduction = "These commands run on a node, as root. Each [setting](waifud.example.toml) is also an option \
                        of all of them, such as `--name` and\n`--advertise`. `waifud help COMMAND` says more.";
    let page = manual::reference(command(), introduction, |arg| arg.get_help_heading().is_none());
    expect_file!["../../docs/waifud-reference.md"].assert_eq(&page);
}
