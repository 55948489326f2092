//! `waifud`: the daemon and its commands. The library does the work.

mod cli;

use std::process::ExitCode;
use waifud_node::daemon::Hosting;

fn main() -> ExitCode {
    cli::main(Some(Hosting::LIBVIRT))
}
