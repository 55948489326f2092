//! Decides which problems have lasted long enough and which are over, and words the messages. Pure.

use crate::ports::Notice;
use serde_json::json;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use waifud_api::time::Time;
use waifud_model::{
    alert::{Alert, AlertChange},
    time::Timestamp,
};

/// So that a problem that comes and goes is one alert.
const WELL_FOR: Duration = Duration::from_mins(5);
/// More alerts of one kind at once than this share a message.
const SINGLY: usize = 3;
/// The kind that is an event, and so has no end.
pub(super) const FAILOVER: &str = "failover";

#[derive(Debug, Clone)]
pub(super) struct Problem {
    pub(super) alert: Alert,
    /// How long it must last.
    pub(super) after: Duration,
    /// What it means, and what to do.
    pub(super) body: String,
}

#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) problems: Vec<Problem>,
    /// The keys of the open alerts that this node judges, and whose matter it can see. Unknown is not well.
    pub(super) judged: BTreeSet<String>,
    pub(super) has_quorum: bool,
}

/// Since when each problem without an alert has lasted, and since when each open alert has been well.
#[derive(Debug, Default)]
pub(super) struct Watch(BTreeMap<(String, bool), Timestamp>);

impl Watch {
    pub(super) fn look(
        &mut self,
        found: &Found,
        open: &BTreeMap<String, Alert>,
        now: Timestamp,
    ) -> (Vec<AlertChange>, Vec<Notice>) {
        let before = std::mem::take(&mut self.0);
        let mut since = |key: (String, bool)| {
            let since = before.get(&key).map_or(now, |since| now.min(*since));
            self.0.insert(key, since);
            since
        };
        let mut changes = Vec::new();
        let mut parts = BTreeMap::<_, Vec<_>>::new();
        let problems: BTreeMap<_, _> = found.problems.iter().map(|problem| (problem.alert.key(), problem)).collect();
        for (key, Problem { alert, after, body }) in problems.iter().filter(|(key, _)| !open.contains_key(*key)) {
            let alert = Alert { since: since((key.clone(), false)), ..alert.clone() };
            if now.since(alert.since) >= *after {
                parts.entry((false, alert.kind.clone())).or_default().push((alert.clone(), body.clone()));
                changes.push(AlertChange::Open(alert));
            }
        }
        for (key, alert) in open.iter().filter(|(key, _)| found.judged.contains(*key) && !problems.contains_key(*key)) {
            let ended = since((key.clone(), true));
            let is_told = ![Alert::OFF, FAILOVER].contains(&alert.kind.as_str());
            if is_told && now.since(ended) < WELL_FOR {
                continue;
            }
            if is_told {
                let body = format!("It lasted {}.", span(ended.since(alert.since)));
                parts.entry((true, alert.kind.clone())).or_default().push((alert.clone(), body));
            }
            changes.push(AlertChange::Close(alert.clone()));
        }
        let notices = parts.iter().flat_map(|((is_over, _), all)| {
            all.chunks(if all.len() > SINGLY { all.len() } else { 1 }).map(|some| notice(some, *is_over))
        });
        (changes, notices.collect())
    }
}

fn notice(all: &[(Alert, String)], is_over: bool) -> Notice {
    let (first, body) = &all[0];
    let (word, state) = if is_over { ("over: ", "resolved") } else { ("", "firing") };
    let (more, body) = match all.len() - 1 {
        0 => (String::new(), body.clone()),
        more => {
            let subjects: Vec<_> = all.iter().map(|(alert, _)| alert.subject.as_str()).collect();
            (format!(", and {more} more like this"), format!("{body}\n\n{}", subjects.join("\n")))
        }
    };
    let keys: Vec<_> = all.iter().map(|(alert, _)| alert.key()).collect();
    let since = Time(first.since);
    let fields =
        json!({ "event": "alert", "alert": first.kind, "state": state, "key": keys[0], "keys": keys, "since": since });
    Notice { subject: format!("waifud: {word}{}{more}", first.subject), body, fields }
}

fn span(time: Duration) -> String {
    match time.as_secs().div_ceil(60) {
        minutes @ ..120 => format!("{minutes} min"),
        minutes @ ..2880 => format!("{} h", minutes / 60),
        minutes => format!("{} days", minutes / 1440),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_model::alert::Judge;

    /// Looks once a minute. `!` is so many problems, `.` is well, `?` is unknown, and `r` restarts the node.
    fn messages(count: usize, course: &str) -> Vec<String> {
        let mut watch = Watch::default();
        let mut open = BTreeMap::new();
        let mut messages = Vec::new();
        let problem = |part: usize| {
            let kind = "down".to_owned();
            let subject = format!("p{part}");
            let alert = Alert { kind, judge: Judge::Leader, part: part.to_string(), subject, since: Timestamp(0) };
            Problem { alert, after: Duration::from_mins(2), body: "look".to_owned() }
        };
        for (minute, sign) in (0..).zip(course.chars()) {
            if sign == 'r' {
                watch = Watch::default();
                continue;
            }
            let problems = if sign == '!' { (0..count).map(problem).collect() } else { Default::default() };
            let judged = if sign == '?' { Default::default() } else { open.keys().cloned().collect() };
            let found = Found { problems, judged, has_quorum: true };
            let (changes, notices) = watch.look(&found, &open, Timestamp(minute * 60_000));
            for change in changes {
                let after = change.after(open.remove(&change.alert().key()));
                open.extend(after.map(|alert| (alert.key(), alert)));
            }
            messages.extend(notices.iter().map(|notice| format!("{minute} {}: {:.17}", notice.subject, notice.body)));
        }
        messages
    }

    #[test]
    fn lasting_problem_is_told_once_and_its_end_too() {
        assert_eq!(messages(1, "!!.!!.!!"), [""; 0]);
        assert_eq!(
            messages(1, "!!!!r!!!....!??????......"),
            ["2 waifud: p0: look", "24 waifud: over: p0: It lasted 19 min."]
        );
    }

    #[test]
    fn many_problems_of_one_kind_share_a_message() {
        assert_eq!(messages(3, "!!!").len(), 3);
        assert_eq!(messages(4, "!!!"), ["2 waifud: p0, and 3 more like this: look\n\np0\np1\np2\np3"]);
    }
}
