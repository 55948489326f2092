//! The layout of the help text: commands in groups, and the global options only in the main help. Also adds suggestions to
//! parse errors, such as the command that has the option that was typed.
//!
//! The tree of all commands is an argument, because it is defined in a higher layer.

use clap::{
    Arg, Command,
    builder::StyledStr,
    error::{ContextKind, ContextValue, ErrorKind},
};
use std::fmt::Write as _;
use waifud_common::nearest::nearest;

/// The groups of the main help. A test checks that every command is in exactly one.
const GROUPS: [(&str, &[&str]); 8] = [
    (
        "VMs",
        &[
            "list", "create", "show", "ip", "start", "stop", "reboot", "pause", "resume", "wait", "reinit", "delete",
            "undelete", "adopt", "snapshot", "copy", "migrate", "import", "release",
        ],
    ),
    ("Change a VM", &["edit", "resize", "set", "label", "rename", "protect", "unprotect", "disk", "cd"]),
    ("Access a VM", &["ssh", "shell", "exec", "file", "console", "vnc", "logs"]),
    ("Backups and replicas", &["backup", "replicate", "failover"]),
    ("Configuration as files", &["apply", "export", "inventory"]),
    ("Cluster", &["template", "task", "node", "pool", "device", "net", "cluster", "token", "panel"]),
    ("Events and diagnosis", &["top", "events", "history", "audit", "doctor", "notify"]),
    ("waifuctl", &["help", "login", "context", "config", "completions", "manpage", "version"]),
];

/// Printed below each command's help instead of the full list of global options.
const EVERYWHERE: &str = "Global options: --output, --columns, --no-wait, --timeout, --quiet, --yes, --host, \
                          --context, --token-file, --ca-file, --consistency (see waifuctl help)";

/// The command line with our help layout.
pub(crate) fn command(mut tree: Command) -> Command {
    tree.build();
    let commands = grouped(&tree);
    tree
        .help_template(format!(
            "{{before-help}}{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{commands}Options:\n{{options}}{{after-help}}"
        ))
        .mut_subcommands(short)
}

/// Hides the global options in the help of a subcommand.
fn short(command: Command) -> Command {
    let after = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    let hide = |arg: Arg| if arg.is_global_set() { arg.hide_short_help(true).hide_long_help(true) } else { arg };
    command.mut_args(hide).after_help(after + EVERYWHERE).mut_subcommands(short)
}

fn grouped(command: &Command) -> String {
    let width = command.get_subcommands().map(|sub| sub.get_name().len()).max().unwrap_or(0);
    let mut text = String::new();
    for (title, names) in GROUPS {
        let _ = writeln!(text, "{title}:");
        for sub in names.iter().filter_map(|name| command.find_subcommand(name)) {
            let about = sub.get_about().map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(text, "  {:width$}  {about}", sub.get_name());
        }
        text.push('\n');
    }
    text
}

/// Commands that change a VM by options.
const BY_OPTION: [&str; 3] = ["resize", "set", "edit"];

/// Other options that people try, and the command that changes this setting as an argument or under another name.
const ELSEWHERE: [(&str, &str); 5] = [
    ("--protect", "protect"),
    ("--unprotect", "unprotect"),
    ("--label", "label"),
    ("--name", "rename"),
    ("--user-data", "edit"),
];

/// Words that other programs use for our commands. Similar spellings would lead elsewhere.
const OTHER_WORDS: [(&str, &str); 12] = [
    ("destroy", "delete"),
    ("shutdown", "stop"),
    ("poweroff", "stop"),
    ("suspend", "pause"),
    ("unpause", "resume"),
    ("move", "migrate"),
    ("info", "show"),
    ("describe", "show"),
    ("status", "cluster status"),
    ("ps", "list"),
    ("run", "create"),
    ("images", "template list"),
];

/// What to use instead of an unknown command; none if clap's suggestion of a similar one is useful.
fn other_command(unknown: &str, tree: &Command) -> Option<String> {
    if let Some((_, command)) = OTHER_WORDS.iter().find(|(word, _)| *word == unknown) {
        return Some(format!("use 'waifuctl {command}'"));
    }
    let known = tree.get_subcommands().map(Command::get_name);
    nearest(unknown, known).is_none().then(|| "'waifuctl help' lists the commands".to_owned())
}

/// The command that changes the setting of this option; none if several have it, such as `--dry-run`.
fn changes(tree: &Command, option: &str) -> Option<&'static str> {
    if let Some((_, command)) = ELSEWHERE.into_iter().find(|(known, _)| *known == option) {
        return Some(command);
    }
    let long = option.strip_prefix("--")?;
    let has_option = |command: &Command| command.get_arguments().any(|arg| arg.get_long() == Some(long));
    let mut found = BY_OPTION.into_iter().filter(|name| tree.find_subcommand(name).is_some_and(has_option));
    found.next().filter(|_| found.next().is_none())
}

/// Adds a suggestion to a parse error. `words` are the arguments after the program's name.
pub(crate) fn advise(error: &mut clap::Error, words: &[String], tree: &Command) {
    let Some(tip) = tip(error, words, tree) else { return };
    // clap suggests similar spellings, which would be wrong here.
    for kind in [ContextKind::SuggestedArg, ContextKind::SuggestedSubcommand, ContextKind::Usage] {
        error.remove(kind);
    }
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![StyledStr::from(tip)]));
}

