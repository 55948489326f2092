//! Feature levels: what all nodes of a cluster can apply.
//!
//! An older build skips fields that it does not know, and halts at commands that it does not know. So nothing new may
//! enter the log before the cluster's feature level shows that all nodes support it. Levels are raised by a command,
//! one at a time, and never lowered.

use crate::{
    backup::{Backup, BackupCommand, BackupSchedule},
    command::{Command, CreateVm, PreservedState},
    firewall::RuleCommand,
    host::HostCommand,
    limits::TokenLimits,
    migration::MigrationCommand,
    settings,
    storage::{PoolKind, RuleChange, StorageCommand},
    template::{GuestSystem, TemplateCommand, TemplateVersion},
    vm::{Console, VmSpec},
};

pub const FIRST: u32 = 1;

/// VMs record the time of their last power command, and a deletion can be undone: what version 0.2 supports.
pub const SECOND: u32 = 2;

/// Moves, replicas, Ceph and the devices of hosts: what version 0.3 supports.
pub const THIRD: u32 = 3;

/// Forwards, the firewall, leases, expiry and single sign-on: what version 0.4 supports.
pub const FOURTH: u32 = 4;

/// This level is open until version 0.5 is released: all changes to `apply` and the log before then belong to it.
pub const FIFTH: u32 = 5;

pub const NEWEST: u32 = FIFTH;

impl Command {
    /// The level from which the log may hold this command: the highest level of its parts.
    ///
    /// Each part has one function here, whichever commands contain it. No match has a wildcard or a guard, so a new command
    /// must state its level, and the order of the arms does not matter. A test lists the fields that were added to records.
    pub fn level(&self) -> u32 {
        match self {
            Self::CreateVm(create) => of_new_vm(create),
            Self::ChangeVm { change, .. } => change.level(),
            Self::SetPower { asked, .. } => needs(SECOND, asked.is_some()),
            Self::RebootVm { from_cd, .. } => needs(THIRD, *from_cd),
            Self::DeleteVm { now, .. } => needs(SECOND, *now),
            Self::OpenConsole { console, .. } => of_console(*console),
            Self::UpdateNode { platform, .. } => {
                highest(platform.iter().map(|has| SECOND.max(needs(FOURTH, !has.cpu_features.is_empty()))))
            }
            Self::CreateApiToken(token) => highest([
                highest(token.limits.as_ref().map(of_limits)),
                needs(SECOND, token.session.is_some()),
                needs(FOURTH, token.person.is_some()),
                needs(FIFTH, !token.creators.is_empty()),
            ]),
            Self::AddTemplateVersion(version) => of_template_version(version),
            Self::ChangeTemplateVersion(change) => {
                SECOND.max(of_system(&change.system)).max(needs(FIFTH, change.shared))
            }
            Self::Template(command) => of_template_command(command),
            Self::Storage(command) => of_storage_command(command),
            Self::Backup(command) => of_backup_command(command),
            Self::Migration(command) => {
                let is_new = matches!(
                    command,
                    MigrationCommand::FailOver { any_platform: true, .. }
                        | MigrationCommand::Lease(_)
                        | MigrationCommand::Reboot(_)
                ) || matches!(command, MigrationCommand::Evacuate(_, wanted) if wanted.has_options());
                let relocates =
                    matches!(command, MigrationCommand::RelocateReplica { .. } | MigrationCommand::SwitchReplica(..));
                THIRD.max(needs(FOURTH, is_new)).max(needs(FIFTH, relocates))
            }
            Self::Host(command) => THIRD.max(needs(FOURTH, matches!(command, HostCommand::Configure(..)))),
            Self::Rule(RuleCommand::Add(_) | RuleCommand::Delete(_)) => FOURTH,
            Self::Rule(RuleCommand::OpenStorage(_) | RuleCommand::CloseStorage(_)) => FIFTH,
            Self::Forward(_) | Self::ExpireVm { .. } | Self::Sso(_) => FOURTH,
            Self::DeleteDisk { .. }
            | Self::AddHttpsCa(_)
            | Self::RetireHttpsCa
            | Self::Session(_)
            | Self::ReplaceNodeCa(_) => SECOND,
            Self::InitCluster(_)
            | Self::AddNode(_)
            | Self::RotateNodeKey { .. }
            | Self::SetMeshEnd { .. }
            | Self::SetCordon { .. }
            | Self::RemoveNode { .. }
            | Self::CreateJoinToken(_)
            | Self::RevokeJoinToken(_)
            | Self::RevokeApiToken(_)
            | Self::RenameVm { .. }
            | Self::ReinitVm { .. }
            | Self::SetNodeLabels { .. }
            | Self::SetCloudInit(_)
            | Self::SetCloudDefaults(_)
            | Self::AddNetPeer { .. }
            | Self::RemoveNetPeer(_)
            | Self::ConfirmVmGone { .. }
            | Self::DeleteTemplate { .. }
            | Self::ReportVmEvents(_)
            | Self::RaiseFeatureLevel(_) => FIRST,
        }
    }
}

