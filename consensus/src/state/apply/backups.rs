//! Commands that record, check and delete backups.

use super::{
    super::{
        events::Changes,
        rows::{self, named},
        rules::backups as rules,
        stop::Stop,
    },
    Work, backup_settings as settings, restores,
    vms::subject,
};
use waifud_model::{
    backup::{Backup, BackupCommand, BootOutcome, BootTest, Damage, FailedBackup, Verdict, short_id},
    command::Reply,
    digest::Sha256,
    event::{EventKind, Subject},
    ids::NodeId,
    name::TargetName,
    reject::Reject,
    storage::Series,
    token::Role,
};

/// The longest message of a node that is kept, in bytes.
const MESSAGE_MAX: usize = 1024;

pub(super) fn apply(work: &mut Work<'_>, command: &BackupCommand) -> Result<Reply, Stop> {
    match command {
        BackupCommand::SetTarget { name, access, repository, rate, read_only } => {
            settings::set_target(work, name, access, repository, *rate, *read_only)
        }
        BackupCommand::ConfirmSheet(name) => settings::confirm_sheet(work, name),
        BackupCommand::RemoveTarget(name) => settings::remove_target(work, name),
        BackupCommand::SetSchedule(new) => settings::set_schedule(work, &new.target, new.vms.as_ref(), Some(new)),
        BackupCommand::DeleteSchedule { vms, target } => settings::set_schedule(work, target, vms.as_ref(), None),
        BackupCommand::SetNotify(notify) => settings::set_notify(work, notify),
        BackupCommand::Record(backup) => record(work, backup),
        BackupCommand::Fail(failure) => fail(work, failure),
        BackupCommand::Sync { target, found, gone } => sync(work, target, found, gone),
        BackupCommand::Verify(id, verdict) => verify(work, *id, verdict),
        BackupCommand::BootTest { backup, outcome, has_screen } => boot_test(work, *backup, outcome, *has_screen),
        BackupCommand::Delete(id) => {
            let backup = of_caller(work, *id)?;
            delete(work, backup)
        }
        BackupCommand::Expire(ids) => {
            work.caller.node()?;
            for id in ids {
                let (backup, heir) = rules::may_expire(work.view, *id)?;
                heir.iter().try_for_each(|heir| rows::backup::put(work.db, heir))?;
                delete(work, backup)?;
            }
            Ok(Reply::Done)
        }
        BackupCommand::Claim { target, replaces } => claim(work, target, *replaces),
        BackupCommand::Release { target, problem } => release(work, target, problem.as_deref()),
        BackupCommand::Read(id) => {
            let backup = of_caller(work, *id)?;
            event(work, &backup, Changes::none().set("backup", format_args!("{}: files read", event_text(&backup))))
        }
        BackupCommand::Requested(id) => {
            let mut backup = of_caller(work, *id)?;
            backup.of.iter_mut().for_each(|of| of.by_scope = work.caller.scope().is_some());
            rows::backup::put(work.db, &backup)?;
            event(
                work,
                &backup,
                Changes::none().set("backup", format_args!("{}: made on request", event_text(&backup))),
            )
        }
        BackupCommand::Restore(request) => restores::restore(work, request),
        BackupCommand::UndoRestore(undo) => restores::undo(work, *undo),
        BackupCommand::ChangeAlerts(changes) => settings::change_alerts(work, changes),
        BackupCommand::BeginHistory(history, at) => settings::begin_history(work, *history, *at),
        BackupCommand::Keep(id) => {
            let mut backup = Backup { scheduled: false, ..of_caller(work, *id)? };
            backup.of.iter_mut().for_each(|of| of.by_scope = false);
            rows::backup::put(work.db, &backup)?;
            event(work, &backup, Changes::none().set("backup", format_args!("{}: kept", event_text(&backup))))
        }
    }
}

/// A backup that the caller may use. One of the cluster's state has all secrets.
fn of_caller(work: &Work<'_>, id: Sha256) -> Result<Backup, Stop> {
    work.caller.at_least(Role::Operator)?;
    let backup = rules::find(work.view, id)?;
    if backup.of.is_none() {
        work.caller.at_least(Role::Admin)?;
    }
    Ok(backup)
}

fn event_text(backup: &Backup) -> String {
    format!("{} in {}", short_id(backup.id), backup.target)
}

fn cut(message: &str) -> String {
    message[..message.floor_char_boundary(MESSAGE_MAX)].to_owned()
}

/// Adds an event of the backup's VM. Without that VM it is one of the cluster, because the history of a VM ends with
/// its deletion.
fn event(work: &mut Work<'_>, backup: &Backup, changes: Changes) -> Result<Reply, Stop> {
    let vm = backup.of.as_ref().map(|of| work.view.vm(of.vm)).transpose()?.flatten();
    work.events.add(vm.as_ref().map_or(Subject::Cluster, subject), EventKind::Changed, changes)?;
    Ok(Reply::Done)
}

fn record(work: &mut Work<'_>, backup: &Backup) -> Result<Reply, Stop> {
    work.caller.node()?;
    rules::find_target(work.view, &backup.target)?;
    // A comparison of the target with the list may have found it first.
    if work.view.backup(backup.id)?.is_none() {
        rows::backup::put(work.db, backup)?;
    }
    let vm = backup.of.as_ref().map(|of| of.vm);
    named::delete(work.db, &FailedBackup { vm, target: backup.target.clone(), why: String::new() })?;
    event(work, backup, Changes::none().set("backup", event_text(backup)))
}

