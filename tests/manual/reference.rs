//! Writes the reference of a program's commands as Markdown.

use clap::{Arg, Command};
use std::fmt::Write as _;

/// The page for `program`. Global options for which `is_listed` is false are left to the introduction.
pub(crate) fn reference(mut program: Command, introduction: &str, is_listed: fn(&Arg) -> bool) -> String {
    program = program.disable_help_subcommand(true);
    program.build();
    let name = program.get_name();
    let mut page = format!(
        "<!-- Generated from the program's help; contributing.md says how. -->\n# Commands of {name}\n\n{introduction}\n\n"
    );
    let mut commands: Vec<_> = visible(&program).collect();
    commands.sort_by_key(|command| command.get_name());
    let links: Vec<_> = commands.iter().map(|command| format!("[{0}](#{0})", command.get_name())).collect();
    for line in links.chunks(6) {
        writeln!(page, "{}", line.join(" ")).unwrap();
    }
    page.push_str("\n## Options of all commands\n");
    page += &table(program.get_arguments().filter(|arg| arg.is_global_set() && is_listed(arg)));
    for command in commands {
        section(&mut page, command, command.get_name());
    }
    page
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set())
}

fn section(page: &mut String, command: &Command, path: &str) {
    let level = if path.contains(' ') { "###" } else { "##" };
    write!(page, "\n{level} {path}\n\n{}.", escaped(&command.get_about().unwrap().to_string())).unwrap();
    for alias in command.get_visible_aliases() {
        write!(page, " Also `{alias}`.").unwrap();
    }
    page.push('\n');
    let own = || command.get_arguments().filter(|arg| !arg.is_global_set());
    if !command.is_subcommand_required_set() {
        let usage = command.clone().render_usage().to_string().replace(" [OPTIONS]", "");
        let forms: Vec<_> =
            usage.trim_start_matches("Usage:").lines().map(|form| format!("`{}`", form.trim())).collect();
        writeln!(page, "\n{}", forms.join(" or ")).unwrap();
    }
    *page += &table(own().filter(|arg| arg.is_positional()).chain(own().filter(|arg| !arg.is_positional())));
    for child in visible(command) {
        section(page, child, &format!("{path} {}", child.get_name()));
    }
}

fn table<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let args = args.filter(|arg| !arg.is_hide_set() && arg.get_long() != Some("help"));
    let rows: String = args.map(row).collect();
    if rows.is_empty() { rows } else { format!("\n| | |\n|---|---|\n{rows}") }
}

fn row(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut meaning = escaped(&arg.get_help().map(ToString::to_string).unwrap_or_default());
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values: Vec<_> =
            values.iter().filter(|v| !v.is_hide_set()).map(|v| format!("`{}`", v.get_name())).collect();
        if !values.is_empty() && !arg.is_hide_possible_values_set() {
            write!(meaning, " ({})", values.join(", ")).unwrap();
        }
        for default in arg.get_default_values() {
            write!(meaning, " [default: {}]", default.to_string_lossy()).unwrap();
        }
    }
    format!("| `{short}{}` | {meaning} |\n", arg.to_string().replace('|', "\\|"))
}

/// Help is plain text, in which these characters mean nothing.
fn escaped(help: &str) -> String {
    help.replace('\n', " ").replace('|', "\\|").replace('*', "\\*").replace('<', "\\<")
}
