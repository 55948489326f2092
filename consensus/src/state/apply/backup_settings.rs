//! Commands for the targets and schedules of backups, and for who is notified.

use super::{
    super::{
        events::Changes,
        rows::{self, named},
        rules::{backups as rules, vms},
        stop::Stop,
    },
    Work,
    vms::subject,
};
use waifud_model::{
    alert::AlertChange,
    backup::{Access, BackupSchedule, Notify, Pruning, Target},
    command::Reply,
    event::{EventKind, Subject},
    name::TargetName,
    size::ByteSize,
    storage::{Retention, ScheduleTarget},
    time::Timestamp,
    token::Role,
};

/// Adds an event of the cluster about a target.
pub(super) fn event(work: &mut Work<'_>, target: &TargetName, changes: Changes) -> Result<Reply, Stop> {
    work.events.add(Subject::Cluster, EventKind::Changed, Changes::none().set("backup_target", target).and(changes))?;
    Ok(Reply::Done)
}

pub(super) fn set_target(
    work: &mut Work<'_>,
    name: &TargetName,
    access: &Access,
    repository: &str,
    rate: Option<ByteSize>,
    read_only: bool,
) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    let old = rules::may_set_target(work.view, name, repository)?;
    let changes = Changes::none().diff("read_only", &old.as_ref().is_some_and(|old| old.read_only), &read_only);
    let target = Target {
        name: name.clone(),
        access: access.clone(),
        repository: repository.to_owned(),
        rate,
        read_only,
        sheet_confirmed: old.as_ref().is_some_and(|old| old.sheet_confirmed && old.access == *access),
        pruning: old.map_or_else(|| Pruning { ended_at: work.now, ..Pruning::default() }, |old| old.pruning),
    };
    named::put(work.db, &target)?;
    event(work, name, changes.set("repository", repository))
}

pub(super) fn begin_history(work: &mut Work<'_>, history: u64, at: Timestamp) -> Result<Reply, Stop> {
    work.caller.node()?;
    let mut lineage = work.view.lineage()?;
    if lineage.present() != history {
        lineage.0.push((history, at.max(work.now)));
        named::put(work.db, &lineage)?;
        // The rules in force may have been larger than the state remembers.
        named::all::<Retention>(work.view)?.iter().try_for_each(|retention| named::delete(work.db, retention))?;
        work.events.add(Subject::Cluster, EventKind::Changed, Changes::none().set("history", history))?;
    }
    Ok(Reply::Done)
}

pub(super) fn confirm_sheet(work: &mut Work<'_>, name: &TargetName) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    named::put(work.db, &Target { sheet_confirmed: true, ..rules::find_target(work.view, name)? })?;
    event(work, name, Changes::none().set("sheet_confirmed", true))
}

pub(super) fn remove_target(work: &mut Work<'_>, name: &TargetName) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    named::delete(work.db, &rules::find_target(work.view, name)?)?;
    for schedule in work.view.backup_schedules()? {
        if schedule.target == *name {
            named::delete(work.db, &schedule)?;
        } else if schedule.writes_to(name) {
            named::put(work.db, &BackupSchedule { copy_to: None, ..schedule })?;
        }
    }
    for failure in work.view.failed_backups()?.iter().filter(|failure| failure.target == *name) {
        named::delete(work.db, failure)?;
    }
    for backup in work.view.backups()?.iter().filter(|backup| backup.target == *name) {
        rows::backup::delete(work.db, backup.id)?;
    }
    work.events.add(Subject::Cluster, EventKind::Changed, Changes::none().unset("backup_target", name))?;
    Ok(Reply::Done)
}

pub(super) fn set_schedule(
    work: &mut Work<'_>,
    target: &TargetName,
    vms: Option<&ScheduleTarget>,
    new: Option<&BackupSchedule>,
) -> Result<Reply, Stop> {
    work.caller.at_least(if vms.is_some() { Role::Operator } else { Role::Admin })?;
    rules::find_target(work.view, target)?;
    new.map_or(Ok(()), |new| rules::may_schedule(work.view, new))?;
    let old = named::one::<BackupSchedule>(work.view, &rows::backup::schedule_name(target, vms))?;
    let shown = |schedule: Option<&BackupSchedule>| match schedule {
        Some(all @ BackupSchedule { every, keep, at, verify_at, .. }) => {
            let verify = verify_at.map(|at| format!(", verify at {at}")).unwrap_or_default();
            let runs = waifud_model::storage::describe(*every, at.map(|at| at.times), *keep);
            format!("to {target} {runs}{verify}{}", all.safeguards())
        }
        None => "none".to_owned(),
    };
    let changes = Changes::none().diff("backup_schedule", &shown(old.as_ref()), &shown(new));
    let (about, changes) = match vms {
        Some(ScheduleTarget::Vm(id)) => (subject(&vms::find_changeable(work.view, *id, None)?), changes),
        Some(labels) => (Subject::Cluster, changes.set("labels", labels)),
        None => (Subject::Cluster, changes),
    };
    old.iter().try_for_each(|old| named::delete(work.db, old))?;
    new.into_iter().try_for_each(|new| named::put(work.db, new))?;
    work.events.add(about, EventKind::Changed, changes)?;
    Ok(Reply::Done)
}

pub(super) fn set_notify(work: &mut Work<'_>, notify: &Notify) -> Result<Reply, Stop> {
    work.caller.at_least(Role::Admin)?;
    named::put(work.db, notify)?;
    let ways = [
        notify.webhook.as_ref().map(|_| "webhook"),
        notify.mail.as_ref().map(|_| "mail"),
        notify.ntfy.as_ref().map(|_| "ntfy"),
        notify.heartbeat.as_ref().map(|_| "heartbeat"),
    ];
    let ways = ways.into_iter().flatten().collect::<Vec<_>>().join(", ");
    let changes = Changes::none().set("notify", if ways.is_empty() { "none" } else { &ways });
    work.events.add(Subject::Cluster, EventKind::Changed, changes)?;
    Ok(Reply::Done)
}

pub(super) fn change_alerts(work: &mut Work<'_>, changes: &[AlertChange]) -> Result<Reply, Stop> {
    work.caller.node()?;
    for change in changes {
        match change.after(named::one(work.view, &change.alert().key())?) {
            Some(alert) => named::put(work.db, &alert)?,
            None => named::delete(work.db, change.alert())?,
        }
    }
    Ok(Reply::Done)
}