/// The level of an optional part. While it is not used, it is left out of the log, so older builds read the same command.
const fn needs(level: u32, is_used: bool) -> u32 {
    if is_used { level } else { FIRST }
}

fn highest(levels: impl IntoIterator<Item = u32>) -> u32 {
    levels.into_iter().fold(FIRST, u32::max)
}

fn of_new_vm(create: &CreateVm) -> u32 {
    highest([
        of_spec(&create.spec),
        highest(create.past.as_ref().map(of_past)),
        needs(THIRD, create.beside_at_most.is_some() || create.address.is_some()),
        needs(FOURTH, !create.forwards.is_empty() || create.expiry.is_some()),
    ])
}

fn of_spec(spec: &VmSpec) -> u32 {
    highest([
        settings::level_of(spec),
        needs(SECOND, spec.image.is_none() || spec.hardware.neutral_uuid),
        needs(THIRD, spec.hardware.inherited.user.is_some()),
        needs(FOURTH, spec.hardware.lan_dhcp),
    ])
}

fn of_past(past: &PreservedState) -> u32 {
    let deletion = past.history.deletion.as_ref();
    let has_forwards = deletion.is_some_and(|deletion| !deletion.forwards.is_empty());
    let has_times = deletion.and_then(|deletion| deletion.schedule.as_ref()?.at).is_some();
    highest([
        SECOND,
        needs(THIRD, deletion.is_some() || past.epoch.is_some()),
        needs(FOURTH, has_forwards || has_times),
        needs(FIFTH, past.history.replacement.is_some()),
        highest(deletion.iter().flat_map(|deletion| &deletion.backup_schedules).map(of_backup_schedule)),
    ])
}

const fn of_console(console: Console) -> u32 {
    match console {
        Console::Serial | Console::SerialReadOnly | Console::Screen => FIRST,
        Console::Command | Console::FileRead | Console::FileWrite | Console::Ssh => SECOND,
    }
}

fn of_limits(limits: &TokenLimits) -> u32 {
    let third = needs(THIRD, !limits.vlans.is_empty() || !limits.devices.is_empty());
    let fourth = !limits.forwards.is_empty() || !limits.outside.is_all() || limits.life.is_some();
    SECOND.max(third).max(needs(FOURTH, fourth)).max(needs(FIFTH, limits.reaches_scope))
}

fn of_template_version(version: &TemplateVersion) -> u32 {
    highest([
        of_system(&version.system),
        needs(SECOND, version.sha512.is_some() || version.converted.is_some()),
        needs(FIFTH, version.only_for.is_some()),
    ])
}

fn of_system(system: &GuestSystem) -> u32 {
    needs(SECOND, !system.is_unknown()).max(needs(THIRD, system.os.is_some()))
}

