//! Carries out the steps that the storage returns for running guests: switching to new files, merging, and copying.

use super::{
    Libvirt,
    apparmor::Profile,
    ffi::Handle,
    live::{Description, Source, Target},
    session::{Result, Session, refused},
};
use crate::{BlockJob, BlockJobs, Cause, FirmwareFiles, HypervisorError, tpm_file, xml::mirror_xml};
use async_trait::async_trait;
use quick_xml::escape::escape;
use serde::Deserialize;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};
use virt::{error::Error, sys};
use waifud_common::nfs::is_on_share;
use waifud_model::{ids::VmId, size::ByteSize};
use waifud_storage::volumes::{CephAccess, GuestStep, Merge, is_on_ceph};

const WHAT: &str = "change the disks of";

#[derive(Deserialize)]
struct Domain {
    devices: Devices,
    #[serde(default)]
    seclabel: Vec<SecurityLabel>,
}

#[derive(Deserialize)]
struct SecurityLabel {
    #[serde(rename = "@model", default)]
    model: String,
    /// libvirt names it only if it writes the guest's rules itself.
    imagelabel: Option<String>,
}

#[derive(Deserialize)]
struct Devices {
    #[serde(default)]
    disk: Vec<Disk>,
}

/// A disk, or a file below it.
#[derive(Deserialize)]
struct Disk {
    source: Option<Source>,
    target: Option<Target>,
    #[serde(rename = "backingStore")]
    below: Option<Box<Disk>>,
    mirror: Option<Mirror>,
}

#[derive(Deserialize)]
struct Mirror {
    #[serde(rename = "@ready", default)]
    ready: String,
    source: Option<Source>,
}

impl Disk {
    fn name(&self) -> &str {
        self.target.as_ref().map_or("", |target| &target.dev)
    }

    fn chain(&self) -> impl Iterator<Item = &Path> {
        std::iter::successors(Some(self), |disk| disk.below.as_deref())
            .filter_map(|disk| disk.source.as_ref()?.file.as_deref())
    }
}

struct Guest {
    vm: VmId,
    handle: Handle,
    disks: Vec<Disk>,
    /// None without AppArmor.
    profile: Option<Profile>,
}

impl Guest {
    fn find(session: &Session, vm: VmId) -> Result<Option<Self>> {
        // The mock driver opens no files.
        if session.mock {
            return Ok(None);
        }
        let Some(handle) = session.active(WHAT, vm)? else { return Ok(None) };
        let xml = handle.xml_desc(0).map_err(|error| refused(WHAT, vm, &error))?;
        let domain: Domain = quick_xml::de::from_str(&xml).map_err(|error| cannot(vm, error))?;
        let confined = domain.seclabel.iter().find(|label| label.model == "apparmor");
        let profile = confined.and_then(|label| label.imagelabel.as_deref()).map(Profile::of);
        Ok(Some(Self { vm, handle, disks: domain.devices.disk, profile }))
    }

    fn checked<T>(&self, result: std::result::Result<T, Error>) -> Result<T> {
        result.map_err(|error| refused(WHAT, self.vm, &error))
    }

    fn disk_with(&self, file: &Path) -> Result<&Disk> {
        let found = self.disks.iter().find(|disk| disk.chain().any(|path| path == file));
        found.ok_or_else(|| cannot(self.vm, format!("the guest does not use {}", file.display())))
    }

    fn begin(&self, step: &GuestStep) -> Result<()> {
        self.checked(match step {
            GuestStep::Switch(pairs) => self.switch(pairs),
            GuestStep::Commit(Merge { top, base, .. }) => {
                let disk = self.disk_with(top)?;
                // QEMU also writes the name of the base into the file above the top.
                let above = disk.chain().take_while(|file| file != top).last();
                if let Some(profile) = &self.profile {
                    let written: Vec<_> = above.into_iter().chain([base.as_path()]).collect();
                    profile.prepare_merge(&written).map_err(|error| cannot(self.vm, error))?;
                }
                let top = above.map(|_| top.to_string_lossy());
                self.handle.commit(disk.name(), top.as_deref(), &base.to_string_lossy(), is_on_share(base))
            }
            GuestStep::Mirror { from, to } => {
                let disk = self.disk_with(from)?.name();
                self.handle.mirror(disk, &mirror_xml(self.vm, &to.clone().into())?)
            }
        })
    }

