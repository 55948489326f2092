//! Serves IPv6 to this host's guests.
//!
//! In: the cluster's setting, and this node's VMs. Out: the host as a router, answers to guests, and a gossip value for each guest that
//! has taken its address. The packet filters and the mesh follow the same setting by themselves. Nothing here needs a quorum or libvirt.

use async_trait::async_trait;
use parking_lot::Mutex;
use std::{collections::BTreeMap, net::Ipv6Addr, sync::Arc, time::Duration};
use tokio::sync::watch;
use waifud_api::doctor::{Check, Finding};
use waifud_common::causes::chain;
use waifud_consensus::{
    Handle,
    state::{ReadError, View},
};
use waifud_control::ports::{Observed, Probe};
use waifud_gossip::membership::Gossip;
use waifud_model::{
    ids::{NodeId, VmId},
    ipv6::Prefix,
    vm::{Desired, Vm},
};
use waifud_net::{
    NetworkLayout,
    ipv6::{self, Cards, Taken},
    names::Ipv6Of,
};
use waifud_tasks::{Next, Periodic, RoundError};

/// The gossip keys begin like this, and end with a VM's id. Each value is an address.
pub(crate) const TAKEN: &str = "ipv6/";
/// How often to look for what other programs have changed.
const EVERY: Duration = Duration::from_secs(5);
const PACE: Duration = Duration::from_millis(100);

/// A node's VMs that have a card in the cluster's network; none while IPv6 is off.
pub(super) fn vms(view: &View<'_>, node: NodeId) -> Result<Option<Vec<Vm>>, ReadError> {
    let all = view.ipv6()?.map(|_| view.vms_on(node)).transpose()?;
    Ok(all.map(|all| all.into_iter().filter(|vm| vm.spec.hardware.cluster_card).collect()))
}

/// What the nodes report, for the name server.
#[derive(Debug)]
pub(crate) struct Reported(pub(crate) watch::Receiver<Arc<Observed>>);

impl Ipv6Of for Reported {
    fn ipv6_of(&self, vm: &Vm) -> Option<Ipv6Addr> {
        self.0.borrow().seen(vm.node)?.ipv6_of(vm.id)
    }
}

#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) me: NodeId,
    pub(crate) layout: NetworkLayout,
    pub(crate) prefix: Prefix,
    pub(crate) consensus: Handle,
    pub(crate) gossip: Gossip,
    pub(crate) failure: Mutex<Option<String>>,
}

/// What earlier rounds have read and done.
#[derive(Default)]
struct Known {
    /// The VMs that should run here, and the index of the state that they were read from.
    vms: (Option<Vec<Vm>>, Option<u64>),
    published: BTreeMap<VmId, Ipv6Addr>,
}

impl Service {
    /// Never returns. It sleeps while IPv6 is off.
    pub(crate) async fn run(self: Arc<Self>, periodic: Periodic) {
        let ((wanted, to_serve), (heard, taken)) = (watch::channel(None), watch::channel(Taken::new()));
        let serving = ipv6::serve(self.layout.clone(), self.prefix, to_serve, heard);
        let work = periodic.work("IPv6", EVERY).retry_after(PACE).at_most_every(PACE);
        let work = work.woken_by(self.consensus.applied()).woken_by(taken.clone());
        let mut known = Known::default();
        futures::future::join(serving, work.run(async move || self.round(&mut known, &wanted, &taken).await)).await;
    }

    async fn round(
        &self,
        known: &mut Known,
        wanted: &watch::Sender<Option<Cards>>,
        taken: &watch::Receiver<Taken>,
    ) -> Result<Next, RoundError> {
        let (me, index) = (self.me, Some(self.consensus.applied().borrow().index));
        if known.vms.1 != index {
            known.vms = (self.consensus.read(move |view| vms(view, me)).await?, index);
            known.vms.0.iter_mut().for_each(|vms| vms.retain(|vm| vm.desired != Desired::Stopped));
        }
        let vms = known.vms.0.as_ref();
        let cards: Option<Cards> = vms.map(|vms| vms.iter().map(|vm| (vm.mac, vm.ip)).collect());
        // Advertisements end before the last one takes the routes back, and begin only on a host that routes.
        let serve = |cards: Option<Cards>| wanted.send_if_modified(|old| std::mem::replace(old, cards) != *old);
        if cards.is_none() {
            serve(None);
        }
        let done = ipv6::ensure(&self.layout, self.prefix, cards.as_ref()).await;
        *self.failure.lock() = done.as_ref().err().map(|error| chain(error));
        done?;
        serve(cards);
        let taken = taken.borrow().clone();
        let now: BTreeMap<_, _> =
            vms.into_iter().flatten().filter_map(|vm| Some((vm.id, *taken.get(&vm.mac)?))).collect();
        known
            .published
            .keys()
            .filter(|vm| !now.contains_key(vm))
            .for_each(|vm| self.gossip.withdraw(&format!("{TAKEN}{vm}")));
        for (vm, address) in now.iter().filter(|(vm, address)| known.published.get(vm) != Some(address)) {
            self.gossip.publish(format!("{TAKEN}{vm}"), address.to_string())?;
        }
        known.published = now;
        Ok(if vms.is_some() { Next::Interval } else { Next::WhenWoken })
    }
}

#[async_trait]
impl Probe for Service {
    fn check(&self) -> Check {
        Check::GuestNetwork
    }

    async fn findings(&self) -> Vec<Finding> {
        let remedy = "correct that and restart waifud, or: waifuctl net ipv6 off";
        Vec::from_iter(
            self.failure
                .lock()
                .clone()
                .map(|why| Finding::wrong(Check::GuestNetwork, why, "VMs here have no IPv6", remedy)),
        )
    }
}
