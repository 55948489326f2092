//! Adds the way on to a parse error: our command for another program's word, or the one that has the option that was typed.
//!
//! The tree of all commands is an argument, because it is defined in a higher layer.

mod words;

use clap::{
    Command,
    builder::StyledStr,
    error::{ContextKind, ContextValue, ErrorKind},
};
use waifud_common::nearest::nearest;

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

/// What to use instead of an unknown command of this group; none if clap's suggestion of a similar one is useful.
fn other_command(path: &[&str], unknown: &str, tree: &Command) -> Option<String> {
    let group = path.iter().try_fold(tree, |group, name| group.find_subcommand(name))?;
    let known = || group.get_subcommands().map(Command::get_name).filter(|name| *name != "help");
    if nearest(unknown, known()).is_some() {
        return None;
    }
    let listed = match path {
        [] => "'waifuctl help' lists the commands".to_owned(),
        _ => format!("'waifuctl {}' has these commands: {}", path.join(" "), Vec::from_iter(known()).join(", ")),
    };
    Some(words::tip(path, "NAME").map_or(listed.clone(), |tip| format!("{tip}. {listed}")))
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
    let unknown = wrong(ContextKind::InvalidSubcommand).filter(|_| error.kind() == ErrorKind::InvalidSubcommand);
    let path = path(words.iter().take_while(|word| Some(word.as_str()) != unknown), tree);
    let path: Vec<_> = path.iter().map(String::as_str).collect();
    let option = wrong(ContextKind::InvalidArg).filter(|_| error.kind() == ErrorKind::UnknownArgument);
    let option = option.and_then(|typed| typed.split('=').next()).filter(|typed| typed.starts_with('-'));
    if let Some(tip) = unknown.or(option).and_then(|word| words::tip(&path, word)) {
        return Some(tip);
    }
    if let Some(unknown) = unknown {
        return other_command(&path, unknown, tree);
    }
    match (error.kind(), path.as_slice()) {
        (ErrorKind::MissingRequiredArgument, [command @ ("create" | "run")]) if lacks_only_image(error) => {
            Some(match *command {
                "create" => "that option needs --image; to open a port of another VM, use '--forward'".to_owned(),
                _ => {
                    "that option is for a container; with a template, put 'env KEY=VALUE' before the command".to_owned()
                }
            })
        }
        (ErrorKind::MissingRequiredArgument, ["create"]) => Some(
            "'waifuctl template list' lists the templates; choose one with --template, or a container with --image"
                .to_owned(),
        ),
        (ErrorKind::MissingRequiredArgument | ErrorKind::ArgumentConflict, ["run"]) => {
            Some("write 'waifuctl run -t TEMPLATE -- COMMAND'; for a VM that stays, use 'waifuctl create'".to_owned())
        }
        // Here the option selects VMs.
        (ErrorKind::MissingRequiredArgument, ["set" | "resize"])
            if words.iter().any(|word| word.starts_with("--label")) =>
        {
            Some("use 'waifuctl label' to change labels".to_owned())
        }
        (ErrorKind::UnknownArgument, [_, "schedule"]) if wrong(ContextKind::InvalidArg)?.contains(':') => {
            Some("put the days and the time in quotes: --at 'sat 03:00'".to_owned())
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
        _ => None,
    }
}

fn lacks_only_image(error: &clap::Error) -> bool {
    matches!(error.get(ContextKind::InvalidArg), Some(ContextValue::Strings(lacking)) if *lacking == ["--image <IMAGE>"])
}

/// The command path in `words`, for example `disk`, `add`.
fn path<'a>(words: impl Iterator<Item = &'a String>, tree: &Command) -> Vec<String> {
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
    use crate::{cli::Cli, help::command};
    use clap::Arg;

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
            ("waifuctl create -t a -p 80:80", "use '--forward'"),
            ("waifuctl docker ps", "'waifuctl compose up' runs"),
            ("waifuctl compose down -v", "keeps all data"),
            ("waifuctl events web-1", "tip: 'waifuctl history web-1' shows the events of one VM"),
            ("waifuctl context show", "'waifuctl context list'"),
            ("waifuctl cluster show", "'waifuctl cluster status'"),
            ("waifuctl move web-1", "tip: use 'waifuctl migrate'"),
            ("waifuctl shutdown web-1", "tip: use 'waifuctl stop'"),
            ("waifuctl destroy db", "tip: 'waifuctl stop --force' cuts the power"),
            ("waifuctl undefine db", "keeps its disks"),
            ("waifuctl cp x db:/tmp/", "'waifuctl file push'"),
            ("waifuctl create --iso x.iso", "'waifuctl template add"),
            (
                "waifuctl snapshot db pre",
                "'waifuctl snapshot create'. 'waifuctl snapshot' has these commands: create, note",
            ),
            ("waifuctl node drain n1", "tip: use 'waifuctl node evacuate'"),
            ("waifuctl net peer frobnicate", "'waifuctl net peer' has these commands: add"),
            ("waifuctl set db --cores 2", "'waifuctl resize"),
            ("waifuctl stop --all", "'*'"),
            ("waifuctl snapshot schedule db --at sat 03:00", "in quotes"),
            ("waifuctl frobnicate create", "tip: 'waifuctl help' lists the commands"),
        ] {
            let message = message_for(line);
            assert!(message.contains(wanted) && !message.contains("similar"), "{line}: {message}");
        }
        assert!(message_for("waifuctl lst").contains("similar"), "other errors keep clap's suggestion");
    }
}
