//! Publishes the addresses that guests use on the host's bridges, where waifud assigns none.
//!
//! In: the senders of ARP and neighbour discovery, which the firewall notes by MAC address. Out: one gossip value for each
//! guest. A guest chooses what it sends, so these addresses are only shown, and enter no rule.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};
use waifud_common::clock::{Clock as _, SystemClock};
use waifud_consensus::Handle;
use waifud_gossip::membership::Gossip;
use waifud_hypervisor::Hypervisor;
use waifud_model::{
    ids::{NodeId, VmId},
    time::Timestamp,
};
use waifud_net::lan_senders;
use waifud_tasks::{Next, Periodic, RoundError};
use waifud_vms::reconcile::cards;

/// The gossip keys begin like this, and end with a VM's id. Each value has addresses, separated by spaces.
pub(crate) const LAN: &str = "lan/";
const EVERY: Duration = Duration::from_secs(10);
/// An address is dropped once its card has only used others for this long.
const REPLACED_AFTER: Duration = Duration::from_mins(10);
const ADDRESSES_MAX: usize = 8;

/// Never returns. It sleeps while no VM of this node has a card on a bridge.
pub(crate) async fn publish(
    me: NodeId,
    consensus: Handle,
    hypervisor: Arc<dyn Hypervisor>,
    gossip: Gossip,
    periodic: Periodic,
) {
    let work = periodic.work("addresses in the LAN", EVERY).woken_by(consensus.applied()).at_most_every(EVERY);
    let mut reporter = Reporter { me, consensus, hypervisor, gossip, published: BTreeMap::new() };
    work.run(async move || reporter.round().await).await;
}

struct Reporter {
    me: NodeId,
    consensus: Handle,
    hypervisor: Arc<dyn Hypervisor>,
    gossip: Gossip,
    /// The guests that have a value, and when each was started.
    published: BTreeMap<VmId, Timestamp>,
}

impl Reporter {
    async fn round(&mut self) -> Result<Next, RoundError> {
        let me = self.me;
        let mut vms = self.consensus.read(move |view| view.vms_on(me)).await?;
        vms.retain(|vm| !vm.spec.hardware.bridges.is_empty());
        let (domains, senders) =
            if vms.is_empty() { Default::default() } else { (self.hypervisor.list().await?, lan_senders().await?) };
        let running = domains.iter().filter(|domain| domain.state.is_active());
        let starts: BTreeMap<_, _> = running.map(|domain| (domain.vm, domain.since.unwrap_or(Timestamp(0)))).collect();
        let mut current = BTreeMap::new();
        for (vm, since) in vms.iter().filter_map(|vm| Some((vm, *starts.get(&vm.id)?))) {
            let addresses: BTreeSet<_> = cards(vm)
                .iter()
                .filter_map(|card| senders.get(&card.mac))
                .flat_map(|used| recent(used, since))
                .collect();
            let words: Vec<_> = addresses.iter().take(ADDRESSES_MAX).map(ToString::to_string).collect();
            if !words.is_empty() {
                self.gossip.publish(format!("{LAN}{}", vm.id), words.join(" "))?;
            }
            // The firewall forgets everything when it is replaced, so the last value stays.
            if !words.is_empty() || self.published.get(&vm.id) == Some(&since) {
                current.insert(vm.id, since);
            }
        }
        let gone = self.published.keys().filter(|vm| !current.contains_key(*vm));
        gone.for_each(|vm| self.gossip.withdraw(&format!("{LAN}{vm}")));
        self.published = current;
        Ok(if vms.is_empty() { Next::WhenWoken } else { Next::Interval })
    }
}

/// The addresses of a card that still count. Before its guest started, the MAC address may have been that of another VM.
fn recent(used: &[(IpAddr, Duration)], started: Timestamp) -> Vec<IpAddr> {
    // The firewall counts in whole seconds.
    let now = SystemClock.now().plus(Duration::from_secs(1));
    let own = || used.iter().filter(|(_, ago)| started.plus(*ago) <= now);
    let newest = own().map(|(_, ago)| *ago).min().unwrap_or_default();
    own().filter(|(_, ago)| *ago <= newest + REPLACED_AFTER).map(|(ip, _)| *ip).collect()
}
