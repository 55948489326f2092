//! `waifud` for witnesses: the same program without the code that needs libvirt.

mod panel;

use std::process::ExitCode;

fn main() -> ExitCode {
    waifud_node::cli::main(None, panel::file)
}
