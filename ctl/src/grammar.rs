//! The spellings that all commands share. They are added to the tree of commands here, so a new command has them too.
//! Help shows only the spelling that a command defines.

use crate::commands::{Selection, VmWord};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use std::any::TypeId;
use std::ffi::OsString;
use waifud_model::{labels::Label, name::VmName};

/// Commands with one meaning. Each answers to the other words, unless a command beside it has that name.
const VERBS: [&[&str]; 4] =
    [&["delete", "remove", "rm", "revoke"], &["list", "ls"], &["create", "add"], &["copy", "clone"]];
/// The same for long options.
const OPTIONS: [&[&str]; 2] = [&["as", "name"], &["no-start", "stopped"]];
/// The letter of an option, unless its command uses that for another one.
const LETTERS: [(&str, char); 4] = [("label", 'l'), ("node", 'N'), ("name", 'n'), ("as", 'n')];
/// These connect to one guest, or give something to one VM. `undelete` is about VMs that patterns and labels do not find.
const FOR_ONE_VM: [&str; 10] =
    ["console", "vnc", "shell", "ssh", "exec", "logs", "edit", "rename", "attach", "undelete"];
const LABELS: &str = "labels of the VMs";

pub(crate) fn spelled(command: Command) -> Command {
    let taken: Vec<_> = command.get_subcommands().flat_map(words_of).map(str::to_owned).collect();
    let longs: Vec<_> = command.get_arguments().filter_map(Arg::get_long).map(str::to_owned).collect();
    let letters: Vec<_> = command.get_arguments().filter_map(Arg::get_short).collect();
    let spell_option = |arg: Arg| {
        let long = arg.get_long().unwrap_or_default().to_owned();
        let letter = LETTERS.iter().find(|(of, letter)| *of == long && !letters.contains(letter));
        letter.iter().fold(arg.aliases(others(&OPTIONS, &long, &longs)), |arg, (_, letter)| arg.short(*letter))
    };
    let spell_verb = |sub: Command| {
        // `disk remove` has the words that `disk delete` could have too.
        let yields = sub.get_name() == "delete" && taken.iter().any(|word| word == "remove");
        let words = if yields { Vec::new() } else { others(&VERBS, sub.get_name(), &taken) };
        spelled(for_several(sub.aliases(words)))
    };
    command.mut_args(spell_option).mut_subcommands(spell_verb)
}

fn words_of(command: &Command) -> impl Iterator<Item = &str> {
    command.get_all_aliases().chain([command.get_name()])
}

