//! The guests' network as a libvirt network (bridge and dnsmasq), with our packet filters around it. An existing
//! network is used as it is if it matches the [`NetworkLayout`], and redefined if not. A network that guests are
//! connected to is restarted only once, if an earlier release started it; see [`set_up`].

use super::{
    Attachment, GuestNetwork, NetworkError, Reservation, SeenGuest, addresses,
    calls::{CallError, Calls},
    filter,
    firewall::{self, Firewall},
    layout::{Access, FILTER, MESH, NETWORK, NetworkLayout},
    lease, leases,
    missing::{IP_FORWARD, dnsmasq_runs, running_bridge},
    neighbours,
    other_firewalls::{self, OtherFirewall},
    router,
    routes::refuse_overlap,
    rules::Enforcer,
    upkeep::{NetworkProblems, Upkeep},
    xml::{self, Seen},
};
use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeSet,
    fs, io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use virt::{
    connect::Connect,
    error::ErrorNumber,
    network::Network,
    sys::{
        VIR_NETWORK_SECTION_IP_DHCP_HOST, VIR_NETWORK_UPDATE_AFFECT_CONFIG, VIR_NETWORK_UPDATE_AFFECT_LIVE,
        VIR_NETWORK_UPDATE_COMMAND_ADD_LAST, VIR_NETWORK_UPDATE_COMMAND_DELETE, VIR_NETWORK_XML_INACTIVE,
        virNetworkUpdateCommand, virNetworkUpdateFlags,
    },
};
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_model::{firewall::Closed, ids::VmId, observed::SeenBy, time::Timestamp, vm::Mac};

/// The lease time if the network does not define one: dnsmasq's default of one hour.
const LEASE_S: u64 = 60 * 60;
/// Any `ip` element: there is only one, and libvirt finds it.
const ANY_PARENT: i32 = -1;

#[derive(Debug)]
pub struct LibvirtNetwork {
    calls: Calls,
    firewall: Firewall,
    /// The task that restores parts of the network that other programs remove.
    upkeep: Mutex<Option<AbortOnDropHandle<()>>>,
    problems: NetworkProblems,
    /// Reservations that were requested and that libvirt has not confirmed. libvirt writes a reservation to its
    /// definition before it configures dnsmasq, so one that is in the definition may still be missing in dnsmasq.
    unconfirmed: Mutex<BTreeSet<Reservation>>,
    remembered: Remembered,
    enforcer: Option<Arc<dyn Enforcer>>,
}

/// A copy of the network's reservations, for the case that another program deletes its definition.
#[derive(Debug, Clone, Default)]
pub(super) struct Remembered(Arc<Mutex<Vec<Reservation>>>);

