//! Converts text to a [`Config`]. Pure. Must report all errors, not only the first.

use super::{Advertise, Config, ConfigError, KEYS, Key, Place, pools};
use std::path::Path;
use toml::de::{DeTable, DeValue};
use waifud_common::nearest::nearest;

/// A value given outside of the file.
#[derive(Debug, Clone)]
pub struct Given {
    pub key: &'static Key,
    pub place: Place,
    /// Its text, separated by commas if the setting is a list.
    pub text: String,
}

impl Given {
    /// Reads the environment variables of all settings with the look-up function `variable`.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Vec<Self> {
        let given = |key: &'static Key| {
            let name = key.variable();
            variable(&name).map(|text| Self { key, place: Place::Variable(name), text })
        };
        KEYS.iter().filter_map(given).collect()
    }

    fn values(&self) -> Vec<String> {
        if self.key.list {
            self.text.split(',').map(str::trim).filter(|v| !v.is_empty()).map(str::to_owned).collect()
        } else {
            vec![self.text.clone()]
        }
    }
}

/// Parses the file's `text` and overrides it with `variables` and then `flags`. Returns all errors, in the order file,
/// variables, flags, whole configuration.
pub fn parse(path: &Path, text: &str, variables: Vec<Given>, flags: Vec<Given>) -> Result<Config, Vec<ConfigError>> {
    let mut config = Config::default();
    let mut errors = Vec::new();
    let file = File { path, text };
    let (table, broken) = DeTable::parse_recoverable(text);
    for error in &broken {
        let at = error.span().map_or(0, |span| span.start);
        let line = 1 + text.bytes().take(at).filter(|byte| *byte == b'\n').count();
        let cause = waifud_common::text::false_space_near(text, line).filter(|(found, _)| *found == line);
        let message =
            cause.map_or_else(|| error.message().to_owned(), |(_, cause)| format!("{}: {cause}", error.message()));
        errors.push(ConfigError { place: file.place(at), message });
    }
    // If the file is not valid TOML, the recovered part would only give errors that follow from the first.
    if broken.is_empty() {
        file.apply(table.get_ref(), &mut config, &mut errors);
    }
    for given in variables.iter().chain(&flags) {
        if let Err(message) = (given.key.set)(&mut config, &given.values()) {
            errors.push(ConfigError { place: given.place.clone(), message });
        }
    }
    // A shorter `election_max` shortens the defaults that must be below it.
    let (cluster, section) = (&mut config.cluster, table.get_ref().get("cluster"));
    for (name, time) in [("heartbeat", &mut cluster.heartbeat), ("election_min", &mut cluster.election_min)] {
        let is_given = section.is_some_and(|section| section.get_ref().get(name).is_some())
            || variables.iter().chain(&flags).any(|given| (given.key.section, given.key.name) == ("cluster", name));
        if !is_given {
            *time = (*time).min(cluster.election_max / 2);
        }
    }
    if errors.is_empty() {
        errors.extend(contradictions(&config).into_iter().map(|message| ConfigError { place: Place::Whole, message }));
    }
    // Raft refuses elections that are faster than the heartbeat. Adjusted here, so that users can set the heartbeat alone.
    config.cluster.election_min = config.cluster.election_min.max(config.cluster.heartbeat);
    if errors.is_empty() { Ok(config) } else { Err(errors) }
}

struct File<'a> {
    path: &'a Path,
    text: &'a str,
}

