//! Shell completion: names of VMs, nodes, templates, peers and contexts, ids of tokens, and columns.
//!
//! The shell runs `waifuctl` with the incomplete command line. Names come from the cluster that the command line, the environment or
//! the configuration selects. This must finish within [`DEADLINE`] and never print an error, because the user is typing.

use crate::{
    endpoint::{Environment, Target},
    options::Global,
    output::{Column, Row},
    settings::Settings,
};
use clap::{Args as _, FromArgMatches as _};
use clap_complete::{
    CompleteEnv,
    engine::{ArgValueCompleter, CompletionCandidate},
    env::Shells,
};
use std::{
    ffi::{OsStr, OsString},
    io,
    time::Duration,
};
use waifud_api::{
    client::{Client, ClientError},
    filter::Filter,
    node::Node,
    template::Template,
    vm::Vm,
};
use waifud_model::name::VmName;

/// The longest delay after a key press that people do not notice.
const DEADLINE: Duration = Duration::from_millis(300);
/// The environment variable that the shell's completion script sets.
const VARIABLE: &str = "WAIFUCTL_COMPLETE";

/// Answers a completion request. Returns false if this is a normal command. `tree` returns the tree of all commands.
pub(crate) fn answer(args: impl IntoIterator<Item = OsString>, tree: fn() -> clap::Command) -> bool {
    let here = std::env::current_dir().ok();
    let complete = CompleteEnv::with_factory(|| candidates(tree())).var(VARIABLE);
    // Errors are ignored, because there is no place to show them.
    complete.try_complete(args, here.as_deref()).unwrap_or(true)
}

/// The command line for completion. Suggests options only after `-`, or if nothing else can follow.
fn candidates(tree: clap::Command) -> clap::Command {
    let mut command = tree.mut_args(global_values);
    if word().starts_with('-') {
        return command;
    }
    command.build();
    without_options(command)
}

fn global_values(arg: clap::Arg) -> clap::Arg {
    if arg.get_id() == "context" {
        arg.add(contexts())
    } else if arg.get_id() == "columns" {
        arg.add(columns())
    } else {
        arg
    }
}

fn without_options(command: clap::Command) -> clap::Command {
    command
        .mut_args(|arg| {
            let option = !arg.is_positional();
            arg.hide(option)
        })
        .mut_subcommands(without_options)
}

/// The word to complete. bash and zsh pass its index; with other shells it is the last word.
fn word() -> String {
    let line = line();
    let index = std::env::var("_CLAP_COMPLETE_INDEX").ok().and_then(|index| index.parse::<usize>().ok());
    // The index counts the program's name, which is not in `line`.
    let found = index.and_then(|index| index.checked_sub(1)).map_or_else(|| line.last(), |index| line.get(index));
    found.cloned().unwrap_or_default()
}

pub(crate) fn one_of(known: impl Fn() -> Vec<String> + Send + Sync + 'static) -> ArgValueCompleter {
    ArgValueCompleter::new(move |typed: &OsStr| beginning(typed, known()))
}

pub(crate) fn script(shell: clap_complete::Shell) -> io::Result<Vec<u8>> {
    let mut script = Vec::new();
    let name = shell.to_string();
    let shells = Shells::builtins();
    let found = shells.completer(&name).ok_or_else(|| io::Error::other(format!("{name} is not supported")))?;
    found.write_registration(VARIABLE, "waifuctl", "waifuctl", "waifuctl", &mut script)?;
    Ok(script)
}

pub(crate) fn vms() -> ArgValueCompleter {
    names(async |client| {
        let answer = client.vms(&Filter::default()).await?;
        Ok(answer.value.iter().map(Row::name).collect())
    })
}

pub(crate) fn apps() -> ArgValueCompleter {
    names(async |client| {
        let answer = client.vms(&Filter::default()).await?;
        Ok(answer.value.iter().filter(|vm| vm.status.app.is_some()).map(Row::name).collect())
    })
}

pub(crate) fn nodes() -> ArgValueCompleter {
    names(async |client| Ok(client.nodes().await?.value.iter().map(Row::name).collect()))
}

pub(crate) fn templates() -> ArgValueCompleter {
    names(async |client| Ok(client.templates().await?.value.iter().map(Row::name).collect()))
}

pub(crate) fn peers() -> ArgValueCompleter {
    names(async |client| Ok(client.net_peers().await?.value.iter().map(Row::name).collect()))
}

pub(crate) fn tokens() -> ArgValueCompleter {
    names(async |client| Ok(client.api_tokens().await?.value.iter().map(Row::name).collect()))
}

pub(crate) fn join_tokens() -> ArgValueCompleter {
    names(async |client| Ok(client.join_tokens().await?.value.iter().map(Row::name).collect()))
}

/// `vm/NAME`, `node/NAME`, `template/NAME`.
pub(crate) fn subjects() -> ArgValueCompleter {
    objects(|vm| vec![format!("vm/{vm}")])
}

