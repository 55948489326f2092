//! Reads the configuration file and passes it to [`parse`]. The only place in `config` that accesses the disk.

use super::{
    Config, ConfigError,
    parse::{Given, parse},
};
use std::{
    fmt, io,
    path::{Path, PathBuf},
};
use waifud_common::text;

/// The default configuration file. It need not exist.
pub const DEFAULT_FILE: &str = "/etc/waifud/waifud.toml";

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("{path} cannot be read")]
    File { path: PathBuf, source: io::Error },
    /// It contains errors; all of them are listed.
    #[error("{}", Lines(.0))]
    Wrong(Vec<ConfigError>),
}

struct Lines<'a>(&'a [ConfigError]);

impl fmt::Display for Lines<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, error) in self.0.iter().enumerate() {
            if i > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{error}")?;
        }
        Ok(())
    }
}

/// Reads `file`, or the default one if it exists, and overrides it with variables and flags. The error lists all wrong
/// settings.
pub fn load(file: Option<&Path>, variables: Vec<Given>, flags: Vec<Given>) -> Result<Config, LoadError> {
    let path = file.unwrap_or(Path::new(DEFAULT_FILE));
    let failed = |source| LoadError::File { path: path.to_owned(), source };
    let bytes = match std::fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if file.is_none() && error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(source) => return Err(failed(source)),
    };
    let text = text::decode(&bytes).map_err(|error| failed(io::Error::new(io::ErrorKind::InvalidData, error)))?;
    parse(path, &text::unix_lines(&text), variables, flags).map_err(LoadError::Wrong)
}
