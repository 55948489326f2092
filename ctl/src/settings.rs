//! The user's configuration, `$XDG_CONFIG_HOME/waifu/config.toml`: contexts and default options.
//!
//! Tokens and certificates are in separate files in the same directory, readable only by their owner, so that the configuration can
//! be shown to others. Nothing here connects to a cluster.

use crate::{exit::Failure, time::parse_span, typed::Format};
use clap::ValueEnum as _;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    env, fmt, io,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};
use waifud_api::client::Endpoint;
use waifud_common::{files, text::decode};

/// The directory and the name of the configuration file.
const DIR: &str = "waifu";
const FILE: &str = "config.toml";

/// The content of the configuration file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Settings {
    /// The default context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<ContextName>,
    #[serde(default, skip_serializing_if = "Defaults::is_empty")]
    pub(crate) defaults: Defaults,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) contexts: BTreeMap<ContextName, SavedContext>,
}

/// A context: how to reach a cluster, and with which token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedContext {
    /// Its endpoints; the first that answers is used.
    pub(crate) hosts: Vec<Host>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ca_file: Option<PathBuf>,
    /// The jump host for `ssh` if there is no direct route to the guests: `[user@]host[:port]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) jump: Option<String>,
}

/// Default options. The field names are the keys of `config set`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Defaults {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    output: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(default, rename = "ssh-keys", skip_serializing_if = "Option::is_none")]
    ssh_keys: Option<String>,
}

/// A key of `config set`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Key {
    /// Output format on a terminal: table, wide, json, yaml, csv, name
    Output,
    /// How long to wait: 90s, 5m, 1h
    Timeout,
    /// User for ssh, if neither the VM nor its template determines one
    User,
    /// File with the OpenSSH public keys for new VMs
    SshKeys,
}

impl Key {
    pub(crate) const ALL: [Self; 4] = [Self::Output, Self::Timeout, Self::User, Self::SshKeys];

    /// The key as the user types it.
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Output => "output",
            Self::Timeout => "timeout",
            Self::User => "user",
            Self::SshKeys => "ssh-keys",
        }
    }

    fn check(self, value: &str) -> Result<(), String> {
        match self {
            Self::Output => {
                let known = || Format::value_variants().iter().filter_map(|form| form.to_possible_value());
                let words = || known().map(|form| form.get_name().to_owned()).collect::<Vec<_>>().join(", ");
                Format::from_str(value, false).map(drop).map_err(|_| format!("{value:?} is not one of {}", words()))
            }
            Self::Timeout => parse_span(value).map(drop),
            Self::User if value.parse::<waifud_model::template::UserName>().is_ok() => Ok(()),
            Self::User => Err(format!("{value:?} is not a user name")),
            // It is read from any directory.
            Self::SshKeys if Path::new(value).is_absolute() => Ok(()),
            Self::SshKeys => Err(format!("{value:?} is not an absolute path")),
        }
    }
}

impl Defaults {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn get(&self, key: Key) -> Option<&str> {
        match key {
            Key::Output => self.output.as_deref(),
            Key::Timeout => self.timeout.as_deref(),
            Key::User => self.user.as_deref(),
            Key::SshKeys => self.ssh_keys.as_deref(),
        }
    }

    pub(crate) fn set(&mut self, key: Key, value: Option<String>) -> Result<(), Failure> {
        if let Some(value) = &value {
            key.check(value).map_err(|why| Failure::Usage(format!("{}: {why}", key.word())))?;
        }
        match key {
            Key::Output => self.output = value,
            Key::Timeout => self.timeout = value,
            Key::User => self.user = value,
            Key::SshKeys => self.ssh_keys = value,
        }
        Ok(())
    }

    pub(crate) fn output(&self) -> Option<Format> {
        self.output.as_deref().and_then(|word| Format::from_str(word, false).ok())
    }

    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.timeout.as_deref().and_then(|text| parse_span(text).ok())
    }
}

/// The name of a context, also used for its files.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct ContextName(String);

impl FromStr for ContextName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let good = (1..=63).contains(&text.len()) && text.chars().all(fits) && !text.starts_with(['.', '-']);
        let refuse = || format!("{text:?} is not a context name; use 1 to 63 letters, digits, -, _ and .");
        if good { Ok(Self(text.to_owned())) } else { Err(refuse()) }
    }
}

impl TryFrom<String> for ContextName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<ContextName> for String {
    fn from(name: ContextName) -> Self {
        name.0
    }
}

impl fmt::Display for ContextName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// An endpoint, stored as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Host(pub(crate) Endpoint);

impl TryFrom<String> for Host {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map(Self).map_err(|e: waifud_api::client::EndpointError| e.to_string())
    }
}

impl From<Host> for String {
    fn from(host: Host) -> Self {
        host.0.to_string()
    }
}

