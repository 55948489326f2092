//! How users name a backup: `VM`, `VM@WHEN`, or the beginning of its id.

use crate::{context::Context, exit::Failure, time, views::backup::label};
use jiff::{civil::Date, tz::TimeZone};
use std::str::FromStr;
use waifud_api::{
    backup::{Backup, BackupsQuery},
    event::Since,
    exit::Exit,
    time::Time,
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
    /// An id, a day, a time, a time span before now, or `latest`.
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
    /// None without a colon.
    pub(super) path: Option<String>,
}

impl FromStr for FileChoice {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // A time has colons too, but no slash.
        let (backup, path) = text.split_once(":/").unwrap_or((text.trim_end_matches(':'), ""));
        if backup.contains(['/', '\\']) || backup.split('@').next().is_some_and(|name| name.contains(':')) {
            return Err("the path must begin with /, also for Windows: db-1:/srv/docs, or pc-1:/Users/me".to_owned());
        }
        let path = (backup != text).then(|| format!("/{path}"));
        Ok(Self { backup: backup.parse().map_err(|error: NameError| error.to_string())?, path })
    }
}

fn is_id(word: &str) -> bool {
    word.len() >= ID_MIN && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn missing(message: String) -> Failure {
    Failure::ended(Exit::NotFound, message, "waifuctl backup list")
}

/// The moment and the zone in which a day is meant: those of this machine, in which lists show their times too.
struct Calendar {
    now: Time,
    zone: TimeZone,
}

impl Calendar {
    fn here() -> Self {
        Self { now: time::now(), zone: TimeZone::system() }
    }

    fn day(&self, text: &str) -> Option<Date> {
        time::parse_day(text, time::local(self.now, &self.zone).date())
    }

    /// Days are compared as dates, because they do not all have 24 hours or begin at midnight.
    fn day_of(&self, backup: &Backup) -> Date {
        time::local(backup.created_at, &self.zone).date()
    }

    /// `db@5f0c21ab of Tuesday 2026-03-03 03:00:00`
    fn name(&self, backup: &Backup) -> String {
        format!("{} of {}", label(backup), time::local(backup.created_at, &self.zone).strftime("%A %Y-%m-%d %H:%M:%S"))
    }
}

/// The backups of a VM among which the last one is meant.
#[derive(Clone, Copy)]
enum Period {
    Any,
    Until(Time),
    Day(Date),
}

impl Choice {
    /// Finds the backup, and says which one it is.
    pub(super) async fn find(&self, context: &Context) -> Result<Backup, Failure> {
        self.find_in(context, &context.value(context.client.backups(&BackupsQuery::default()).await?))
    }

    pub(super) fn find_in(&self, context: &Context, all: &[Backup]) -> Result<Backup, Failure> {
        let found = self.find_silently(context, all)?;
        context.hint(&format!("using the backup {}", Calendar::here().name(&found)));
        Ok(found)
    }

    /// For commands whose answer has the id and the time of the backup.
    pub(super) fn find_silently(&self, context: &Context, all: &[Backup]) -> Result<Backup, Failure> {
        let (found, warning) = self.among(all, &Calendar::here())?;
        warning.iter().for_each(|warning| context.hint(&format!("warning: {warning}")));
        Ok(found)
    }

    /// The same among `all`, but refuses a VM or a day alone, which could also mean all their backups.
    pub(super) fn exactly(&self, all: &[Backup]) -> Result<Backup, Failure> {
        let Self { word, when } = self;
        if when.is_none() && all.iter().any(|backup| backup.is_of(word)) {
            return Err(Failure::Usage(format!("name one backup of {word}: {word}@{LATEST}, {word}@TIME, or its id")));
        }
        let calendar = Calendar::here();
        let (found, _) = self.among(all, &calendar)?;
        if when.as_deref().is_some_and(|when| calendar.day(when).is_some()) {
            let last = calendar.name(&found);
            return Err(Failure::Usage(format!(
                "a day can have several backups, so give an id or a time; its last is {last}"
            )));
        }
        Ok(found)
    }

    /// Finds it in a list that has the oldest first. A time means the last usable backup that is not later, and a day the last
    /// one of that day. Also returns the warning of [`Backup::passed_over`].
    fn among(&self, all: &[Backup], calendar: &Calendar) -> Result<(Backup, Option<String>), Failure> {
        let Self { word, when } = self;
        let mut own: Vec<_> = all.iter().filter(|backup| backup.is_of(word)).collect();
        let period = match when.as_deref() {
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
            None | Some(LATEST) => Period::Any,
            Some(text) => match (calendar.day(text), time::moment(text, calendar.now)) {
                (Some(day), _) => Period::Day(day),
                (None, Ok(Since::Time(until))) => Period::Until(until),
                _ => {
                    return Err(Failure::Usage(format!(
                        "{text:?} is not an id, a day such as 2026-03-01, yesterday or tuesday, a time such as \
                         \"2026-03-01 12:00\", or an age such as 2d"
                    )));
                }
            },
        };
        // Another VM may have had the name before.
        let has_present = own.iter().any(|backup| !backup.former);
        let is_of_it = |backup: &Backup| backup.former != has_present;
        // Those of other clusters count only for a VM that has no backup of this one.
        let is_intact = |backup: &Backup| !backup.deleting && backup.damage.is_none();
        let has_own = own.iter().any(|backup| is_intact(backup) && !backup.foreign && is_of_it(backup));
        let is_in_time = |backup: &Backup| match period {
            Period::Any => true,
            // Lists show times without their milliseconds.
            Period::Until(until) => backup.created_at.0.0 / 1000 <= until.0.0 / 1000,
            Period::Day(day) => calendar.day_of(backup) == day,
        };
        own.retain(|backup| is_intact(backup) && !(has_own && backup.foreign));
        if let Some(found) = own.iter().rfind(|backup| is_of_it(backup) && is_in_time(backup)) {
            let others = all.iter().filter(|other| other.is_of(word) && is_of_it(other) && is_in_time(other));
            return Ok(((*found).clone(), found.passed_over(others)));
        }
        let limit = match period {
            Period::Any => String::new(),
            Period::Until(until) => format!(" from before {}", time::clock(until)),
            Period::Day(day) => {
                let before = own.iter().rfind(|backup| is_of_it(backup) && calendar.day_of(backup) < day);
                let after = own.iter().find(|backup| is_of_it(backup) && calendar.day_of(backup) > day);
                let neighbours = [("last one before", before), ("first one after", after)].into_iter();
                let named =
                    neighbours.filter_map(|(which, one)| Some(format!("; the {which} is {}", calendar.name(one?))));
                format!(" of {}{}", day.strftime("%A %Y-%m-%d"), String::from_iter(named))
            }
        };
        let earlier = own.iter().rfind(|backup| is_in_time(backup));
        let earlier = earlier.map(|backup| format!("; {} is of an earlier VM with that name", backup.short_id()));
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
            text.parse::<Choice>()
                .unwrap()
                .among(&all, &Calendar::here())
                .map(|(backup, _)| backup.short_id())
                .map_err(|e| e.to_string())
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

    /// Backups around the day of 25 hours on which summer time ends in Berlin. Now is the Wednesday after it.
    fn autumn() -> (Vec<Backup>, Calendar) {
        let times = [
            ('a', "2026-10-24T21:59:59Z"),
            ('b', "2026-10-24T22:00:00Z"),
            ('c', "2026-10-25T22:59:59Z"),
            ('d', "2026-10-27T02:00:00Z"),
            ('e', "2026-10-27T12:00:00Z"),
        ];
        let mut all = Vec::from(times.map(|(digit, at)| backup(digit, 1, &json!({ "created_at": at }))));
        all[4].damage = Some("a pack is missing".to_owned());
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        (all, Calendar { now: "2026-10-27T23:30:00Z".parse().unwrap(), zone })
    }

    #[test]
    fn day_means_its_last_intact_backup_in_the_local_zone() {
        let (all, calendar) = autumn();
        let found = |text: &str| text.parse::<Choice>().unwrap().among(&all, &calendar).unwrap();
        for (text, id) in [("db@saturday", "a"), ("db@2026-10-25", "c"), ("db@tuesday", "d"), ("db@yesterday", "d")] {
            assert_eq!(found(text).0.short_id(), id.repeat(8), "{text}");
        }
        assert!(found("db@tuesday").1.unwrap().contains("eeeeeeee is newer"));
        assert_eq!(found("db@sunday").1, None);
    }

    #[test]
    fn day_without_a_backup_names_its_neighbours() {
        let (all, calendar) = autumn();
        let refusal = |text: &str| text.parse::<Choice>().unwrap().among(&all, &calendar).unwrap_err().to_string();
        assert_eq!(
            refusal("db@monday"),
            "db has no intact backup of Monday 2026-10-26; the last one before is db@cccccccc of Sunday 2026-10-25 23:59:59; \
             the first one after is db@dddddddd of Tuesday 2026-10-27 03:00:00"
        );
        assert!(
            refusal("db@today")
                .ends_with("2026-10-28; the last one before is db@dddddddd of Tuesday 2026-10-27 03:00:00")
        );
    }

    #[test]
    fn deletion_refuses_a_day() {
        let all = [backup('a', 1, &json!({}))];
        let exactly = |when: String| format!("db@{when}").parse::<Choice>().unwrap().exactly(&all);
        let refusal = exactly(Calendar::here().day_of(&all[0]).to_string()).unwrap_err();
        assert!(refusal.exit() == Exit::Usage && refusal.to_string().contains("db@aaaaaaaa"), "{refusal}");
        assert_eq!(exactly(time::clock(all[0].created_at)).unwrap().id, all[0].id);
    }

    #[test]
    fn path_follows_a_time_with_colons() {
        let FileChoice { backup, path } = "db@2026-03-01 12:00:/etc/a:b".parse().unwrap();
        assert_eq!((backup.when.as_deref(), path.as_deref()), (Some("2026-03-01 12:00"), Some("/etc/a:b")));
        assert_eq!(["db", "db:"].map(|text| text.parse::<FileChoice>().unwrap().path), [None, Some("/".to_owned())]);
        for text in ["db:docs", "db@2d:docs/a", r"db:C:\docs", "db:C:/docs"] {
            assert!(text.parse::<FileChoice>().unwrap_err().contains("must begin with /"), "{text}");
        }
    }
}