fn fail(work: &mut Work<'_>, failure: &FailedBackup) -> Result<Reply, Stop> {
    work.caller.node()?;
    rules::find_target(work.view, &failure.target)?;
    let about = match failure.vm {
        Some(id) => {
            let vm = work.view.vm(id)?.ok_or(Reject::NoSuchVm(id))?;
            work.caller.owner(vm.node)?;
            subject(&vm)
        }
        None => Subject::Cluster,
    };
    let why = cut(&failure.why);
    let changes = Changes::none().text("backup_failed", &format!("{}: {why}", failure.target));
    named::put(work.db, &FailedBackup { why, ..failure.clone() })?;
    work.events.add(about, EventKind::Changed, changes)?;
    Ok(Reply::Done)
}

fn sync(work: &mut Work<'_>, target: &TargetName, found: &[Backup], gone: &[Sha256]) -> Result<Reply, Stop> {
    work.caller.node()?;
    rules::find_target(work.view, target)?;
    for backup in found.iter().filter(|backup| backup.target == *target) {
        if work.view.backup(backup.id)?.is_none() {
            rows::backup::put(work.db, backup)?;
            // The state is older than the target, so the rule in force may have been larger than it remembers.
            let series = Series { vm: backup.of.as_ref().map(|of| of.vm), target: Some(target.clone()) };
            if let Some(retention) = work.view.retention(&series)?.filter(|_| backup.scheduled) {
                named::delete(work.db, &retention)?;
            }
        }
    }
    for id in gone {
        if work.view.backup(*id)?.is_some_and(|backup| backup.target == *target) {
            rows::backup::delete(work.db, *id)?;
        }
    }
    settings::event(work, target, Changes::none().set("found", found.len()).set("gone", gone.len()))
}

fn verify(work: &mut Work<'_>, id: Sha256, verdict: &Verdict) -> Result<Reply, Stop> {
    work.caller.node()?;
    let mut backup = rules::find(work.view, id)?;
    let name = event_text(&backup);
    let proof = &mut backup.proof;
    // No check can show why it differs, so that outlasts the verdicts of checks.
    let differs = proof.differs();
    let changes = if let Verdict::Damaged(why) = verdict {
        let why = match Damage::from(cut(&why.to_string())) {
            Damage::Broken(why) if differs => Damage::BrokenAndDiffers(why),
            other => other,
        };
        Changes::none().text("backup_failed", &format!("{name} is damaged: {}", proof.damage.insert(why)))
    } else {
        let has_booted = *verdict == Verdict::Booted;
        proof.damage = differs.then_some(Damage::Differs);
        proof.verified_at = Some(work.now);
        proof.booted_at = has_booted.then_some(work.now).or(proof.booted_at);
        Changes::none().set("backup", format_args!("{name}: {}", if has_booted { "booted" } else { "verified" }))
    };
    rows::backup::put(work.db, &backup)?;
    event(work, &backup, changes)
}

fn boot_test(work: &mut Work<'_>, id: Sha256, outcome: &BootOutcome, has_screen: bool) -> Result<Reply, Stop> {
    let node = work.view.node(work.caller.node()?)?;
    let mut backup = rules::find(work.view, id)?;
    let outcome = match outcome {
        BootOutcome::Passed => BootOutcome::Passed,
        BootOutcome::Failed(why) => BootOutcome::Failed(cut(why)),
        BootOutcome::Skipped(why) => BootOutcome::Skipped(cut(why)),
    };
    let why = outcome.reason().map(|why| format!(": {why}")).unwrap_or_default();
    let changes = Changes::none().text("boot_test", &format!("{} {}{why}", event_text(&backup), outcome.as_str()));
    let screen_on = node.filter(|_| has_screen).map(|node| node.name);
    let new = BootTest { backup: id, order: backup.order, at: work.now, outcome, screen_on };
    backup.proof.boot_test = BootTest::leading(backup.proof.boot_test.iter().chain([&new])).cloned();
    rows::backup::put(work.db, &backup)?;
    event(work, &backup, changes)
}

fn delete(work: &mut Work<'_>, backup: Backup) -> Result<Reply, Stop> {
    rules::may_write(work.view, &backup.target)?;
    let backup = Backup { deleted: true, ..backup };
    rows::backup::put(work.db, &backup)?;
    event(work, &backup, Changes::none().unset("backup", event_text(&backup)))
}

fn claim(work: &mut Work<'_>, name: &TargetName, replaces: Option<NodeId>) -> Result<Reply, Stop> {
    let node = work.caller.node()?;
    let mut target = rules::may_claim(work.view, name, replaces)?;
    target.pruning.claim = Some(node);
    named::put(work.db, &target)?;
    settings::event(work, name, Changes::none().set("prune", "begun"))
}

fn release(work: &mut Work<'_>, name: &TargetName, problem: Option<&str>) -> Result<Reply, Stop> {
    let mut target = rules::may_claim(work.view, name, Some(work.caller.node()?))?;
    let pruning = &mut target.pruning;
    pruning.claim = None;
    pruning.ended_at = work.now;
    pruning.problem = problem.map(cut);
    pruning.pruned_at = if problem.is_some() { pruning.pruned_at } else { Some(work.now) };
    let changes = Changes::none().set("prune", if problem.is_some() { "failed" } else { "done" });
    named::put(work.db, &target)?;
    settings::event(work, name, changes)
}
