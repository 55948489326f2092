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
pub(super) const NODE_DOWN: &str = "node_down";
pub(super) const NO_QUORUM: &str = "no_quorum";

#[derive(Debug, Clone)]
pub(super) struct Problem {
    pub(super) alert: Alert,
    /// How long it must last.
    pub(super) after: Duration,
    /// What it means, and what to do.
    pub(super) body: String,
    /// The subject of a message that it shares with other problems.
    pub(super) headline: Option<String>,
    /// The doctor's findings with this name or word take the place of the body.
    pub(super) topic: Option<String>,
}

impl Problem {
    pub(super) const fn new(alert: Alert, after: Duration, body: String) -> Self {
        Self { alert, after, body, headline: None, topic: None }
    }
}

#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) problems: Vec<Problem>,
    /// The keys of the open alerts that this node judges, and whose matter it can see. Unknown is not well.
    pub(super) judged: BTreeSet<String>,
    pub(super) has_quorum: bool,
    /// A sentence that tells this cluster from others.
    pub(super) cluster: String,
}

/// A problem to report, or its end.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) problem: Problem,
    is_over: bool,
}

/// A problem without an alert. It may have had breaks that were shorter than [`WELL_FOR`].
#[derive(Debug, Clone, Copy)]
struct Spell {
    began: Timestamp,
    /// Without the breaks.
    lasted: Duration,
    seen: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Watch {
    spells: BTreeMap<String, Spell>,
    /// Since when each open alert has been well.
    well: BTreeMap<String, Timestamp>,
    looked: Timestamp,
}

impl Watch {
    pub(super) fn look(
        &mut self,
        found: &Found,
        open: &BTreeMap<String, Alert>,
        now: Timestamp,
    ) -> (Vec<AlertChange>, Vec<Report>) {
        let (step, well) = (now.since(std::mem::replace(&mut self.looked, now)), std::mem::take(&mut self.well));
        let problems: BTreeMap<_, _> = found.problems.iter().map(|problem| (problem.alert.key(), problem)).collect();
        self.spells.retain(|key, spell| problems.contains_key(key) || now.since(spell.seen) < WELL_FOR);
        let mut new = Vec::new();
        for (key, problem) in &problems {
            // All nodes share this key, so that of another node, which may be over, must not hide a new one.
            let old = open.get(key);
            if old.is_some_and(|old| old.kind != NO_QUORUM || old.subject == problem.alert.subject) {
                self.spells.remove(key);
                continue;
            }
            let spell = self.spells.entry(key.clone()).and_modify(|spell| spell.lasted += step);
            let spell = spell.or_insert(Spell { began: now, lasted: Duration::ZERO, seen: now });
            (spell.began, spell.seen) = (spell.began.min(now), now);
            new.push((*problem, *spell, old));
        }
        // Problems that share a headline go together, or the later ones would send the same text again.
        let due = new.iter().filter(|(problem, spell, _)| spell.lasted >= problem.after);
        let headlines: BTreeSet<_> = due.filter_map(|(problem, ..)| problem.headline.clone()).collect();
        let (mut changes, mut reports) = (Vec::new(), Vec::new());
        for (problem, spell, old) in new {
            if spell.lasted >= problem.after || problem.headline.as_ref().is_some_and(|text| headlines.contains(text)) {
                let mut problem = Problem::clone(problem);
                problem.alert.since = spell.began;
                if now.since(spell.began) > spell.lasted {
                    problem.body += &format!("\n\nThis has come and gone for {}.", span(now.since(spell.began)));
                }
                changes.extend(old.cloned().map(AlertChange::Close));
                changes.push(AlertChange::Open(problem.alert.clone()));
                reports.push(Report { problem, is_over: false });
            }
        }
        for (key, alert) in open.iter().filter(|(key, _)| found.judged.contains(*key) && !problems.contains_key(*key)) {
            let ended = *self.well.entry(key.clone()).or_insert(well.get(key).map_or(now, |since| now.min(*since)));
            let is_told = ![Alert::OFF, FAILOVER].contains(&alert.kind.as_str());
            if is_told && now.since(ended) < WELL_FOR {
                continue;
            }
            if is_told {
                let body = format!("It lasted {}.", span(ended.since(alert.since)));
                reports.push(Report { problem: Problem::new(alert.clone(), Duration::ZERO, body), is_over: true });
            }
            changes.push(AlertChange::Close(alert.clone()));
        }
        (changes, reports)
    }
}

/// `cluster` ends each message.
pub(super) fn notices(reports: &[Report], cluster: &str) -> Vec<Notice> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for Report { problem, is_over } in reports {
        let kind = if problem.headline.is_some() { None } else { Some(&problem.alert.kind) };
        groups.entry((*is_over, &problem.headline, kind)).or_default().push(problem);
    }
    let mut notices = Vec::new();
    for ((is_over, headline, _), mut all) in groups {
        // The message is named after the alert whose end is reported too.
        all.sort_by_key(|problem| problem.alert.kind != NODE_DOWN);
        for some in all.chunks(if all.len() > SINGLY || headline.is_some() { all.len() } else { 1 }) {
            notices.push(notice(some, is_over, cluster));
        }
    }
    notices
}

