//! Restores parts of the guests' network that other programs remove while guests run, for example by reloading a
//! firewall, killing a service or changing a kernel setting. A check of an idle node costs a few file reads; packet
//! filters are only read after one has changed.
//!
//! ```text
//!   on_host ───────────────────────────────► restore      without libvirt, at every look
//!   generation changed? ──► rules, ports ──► restore      by libvirt, whose filters they are
//! ```

use super::{
    NetworkError, Reservation, addresses,
    calls::{CallError, Calls},
    docker,
    firewall::{self, Firewall},
    layout::{NETWORK, NetworkLayout},
    libvirt::{Remembered, Setup, find, is_elsewhere, reserved, route, set_up, update_in},
    missing::{Missing, dnsmasq_runs, exists, on_host, unfiltered},
    nftables::{self, Family, NftRule},
    ports::{self, Port},
    router,
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    error::Error,
    io,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use virt::{
    connect::Connect,
    network::Network,
    sys::{VIR_NETWORK_UPDATE_AFFECT_LIVE, VIR_NETWORK_UPDATE_COMMAND_ADD_LAST, VIR_NETWORK_UPDATE_COMMAND_DELETE},
};
use waifud_model::vm::Mac;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long libvirt may take to connect and filter a new guest's interface, even on a busy host.
const SETTLING: Duration = Duration::from_secs(10);
/// The deadline for rewriting filters. libvirt runs some dozens of programs for each guest, one after the other.
const FILTERING: Duration = Duration::from_secs(5 * 60);
/// How long to wait before checking again for filters that do not appear in nftables: libvirt may write them with the
/// older ebtables.
const HIDDEN: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, Default)]
struct RepairResult {
    restored: Vec<Missing>,
    /// The parts that are missing and could not be restored.
    broken: Vec<(Missing, NetworkError)>,
}

/// The result of a second check just before something is restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    Missing,
    There,
}

/// The parts that could not be set up, or that were missing and could not be restored at the last check, with the
/// reasons.
#[derive(Debug, Clone, Default)]
pub(super) struct NetworkProblems(Arc<Mutex<Vec<String>>>);

impl NetworkProblems {
    pub(super) fn list(&self) -> Vec<String> {
        self.0.lock().clone()
    }

    pub(super) fn set(&self, problems: Vec<String>) {
        *self.0.lock() = problems;
    }

    fn set_missing(&self, broken: &[(Missing, NetworkError)]) {
        self.set(broken.iter().map(|(part, error)| format!("{part} is missing: {error}")).collect());
    }
}

/// Maintains the guests' network of one node.
#[derive(Debug)]
pub(super) struct Upkeep {
    calls: Calls,
    firewall: Firewall,
    /// Guests still use a bridge or addresses from an earlier configuration, so the configured ones are not expected
    /// to exist.
    is_elsewhere: bool,
    /// The rules of our own tables, as they were when last written.
    rules: Vec<NftRule>,
    /// The guests' interfaces, and when each was first seen.
    ports: BTreeMap<Port, Instant>,
    /// The generation of the packet filter at which its last check found nothing missing.
    complete: Option<u32>,
    hidden_until: Option<Instant>,
    problems: NetworkProblems,
    remembered: Remembered,
}

impl Upkeep {
    /// Starts to maintain a network that has just been set up with the result `setup`, until the handle is dropped.
    /// None if libvirt runs no real guests.
    pub(super) async fn start(
        calls: Calls,
        firewall: Firewall,
        setup: &Setup,
        problems: NetworkProblems,
        remembered: Remembered,
    ) -> Result<Option<AbortOnDropHandle<()>>, NetworkError> {
        let Some(ports) = list(&calls).await? else { return Ok(None) };
        let rules = own_rules()?;
        let is_elsewhere = matches!(setup, Setup::Deferred(what) if is_elsewhere(what));
        let mut upkeep = Self {
            calls,
            firewall,
            is_elsewhere,
            rules,
            ports: BTreeMap::new(),
            complete: None,
            hidden_until: None,
            problems,
            remembered,
        };
        upkeep.track(ports);
        Ok(Some(AbortOnDropHandle::new(tokio::spawn(upkeep.run()))))
    }

