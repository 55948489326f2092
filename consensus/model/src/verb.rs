//! The names of commands in the audit trail and in logs. They are part of the API and are stored in events, so a
//! command that is renamed in the code keeps its name here.

use crate::{
    command::Command,
    storage::{StorageCommand, StorageEvent},
    template::TemplateCommand,
    token::SessionCommand,
};

impl Command {
    /// The command's name.
    #[must_use]
    pub const fn verb(&self) -> &'static str {
        match self {
            Self::InitCluster(_) => "init_cluster",
            Self::AddNode(_) => "add_node",
            Self::UpdateNode { .. } => "update_node",
            Self::RotateNodeKey { .. } => "rotate_node_key",
            Self::SetMeshEnd { .. } => "set_mesh_end",
            Self::SetCordon { .. } => "set_cordon",
            Self::RemoveNode { .. } => "remove_node",
            Self::CreateJoinToken(_) => "create_join_token",
            Self::RevokeJoinToken(_) => "revoke_join_token",
            Self::CreateApiToken(_) => "create_api_token",
            Self::RevokeApiToken(_) => "revoke_api_token",
            Self::Session(SessionCommand::CreateLink { .. }) => "create_sign_in_link",
            Self::Session(SessionCommand::Open(_)) => "sign_in",
            Self::Session(SessionCommand::Close) => "sign_out",
            Self::CreateVm(_) => "create_vm",
            Self::SetPower { .. } => "set_power",
            Self::RebootVm { .. } => "reboot_vm",
            Self::ChangeVm { .. } => "change_vm",
            Self::RenameVm { .. } => "rename_vm",
            Self::ReinitVm { .. } => "reinit_vm",
            Self::SetNodeLabels { .. } => "set_node_labels",
            Self::SetCloudInit(_) => "set_cloud_init",
            Self::SetCloudDefaults(_) => "set_cloud_defaults",
            Self::AddNetPeer { .. } => "add_net_peer",
            Self::RemoveNetPeer(_) => "remove_net_peer",
            Self::DeleteVm { .. } => "delete_vm",
            Self::DeleteDisk { .. } => "delete_disk",
            Self::ConfirmVmGone { .. } => "confirm_vm_gone",
            Self::OpenConsole { .. } => "open_console",
            Self::AddTemplateVersion(_) => "add_template_version",
            Self::ChangeTemplateVersion(_) => "change_template_version",
            Self::Template(TemplateCommand::Claim { .. }) => "claim_download",
            Self::Template(TemplateCommand::Release(_)) => "release_download",
            Self::Template(TemplateCommand::Publish(_)) => "add_template_version",
            Self::Template(TemplateCommand::Configure { .. }) => "configure_template",
            Self::Template(TemplateCommand::Expire(_)) => "expire_template_versions",
            Self::Template(TemplateCommand::SetCatalogEntry(_)) => "set_catalog_entry",
            Self::Template(TemplateCommand::DeleteCatalogEntry(_)) => "delete_catalog_entry",
            Self::Storage(StorageCommand::SetPools { .. }) => "set_pools",
            Self::Storage(StorageCommand::Restore { .. }) => "restore_snapshot",
            Self::Storage(StorageCommand::SetSchedule(_)) => "set_schedule",
            Self::Storage(StorageCommand::DeleteSchedule(_)) => "delete_schedule",
            Self::Storage(StorageCommand::Record { event: StorageEvent::SnapshotCreated(_), .. }) => "create_snapshot",
            Self::Storage(StorageCommand::Record { event: StorageEvent::SnapshotDeleted(_), .. }) => "delete_snapshot",
            Self::Storage(StorageCommand::Record { event: StorageEvent::Notice(_), .. }) => "report_storage",
            Self::Backup(command) => command.verb(),
            Self::Storage(StorageCommand::Import(_)) => "import_vm",
            Self::Storage(StorageCommand::Release { .. }) => "release_vm",
            Self::Storage(StorageCommand::DeleteWithUserDisks { .. }) => "delete_vm",
            Self::Storage(StorageCommand::Detach { .. }) => "detach_disk",
            Self::DeleteTemplate { .. } => "delete_template",
            Self::ReportVmEvents(_) => "report_vm_events",
            Self::RaiseFeatureLevel(_) => "raise_feature_level",
            Self::AddHttpsCa(_) => "add_https_ca",
            Self::RetireHttpsCa => "retire_https_ca",
            Self::ReplaceNodeCa(_) => "replace_node_ca",
        }
    }
}
