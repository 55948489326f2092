//! Prints results to stdout and everything else to stderr. The only place of this binary that prints.
#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command line prints")]

use std::error::Error;
use tracing_subscriber::{EnvFilter, fmt::format::FmtSpan};
use waifud_common::causes::Causes;

pub(super) fn result(text: &str) {
    println!("{text}");
}

pub(super) fn hint(text: &str) {
    eprintln!("{text}");
}

/// Prints an error and its causes, without causes that only repeat the text before.
pub(super) fn error(error: &dyn Error) {
    eprintln!("waifud: {:#}", Causes(error));
}

/// The default log filter. openraft warns of every heartbeat to an unreachable node, several times a second, and boringtun of every packet
/// from an unknown sender. The modules that watch members and peers log what matters of both. jiff warns a dozen times in each backup
/// on a machine without time zones. After a node's restart, chitchat warns for minutes that it sends the old run's state again.
const QUIET: &str = "info,openraft=error,boringtun=off,chitchat=warn,chitchat::state=error,rustic_core=warn,jiff=error";

/// Logs to stderr, which systemd records. `WAIFUD_LOG` sets the filter (in the format of tracing's `EnvFilter`).
pub(super) fn log_to_stderr() {
    let filter = EnvFilter::try_from_env("WAIFUD_LOG").unwrap_or_else(|_| EnvFilter::new(QUIET));
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_span_events(FmtSpan::NONE)
        .with_writer(std::io::stderr)
        .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
        .init();
}

/// `1 VM`, or `2 VMs`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