    async fn run(mut self) {
        let (mut logged, mut deletions) = (None, nftables::deletions());
        loop {
            tokio::select! {
                () = flushed(&mut deletions) => {}
                () = tokio::time::sleep(CHECK_INTERVAL) => {}
                () = self.firewall.outdated() => self.follow_nodes().await,
            }
            let failed = match self.repair().await {
                Ok(repaired) => {
                    if !repaired.restored.is_empty() {
                        let parts: Vec<_> = repaired.restored.iter().map(ToString::to_string).collect();
                        let parts = parts.join("; ");
                        tracing::warn!(%parts, "restored parts of the guests' network that another program had removed");
                    }
                    if !repaired.broken.is_empty() || !self.is_hidden() {
                        self.problems.set_missing(&repaired.broken);
                    }
                    repaired.broken.into_iter().next()
                }
                // libvirt may not be running; the network is set up again when it is back.
                Err(error) => {
                    tracing::debug!(error = &error as &dyn Error, "could not check the guests' network");
                    continue;
                }
            };
            // A persistent error is logged only once.
            let text = failed.as_ref().map(|(part, error)| format!("{part}: {error}"));
            if let Some((part, error)) = failed
                && text != logged
            {
                tracing::error!(error = &error as &dyn Error, "could not restore {part}");
            }
            logged = text;
        }
    }

    /// Closes the present addresses of the nodes to guests. If that fails, the check that follows tries again.
    async fn follow_nodes(&mut self) {
        super::turns::after_libvirt(super::turns::PATIENCE).await;
        if let Err(error) = self.write_rules().await {
            tracing::warn!(error = &error as &dyn Error, "could not close new addresses of nodes to guests");
            self.rules.clear();
            self.complete = None;
        }
    }

    async fn write_rules(&mut self) -> Result<(), NetworkError> {
        self.firewall.apply().await?;
        self.rules = own_rules()?;
        Ok(())
    }

    /// Performs one check, and restores missing parts, first those that do not need libvirt.
    async fn repair(&mut self) -> Result<RepairResult, NetworkError> {
        let mut repaired = RepairResult::default();
        let generation = nftables::generation().map_err(unreadable)?;
        let is_changed = self.complete != Some(generation);
        let mut missing = Vec::new();
        if is_changed {
            let rules = own_rules()?;
            if rules.is_empty() || rules != self.rules {
                missing.push(Missing::Rules);
            }
            match docker::missing(&self.firewall).await {
                Ok(rules) if rules.is_empty() => {}
                Ok(_) => missing.push(Missing::Docker),
                Err(error) => repaired.broken.push((Missing::Docker, error)),
            }
        }
        missing.extend(on_host(&self.firewall.layout, &self.settled()).map_err(unreadable)?);
        missing.retain(|part| {
            !self.is_elsewhere || matches!(part, Missing::Rules | Missing::Forwarding | Missing::Router(_))
        });
        for part in missing {
            self.restore(part, &mut repaired).await;
        }
        if is_changed {
            if let Some(ports) = list(&self.calls).await? {
                self.track(ports);
            }
            let settled = self.settled();
            let is_hidden = self.is_hidden();
            let open = if is_hidden { Vec::new() } else { unfiltered(&settled).map_err(unreadable)? };
            if !open.is_empty() {
                self.restore(Missing::GuestRules(names(&open)), &mut repaired).await;
            } else if !is_hidden && settled.len() == self.ports.len() && repaired.broken.is_empty() {
                self.complete = Some(generation);
            }
        }
        Ok(repaired)
    }

    fn track(&mut self, ports: Vec<Port>) {
        let now = Instant::now();
        let seen = |port: Port| {
            let since = self.ports.get(&port).copied().unwrap_or(now);
            (port, since)
        };
        self.ports = ports.into_iter().map(seen).collect();
    }

    /// The interfaces that libvirt has finished setting up.
    fn settled(&self) -> Vec<Port> {
        self.ports.iter().filter(|(_, since)| since.elapsed() >= SETTLING).map(|(port, _)| port.clone()).collect()
    }

    fn is_hidden(&self) -> bool {
        self.hidden_until.is_some_and(|until| Instant::now() < until)
    }

    async fn restore(&mut self, part: Missing, repaired: &mut RepairResult) {
        match self.try_restore(&part).await {
            Ok(Found::Missing) => repaired.restored.push(part),
            Ok(Found::There) => {}
            Err(error) => repaired.broken.push((part, error)),
        }
    }

