//! Changes the targets and the schedules of backups, and who is notified.

use super::{commit, target};
use crate::{
    app::App,
    ops::{schedules::Timetable, vm_change},
    problem::Failure,
    request::{lookup::look_up_newest, vm_ref::VmRef},
    view,
};
use http::HeaderMap;
use waifud_api::{
    backup as wire,
    backup::{BackupTargetSet, MailSettings, NotifySettings},
    snapshot::ScheduleQuery,
};
use waifud_consensus::state::View;
use waifud_control::{
    error::ControlError,
    ports::{BackupsError, WantedRepository, draw},
    propose::{self, Author, Done},
};
use waifud_model::{
    backup::{Access, BackupCommand, BackupSchedule, Mail, Notify, Safeguards},
    command::Command,
    name::TargetName,
    scope::Scope,
    size::ByteSize,
    storage::ScheduleTarget,
};

/// About what a link of one gigabit carries. It leaves guests most of what an SSD can read.
pub(crate) const DEFAULT_RATE: ByteSize = ByteSize::mib(100);

/// The longest password of a new repository, in bytes.
const PASSWORD_MAX: usize = 1024;

/// A target with all its settings. With an empty password, a new repository gets a random one.
pub(crate) struct WantedTarget {
    pub(crate) name: TargetName,
    pub(crate) access: Access,
    pub(crate) rate: Option<ByteSize>,
    pub(crate) read_only: bool,
    /// Whether a location without a repository is refused.
    pub(crate) must_exist: bool,
}

/// Adds a target, or changes what the request names. Also returns a warning.
pub(crate) async fn set_target(
    app: &App,
    author: &Author,
    name: TargetName,
    BackupTargetSet { access, rate }: BackupTargetSet,
    wire::BackupTargetQuery { existing, read_only }: wire::BackupTargetQuery,
) -> Result<(Done<wire::BackupTarget>, Option<String>), Failure> {
    let key = name.clone();
    let old = look_up_newest(app, move |view| view.backup_target(&key)).await?;
    let read_only = read_only.unwrap_or(old.as_ref().is_some_and(|old| old.read_only));
    let mut access = Access::from(access);
    if let Some(old) = old.as_ref().map(|old| old.access.clone()).filter(|old| old.location == access.location) {
        access.user = access.user.or(old.user);
        access.secret = access.secret.or(old.secret);
        access.region = access.region.or(old.region);
        access.ca = access.ca.or(old.ca);
    }
    let rate = rate.or(old.map_or(Some(DEFAULT_RATE), |old| old.rate));
    let wanted = WantedTarget { name: name.clone(), access, rate, read_only, must_exist: existing || read_only };
    let Done { index, replayed, value: warning } = put_target(app, Some(author), wanted).await?;
    Ok((shown(app, Done { index, replayed, value: () }, name).await?, warning))
}

