//! What happens to a VM that is being deleted before its disks go: see [`Step::HandOver`](crate::reconcile::Step::HandOver).

use super::{Jobs, Result, on_file};
use nix::unistd::{AccessFlags, access};
use std::{collections::BTreeSet, io, path::PathBuf};
use waifud_common::{causes::chain, files};
use waifud_model::{ids::VmId, import::Removal, storage::DiskSet, vm::Vm};
use waifud_storage::volumes::Which;

impl Jobs {
    pub(crate) async fn before_removal(&self, vm: &Vm) -> Result<()> {
        self.keep_detached(vm).await?;
        match vm.removal {
            Some(Removal::Release { start }) => self.release(vm, start).await,
            Some(Removal::WithUserDisks) => self.delete_user_disks(vm).await,
            None if vm.delete_now => Ok(()),
            None => self.keep_variables(vm).await,
        }
    }

    /// Keeps the UEFI variables and the TPM for the case that the deletion is undone. libvirt deletes them with the domain.
    async fn keep_variables(&self, vm: &Vm) -> Result<()> {
        if self.hypervisor.find(vm.id).await?.is_none() {
            return Ok(());
        }
        // If the deletion has overtaken a restore, the replaced root disk becomes a snapshot only after the undelete.
        let places = self.pools.places(vm.id).await?;
        let replaced = vm.history.replaced.iter().map(|disks| disks.disk_life);
        let unsaved: Vec<_> = replaced.filter(|life| places.contains_key(&Which::Root(*life))).collect();
        for life in unsaved.into_iter().chain([vm.disk_life]) {
            let variables = Some(self.variables(vm.id, life).await?).filter(|variables| !variables.is_empty());
            self.pools.set_waiting_variables(vm.id, life, variables).await?;
        }
        Ok(())
    }

    /// Renames each detached disk to a new id that no VM has, because all files with this VM's id are deleted with it. Fails
    /// while the pool of one is away.
    async fn keep_detached(&self, vm: &Vm) -> Result<()> {
        let detached: BTreeSet<_> = vm.history.detached.iter().map(|disk| Which::Data(disk.into())).collect();
        for disk in self.pools.inventory().await?.iter().filter(|disk| disk.vm == vm.id) {
            if let Some(which) = disk.which.as_ref().filter(|which| detached.contains(which)) {
                self.pools.rename(disk, &which.file(VmId::from_random(rand::random()))).await?;
            }
        }
        for which in &detached {
            self.pools.check_not_away(vm.id, which).await?;
        }
        Ok(())
    }

    /// A file that cannot be deleted is reported, and does not keep the VM alive. Backing files stay: other disks may need them.
    async fn delete_user_disks(&self, vm: &Vm) -> Result<()> {
        // Afterwards, only other domains name these files.
        self.hypervisor.undefine(vm.id).await?;
        let mut in_use = self.hypervisor.disk_files().await?;
        let others = self.hypervisor.foreign_domains().await?;
        in_use.extend(others.into_iter().flat_map(|domain| domain.paths.into_values()).map(PathBuf::from));
        let mut outside = self.pools.user_disks(vm.id).await?;
        for disk in Which::all(&DiskSet::of(vm)).iter().filter_map(|(which, ..)| outside.remove(which)) {
            let path = PathBuf::from(&disk.path);
            let why = match why_undeletable(path.clone()).await? {
                _ if in_use.contains(&path) => "another domain uses it".to_owned(),
                Some(why) => why.to_owned(),
                None => match on_file(path, files::remove).await {
                    Ok(_) => continue,
                    Err(error) => chain(&error),
                },
            };
            self.report(vm.id, format!("its disk {} was not deleted: {why}", disk.path));
        }
        Ok(())
    }
}

/// Why this daemon does not delete a user's disk even on request.
pub async fn why_undeletable(path: PathBuf) -> Result<Option<&'static str>> {
    on_file(path, |path| -> io::Result<_> {
        let Some(found) = files::if_exists(path.symlink_metadata())? else { return Ok(None) };
        Ok(match path.parent() {
            _ if !found.is_file() => Some("it is a device or a link"),
            Some(dir) if access(dir, AccessFlags::W_OK).is_err() => Some("waifud may not write in its directory"),
            _ => None,
        })
    })
    .await
}