/// `vm/NAME`, `node/NAME`, `template/NAME`, and the names of VMs alone.
pub(crate) fn exportable() -> ArgValueCompleter {
    objects(|vm| vec![vm.to_string(), format!("vm/{vm}")])
}

fn objects(vm_words: fn(&VmName) -> Vec<String>) -> ArgValueCompleter {
    names(async move |client| {
        let all = Filter::default();
        let (vms, nodes, templates) = tokio::try_join!(client.vms(&all), client.nodes(), client.templates())?;
        let vms = vms.value.into_iter().flat_map(|vm| vm_words(&vm.name));
        let nodes = nodes.value.into_iter().map(|node| format!("node/{}", node.name));
        let templates = templates.value.into_iter().map(|template| format!("template/{}", template.name));
        Ok(vms.chain(nodes).chain(templates).collect())
    })
}

pub(crate) fn contexts() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| {
        let settings = Settings::load().unwrap_or_default();
        beginning(typed, settings.contexts.keys().map(ToString::to_string))
    })
}

/// Columns of the list that the command prints, after the last comma.
pub(crate) fn columns() -> ArgValueCompleter {
    ArgValueCompleter::new(|typed: &OsStr| {
        let typed = typed.to_string_lossy();
        let (before, last) = typed.rsplit_once(',').map_or(("", &*typed), |(before, last)| (before, last));
        let before = if before.is_empty() { String::new() } else { format!("{before},") };
        let known = columns_of(&line()).iter().map(|column| column.head.to_lowercase());
        known
            .filter(|name| name.starts_with(last))
            .map(|name| CompletionCandidate::new(before.clone() + &name))
            .collect()
    })
}

fn columns_of(line: &[String]) -> &'static [Column] {
    let has = |words: &[&str]| line.iter().any(|word| words.contains(&word.as_str()));
    if has(&["node"]) {
        Node::COLUMNS
    } else if has(&["template"]) {
        Template::COLUMNS
    } else if has(&["events", "history", "audit"]) {
        waifud_api::event::Event::COLUMNS
    } else {
        Vm::COLUMNS
    }
}

type Names = Result<Vec<String>, ClientError>;

fn names(ask: impl AsyncFn(Client) -> Names + Send + Sync + 'static) -> ArgValueCompleter {
    ArgValueCompleter::new(move |typed: &OsStr| {
        let found = client(&line()).and_then(|client| in_time(ask(client))).unwrap_or_default();
        beginning(typed, found)
    })
}

fn beginning(typed: &OsStr, words: impl IntoIterator<Item = String>) -> Vec<CompletionCandidate> {
    let typed = typed.to_string_lossy();
    words.into_iter().filter(|word| word.starts_with(&*typed)).map(CompletionCandidate::new).collect()
}

fn in_time(asked: impl Future<Output = Names>) -> Option<Vec<String>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let found = runtime.block_on(async { tokio::time::timeout(DEADLINE, asked).await });
    // Does not wait for a DNS lookup that is still running.
    runtime.shutdown_background();
    found.ok()?.ok()
}

/// The command line to complete, which the shell passes after `--`.
fn line() -> Vec<String> {
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    words.skip_while(|word| word != "--").skip(2).collect()
}

/// A client for the cluster that the incomplete command line selects.
fn client(line: &[String]) -> Option<Client> {
    let command = Global::augment_args(clap::Command::new("waifuctl"));
    let global = Global::from_arg_matches(&command.try_get_matches_from(endpoint_options(line)).ok()?).ok()?;
    let environment = Environment::read();
    let target = Target::of(&global, &environment, &Settings::load().ok()?).ok()?;
    target.client(&global, &environment).ok()
}

/// The program's name and the global options that select the API endpoint.
fn endpoint_options(line: &[String]) -> Vec<String> {
    const OPTIONS: [&str; 5] = ["-H", "--host", "--context", "--token-file", "--ca-file"];
    let mut words = vec!["waifuctl".to_owned()];
    let mut rest = line.iter();
    while let Some(word) = rest.next() {
        if OPTIONS.contains(&word.as_str()) {
            words.extend(rest.next().map(|value| [word.clone(), value.clone()]).into_iter().flatten());
        } else if OPTIONS.iter().any(|option| word.strip_prefix(option).is_some_and(|rest| rest.starts_with('='))) {
            words.push(word.clone());
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn incomplete_line_selects_the_cluster() {
        let shown = |line: &str| endpoint_options(&words(line)).join(" ");
        assert_eq!(shown("show w"), "waifuctl");
        assert_eq!(shown("-H https://n1 show --ca-file=x w"), "waifuctl -H https://n1 --ca-file=x");
        assert_eq!(shown("show --context"), "waifuctl", "the value is not there yet");
    }

    #[test]
    fn columns_match_the_command() {
        assert_eq!(columns_of(&words("node ls --columns"))[2].head, "ROLE");
        assert_eq!(columns_of(&words("ls --columns"))[1].head, "STATUS");
    }
}