impl File<'_> {
    fn place(&self, offset: usize) -> Place {
        let before = self.text.get(..offset).unwrap_or(self.text);
        Place::File { path: self.path.to_owned(), line: before.matches('\n').count() + 1 }
    }

    fn apply(&self, table: &DeTable<'_>, config: &mut Config, errors: &mut Vec<ConfigError>) {
        let mut found = Vec::new();
        let mut wrong = |offset, message| found.push((offset, message));
        for (section, content) in table {
            let at = section.span().start;
            let name = section.get_ref().as_ref();
            if name == pools::SECTION {
                config.pools = pools::parse(at, content.get_ref(), &mut wrong);
                continue;
            }
            let known = KEYS.iter().any(|key| key.section == name);
            let Some(content) = content.get_ref().as_table().filter(|_| known) else {
                let sections = KEYS.iter().map(|key| key.section).chain([pools::SECTION]);
                wrong(at, unknown(&format!("there is no section [{name}]"), name, sections));
                continue;
            };
            for (key, value) in content {
                let at = key.span().start;
                let key = key.get_ref().as_ref();
                let Some(known) = KEYS.iter().find(|k| k.section == name && k.name == key) else {
                    let names = KEYS.iter().filter(|k| k.section == name).map(|k| k.name);
                    wrong(at, unknown(&format!("[{name}] has no key {key:?}"), key, names));
                    continue;
                };
                let set = values(known, value.get_ref()).and_then(|values| (known.set)(config, &values));
                if let Err(message) = set {
                    wrong(value.span().start, format!("{}: {message}", known.path()));
                }
            }
        }
        // Tables are sorted by name, but errors should be in the order of the file.
        found.sort();
        errors.extend(found.into_iter().map(|(offset, message)| ConfigError { place: self.place(offset), message }));
    }
}

/// Converts a TOML value to text, so that file, variables and flags are parsed in the same way.
fn values(key: &Key, value: &DeValue<'_>) -> Result<Vec<String>, String> {
    let scalar = |value: &DeValue<'_>| match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) => Ok(number.to_string()),
        DeValue::Boolean(yes) => Ok(yes.to_string()),
        other => Err(format!("expected {}, not {}", key.form, other.type_str())),
    };
    match value {
        DeValue::Array(items) if key.list => items.iter().map(|item| scalar(item.get_ref())).collect(),
        _ if key.list => Err(format!("expected an array, for example [{:?}]", key.form.trim_end_matches(",…"))),
        other => Ok(vec![scalar(other)?]),
    }
}

/// Suggests the most similar name, or else lists all names.
pub(super) fn unknown<'a>(what: &str, given: &str, known: impl Iterator<Item = &'a str>) -> String {
    let mut names: Vec<&str> = known.collect();
    names.sort_unstable();
    names.dedup();
    match nearest(given, &names) {
        Some(name) => format!("{what}; did you mean {name:?}?"),
        None => format!("{what}; there are {}", names.join(", ")),
    }
}

/// Errors in the combination of values that are valid by themselves.
fn contradictions(config: &Config) -> Vec<String> {
    let mut found = pools::overlaps(config);
    if config.api.tls_cert.is_some() != config.api.tls_key.is_some() {
        found.push("[api] tls_cert and tls_key must be given together".to_owned());
    }
    let cluster = &config.cluster;
    if cluster.election_min >= cluster.election_max {
        found.push("[cluster] election_min must be less than election_max".to_owned());
    }
    if cluster.heartbeat * 2 > cluster.election_max {
        found.push(
            "[cluster] election_max must be at least twice the heartbeat, or every lost packet makes an election"
                .to_owned(),
        );
    }
    if let Err(error) = waifud_model::network::check(config.network.cidr, super::SUBNET_PREFIX) {
        found.push(format!("[network] cidr: {error}"));
    }
    if is_nowhere(config.node.advertise.as_ref()) {
        found.push(
            "[node] advertise must be an address and port that peers can reach, not 0.0.0.0 or port 0".to_owned(),
        );
    }
    found
}

/// Whether no other machine can reach this address.
fn is_nowhere(advertise: Option<&Advertise>) -> bool {
    match advertise {
        Some(Advertise::Address(address)) => address.ip().is_unspecified() || address.port() == 0,
        Some(Advertise::Name { port, .. }) => *port == 0,
        None => false,
    }
}
