//! One open connection, and the operations on it. Everything here blocks, so it runs only on the thread of a
//! [lane](super::lane).
//!
//! A session must not touch a domain before it has read the domain's mark and checked that it is from this cluster.

use super::{
    cards,
    ceph::names_ceph,
    crash_reason::crash_reason,
    event_loop,
    explain::{cause, is},
    ffi::{Connection, Handle, Listener, statistics},
    live::{Description, digest},
    state::domain_state,
};
use crate::{
    Cause, Domain, DomainState, HypervisorError, Live, LiveDisk, Mark,
    mark::{NAMESPACE, PREFIX},
};
use parking_lot::Mutex;
use quick_xml::events::Event;
use std::{
    collections::HashMap,
    net::Ipv4Addr,
    os::fd::OwnedFd,
    path::{Path, PathBuf},
    sync::Arc,
};
use uuid::Uuid;
use virt::{
    connect::Connect,
    error::{Error, ErrorDomain, ErrorNumber},
    sys,
};
use waifud_model::{
    ids::{ClusterId, VmId},
    size::ByteSize,
};

pub(super) type Result<T> = std::result::Result<T, HypervisorError>;

/// Keep-alive: the seconds without an answer after which libvirtd is probed, and how many probes may fail before the
/// connection is closed.
const KEEP_ALIVE: (i32, u32) = (5, 3);

/// How long the agent in a guest may take to answer, in seconds.
const AGENT_S: i32 = 2;

/// A cache of the domains' marks, which bulk requests do not return. An entry is kept until the domain's definition
/// changes. None is cached too: it stands for a foreign domain whose name is a VM id. Only listings use the cache;
/// before a domain is changed, its mark is read again.
pub(super) type Marks = Arc<Mutex<HashMap<VmId, Option<Marked>>>>;

/// A mark, and whether it is in a persistent definition, which survives a stop of the guest.
#[derive(Debug, Clone)]
pub(super) struct Marked {
    pub(super) mark: Mark,
    pub(super) persistent: bool,
}

impl Marked {
    fn domain(self, state: DomainState) -> Domain {
        let Mark { vm, generation, started, since, booted, cloud_init_done, ip, .. } = self.mark;
        let defined = self.persistent.then_some(generation);
        Domain {
            vm,
            state,
            defined,
            started,
            since,
            ip,
            booted,
            cloud_init_done,
            edited: false,
            died: None,
            disks: Vec::new(),
            live: None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) connection: Connection,
    pub(super) cluster: ClusterId,
    /// libvirt's mock driver supports only its own domain type, and fewer flags.
    pub(super) mock: bool,
    marks: Marks,
}

/// The VM that a UUID belongs to, if it has the form of our ids. This already excludes most foreign domains.
pub(super) fn vm_of(uuid: [u8; 16]) -> Option<VmId> {
    Uuid::from_bytes(uuid).to_string().parse().ok()
}

impl Session {
    /// Connects. If a listener is given, it receives lifecycle events.
    pub(super) fn open(
        uri: &str,
        cluster: ClusterId,
        marks: Marks,
        listener: Option<Listener>,
    ) -> std::result::Result<Self, Cause> {
        event_loop::start()?;
        let mut connection = Connection::new(Connect::open(Some(uri)).map_err(|e| cause(&e))?);
        let unsupported = |e: Error| if is(&e, ErrorNumber::NoSupport) { Ok(()) } else { Err(cause(&e)) };
        connection.set_keep_alive(KEEP_ALIVE.0, KEEP_ALIVE.1).or_else(unsupported)?;
        connection.notice_loss().or_else(unsupported)?;
        if let Some(listener) = listener {
            connection.listen(listener).map_err(|e| cause(&e))?;
            // Definitions may have changed while there was no listener.
            marks.lock().clear();
        }
        Ok(Self { connection, cluster, mock: uri.starts_with("test:"), marks })
    }

    pub(super) fn is_alive(&self) -> bool {
        self.connection.is_alive()
    }

    pub(super) fn list(&self) -> Result<Vec<Domain>> {
        let what = "list the domains";
        let records = statistics(&self.connection, sys::VIR_DOMAIN_STATS_STATE, 0).map_err(|e| failed(what, &e))?;
        let mut domains = Vec::new();
        for record in records {
            let Some(vm) = vm_of(record.uuid) else { continue };
            let Some(marked) = self.remembered(vm, &record.handle)? else { continue };
            let number = |name| record.get(name).and_then(|n| u32::try_from(n).ok());
            // The bulk answer omits values that libvirt could not get; request them for this domain alone.
            let state = match (number("state.state"), number("state.reason")) {
                (Some(state), Some(reason)) => domain_state(state, reason),
                _ => match record.handle.state() {
                    Ok((state, reason)) => domain_state(state, reason),
                    Err(e) if is(&e, ErrorNumber::NoDomain) => continue,
                    Err(e) => return Err(refused("look at", vm, &e)),
                },
            };
            domains.push(marked.domain(state));
        }
        domains.sort_by_key(|domain| domain.vm);
        Ok(domains)
    }

