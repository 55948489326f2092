//! `waifud` for witnesses: the same program without the code that needs libvirt.

use std::process::ExitCode;

fn main() -> ExitCode {
    waifud_node::cli::main(None)
}