fn notice(all: &[&Problem], is_over: bool, cluster: &str) -> Notice {
    let Problem { alert: first, body, headline, .. } = all[0];
    let (word, state) = if is_over { ("over: ", "resolved") } else { ("", "firing") };
    let (subject, body) = match (headline, all.len() - 1) {
        (Some(headline), _) => (headline.clone(), body.clone()),
        (None, 0) => (first.subject.clone(), body.clone()),
        (None, more) => {
            let subjects: Vec<_> = all.iter().map(|problem| problem.alert.subject.as_str()).collect();
            (format!("{}, and {more} more like this", first.subject), format!("{body}\n\n{}", subjects.join("\n")))
        }
    };
    let keys: Vec<_> = all.iter().map(|problem| problem.alert.key()).collect();
    let since = Time(first.since);
    let kinds: BTreeSet<_> = all.iter().map(|problem| &problem.alert.kind).collect();
    let fields = json!({
        "event": "alert", "alert": first.kind, "alerts": kinds, "state": state, "key": keys[0], "keys": keys, "since": since,
    });
    let body = format!("{}\n\n{cluster}", body.trim_end());
    Notice { subject: format!("waifud: {word}{subject}"), body, fields }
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
            Problem::new(alert, Duration::from_mins(2), "look".to_owned())
        };
        for (minute, sign) in (0..).zip(course.chars()) {
            if sign == 'r' {
                watch = Watch::default();
                continue;
            }
            let problems = if sign == '!' { (0..count).map(problem).collect() } else { Default::default() };
            let judged = if sign == '?' { Default::default() } else { open.keys().cloned().collect() };
            let found = Found { problems, judged, has_quorum: true, cluster: String::new() };
            let (changes, reports) = watch.look(&found, &open, Timestamp(minute * 60_000));
            for change in changes {
                let after = change.after(open.remove(&change.alert().key()));
                open.extend(after.map(|alert| (alert.key(), alert)));
            }
            messages.extend(
                notices(&reports, "")
                    .iter()
                    .map(|notice| format!("{minute} {}: {}", notice.subject, notice.body.trim_end())),
            );
        }
        messages
    }

    #[test]
    fn lasting_problem_is_told_once_and_its_end_too() {
        assert_eq!(messages(1, "!!.....!!.....!!"), [""; 0]);
        assert_eq!(
            messages(1, "!!!!r!!!....!??????......"),
            ["2 waifud: p0: look", "24 waifud: over: p0: It lasted 19 min."]
        );
    }

    #[test]
    fn problem_that_comes_and_goes_is_told() {
        assert_eq!(messages(1, "!.!.!.!.!."), ["4 waifud: p0: look\n\nThis has come and gone for 4 min."]);
    }

    #[test]
    fn quorum_that_another_node_loses_is_news() {
        let of = |subject: &str| {
            let (kind, part, subject) = (NO_QUORUM.to_owned(), String::new(), subject.to_owned());
            Alert { kind, judge: Judge::Leader, part, subject, since: Timestamp(1) }
        };
        let open = BTreeMap::from([(of("").key(), of("n3 has no quorum"))]);
        for (subject, count) in [("n3 has no quorum", 0), ("n1 has no quorum", 1)] {
            let problems = vec![Problem::new(of(subject), Duration::ZERO, String::new())];
            let (changes, reports) =
                Watch::default().look(&Found { problems, ..Found::default() }, &open, Timestamp(9));
            let after = changes.iter().fold(open.values().next().cloned(), |open, change| change.after(open));
            assert_eq!((reports.len(), after.unwrap().subject.as_str()), (count, subject));
        }
    }

    #[test]
    fn lost_host_sends_one_text() {
        let of = |kind: &str| {
            let (kind, part, subject) = (kind.to_owned(), String::new(), String::new());
            let alert = Alert { kind, judge: Judge::Leader, part, subject, since: Timestamp(0) };
            let headline = Some("n2 is lost.".to_owned());
            Problem { headline, ..Problem::new(alert, Duration::from_mins(4), String::new()) }
        };
        let (mut watch, open) = (Watch::default(), BTreeMap::new());
        let mut found = Found { problems: vec![of(NODE_DOWN)], ..Found::default() };
        watch.look(&found, &open, Timestamp(0));
        found.problems.push(of(FAILOVER));
        let (changes, reports) = watch.look(&found, &open, Timestamp(240_000));
        let [notice] = &notices(&reports, "")[..] else { panic!("{reports:?}") };
        assert_eq!((changes.len(), &notice.fields["alert"]), (2, &json!(NODE_DOWN)));
        assert_eq!(notice.fields["alerts"], json!([FAILOVER, NODE_DOWN]));
    }

    #[test]
    fn many_problems_of_one_kind_share_a_message() {
        assert_eq!(messages(3, "!!!").len(), 3);
        assert_eq!(messages(4, "!!!"), ["2 waifud: p0, and 3 more like this: look\n\np0\np1\np2\np3"]);
    }
}
