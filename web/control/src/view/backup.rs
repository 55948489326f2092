//! Backups, their targets and their schedules, as the API shows them. Secrets are left out.

use super::vm::node_names;
use crate::ports::Observed;
use std::collections::{BTreeMap, btree_map::Entry};
use waifud_api::{
    backup as wire,
    backup::{MailSettings, NotifySettings},
    document::{Document, describe_vm},
};
use waifud_consensus::state::{BySubject, EventQuery, ReadError, SubjectKey, View};
use waifud_model::{
    backup::{Backup, BackupSchedule, BootTest, Notify, Target},
    event::Subject,
    ids::VmId,
    name::{NodeName, VmName},
    scope::Scope,
    storage::ScheduleTarget,
    time::Timestamp,
    vm::{Phase, Vm},
};

/// How far back a rename is searched.
const EVENTS_MAX: u32 = 200;

/// A VM as a document for `waifuctl apply`, with its user-data.
pub fn apply_document(vm: &Vm, node: NodeName, feature_level: u32) -> Document {
    let shown = super::vm(vm, node, &Observed::default());
    let cloud_init = super::cloud_init(vm.spec.cloud_init.clone());
    Document::Vm(Box::new(describe_vm(&shown, Some(cloud_init), &[], feature_level)))
}

/// The VMs of the cluster, without their documents, by the guests that their backups belong to.
pub fn guests(view: &View<'_>) -> Result<BTreeMap<VmId, Vm>, ReadError> {
    Ok(view.vms_brief()?.into_iter().map(|brief| (brief.vm.guest_id(), brief.vm)).collect())
}

/// `vm` is the VM that has the backup's guest now.
pub fn shown(backup: Backup, vm: Option<&Vm>) -> wire::Backup {
    let Backup { id, target, of, node, at, scheduled, disks, size, added, proof, deleted, foreign, copy_of, .. } =
        backup;
    let guest = match &of {
        Some(of) if of.frozen => "frozen",
        Some(of) if of.live => "running",
        _ => "off",
    };
    wire::Backup {
        id,
        target,
        by_scope: of.as_ref().is_some_and(|of| of.by_scope),
        outside_scope: false,
        former: of.is_some() && vm.is_none_or(|vm| vm.phase == Phase::Deleting),
        renamed: of.as_ref().zip(vm).is_some_and(|(of, vm)| of.name != *vm.last_name()),
        vm_id: of.as_ref().map(|of| vm.map_or(of.vm, |vm| vm.id)),
        vm: of.map(|of| vm.map_or(of.name, |vm| vm.last_name().clone())),
        node,
        created_at: at.into(),
        scheduled,
        guest: guest.to_owned(),
        disks,
        size,
        added,
        verified_at: proof.verified_at.map(Into::into),
        booted_at: proof.booted_at.map(Into::into),
        damage: proof.damage.map(String::from),
        deleting: deleted,
        foreign,
        copy_of,
        boot_test: proof.boot_test.as_ref().filter(|test| test.backup == id).map(boot_test),
    }
}

pub fn boot_test(BootTest { backup, at, outcome, screen_on, .. }: &BootTest) -> wire::BootTest {
    wire::BootTest {
        result: outcome.as_str().to_owned(),
        at: (*at).into(),
        backup: *backup,
        reason: outcome.reason().map(str::to_owned),
        screen_on: screen_on.clone(),
    }
}

/// The same for the holder of a scope.
pub(super) fn shown_to(scope: &Scope, backup: Backup, vm: Option<&Vm>) -> wire::Backup {
    let outside_scope = backup.labels().is_some_and(|labels| !scope.has(labels));
    wire::Backup { outside_scope, ..shown(backup, vm) }
}

/// The name that a user gave last to a VM that is gone, if it was renamed.
pub fn renamed_to(view: &View<'_>, vm: VmId) -> Result<Option<VmName>, ReadError> {
    let query = EventQuery { subject: Some(BySubject::Keys(vec![SubjectKey::Vm(vm)])), ..EventQuery::last(EVENTS_MAX) };
    Ok(view.events(&query)?.into_iter().rfind(|event| event.command == "rename_vm").and_then(|event| {
        match event.subject {
            Subject::Vm(_, name) => Some(name),
            _ => None,
        }
    }))
}

/// One backup, with the present name of its VM.
pub fn one(view: &View<'_>, backup: Backup) -> Result<wire::Backup, ReadError> {
    let vm = backup.guest().and_then(|guest| guests(view).map(|mut all| all.remove(&guest)).transpose()).transpose()?;
    Ok(shown(backup, vm.as_ref()))
}

