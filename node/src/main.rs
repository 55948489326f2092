//! `waifud`: the daemon and its commands. The library does the work.

mod panel;

use std::process::ExitCode;
use waifud_node::{cli, daemon::Hosting};

fn main() -> ExitCode {
    cli::main(Some(Hosting::libvirt()), panel::file)
}
