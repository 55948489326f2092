//! Feature levels: what all nodes of a cluster can apply.
//!
//! An older build skips fields that it does not know, and halts at commands that it does not know. So nothing new may
//! enter the log before the cluster's feature level shows that all nodes support it. Levels are raised by a command,
//! one at a time, and never lowered.

use crate::{
    backup::{Backup, BackupCommand},
    command::{Command, CreateVm},
    firewall::{Rule, RuleCommand},
    forward::{ForwardCommand, Grant},
    host::HostCommand,
    limits::TokenLimits,
    migration::MigrationCommand,
    settings,
    sso::SsoCommand,
    storage::StorageCommand,
    template::{Source, TemplateCommand},
    token::Role,
};
use waifud_common::nfs;

/// What version 0.4 supports, and the lowest level of a running cluster.
pub const BASE: u32 = 4;

/// This level is open until version 0.5 is released: all changes to `apply` and the log before then belong to it.
pub const FIFTH: u32 = 5;

pub const NEWEST: u32 = FIFTH;

impl Command {
    /// The level from which the log may hold this command: the highest level of its parts.
    ///
    /// No match has a wildcard, so a new command must state its level. A test lists the fields that were added to records.
    pub fn level(&self) -> u32 {
        match self {
            Self::CreateVm(create) => of_new_vm(create),
            Self::ChangeVm { change, .. } => change.level(),
            Self::CreateApiToken(token) => {
                of_rights(token.role, token.limits.as_ref()).max(fifth_if(!token.creators.is_empty()))
            }
            Self::Sso(SsoCommand::Map { rule, .. }) => of_rights(rule.role, rule.limits.as_ref()),
            Self::AddTemplateVersion(version) => {
                fifth_if(version.only_for.is_some() || version.source == Source::Built)
            }
            Self::ChangeTemplateVersion(change) => fifth_if(change.shared),
            Self::Template(command) => of_template_command(command),
            Self::Storage(command) => of_storage_command(command),
            Self::Backup(command) => of_backup_command(command),
            Self::Migration(command) => of_migration_command(command),
            Self::Rule(RuleCommand::OpenStorage(_) | RuleCommand::CloseStorage(_)) | Self::Safety(_) => FIFTH,
            Self::Host(HostCommand::Configure(_, change)) => {
                fifth_if(change.heal_after.is_some() || change.ipv6.is_some())
            }
            Self::Rule(RuleCommand::Add(rules)) => fifth_if(rules.iter().any(Rule::uses_ipv6)),
            Self::Forward(ForwardCommand::Add { forward, .. }) => fifth_if(forward.uses_ipv6()),
            Self::Rule(RuleCommand::Delete(_))
            | Self::Sso(SsoCommand::SetProvider(_) | SsoCommand::Unmap(_) | SsoCommand::SignIn(_))
            | Self::Forward(ForwardCommand::Delete(_))
            | Self::Host(HostCommand::Report(..))
            | Self::Host(HostCommand::AddDevice(..) | HostCommand::RemoveDevice(..))
            | Self::InitCluster(_)
            | Self::RaiseFeatureLevel(_)
            | Self::AddHttpsCa(_)
            | Self::RetireHttpsCa
            | Self::ReplaceNodeCa(_)
            | Self::AddNode(_)
            | Self::UpdateNode { .. }
            | Self::RotateNodeKey { .. }
            | Self::SetMeshEnd { .. }
            | Self::SetCordon { .. }
            | Self::SetNodeLabels { .. }
            | Self::RemoveNode { .. }
            | Self::CreateJoinToken(_)
            | Self::RevokeJoinToken(_)
            | Self::RevokeApiToken(_)
            | Self::Session(_)
            | Self::SetPower { .. }
            | Self::RebootVm { .. }
            | Self::RenameVm { .. }
            | Self::ReinitVm { .. }
            | Self::OpenConsole { .. }
            | Self::ReportVmEvents(_)
            | Self::ExpireVm { .. }
            | Self::DeleteVm { .. }
            | Self::ConfirmVmGone { .. }
            | Self::DeleteDisk { .. }
            | Self::SetCloudInit(_)
            | Self::SetCloudDefaults(_)
            | Self::AddNetPeer { .. }
            | Self::RemoveNetPeer(_)
            | Self::DeleteTemplate { .. } => BASE,
        }
    }
}

/// The level of an optional part. While it is not used, it is left out of the log, so older builds read the same command.
const fn fifth_if(is_used: bool) -> u32 {
    if is_used { FIFTH } else { BASE }
}