    async fn try_restore(&mut self, part: &Missing) -> Result<Found, NetworkError> {
        let layout = self.firewall.layout.clone();
        let calls = &self.calls;
        match part {
            Missing::Forwarding => route()?,
            Missing::Rules => self.write_rules().await?,
            Missing::Docker => docker::allow(&self.firewall).await?,
            Missing::GuestRules(_) => self.filter_guests().await?,
            Missing::Bridge => {
                let remembered = self.remembered.clone();
                calls
                    .call("restart the guests' network", move |libvirt| restart(libvirt, &layout, &remembered))
                    .await?;
            }
            Missing::Address => addresses::set_up(&layout.bridge, layout.subnet).await?,
            Missing::Router(bridge) => router::set_up(bridge).await?,
            Missing::Dnsmasq => {
                return calls.call("start dnsmasq", move |libvirt| start_dnsmasq(libvirt, &layout)).await;
            }
            Missing::Ports(ports) => addresses::connect(&layout.bridge, ports).await?,
        }
        Ok(Found::Missing)
    }

    async fn filter_guests(&mut self) -> Result<(), NetworkError> {
        let open = unfiltered(&self.settled()).map_err(unreadable)?;
        let work = move |libvirt: &Connect| ports::filter_again(libvirt, &open);
        self.calls.call_within(FILTERING, "restore the guests' packet filters", work).await?;
        let open = names(&unfiltered(&self.settled()).map_err(unreadable)?);
        if open.is_empty() {
            return Ok(());
        }
        self.hidden_until = Some(Instant::now() + HIDDEN);
        Err(NetworkError::Unfiltered { interfaces: open })
    }
}

/// Waits until another program has deleted our tables.
async fn flushed(deletions: &mut watch::Receiver<Instant>) {
    while deletions.changed().await.is_ok() {
        if own_rules().is_ok_and(|rules| rules.is_empty()) {
            return;
        }
    }
    std::future::pending().await
}

fn names(ports: &[Port]) -> Vec<String> {
    ports.iter().map(|port| port.interface.clone()).collect()
}

/// The rules of both our tables.
fn own_rules() -> Result<Vec<NftRule>, NetworkError> {
    nftables::rules_in(&[Family::Inet, Family::Bridge], firewall::TABLE)
}

fn unreadable(source: io::Error) -> NetworkError {
    NetworkError::Unreadable { source }
}

async fn list(calls: &Calls) -> Result<Option<Vec<Port>>, NetworkError> {
    calls.call("list the guests' interfaces", ports::list).await
}

/// Recreates the bridge. If somebody deleted it, libvirt still considers the network active, so the network has to be
/// stopped first. A network whose bridge exists may have guests, and is not stopped.
fn restart(libvirt: &Connect, layout: &NetworkLayout, remembered: &Remembered) -> Result<(), CallError> {
    if let Some(network) = find(libvirt)?
        && network.is_active()?
        && !exists(&network.bridge_name()?)
    {
        network.destroy()?;
    }
    set_up(libvirt, layout, remembered).map(drop)
}

/// libvirt itself stops dnsmasq briefly when a network gets its first reservation (`networkUpdate`). It answers other
/// requests only after that, so dnsmasq is checked again after a request.
fn start_dnsmasq(libvirt: &Connect, layout: &NetworkLayout) -> Result<Found, CallError> {
    let network = libvirt.lookup_network_by_name(NETWORK)?;
    network.xml_desc(0)?;
    if dnsmasq_runs() {
        return Ok(Found::There);
    }
    restart_dnsmasq(&network, layout)?;
    Ok(Found::Missing)
}

/// libvirt checks whether dnsmasq runs, and starts it, only when a reservation changes (`networkRefreshDhcpDaemon`).
/// So we add and remove one that no guest can have: for the bridge's own address.
fn restart_dnsmasq(network: &Network, layout: &NetworkLayout) -> Result<(), CallError> {
    let own = Reservation { ip: layout.gateway(), mac: Mac::of(layout.gateway()) };
    let change = |command| update_in(network, command, &own, VIR_NETWORK_UPDATE_AFFECT_LIVE);
    // It already exists if an earlier attempt added it but could not start dnsmasq.
    let added = if reserved(network)?.contains(&own) { Ok(()) } else { change(VIR_NETWORK_UPDATE_COMMAND_ADD_LAST) };
    change(VIR_NETWORK_UPDATE_COMMAND_DELETE).map_err(|error| added.err().unwrap_or(error))
}
