//! Commands and options of the last release still work.

use super::{LAST, none, release, text};
use anyhow::Result;
use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
};
use waifud_tests::lab::program;

#[test]
fn released_commands_and_options_still_exist() -> Result<()> {
    for name in ["waifuctl", "waifud"] {
        // Each line is a command, or a command and one of its options. An option without a command belongs to the program itself.
        let mut commands: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        let surface = text(&release(LAST), &format!("{name}.txt"))?;
        for line in surface.lines() {
            let (words, options): (Vec<_>, Vec<_>) = line.split(' ').partition(|word| !word.starts_with('-'));
            commands.entry(words.join(" ")).or_default().extend(options.into_iter().map(str::to_owned));
        }
        let mut missing = Vec::new();
        for (command, options) in commands {
            let output = Command::new(program(name)?).args(command.split_whitespace()).arg("--help").output()?;
            if !output.status.success() {
                missing.push(format!("{name} {command}"));
                continue;
            }
            let help = String::from_utf8(output.stdout)?;
            let known: BTreeSet<_> = help.split(|c: char| c.is_whitespace() || "[]<>,=|".contains(c)).collect();
            let gone = options.iter().filter(|option| !known.contains(option.as_str()));
            missing.extend(gone.map(|option| format!("{name} {command} {option}")));
        }
        none(&missing, "released commands are gone");
    }
    Ok(())
}