impl Remembered {
    fn lock(&self) -> MutexGuard<'_, Vec<Reservation>> {
        self.0.lock()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Setup {
    /// The network has all configured settings.
    Ready,
    /// These settings differ, but guests are connected and would lose their connection if they were changed. They
    /// take effect when waifud is restarted while no guest runs on this node.
    Deferred(Vec<&'static str>),
}

impl LibvirtNetwork {
    /// Creates the value; nothing is set up before [`Self::ensure`].
    pub fn new(uri: &str, layout: NetworkLayout) -> Self {
        let (_, closed) = watch::channel(Closed::default());
        Self {
            calls: Calls::new(uri),
            firewall: Firewall { layout, access: Access::default(), closed },
            upkeep: Mutex::default(),
            problems: NetworkProblems::default(),
            unconfirmed: Mutex::default(),
            remembered: Remembered::default(),
            enforcer: None,
        }
    }

    /// Sets what an administrator allows and forbids, and the addresses of all `nodes`, whose services are closed to
    /// guests. When the addresses change, the packet filter follows.
    #[must_use]
    pub fn with_access(mut self, access: Access, closed: watch::Receiver<Closed>) -> Self {
        self.firewall.access = access;
        self.firewall.closed = closed;
        self
    }

    #[must_use]
    pub fn with_rules(self, enforcer: Arc<dyn Enforcer>) -> Self {
        Self { enforcer: Some(enforcer), ..self }
    }

    /// Sets up everything that is missing or different: routing, the libvirt network, the packet filters. May be
    /// called again at any time. Parts that other programs remove afterwards are restored for as long as this value
    /// lives. Fails if the cluster's address range is in use on this host.
    pub async fn ensure(&self) -> Result<Setup, NetworkError> {
        let done = self.set_up().await;
        self.problems
            .set(done.as_ref().err().map(|error| format!("it cannot be set up: {error}")).into_iter().collect());
        done
    }

    async fn set_up(&self) -> Result<Setup, NetworkError> {
        let mut firewall = self.firewall.clone();
        let layout = firewall.layout.clone();
        // After a change of the setting, the network still runs on its old bridge.
        let running = running_bridge().unwrap_or_else(|| layout.bridge.clone());
        refuse_overlap(layout.cluster, &[&layout.bridge, &running, MESH]).await?;
        route()?;
        // Before the bridge exists, so that no guest is ever connected without the firewall.
        firewall.apply().await?;
        router::set_up(&running).await?;
        let guests = guests_on(&running).unwrap_or_default();
        let remembered = self.remembered.clone();
        let setup =
            self.calls.call("set up the guests' network", move |libvirt| set_up(libvirt, &layout, &remembered)).await?;
        let bridge = &firewall.layout.bridge;
        router::set_up(bridge).await?;
        match &setup {
            Setup::Deferred(what) => tracing::warn!(?what, "the guests' network cannot be changed while guests use it"),
            Setup::Ready if guests.is_empty() => {}
            Setup::Ready => addresses::connect(bridge, &guests).await?,
        }
        let upkeep =
            Upkeep::start(self.calls.clone(), firewall, &setup, self.problems.clone(), self.remembered.clone()).await?;
        *self.upkeep() = upkeep;
        Ok(setup)
    }

    /// The parts that could not be set up, or that other programs removed and that could not be restored, with the
    /// reasons.
    pub fn problems(&self) -> Vec<String> {
        self.problems.list()
    }

    /// The packet filters of other programs that drop packets by default and have no rule for guests.
    pub async fn other_firewalls(&self) -> Result<Vec<OtherFirewall>, NetworkError> {
        other_firewalls::without_rules_for_guests(&self.firewall).await
    }

    fn upkeep(&self) -> MutexGuard<'_, Option<AbortOnDropHandle<()>>> {
        self.upkeep.lock()
    }

    fn unconfirmed(&self) -> MutexGuard<'_, BTreeSet<Reservation>> {
        self.unconfirmed.lock()
    }

    /// Removes the network and the packet filters, for a node that leaves its cluster. Guests lose their connection.
    pub async fn remove(&self) -> Result<(), NetworkError> {
        drop(self.upkeep().take());
        self.remembered.lock().clear();
        self.calls
            .call("remove the guests' network", |libvirt| {
                if let Some(network) = find(libvirt)? {
                    if network.is_active()? {
                        network.destroy()?;
                    }
                    network.undefine()?;
                }
                filter::remove(libvirt)
            })
            .await?;
        firewall::remove().await
    }
}

pub(super) fn route() -> Result<(), NetworkError> {
    let failed = |source| NetworkError::Forwarding { path: PathBuf::from(IP_FORWARD), source };
    if fs::read_to_string(IP_FORWARD).map_err(failed)?.trim() == "1" {
        return Ok(());
    }
    fs::write(IP_FORWARD, "1").map_err(failed)
}

pub(super) fn find(libvirt: &Connect) -> Result<Option<Network>, virt::error::Error> {
    match libvirt.lookup_network_by_name(NETWORK) {
        Ok(network) => Ok(Some(network)),
        Err(e) if e.code() == ErrorNumber::NoNetwork.into() => Ok(None),
        Err(e) => Err(e),
    }
}

