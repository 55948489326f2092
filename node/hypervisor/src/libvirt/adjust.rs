//! Applies changes to a running guest over one open connection. Nothing here waits for the guest: if the guest has to
//! complete a change itself, the result is an [`Awaited`], and the caller polls [`Session::progress`].

use super::{
    cards::{connect, with_addresses},
    explain::not_live,
    ffi::Handle,
    live::Description,
    memory::Device,
    session::{Result, Session, refused},
};
use crate::{
    Adjustment, Card, Cause, DiskLimit, Element, ExtraDisk, HypervisorError, IoUring, UsbPlug,
    xml::{card_xml, cd_xml, data_disk_xml, usb_xml},
};
use std::path::Path;
use virt::{error::Error, sys};
use waifud_model::{ids::VmId, size::ByteSize, vm::Mac};

const WHAT: &str = "adjust";

/// A change that the guest has yet to complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Awaited {
    /// The guest has to take or return memory until it has this much. `plugs` is whether its virtio-mem device has a part in that.
    Memory {
        wanted: ByteSize,
        plugs: bool,
    },
    /// The guest has to release the disk in this slot.
    Disk(u8),
    /// The guest has to release the network card with this MAC address.
    Card(Mac),
    Usb(UsbPlug),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// The guest has completed it, or is off.
    Done,
    /// The guest currently has this much memory.
    Memory(ByteSize),
    /// The guest has not released the device.
    Pending,
}

/// A running guest, and the setting to change.
struct Subject<'a> {
    vm: VmId,
    what: &'static str,
    handle: Handle,
    guest: Description,
    session: &'a Session,
}

impl Session {
    /// Applies the change, or asks the guest to. Returns what the guest still has to complete, if anything.
    pub(super) fn adjust(&self, vm: VmId, adjustment: &Adjustment) -> Result<Option<Awaited>> {
        let subject = self.subject(vm, adjustment.what())?;
        match adjustment {
            Adjustment::Cpus(cpus) => subject.cpus(*cpus).map(|()| None),
            Adjustment::Memory(memory) => subject.memory(*memory),
            Adjustment::Grow { slot, size } => subject.grow(*slot, *size).map(|()| None),
            Adjustment::Attach(extra) => subject.attach(extra).map(|()| None),
            Adjustment::Detach { slot } => subject.detach(*slot),
            Adjustment::Cd(cd) => subject.cd(cd.as_deref()).map(|()| None),
            Adjustment::AttachCard(card) => subject.attach_card(card).map(|()| None),
            Adjustment::MoveCard(card) => subject.move_card(card).map(|()| None),
            Adjustment::DetachCard(mac) => subject.detach_card(*mac),
            Adjustment::DiskLimit(limit) => subject.limit_disks(*limit).map(|()| None),
            Adjustment::NetRate(rate) => subject.limit_cards(*rate).map(|()| None),
            Adjustment::Addresses(further) => {
                let card = with_addresses(&subject.xml()?, further);
                subject
                    .update(&card.ok_or_else(|| subject.cannot("it has no card in the cluster's network"))?.to_string())
                    .map(|()| None)
            }
            Adjustment::AttachUsb(plug) if subject.guest.usb().contains(plug) => Ok(None),
            Adjustment::AttachUsb(plug) => subject.plug_in(&usb_xml(*plug)).map(|()| None),
            Adjustment::DetachUsb(plug) if !subject.guest.usb().contains(plug) => Ok(None),
            Adjustment::DetachUsb(plug) => subject.unplug(Some(&plug.to_string())).map(|()| Some(Awaited::Usb(*plug))),
        }
    }

    /// Lets the balloon take what a guest cannot give back to its virtio-mem device. The kernel keeps some pages in place.
    /// False if there is nothing of that kind.
    pub(super) fn squeeze(&self, vm: VmId, wanted: ByteSize) -> Result<bool> {
        let subject = self.subject(vm, "memory")?;
        let plugged = subject.guest.memory_device().map(Device::plugged);
        let Some(plugged) = plugged.filter(|plugged| ByteSize::ZERO < *plugged && *plugged < wanted) else {
            return Ok(false);
        };
        subject.divide_memory(wanted, plugged).map(|()| true)
    }