    fn switch(&self, pairs: &[(PathBuf, PathBuf)]) -> std::result::Result<(), Error> {
        let element = |disk: &Disk| match pairs.iter().find(|(old, _)| disk.chain().next() == Some(old)) {
            Some((_, new)) => format!(
                r#"<disk name="{}" snapshot="external"><driver type="qcow2"/><source file="{}"/></disk>"#,
                escape(disk.name()),
                escape(new.to_string_lossy())
            ),
            None => format!(r#"<disk name="{}" snapshot="no"/>"#, escape(disk.name())),
        };
        let disks: String = self.disks.iter().map(element).collect();
        let flags = sys::VIR_DOMAIN_SNAPSHOT_CREATE_DISK_ONLY
            | sys::VIR_DOMAIN_SNAPSHOT_CREATE_ATOMIC
            | sys::VIR_DOMAIN_SNAPSHOT_CREATE_NO_METADATA
            | sys::VIR_DOMAIN_SNAPSHOT_CREATE_REUSE_EXT;
        self.handle
            .create_snapshot_xml(&format!("<domainsnapshot><disks>{disks}</disks></domainsnapshot>"), flags)
            .map(drop)
    }

    /// After a pivot to a file that AppArmor denies, all writes of the guest would fail. It has no rules for Ceph.
    fn may_pivot(&self, disk: &Disk) -> Result<bool> {
        let target = disk.mirror.as_ref().and_then(|mirror| mirror.source.as_ref()?.file.as_deref());
        let target = target.filter(|target| !is_on_ceph(target));
        let Some((profile, target)) = self.profile.as_ref().zip(target) else { return Ok(true) };
        profile.allows_writing(target).map_err(|error| cannot(self.vm, error))
    }

    fn job(&self) -> Result<Option<(&Disk, BlockJob)>> {
        for disk in &self.disks {
            if let Some((done, total)) = self.checked(self.handle.block_job(disk.name()))? {
                let is_ready = disk.mirror.as_ref().is_some_and(|mirror| mirror.ready == "yes");
                return Ok(Some((
                    disk,
                    BlockJob { done: ByteSize::bytes(done), total: ByteSize::bytes(total), is_ready },
                )));
            }
        }
        Ok(None)
    }
}

fn cannot(vm: VmId, why: impl ToString) -> HypervisorError {
    HypervisorError::Refused { what: WHAT, vm, source: Cause::new(why.to_string()) }
}

#[async_trait]
impl BlockJobs for Libvirt {
    async fn open_files(&self, vm: VmId) -> Result<BTreeSet<PathBuf>> {
        let files = |guest: &Guest| Ok(guest.disks.iter().flat_map(Disk::chain).map(Path::to_owned).collect());
        Ok(self.with_guest(vm, files).await?.unwrap_or_default())
    }

    async fn disk_files(&self) -> Result<BTreeSet<PathBuf>> {
        self.rare_lane("files", false)?
            .call("list the disks of all domains", self.config.look, Session::disk_files)
            .await
    }

    async fn begin_step(&self, vm: VmId, step: GuestStep) -> Result<()> {
        if matches!(&step, GuestStep::Mirror { to, .. } if to.remote.is_some()) {
            self.note_ceph(vm, true);
        }
        self.with_guest(vm, move |guest| guest.begin(&step)).await?.ok_or_else(|| cannot(vm, "the guest is off"))
    }

    async fn block_job(&self, vm: VmId) -> Result<Option<BlockJob>> {
        Ok(self.with_guest(vm, |guest| Ok(guest.job()?.map(|(_, job)| job))).await?.flatten())
    }

    async fn end_block_job(&self, vm: VmId, pivot: bool) -> Result<()> {
        let end = move |guest: &Guest| {
            let Some((disk, _)) = guest.job()? else { return Ok(()) };
            guest.checked(guest.handle.end_block_job(disk.name(), pivot && guest.may_pivot(disk)?))
        };
        self.with_guest(vm, end).await.map(drop)
    }

    async fn add_ceph_key(&self, access: &CephAccess, keyring: &str) -> Result<()> {
        let access = access.clone();
        let keyring = keyring.to_owned();
        self.look
            .call("store a key for Ceph", self.config.look, move |session| session.add_ceph_key(&access, &keyring))
            .await
    }

    async fn firmware_files(&self, vm: VmId) -> Result<FirmwareFiles> {
        let read = move |session: &Session| {
            let xml = match session.ours(vm) {
                Err(HypervisorError::NoDomain(_)) => return Ok(None),
                found => found?.0.xml_desc(0).map_err(|error| refused(WHAT, vm, &error))?,
            };
            Ok(Description::parse(&xml).map_err(|why| cannot(vm, why))?.variables().map(Path::to_owned))
        };
        let named = self.lane_of(vm, "look")?.call("look at a domain", self.config.look, read).await?;
        // Before version 9.2, libvirt names the file only while the guest runs.
        let variables = named.unwrap_or_else(|| format!("/var/lib/libvirt/qemu/nvram/{vm}_VARS.fd").into());
        Ok(FirmwareFiles { variables, tpm: tpm_file(vm) })
    }
}

impl Libvirt {
    async fn with_guest<T: Send + 'static>(
        &self,
        vm: VmId,
        work: impl FnOnce(&Guest) -> Result<T> + Send + 'static,
    ) -> Result<Option<T>> {
        let work = move |session: &Session| Guest::find(session, vm)?.as_ref().map(work).transpose();
        self.on(vm, "disks", "change the disks of a guest", work).await
    }
}
