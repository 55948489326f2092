//! A guest's UEFI variables and the state of its TPM. A secret that is sealed to the TPM opens only with both, so they
//! travel as one value, which the pools keep with a root disk or a snapshot without looking into it.

mod secure_boot;

use super::{Jobs, Result, on_file};
use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};
use waifud_common::files;
use waifud_hypervisor::{FirmwareFiles, devices::secure_variables};
use waifud_model::{hardware::Firmware, ids::VmId, vm::Vm};

/// Ends a value with a TPM's state. One without is only the variables, as in earlier releases.
const WITH_TPM: &[u8] = b"waifud TPM state";

/// Either part is empty if the guest has none.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Pair {
    pub variables: Vec<u8>,
    pub tpm: Vec<u8>,
}

impl Pair {
    pub fn pack(&self) -> Vec<u8> {
        let Self { variables, tpm } = self;
        if tpm.is_empty() {
            variables.clone()
        } else {
            [variables, tpm, &tpm.len().to_be_bytes()[..], WITH_TPM].concat()
        }
    }

    pub fn unpack(packed: &[u8]) -> Self {
        let split = || {
            let (both, length) = packed.strip_suffix(WITH_TPM)?.split_last_chunk()?;
            both.split_at_checked(both.len().checked_sub(usize::from_be_bytes(*length))?)
        };
        let (variables, tpm) = split().unwrap_or((packed, &[]));
        Self { variables: variables.to_vec(), tpm: tpm.to_vec() }
    }

    pub async fn read(variables: Option<PathBuf>, tpm: PathBuf) -> Result<Self> {
        let read = async |path| on_file(path, files::read).await.map(Option::unwrap_or_default);
        let variables = if let Some(path) = variables { read(path).await? } else { Vec::new() };
        Ok(Self { variables, tpm: read(tpm).await? })
    }

    /// For a part that is missing, libvirt creates a new one at the next start.
    pub async fn write(self, variables: Option<PathBuf>, tpm: PathBuf) -> Result<()> {
        if let Some(path) = variables {
            let content = self.variables;
            on_file(path, move |path| {
                if content.is_empty() { files::remove(path).map(drop) } else { files::replace(path, &content) }
            })
            .await?;
        }
        on_file(tpm, move |path| write_tpm(path, &self.tpm)).await
    }
}

/// libvirt 9.0 makes a new TPM only if its directory is missing. It gives the files to swtpm's account at each start.
fn write_tpm(file: &Path, state: &[u8]) -> io::Result<()> {
    let Some(dir) = file.parent() else { return Ok(()) };
    if state.is_empty() {
        return files::if_exists(fs::remove_dir_all(dir)).map(drop);
    }
    fs::create_dir_all(dir)?;
    for above in dir.ancestors().skip(1).take(2) {
        fs::set_permissions(above, fs::Permissions::from_mode(0o711))?;
        files::sync(above)?;
    }
    files::replace(file, state)
}

impl Jobs {
    /// The packed pair that belongs to a root disk; empty if there is neither part.
    pub async fn variables(&self, vm: VmId, life: u32) -> Result<Vec<u8>> {
        if let Some(waiting) = self.pools.waiting_variables(vm, life).await? {
            return Ok(waiting);
        }
        let FirmwareFiles { variables, tpm } = self.hypervisor.firmware_files(vm).await?;
        Ok(Pair::read(Some(variables), tpm).await?.pack())
    }

    /// See [`DiskJobs::install_variables`](crate::reconcile::DiskJobs::install_variables).
    pub(crate) async fn install_firmware(&self, vm: &Vm) -> Result<()> {
        let hardware = &vm.spec.hardware;
        let waiting = self.pools.waiting_variables(vm.id, vm.disk_life).await?;
        if waiting.is_none() && hardware.firmware != Firmware::Uefi {
            return Ok(());
        }
        let FirmwareFiles { variables, tpm } = self.hypervisor.firmware_files(vm.id).await?;
        if let Some(pair) = waiting.as_deref().map(Pair::unpack) {
            let has_variables = hardware.firmware == Firmware::Uefi || !pair.variables.is_empty();
            pair.write(has_variables.then(|| variables.clone()), tpm).await?;
            self.pools.set_waiting_variables(vm.id, vm.disk_life, None).await?;
        }
        let is_wanted = hardware.secure_boot;
        let own_template = hardware.inherited.loader.as_ref().and_then(|loader| loader.template.clone());
        let switch = move |path: &Path| {
            let missing = || io::Error::other("this node has no firmware for Secure Boot; install ovmf");
            let keys = || fs::read(secure_variables().ok_or_else(missing)?);
            let present = match files::read(path)? {
                None if is_wanted => own_template.map_or_else(keys, fs::read)?,
                None => return Ok(()),
                Some(present) => present,
            };
            let is_new = !path.exists();
            let switched = secure_boot::switched(&present, is_wanted, is_new, keys)?;
            switched.map_or(Ok(()), |switched| files::replace(path, &switched))
        };
        on_file(variables, switch).await
    }

    /// For a guest that has arrived running: QEMU has brought both parts, unless its TPM is switched off.
    pub(crate) async fn adopt_firmware(&self, vm: VmId, life: u32) -> Result<()> {
        let Some(sent) = self.pools.waiting_variables(vm, life).await? else { return Ok(()) };
        let state = Pair::unpack(&sent).tpm;
        if !state.is_empty() {
            let file = self.hypervisor.firmware_files(vm).await?.tpm;
            on_file(
                file,
                move |file| if file.with_file_name(".lock").exists() { Ok(()) } else { write_tpm(file, &state) },
            )
            .await?;
        }
        Ok(self.pools.set_waiting_variables(vm, life, None).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pair_without_a_tpm_is_only_the_variables() {
        for (variables, tpm) in [("", ""), ("uefi", ""), ("", "key"), ("uefi", "key")] {
            let pair = Pair { variables: variables.into(), tpm: tpm.into() };
            assert_eq!(Pair::unpack(&pair.pack()), pair);
            assert_eq!(pair.pack() == variables.as_bytes(), tpm.is_empty());
        }
    }
}
