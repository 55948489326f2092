//! Backups, their targets, schedules and files as table rows and details.

use crate::{
    output::{Cell, Column, Details, Row, Style, Tone},
    time::clock,
};
use waifud_api::backup::{Backup, BackupEntry, BackupSchedule, BackupStatus, BackupTarget};
use waifud_model::{
    backup::{Coverage, Damage, short_id},
    name::VmName,
    scope::Scope,
};

/// Stands for the cluster's state where a VM is expected. No VM has such a name.
const CLUSTER: &str = "(cluster)";

pub(super) fn booted(status: &BackupStatus, style: &Style) -> Cell {
    match &status.boot_test {
        Some(test) if test.has_failed() => Cell { text: test.result.clone(), tone: Tone::Bad },
        _ => style.since(status.booted_at).into(),
    }
}

fn whose(vm: Option<&VmName>) -> String {
    vm.map_or(CLUSTER, VmName::as_str).to_owned()
}

pub(crate) fn label(backup: &Backup) -> String {
    format!("{}@{}", whose(backup.vm.as_ref()), backup.short_id())
}

fn time(backup: &Backup, style: &Style) -> String {
    if style.human { clock(backup.created_at) } else { backup.created_at.to_string() }
}

fn state(backup: &Backup) -> Cell {
    let (text, tone) = match backup {
        Backup { deleting: true, .. } => ("deleting", Tone::Warn),
        Backup { outside_scope: true, .. } => ("outside scope", Tone::Warn),
        _ if backup.damage() == Some(Damage::Vanished) => ("vanished", Tone::Bad),
        Backup { damage: Some(_), .. } => ("damaged", Tone::Bad),
        Backup { boot_test: Some(test), .. } if test.has_failed() => ("unbootable", Tone::Bad),
        Backup { booted_at: Some(_), .. } => ("booted", Tone::Good),
        Backup { verified_at: Some(_), .. } => ("verified", Tone::Good),
        _ => ("complete", Tone::Plain),
    };
    Cell { text: text.to_owned(), tone }
}

const fn kind(backup: &Backup) -> &'static str {
    match backup {
        Backup { foreign: true, .. } => "foreign",
        Backup { scheduled: true, .. } => "scheduled",
        _ => "manual",
    }
}

impl Row for Backup {
    const COLUMNS: &'static [Column] = &[
        Column::text("ID"),
        Column::text("VM"),
        Column::text("TIME"),
        Column::text("TARGET"),
        Column::text("KIND"),
        Column::number("SIZE"),
        Column::number("ADDED"),
        Column::text("STATE"),
        Column::wide("GUEST"),
        Column::wide("NODE"),
        Column::wide("COPY-OF"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let gone = if self.former && style.human { " (gone)" } else { "" };
        vec![
            self.name().into(),
            (whose(self.vm.as_ref()) + gone).into(),
            time(self, style).into(),
            self.target.as_str().into(),
            kind(self).into(),
            style.size(self.size).into(),
            style.size(self.added).into(),
            state(self),
            self.guest.as_str().into(),
            self.node.as_str().into(),
            Cell::or_dash(self.copy_of.map(short_id)),
        ]
    }

    fn name(&self) -> String {
        self.short_id()
    }
}

pub(crate) fn details(backup: &Backup, style: &Style) -> Details {
    let remedy = match backup.damage() {
        Some(Damage::Vanished) => "find out who deleted it; then: waifuctl backup delete --vanished",
        Some(damage) if damage.differs() => {
            "keep it; to compare its files with those of the guest: waifuctl backup restore ID --as NAME"
        }
        _ => "make a new backup, which stores the damaged data again; verify the others; then delete this one",
    };
    Details::default()
        .with("id", backup.id)
        .with("vm", whose(backup.vm.as_ref()))
        .with("time", time(backup, style))
        .with("target", &backup.target)
        .with("kind", kind(backup))
        .with_some("copy of", backup.copy_of.map(short_id))
        .with("node", &backup.node)
        .with_some("guest", backup.vm.as_ref().map(|_| &backup.guest))
        .with_each("disks", backup.disks.iter().map(|(file, size)| format!("{file} ({})", style.size(*size))))
        .with("added", style.size(backup.added))
        .with("state", state(backup).text)
        .with_some("verified", backup.verified_at.map(clock))
        .with_some("booted", backup.booted_at.map(clock))
        .with_some("boot test", backup.boot_test.as_ref().map(|test| format!("{}: {test}", clock(test.at))))
        .with_each("damage", backup.damage.iter().flat_map(|damage| [damage.as_str(), remedy]))
}

