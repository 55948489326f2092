//! `waifud` for witnesses: the same program without the code that needs libvirt.

mod cli;

use std::process::ExitCode;

fn main() -> ExitCode {
    cli::main(None)
}
