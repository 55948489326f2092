//! Keeps the firewall's rules in force on this host.
//!
//! In: the recorded rules and VMs, and the hosts' networks from gossip. Out: this host's packet filter. Nothing here needs a quorum
//! or libvirt.

use super::ipv6;
use async_trait::async_trait;
use std::{
    io,
    net::Ipv4Addr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::{Mutex, watch};
use waifud_api::doctor::{Check, Finding};
use waifud_common::{causes::chain, side_file::write_json};
use waifud_consensus::Handle;
use waifud_control::{
    firewall::{Firewall, HostNetworks},
    further_addresses::{answers, users},
    ports::{Observed, Probe},
};
use waifud_model::{firewall::Policy, ids::NodeId, side_files::HOST_NETWORKS, vm::Vm};
use waifud_net::{
    NetworkLayout,
    ipv6::Cards,
    rules::{Enforcer, Filter, deletions},
};
use waifud_tasks::{Next, Periodic, RoundError};

/// How often to look for changes that other programs have made inside the tables. Their deletion is noticed at once.
const INTERVAL: Duration = Duration::from_secs(2);
/// Changes that are closer together are applied as one.
const PACE: Duration = Duration::from_millis(50);
/// How long the doctor reports that the rules were removed.
const REPORTED: Duration = Duration::from_hours(1);

#[derive(Debug)]
pub(crate) struct Keeper {
    me: NodeId,
    layout: NetworkLayout,
    consensus: Handle,
    observed: watch::Receiver<Arc<Observed>>,
    deletions: watch::Receiver<Instant>,
    /// The directory of the file with the hosts' networks.
    dir: PathBuf,
    is_drill: bool,
    known: Mutex<Known>,
}

/// What earlier rounds have read and done.
#[derive(Debug, Default)]
struct Known {
    recorded: Firewall,
    /// The cards of this host's VMs, while IPv6 is on.
    cards: Cards,
    /// The index of the state at which those were read.
    index: Option<u64>,
    hosts: HostNetworks,
    aliases: Vec<Vm>,
    policy: Arc<Policy>,
    filter: Filter,
    failure: Option<String>,
    /// When the rules were last seen in force.
    checked: Option<Instant>,
    /// When they were last restored, and for how long at most they had been missing.
    gap: Option<(Instant, Duration)>,
}

impl Keeper {
    pub(crate) fn new(
        me: NodeId,
        layout: NetworkLayout,
        consensus: Handle,
        observed: watch::Receiver<Arc<Observed>>,
        dir: PathBuf,
        is_drill: bool,
    ) -> Self {
        let hosts = HOST_NETWORKS.read_json_or_warn(&dir.join(HOST_NETWORKS.name()));
        let known = Mutex::new(Known { hosts: hosts.unwrap_or_default(), ..Known::default() });
        Self { me, layout, consensus, observed, deletions: deletions(), dir, is_drill, known }
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>, periodic: Periodic) {
        let work = periodic.work("firewall", INTERVAL).retry_after(PACE).at_most_every(PACE);
        let work = work.woken_by(self.consensus.applied()).woken_by(self.observed.clone());
        let work = work.woken_by(self.deletions.clone());
        work.run(async move || {
            let known = &mut *self.known.lock().await;
            self.ensure(known).await?;
            Ok(if known.policy.barriers.is_empty() && known.cards.is_empty() {
                Next::WhenWoken
            } else {
                Next::Interval
            })
        })
        .await;
    }

    async fn ensure(&self, known: &mut Known) -> Result<(), RoundError> {
        let index = Some(self.consensus.applied().borrow().index);
        let is_new = known.index != index;
        if is_new {
            let (me, is_drill) = (self.me, self.is_drill);
            let read = self.consensus.read(move |view| Ok((Firewall::read(view, is_drill)?, ipv6::vms(view, me)?)));
            let (recorded, own) = read.await?;
            (known.recorded, known.cards) = (recorded, own.iter().flatten().map(|vm| (vm.mac, vm.ip)).collect());
            known.index = index;
        }
        let hosts = known.recorded.host_networks(&self.observed.borrow().clone(), &known.hosts);
        let has_moved = hosts != known.hosts;
        let aliases = known.recorded.aliases(&self.observed.borrow().clone());
        if is_new || has_moved || aliases != known.aliases {
            known.policy = Arc::new(known.recorded.policy(&hosts, &aliases));
            known.aliases = aliases;
        }
        let deleted = Some(*self.deletions.borrow());
        let written = known.filter.ensure(&self.layout, &known.policy, &known.cards).await;
        known.failure = written.as_ref().err().map(|error| chain(error));
        if written? && let Some(since) = known.checked.max(deleted) {
            tracing::warn!(open = ?since.elapsed(), "restored the firewall's rules, which another program had removed");
            known.gap = Some((Instant::now(), since.elapsed()));
        }
        known.checked = Some(Instant::now());
        if has_moved {
            known.hosts = hosts.clone();
            let dir = self.dir.clone();
            let stored = tokio::task::spawn_blocking(move || write_json(&dir, HOST_NETWORKS.name(), &hosts)).await;
            if let Err(error) = stored.map_err(io::Error::other).flatten() {
                tracing::warn!(%error, "could not store the hosts' networks");
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Enforcer for Keeper {
    async fn enforce(&self, guest: Ipv4Addr) -> Result<(), RoundError> {
        let known = &mut *self.known.lock().await;
        // The caller may have read a change before its index was announced.
        known.index = None;
        let result = self.ensure(known).await;
        let is_open = known.index.is_some() && !known.policy.guests.contains_key(&guest);
        if is_open { Ok(()) } else { result }
    }
}

#[async_trait]
impl Probe for Keeper {
    fn check(&self) -> Check {
        Check::Rules
    }

    async fn findings(&self) -> Vec<Finding> {
        let Known { recorded, policy, failure, gap, .. } = &*self.known.lock().await;
        let mut found = Vec::from_iter(failure.as_ref().map(|why| {
            let means = "earlier rules apply here, or none; VMs with rules do not start";
            let remedy = "check that nft list ruleset works on this host; waifud keeps trying";
            Finding::wrong(Check::Rules, format!("the rules are not in force: {why}"), means, remedy)
        }));
        if let Some((at, open)) = gap.filter(|(at, _)| at.elapsed() < REPORTED) {
            let seen = format!("another program removed the rules {} min ago", at.elapsed().as_secs() / 60);
            let means = format!("the VMs here were open for {:.1} s", open.as_secs_f32());
            let remedy = "take `flush ruleset` out of /etc/nftables.conf, and let that file delete only its own tables";
            found.push(Finding::warning(Check::Rules, seen, means, remedy));
        }
        let own = recorded.vms.iter().filter(|vm| vm.node == self.me && policy.guests.contains_key(&vm.ip));
        for vm in own.filter(|vm| !vm.spec.hardware.bridges.is_empty()) {
            let seen = format!("{} has rules, and a card in the LAN", vm.name);
            let remedy = "remove that card, or filter it inside the guest";
            found.push(Finding::warning(Check::Rules, seen, "rules do not cover that card", remedy));
        }
        let observed = self.observed.borrow().clone();
        for (address, mut vms) in users(&recorded.with_further) {
            vms.retain(|vm| observed.alive(vm.node).is_some() && answers(vm, address, &observed));
            if let [first, second, ..] = vms[..]
                && first.node == self.me
            {
                let seen =
                    format!("{} and {} both answer for their further address {address}", first.name, second.name);
                let remedy = "let the guests reach each other at their own addresses: multicast does not cross nodes";
                found.push(Finding::warning(Check::Rules, seen, "only one of them gets its packets", remedy));
            }
        }
        if found.is_empty() && !policy.barriers.is_empty() {
            found.push(Finding::well(Check::Rules, "the firewall's rules are in force"));
        }
        found
    }
}
