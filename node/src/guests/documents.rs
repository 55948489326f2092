//! Finds the cloud-init documents for a guest's address, from the local replica, so that it works without quorum.
//!
//! In: an address that the tap's filter has verified. Out: the documents of the VM on this node that has this address. They are
//! rendered when the VM's record or the cluster's defaults change, and kept until then. The [cache](waifud_metadata::cache) is only
//! read where the replica is behind the running domain: the domain's metadata names a later generation, or a VM that the replica
//! does not contain.
//!
//! When a guest reports that cloud-init has finished, this is recorded in the domain's metadata, where reconcile reads it.

use super::instance;
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{collections::HashMap, error::Error, net::Ipv4Addr, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use waifud_cloudinit::Documents;
use waifud_consensus::{Applied, Handle, ReadError};
use waifud_hypervisor::{Domain, Hypervisor, HypervisorError};
use waifud_metadata::{
    cache::Cache,
    serve::{Guests, GuestsError},
};
use waifud_model::ids::{Generation, NodeId, VmId};
use waifud_vms::{ahead::Notes, reconcile::Reconciler};

/// How long an address without a VM is remembered as such.
const NOBODY_FOR: Duration = Duration::from_secs(1);

/// How long libvirt may take to list what runs here. After that, the replica's answer is used.
const LIBVIRT_WITHIN: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct ReplicaGuests {
    me: NodeId,
    mtu: u16,
    consensus: Handle,
    applied: watch::Receiver<Applied>,
    hypervisor: Arc<dyn Hypervisor>,
    reconciler: Arc<Reconciler>,
    notes: Arc<Notes>,
    cache: Option<Arc<Cache>>,
    /// By address. At most one entry for each VM of this node, and recent addresses without a VM.
    known: Mutex<HashMap<Ipv4Addr, Known>>,
}

/// A cached answer for an address.
#[derive(Debug, Clone)]
enum Known {
    /// These documents, which were current at this applied index.
    Guest { index: u64, version: Version, documents: Arc<Documents> },
    /// No VM has the address. Found at this time.
    Nobody(Instant),
}

/// Identifies the inputs of documents: the same version gives the same documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Version {
    vm: VmId,
    generation: Generation,
    defaults: Generation,
}

/// The replica's answer for an address.
enum Found {
    /// No VM of this node has it.
    Nobody,
    /// The cached documents are still current.
    Same(Version),
    Fresh(Version, Arc<Documents>),
}

impl ReplicaGuests {
    pub(crate) fn new(
        me: NodeId,
        mtu: u16,
        consensus: Handle,
        hypervisor: Arc<dyn Hypervisor>,
        reconciler: Arc<Reconciler>,
        notes: Arc<Notes>,
        cache: Option<Arc<Cache>>,
    ) -> Self {
        let applied = consensus.applied();
        Self { me, mtu, consensus, applied, hypervisor, reconciler, notes, cache, known: Mutex::default() }
    }

    async fn look_up(&self, ip: Ipv4Addr) -> Result<Option<Arc<Documents>>, ReadError> {
        // Taken before the read: if the state changes during the read, the next request reads again.
        let index = self.applied.borrow().index;
        let known = self.known.lock().get(&ip).cloned();
        let version = match &known {
            Some(Known::Guest { index: at, documents, .. }) if *at == index => return Ok(Some(Arc::clone(documents))),
            Some(Known::Nobody(since)) if since.elapsed() < NOBODY_FOR => return Ok(None),
            Some(Known::Guest { version, .. }) => Some(*version),
            _ => None,
        };
        let found = match (self.read(ip, version).await?, known) {
            (Found::Same(version), Some(Known::Guest { documents, .. })) => Some((version, documents)),
            (Found::Fresh(version, documents), _) => match self.newest(ip, version, &documents).await {
                Some(newest) => Some(newest),
                // Not cached: Redis or libvirtd may have a newer version at the next request.
                None => return Ok(Some(documents)),
            },
            _ => self.missing_in_replica(ip).await,
        };
        let mut all = self.known.lock();
        let Some((version, documents)) = found else {
            all.retain(|_, known| !matches!(known, Known::Nobody(since) if since.elapsed() >= NOBODY_FOR));
            all.insert(ip, Known::Nobody(Instant::now()));
            return Ok(None);
        };
        all.insert(ip, Known::Guest { index, version, documents: Arc::clone(&documents) });
        Ok(Some(documents))
    }

