//! Finds the panel for rust-embed, and names its directory in `WAIFUD_PANEL_DIR`.
//!
//! It is `web/panel/dist` if that was built. Otherwise, as after `cargo install --git`, npm builds it from a copy of its sources.
//! If that fails too, a stub page takes its place, and `waifuctl doctor` says what to install.

use std::{
    env,
    error::Error,
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

const PANEL: &str = "../web/panel";
const STUB: &str = include_str!("src/panel/stub.html");
const SOURCES: [&str; 5] = ["build.mjs", "package.json", "package-lock.json", "src", "tsconfig.json"];

fn main() -> Result<(), Box<dyn Error>> {
    let mut panel = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join(PANEL);
    if panel.join("dist/index.html").is_file() {
        // Each run of this script recompiles the library. `build.mjs` gives this file a fixed time, so only its absence
        // causes another run. The compiler itself notices when the files in the programs change.
        println!("cargo::rerun-if-changed={PANEL}/dist/index.html");
    } else {
        // Cargo watches it for the panel to appear. A path that is not there would have everything built again each time;
        // where it cannot be made, the sources are read-only and no panel will appear.
        if fs::create_dir_all(panel.join("dist")).is_ok() {
            println!("cargo::rerun-if-changed={PANEL}/dist");
        }
        panel = PathBuf::from(env::var("OUT_DIR")?).join("panel");
        SOURCES.iter().for_each(|source| println!("cargo::rerun-if-changed={PANEL}/{source}"));
        if let Err(error) = build(&panel) {
            println!("cargo::warning=waifud gets no web panel, because npm could not build it: {error}");
            println!("cargo::rustc-env=WAIFUD_PANEL_IS_STUB=1");
            fs::create_dir_all(panel.join("dist"))?;
            fs::write(panel.join("dist/index.html"), STUB)?;
        }
    }
    println!("cargo::rustc-env=WAIFUD_PANEL_DIR={}", panel.join("dist").display());
    Ok(())
}

/// Builds the panel in `dir`, because a build script must not write to the sources.
fn build(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir(dir)?;
    run(Command::new("cp").current_dir(PANEL).arg("-R").args(SOURCES).arg(dir))?;
    run(Command::new("npm").current_dir(dir).args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]))?;
    run(Command::new("npm").current_dir(dir).args(["run", "build"]))
}

fn run(command: &mut Command) -> io::Result<()> {
    let output = command.output()?;
    // A warning of cargo is one line.
    let errors = String::from_utf8_lossy(&output.stderr).replace('\n', " ");
    if output.status.success() { Ok(()) } else { Err(io::Error::other(errors)) }
}
