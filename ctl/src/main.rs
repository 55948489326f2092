//! `waifuctl`, the command line of waifud. The code is in the library, so that tests can use it.

fn main() -> std::process::ExitCode {
    waifuctl::run(std::env::args_os().collect())
}