/// libvirt gives dnsmasq new options only when the network starts. Guests from other nodes need one that earlier releases
/// did not set, so such a network is restarted even if it has guests. The caller connects them again. They keep their
/// addresses, filters and connections.
pub(super) fn set_up(libvirt: &Connect, layout: &NetworkLayout, remembered: &Remembered) -> Result<Setup, CallError> {
    // Before the network exists, so that no guest is ever connected without the filter.
    filter::ensure(libvirt)?;
    let mut setup = Setup::Ready;
    let network = match find(libvirt)? {
        None => {
            let xml = xml::network(layout, None, &remembered.lock());
            libvirt.define_network_xml(&xml)?
        }
        Some(network) => {
            let seen = Seen::parse(&network.xml_desc(VIR_NETWORK_XML_INACTIVE)?)?;
            *remembered.lock() = seen.reservations();
            let differences = seen.differences(layout);
            if differences.is_empty() {
                network
            } else {
                tracing::info!(?differences, "redefining the guests' network");
                let xml = xml::network(layout, seen.uuid.as_deref(), &seen.reservations());
                libvirt.define_network_xml(&xml)?
            }
        }
    };
    if network.is_active()? {
        let running = Seen::parse(&network.xml_desc(0)?)?;
        let differences = running.differences(layout);
        if !differences.is_empty() {
            let must_restart = !running.serves_foreign_addresses(layout) && !is_elsewhere(&differences);
            if has_guests(&network.bridge_name()?) && !must_restart {
                setup = Setup::Deferred(differences);
            } else {
                network.destroy()?;
            }
        }
    }
    if !network.is_active()? {
        network.create()?;
    }
    if !network.autostart()? {
        network.set_autostart(true)?;
    }
    Ok(setup)
}

/// The bridge of the running guests' network, if guests are connected to it.
pub fn bridge_with_guests() -> Option<String> {
    running_bridge().filter(|bridge| has_guests(bridge))
}

/// True if any guest is connected to the bridge, or if that cannot be determined.
fn has_guests(bridge: &str) -> bool {
    guests_on(bridge).map_or_else(|error| error.kind() != io::ErrorKind::NotFound, |guests| !guests.is_empty())
}

/// The interfaces of the guests that are connected to the bridge.
fn guests_on(bridge: &str) -> io::Result<Vec<String>> {
    let ports = fs::read_dir(Path::new("/sys/class/net").join(bridge).join("brif"))?;
    let names = ports.flatten().map(|port| port.file_name().to_string_lossy().into_owned());
    // Old versions of libvirt connect an interface of their own, to keep the bridge's MAC address.
    Ok(names.filter(|name| !name.ends_with("-nic")).collect())
}

/// True if a network with these differences has another bridge or other addresses than the configured ones.
pub(super) fn is_elsewhere(differences: &[&str]) -> bool {
    differences.iter().any(|what| ["bridge", "addresses"].contains(what))
}

pub(super) fn reserved(network: &Network) -> Result<Vec<Reservation>, CallError> {
    Ok(Seen::parse(&network.xml_desc(0)?)?.reservations())
}

/// Adds or removes a reservation, both in the running network and in its definition.
fn update(network: &Network, command: virNetworkUpdateCommand, entry: &Reservation) -> Result<(), CallError> {
    let mut affect = VIR_NETWORK_UPDATE_AFFECT_CONFIG;
    if network.is_active()? {
        affect |= VIR_NETWORK_UPDATE_AFFECT_LIVE;
    }
    update_in(network, command, entry, affect)
}

/// Like [`update`], but only for the states in `affect`.
pub(super) fn update_in(
    network: &Network,
    command: virNetworkUpdateCommand,
    entry: &Reservation,
    affect: virNetworkUpdateFlags,
) -> Result<(), CallError> {
    network.update(command, VIR_NETWORK_SECTION_IP_DHCP_HOST, ANY_PARENT, &entry.xml(), affect).map_err(CallError::from)
}