    /// How far the guest is with a change that it was asked to complete.
    pub(super) fn progress(&self, vm: VmId, awaited: Awaited) -> Result<Progress> {
        let Some(handle) = self.active(WHAT, vm)? else { return Ok(Progress::Done) };
        let guest = describe(vm, &handle)?;
        Ok(match awaited {
            Awaited::Memory { wanted, .. } => match guest.memory().current {
                now if now == wanted => Progress::Done,
                now => Progress::Memory(now),
            },
            Awaited::Disk(slot) if guest.disk(Some(slot)).is_none() => Progress::Done,
            Awaited::Card(mac) if guest.card(mac).is_none() => Progress::Done,
            Awaited::Usb(plug) if !guest.usb().contains(&plug) => Progress::Done,
            Awaited::Disk(_) | Awaited::Card(_) | Awaited::Usb(_) => Progress::Pending,
        })
    }

    fn subject(&self, vm: VmId, what: &'static str) -> Result<Subject<'_>> {
        let (handle, _) = self.ours(vm)?;
        let guest = describe(vm, &handle)?;
        if !guest.is_active() {
            return Err(HypervisorError::Refused { what: WHAT, vm, source: Cause::new("the guest is off") });
        }
        Ok(Subject { vm, what, handle, guest, session: self })
    }
}

fn describe(vm: VmId, handle: &Handle) -> Result<Description> {
    let xml = handle.xml_desc(0).map_err(|e| refused(WHAT, vm, &e))?;
    Description::parse(&xml).map_err(|source| HypervisorError::Refused { what: WHAT, vm, source })
}

impl Subject<'_> {
    /// Plugs CPUs in or out. A guest may not use a new one until it is set online, which needs the guest's agent.
    fn cpus(&self, cpus: u32) -> Result<()> {
        let have = self.guest.cpus();
        if cpus > have.most {
            return Err(self.cannot(format!("it was started with room for {} CPUs", have.most)));
        }
        if cpus < have.current && self.guest.is_emulated() {
            // The guest would release the CPU, but QEMU 10 does not report that to libvirt, which would then count a
            // CPU that is gone.
            return Err(self.cannot("QEMU cannot take CPUs away from a guest that it emulates"));
        }
        if cpus != have.current {
            let done = self.handle.set_vcpus_flags(cpus, sys::VIR_DOMAIN_VCPU_LIVE);
            done.map_err(|e| self.explain(&e))?;
        }
        Ok(())
    }

    fn memory(&self, memory: ByteSize) -> Result<Option<Awaited>> {
        let have = self.guest.memory();
        if memory > have.most {
            return Err(self.cannot(format!("it was started with {}", have.most)));
        }
        let device = self.guest.memory_device();
        if memory == have.current && device.is_none() {
            return Ok(None);
        }
        let share = device.map_or(ByteSize::ZERO, |device| device.share_of(memory, have.most));
        self.divide_memory(memory, share)?;
        Ok(Some(Awaited::Memory { wanted: memory, plugs: share > ByteSize::ZERO }))
    }

    /// Asks for a share of the memory from the virtio-mem device, and for the rest from the balloon.
    fn divide_memory(&self, memory: ByteSize, share: ByteSize) -> Result<()> {
        if let Some(mut xml) = self.xml()?.find("devices/memory").cloned() {
            xml.set_text("target/requested", &share.as_kib().to_string());
            self.update(&xml.to_string())?;
        }
        let asked = self.handle.set_memory_flags(memory.saturating_sub(share).as_kib(), sys::VIR_DOMAIN_MEM_LIVE);
        asked.map(drop).map_err(|e| self.explain(&e))
    }

    fn xml(&self) -> Result<Element> {
        let xml = self.handle.xml_desc(0).map_err(|e| self.explain(&e))?;
        Element::parse(&xml).map_err(|source| HypervisorError::Refused { what: WHAT, vm: self.vm, source })
    }

    fn grow(&self, slot: Option<u8>, size: ByteSize) -> Result<()> {
        let Some(disk) = self.guest.disk(slot) else { return Err(self.refuse("it has no such disk")) };
        let target = &disk.target.dev;
        let have = self.handle.capacity(target).map_err(|e| self.explain(&e))?;
        // Round up to whole sectors.
        let size = size.as_bytes().next_multiple_of(512);
        if size < have {
            // The hypervisor would shrink the disk, and the data at its end would be lost.
            return Err(self.refuse("disks never shrink"));
        }
        // A device has been enlarged already, but the guest learns of it only by this call.
        if size == have && !disk.path().is_some_and(|path| path.starts_with("/dev")) {
            return Ok(());
        }
        let grown = self.handle.block_resize(target, size, sys::VIR_DOMAIN_BLOCK_RESIZE_BYTES);
        grown.map_err(|e| self.explain(&e))
    }

