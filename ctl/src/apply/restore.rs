//! Creates the VMs of `apply --disks-from` from their newest backups.
//!
//! The same run may add the target, so a backup is chosen when its turn comes.

use super::{
    execute,
    objects::Setting,
    plan::{Action, Object, Plan, Step},
    read::WantedVm,
    show::NAMED_MAX,
    survey::{describe, step_for},
};
use crate::{
    context::Context,
    exit::Failure,
    time::clock,
    wait::{self, Goal},
};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::{
    backup::{Backup, BackupsQuery, RestoreQuery, Restored},
    document::is_no_template,
    exit::Exit,
    object::{ObjectBatch, ObjectQuery},
    vm::Vm,
    vm_change::{ExpiryChange, VmUpdate},
};
use waifud_model::{
    digest::Sha256,
    expiry::Life,
    name::{TargetName, TemplateName, VmName},
};

/// The names of the VMs to create, each with the backup that its document names.
pub(super) type NewVms = BTreeMap<VmName, Option<Sha256>>;

/// The backups of VMs in a target, also damaged ones.
#[derive(Debug)]
pub(super) struct Backups {
    pub(super) target: TargetName,
    /// None while the target is not added.
    all: Option<Vec<Backup>>,
    /// The names in it that neither a VM nor a file has. A backup has the name that its VM had then.
    unclaimed: BTreeSet<VmName>,
}

impl Backups {
    /// Fails if neither the cluster nor the plan has the target.
    pub(super) async fn for_plan(
        context: &Context,
        target: &TargetName,
        new: &NewVms,
        plan: &Plan,
    ) -> Result<Self, Failure> {
        let object = Object { kind: "backup_target", name: target.to_string() };
        if context.value(context.client.backup_targets().await?).iter().any(|known| known.name == *target) {
            Self::read(context, target, new).await
        } else if let Some(step) = plan.steps.iter().find(|step| step.object == object) {
            let refusal = match &step.action {
                Action::Cannot { why, exit, .. } => Some((*exit, why.join("; "))),
                Action::Setting(setting) => lacks_repository(context, setting).await?,
                _ => None,
            };
            if let Some((exit, why)) = refusal {
                let message = format!("the backup target {target} cannot be read, so nothing was changed: {why}");
                return Err(Failure::Ended { exit, message, hint: None });
            }
            Ok(Self { target: target.clone(), all: None, unclaimed: BTreeSet::new() })
        } else {
            let message = format!("--disks-from: neither the cluster nor a file has the backup target {target}");
            Err(Failure::ended(Exit::NotFound, message, "waifuctl backup target list"))
        }
    }

    /// Fails if it lists no backup, because every VM would then begin with empty disks.
    pub(super) async fn read(context: &Context, target: &TargetName, new: &NewVms) -> Result<Self, Failure> {
        // The other cluster may just have made its last backups.
        wait::job(context, context.client.relist_backup_target(target)).await?;
        let mut all = context.value(context.client.backups(&BackupsQuery::default()).await?);
        all.retain(|backup| backup.target == *target && backup.vm.is_some() && !backup.deleting);
        if all.is_empty() {
            let remedy = "check its location: waifuctl backup target list";
            return Err(Failure::ended(Exit::NotFound, format!("the target {target} lists no backup of a VM"), remedy));
        }
        // A VM whose document names a backup has those of that VM, whatever their name is, and no others.
        let named: BTreeMap<_, _> = new.iter().filter_map(|(name, backup)| Some(((*backup)?, name))).collect();
        let owners: BTreeMap<_, _> = all.iter().filter_map(|one| Some((one.vm_id, *named.get(&one.id)?))).collect();
        let taken: BTreeSet<_> = owners.values().copied().collect();
        for backup in &mut all {
            let other = backup.vm.take().filter(|name| !taken.contains(name));
            backup.vm = owners.get(&backup.vm_id).map(|name| (*name).clone()).or(other);
        }
        let names = all.iter().filter(|backup| backup.former).filter_map(|backup| backup.vm.clone());
        let unclaimed = names.filter(|name| !new.contains_key(name)).collect();
        Ok(Self { target: target.clone(), all: Some(all), unclaimed })
    }

    /// As in `backup restore`, those of other clusters count only if this one has made none.
    fn newest(&self, wanted: &WantedVm) -> Result<Option<&Backup>, String> {
        let (name, target) = (&wanted.document.name, &self.target);
        let own = || self.all.iter().flatten().filter(|backup| backup.vm.as_ref() == Some(name));
        match own().filter(|backup| backup.damage.is_none()).max_by_key(|backup| (!backup.foreign, backup.created_at)) {
            None if own().next().is_some() => Err(format!("all its backups in {target} are damaged")),
            None if let Some(first) = self.unclaimed.first() => {
                let others = Vec::from_iter(self.unclaimed.iter().take(NAMED_MAX).map(VmName::as_str)).join(", ");
                Err(format!(
                    "{target} has no backup of it, but some of {others}. If it was renamed, use waifuctl backup restore {first} \
                     and waifuctl rename {first} {name}. For new disks, apply the files again without --disks-from"
                ))
            }
            None if is_no_template(&wanted.document.template) => {
                Err(format!("it has no template, and no backup in {target}"))
            }
            found => Ok(found),
        }
    }

