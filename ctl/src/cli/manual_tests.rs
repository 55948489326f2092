//! Tests that the manual agrees with the command line of `waifuctl`.

#[path = "../../../tests/manual/mod.rs"]
mod manual;

use super::Cli;
use crate::commands::topic_names;
use clap::Command;
use expect_test::expect_file;
use manual::Example;

/// `help` accepts any words, and looks them up when it runs.
fn unknown_topic(example: &Example, parser: &Command) -> Option<String> {
    let [_, help, topic @ ..] = &example.words[..] else { return None };
    let is_known =
        topic.iter().try_fold(parser, Command::find_subcommand).is_some() || topic_names().any(|name| topic == [name]);
    (help == "help" && !is_known).then(|| example.with("no such topic"))
}

#[test]
fn commands_in_the_manual_are_accepted() {
    let parser = Cli::tree();
    let bare: Vec<_> = parser.get_subcommands().map(Command::get_name).collect();
    let examples = manual::examples("waifuctl", &bare);
    assert!(examples.len() > 200, "only {} commands were found", examples.len());
    let fault = |example: &Example| example.fault(&parser).or_else(|| unknown_topic(example, &parser));
    let faults: Vec<_> = examples.iter().filter_map(fault).collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn reference_in_the_manual_is_current() {
    let introduction = "`waifuctl help COMMAND` has the same with examples. [waifuctl.md](waifuctl.md) describes what \
                        many commands share.";
    let page = manual::reference(Cli::tree(), introduction, |_| true);
    expect_file!["../../../node/docs/waifuctl-reference.md"].assert_eq(&page);
}
