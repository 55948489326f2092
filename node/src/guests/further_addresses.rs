//! Asks this node's guests for the further addresses that they share with other VMs, and publishes their answers.

use std::{collections::BTreeSet, time::Duration};
use waifud_consensus::Handle;
use waifud_control::further_addresses::users;
use waifud_gossip::membership::Gossip;
use waifud_model::{
    ids::{NodeId, VmId},
    vm::Desired,
};
use waifud_net::forwards::answering;
use waifud_tasks::{Next, Periodic, RoundError};

/// The gossip keys begin like this, and end with a VM's id. Each value has addresses, separated by spaces.
pub(crate) const FURTHER: &str = "further/";
const EVERY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Asker {
    pub(crate) me: NodeId,
    pub(crate) bridge: String,
    pub(crate) consensus: Handle,
    pub(crate) gossip: Gossip,
}

impl Asker {
    /// Never returns. It sleeps while no VM of this node shares an address.
    pub(crate) async fn run(self, periodic: Periodic) {
        let work = periodic.work("further addresses", EVERY).woken_by(self.consensus.applied()).at_most_every(EVERY);
        let mut published = BTreeSet::new();
        work.run(async move || self.round(&mut published).await).await;
    }

    async fn round(&self, published: &mut BTreeSet<VmId>) -> Result<Next, RoundError> {
        let vms = self.consensus.read(|view| view.vms_with_further_addresses()).await?;
        let own = Vec::from_iter(vms.iter().filter(|vm| vm.node == self.me && vm.desired != Desired::Stopped));
        let mut shared = users(&vms);
        shared.retain(|_, users| users.len() > 1 && users.iter().any(|vm| own.contains(vm)));
        let asked = Vec::from_iter(shared.into_keys().map(Into::into));
        let answers = if asked.is_empty() { BTreeSet::new() } else { answering(&self.bridge, asked.clone()).await? };
        let mut current = BTreeSet::new();
        for vm in own {
            let words = Vec::from_iter(answers.iter().filter(|(_, mac)| *mac == vm.mac).map(|(ip, _)| ip.to_string()));
            if !words.is_empty() {
                self.gossip.publish(format!("{FURTHER}{}", vm.id), words.join(" "))?;
                current.insert(vm.id);
            }
        }
        published.difference(&current).for_each(|vm| self.gossip.withdraw(&format!("{FURTHER}{vm}")));
        *published = current;
        Ok(if asked.is_empty() { Next::WhenWoken } else { Next::Interval })
    }
}