    /// Whether a new VM is made from its template.
    pub(super) fn lacks(&self, wanted: &WantedVm) -> bool {
        self.all.is_some() && matches!(self.newest(wanted), Ok(None))
    }

    pub(super) fn step(&self, wanted: WantedVm) -> Step {
        let (object, target) = (Object::vm(&wanted.document.name), self.target.clone());
        let source = match self.newest(&wanted) {
            Ok(Some(backup)) => {
                format!("from backup {} of {} in {target}", backup.short_id(), clock(backup.created_at))
            }
            Err(why) if self.all.is_some() => {
                let action = Action::Cannot { fields: Vec::new(), why: vec![why], exit: Exit::NotFound };
                return Step { object, action, notes: Vec::new() };
            }
            _ => format!("from its newest backup in {target}, or without one from its template"),
        };
        Step { object, action: Action::Restore { wanted: Box::new(wanted), target, source }, notes: Vec::new() }
    }

    /// Restores a VM, and then changes it as its document says.
    pub(super) async fn restore(&self, context: &Context, mut wanted: WantedVm) -> Result<Option<(Vm, Goal)>, Failure> {
        let name = wanted.document.name.clone();
        let failed = |why| Failure::ended(Exit::NotFound, why, "waifuctl backup list");
        let Some(backup) = self.newest(&wanted).map_err(failed)? else {
            return finish(context, &name, step_for(context, wanted, None).await?, "it cannot be created").await;
        };
        let phase = context.progress.transfer(&format!("restoring {name}"));
        let (node, renamed) = (wanted.document.node.clone(), wanted.document.backup.map(|_| name.clone()));
        let query = RestoreQuery { node, name: renamed, stopped: true, ..RestoreQuery::default() };
        let (task, request) =
            (format!("backup/{}", backup.short_id()), context.client.restore_backup(backup.id, &query));
        let Restored { mut vm, notes, .. } = wait::with_progress(context, &phase, &task, request).await?;
        notes.iter().for_each(|note| context.hint(&format!("{name}: {note}")));
        phase.done(
            &format!("vm {name} is restored"),
            &format!("backup {} of {}", backup.short_id(), clock(backup.created_at)),
        );
        if let Some(life @ Life::Seconds(_)) = wanted.document.expires.take() {
            let update = VmUpdate { expires: Some(ExpiryChange::FromNow(life)), ..VmUpdate::default() };
            vm = execute::update(context, &vm, &update).await?;
        }
        wanted.document.template = TemplateName::none().into();
        wanted.document.running.get_or_insert(true);
        let step = step_for(context, wanted, Some(vm)).await?;
        finish(context, &name, step, "it is restored and stopped, but differs from its document").await
    }
}

/// An empty location, such as a share that is not mounted yet, would get a new repository. A target that is only read gets none.
async fn lacks_repository(context: &Context, target: &Setting) -> Result<Option<(Exit, String)>, Failure> {
    let mut spec = target.spec.clone();
    spec.0.insert("read_only".to_owned(), true.into());
    let (batch, query) =
        (ObjectBatch { put: vec![spec], ..ObjectBatch::default() }, ObjectQuery { dry_run: true, exact: false });
    let tried = context.value(context.client.change_objects(target.row.info.kind, &batch, query).await?);
    Ok(tried.changes.into_iter().find_map(|change| change.problem).map(|problem| (problem.exit(), describe(&problem))))
}

/// Takes a step that the plan has not shown, unless it would need a question.
async fn finish(context: &Context, name: &VmName, step: Step, state: &str) -> Result<Option<(Vm, Goal)>, Failure> {
    step.notes.iter().for_each(|note| context.hint(&format!("{name}: {note}")));
    let remedy = match step.action {
        Action::Cannot { .. } => "correct the file, and apply it again",
        _ => "correct the file, or apply it again to confirm",
    };
    let lost = step.action.loses(&step.object).map(|lost| format!("that deletes {lost}"));
    let losses = step.action.losses().iter().map(|loss| loss.text.clone());
    let why = Vec::from_iter(step.action.details().1.iter().cloned().chain(lost).chain(losses)).join("; ");
    if !why.is_empty() {
        return Err(Failure::ended(Exit::Conflict, format!("{state}: {why}"), remedy));
    }
    execute::take(context, step.action).await
}
