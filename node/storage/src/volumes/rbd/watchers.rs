//! Finds out whether the clients that have this node's images open are its own guests. Changes nothing.

use super::{
    RbdPool,
    names::{Image, LIVE},
};
use crate::{
    images::own_addresses,
    volumes::{VolumeError, Which, work::Result},
};
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};
use waifud_model::ids::{NodeId, VmId};

/// What has happened to a disk on Ceph behind its node's back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Danger {
    Gone,
    /// The guest's client, at this address, is on the blocklist.
    Blocked(String),
    /// A client at this address has it open beside the guest.
    SecondClient(String),
}

/// The host of a client such as `192.0.2.1:0/4711`, if that is not this machine. Behind NAT, no client seems to be.
fn other_host(client: &str) -> Option<IpAddr> {
    let host = client.split('/').next()?.parse::<SocketAddr>().ok()?.ip();
    (!own_addresses().contains(&host)).then_some(host)
}

/// Those of an image's watchers that can be a guest of this machine.
pub(super) fn nearest(watchers: Vec<String>) -> Vec<String> {
    let (here, elsewhere): (Vec<_>, _) = watchers.into_iter().partition(|client| other_host(client).is_none());
    if here.is_empty() { elsewhere } else { here }
}

/// Fails if one of the [twins](RbdPool::twins) still has an image open.
pub(super) fn refuse_twins(twins: &[(IpAddr, String)], watchers: &[String]) -> Result<()> {
    let alive = twins.iter().find(|(_, client)| watchers.contains(client));
    alive.map_or(Ok(()), |(host, _)| Err(VolumeError::Twin(*host)))
}

impl RbdPool {
    /// The clients on other hosts that are registered in this node's name alone, each with its host.
    pub(super) fn twins(&self, registered: Vec<(NodeId, String)>) -> Vec<(IpAddr, String)> {
        let (mut own, others): (Vec<_>, Vec<_>) = registered.into_iter().partition(|(node, _)| *node == self.node);
        own.retain(|(_, client)| others.iter().all(|(_, other)| other != client));
        own.into_iter().filter_map(|(_, client)| Some((other_host(&client)?, client))).collect()
    }

    /// Fails if a guest that another machine has registered in this node's name has one of these images open. No guest here
    /// may have them open.
    pub(super) async fn check_no_twin(&self, vm: VmId, images: &[Image]) -> Result<()> {
        let disks = || images.iter().filter(|image| image.shelf == LIVE && image.disk().is_some());
        let Some(epoch) = disks().map(|image| image.epoch).max() else { return Ok(()) };
        let twins = self.twins(self.clients(vm, epoch).await?);
        if twins.is_empty() {
            return Ok(());
        }
        for image in disks() {
            refuse_twins(&twins, &self.watchers(image).await?)?;
        }
        Ok(())
    }

    /// `open` are the disks that the VM's guest on this node has open.
    pub(in crate::volumes) async fn danger(
        &self,
        vm: VmId,
        which: &Which,
        open: &BTreeSet<PathBuf>,
    ) -> Result<Option<Danger>> {
        let image = match self.find(vm, which).await {
            Err(VolumeError::NoDisk(_)) => return Ok(Some(Danger::Gone)),
            found => found?,
        };
        if image.node != self.node {
            return Ok(None);
        }
        let mut watchers = self.watchers(&image).await?;
        if open.contains(&self.volume(&image).path) {
            let remembered = self.memory.lock().clients.get(&vm).cloned();
            let own = match remembered {
                Some(own) => own,
                None => nearest(self.clients(vm, image.epoch).await?.into_iter().map(|(_, client)| client).collect()),
            };
            if let Some(guest) = watchers.iter().position(|watcher| own.contains(watcher)) {
                watchers.remove(guest);
            } else {
                // Ceph ends the watches of a client that it blocks.
                let list = self.text(&["ceph", "osd", "blocklist", "ls"]).await?;
                if let Some(client) = own.into_iter().find(|client| is_listed(&list, client)) {
                    return Ok(Some(Danger::Blocked(client)));
                }
            }
        }
        Ok(watchers.into_iter().min().map(Danger::SecondClient))
    }
}

/// An entry with the nonce 0 blocks all clients of its host.
fn is_listed(blocklist: &str, client: &str) -> bool {
    let host = format!("{}/0", client.split('/').next().unwrap_or_default());
    blocklist.split_whitespace().any(|entry| entry == client || entry == host)
}