    async fn read(&self, ip: Ipv4Addr, known: Option<Version>) -> Result<Found, ReadError> {
        let (me, mtu, notes) = (self.me, self.mtu, Arc::clone(&self.notes));
        self.consensus
            .read(move |view| {
                let Some(vm) = view.vm_by_ip(ip)?.filter(|vm| vm.node == me) else { return Ok(Found::Nobody) };
                let Some(vm) = notes.as_here(view, vm)?.filter(|vm| vm.ip == ip) else { return Ok(Found::Nobody) };
                let defaults = view.cloud_defaults()?;
                let version = Version { vm: vm.id, generation: vm.generation, defaults: defaults.generation };
                if known == Some(version) {
                    return Ok(Found::Same(version));
                }
                let Some(owner) = view.node(me)? else { return Ok(Found::Nobody) };
                let instance = instance::build(&vm, &owner, defaults, mtu);
                Ok(Found::Fresh(version, Arc::new(Documents::render(&instance))))
            })
            .await
    }

    /// The replica's documents, or those in the cache if the running domain was created from a later record. None if the replica
    /// seems to be out of date, or libvirt does not answer, and the cache has no later documents.
    async fn newest(&self, ip: Ipv4Addr, version: Version, ours: &Arc<Documents>) -> Option<(Version, Arc<Documents>)> {
        if self.cache.is_none() {
            return Some((version, Arc::clone(ours)));
        }
        let domain = self.ask_libvirt("whether this replica is behind", self.hypervisor.find(version.vm)).await?;
        match domain.filter(|domain| domain.defined.is_some_and(|defined| defined > version.generation)) {
            Some(domain) => self.cached(ip, &domain).await,
            None => Some((version, Arc::clone(ours))),
        }
    }

    /// The documents of a guest that runs here but is missing in the replica, which is then behind.
    async fn missing_in_replica(&self, ip: Ipv4Addr) -> Option<(Version, Arc<Documents>)> {
        self.cache.as_ref()?;
        let domains = self.ask_libvirt("which guest asks for metadata", self.hypervisor.list()).await?;
        let domain = domains.into_iter().find(|domain| domain.ip == ip)?;
        self.cached(ip, &domain).await
    }

    /// The hypervisor's answer, if it comes soon: a guest must not wait for a libvirtd that hangs.
    async fn ask_libvirt<T>(
        &self,
        what: &'static str,
        question: impl Future<Output = Result<T, HypervisorError>>,
    ) -> Option<T> {
        if !self.hypervisor.health().borrow().is_up() {
            return None;
        }
        match tokio::time::timeout(LIBVIRT_WITHIN, question).await {
            Ok(Ok(answer)) => Some(answer),
            Ok(Err(error)) => {
                tracing::debug!(%error, "could not ask libvirt {what}");
                None
            }
            Err(_) => {
                tracing::debug!("libvirt did not answer in time {what}");
                None
            }
        }
    }

    async fn cached(&self, ip: Ipv4Addr, domain: &Domain) -> Option<(Version, Arc<Documents>)> {
        let entry = match self.cache.as_ref()?.get_by_vm(domain.vm, domain.defined?).await {
            Ok(entry) => entry.filter(|entry| entry.ip == ip)?,
            Err(error) => {
                tracing::debug!(vm = %domain.vm, error = &error as &dyn Error, "the cache could not be read");
                return None;
            }
        };
        let instance = match entry.to_instance() {
            Ok(instance) => instance,
            Err(error) => {
                tracing::warn!(
                    vm = %domain.vm,
                    error = &error as &dyn Error,
                    "could not parse the cached entry; another release of waifud may have written it"
                );
                return None;
            }
        };
        tracing::info!(vm = %domain.vm, generation = %entry.generation, "the replica is behind; using the cache");
        let version = Version { vm: domain.vm, generation: entry.generation, defaults: instance.defaults.generation };
        Some((version, Arc::new(Documents::render(&instance))))
    }
}

#[async_trait]
impl Guests for ReplicaGuests {
    async fn by_address(&self, address: Ipv4Addr) -> Result<Option<Arc<Documents>>, GuestsError> {
        self.look_up(address).await.map_err(|error| GuestsError(Box::new(error)))
    }

    fn asked(&self, address: Ipv4Addr) {
        self.reconciler.asked(address);
    }

    async fn cloud_init_done(&self, documents: &Documents) -> Result<(), GuestsError> {
        let (vm, instance) = (documents.vm(), documents.instance());
        let noted = self.hypervisor.note_cloud_init(vm, instance).await;
        noted.map_err(|error| GuestsError(Box::new(error)))?;
        tracing::debug!(%vm, life = instance, "the guest's cloud-init has finished");
        Ok(())
    }
}
