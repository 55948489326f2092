//! What the doctor says about backups. Each node reports on its own VMs and on whether it reaches the targets. The first
//! live node also reports what concerns the whole cluster.

use crate::{app::App, problem::Failure, view};
use futures::future::join_all;
use waifud_api::{
    backup::{Backup, BackupStatus, BackupTarget},
    doctor::{Check, Finding},
};
use waifud_model::{
    backup::{Coverage, Damage, Target},
    scope::Scope,
    vm::Phase,
};

/// More names than this are only counted.
const NAMED: usize = 8;

pub(crate) async fn collect(app: &App, scope: &Scope) -> Vec<Finding> {
    examine(app, scope).await.unwrap_or_else(|failure| vec![Finding::unknown(Check::Backups, failure.to_string())])
}

async fn examine(app: &App, scope: &Scope) -> Result<Vec<Finding>, Failure> {
    let me = app.node;
    let (targets, is_witness) =
        app.consensus.read(move |view| Ok((view.backup_targets()?, view.is_witness(me)?))).await?;
    let mut found = Vec::new();
    if is_witness || !scope.is_whole() {
        return Ok(found);
    }
    if targets.is_empty() {
        return without_target(app).await;
    }
    if app.backups.is_drill() {
        let remedy =
            "to keep this cluster in place of its original: rm /var/lib/waifud/cluster/drill; systemctl restart waifud";
        found.push(warning(
            "this cluster is a recovery drill".to_owned(),
            "it makes no backups, does not use Ceph, its guests reach only each other, and the other nodes refuse it",
            remedy,
        ));
    }
    let schedules = app.consensus.read(|view| view.backup_schedules()).await?;
    for Target { name, .. } in targets.iter().filter(|target| target.read_only) {
        if schedules.iter().any(|schedule| schedule.writes_to(name)) {
            let remedy = format!("waifuctl backup target add {name} LOCATION --read-only=false");
            found.push(warning(
                format!("the target {name} is read-only, but has schedules"),
                "they make no backups",
                remedy,
            ));
        }
    }
    for (target, reached) in
        targets.iter().zip(join_all(targets.iter().map(|target| app.backup_targets.reach(target))).await)
    {
        let room = if reached == Some(Ok(())) { app.backup_targets.room(target).await } else { None };
        let name = &target.name;
        found.push(match reached {
            Some(Ok(())) => Finding::well(Check::Backups, format!("the target {name} answers")),
            None => Finding::unknown(Check::Backups, format!("the target {name} has not answered yet")),
            Some(Err(why)) => warning(
                format!("this node cannot use the target {name}: {why}"),
                "it can neither back its VMs up there, nor restore from there",
                "make the target reachable from every node; a directory must be mounted at the same path on each",
            ),
        });
        if let Some((free, size)) = room.filter(|(free, size)| free.as_bytes() < size.as_bytes() / 10) {
            let seen = format!("the target {name} has {free} of {size} free");
            found.push(warning(
                seen,
                "when it is full, backups fail and pruning frees little",
                "make room there, or keep fewer backups",
            ));
        }
    }
    let (cluster, vms): (Vec<_>, Vec<_>) =
        view::backup_status::own(app, scope).await?.into_iter().partition(|status| status.vm.is_none());
    found.extend(coverage(&vms, &targets));
    let observed = app.observed();
    let nodes = app.consensus.read(|view| view.hosts()).await?;
    if nodes
        .iter()
        .find(|node| node.id == app.node || observed.alive(node.id).is_some())
        .is_some_and(|first| first.id == app.node)
    {
        found.extend(coverage(&cluster, &targets));
        found.extend(app.consensus.read(view::backup::targets).await?.iter().flat_map(of_target));
        found.extend(of_data(app, scope).await?);
    }
    Ok(found)
}

/// A VM that expires is not meant to be kept.
async fn without_target(app: &App) -> Result<Vec<Finding>, Failure> {
    let me = app.node;
    let mut vms = app.consensus.read(move |view| view.vms_on(me)).await?;
    vms.retain(|vm| vm.phase == Phase::Live && vm.expiry.is_none());
    let found = listed(vms.iter().map(|vm| vm.name.to_string())).map(|names| {
        let means = "it cannot be restored after a loss, and the cluster has no backup target";
        Finding::warning(
            Check::BackupCoverage,
            format!("no backup: {names}"),
            means,
            "waifuctl backup target add NAME LOCATION",
        )
    });
    Ok(Vec::from_iter(found))
}

fn warning(seen: String, means: &str, remedy: impl Into<String>) -> Finding {
    Finding::warning(Check::Backups, seen, means, remedy)
}

fn listed(names: impl Iterator<Item = String>) -> Option<String> {
    let names: Vec<_> = names.collect();
    let more = if names.len() > NAMED { format!(" and {} more", names.len() - NAMED) } else { String::new() };
    (!names.is_empty()).then(|| names[..names.len().min(NAMED)].join(", ") + &more)
}

fn name(status: &BackupStatus) -> String {
    status.vm.as_ref().map_or_else(|| "the cluster's state".to_owned(), ToString::to_string)
}