/// Opens or creates the repository, records the target, and lists its backups. Returns a warning. Without an author, it only
/// tries the repository. The caller must have made sure of a quorum, or the password of a new repository would be lost.
pub(crate) async fn put_target(
    app: &App,
    author: Option<&Author>,
    WantedTarget { name, mut access, rate, read_only, must_exist }: WantedTarget,
) -> Result<Done<Option<String>>, Failure> {
    let key = name.clone();
    let old = app.consensus.read(move |view| view.backup_target(&key)).await?;
    let is_generated = access.password.is_empty() && old.is_none();
    if access.password.is_empty() {
        access.password = old.as_ref().map_or_else(|| password(app), |old| old.access.password.clone());
    }
    let rate = rate.filter(|rate| *rate > ByteSize::ZERO);
    let may_create = old.is_none() && !must_exist;
    // A sheet that was saved with other line ends would not open the repository.
    let fits_a_sheet = access.password.len() <= PASSWORD_MAX && !access.password.contains(char::is_control);
    let wanted = match old {
        Some(old) => WantedRepository::WithId(old.repository),
        None if must_exist || !fits_a_sheet || author.is_none() => WantedRepository::Existing,
        None => WantedRepository::Any,
    };
    let (repository, is_new) = match app.backup_targets.open(access.clone(), wanted).await {
        Err(BackupsError::Missing(_)) if !must_exist && !fits_a_sheet => {
            let why = format!("that of a new repository is one line of at most {PASSWORD_MAX} bytes");
            return Err(ControlError::Field { field: "password", why }.into());
        }
        Err(BackupsError::Missing(_)) if may_create && author.is_none() => {
            return Ok(Done::unchanged(&app.consensus, Some("it gets a new repository".to_owned())));
        }
        Err(BackupsError::WrongPassword(_)) if is_generated => {
            let why = "this location has a repository already; give its password or its recovery sheet";
            return Err(ControlError::Field { field: "password", why: why.to_owned() }.into());
        }
        opened => opened?,
    };
    let command =
        BackupCommand::SetTarget { name: name.clone(), access: Box::new(access), repository, rate, read_only };
    let Some(author) = author else {
        let tried = move |view: &View<'_>| view.try_backup_settings(&command);
        propose::dry_run(&app.consensus, &Scope::default(), tried).await?;
        return Ok(Done::unchanged(&app.consensus, None));
    };
    let done = commit(app, author, command).await?;
    let unlisted =
        if is_new { None } else { app.backup_targets.sync(&target(app, Some(name.clone())).await?).await.err() };
    let warning = unlisted
        .map(|error| format!("its backups are not listed yet; try waifuctl backup target prune {name}: {error}"));
    let is_scheduled = app.consensus.read(|view| view.backup_schedules()).await?.iter().any(|one| one.writes_to(&name));
    let stopped =
        (read_only && is_scheduled).then(|| format!("the schedules into {name} make no backups while it is read-only"));
    Ok(done.map(|()| warning.or(stopped)))
}

/// 128 random bits, in groups that are easy to copy by hand.
fn password(app: &App) -> String {
    draw::<16>(app.random.as_ref()).chunks(2).map(hex::encode).collect::<Vec<_>>().join("-")
}

pub(crate) async fn shown(app: &App, done: Done<()>, name: TargetName) -> Result<Done<wire::BackupTarget>, Failure> {
    let found = app.consensus.read(view::backup::targets).await?.into_iter().find(|target| target.name == name);
    let found = found.ok_or_else(|| BackupsError::Missing(format!("the target {name} was removed")))?;
    Ok(done.map(|()| found))
}

pub(crate) async fn confirm(app: &App, author: &Author, name: TargetName) -> Result<Done<wire::BackupTarget>, Failure> {
    let name = target(app, Some(name)).await?.name;
    shown(app, commit(app, author, BackupCommand::ConfirmSheet(name.clone())).await?, name).await
}

/// Also returns a warning. A target that does not answer can be removed too.
pub(crate) async fn remove_target(
    app: &App,
    author: &Author,
    name: TargetName,
) -> Result<(Done<()>, Option<String>), Failure> {
    let target = target(app, Some(name)).await?;
    let mut warning = None;
    // The list goes with the target, and may be the only record that a backup is kept.
    if !target.read_only
        && app.backup_targets.reach(&target).await == Some(Ok(()))
        && let Err(error) = app.backup_targets.mark_kept(&target, None).await
    {
        warning = Some(format!("if you add it again, repeat waifuctl backup keep; not all marks are in it: {error}"));
    }
    let schedules = app.consensus.read(|view| view.backup_schedules()).await?;
    if schedules.iter().any(|schedule| schedule.copy_to.as_ref() == Some(&target.name)) {
        let ended = format!("the schedules that copied to {} make no copies any more", target.name);
        warning = Some(warning.map_or(ended.clone(), |marks| format!("{ended}. Also, {marks}")));
    }
    Ok((commit(app, author, BackupCommand::RemoveTarget(target.name)).await?, warning))
}

/// The VMs that a request is about, or none for the cluster's state, and its target.
pub(crate) async fn subject_of(
    app: &App,
    request: &wire::BackupSchedule,
    headers: &HeaderMap,
) -> Result<(Option<ScheduleTarget>, TargetName), Failure> {
    let vms = match (request.vm.clone(), request.labels.clone(), request.cluster) {
        (Some(name), None, false) => {
            let (vm, _) = vm_change::find(app, &Scope::default(), VmRef::new(name, headers)?)
                .await?
                .map_err(ControlError::Missing)?;
            Some(ScheduleTarget::Vm(vm.id))
        }
        (None, Some(labels), false) => Some(ScheduleTarget::Labels(labels)),
        (None, None, true) => None,
        _ => {
            return Err(
                ControlError::Field { field: "vm", why: "give one of vm, labels and cluster".to_owned() }.into()
            );
        }
    };
    Ok((vms, target(app, request.target.clone()).await?.name))
}

