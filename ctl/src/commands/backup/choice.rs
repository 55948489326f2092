//! How users name a backup: `VM`, `VM@WHEN`, or the beginning of its id.

use crate::{context::Context, exit::Failure, time};
use std::str::FromStr;
use waifud_api::{
    backup::{Backup, BackupsQuery},
    event::Since,
    exit::Exit,
};
use waifud_common::nearest::nearest;
use waifud_model::name::{NameError, VmName};

/// Shorter words are never ids, so that `30d` is a time span.
const ID_MIN: usize = 6;
const LATEST: &str = "latest";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Choice {
    /// A VM, or without `when` perhaps an id.
    word: String,
    /// An id, a time, a time span before now, or `latest`.
    when: Option<String>,
}

impl FromStr for Choice {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let (word, when) = text.split_once('@').map_or((text, None), |(word, when)| (word, Some(when.to_owned())));
        if !is_id(word) {
            word.parse::<VmName>()?;
        }
        Ok(Self { word: word.to_owned(), when })
    }
}

/// A path in a backup: `VM[@WHEN]:/PATH`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FileChoice {
    pub(super) backup: Choice,
    pub(super) path: String,
}

impl FromStr for FileChoice {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        // A time has colons too, but no slash.
        let (backup, path) = text.split_once(":/").unwrap_or((text.trim_end_matches(':'), ""));
        Ok(Self { backup: backup.parse()?, path: format!("/{path}") })
    }
}