    fn attach(&self, extra: &ExtraDisk) -> Result<()> {
        match self.guest.disk(Some(extra.slot)) {
            Some(there) if there.path() == Some(&extra.disk.path) => Ok(()),
            Some(_) => Err(self.refuse("another disk is in that place")),
            None => {
                // A guest that an older version has started has no thread for its disks.
                let like_root = self.guest.disk(None).map(|root| root.driver).unwrap_or_default();
                self.plug_in(&data_disk_xml(self.vm, extra, self.guest.disk_bus(), &IoUring::here(), like_root)?)
            }
        }
    }

    fn detach(&self, slot: u8) -> Result<Option<Awaited>> {
        let Some(disk) = self.guest.disk(Some(slot)) else { return Ok(None) };
        self.unplug(disk.alias())?;
        Ok(Some(Awaited::Disk(slot)))
    }

    fn cd(&self, cd: Option<&Path>) -> Result<()> {
        let Some(drive) = self.guest.drive() else { return Err(self.cannot("it was started without a CD drive")) };
        if drive.path() == cd {
            return Ok(());
        }
        let xml = cd_xml(self.vm, cd, &drive.target.dev, &drive.target.bus)?;
        self.update(&xml)
    }

    fn attach_card(&self, card: &Card) -> Result<()> {
        if self.guest.card(card.mac).is_some() {
            return Ok(());
        }
        self.plug_in(&card_xml(
            self.vm,
            card,
            self.guest.card_model(),
            self.guest.card_queues(),
            card.vlans.is_none(),
        )?)?;
        if card.vlans.is_some() { self.move_card(card) } else { Ok(()) }
    }

    fn move_card(&self, card: &Card) -> Result<()> {
        connect(self.vm, &self.handle, card).map_err(|source| HypervisorError::Refused {
            what: WHAT,
            vm: self.vm,
            source,
        })
    }

    fn limit_disks(&self, limit: DiskLimit) -> Result<()> {
        let numbers = [(c"total_bytes_sec", limit.bytes), (c"total_iops_sec", limit.operations)];
        // libvirt refuses a group without limits.
        let group = (!limit.is_none()).then_some(DiskLimit::GROUP);
        let mut disks = self.guest.disks().into_iter();
        disks
            .try_for_each(|(_, disk)| self.handle.limit_disk(&disk.target.dev, &numbers, group))
            .map_err(|e| self.explain(&e))
    }

    fn limit_cards(&self, rate: u64) -> Result<()> {
        let kib = u32::try_from(rate / 1024).unwrap_or(u32::MAX);
        self.guest.taps().try_for_each(|tap| self.handle.limit_card(tap, kib)).map_err(|e| self.explain(&e))
    }

    fn detach_card(&self, mac: Mac) -> Result<Option<Awaited>> {
        let Some(card) = self.guest.card(mac) else { return Ok(None) };
        self.unplug(card.alias())?;
        Ok(Some(Awaited::Card(mac)))
    }

    /// Updates a device of the guest. libvirt finds it by the properties that cannot change.
    fn update(&self, xml: &str) -> Result<()> {
        self.handle.update_device_flags(xml, sys::VIR_DOMAIN_AFFECT_LIVE).map_err(|e| self.explain(&e)).map(drop)
    }

    fn plug_in(&self, xml: &str) -> Result<()> {
        self.handle.attach_device_flags(xml, sys::VIR_DOMAIN_AFFECT_LIVE).map_err(|e| self.explain(&e)).map(drop)
    }

    /// Returns once the guest was asked, before it has released the device.
    fn unplug(&self, alias: Option<&str>) -> Result<()> {
        let Some(alias) = alias else { return Err(self.refuse("libvirt has no name for the device")) };
        self.handle.unplug(alias).or_else(|e| {
            // An earlier request is still pending, and the guest may yet complete it.
            if e.message().contains("already in the process of unplug") { Ok(()) } else { Err(self.explain(&e)) }
        })
    }

    fn cannot(&self, why: impl Into<String>) -> HypervisorError {
        HypervisorError::NotLive { vm: self.vm, what: self.what, why: Cause::new(why) }
    }

    fn refuse(&self, why: &str) -> HypervisorError {
        HypervisorError::Refused { what: WHAT, vm: self.vm, source: Cause::new(why) }
    }

    /// Distinguishes changes that the guest cannot apply from errors of libvirt.
    fn explain(&self, error: &Error) -> HypervisorError {
        let off = self.session.active(WHAT, self.vm).is_ok_and(|active| active.is_none());
        match not_live(error) {
            Some(why) if !off => HypervisorError::NotLive { vm: self.vm, what: self.what, why },
            _ => refused(WHAT, self.vm, error),
        }
    }
}
