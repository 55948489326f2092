//! Generates the files that are installed with the program: shell completions, manual pages and systemd units.
//!
//! In: the shell, a unit's name, or a directory. Out: a script or a unit on stdout, or pages of section 8 in the directory. Must not read any file.

use super::args;
use crate::config::DEFAULT_FILE;
use clap::{ArgMatches, Command, parser::ValueSource};
use clap_mangen::Man;
use std::{
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

/// The manual section for administration commands.
const SECTION: &str = "8";

/// The package's files for systemd, by name.
pub(super) const UNITS: [(&str, &str); 12] = [
    ("waifud.service", include_str!("../../package/waifud.service")),
    ("waifud-guests.service", include_str!("../../package/waifud-guests.service")),
    ("waifud-moves.service", include_str!("../../package/waifud-moves.service")),
    ("waifud-reader.socket", include_str!("../../package/waifud-reader.socket")),
    ("waifud-reader@.service", include_str!("../../package/waifud-reader@.service")),
    ("waifud-mount.socket", include_str!("../../package/waifud-mount.socket")),
    ("waifud-mount@.service", include_str!("../../package/waifud-mount@.service")),
    ("waifud-drives.socket", include_str!("../../package/waifud-drives.socket")),
    ("waifud-drives@.service", include_str!("../../package/waifud-drives@.service")),
    ("waifud-update@.service", include_str!("../../package/waifud-update@.service")),
    ("63-waifud.rules", include_str!("../../package/63-waifud.rules")),
    ("zfs.conf", include_str!("../../package/zfs.conf")),
];

#[derive(Debug, thiserror::Error)]
pub(super) enum DocumentError {
    #[error("{path} cannot be written")]
    File { path: PathBuf, source: io::Error },
    #[error("could not write to standard output")]
    Stdout(#[from] io::Error),
    #[error("systemd cannot use the path of this program; install it in /usr/local/bin")]
    Program,
    /// An option that only the other commands use.
    #[error("a unit does not contain --{0}; the service reads its settings from {DEFAULT_FILE}")]
    Setting(String),
}

/// Writes the requested document. None if the command is another one.
pub(super) fn write(matches: &ArgMatches) -> Option<Result<(), DocumentError>> {
    match matches.subcommand()? {
        ("completions", of) => of.get_one("shell").copied().map(completions),
        ("manpage", of) => of.get_one::<PathBuf>("dir").map(|dir| manpage(dir)),
        ("unit", of) => Some(print_unit(of)),
        _ => None,
    }
}

fn print_unit(matches: &ArgMatches) -> Result<(), DocumentError> {
    let mut typed = matches.ids().filter(|id| matches.value_source(id.as_str()) == Some(ValueSource::CommandLine));
    if let Some(option) = typed.find(|id| id.as_str() != "unit") {
        return Err(DocumentError::Setting(option.to_string()));
    }
    let program = std::env::current_exe().map_err(|_| DocumentError::Program)?;
    let mut asked =
        UNITS.iter().filter(|(name, _)| matches.get_one::<String>("unit").is_some_and(|asked| asked == name));
    asked.try_for_each(|(_, text)| Ok(io::stdout().write_all(unit(text, &program)?.as_bytes())?))
}

/// A unit of the package, for a program at another path.
fn unit(text: &str, program: &Path) -> Result<String, DocumentError> {
    // systemd gives spaces, quotes, `%` and `$` a meaning, and the services have their own temporary directories.
    let is_plain = |path: &&str| path.chars().all(|c| c.is_alphanumeric() || "/._-+".contains(c));
    let is_visible = !program.starts_with("/tmp") && !program.starts_with("/var/tmp");
    let program = program.to_str().filter(|path| is_visible && is_plain(path)).ok_or(DocumentError::Program)?;
    let text = text.replace("=/usr/bin/waifud ", &format!("={program} "));
    // These pages come with the package.
    Ok(text.split_inclusive('\n').filter(|line| !line.starts_with("Documentation=")).collect())
}

fn completions(shell: clap_complete::Shell) -> Result<(), DocumentError> {
    Ok(io::stdout().write_all(&script(shell))?)
}

fn script(shell: clap_complete::Shell) -> Vec<u8> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut args::command(), "waifud", &mut script);
    script
}

/// One page for the program, and one for each command.
fn manpage(dir: &Path) -> Result<(), DocumentError> {
    let failed = |path: &Path, source| DocumentError::File { path: path.to_owned(), source };
    fs::create_dir_all(dir).map_err(|e| failed(dir, e))?;
    let mut program = args::command().disable_help_subcommand(true);
    program.build();
    let commands = program.get_subcommands().map(|command| {
        let name = format!("waifud-{}", command.get_name());
        command.clone().display_name(name)
    });
    for page in std::iter::once(program.clone()).chain(commands) {
        let path = dir.join(file_name(&page));
        render(page).and_then(|text| fs::write(&path, text)).map_err(|e| failed(&path, e))?;
    }
    Ok(())
}

fn file_name(page: &Command) -> String {
    format!("{}.{SECTION}", page.get_display_name().unwrap_or(page.get_name()))
}

fn render(page: Command) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    Man::new(page).section(SECTION).render(&mut text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap_complete::Shell;

    #[test]
    fn units_name_the_program_where_it_is() {
        let [daemon, guests, ..] = UNITS.map(|(_, text)| unit(text, "/root/.cargo/bin/waifud".as_ref()).unwrap());
        assert!(daemon.contains("\nExecStart=/root/.cargo/bin/waifud run\n"), "{daemon}");
        assert!(guests.contains("\nExecStop=/root/.cargo/bin/waifud stop-guests\n"), "{guests}");
        assert!(!(daemon + &guests).contains("/usr/bin/waifud"));
        for unusable in ["/home/a b/waifud", "/opt/100%/waifud", "/tmp/waifud"] {
            assert!(matches!(unit(UNITS[0].1, unusable.as_ref()), Err(DocumentError::Program)), "{unusable}");
        }
    }

    #[test]
    fn unit_refuses_settings() {
        let matches = args::command().get_matches_from(["waifud", "unit", "waifud.service", "--data-dir", "/data"]);
        assert!(matches!(write(&matches), Some(Err(DocumentError::Setting(option))) if option == "data-dir"));
    }

    #[test]
    fn every_command_has_a_completion_and_a_page() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let script = String::from_utf8(script(shell)).unwrap();
            assert!(["token-file", "stop-guests", "data-dir"].iter().all(|word| script.contains(word)), "{shell}");
        }
        let dir = tempfile::tempdir().unwrap();
        manpage(&dir.path().join("man")).unwrap();
        let page = |name: &str| fs::read_to_string(dir.path().join("man").join(name)).unwrap();
        assert!(page("waifud.8").contains(r"waifud\-join(8)"), "{}", page("waifud.8"));
        assert!(page("waifud-join.8").contains("token\\-file"));
        assert!(page("waifud-stop-guests.8").contains(".TH waifud-stop-guests 8"), "{}", page("waifud-stop-guests.8"));
    }
}