fn of_new_vm(create: &CreateVm) -> u32 {
    let was_replaced = create.past.as_ref().is_some_and(|past| past.history.replacement.is_some());
    settings::level_of(&create.spec).max(fifth_if(was_replaced))
}

fn of_rights(role: Role, limits: Option<&TokenLimits>) -> u32 {
    let is_ipv6 = |grant: &Grant| matches!(grant, Grant::Address(at) if at.is_ipv6());
    let is_new = |limits: &TokenLimits| limits.reaches_scope || limits.backups || limits.forwards.iter().any(is_ipv6);
    fifth_if(role == Role::User || limits.is_some_and(is_new))
}

fn of_template_command(command: &TemplateCommand) -> u32 {
    match command {
        TemplateCommand::Publish(publication) => fifth_if(publication.version.only_for.is_some()),
        TemplateCommand::Claim { .. }
        | TemplateCommand::Release(_)
        | TemplateCommand::Configure { .. }
        | TemplateCommand::Expire(_)
        | TemplateCommand::SetCatalogEntry(_)
        | TemplateCommand::DeleteCatalogEntry(_) => BASE,
    }
}

fn of_storage_command(command: &StorageCommand) -> u32 {
    match command {
        StorageCommand::Import(create) => of_new_vm(create),
        StorageCommand::ReportErased(_) | StorageCommand::NoteUpdate(..) => FIFTH,
        StorageCommand::DefinePool(_) | StorageCommand::DeletePool(_) => FIFTH,
        StorageCommand::SetPools { .. }
        | StorageCommand::Restore { .. }
        | StorageCommand::SetSchedule(_)
        | StorageCommand::DeleteSchedule(_)
        | StorageCommand::Record { .. }
        | StorageCommand::Release { .. }
        | StorageCommand::DeleteWithUserDisks { .. }
        | StorageCommand::Detach { .. }
        | StorageCommand::Retain(..)
        | StorageCommand::ForgetDetached(..)
        | StorageCommand::ReportAhead(_)
        | StorageCommand::ForgetAhead(_)
        | StorageCommand::Adopt(_) => BASE,
    }
}

fn of_backup(backup: &Backup) -> u32 {
    fifth_if(backup.copy_of.is_some() || backup.proof.boot_test.is_some() || backup.labels().is_some())
}

fn of_backup_command(command: &BackupCommand) -> u32 {
    match command {
        BackupCommand::Restore(restore) => {
            of_new_vm(&restore.create).max(fifth_if(restore.replaces.iter().any(|old| old.replica.is_some())))
        }
        BackupCommand::Requested(_) | BackupCommand::UndoRestore(_) | BackupCommand::BootTest { .. } => FIFTH,
        BackupCommand::SetSchedule(schedule) => fifth_if(!schedule.safeguards().is_empty()),
        BackupCommand::Record(backup) => of_backup(backup),
        BackupCommand::Sync { found, .. } => found.iter().map(of_backup).fold(BASE, u32::max),
        BackupCommand::SetTarget { access, .. } => fifth_if(access.location.starts_with(nfs::LOCATION)),
        BackupCommand::ConfirmSheet(_)
        | BackupCommand::RemoveTarget(_)
        | BackupCommand::DeleteSchedule { .. }
        | BackupCommand::SetNotify(_)
        | BackupCommand::Fail(_)
        | BackupCommand::Verify(..)
        | BackupCommand::Delete(_)
        | BackupCommand::Expire(_)
        | BackupCommand::Claim { .. }
        | BackupCommand::Release { .. }
        | BackupCommand::Read(_)
        | BackupCommand::Keep(_)
        | BackupCommand::BeginHistory(..)
        | BackupCommand::ChangeAlerts(_) => BASE,
    }
}

const fn of_migration_command(command: &MigrationCommand) -> u32 {
    match command {
        MigrationCommand::RelocateReplica { .. } | MigrationCommand::SwitchReplica(..) => FIFTH,
        MigrationCommand::Begin { .. }
        | MigrationCommand::Advance { .. }
        | MigrationCommand::Cancel(..)
        | MigrationCommand::Stay(..)
        | MigrationCommand::Evacuate(..)
        | MigrationCommand::Restore(_)
        | MigrationCommand::Replicate { .. }
        | MigrationCommand::FailOver { .. }
        | MigrationCommand::CephFailover(_)
        | MigrationCommand::Lease(_) => BASE,
        MigrationCommand::Reboot(command) => fifth_if(command.is_of_update()),
    }
}