    /// The state and the mark of a domain, which need no answer of its QEMU, and whether it is on Ceph.
    pub(super) fn outline(&self, vm: VmId) -> Result<Option<(Domain, bool)>> {
        let (handle, marked) = match self.ours(vm) {
            Err(HypervisorError::NoDomain(_) | HypervisorError::Foreign(_)) => return Ok(None),
            found => found?,
        };
        let on_ceph = marked.mark.on_ceph;
        match handle.state() {
            Err(e) if is(&e, ErrorNumber::NoDomain) => Ok(None),
            Err(e) => Err(refused("look at", vm, &e)),
            Ok((state, reason)) => Ok(Some((marked.domain(domain_state(state, reason)), on_ceph))),
        }
    }

    /// The same with everything else.
    pub(super) fn find(&self, vm: VmId) -> Result<Option<(Domain, bool)>> {
        self.find_within(vm, 2)
    }

    fn find_within(&self, vm: VmId, looks: u32) -> Result<Option<(Domain, bool)>> {
        match self.ours(vm) {
            Ok((handle, marked)) => match self.inspect(&handle, marked) {
                // The domain was removed meanwhile.
                Err(e) if is(&e, ErrorNumber::NoDomain) => Ok(None),
                // The guest stopped between two requests, and the second requires a running guest.
                Err(e) if looks > 1 && is(&e, ErrorNumber::OperationInvalid) => self.find_within(vm, looks - 1),
                Err(e) => Err(refused("look at", vm, &e)),
                Ok((domain, definition, on_ceph)) => {
                    let unread = |source| HypervisorError::Refused { what: "look at", vm, source };
                    let definition = Description::parse(&definition).map_err(unread)?;
                    let died = crash_reason(&domain, definition.serial_log());
                    let disks = definition.disks().into_iter();
                    let disks = disks.filter_map(|(_, disk)| disk.path().map(Path::to_owned)).collect();
                    Ok(Some((Domain { died, disks, ..domain }, on_ceph)))
                }
            },
            Err(HypervisorError::NoDomain(_) | HypervisorError::Foreign(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The domain with its live hardware and whether its definition was edited; the definition; and whether it is on Ceph.
    fn inspect(&self, handle: &Handle, marked: Marked) -> std::result::Result<(Domain, String, bool), Error> {
        let (state, reason) = handle.state()?;
        // For a guest without a definition, libvirt returns what its definition would be.
        let definition = handle.xml_desc(sys::VIR_DOMAIN_XML_INACTIVE)?;
        let ours = if marked.persistent { marked.mark.digest } else { None };
        let edited = ours.is_some_and(|ours| digest(&definition) != ours);
        let domain = Domain { edited, ..marked.domain(domain_state(state, reason)) };
        let on_ceph = names_ceph(&definition);
        if !domain.state.is_active() {
            return Ok((domain, definition, on_ceph));
        }
        // A running guest's live XML keeps the mark of the definition that it was started from.
        let Some(started_from) = self.read_mark(domain.vm, handle, sys::VIR_DOMAIN_AFFECT_LIVE)? else {
            return Ok((domain, definition, on_ceph));
        };
        let xml = handle.xml_desc(0)?;
        let on_ceph = on_ceph || names_ceph(&xml);
        let live = self.live(handle, &xml, &started_from)?;
        Ok((Domain { booted: started_from.boot, live, ..domain }, definition, on_ceph))
    }

    /// The guest's live hardware; none if it is currently unavailable.
    fn live(&self, handle: &Handle, xml: &str, started_from: &Mark) -> std::result::Result<Option<Live>, Error> {
        let vm = started_from.vm;
        let guest = match Description::parse(xml) {
            Ok(guest) if guest.is_active() => guest,
            Ok(_) => return Ok(None),
            Err(error) => {
                tracing::warn!(%vm, %error, "could not read the guest's hardware");
                return Ok(None);
            }
        };
        let sizes = if self.mock { Vec::new() } else { handle.disk_sizes()? };
        let mut disks = Vec::new();
        for (slot, disk) in guest.disks() {
            let size = sizes.iter().find(|(name, _)| *name == disk.target.dev).map(|(_, size)| *size);
            // The mock driver's disks have no size. With other drivers, sizes are missing while another operation is
            // in progress.
            let (Some(size), Some(path)) = (size.or(self.mock.then_some(0)), disk.path()) else { return Ok(None) };
            disks.push(LiveDisk { slot, size: ByteSize::bytes(size), path: path.to_owned() });
        }
        Ok(Some(Live {
            is_emulated: guest.is_emulated(),
            cpus: guest.cpus(),
            memory: guest.memory(),
            disks,
            cd: guest.drive().and_then(|drive| drive.path()).map(Path::to_owned),
            cards: guest.cards(|card| cards::vlans(card, started_from)),
            extras: guest.extras(started_from.fixed.clone()),
            firmware: started_from.firmware,
            boot_order: started_from.boot_order.clone(),
            cpu_model: started_from.cpu_model.clone(),
            machine: guest.machine(),
            disk_bus: guest.disk_bus(),
            card_model: guest.card_model(),
            smbios: guest.smbios(),
            seed: guest.has_seed(),
        }))
    }

    pub(super) fn agent_addresses(&self, vm: VmId) -> Result<Vec<Ipv4Addr>> {
        let (handle, _) = self.ours(vm)?;
        // A request to an agent that is not connected would log an error in libvirtd each time.
        match handle.xml_desc(0) {
            Ok(xml) if has_agent(&xml) => {}
            Ok(_) => return Ok(Vec::new()),
            Err(e) => return Err(refused("look at", vm, &e)),
        }
        // Without a timeout, libvirt waits forever for an agent that is connected but hangs.
        handle.limit_agent(AGENT_S).map_err(|e| refused("ask the agent of", vm, &e))?;
        let answer = handle.interface_addresses(sys::VIR_DOMAIN_INTERFACE_ADDRESSES_SRC_AGENT, 0);
        let interfaces = match answer {
            Ok(interfaces) => interfaces,
            // There is no agent, it does not respond, or the guest is off: each driver has its own code for this.
            Err(error) => {
                tracing::trace!(%vm, error = error.message(), "no guest agent responds");
                return Ok(Vec::new());
            }
        };
        let addresses = interfaces.into_iter().flat_map(|interface| interface.addrs);
        Ok(addresses.filter_map(|address| address.addr.parse().ok()).collect())
    }

    /// The path of the guest's serial port; none if the guest is off.
    pub(super) fn serial_port(&self, vm: VmId) -> Result<Option<PathBuf>> {
        let what = "find the serial port of";
        let Some(handle) = self.active(what, vm)? else { return Ok(None) };
        match handle.xml_desc(0) {
            Ok(xml) => {
                let guest = Description::parse(&xml);
                let guest = guest.map_err(|source| HypervisorError::Refused { what, vm, source })?;
                Ok(guest.serial_port().map(Path::to_owned))
            }
            Err(e) if is(&e, ErrorNumber::NoDomain) => Ok(None),
            Err(e) => Err(refused(what, vm, &e)),
        }
    }

    /// A new connection to the guest's screen; none if the guest is off.
    pub(super) fn screen(&self, vm: VmId) -> Result<Option<OwnedFd>> {
        let what = "open the screen of";
        let Some(handle) = self.active(what, vm)? else { return Ok(None) };
        handle.screen().map(Some).or_else(|error| {
            // The guest may have stopped in between, which drivers report in different ways.
            if self.active(what, vm)?.is_none() { Ok(None) } else { Err(refused(what, vm, &error)) }
        })
    }

    /// The domain if it belongs to this cluster and its guest is on.
    pub(super) fn active(&self, what: &'static str, vm: VmId) -> Result<Option<Handle>> {
        let (handle, _) = match self.ours(vm) {
            Err(HypervisorError::NoDomain(_)) => return Ok(None),
            other => other?,
        };
        match handle.is_active() {
            Ok(active) => Ok(active.then_some(handle)),
            Err(e) if is(&e, ErrorNumber::NoDomain) => Ok(None),
            Err(e) => Err(refused(what, vm, &e)),
        }
    }

    /// The domain and its current mark; an error if it does not exist or is foreign.
    pub(super) fn ours(&self, vm: VmId) -> Result<(Handle, Marked)> {
        let handle = match self.connection.lookup_domain_by_uuid_string(&vm.to_string()) {
            Ok(domain) => Handle::new(domain),
            Err(e) if is(&e, ErrorNumber::NoDomain) => return Err(HypervisorError::NoDomain(vm)),
            Err(e) => return Err(refused("look up", vm, &e)),
        };
        match self.mark(vm, &handle) {
            Ok(Some(marked)) => Ok((handle, marked)),
            Ok(None) => Err(HypervisorError::Foreign(vm)),
            Err(e) if is(&e, ErrorNumber::NoDomain) => Err(HypervisorError::NoDomain(vm)),
            Err(e) => Err(refused("read the mark of", vm, &e)),
        }
    }

    /// The mark, if it is from this cluster and for this VM. A domain with an invalid mark counts as foreign.
    fn mark(&self, vm: VmId, handle: &Handle) -> std::result::Result<Option<Marked>, Error> {
        let persistent = handle.is_persistent()?;
        let which = if persistent { sys::VIR_DOMAIN_AFFECT_CONFIG } else { sys::VIR_DOMAIN_AFFECT_LIVE };
        Ok(self.read_mark(vm, handle, which)?.map(|mark| Marked { mark, persistent }))
    }

    pub(super) fn read_mark(&self, vm: VmId, handle: &Handle, which: u32) -> std::result::Result<Option<Mark>, Error> {
        match handle.metadata(sys::VIR_DOMAIN_METADATA_ELEMENT.cast_signed(), Some(NAMESPACE), which) {
            Ok(xml) => Ok(Mark::parse(&xml).ok().filter(|mark| mark.cluster == self.cluster && mark.vm == vm)),
            Err(e) if is(&e, ErrorNumber::NoDomainMetadata) => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Writes the mark into the definition. A running guest's live XML keeps the mark that it was started with.
    pub(super) fn write_mark(&self, vm: VmId, handle: &Handle, mark: &Mark) -> std::result::Result<(), Error> {
        let written = handle.set_metadata(
            sys::VIR_DOMAIN_METADATA_ELEMENT.cast_signed(),
            Some(&mark.to_bare_xml()),
            Some(PREFIX),
            Some(NAMESPACE),
            sys::VIR_DOMAIN_AFFECT_CONFIG,
        );
        self.forget(vm);
        written.map(drop)
    }

    pub(super) fn remembered(&self, vm: VmId, handle: &Handle) -> Result<Option<Marked>> {
        if let Some(known) = self.marks.lock().get(&vm) {
            return Ok(known.clone());
        }
        match self.mark(vm, handle) {
            Ok(marked) => {
                self.marks.lock().insert(vm, marked.clone());
                Ok(marked)
            }
            // The domain was removed after the listing.
            Err(e) if is(&e, ErrorNumber::NoDomain) => Ok(None),
            Err(e) => Err(refused("read the mark of", vm, &e)),
        }
    }

    pub(super) fn forget(&self, vm: VmId) {
        self.marks.lock().remove(&vm);
    }
}

/// True if the domain's XML reports that the guest has opened the agent's channel.
pub(super) fn has_agent(xml: &str) -> bool {
    let mut reader = quick_xml::Reader::from_str(xml);
    loop {
        match reader.read_event() {
            Ok(Event::Start(tag) | Event::Empty(tag)) if tag.local_name().as_ref() == "target" => {
                let is = |name: &str, value: &str| {
                    tag.try_get_attribute(name).ok().flatten().is_some_and(|a| a.value.as_ref() == value)
                };
                if is("name", "org.qemu.guest_agent.0") && is("state", "connected") {
                    return true;
                }
            }
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_) => {}
        }
    }
}

pub(super) fn refused(what: &'static str, vm: VmId, error: &Error) -> HypervisorError {
    lost(error).unwrap_or_else(|| HypervisorError::Refused { what, vm, source: cause(error) })
}

pub(super) fn failed(what: &'static str, error: &Error) -> HypervisorError {
    lost(error).unwrap_or_else(|| HypervisorError::Failed { what, source: cause(error) })
}

/// The connection broke before the answer, for example because libvirtd was restarted. That is not an error of one
/// VM.
fn lost(error: &Error) -> Option<HypervisorError> {
    (error.domain() == ErrorDomain::Rpc.into()).then(|| HypervisorError::Unavailable(cause(error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_is_present_if_its_channel_is_open() {
        let domain = |state: &str| {
            format!(
                "<domain><devices><channel type='unix'><target type='virtio' name='org.qemu.guest_agent.0' state='{state}'/>\
                 </channel><disk><target dev='vda'/></disk></devices></domain>"
            )
        };
        assert!(has_agent(&domain("connected")));
        assert!(!has_agent(&domain("disconnected")));
        assert!(!has_agent("<domain/>") && !has_agent("<dom"));
    }
}