fn of_template_command(command: &TemplateCommand) -> u32 {
    SECOND.max(match command {
        TemplateCommand::Claim { claim, .. } => of_system(&claim.job.system),
        TemplateCommand::Publish(publication) => {
            of_template_version(&publication.version).max(of_system(&publication.job.system))
        }
        TemplateCommand::SetCatalogEntry(entry) => of_system(&entry.system),
        TemplateCommand::Release(_)
        | TemplateCommand::Configure { .. }
        | TemplateCommand::Expire(_)
        | TemplateCommand::DeleteCatalogEntry(_) => SECOND,
    })
}

fn of_storage_command(command: &StorageCommand) -> u32 {
    SECOND.max(match command {
        StorageCommand::SetPools { pools, .. } => highest(pools.values().map(|pool| of_pool(pool.kind))),
        StorageCommand::Restore { disks, .. } => needs(THIRD, disks.secure_boot || disks.tpm),
        StorageCommand::Import(create) => of_new_vm(create),
        StorageCommand::Retain(_, change) => {
            THIRD.max(needs(FOURTH, matches!(change, RuleChange::Forgotten(kept, _) if kept.has_zones())))
        }
        StorageCommand::SetSchedule(schedule) => needs(FOURTH, schedule.at.is_some()),
        StorageCommand::ForgetDetached(..)
        | StorageCommand::ReportAhead(_)
        | StorageCommand::ForgetAhead(_)
        | StorageCommand::Adopt(_) => THIRD,
        StorageCommand::ReportErased(_) => FIFTH,
        StorageCommand::DeleteSchedule(_)
        | StorageCommand::Record { .. }
        | StorageCommand::Release { .. }
        | StorageCommand::DeleteWithUserDisks { .. }
        | StorageCommand::Detach { .. } => SECOND,
    })
}

const fn of_pool(kind: PoolKind) -> u32 {
    match kind {
        PoolKind::Dir | PoolKind::Zfs => SECOND,
        PoolKind::Rbd => THIRD,
    }
}

fn of_backup_command(command: &BackupCommand) -> u32 {
    SECOND.max(match command {
        BackupCommand::SetTarget { read_only, .. } => needs(THIRD, *read_only),
        BackupCommand::SetNotify(ways) => {
            needs(THIRD, ways.ntfy.is_some() || ways.heartbeat.is_some()).max(needs(FOURTH, ways.name.is_some()))
        }
        BackupCommand::SetSchedule(schedule) => of_backup_schedule(schedule),
        BackupCommand::Record(backup) => of_backup(backup),
        BackupCommand::Sync { found, .. } => highest(found.iter().map(of_backup)),
        BackupCommand::Restore(restore) => {
            of_new_vm(&restore.create).max(needs(FIFTH, restore.replaces.iter().any(|old| old.replica.is_some())))
        }
        BackupCommand::UndoRestore(_) => FIFTH,
        BackupCommand::Keep(_) | BackupCommand::BeginHistory(..) | BackupCommand::ChangeAlerts(_) => THIRD,
        BackupCommand::Requested(_) => FIFTH,
        BackupCommand::ConfirmSheet(_)
        | BackupCommand::RemoveTarget(_)
        | BackupCommand::DeleteSchedule { .. }
        | BackupCommand::Fail(_)
        | BackupCommand::Verify(..)
        | BackupCommand::Delete(_)
        | BackupCommand::Expire(_)
        | BackupCommand::Claim { .. }
        | BackupCommand::Release { .. }
        | BackupCommand::Read(_) => SECOND,
    })
}

const fn of_backup_schedule(schedule: &BackupSchedule) -> u32 {
    needs(FOURTH, schedule.at.is_some() || schedule.verify_at.is_some())
}

const fn of_backup(backup: &Backup) -> u32 {
    needs(THIRD, backup.foreign)
}