impl Row for BackupStatus {
    const COLUMNS: &'static [Column] = &[
        Column::text("VM"),
        Column::text("NODE"),
        Column::text("STATE"),
        Column::text("EVERY"),
        Column::text("NEWEST"),
        Column::text("VERIFIED"),
        Column::text("BOOTED"),
        Column::text("PROBLEM"),
        Column::text("NEXT"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let devices = Vec::from_iter(self.left_out.iter().map(ToString::to_string)).join(", ");
        let left_out = (!devices.is_empty()).then(|| format!("its backups leave out {devices}"));
        let unbooted = self.boot_test.as_ref().filter(|test| test.reason.is_some()).map(ToString::to_string);
        let tone = if self.state == Coverage::Ok.as_str() { Tone::Good } else { Tone::Warn };
        vec![
            self.name().into(),
            Cell::or_dash(self.node.as_ref()),
            Cell { text: self.state.clone(), tone },
            Cell::or_dash(self.every),
            style.since(self.newest.as_ref().map(|newest| newest.created_at)).into(),
            style.since(self.verified_at).into(),
            booted(self, style),
            Cell::or_dash(
                [&self.lost, &self.failure, &self.unreachable, &unbooted, &left_out].into_iter().flatten().next(),
            ),
            Cell::or_dash(self.next_at.map(|at| style.until(at))),
        ]
    }

    fn name(&self) -> String {
        whose(self.vm.as_ref())
    }
}

impl Row for BackupTarget {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("LOCATION"),
        Column::number("BACKUPS"),
        Column::number("RATE"),
        Column::text("SHEET"),
        Column::text("PRUNED"),
        Column::text("PROBLEM"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let (text, tone) = if self.sheet_confirmed { ("kept", Tone::Plain) } else { ("unconfirmed", Tone::Warn) };
        vec![
            self.name().into(),
            self.location.as_str().into(),
            self.backups.to_string().into(),
            Cell::or_dash(self.rate.map(|rate| style.size(rate))),
            Cell { text: text.to_owned(), tone },
            match &self.pruning {
                Some(node) => format!("now, by {node}").into(),
                None if self.read_only => "read-only".into(),
                None => style.since(self.pruned_at).into(),
            },
            Cell::or_dash(self.unreachable.as_ref().or(self.problem.as_ref())),
        ]
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}

impl Row for BackupSchedule {
    const COLUMNS: &'static [Column] = &[
        Column::text("FOR"),
        Column::text("TARGET"),
        Column::text("EVERY"),
        Column::text("KEEP"),
        Column::text("AT"),
        Column::text("NEXT"),
        Column::text("VERIFY"),
        Column::text("BOOT-TEST"),
        Column::text("COPY-TO"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        vec![
            self.name().into(),
            Cell::or_dash(self.target.as_ref()),
            Cell::or_dash(self.every),
            Cell::or_dash(self.keep),
            Cell::or_dash(self.at),
            Cell::or_dash(self.next_at.map(|at| style.until(at))),
            Cell::or_dash(self.verify_at),
            Cell::or_dash(self.boot_test),
            Cell::or_dash(self.copy_to.as_ref()),
        ]
    }

    fn name(&self) -> String {
        match &self.labels {
            Some(labels) if labels.is_empty() => "all VMs".to_owned(),
            Some(labels) => Scope::new(labels.clone()).to_string(),
            None => whose(self.vm.as_ref()),
        }
    }
}

impl Row for BackupEntry {
    const COLUMNS: &'static [Column] = &[
        Column::text("NAME"),
        Column::text("KIND"),
        Column::number("SIZE"),
        Column::text("MODE"),
        Column::text("MODIFIED"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let modified = self.modified_at.map(|at| if style.human { clock(at) } else { at.to_string() });
        vec![
            self.name().into(),
            self.kind.as_str().into(),
            style.size(self.size).into(),
            Cell::or_dash(self.mode.as_ref()),
            Cell::or_dash(modified),
        ]
    }

    fn name(&self) -> String {
        self.name.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::vm::tests::style;

    #[test]
    fn backup_that_differs_is_kept_despite_further_damage() {
        let why = || "a pack is missing".to_owned();
        for (damage, is_kept) in
            [(Damage::Differs, true), (Damage::BrokenAndDiffers(why()), true), (Damage::Broken(why()), false)]
        {
            let backup = serde_json::json!({
                "id": "1".repeat(64), "target": "nas", "vm": "db", "former": false, "node": "n1",
                "created_at": "2026-03-01T12:00:00Z", "scheduled": true, "guest": "off", "disks": {}, "size": 1, "added": 1,
                "deleting": false, "damage": damage
            });
            let shown = details(&serde_json::from_value(backup).unwrap(), &style(true)).render();
            assert_eq!((shown.contains("keep it;"), shown.contains("then delete")), (is_kept, !is_kept), "{shown}");
        }
    }
}