fn others(groups: &[&[&'static str]], word: &str, taken: &[String]) -> Vec<&'static str> {
    let same = groups.iter().filter(|group| group.contains(&word)).flat_map(|group| group.iter().copied());
    same.filter(|other| taken.iter().all(|taken| taken != other)).collect()
}

/// The argument of a command that is written for one VM, and is repeated for several.
fn vm_argument(command: &Command) -> Option<clap::Id> {
    let first = command.get_positionals().next().filter(|_| !FOR_ONE_VM.contains(&command.get_name()))?;
    (first.is_required_set() && first.get_value_parser().type_id() == TypeId::of::<VmName>())
        .then(|| first.get_id().clone())
}

/// Lets such a command take patterns and labels, and several names if no other word follows.
fn for_several(command: Command) -> Command {
    let Some(id) = vm_argument(&command) else { return command };
    let is_last = command.get_positionals().count() == 1;
    let help =
        if is_last { "Only VMs with this label; without a name, all of them" } else { "Only VMs with this label" };
    let labels = Arg::new(LABELS).long("label").value_name("KEY=VALUE").action(ArgAction::Append).help(help);
    command.arg(labels.value_parser(value_parser!(Label))).mut_args(|arg| match arg.get_id() == &id {
        false => arg,
        true if is_last => arg
            .value_parser(value_parser!(VmWord))
            .action(ArgAction::Append)
            .required(false)
            .required_unless_present(LABELS)
            .help("VMs; * stands for any characters: 'web-*'"),
        true => arg.value_parser(value_parser!(VmWord)).help("The VM; * stands for any characters: 'web-*'"),
    })
}

/// The VMs of a command that is repeated for each.
pub(crate) fn selection(tree: &Command, matches: &ArgMatches) -> Option<Selection> {
    if let Some((name, matches)) = matches.subcommand() {
        return selection(tree.find_subcommand(name)?, matches);
    }
    let words = matches.get_many(repeated_argument(tree)?.as_str()).into_iter().flatten().cloned().collect();
    Some(Selection::new(words, matches.get_many(LABELS).into_iter().flatten().cloned().collect(), false))
}

fn repeated_argument(command: &Command) -> Option<clap::Id> {
    command.get_arguments().find(|arg| arg.get_id() == LABELS)?;
    Some(command.get_positionals().next()?.get_id().clone())
}

/// Splits the `VM@NAME` of the commands of `snapshot` into the two words that they take.
pub(crate) fn with_snapshot_apart(args: Vec<OsString>, tree: fn() -> Command) -> Vec<OsString> {
    let is_valid = |args: &Vec<OsString>| tree().try_get_matches_from(args).is_ok();
    if !args.iter().any(|word| word == "snapshot") || is_valid(&args) {
        return args;
    }
    let split_at = |at: usize| {
        let (vm, name) = args[at].to_str()?.split_once('@')?;
        Some([&args[..at], &[vm.into(), name.into()], &args[at + 1..]].concat())
    };
    (1..args.len()).filter_map(split_at).find(is_valid).unwrap_or(args)
}

/// The tree in which such commands get this VM, whatever was typed.
pub(crate) fn for_vm(command: Command, vm: &VmName) -> Command {
    let id = repeated_argument(&command);
    let fix = |arg: Arg| {
        let vm = vm.clone();
        let parse = move |_: &str| Ok::<_, String>(vm.clone());
        match id.as_ref() == Some(arg.get_id()) {
            true if arg.is_required_set() => arg.value_parser(parse),
            true => arg.value_parser(parse).default_value("*"),
            false => arg,
        }
    };
    command.mut_args(fix).mut_subcommands(|sub| for_vm(sub, vm))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    fn walk(command: &Command, path: &str, visit: &mut dyn FnMut(&Command, &str)) {
        visit(command, path);
        command.get_subcommands().for_each(|sub| walk(sub, &format!("{path} {}", sub.get_name()), visit));
    }

    #[test]
    fn each_verb_and_option_has_all_its_spellings() {
        walk(&Cli::tree(), "waifuctl", &mut |command, path| {
            for verbs in VERBS {
                let known = verbs.iter().filter(|verb| command.find_subcommand(verb).is_some()).count();
                assert!([0, verbs.len()].contains(&known), "{path} {verbs:?}");
            }
            assert_eq!(command.get_visible_aliases().count(), 0, "help shows one spelling of {path}");
            for arg in command.get_arguments() {
                assert!(arg.get_visible_aliases().unwrap_or_default().is_empty(), "{path} {arg:?}");
                let is_login = command.get_arguments().any(|other| other.get_long() == Some("login"));
                assert!(arg.get_long() != Some("label") || arg.get_short() == Some('l') || is_login, "{path}");
            }
        });
    }

    #[test]
    fn commands_that_name_a_vm_take_patterns_and_labels() {
        // A schedule is not for the VMs that match today, and the VMs of the others may have no record.
        let others = ["schedule", "adopt", "create", "run", "up"];
        walk(&Cli::tree(), "waifuctl", &mut |command, path| {
            let Some(first) = command.get_positionals().next() else { return };
            let takes = first.get_value_parser().type_id();
            let has_labels = command.get_arguments().any(|arg| arg.get_long() == Some("label"));
            assert!(takes != TypeId::of::<VmWord>() || has_labels, "{path} takes patterns, but no labels");
            let is_exempt = FOR_ONE_VM.contains(&command.get_name()) || others.contains(&command.get_name());
            assert!(takes != TypeId::of::<VmName>() || is_exempt, "{path} takes no patterns");
        });
    }

    #[test]
    fn new_name_can_follow_as() {
        for line in [
            "create -t a",
            "import a.ova",
            "import libvirt a",
            "copy a",
            "clone a",
            "rename a",
            "undelete a",
            "backup restore a",
        ] {
            let words = format!("waifuctl {line} --as new");
            assert!(Cli::tree().try_get_matches_from(words.split(' ')).is_ok(), "{words}");
        }
    }
}
