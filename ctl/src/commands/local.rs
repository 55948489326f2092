//! Commands that need no cluster: completions, manual pages, version, help.

use super::topics;
use crate::{
    complete,
    exit::Failure,
    output::{Cell, Column, Out, Row, Style, stdout},
};
use serde::Serialize;
use std::path::Path;
use waifud_api::exit::Exit;

pub(crate) fn completions(shell: clap_complete::Shell) -> Result<(), Failure> {
    let script = complete::script(shell).map_err(|source| Failure::Io { what: "the script", source })?;
    stdout(&String::from_utf8_lossy(&script))
}

pub(crate) fn manpage(tree: clap::Command, dir: &Path) -> Result<(), Failure> {
    let fault = |source| Failure::File { path: dir.display().to_string(), source };
    std::fs::create_dir_all(dir).map_err(fault)?;
    clap_mangen::generate_to(tree, dir).map_err(fault)
}

/// The version as structured output.
#[derive(Debug, Serialize)]
struct Version {
    version: &'static str,
}

impl Row for Version {
    const COLUMNS: &'static [Column] = &[Column::text("VERSION")];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        vec![self.version.into()]
    }

    fn name(&self) -> String {
        self.version.to_owned()
    }
}

pub(crate) fn version(out: &Out) -> Result<(), Failure> {
    let version = Version { version: env!("CARGO_PKG_VERSION") };
    if out.has_format() {
        out.word(&version, version.version)
    } else {
        stdout(&format!("waifuctl {}\n", version.version))
    }
}

/// Shows the help of a topic or a command of the tree; without either, the main help.
pub(crate) fn help(tree: clap::Command, topic: &[String]) -> Result<(), Failure> {
    if let [name] = topic
        && let Some(topic) = topics::ALL.iter().find(|topic| topic.name == name)
    {
        return stdout(&(topic.text)());
    }
    let mut command = crate::help::command(tree);
    let mut found = &mut command;
    for word in topic {
        let known: Vec<_> = found.get_subcommands().map(|command| command.get_name().to_owned()).collect();
        let first = topic.len() == 1;
        found = found.find_subcommand_mut(word).ok_or_else(|| {
            let more = topics::ALL.iter().map(|topic| topic.name).filter(|_| first);
            let near = waifud_common::nearest::nearest(word, known.iter().map(String::as_str).chain(more));
            let near = near.map(|near| format!("; did you mean {near}?")).unwrap_or_default();
            let message = format!("there is no help for {word:?}{near}");
            Failure::ended(Exit::Usage, message, "waifuctl help, which lists all commands and topics")
        })?;
    }
    stdout(&found.render_long_help().to_string())?;
    if topic.is_empty() { stdout(&format!("\nTopics:\n{}", topics::list())) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use expect_test::expect_file;

    #[test]
    fn clap_accepts_the_command_line() {
        Cli::tree().debug_assert();
    }

    #[test]
    fn help_matches_the_goldens() {
        let mut command = crate::help::command(Cli::tree()).term_width(100);
        expect_file!["../../tests/goldens/help.txt"].assert_eq(&command.render_long_help().to_string());
        let create = command.find_subcommand_mut("create").unwrap();
        expect_file!["../../tests/goldens/help-create.txt"].assert_eq(&create.clone().render_long_help().to_string());
        for (path, file) in [
            (&["edit"][..], "../../tests/goldens/help-edit.txt"),
            (&["net", "peer", "add"], "../../tests/goldens/help-net-peer-add.txt"),
            (&["cluster", "cloud-init", "edit"], "../../tests/goldens/help-cluster-cloud-init-edit.txt"),
        ] {
            let found = path.iter().fold(&mut command, |command, word| command.find_subcommand_mut(word).unwrap());
            expect_file![file].assert_eq(&found.clone().render_long_help().to_string());
        }
        expect_file!["../../tests/goldens/help-exit-codes.txt"].assert_eq(&topics::exit_codes());
    }

    #[test]
    fn topics_fit_the_terminal() {
        for topic in &topics::ALL {
            let text = (topic.text)();
            assert!(text.lines().all(|line| line.chars().count() <= 130), "{}", topic.name);
            assert!(text.ends_with('\n') && help(Cli::tree(), &[topic.name.to_owned()]).is_ok(), "{}", topic.name);
        }
        let wrong = help(Cli::tree(), &["exit-code".to_owned()]).unwrap_err().to_string();
        assert!(wrong.contains("did you mean exit-codes?"), "{wrong}");
    }

    #[test]
    fn every_command_help_starts_with_examples() {
        fn check(command: &clap::Command, path: &str) {
            if command.has_subcommands() {
                for sub in command.get_subcommands() {
                    check(sub, &format!("{path} {}", sub.get_name()));
                }
            } else {
                let help = command.clone().render_long_help().to_string();
                assert!(help.starts_with("Examples:\n"), "{path} shows no examples");
            }
        }
        check(&Cli::tree(), "waifuctl");
    }

    #[test]
    fn every_command_has_completions_and_a_manual_page() {
        for (line, wanted) in [
            (&["nod"][..], "node"),
            (&["node", "unc"], "uncordon"),
            (&["create", "--datasource", "open"], "open_stack"),
        ] {
            let words = ["waifuctl"].iter().chain(line).map(Into::into).collect();
            let found = clap_complete::engine::complete(&mut Cli::tree(), words, line.len(), None).unwrap();
            let values: Vec<_> = found.iter().map(|one| one.get_value().to_string_lossy().into_owned()).collect();
            assert!(values.iter().any(|value| value == wanted), "{line:?} {values:?}");
        }
        for shell in [clap_complete::Shell::Bash, clap_complete::Shell::Zsh, clap_complete::Shell::Fish] {
            let script = String::from_utf8(complete::script(shell).unwrap()).unwrap();
            assert!(script.contains("WAIFUCTL_COMPLETE"), "{shell}");
        }
        let dir = tempfile::tempdir().unwrap();
        manpage(Cli::tree(), &dir.path().join("man")).unwrap();
        for page in
            ["create", "edit", "net-peer-add", "cluster-cloud-init-edit", "context-use", "login", "doctor", "ssh"]
        {
            assert!(dir.path().join(format!("man/waifuctl-{page}.1")).exists(), "{page}");
        }
    }
}
