//! [`ForeignDomains`] in libvirt.

use super::{
    Libvirt,
    explain::is,
    ffi::{Handle, statistics},
    session::{Result, Session, failed},
    state::domain_state,
};
use crate::{
    Cause, DomainDetails, Element, ForeignChange, ForeignDomain, ForeignDomains, HypervisorError, Mark, mark::NAMESPACE,
};
use async_trait::async_trait;
use uuid::Uuid;
use virt::{
    error::{Error, ErrorNumber},
    storage_vol::StorageVol,
    sys,
};
use waifud_model::{ids::VmId, size::ByteSize};

const READ: &str = "read a domain";

impl Session {
    /// None for a domain of this cluster, and for one that was removed meanwhile.
    fn read_foreign(&self, handle: &Handle) -> Result<Option<ForeignDomain>> {
        let read = || -> std::result::Result<_, Error> {
            let xml = handle.xml_desc(sys::VIR_DOMAIN_XML_INACTIVE | sys::VIR_DOMAIN_XML_SECURE)?;
            let persistent = handle.is_persistent()?;
            let kept = if persistent { (handle.autostart()?, handle.has_managed_save(0)?) } else { (false, false) };
            Ok((xml, handle.name()?, handle.uuid()?, handle.state()?, persistent, kept))
        };
        let (xml, name, uuid, (state, reason), persistent, (autostart, saved)) = match read() {
            Err(error) if is(&error, ErrorNumber::NoDomain) => return Ok(None),
            other => other.map_err(|error| failed(READ, &error))?,
        };
        let xml = Element::parse(&xml).map_err(|source| HypervisorError::Failed { what: READ, source })?;
        let metadata = xml.find("metadata").into_iter().flat_map(|metadata| &metadata.children);
        let mark = metadata.map(Element::to_string).find(|entry| entry.contains(NAMESPACE));
        if mark.as_deref().and_then(|mark| Mark::parse(mark).ok()).is_some_and(|mark| mark.cluster == self.cluster) {
            return Ok(None);
        }
        let disks = xml.find("devices").into_iter().flat_map(|devices| devices.all("disk"));
        let paths = disks.filter_map(|disk| Some((disk.get("target@dev")?.to_owned(), self.path_of(disk)?))).collect();
        let state = domain_state(state, reason);
        let marked = mark.is_some();
        Ok(Some(ForeignDomain { name, uuid, xml, state, persistent, autostart, saved, marked, paths }))
    }

    /// None for a disk on the network, and for a volume that libvirt cannot find now.
    fn path_of(&self, disk: &Element) -> Option<String> {
        if let Some(path) = disk.get("source@file").or(disk.get("source@dev")) {
            return Some(path.to_owned());
        }
        self.volume_of(disk)?.path().ok()
    }

    fn volume_of(&self, disk: &Element) -> Option<StorageVol> {
        let pool = self.connection.lookup_storage_pool_by_name(disk.get("source@pool")?).ok()?;
        pool.lookup_storage_vol_by_name(disk.get("source@volume")?).ok()
    }

    fn foreign(&self, uuid: Uuid) -> Result<Option<(Handle, ForeignDomain)>> {
        let handle = match self.connection.lookup_domain_by_uuid(uuid) {
            Err(error) if is(&error, ErrorNumber::NoDomain) => return Ok(None),
            found => Handle::new(found.map_err(|error| failed(READ, &error))?),
        };
        Ok(self.read_foreign(&handle)?.map(|domain| (handle, domain)))
    }

    /// None if there is no such network, or if it is not a plain Linux bridge.
    fn bridge_of(&self, network: &str) -> Result<Option<String>> {
        let xml = match self.connection.lookup_network_by_name(network).and_then(|network| network.xml_desc(0)) {
            Err(error) if is(&error, ErrorNumber::NoNetwork) => return Ok(None),
            found => found.map_err(|error| failed("read a network", &error))?,
        };
        let xml = Element::parse(&xml).map_err(|source| HypervisorError::Failed { what: "read a network", source })?;
        let is_plain = ["virtualport", "vlan"].iter().all(|name| xml.find(name).is_none());
        Ok(if is_plain { xml.get("bridge@name").map(str::to_owned) } else { None })
    }

    fn details(&self, uuid: Uuid) -> Result<DomainDetails> {
        let Some((handle, domain)) = self.foreign(uuid)? else { return Ok(DomainDetails::default()) };
        let size = |target: &str| {
            // libvirt 11.3 cannot measure a volume through a stopped domain.
            let of_volume = |error| {
                let mut disks = domain.xml.find("devices").into_iter().flat_map(|devices| devices.all("disk"));
                let volume =
                    disks.find(|disk| disk.get("target@dev") == Some(target)).and_then(|disk| self.volume_of(disk));
                Ok(volume.ok_or(error)?.info()?.capacity)
            };
            handle
                .capacity(target)
                .or_else(of_volume)
                .map(ByteSize::bytes)
                .map_err(|error: Error| error.message().to_owned())
        };
        let mut details = DomainDetails {
            sizes: domain.paths.keys().map(|target| (target.clone(), size(target))).collect(),
            snapshots: handle.num_snapshots(0).map_err(|error| failed(READ, &error))?,
            ..DomainDetails::default()
        };
        let cards = domain.xml.find("devices").into_iter().flat_map(|devices| devices.all("interface"));
        for network in cards.filter_map(|card| card.get("source@network")) {
            details.bridges.extend(self.bridge_of(network)?.map(|bridge| (network.to_owned(), bridge)));
        }
        Ok(details)
    }

