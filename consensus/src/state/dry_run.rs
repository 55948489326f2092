//! Dry runs: whether the state allows a command now, without committing it. They call the rules that apply calls, and
//! leave out the caller's role unless the rule checks it. A dry run must not write, and must not check anything itself.

use super::{
    differences::{diff, expiry_diff},
    read::ReadError,
    rules::{self, RuleError, permissions::Permissions, vms::Edit},
    view::View,
};
use waifud_model::{
    backup::{BackupCommand, RestoreVm, UndoRestore},
    change::VmChange,
    command::{Actor, Command, CreateVm, SetCloudInit},
    digest::{Blake3, Sha256},
    event::Change,
    firewall::{Rule, RuleCommand},
    forward::Forward,
    host::HostCommand,
    ids::{Generation, NodeId, VmId},
    labels::Labels,
    limits::TokenLimits,
    mesh::MeshKey,
    migration::Migration,
    name::TemplateName,
    reject::Reject,
    replica::Replica,
    safety::{Follow, SafetyCommand, Wanted},
    scope::Scope,
    sso::{Sso, SsoCommand},
    storage::{DiskSet, StorageCommand},
    time::Timestamp,
    token::ApiToken,
    vm::{ImageRef, Vm, VmSpec},
};

impl View<'_> {
    pub fn try_create(&self, create: &CreateVm) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::vms::may_create(*self, create, self.log_time()?).map(drop))
    }

    /// A VM as it would be after a backup is restored, or why that is refused.
    pub fn try_restore_backup(&self, restore: &RestoreVm) -> Result<Result<Vm, Reject>, ReadError> {
        answer(rules::backups::may_restore(*self, restore, self.log_time()?).map(|failover| failover.new))
    }

    /// Whether the scope of the caller's token allows a command. For backups and undeleting, that includes its limits.
    pub fn try_scope(&self, caller: &Actor, command: &Command) -> Result<Result<(), Reject>, ReadError> {
        let caller = Permissions::of(*self, caller, self.log_time()?);
        answer(caller.and_then(|caller| rules::scope::may_issue(*self, &caller, command)).map(drop))
    }

    /// Whether a scope covers a backup. `manifest` has its labels if its record lacks them.
    pub fn try_backup(
        &self,
        scope: &Scope,
        id: Sha256,
        manifest: Option<&Labels>,
    ) -> Result<Result<(), Reject>, ReadError> {
        let had_labels = manifest.map_or(Ok(()), |labels| rules::scoped_backups::had_labels(scope, id, labels));
        Ok(answer(rules::scoped_backups::covered(*self, scope, id))?.and(had_labels))
    }

    /// Whether a token with a scope may make another manual backup of a VM.
    pub fn try_manual_backup(&self, vm: &Vm) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::scoped_backups::may_add(*self, vm))
    }

    /// The VM that comes back if a restore is undone, or why that is refused.
    pub fn try_undo_restore(&self, undo: UndoRestore) -> Result<Result<Vm, Reject>, ReadError> {
        answer(rules::restores::may_undo(*self, undo).map(|undone| undone.replaced.after))
    }

    /// Whether a VM could take over a domain now.
    pub fn try_import(&self, create: &CreateVm) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::imports::may_import(*self, create, self.log_time()?).map(drop))
    }

    /// Whether a VM could be given back to libvirt now.
    pub fn try_release(&self, id: VmId, expect: Option<Generation>) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::imports::may_release(*self, id, expect).map(drop))
    }

    /// Whether the caller could add a forward. `new_vm` is its target, if that is not recorded yet.
    pub fn try_forward(
        &self,
        caller: &Actor,
        forward: &Forward,
        replace: bool,
        new_vm: Option<&Vm>,
    ) -> Result<Result<(), Reject>, ReadError> {
        let caller = Permissions::of(*self, caller, self.log_time()?);
        answer(caller.and_then(|caller| rules::forwards::may_add(*self, &caller, forward, replace, new_vm)).map(drop))
    }

    /// The rules of the firewall that a command would add or delete.
    pub fn try_rules(&self, caller: &Actor, command: &RuleCommand) -> Result<Result<Vec<Rule>, Reject>, ReadError> {
        let caller = Permissions::of(*self, caller, self.log_time()?);
        answer(caller.and_then(|caller| rules::firewall::may_change(*self, &caller, command)))
    }

    /// The settings of single sign-on after an administrator's commands.
    pub fn try_sso(&self, commands: &[SsoCommand]) -> Result<Result<Sso, Reject>, ReadError> {
        Ok(commands.iter().try_fold(self.sso()?, |sso, command| rules::sso::changed(&sso, command)))
    }

    /// Whether the caller could change a setting. The commands that are not listed here have no rule but their role.
    pub fn try_setting(&self, caller: &Actor, command: &Command) -> Result<Result<(), Reject>, ReadError> {
        let view = *self;
        answer(match command {
            Command::Host(HostCommand::AddDevice(node, name, source)) => {
                rules::hosts::may_add(view, *node, name, source).map(drop)
            }
            Command::Host(HostCommand::RemoveDevice(node, name)) => {
                rules::hosts::may_remove(view, *node, name).map(drop)
            }
            Command::Host(HostCommand::Configure(node, change)) => {
                rules::hosts::may_configure(view, *node, change).map(drop)
            }
            Command::SetNodeLabels { node, labels } => rules::nodes::may_set_labels(view, *node, labels).map(drop),
            Command::SetCordon { node, cordoned } => rules::nodes::may_set_cordon(view, *node, *cordoned).map(drop),
            Command::AddNetPeer { name, key } => rules::net_peers::may_add(view, name, *key).map(drop),
            Command::Storage(StorageCommand::SetSchedule(new)) => {
                rules::storage::may_schedule(view, &new.target).map(drop)
            }
            Command::Storage(StorageCommand::DefinePool(pool)) => rules::pools::may_define(view, pool).map(drop),
            Command::Storage(StorageCommand::DeletePool(name)) => rules::pools::may_delete(view, name).map(drop),
            Command::Rule(RuleCommand::OpenStorage(all)) => Permissions::of(view, caller, self.log_time()?)
                .and_then(|caller| rules::firewall::may_open(view, &caller, all)),
            Command::Safety(SafetyCommand::SetRule(rule)) => rules::safety::may_set(view, rule),
            Command::Backup(command) => return self.try_backup_settings(command),
            _ => Ok(()),
        })
    }

    /// The same for the targets and schedules of backups.
    pub fn try_backup_settings(&self, command: &BackupCommand) -> Result<Result<(), Reject>, ReadError> {
        answer(match command {
            BackupCommand::SetTarget { name, repository, .. } => {
                rules::backups::may_set_target(*self, name, repository).map(drop)
            }
            BackupCommand::SetSchedule(schedule) => rules::backups::may_schedule(*self, schedule),
            _ => Ok(()),
        })
    }

    /// Whether a peer could have this key.
    pub fn try_peer_key(&self, key: MeshKey) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::net_peers::key_is_free(*self, key))
    }

    /// Whether the caller's token allows the expiry and the protection of `after`. It need not be recorded.
    pub fn try_life(&self, caller: &Actor, after: &Vm) -> Result<Result<(), Reject>, ReadError> {
        let before = self.vm(after.id)?;
        let most = self.limits_of(caller)?.life;
        Ok(most.map_or(Ok(()), |most| rules::expiry::within(most, before.as_ref(), after)))
    }

    /// The limits of the caller's token. The default stands for none.
    pub fn limits_of(&self, caller: &Actor) -> Result<TokenLimits, ReadError> {
        let Actor::Token(id) = caller else { return Ok(TokenLimits::default()) };
        Ok(self.api_token(*id)?.and_then(|token| token.limits).unwrap_or_default())
    }

    /// Whether the caller's token may use the ports or the address of a forward.
    pub fn try_grant(&self, caller: &Actor, forward: &Forward) -> Result<Result<(), Reject>, ReadError> {
        let caller = Permissions::of(*self, caller, self.log_time()?);
        answer(caller.and_then(|caller| Ok(rules::forwards::is_granted(&caller, forward)?)))
    }

    /// Whether the limits of the caller's token would allow the VM `id` to change from `before` to `after`. A new VM
    /// has no `before`.
    pub fn try_limits(
        &self,
        caller: &Actor,
        id: VmId,
        before: Option<&VmSpec>,
        after: &VmSpec,
    ) -> Result<Result<(), Reject>, ReadError> {
        self.limits_with(caller, id, before, after, false)
    }

    /// The same for a VM that gets a replica.
    pub fn try_replica_limits(&self, caller: &Actor, vm: &Vm) -> Result<Result<(), Reject>, ReadError> {
        self.limits_with(caller, vm.id, Some(&vm.spec), &vm.spec, true)
    }

    fn limits_with(
        self,
        caller: &Actor,
        id: VmId,
        before: Option<&VmSpec>,
        after: &VmSpec,
        gets_replica: bool,
    ) -> Result<Result<(), Reject>, ReadError> {
        let Actor::Token(token) = caller else { return Ok(Ok(())) };
        let token = self.api_token(*token)?.filter(|token| !token.scope.is_whole());
        let Some(ApiToken { scope, limits, .. }) = token else { return Ok(Ok(())) };
        let had_replica = self.vm(id)?.is_some_and(|vm| vm.moves.replica.is_some());
        let extras = rules::limits::Extras {
            detached: Default::default(),
            had_replica,
            has_replica: had_replica || gets_replica,
        };
        answer(rules::limits::allow(self, (&scope, limits.as_ref()), id, before, after, extras))
    }

    /// A VM as it would be after a change, still at its old generation, and the list of changes; or why the change is
    /// refused.
    pub fn try_change(
        &self,
        id: VmId,
        change: &VmChange,
        expect: Option<Generation>,
    ) -> Result<Result<(Vm, Vec<Change>), Reject>, ReadError> {
        answer(rules::vms::may_change(*self, id, change, expect).map(|Edit { before, after }| {
            let changes = diff(&before.spec, &after.spec).and(expiry_diff(before.expiry, after.expiry)).into_inner();
            (after, changes)
        }))
    }

    /// Whether the power state of a VM could be changed now, as far as that does not depend on its present one.
    pub fn try_power(&self, id: VmId, expect: Option<Generation>) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::vms::find_changeable(*self, id, expect).map(drop))
    }

    /// Whether a VM's nodes have the memory for its start.
    pub fn try_start(&self, vm: &Vm) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::power::has_room_to_start(*self, vm))
    }

    pub fn try_set_cloud_init(&self, set: &SetCloudInit) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::cloud_init::may_set(*self, set).map(drop))
    }

    pub fn try_recreate(
        &self,
        id: VmId,
        image: &ImageRef,
        expect: Option<Generation>,
    ) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::vms::may_recreate(*self, id, image, expect).map(drop))
    }

    /// A VM as it would be after a snapshot of `disks` is restored, or why that is refused.
    pub fn try_restore(
        &self,
        id: VmId,
        disks: &DiskSet,
        expect: Option<Generation>,
    ) -> Result<Result<Vm, Reject>, ReadError> {
        answer(rules::storage::may_restore(*self, id, Default::default(), disks, expect).map(|edit| edit.after))
    }

    /// Whether the node in a VM's record can answer for it.
    pub fn try_owner(&self, vm: Vm) -> Result<Result<Vm, Reject>, ReadError> {
        answer(rules::ahead::unless_elsewhere(*self, vm))
    }

    pub fn try_leave(&self, id: VmId) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::migrations::may_leave(*self, id, None).map(drop))
    }

    pub fn try_migrate(&self, id: VmId, migration: &Migration) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::migrations::may_begin(*self, id, migration, None).map(drop))
    }

    /// `unasked` is the time if no person has asked for it.
    pub fn try_ceph_failover(
        &self,
        id: VmId,
        to: NodeId,
        unasked: Option<Timestamp>,
    ) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::failovers::may_fail_over(*self, id, to, unasked, None).map(drop))
    }

    pub fn try_replicate(&self, id: VmId, replica: Option<&Replica>) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::replicas::may_set(*self, id, replica, None).map(drop))
    }

    /// A VM after it has followed what is wanted, still at its old generation.
    pub fn try_follow(
        &self,
        vm: &Vm,
        wanted: Wanted,
        follow: &Follow,
        now: Timestamp,
    ) -> Result<Result<Vm, Reject>, ReadError> {
        answer(rules::safety::followed(*self, vm, wanted, follow, now))
    }

    pub fn try_delete(&self, id: VmId, expect: Option<Generation>) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::vms::may_delete(*self, id, expect).map(drop))
    }

    /// The VMs that would be removed with a node, or why the node cannot be removed.
    pub fn try_remove_node(&self, node: NodeId, force: bool) -> Result<Result<Vec<Vm>, Reject>, ReadError> {
        answer(rules::nodes::vms_removed_with(*self, node, force))
    }

    /// Whether an existing template, or one version of it, could be deleted now.
    pub fn try_delete_template(
        &self,
        template: &TemplateName,
        version: Option<Blake3>,
    ) -> Result<Result<(), Reject>, ReadError> {
        answer(rules::templates::is_unused(*self, template, version))
    }
}

fn answer<T>(result: Result<T, RuleError>) -> Result<Result<T, Reject>, ReadError> {
    match result {
        Ok(found) => Ok(Ok(found)),
        Err(RuleError::Reject(reject)) => Ok(Err(reject)),
        Err(RuleError::Read(error)) => Err(error),
    }
}