/// The backups that a scope may see, oldest first: with a scope, those of its VMs.
pub fn list(view: &View<'_>, scope: &Scope, name: Option<&VmName>) -> Result<Vec<wire::Backup>, ReadError> {
    let guests = guests(view)?;
    let is_named = |shown: &wire::Backup| name.is_none_or(|name| shown.is_of(name.as_str()));
    let mut renamed = BTreeMap::new();
    let mut found = Vec::new();
    for backup in view.backups()? {
        let vm = backup.guest().and_then(|guest| guests.get(&guest));
        if !scope.lists(&backup, vm) {
            continue;
        }
        let mut shown = shown_to(scope, backup, vm);
        if let (None, Some(id)) = (vm, shown.vm_id) {
            if let Entry::Vacant(unread) = renamed.entry(id) {
                unread.insert(renamed_to(view, id)?);
            }
            shown.vm = renamed[&id].clone().or(shown.vm);
        }
        found.extend(Some(shown).filter(is_named));
    }
    Ok(found)
}

pub fn targets(view: &View<'_>) -> Result<Vec<wire::BackupTarget>, ReadError> {
    let backups = view.backups()?;
    let nodes = node_names(view)?;
    let shown = |Target { name, access, rate, sheet_confirmed, pruning, read_only, .. }| {
        let count = |deleted| {
            let count = backups.iter().filter(|backup| backup.target == name && backup.deleted == deleted).count();
            u32::try_from(count).unwrap_or(u32::MAX)
        };
        wire::BackupTarget {
            backups: count(false),
            deleting: count(true),
            name,
            location: access.location,
            rate,
            sheet_confirmed,
            read_only,
            pruning: pruning.claim.and_then(|node| nodes.get(&node).cloned()),
            pruned_at: pruning.pruned_at.map(Into::into),
            problem: pruning.problem,
            unreachable: None,
            freed: None,
        }
    };
    Ok(view.backup_targets()?.into_iter().map(shown).collect())
}

/// With their times only if `now` is given.
pub fn schedules(view: &View<'_>, now: Option<Timestamp>) -> Result<Vec<wire::BackupSchedule>, ReadError> {
    let zone = view.settings()?.time_zone;
    let shown = |schedule: BackupSchedule| {
        let next_at = now.map(|now| schedule.rule(&zone).run_after(now, waifud_common::clock::zones()).into());
        let BackupSchedule { vms, target, every, keep, at, verify_at, boot_test, copy_to } = schedule;
        let (vm, labels) = match vms.clone() {
            Some(ScheduleTarget::Vm(id)) => match view.vm(id)? {
                Some(vm) if vm.phase == Phase::Live => (Some(vm.name), None),
                _ => return Ok(None),
            },
            Some(ScheduleTarget::Labels(labels)) => (None, Some(labels)),
            None => (None, None),
        };
        Ok(Some(wire::BackupSchedule {
            vm,
            labels,
            cluster: vms.is_none(),
            target: Some(target),
            every: Some(every),
            keep: Some(keep),
            at: now.and(at).map(|at| at.times),
            verify_at: now.and(verify_at),
            boot_test,
            copy_to,
            next_at,
        }))
    };
    let mut all = view
        .backup_schedules()?
        .into_iter()
        .map(shown)
        .filter_map(Result::transpose)
        .collect::<Result<Vec<_>, ReadError>>()?;
    all.sort_by_key(|schedule| (!schedule.cluster, schedule.vm.clone()));
    Ok(all)
}

pub fn notify(Notify { webhook, mail, ntfy, heartbeat, name }: Notify) -> NotifySettings {
    NotifySettings {
        name,
        webhook: webhook.as_deref().map(origin),
        ntfy: ntfy.as_deref().map(origin),
        heartbeat: heartbeat.as_deref().map(origin),
        mail: mail.map(|mail| MailSettings { server: origin(&mail.server), from: mail.from, to: mail.to }),
    }
}

/// The scheme and the host of a URL. Its credentials, path and query may be secret.
fn origin(url: &str) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let authority = rest.split(['/', '\\', '?', '#']).next().unwrap_or_default();
    format!("{scheme}://{}", authority.rsplit('@').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_shown_without_their_secrets() {
        assert_eq!(origin("smtps://me:p@ss@mail.example:465"), "smtps://mail.example:465");
        assert_eq!(origin("https://hooks.example/T0/secret?key=a@b"), "https://hooks.example");
    }
}