    fn change_foreign(&self, uuid: Uuid, change: ForeignChange) -> Result<()> {
        let what = "change a domain";
        let Some((handle, domain)) = self.foreign(uuid)? else { return Ok(()) };
        if domain.marked {
            return Err(HypervisorError::Failed { what, source: Cause::new("it belongs to another cluster") });
        }
        let undefine = sys::VIR_DOMAIN_UNDEFINE_SNAPSHOTS_METADATA
            | sys::VIR_DOMAIN_UNDEFINE_CHECKPOINTS_METADATA
            | sys::VIR_DOMAIN_UNDEFINE_KEEP_NVRAM
            | sys::VIR_DOMAIN_UNDEFINE_KEEP_TPM;
        let done = match (change, domain.state.is_active()) {
            (ForeignChange::Resume, true) => handle.resume(),
            (ForeignChange::ShutDown, true) => handle.shutdown_flags(sys::VIR_DOMAIN_SHUTDOWN_ACPI_POWER_BTN),
            (ForeignChange::Undefine, false) => handle.undefine_flags(undefine),
            (ForeignChange::Start, false) => handle.create(),
            (ForeignChange::Autostart(on), _) => handle.set_autostart(on),
            _ => Ok(()),
        };
        match done {
            // The guest has stopped by itself meanwhile.
            Err(_) if domain.state.is_active() && handle.is_active().is_ok_and(|active| !active) => Ok(()),
            other => other.map_err(|error| failed(what, &error)),
        }
    }
}

#[async_trait]
impl ForeignDomains for Libvirt {
    async fn foreign_domains(&self) -> Result<Vec<ForeignDomain>> {
        let list = |session: &Session| {
            let all = statistics(&session.connection, sys::VIR_DOMAIN_STATS_STATE, 0);
            let mut domains = Vec::new();
            for record in all.map_err(|error| failed("list the domains", &error))? {
                let ours = super::session::vm_of(record.uuid).map(|vm| session.remembered(vm, &record.handle));
                if ours.transpose()?.flatten().is_none() && record.uuid != *super::probe::UUID.as_bytes() {
                    domains.extend(session.read_foreign(&record.handle)?);
                }
            }
            domains.sort_by(|a, b| a.name.cmp(&b.name));
            Ok(domains)
        };
        self.on_foreign_lane(list).await
    }

    async fn foreign_domain(&self, uuid: Uuid) -> Result<Option<ForeignDomain>> {
        self.on_foreign_lane(move |session| Ok(session.foreign(uuid)?.map(|(_, domain)| domain))).await
    }

    async fn foreign_details(&self, uuid: Uuid) -> Result<DomainDetails> {
        self.on_foreign_lane(move |session| session.details(uuid)).await
    }

    async fn has_network(&self, name: &'static str) -> Result<bool> {
        self.on_foreign_lane(move |session| Ok(session.bridge_of(name)?.is_some())).await
    }

    async fn is_network_active(&self, name: &'static str) -> Result<bool> {
        self.on_foreign_lane(move |session| {
            let is_active = session.connection.lookup_network_by_name(name).and_then(|network| network.is_active());
            is_active.map_err(|error| failed("read a network", &error))
        })
        .await
    }

    async fn change_foreign(&self, uuid: Uuid, change: ForeignChange) -> Result<()> {
        self.on_foreign_lane(move |session| session.change_foreign(uuid, change)).await
    }

    async fn define_foreign(&self, xml: String) -> Result<()> {
        self.on_foreign_lane(move |session| {
            let defined = session.connection.define_domain_xml(&xml).map(Handle::new);
            defined.map(drop).map_err(|error| failed("define a domain", &error))
        })
        .await
    }

    async fn definition(&self, vm: VmId) -> Result<Option<String>> {
        self.on_foreign_lane(move |session| match session.ours(vm) {
            Err(HypervisorError::NoDomain(_)) => Ok(None),
            found => found?.0.xml_desc(sys::VIR_DOMAIN_XML_INACTIVE).map(Some).map_err(|error| failed(READ, &error)),
        })
        .await
    }
}

impl Libvirt {
    async fn on_foreign_lane<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Session) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.rare_lane("foreign", false)?.call("work on other domains", self.config.change, work).await
    }
}
