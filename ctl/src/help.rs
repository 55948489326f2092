//! The layout of the help: commands in groups, the global options only in the main help, and a brief form for `-h`.
//!
//! The tree of all commands is an argument, because it is defined in a higher layer.

use clap::{Arg, Command};
use std::fmt::Write as _;

/// The groups of the main help. A test checks that every command is in exactly one.
const GROUPS: [(&str, &[&str]); 8] = [
    (
        "VMs",
        &[
            "list", "create", "run", "compose", "show", "ip", "start", "stop", "reboot", "pause", "resume", "wait",
            "reinit", "delete", "undelete", "snapshot", "copy", "migrate", "import", "release",
        ],
    ),
    ("Change a VM", &["edit", "resize", "set", "label", "rename", "protect", "unprotect", "disk", "cd"]),
    ("Access a VM", &["ssh", "shell", "exec", "file", "console", "vnc", "logs"]),
    ("Backups and replicas", &["safety", "backup", "replicate", "failover", "adopt"]),
    ("Configuration as files", &["apply", "export", "inventory"]),
    ("Cluster", &["template", "task", "node", "pool", "device", "net", "cluster", "token", "panel"]),
    ("Events and diagnosis", &["top", "events", "history", "audit", "doctor", "notify"]),
    ("waifuctl", &["help", "login", "context", "config", "completions", "manpage", "version"]),
];

/// The commands that `waifuctl -h` shows, in this order.
const EVERYDAY: [&str; 21] = [
    "list", "create", "compose", "show", "ip", "start", "stop", "reboot", "resize", "delete", "ssh", "console",
    "snapshot", "backup", "migrate", "template", "node", "net", "doctor", "panel", "login",
];
/// The options that `waifuctl -h` and `waifuctl create -h` show.
const EVERYDAY_OPTIONS: &str =
    "output yes help version template name memory cpus disk node user-data ssh-key label forward count dry-run";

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

/// Cuts the main help of [`command`] and that of `create` to two screens, for a command line without `--help`.
///
/// clap has one template for `-h` and `--help`, and cannot hide a command from only one of them. The options are not
/// marked where they are defined, because manual pages omit the text of an option with `hide_short_help`.
pub(crate) fn brief(command: Command) -> Command {
    let everyday = |sub: Command| match EVERYDAY.iter().position(|name| *name == sub.get_name()) {
        Some(place) if sub.get_name() == "create" => brief_create(sub).display_order(place),
        Some(place) => sub.display_order(place),
        None => sub.hide(true),
    };
    let template = "{before-help}{about-with-newline}\n{usage-heading} {usage}\n\n\
                    Everyday commands:\n{subcommands}\n\nOptions:\n{options}{after-help}";
    command
        .help_template(template)
        .after_help("All commands, options and topics: waifuctl --help")
        .mut_args(hide_rare)
        .mut_subcommands(everyday)
}

fn brief_create(create: Command) -> Command {
    let examples = create.get_before_help().map(ToString::to_string).unwrap_or_default();
    create
        .before_help(examples.lines().take(4).collect::<Vec<_>>().join("\n"))
        .after_help(format!("{EVERYWHERE}\n\nAll options and more examples: waifuctl create --help"))
        .mut_args(hide_rare)
}

fn hide_rare(arg: Arg) -> Arg {
    if EVERYDAY_OPTIONS.split(' ').any(|long| arg.get_long() == Some(long)) { arg } else { arg.hide_short_help(true) }
}

/// Hides the global options in the help of a subcommand.
fn short(command: Command) -> Command {
    let after = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    let hide = |arg: Arg| if arg.is_global_set() { arg.hide_short_help(true).hide_long_help(true) } else { arg };
    // A group shows the first example of each of its commands.
    let first = |sub: &Command| Some(sub.get_before_help()?.to_string().lines().nth(1)?.to_owned() + "\n");
    let examples: String = command.get_subcommands().filter_map(first).take(4).collect();
    let command = match command.get_before_help() {
        None if !examples.is_empty() => command.before_help(format!("Examples:\n{}", examples.trim_end())),
        _ => command,
    };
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
    fn everyday_commands_and_options_exist() {
        let tree = command(Cli::tree());
        for name in EVERYDAY {
            assert!(tree.find_subcommand(name).is_some(), "{name}");
        }
        let create = tree.find_subcommand("create").unwrap();
        for long in EVERYDAY_OPTIONS.split(' ') {
            assert!(
                tree.get_arguments().chain(create.get_arguments()).any(|arg| arg.get_long() == Some(long)),
                "{long}"
            );
        }
    }

    #[test]
    fn long_help_has_every_command_and_option() {
        let tree = Cli::tree();
        let mut laid_out = command(Cli::tree());
        let main = laid_out.render_long_help().to_string();
        let create = laid_out.find_subcommand_mut("create").unwrap().render_long_help().to_string();
        for name in tree.get_subcommands().map(Command::get_name) {
            assert!(main.contains(&format!("\n  {name}  ")), "{name}");
        }
        for (defined, text) in [(&tree, main), (tree.find_subcommand("create").unwrap(), create)] {
            for long in defined.get_arguments().filter_map(Arg::get_long) {
                // The name starts in this column; an example or another option's text does not count.
                let names = text.lines().filter_map(|line| line.get(6..)?.strip_prefix("--")?.split(' ').next());
                assert_eq!(names.filter(|name| *name == long).count(), 1, "--{long}");
            }
        }
    }
}
