//! `waifuctl`, the command line of waifud: sends requests to a node's API and shows the results.
//!
//! Data goes to stdout, everything else to stderr, and scripts rely on the exit codes. This crate must not depend on Raft, libvirt
//! or the daemon's files, and makes no decisions about the cluster: the server checks permissions, places VMs, and suggests
//! corrections for mistyped names.
//!
//! The modules form layers. A module may import its own layer and those to its left; `layers.rs` checks this.
//!
//! ```text
//!   options ◄── context ◄── output ◄── views ◄── wait ◄── commands ◄── cli
//!
//!   options   exit, guest, options, panel, peer, private_key, route, saved_context, settings, terminal, time, typed
//!   context   ca_file, checksum, confirm, context, documents, edit, endpoint, progress, secret, shell
//!   output    console, output
//!   views     complete, views, watch
//!   wait      app, apply, image, import, wait
//!   commands  commands, grammar, help, hints, managed
//!   cli       cli, dispatch
//! ```

mod app;
mod apply;
mod ca_file;
mod checksum;
mod cli;
mod commands;
mod complete;
mod confirm;
mod console;
mod context;
mod dispatch;
mod documents;
mod edit;
mod endpoint;
mod exit;
mod grammar;
mod guest;
mod help;
mod hints;
mod image;
#[cfg(test)]
mod layers;
pub mod managed;
mod options;
mod output;
mod panel;
mod peer;
mod private_key;
mod progress;
mod route;
mod saved_context;
mod secret;
mod settings;
mod shell;
mod terminal;
mod time;
mod typed;
mod views;
mod wait;
mod watch;

use clap::FromArgMatches as _;
use cli::Cli;
use std::{ffi::OsString, process::ExitCode};
use waifud_api::exit::Exit;

/// Runs a command; the first argument is the program's name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    if complete::answer(args.iter().cloned(), Cli::tree) {
        return ExitCode::SUCCESS;
    }
    let words: Vec<_> = args.iter().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let args = grammar::with_snapshot_apart(args, Cli::tree);
    let mut command = help::command(Cli::tree());
    if !words.iter().any(|word| word == "--help") {
        command = help::brief(command);
    }
    let terminal = output::Terminal::detect();
    let for_vm = |vm: &_| Cli::from_arg_matches(&grammar::for_vm(Cli::tree(), vm).try_get_matches_from(&args)?);
    let ran = command.try_get_matches_from_mut(&args).and_then(|matches| {
        let exit = if let Some(selection) = grammar::selection(&command, &matches) {
            let global = options::Global::from_arg_matches(&matches)?;
            execute(dispatch::run_each(&global, &selection, for_vm, terminal), terminal)
        } else {
            execute(dispatch::run(Cli::from_arg_matches(&matches)?, terminal, None), terminal)
        };
        Ok(if exit == Exit::Closed && only_shows(&matches) { Exit::Done } else { exit })
    });
    let exit = match ran {
        Ok(exit) => exit,
        Err(mut error) => {
            hints::advise(&mut error, &words, &Cli::tree());
            // clap prints help to stdout and usage errors to stderr. A failure to print cannot be reported.
            let _ = error.print();
            if error.use_stderr() { Exit::Usage } else { Exit::Done }
        }
    };
    ExitCode::from(exit.code())
}

/// Whether the command has done its work if its reader wants no more, as in `list | head`. Any other command may have left
/// something undone, or have a verdict in its exit code.
fn only_shows(matches: &clap::ArgMatches) -> bool {
    const NAMES: &str = "audit completions events files help history inventory ip list logs ps show status top version";
    match matches.subcommand() {
        Some((_, inner)) if inner.subcommand().is_some() => only_shows(inner),
        Some((name, _)) => NAMES.split(' ').any(|known| known == name),
        None => false,
    }
}

fn execute(work: impl Future<Output = Result<Exit, exit::Failure>>, terminal: output::Terminal) -> Exit {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(work),
        Err(error) => Err(exit::Failure::Io { what: "the runtime", source: error }),
    };
    match result {
        Ok(exit) => exit,
        Err(failure) => exit::report(&failure, terminal),
    }
}
