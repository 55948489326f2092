//! The table of `safety`, and its rules.

use super::backup::booted;
use crate::output::{Cell, Column, Row, Style, Tone};
use waifud_api::{
    object::SafetyRuleSpec,
    safety::{SafetyState, Survivor, VmSafety},
};
use waifud_model::firewall::spelled;

impl Row for VmSafety {
    const COLUMNS: &'static [Column] = &[
        Column::text("VM"),
        Column::text("NODE"),
        Column::text("SAFETY"),
        Column::text("LOSES"),
        Column::text("STARTS"),
        Column::text("BACKUP"),
        Column::text("VERIFIED"),
        Column::text("BOOTED"),
        Column::text("ADVICE"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let tone = match self.state {
            SafetyState::Safe => Tone::Good,
            SafetyState::Healing | SafetyState::None => Tone::Warn,
            SafetyState::Short => Tone::Bad,
        };
        let since = format!("{}{}", if style.human { "" } else { "since " }, style.since(self.loses_since));
        let loses = match self.survives_in {
            None => "everything".to_owned(),
            Some(Survivor::Ceph) => "nothing (Ceph)".to_owned(),
            Some(Survivor::Nfs) => "nothing (NFS)".to_owned(),
            Some(Survivor::Replica) => format!("{since} (replica)"),
            Some(Survivor::Backup) => format!("{since} (backup)"),
        };
        let starts = match (&self.starts_on, self.survives_in) {
            (Some(node), _) if self.automatic => format!("on {node}, by itself"),
            (Some(node), _) => format!("on {node}, by failover"),
            (None, Some(_)) if self.loses_quorum => "after waifud recover".to_owned(),
            (None, Some(Survivor::Backup)) => "by backup restore".to_owned(),
            (None, _) => "nowhere".to_owned(),
        };
        let advice = match (&self.why, &self.to_do) {
            (Some(why), Some(to_do)) => Some(format!("{why}. To do: {to_do}")),
            (why, to_do) => why.clone().or(to_do.clone()),
        };
        vec![
            self.name().into(),
            self.node.as_str().into(),
            Cell { text: self.state.to_string(), tone },
            loses.into(),
            starts.into(),
            style.since(self.backup.newest.as_ref().map(|newest| newest.created_at)).into(),
            style.since(self.backup.verified_at).into(),
            booted(&self.backup, style),
            Cell::or_dash(advice),
        ]
    }

    fn name(&self) -> String {
        self.vm.to_string()
    }
}

impl Row for SafetyRuleSpec {
    const COLUMNS: &'static [Column] =
        &[Column::text("VMS"), Column::text("REPLICA"), Column::text("FAILOVER"), Column::text("MAX-LOSS")];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        vec![
            self.name().into(),
            Cell::or_dash(self.replica.as_ref()),
            Cell::or_dash(self.failover),
            Cell::or_dash(self.max_loss),
        ]
    }

    fn name(&self) -> String {
        covered(self)
    }
}

pub(crate) fn covered(rule: &SafetyRuleSpec) -> String {
    rule.labels.as_ref().map_or_else(|| "all VMs".to_owned(), spelled)
}

/// What a rule asks for; empty if that is nothing.
pub(crate) fn rule_terms(rule: &SafetyRuleSpec) -> String {
    let parts = [
        rule.replica.as_ref().map(|every| format!("replica every {every}")),
        rule.failover.map(|policy| format!("{policy} failover")),
        rule.max_loss.map(|most| format!("max loss {most}")),
    ];
    Vec::from_iter(parts.into_iter().flatten()).join(", ")
}