fn is_id(word: &str) -> bool {
    word.len() >= ID_MIN && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn missing(message: String) -> Failure {
    Failure::ended(Exit::NotFound, message, "waifuctl backup list")
}

impl Choice {
    pub(super) async fn find(&self, context: &Context) -> Result<Backup, Failure> {
        self.find_in(context, &context.value(context.client.backups(&BackupsQuery::default()).await?))
    }

    pub(super) fn find_in(&self, context: &Context, all: &[Backup]) -> Result<Backup, Failure> {
        let (found, warning) = self.among(all)?;
        warning.iter().for_each(|warning| context.hint(&format!("warning: {warning}")));
        Ok(found)
    }

    /// The same among `all`, but refuses a VM alone, which could also mean all its backups.
    pub(super) fn exactly(&self, all: &[Backup]) -> Result<Backup, Failure> {
        let Self { word, when } = self;
        if when.is_none() && all.iter().any(|backup| backup.is_of(word)) {
            return Err(Failure::Usage(format!("name one backup of {word}: {word}@{LATEST}, {word}@WHEN, or its id")));
        }
        self.among(all).map(|(found, _)| found)
    }

    /// Finds it in a list that has the oldest first. A time means the last usable backup that is not later.
    /// Also returns the warning of [`Backup::passed_over`].
    fn among(&self, all: &[Backup]) -> Result<(Backup, Option<String>), Failure> {
        let Self { word, when } = self;
        let mut own: Vec<_> = all.iter().filter(|backup| backup.is_of(word)).collect();
        let until = match when.as_deref() {
            None if own.is_empty() && is_id(word) => return Ok((by_id(all.iter(), word)?, None)),
            _ if own.is_empty() => {
                let names = all.iter().filter_map(|backup| backup.vm.as_ref().map(VmName::as_str));
                let guess = nearest(word, names).map(|name| format!("; did you mean \"{name}\"?")).unwrap_or_default();
                return Err(missing(format!("there is no backup of {word}{guess}")));
            }
            Some(id) if is_id(id) => {
                return by_id(own.into_iter(), id).map(|found| (found, None)).map_err(|failure| {
                    match by_id(all.iter(), id) {
                        Ok(_) => missing(format!("backup {id} is not one of {word}; name it by its id alone")),
                        Err(_) => failure,
                    }
                });
            }
            None | Some(LATEST) => None,
            Some(text) => match time::moment(text, time::now()) {
                Ok(Since::Time(until)) => Some(until),
                _ => {
                    return Err(Failure::Usage(format!(
                        "{text:?} is not an id, a time such as \"2026-03-01 12:00\", or an age such as 2d"
                    )));
                }
            },
        };
        // Another VM may have had the name before.
        let has_present = own.iter().any(|backup| !backup.former);
        // Those of other clusters count only for a VM that has no backup of this one.
        let is_intact = |backup: &Backup| !backup.deleting && backup.damage.is_none();
        let has_own = own.iter().any(|backup| is_intact(backup) && !backup.foreign && backup.former != has_present);
        // Lists show times without their milliseconds.
        let is_in_time = |backup: &Backup| until.is_none_or(|until| backup.created_at.0.0 / 1000 <= until.0.0 / 1000);
        own.retain(|backup| is_intact(backup) && is_in_time(backup) && !(has_own && backup.foreign));
        if let Some(found) = own.iter().rfind(|backup| backup.former != has_present) {
            let others =
                all.iter().filter(|other| other.is_of(word) && other.former == found.former && is_in_time(other));
            return Ok(((*found).clone(), found.passed_over(others)));
        }
        let limit = until.map(|until| format!(" from before {}", time::clock(until))).unwrap_or_default();
        let earlier = own.last().map(|backup| format!("; {} is of an earlier VM with that name", backup.short_id()));
        Err(missing(format!("{word} has no intact backup{limit}{}", earlier.unwrap_or_default())))
    }
}

fn by_id<'a>(all: impl Iterator<Item = &'a Backup>, prefix: &str) -> Result<Backup, Failure> {
    let prefix = prefix.to_ascii_lowercase();
    match all.filter(|backup| backup.id.to_string().starts_with(&prefix)).collect::<Vec<_>>()[..] {
        [] => Err(missing(format!("there is no backup {prefix}"))),
        [one] => Ok(one.clone()),
        _ => Err(Failure::Usage(format!("several backups begin with {prefix}; give more digits"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn backup(digit: char, day: u8, more: &serde_json::Value) -> Backup {
        let mut fields = json!({
            "id": digit.to_string().repeat(64), "target": "nas", "vm": "db", "former": false, "node": "n1", "scheduled": true,
            "created_at": format!("2026-03-0{day}T12:00:00.500Z"), "guest": "off", "disks": {}, "size": 0, "added": 0, "deleting": false
        });
        fields.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn choice_finds_the_last_intact_backup_of_the_present_vm() {
        let all = [
            backup('a', 1, &json!({})),
            backup('b', 2, &json!({})),
            backup('c', 3, &json!({ "damage": "a pack is missing" })),
            backup('d', 4, &json!({ "former": true })),
            backup('e', 5, &json!({ "vm": "renamed" })),
        ];
        let found = |text: &str| {
            text.parse::<Choice>().unwrap().among(&all).map(|(backup, _)| backup.short_id()).map_err(|e| e.to_string())
        };
        assert!(found("db@eeeeeeee").unwrap_err().contains("is not one of db"));
        for (text, id) in [
            ("db", "b"),
            ("db@latest", "b"),
            ("db@1d", "b"),
            ("db@2026-03-01T12:00:00Z", "a"),
            ("db@cccccc", "c"),
            ("dddddd", "d"),
        ] {
            assert_eq!(found(text), Ok(id.repeat(8)), "{text}");
        }
        assert_eq!(found("dbs"), Err("there is no backup of dbs; did you mean \"db\"?".to_owned()));
        assert!(found("db@2020-01-01T00:00:00Z").is_err() && found("db@812").is_err());
        assert!("db".parse::<Choice>().unwrap().exactly(&all).is_err());
    }

    #[test]
    fn path_follows_a_time_with_colons() {
        let FileChoice { backup, path } = "db@2026-03-01 12:00:/etc/a:b".parse().unwrap();
        assert_eq!((backup.when.as_deref(), path.as_str()), (Some("2026-03-01 12:00"), "/etc/a:b"));
        assert_eq!("db".parse::<FileChoice>().unwrap().path, "/");
    }
}
