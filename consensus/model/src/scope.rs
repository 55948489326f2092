//! Scopes of API tokens: a token can be limited to VMs with certain labels. Also says which object each command is
//! about.

use crate::{backup::Backup, command::Command, ids::VmId, labels::Labels, safety::SafetyCommand, vm::Vm};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Limits a token to the VMs that have all of these labels. Without labels it includes all VMs; this also applies to
/// users without such a token.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Scope(Labels);

impl Scope {
    pub const fn new(labels: Labels) -> Self {
        Self(labels)
    }

    pub fn is_whole(&self) -> bool {
        self.0.is_empty()
    }

    /// True if it includes a VM with these labels.
    pub fn has(&self, labels: &Labels) -> bool {
        labels.contains_all(&self.0)
    }

    /// Whether lists show it a backup. `present` is the VM that has the backup's guest now; without one, the backup's labels count.
    pub fn lists(&self, backup: &Backup, present: Option<&Vm>) -> bool {
        self.is_whole() || present.map(|vm| &vm.spec.labels).or(backup.labels()).is_some_and(|labels| self.has(labels))
    }

    /// Whether these labels were neither chosen for its VMs, nor are on all of them.
    pub fn is_foreign(&self, labels: &Labels) -> bool {
        !self.has(labels) && !self.0.contains_all(labels)
    }

    pub const fn labels(&self) -> &Labels {
        &self.0
    }
}

impl fmt::Display for Scope {
    /// `env=prod, team=web`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, (key, value)) in self.0.iter().enumerate() {
            write!(f, "{}{key}={value}", if n == 0 { "" } else { ", " })?;
        }
        Ok(())
    }
}

/// The object of a command, for checks against a scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target<'a> {
    Vm(VmId),
    NewVm(&'a Labels),
    /// Anything else; scopes do not apply to it.
    Other,
}

impl Command {
    /// The object of the command. There is no wildcard, so every new command must be listed here.
    pub fn target(&self) -> Target<'_> {
        match self {
            Self::CreateVm(create) => Target::NewVm(&create.spec.labels),
            Self::SetPower { vm, .. }
            | Self::RebootVm { vm, .. }
            | Self::ChangeVm { vm, .. }
            | Self::RenameVm { vm, .. }
            | Self::ReinitVm { vm, .. }
            | Self::DeleteVm { vm, .. }
            | Self::ConfirmVmGone { vm }
            | Self::ExpireVm { vm, .. }
            | Self::OpenConsole { vm, .. } => Target::Vm(*vm),
            Self::Storage(command) => command.vm().map_or(Target::Other, Target::Vm),
            Self::Migration(command) => command.vm().map_or(Target::Other, Target::Vm),
            Self::Safety(SafetyCommand::ResetReplica { vm, .. }) => Target::Vm(*vm),
            Self::SetCloudInit(set) => Target::Vm(set.vm),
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
            | Self::Session(_)
            | Self::Backup(_)
            | Self::Host(_)
            | Self::Forward(_)
            | Self::Rule(_)
            | Self::Sso(_)
            | Self::Safety(SafetyCommand::SetRule(_) | SafetyCommand::DeleteRule(_) | SafetyCommand::Follow(_))
            | Self::SetNodeLabels { .. }
            | Self::SetCloudDefaults(_)
            | Self::AddNetPeer { .. }
            | Self::RemoveNetPeer(_)
            | Self::DeleteDisk { .. }
            | Self::AddTemplateVersion(_)
            | Self::ChangeTemplateVersion(_)
            | Self::Template(_)
            | Self::DeleteTemplate { .. }
            | Self::ReportVmEvents(_)
            | Self::RaiseFeatureLevel(_)
            | Self::AddHttpsCa(_)
            | Self::RetireHttpsCa
            | Self::ReplaceNodeCa(_) => Target::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(json: &str) -> Labels {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn scope_requires_all_its_labels() {
        let scope = Scope::new(labels(r#"{"team":"web","env":"prod"}"#));
        assert!(scope.has(&labels(r#"{"team":"web","env":"prod","tier":"1"}"#)));
        for other in ["{}", r#"{"team":"web"}"#, r#"{"team":"web","env":"test"}"#, r#"{"team":"Web","env":"prod"}"#] {
            assert!(!scope.has(&labels(other)), "{other}");
        }
        assert_eq!(scope.to_string(), "env=prod, team=web");
        assert!(!scope.is_whole());
    }

    #[test]
    fn empty_scope_includes_all_vms() {
        assert!(Scope::default().is_whole());
        assert!(Scope::default().has(&Labels::default()));
    }
}