fn tip(error: &clap::Error, words: &[String], tree: &Command) -> Option<String> {
    let wrong = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.as_str()),
        _ => None,
    };
    let first = words.iter().find(|word| !word.starts_with('-')).map(String::as_str);
    if error.kind() == ErrorKind::InvalidSubcommand && wrong(ContextKind::InvalidSubcommand) == first {
        return first.and_then(|unknown| other_command(unknown, tree));
    }
    let path = path(words, tree);
    let path: Vec<_> = path.iter().map(String::as_str).collect();
    match (error.kind(), path.as_slice()) {
        (ErrorKind::MissingRequiredArgument, ["create"]) => {
            Some("'waifuctl template list' lists the templates; choose one with --template".to_owned())
        }
        // Here the option selects VMs.
        (ErrorKind::MissingRequiredArgument, ["set" | "resize"])
            if words.iter().any(|word| word.starts_with("--label")) =>
        {
            Some("use 'waifuctl label' to change labels".to_owned())
        }
        (ErrorKind::UnknownArgument, [command]) => {
            let typed = wrong(ContextKind::InvalidArg)?;
            let option = typed.split('=').next()?;
            if typed.starts_with('-') {
                let changes_vms = BY_OPTION.contains(command) || ELSEWHERE.iter().any(|(_, other)| other == command);
                let other = changes(tree, option).filter(|_| changes_vms)?;
                return Some(format!("use 'waifuctl {other}'"));
            }
            matches!(*command, "events" | "audit")
                .then(|| format!("'waifuctl history {typed}' shows the events of one VM"))
        }
        (ErrorKind::InvalidSubcommand, ["disk", "show", ..]) => {
            Some("'waifuctl show NAME' lists a VM's disks".to_owned())
        }
        (ErrorKind::InvalidSubcommand, ["cluster", ..]) => match wrong(ContextKind::InvalidSubcommand)? {
            "show" | "info" => Some("'waifuctl cluster status'".to_owned()),
            _ => None,
        },
        (ErrorKind::InvalidSubcommand, ["context", ..]) => match wrong(ContextKind::InvalidSubcommand)? {
            "show" | "current" => Some("'waifuctl context list' shows which one is in use".to_owned()),
            _ => None,
        },
        _ => None,
    }
}

/// The command path in `words`, for example `disk`, `add`.
fn path(words: &[String], tree: &Command) -> Vec<String> {
    let (mut at, mut names) = (tree, Vec::new());
    for word in words {
        if let Some(found) = at.find_subcommand(word) {
            names.push(found.get_name().to_owned());
            at = found;
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use std::collections::BTreeSet;

    #[test]
    fn every_command_is_in_one_group() {
        let named: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.iter().map(|name| (*name).to_owned())).collect();
        let known: BTreeSet<_> = Cli::tree().get_subcommands().map(|sub| sub.get_name().to_owned()).collect();
        assert_eq!(named.len(), known.len());
        assert_eq!(named.into_iter().collect::<BTreeSet<_>>(), known);
    }

    #[test]
    fn suggested_commands_have_the_option() {
        let root = Cli::tree();
        for (option, command) in [
            ("--memory", "resize"),
            ("--cpus", "resize"),
            ("--disk", "resize"),
            ("--description", "set"),
            ("--autostart", "set"),
            ("--restart", "set"),
            ("--firmware", "set"),
            ("--cpu-model", "set"),
            ("--bridge", "set"),
            ("--ssh-key", "edit"),
        ] {
            assert_eq!(changes(&root, option), Some(command), "{option}");
            let found = root.find_subcommand(command).unwrap();
            let mut options = found.get_arguments().filter_map(Arg::get_long);
            assert!(options.any(|long| format!("--{long}") == option), "{command} {option}");
        }
        assert_eq!(changes(&root, "--dry-run"), None, "several commands have it");
        for (option, command) in ELSEWHERE {
            assert!(root.find_subcommand(command).is_some(), "{option} {command}");
        }
        for (word, command) in OTHER_WORDS {
            let found = command.split(' ').try_fold(&root, |tree, name| tree.find_subcommand(name));
            assert!(found.is_some() && root.find_subcommand(word).is_none(), "{word} {command}");
        }
    }

    fn message_for(line: &str) -> String {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let mut error = command(Cli::tree()).try_get_matches_from(&words).unwrap_err();
        advise(&mut error, &words[1..], &Cli::tree());
        error.to_string()
    }

    #[test]
    fn parse_errors_suggest_the_right_command() {
        for (line, wanted) in [
            ("waifuctl set web-1 --protect", "tip: use 'waifuctl protect'"),
            ("waifuctl set --memory=4G web-1", "tip: use 'waifuctl resize'"),
            ("waifuctl resize web-1 --label a=b", "tip: use 'waifuctl label'"),
            ("waifuctl create", "tip: 'waifuctl template list' lists the templates"),
            ("waifuctl create debian-12", "choose one with --template"),
            ("waifuctl events web-1", "tip: 'waifuctl history web-1' shows the events of one VM"),
            ("waifuctl context show", "tip: 'waifuctl context list'"),
            ("waifuctl cluster show", "tip: 'waifuctl cluster status'"),
            ("waifuctl move web-1", "tip: use 'waifuctl migrate'"),
            ("waifuctl shutdown web-1", "tip: use 'waifuctl stop'"),
            ("waifuctl frobnicate create", "tip: 'waifuctl help' lists the commands"),
        ] {
            let message = message_for(line);
            assert!(message.contains(wanted) && !message.contains("similar"), "{line}: {message}");
        }
        assert!(message_for("waifuctl lst").contains("similar"), "other errors keep clap's suggestion");
    }
}