#[async_trait]
impl GuestNetwork for LibvirtNetwork {
    async fn reserve(&self, _: VmId, ip: Ipv4Addr, mac: Mac) -> Result<(), NetworkError> {
        let wanted = Reservation { ip, mac };
        let is_new = self.unconfirmed().insert(wanted.clone());
        let entry = wanted.clone();
        self.calls
            .call("reserve an address", move |libvirt| {
                let network = libvirt.lookup_network_by_name(NETWORK)?;
                let there = reserved(&network)?;
                if there.contains(&entry) && is_new && (dnsmasq_runs() || !network.is_active()?) {
                    return Ok(());
                }
                for stale in there.iter().filter(|there| there.collides(&entry)) {
                    update(&network, VIR_NETWORK_UPDATE_COMMAND_DELETE, stale)?;
                }
                update(&network, VIR_NETWORK_UPDATE_COMMAND_ADD_LAST, &entry)
            })
            .await?;
        self.unconfirmed().remove(&wanted);
        let mut remembered = self.remembered.lock();
        remembered.retain(|old| !old.collides(&wanted));
        remembered.push(wanted);
        Ok(())
    }

    async fn release(&self, _: VmId, ip: Ipv4Addr) -> Result<(), NetworkError> {
        self.remembered.lock().retain(|old| old.ip != ip);
        self.calls
            .call("release an address", move |libvirt| {
                // Without the network there are no reservations.
                let Some(network) = find(libvirt)? else { return Ok(()) };
                for entry in reserved(&network)?.iter().filter(|entry| entry.ip == ip) {
                    update(&network, VIR_NETWORK_UPDATE_COMMAND_DELETE, entry)?;
                }
                Ok(())
            })
            .await
    }

    async fn reserved(&self) -> Result<Vec<Reservation>, NetworkError> {
        self.calls
            .call("list the reserved addresses", |libvirt| match find(libvirt)? {
                Some(network) => reserved(&network),
                None => Ok(Vec::new()),
            })
            .await
    }

    async fn seen_guests(&self) -> Result<Vec<SeenGuest>, NetworkError> {
        let leases = self.calls.call("list the leases", |libvirt| match find(libvirt)? {
            Some(network) if network.is_active()? => Ok(leases::leases(&network)?),
            _ => Ok(Vec::new()),
        });
        let leased = leases.await?.into_iter().filter_map(|lease| {
            let taken = u64::try_from(lease.ends).ok()?.saturating_sub(LEASE_S).saturating_mul(1000);
            Some(SeenGuest { ip: lease.ip?, by: SeenBy::Lease, at: Timestamp(taken) })
        });
        let mut seen_guests: Vec<SeenGuest> = leased.collect();
        seen_guests.extend(neighbours::seen_guests(&self.firewall.layout.bridge, SystemClock.now()).await?);
        Ok(seen_guests)
    }

    async fn ask(&self, addresses: &[Ipv4Addr]) -> Result<(), NetworkError> {
        neighbours::ask(&self.firewall.layout.bridge, addresses).await
    }

    async fn switch_ports(&self, cards: &[Mac], is_up: bool) -> Result<bool, NetworkError> {
        crate::addresses::switch_ports(cards, is_up).await
    }

    async fn enforce_rules(&self, guest: Ipv4Addr) -> Result<(), NetworkError> {
        let Some(enforcer) = &self.enforcer else { return Ok(()) };
        enforcer.enforce(guest).await.map_err(NetworkError::Rules)
    }

    async fn start_ticket(&self, ticket: lease::Ticket) -> Result<(), NetworkError> {
        lease::start(ticket).await
    }

    async fn give_tickets(&self, tickets: &lease::Tickets) -> Result<(), NetworkError> {
        lease::give(tickets).await
    }

    async fn tickets(&self) -> Result<lease::Tickets, NetworkError> {
        lease::given().await
    }

    fn attachment(&self) -> Attachment {
        Attachment { network: NETWORK.to_owned(), filter: FILTER.to_owned(), mtu: self.firewall.layout.mtu }
    }
}

#[cfg(test)]
mod tests;
