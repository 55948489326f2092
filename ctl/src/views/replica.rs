//! Replicas of VMs, and the plans of failovers.

use crate::output::{Cell, Column, Row, Style, Tone, short_span};
use waifud_api::{
    replica::{FailoverPlan, Protection, Replica},
    safety::Origins,
    vm::Vm,
};
use waifud_model::{lease::LASTS, vm::Desired};

impl Row for FailoverPlan {
    const COLUMNS: &'static [Column] =
        &[Column::text("NAME"), Column::text("FROM"), Column::text("TO"), Column::text("AGE"), Column::text("LOST")];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let until_silent = self.at.zip(self.silent_since).map(|(at, silent)| short_span(at.age(silent)));
        let lost = match until_silent {
            _ if self.owner_answers => "nothing: its node answers, and stops the guest first".to_owned(),
            _ if self.still_runs => "what is in its guest's memory: that still reaches its pool".to_owned(),
            _ if self.on_ceph => "nothing: its disks are in a shared pool".to_owned(),
            Some(span) => format!("the writes of the {span} until {} fell silent, and any since", self.from),
            None => "the writes since then".to_owned(),
        };
        vec![
            self.vm.to_string().into(),
            self.from.to_string().into(),
            self.to.to_string().into(),
            style.since(self.at).into(),
            Cell {
                text: lost,
                tone: if self.owner_answers || (self.on_ceph && !self.still_runs) { Tone::Good } else { Tone::Warn },
            },
        ]
    }

    fn name(&self) -> String {
        self.vm.to_string()
    }
}

/// The time between two rounds, as users write it.
pub(crate) fn interval(seconds: u32) -> String {
    let units = [(3600, 'h'), (60, 'm')];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds.is_multiple_of(*length)).unwrap_or((1, 's'));
    format!("{}{unit}", seconds / length)
}

/// The warning before a replica ends whose node may not have returned since a failover.
pub(crate) fn lost_writes(Vm { name, status, .. }: &Vm) -> Option<String> {
    let Replica { node, .. } = status.replica.as_ref().filter(|replica| replica.at.is_none())?;
    Some(format!(
        "if {name} has failed over from {node}, only {node} has its last writes from before. They stay in its disks there, and \
         come back as a snapshot only if it gets the replica again"
    ))
}

/// What a user agrees to with an automatic failover to a replica.
pub(crate) fn terms(Vm { name, node, status, .. }: &Vm) -> Vec<String> {
    let most = status.protection.as_ref().and_then(|protection| protection.max_loss);
    let Some((Replica { node: other, every, .. }, most)) = status.replica.as_ref().zip(most) else { return Vec::new() };
    let lease = LASTS.as_secs();
    let too_low =
        format!("warning: with a round every {}, that limit keeps it from failing over at times", interval(*every));
    let mut lines = vec![
        format!("if {node} is lost, {name} starts on {other}, and loses at most {most} s of writes"),
        format!(
            "it is cut off the network when waifud on {node} has reached neither {other} nor a quorum for {lease} s"
        ),
    ];
    lines.extend((most <= u64::from(*every) + lease).then_some(too_low));
    lines
}

pub(crate) fn protection(protection: &Protection, style: &Style) -> String {
    let since =
        protection.since.map(|at| format!(" {} {}", if style.human { "for" } else { "since" }, style.since(Some(at))));
    match (&protection.why, protection.max_loss) {
        // The time is that of the last lease. The reason may have changed since.
        (Some(why), _) => format!("not ready to fail over{}; the present reason: {why}", since.unwrap_or_default()),
        (None, most) => format!("ready to fail over; that loses at most {} s", most.unwrap_or(0)),
    }
}

/// Which of a VM's values follow the safety rules, and which are switched off.
pub(crate) fn origins(origins: &Origins, style: &Style) -> Vec<String> {
    let names = |names: &[String]| names.join(", ").replace(Origins::REPLICA, "replica").replace('_', " ");
    let lines = [
        origins.unmet.as_ref().map(|why| format!("less safe than was asked: {why}")),
        (!origins.by_rule.is_empty()).then(|| format!("by a rule: {}", names(&origins.by_rule))),
        (!origins.off.is_empty()).then(|| format!("switched off for this VM: {}", names(&origins.off))),
        origins.awaited_replica.map(|every| format!("it waits for a new replica, every {}", interval(every))),
        origins.replica_ends_at.map(|at| format!("no rule asks for its replica, which is deleted {}", style.until(at))),
    ];
    lines.into_iter().flatten().collect()
}

/// The state of a VM's replica and lease in a few words, and whether that is as promised.
pub(crate) fn summary(Vm { status, desired, .. }: &Vm, style: &Style) -> Option<(String, bool)> {
    let age = status.replica.as_ref().map(|replica| short(replica, style));
    match status.protection.as_ref().filter(|_| *desired != Desired::Stopped) {
        Some(Protection { silenced: Some(_), .. }) => Some(("cut off the network".to_owned(), false)),
        Some(Protection { protected: true, .. }) => age.map(|(age, _)| (format!("ready to fail over; {age}"), true)),
        Some(lacking) => Some((protection(lacking, style), false)),
        None => age,
    }
}

/// Its age in a few words, and whether that is as promised.
fn short(replica: &Replica, style: &Style) -> (String, bool) {
    match replica.stale_at {
        None => ("no complete replica".to_owned(), false),
        Some(stale_at) if stale_at < style.now => (format!("stale replica: {} old", style.since(replica.at)), false),
        Some(_) => (format!("replica {} old", style.since(replica.at)), true),
    }
}

pub(crate) fn details(replica: &Replica, style: &Style) -> String {
    let every = interval(replica.every);
    let age = match replica.at {
        None => "no complete copy is known".to_owned(),
        Some(at) if !style.human => format!("of {at}"),
        Some(_) if short(replica, style).1 => format!("{} old", style.since(replica.at)),
        Some(_) => format!("stale: {} old", style.since(replica.at)),
    };
    let problem = replica.problem.as_ref().map(|why| format!("; the last round failed: {why}")).unwrap_or_default();
    let next = replica.next_node.as_ref().map(|node| format!("; moving to {node}")).unwrap_or_default();
    format!("on {}, every {every}; {age}{next}{problem}", replica.node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::vm::tests::style;

    #[test]
    fn reason_is_not_dated_by_the_loss_of_protection() {
        let lacking = serde_json::json!({ "protected": false, "since": "2026-03-01T12:00:00Z", "why": "it is moving" });
        let text = protection(&serde_json::from_value(lacking).unwrap(), &style(false));
        assert!(
            text.starts_with("not ready to fail over since ") && text.ends_with("; the present reason: it is moving"),
            "{text}"
        );
    }
}
