//! The changes that the simulated client makes to existing VMs, except deletion: a random [`Verb`], and the command that the web
//! layer would create for it.

use super::{client::NodeAccess, rng::SimRng};
use anyhow::Result;
use std::collections::BTreeMap;
use waifud_model::{
    change::{Patch, VmChange},
    command::Command,
    hardware::{CpuModel, Firmware},
    ids::{Generation, VmId},
    labels::LabelPatch,
    name::{DiskName, TemplateName, VmName},
    size::ByteSize,
    vm::{Desired, ImageRef, Phase, RestartPolicy},
};
use waifud_node::daemon::Override;

/// A change to a VM.
#[derive(Debug, Clone)]
pub(crate) enum Verb {
    /// Start, stop, pause or resume.
    Power {
        desired: Desired,
        grace: Option<u32>,
    },
    Reboot {
        grace: Option<u32>,
        from_cd: bool,
    },
    InsertCd,
    Rename(VmName),
    /// Recreate from the newest version of a template.
    Reinit(TemplateName),
    Change(Box<VmChange>),
}

/// The template whose versions are ISO images.
pub(crate) const ISO: &str = "cd";

/// Seconds that guests get for their shutdown. Some values are shorter than a shutdown takes.
const GRACES: [Option<u32>; 5] = [None, None, Some(0), Some(1), Some(20)];

const DESIRED: [Desired; 4] = [Desired::Running, Desired::Running, Desired::Stopped, Desired::Paused];

impl Verb {
    /// Chooses a random change.
    pub(crate) fn choose(rng: &mut SimRng, name: VmName, template: TemplateName) -> Result<Self> {
        let grace = rng.pick(&GRACES).copied().flatten();
        Ok(match rng.within(0..100) {
            0..40 => Self::Power { desired: rng.pick(&DESIRED).copied().unwrap_or(Desired::Running), grace },
            40..50 => Self::Reboot { grace, from_cd: false },
            50..55 => Self::Reboot { grace, from_cd: true },
            55..62 => Self::Rename(name),
            62..70 => Self::Reinit(template),
            70..78 => Self::InsertCd,
            _ => Self::Change(Box::new(change(rng)?)),
        })
    }

    pub(crate) const fn is_power(&self) -> bool {
        matches!(self, Self::Power { .. } | Self::Reboot { .. })
    }

    /// Makes the change without quorum, if this is allowed: only power changes, and only on the VM's owner.
    pub(crate) async fn alone(
        &self,
        vm: VmId,
        expect: Option<Generation>,
        access: &NodeAccess,
    ) -> Result<Option<Override>> {
        let Self::Power { desired, grace } = self else { return Ok(None) };
        let (desired, grace) = (*desired, grace.filter(|_| *desired == Desired::Stopped));
        let found = access.handle.read(move |view| view.vm(vm)).await?;
        let Some(vm) = found.filter(|vm| {
            let seen = expect.is_none_or(|generation| generation == vm.generation);
            seen && vm.node == access.node && vm.phase == Phase::Live
        }) else {
            return Ok(None);
        };
        if access.overrides.fits(&vm, desired).is_err() {
            return Ok(None);
        }
        let promise = Override::new(&vm, desired, grace, access.clock.now());
        access.overrides.give(vm.id, promise).await?;
        Ok(Some(promise))
    }

    /// The command that the node's web layer would create. `None` if that layer would reject the request.
    pub(crate) async fn command(self, vm: VmId, expect: Option<Generation>, access: &NodeAccess) -> Option<Command> {
        Some(match self {
            Self::Power { desired, grace } => Command::SetPower { vm, desired, grace, expect, asked: None },
            Self::Reboot { grace, from_cd } => Command::RebootVm { vm, grace, expect, from_cd },
            Self::InsertCd => {
                let cd = Patch::Set(newest(ISO.parse().ok()?, access).await?);
                Command::ChangeVm { vm, change: Box::new(VmChange { cd, ..VmChange::default() }), expect }
            }
            Self::Rename(name) => Command::RenameVm { vm, name, expect },
            Self::Change(change) => Command::ChangeVm { vm, change, expect },
            Self::Reinit(template) => Command::ReinitVm { vm, image: newest(template, access).await?, expect },
        })
    }
}

async fn newest(template: TemplateName, access: &NodeAccess) -> Option<ImageRef> {
    let newest = access.handle.read(move |view| view.newest_version(&template)).await.ok()??;
    Some(ImageRef { template: newest.template, version: newest.version })
}

fn change(rng: &mut SimRng) -> Result<VmChange> {
    let mut change = VmChange::default();
    match rng.within(0..10) {
        0 => change.cpus = Some(u32::try_from(rng.within(1..6))?),
        1 => change.memory = Some(ByteSize::mib(128 * rng.within(2..8))),
        2 if rng.permille(300) => change.memory_max = Patch::Clear,
        2 => change.memory_max = Patch::Set(ByteSize::mib(128 * rng.within(4..10))),
        3 => change.disk = Some(ByteSize::gib(rng.within(3..8))),
        4 => {
            let value = rng.permille(700).then(|| rng.within(0..9).to_string());
            change.labels = LabelPatch(BTreeMap::from([(format!("key-{}", rng.within(0..3)), value)]));
        }
        5 => change.protected = Some(rng.permille(300)),
        6 => change.autostart = Some(rng.permille(500)),
        7 => {
            let restarts = [RestartPolicy::OnFailure, RestartPolicy::Always, RestartPolicy::Never];
            change.restart = rng.pick(&restarts).copied();
        }
        8 => {
            let models = [CpuModel::default(), "Skylake-Server".parse()?];
            change.cpu_model = rng.pick(&models).cloned();
            change.firmware = rng.pick(&[Firmware::Bios, Firmware::Uefi]).copied();
        }
        _ => {
            let name = DiskName::new(format!("data-{}", rng.within(0..3)))?;
            let size = rng.permille(700).then(|| ByteSize::gib(rng.within(1..4)));
            change.disks = BTreeMap::from([(name, size)]);
        }
    }
    Ok(change)
}
