//! Feature levels: what all nodes of a cluster can apply.
//!
//! An older build skips fields that it does not know, and halts at commands that it does not know. So nothing new may
//! enter the log before the cluster's feature level shows that all nodes support it. Levels are raised by a command,
//! one at a time, and never lowered.

use crate::{
    backup::BackupCommand,
    command::Command,
    limits::TokenLimits,
    settings,
    storage::{PoolKind, StorageCommand},
    vm::Console,
};

pub const FIRST: u32 = 1;

/// VMs record the time of their last power command, and a deletion can be undone: what version 0.2 supports.
pub const SECOND: u32 = 2;

/// This level is open until version 0.3 is released: all changes to `apply` and the log before then belong to it.
pub const THIRD: u32 = 3;

pub const NEWEST: u32 = THIRD;

impl Command {
    /// The level from which the log may hold this command. There is no wildcard, so every new command must state its
    /// level here. A test asks for each field that was added since the last release.
    pub fn level(&self) -> u32 {
        match self {
            Self::Storage(StorageCommand::Retain(..) | StorageCommand::ForgetDetached(..))
            | Self::Storage(
                StorageCommand::ReportAhead(_) | StorageCommand::ForgetAhead(_) | StorageCommand::Adopt(_),
            )
            | Self::Migration(_)
            // Node.host is only set by it.
            | Self::Host(_)
            | Self::Backup(BackupCommand::Keep(_) | BackupCommand::BeginHistory(..) | BackupCommand::ChangeAlerts(_)) => {
                THIRD
            }
            // Command.from_cd
            // Vm.cd_boot is only set by it.
            Self::RebootVm { from_cd: true, .. } => THIRD,
            // Notify.ntfy
            // Notify.heartbeat
            Self::Backup(BackupCommand::SetNotify(ways)) if ways.ntfy.is_some() || ways.heartbeat.is_some() => THIRD,
            // Vm.moves,
            // Moves.replica,
            // Moves.failovers,
            // Evacuation.only_automatic and
            // Node.evacuation are only set by a MigrationCommand.
            Self::Storage(StorageCommand::SetPools { pools, .. })
                if pools.values().any(|pool| pool.kind == PoolKind::Rbd) =>
            {
                THIRD
            }
            // BackupCommand.read_only
            // Target.read_only is only set by it.
            Self::Backup(BackupCommand::SetTarget { read_only: true, .. }) => THIRD,
            // Backup.foreign
            Self::Backup(BackupCommand::Sync { found, .. }) if found.iter().any(|backup| backup.foreign) => THIRD,
            // DiskHistory.deletion
            // Deletion.devices is only set with it.
            Self::CreateVm(create) if create.past.as_ref().is_some_and(|past| past.history.deletion.is_some()) => THIRD,
            // PreservedState.epoch
            Self::CreateVm(create) if create.past.as_ref().is_some_and(|past| past.epoch.is_some()) => THIRD,
            // Inherited.user
            Self::CreateVm(create) if create.spec.hardware.inherited.user.is_some() => THIRD,
            Self::Backup(BackupCommand::Restore(vm)) if vm.create.spec.hardware.inherited.user.is_some() => THIRD,
            // CreateVm.beside_at_most
            Self::CreateVm(create) if create.beside_at_most.is_some() => THIRD,
            // CreateVm.address
            Self::CreateVm(create) if create.address.is_some() => THIRD,
            // GuestSystem.os
            Self::AddTemplateVersion(version) if version.system.os.is_some() => THIRD,
            Self::ChangeTemplateVersion(change) if change.system.os.is_some() => THIRD,
            Self::Template(command) if command.names_os() => THIRD,
            // TokenLimits.vlans
            // TokenLimits.devices
            Self::CreateApiToken(token) if token.limits.as_ref().is_some_and(TokenLimits::names_hardware) => THIRD,
            // Hardware.one_socket,
            // Hardware.drivers_cd,
            // VmChange.drivers_cd,
            // DiskSet.secure_boot and
            // DiskSet.tpm go with the settings.
            Self::CreateVm(create) if settings::level_of(&create.spec) == THIRD => THIRD,
            Self::Storage(StorageCommand::Import(create)) if settings::level_of(&create.spec) == THIRD => THIRD,
            Self::Backup(BackupCommand::Restore(vm)) if settings::level_of(&vm.create.spec) == THIRD => THIRD,
            Self::SetPower { asked: Some(_), .. }
            | Self::DeleteVm { now: true, .. }
            | Self::DeleteDisk { .. }
            | Self::AddHttpsCa(_)
            | Self::RetireHttpsCa
            | Self::ChangeTemplateVersion(_)
            | Self::Template(_)
            | Self::Storage(_)
            | Self::Session(_)
            | Self::Backup(_)
            | Self::ReplaceNodeCa(_)
            | Self::UpdateNode { platform: Some(_), .. } => SECOND,
            Self::OpenConsole {
                console: Console::Command | Console::FileRead | Console::FileWrite | Console::Ssh,
                ..
            } => SECOND,
            Self::AddTemplateVersion(version)
                if version.sha512.is_some() || version.converted.is_some() || !version.system.is_unknown() =>
            {
                SECOND
            }
            Self::CreateApiToken(token) if token.limits.is_some() || token.session.is_some() => SECOND,
            Self::CreateVm(create)
                if create.past.is_some() || create.spec.image.is_none() || create.spec.hardware.neutral_uuid =>
            {
                SECOND
            }
            Self::CreateVm(create) => settings::level_of(&create.spec),
            Self::ChangeVm { change, .. } => change.level(),
            Self::InitCluster(_)
            | Self::AddNode(_)
            | Self::UpdateNode { .. }
            | Self::RotateNodeKey { .. }
            | Self::SetMeshEnd { .. }
            | Self::SetCordon { .. }
            | Self::RemoveNode { .. }
            | Self::CreateJoinToken(_)
            | Self::RevokeJoinToken(_)
            | Self::CreateApiToken(_)
            | Self::RevokeApiToken(_)
            | Self::SetPower { .. }
            | Self::RebootVm { .. }
            | Self::RenameVm { .. }
            | Self::ReinitVm { .. }
            | Self::SetNodeLabels { .. }
            | Self::SetCloudInit(_)
            | Self::SetCloudDefaults(_)
            | Self::AddNetPeer { .. }
            | Self::RemoveNetPeer(_)
            | Self::DeleteVm { .. }
            | Self::ConfirmVmGone { .. }
            | Self::OpenConsole { .. }
            | Self::AddTemplateVersion(_)
            | Self::DeleteTemplate { .. }
            | Self::ReportVmEvents(_)
            | Self::RaiseFeatureLevel(_) => FIRST,
        }
    }
}