/// The command that sets or ends a schedule, and the schedule after it.
pub(crate) async fn schedule_command(
    app: &App,
    (vms, target): (Option<ScheduleTarget>, TargetName),
    request: wire::BackupSchedule,
    query: ScheduleQuery,
) -> Result<(Command, wire::BackupSchedule), Failure> {
    let key = (target.clone(), vms.clone());
    let old = app.consensus.read(move |view| view.backup_schedule(&key.0, key.1.as_ref())).await?;
    let kept = old.as_ref().filter(|_| !query.replace).map(BackupSchedule::safeguards).unwrap_or_default();
    let Safeguards { boot_test, copy_to } = request.safeguards().over(&kept);
    let old = old.map(|old| Timetable { every: old.every, keep: old.keep, at: old.at, verify_at: old.verify_at });
    let new = if request.terms().is_empty() && !request.safeguards().is_empty() {
        let missing =
            || ControlError::Field { field: "keep", why: "a new schedule needs keep, and every or at".to_owned() };
        Some(old.filter(|_| !query.replace).ok_or_else(missing)?)
    } else {
        Timetable::after(app, old, request.terms(), query)?
    };
    let shown = wire::BackupSchedule {
        target: Some(target.clone()),
        every: new.map(|new| new.every),
        keep: new.map(|new| new.keep),
        next_at: None,
        ..request
    };
    let command = match new {
        Some(Timetable { every, keep, at, verify_at }) => {
            BackupCommand::SetSchedule(BackupSchedule { vms, target, every, keep, at, verify_at, boot_test, copy_to })
        }
        None => BackupCommand::DeleteSchedule { vms, target },
    };
    Ok((Command::Backup(command), shown))
}

pub(crate) async fn set_notify(app: &App, author: &Author, request: NotifySettings) -> Result<Done<Notify>, Failure> {
    let notify = notify_after(app, look_up_newest(app, |view| view.notify()).await?, request)?;
    let done = commit(app, author, BackupCommand::SetNotify(Box::new(notify.clone()))).await?;
    Ok(done.map(|()| notify))
}

/// The settings after a request, checked.
pub(crate) fn notify_after(app: &App, mut notify: Notify, request: NotifySettings) -> Result<Notify, Failure> {
    if request.name.iter().any(|name| name.chars().count() > 40 || name.chars().any(char::is_control)) {
        return Err(ControlError::Field {
            field: "name",
            why: "it must be one line of at most 40 characters".to_owned(),
        }
        .into());
    }
    let texts = [&mut notify.webhook, &mut notify.ntfy, &mut notify.heartbeat, &mut notify.name];
    for (text, wanted) in texts.into_iter().zip([request.webhook, request.ntfy, request.heartbeat, request.name]) {
        *text = wanted.or(text.take()).filter(|text| !text.is_empty());
    }
    if let Some(MailSettings { server, from, to }) = request.mail {
        notify.mail = Some(Mail { server, from, to }).filter(|mail| !mail.server.is_empty());
    }
    app.backups.check_notify(&notify)?;
    Ok(notify)
}

pub(crate) async fn test_notify(app: &App) -> Result<Done<()>, Failure> {
    if app.backups.is_drill() {
        let why = "this cluster is a recovery drill, so it sends no notifications";
        return Err(BackupsError::Invalid(why.to_owned()).into());
    }
    let notify = app.consensus.read(|view| view.notify()).await?;
    if !notify.reaches_anyone() && notify.heartbeat.is_none() {
        return Err(BackupsError::Missing(
            "there is no webhook and no mail address; set one: waifuctl notify set".to_owned(),
        )
        .into());
    }
    app.backups.test_notify(notify).await?;
    Ok(Done::unchanged(&app.consensus, ()))
}
