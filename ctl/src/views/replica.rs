//! Replicas of VMs, and the plans of failovers.

use crate::output::{Cell, Column, Row, Style, Tone, short_span};
use waifud_api::{
    replica::{FailoverPlan, Replica},
    vm::Vm,
};

impl Row for FailoverPlan {
    const COLUMNS: &'static [Column] =
        &[Column::text("NAME"), Column::text("FROM"), Column::text("TO"), Column::text("AGE"), Column::text("LOST")];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let until_silent = self.at.zip(self.silent_since).map(|(at, silent)| short_span(at.age(silent)));
        let lost = match until_silent {
            _ if self.owner_answers => "nothing: its node answers, and stops the guest first".to_owned(),
            _ if self.still_runs => "what is in its guest's memory: that still reaches Ceph".to_owned(),
            _ if self.on_ceph => "nothing: its disks are on Ceph".to_owned(),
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

/// Its age in a few words, and whether that is as promised.
pub(crate) fn short(replica: &Replica, style: &Style) -> (String, bool) {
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
    format!("on {}, every {every}; {age}{problem}", replica.node)
}
