//! The reference model's rules for the list of backups, with one target.

use super::{Reference, bad};
use std::collections::BTreeMap;
use waifud_model::{
    backup::{Backup, BackupCommand, Verdict},
    command::Reply,
    digest::Sha256,
    event::{EventKind, Subject},
    reject::Reject,
    token::Role,
};

#[derive(Debug, Clone, Default)]
pub(crate) struct Backups {
    /// None without a target.
    is_read_only: Option<bool>,
    pub(crate) all: BTreeMap<Sha256, Backup>,
}

/// The role that a command needs; none if it is for nodes.
pub(super) fn role(command: &BackupCommand) -> Option<Role> {
    match command {
        BackupCommand::SetTarget { .. } | BackupCommand::RemoveTarget(_) => Some(Role::Admin),
        BackupCommand::Delete(_) | BackupCommand::Keep(_) => Some(Role::Operator),
        _ => None,
    }
}

impl Backups {
    fn one(&mut self, id: Sha256) -> Result<&mut Backup, Reject> {
        self.all.get_mut(&id).ok_or(bad("backup"))
    }

    fn delete(&mut self, id: Sha256) -> Result<(), Reject> {
        self.one(id)?.deleted = true;
        if self.is_read_only == Some(true) { Err(bad("target")) } else { Ok(()) }
    }
}

impl Reference {
    pub(super) fn backup_command(&mut self, command: &BackupCommand) -> Result<Reply, Reject> {
        let backups = &mut self.backups;
        let mut about = None;
        match command {
            BackupCommand::SetTarget { read_only, .. } => backups.is_read_only = Some(*read_only),
            BackupCommand::RemoveTarget(_) | BackupCommand::Record(_) | BackupCommand::Sync { .. }
                if backups.is_read_only.is_none() =>
            {
                return Err(bad("target"));
            }
            BackupCommand::RemoveTarget(_) => *backups = Backups::default(),
            BackupCommand::Record(new) => about = Some(backups.all.entry(new.id).or_insert(Backup::clone(new)).id),
            BackupCommand::Sync { gone, .. } => backups.all.retain(|id, _| !gone.contains(id)),
            BackupCommand::Verify(id, verdict) => {
                backups.one(*about.insert(*id))?.proof.damage =
                    if let Verdict::Damaged(why) = verdict { Some(why.clone()) } else { None }
            }
            BackupCommand::Keep(id) => backups.one(*about.insert(*id))?.scheduled = false,
            BackupCommand::Delete(id) => backups.delete(*about.insert(*id))?,
            BackupCommand::Expire(ids) => {
                let old = backups.one(*about.insert(ids[0]))?.clone();
                let replaces = |new: &Backup| {
                    new.of == old.of && new.order > old.order && !new.deleted && new.proof.damage.is_none()
                };
                if !old.scheduled || !backups.all.values().any(replaces) {
                    return Err(bad("backup"));
                }
                backups.delete(old.id)?;
            }
            _ => unreachable!("no scenario has the others"),
        }
        let vm = about.and_then(|id| self.state.vms.get(&self.backups.all[&id].of.as_ref()?.vm));
        Ok(self.done(vm.map_or(Subject::Cluster, |vm| Subject::Vm(vm.id, vm.last_name().clone())), EventKind::Changed))
    }
}