impl Settings {
    /// Reads the file. If there is none, nothing is set.
    pub(crate) fn load() -> Result<Self, Failure> {
        let Some(path) = config_dir().map(|dir| dir.join(FILE)) else { return Ok(Self::default()) };
        match std::fs::read(&path) {
            Ok(bytes) => {
                let read = decode(&bytes).map_err(|error| error.to_string()).and_then(|text| Self::read(&text));
                read.map_err(|why| Failure::Usage(format!("{}: {why}", path.display())))
            }
            Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            Err(source) => Err(Failure::File { path: path.display().to_string(), source }),
        }
    }

    fn read(text: &str) -> Result<Self, String> {
        let settings: Self = toml::from_str(text).map_err(|e| e.to_string().trim_end().to_owned())?;
        for key in Key::ALL {
            settings.defaults.get(key).map_or(Ok(()), |value| key.check(value))?;
        }
        Ok(settings)
    }

    /// Replaces the file atomically.
    pub(crate) fn save(&self) -> Result<(), Failure> {
        let text = toml::to_string_pretty(self).map_err(|e| Failure::Usage(e.to_string()))?;
        write_private(FILE, text.as_bytes()).map(drop)
    }

    pub(crate) fn place(&self, name: &ContextName) -> Result<&SavedContext, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            let known: Vec<_> = self.contexts.keys().map(ToString::to_string).collect();
            let message = match waifud_common::nearest::nearest(&name.0, known.iter().map(String::as_str)) {
                Some(near) => format!("there is no context {name}; did you mean {near}?"),
                None if known.is_empty() => format!("there is no context {name}; there are no contexts"),
                None => format!("there is no context {name}; there are {}", known.join(", ")),
            };
            Failure::ended(waifud_api::exit::Exit::NotFound, message, "waifuctl context list")
        })
    }
}

/// The configuration directory; none if the user has no home directory.
pub(crate) fn config_dir() -> Option<PathBuf> {
    base("XDG_CONFIG_HOME", ".config")
}

/// The directory for state such as known hosts; none if the user has no home directory.
pub(crate) fn state_dir() -> Option<PathBuf> {
    base("XDG_STATE_HOME", ".local/state")
}

fn base(variable: &str, under_home: &str) -> Option<PathBuf> {
    // The XDG specification requires that relative paths are ignored.
    let given = env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    let home = || env::var_os("HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    Some(given.or_else(|| Some(home()?.join(under_home)))?.join(DIR))
}

/// Writes a file in the configuration directory, readable only by its owner, and returns its path.
pub(crate) fn write_private(name: &str, bytes: &[u8]) -> Result<PathBuf, Failure> {
    let dir = config_dir().ok_or_else(|| {
        Failure::Usage("there is no configuration directory: neither XDG_CONFIG_HOME nor HOME is set".to_owned())
    })?;
    let path = dir.join(name);
    // The user may have chosen another mode for a directory that exists.
    let ready = if dir.exists() { Ok(()) } else { files::private_dir(&dir) };
    ready
        .and_then(|()| files::replace(&path, bytes))
        .map_err(|source| Failure::File { path: path.display().to_string(), source })?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn settings_round_trip() {
        let text = "current = \"home\"\n\n[defaults]\noutput = \"wide\"\ntimeout = \"10m\"\n\n[contexts.home]\nhosts = [\n    \"https://n1:7443\",\n    \"unix:/run/waifud/api.sock\",\n]\ntoken_file = \"/x/home.token\"\n";
        let settings = Settings::read(text).unwrap();
        assert_eq!(toml::to_string_pretty(&settings).unwrap(), text);
        assert_eq!(settings.defaults.output(), Some(Format::Wide));
        assert_eq!(settings.defaults.timeout(), Some(Duration::from_secs(600)));
        assert_eq!(Settings::read("").unwrap(), Settings::default());
    }

    #[test]
    fn invalid_settings_are_reported_with_their_line() {
        expect![[r#"
            TOML parse error at line 2, column 1
              |
            2 | outptu = "wide"
              | ^^^^^^
            unknown field `outptu`, expected one of `output`, `timeout`, `user`, `ssh-keys`"#]]
        .assert_eq(&Settings::read("[defaults]\noutptu = \"wide\"\n").unwrap_err());
        for bad in [
            "[defaults]\noutput = \"xml\"",
            "[defaults]\ntimeout = \"soon\"",
            "[defaults]\nssh-keys = \"id_ed25519.pub\"",
            "[contexts.a]\nhosts = [\"n1\"]",
            "[contexts.\"../a\"]\nhosts = []",
            "current = \"\"",
        ] {
            assert!(Settings::read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn unknown_context_suggests_a_similar_name() {
        let settings = Settings::read("[contexts.home]\nhosts = []\n[contexts.work]\nhosts = []").unwrap();
        let message = |name: &str| settings.place(&name.parse().unwrap()).unwrap_err().to_string();
        assert_eq!(message("hoem"), "there is no context hoem; did you mean home?");
        assert_eq!(message("elsewhere"), "there is no context elsewhere; there are home, work");
    }
}