/// The panel has its own view of these.
fn coverage(all: &[BackupStatus], targets: &[Target]) -> Vec<Finding> {
    let with = |state: Coverage| listed(all.iter().filter(|status| status.state == state.as_str()).map(name));
    let mut found = Vec::new();
    if let Some(names) = with(Coverage::None) {
        let vms = if all.iter().any(|status| status.vm.is_none()) { "--cluster" } else { "--all" };
        let remedy = if all.iter().all(|status| status.state != Coverage::None.as_str() || status.next_at.is_some()) {
            "waifuctl backup status shows when the schedule makes the first one".to_owned()
        } else if let Some(Target { name: target, .. }) = targets.iter().find(|target| !target.read_only) {
            format!("waifuctl backup schedule {vms} --every 1d --keep 7d,4w,6mo --target {target}")
        } else {
            "all targets are read-only: waifuctl backup target add NAME LOCATION".to_owned()
        };
        found.push(Finding::warning(
            Check::BackupCoverage,
            format!("no backup: {names}"),
            "it cannot be restored after a loss",
            remedy,
        ));
    }
    if let Some(names) = with(Coverage::Overdue) {
        let means = "a restore would lose what has changed since the last one";
        found.push(Finding::warning(
            Check::BackupCoverage,
            format!("no recent backup: {names}"),
            means,
            "waifuctl backup status",
        ));
    }
    if let Some(names) = with(Coverage::Unproven) {
        let seen = format!("no backup was verified in the last two weeks: {names}");
        found.push(Finding::warning(
            Check::BackupCoverage,
            seen,
            "damage in the target would go unnoticed",
            "waifuctl backup verify VM",
        ));
    }
    for status in all {
        let Some(test) = status.boot_test.as_ref().filter(|test| test.reason.is_some()) else { continue };
        let seen = format!("{}: {test}", name(status));
        found.push(if test.has_failed() {
            Finding::wrong(Check::BackupCoverage, seen, "a restore may give a guest that does not start", test.remedy())
        } else {
            Finding::warning(Check::BackupCoverage, seen, "it is tried again every half hour", test.remedy())
        });
    }
    let devices = |status: &BackupStatus| Vec::from_iter(status.left_out.iter().map(ToString::to_string)).join(",");
    let partial = all.iter().filter(|status| status.newest.is_some() && !status.left_out.is_empty());
    if let Some(names) = listed(partial.map(|status| format!("{} ({})", name(status), devices(status)))) {
        found.push(Finding::warning(
            Check::BackupCoverage,
            format!("backups leave out disks or directories of the host: {names}"),
            "a restore does not bring their data back",
            "save that data in another way, then: waifuctl set VM --backup-without DEVICE,…",
        ));
    }
    if let Some(why) = all.iter().find_map(|status| status.failure.as_ref())
        && let Some(names) = listed(all.iter().filter(|status| status.failure.is_some()).map(name))
    {
        let seen = format!("the last backup failed: {names} ({why})");
        found.push(Finding::warning(
            Check::BackupCoverage,
            seen,
            "if a schedule asked for it, it is tried again at least every hour",
            "waifuctl backup status",
        ));
    }
    found
}

fn of_target(BackupTarget { name, sheet_confirmed, problem, deleting, .. }: &BackupTarget) -> Vec<Finding> {
    let sheet = (!sheet_confirmed).then(|| {
        let seen = format!("the recovery sheet of the target {name} is not confirmed as kept outside the cluster");
        warning(
            seen,
            "if the cluster is lost, its backups cannot be read",
            format!("waifuctl backup target sheet {name}"),
        )
    });
    let pruning = problem.as_ref().map(|why| {
        let seen = format!("the target {name} could not be pruned, and has {deleting} deleted backups: {why}");
        warning(seen, "it keeps growing; backups still work", format!("waifuctl backup target prune {name}"))
    });
    sheet.into_iter().chain(pruning).collect()
}

/// Damaged backups, and VMs that may need a restore.
async fn of_data(app: &App, scope: &Scope) -> Result<Vec<Finding>, Failure> {
    let backups = app.consensus.read(|view| view::backup::list(view, &Scope::default(), None)).await?;
    let with_damage = |is_meant: fn(&Damage) -> bool| {
        let is_one = |backup: &&Backup| backup.damage().as_ref().is_some_and(is_meant);
        let found = backups.iter().filter(|backup| !backup.deleting).filter(is_one);
        listed(found.map(|backup| format!("{} in {}", backup.short_id(), backup.target)))
    };
    let vanished = with_damage(|damage| *damage == Damage::Vanished).map(|names| {
        let remedy = "find out who deleted them, and make new backups. Then: waifuctl backup delete --vanished";
        Finding::wrong(Check::Backups, format!("backups have vanished: {names}"), "they cannot be restored", remedy)
    });
    let differing = with_damage(Damage::differs).map(|names| {
        let seen = format!("backups differ from their disks where no write was reported: {names}");
        let means = "either they lack a write, or a node's storage has changed data and they have the right version";
        Finding::wrong(
            Check::Backups,
            seen,
            means,
            "check the guest's files and the node's disks; waifuctl backup show ID",
        )
    });
    let damaged = with_damage(Damage::is_broken).map(|names| {
        let means = "they cannot be restored completely, and others may share the damaged data";
        Finding::wrong(Check::Backups, format!("damaged backups: {names}"), means, "waifuctl backup show ID")
    });
    let all = view::backup_status::all(app, scope).await?;
    let lost =
        listed(all.iter().filter(|status| status.lost.is_some() && status.newest.is_some()).map(name)).map(|names| {
            Finding::unknown(
                Check::Backups,
                format!("{names} may be lost; waifuctl backup restore --lost restores them"),
            )
        });
    Ok(damaged.into_iter().chain(differing).chain(vanished).chain(lost).collect())
}
