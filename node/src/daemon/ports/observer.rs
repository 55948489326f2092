//! The observed state of all nodes for the web crate, updated whenever gossip's members or observations change.
//!
//! In: two watch channels of gossip, and connection errors. Out: a watch channel of [`Observed`]. This module must not decide anything.
//! Values that cannot be parsed are ignored, because they come from a newer or a faulty peer.

use crate::{
    cluster::{
        copies::{self, COPY},
        history::{CHANGED, EPOCH},
        keys::{APPLIED, FAILOVER, HALTED, IMAGE_ROOM, LEVEL, LIBVIRT_DOWN, SILENCED, STARTED, VERSION},
        new_members,
        pool_monitor::POOLS,
    },
    guests::{
        addresses::ADDRESSES,
        closed::BORDERS,
        forwards::{ANSWERS, FLOATING, NETWORKS},
        further_addresses::FURTHER,
        ipv6::TAKEN,
        lan::LAN,
        usage::NODE_USAGE,
    },
    host::{clock, drives::DRIVE, updates::UPDATES},
    listeners::https::PANEL,
};
use serde::de::DeserializeOwned;
use std::{
    collections::{BTreeMap, BTreeSet},
    str::FromStr,
    sync::Arc,
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;
use waifud_api::app::AppHealth;
use waifud_api::usage::{NodeUsage, UsageHistory, UsageSpan};
use waifud_control::ports::{NodeSeen, Observed, Observer, Outlook, PoolReadings};
use waifud_gossip::{
    membership::{Gossip, Member, Members, NodeObservations, Observations},
    peers::{Acceptance, Failures, PeerError},
};
use waifud_model::{
    digest::Blake3,
    ids::{NodeId, VmId},
    observed::{VmObservation, VmUsage, image_key},
    replica::Replica,
    size::ByteSize,
    time::Timestamp,
};
use waifud_vms::usage::History;

/// The gossip keys of the health of apps begin like this, and end with a VM's id.
const APP: &str = "app/";

/// Changes that are closer together than this are published as one. When a node with a thousand VMs starts, that is a thousand
/// changes in gossip but one to a person.
const GATHER: Duration = Duration::from_millis(30);
/// How often to check whether refused nodes still try to connect.
const UNKNOWN_NODES: Duration = Duration::from_secs(3);

#[derive(Debug, Clone)]
pub(crate) struct GossipObserver {
    observed: watch::Receiver<Arc<Observed>>,
    gossip: Gossip,
    history: History,
}

impl Observer for GossipObserver {
    fn observed(&self) -> watch::Receiver<Arc<Observed>> {
        self.observed.clone()
    }

    fn pools(&self, node: NodeId) -> PoolReadings {
        self.reported(node, POOLS).unwrap_or_default()
    }

    fn node_usage(&self, node: NodeId) -> Option<NodeUsage> {
        self.reported(node, NODE_USAGE)
    }

    fn usage_history(&self, vm: Option<VmId>, span: UsageSpan) -> UsageHistory {
        self.history.of(vm, span)
    }

    fn counters(&self, vm: VmId) -> Option<waifud_control::ports::GuestCounters> {
        self.history.counters(vm)
    }

    fn panel_authority(&self, node: NodeId) -> Option<String> {
        self.reported(node, PANEL)
    }

    fn is_libvirt_down(&self, node: NodeId) -> bool {
        self.reported(node, LIBVIRT_DOWN).unwrap_or(false)
    }

    fn image_room(&self, node: NodeId) -> Option<ByteSize> {
        self.reported(node, IMAGE_ROOM).map(ByteSize::bytes)
    }

    fn failovers(&self, node: NodeId) -> BTreeMap<VmId, Outlook> {
        let observations = self.gossip.observations().borrow().clone();
        values(observations.get(&node).map(AsRef::as_ref), FAILOVER)
    }

    fn publish_app(&self, vm: VmId, health: Option<&AppHealth>) {
        let Some(health) = health else { return self.gossip.withdraw(&format!("{APP}{vm}")) };
        if let Err(error) = self.gossip.publish(format!("{APP}{vm}"), serde_json::json!(health).to_string()) {
            tracing::warn!(%vm, %error, "could not publish the health of an app");
        }
    }

    fn publish_failovers(&self, all: BTreeMap<VmId, Outlook>) {
        for vm in self.failovers(self.gossip.peers().me()).keys().filter(|vm| !all.contains_key(vm)) {
            self.gossip.withdraw(&format!("{FAILOVER}{vm}"));
        }
        for (vm, outlook) in all {
            if let Err(error) = self.gossip.publish(format!("{FAILOVER}{vm}"), serde_json::json!(outlook).to_string()) {
                tracing::warn!(%vm, %error, "could not publish the state of a failover");
            }
        }
    }
}

impl GossipObserver {
    /// A value that a node has published as JSON.
    fn reported<T: DeserializeOwned>(&self, node: NodeId, key: &str) -> Option<T> {
        let observations = self.gossip.observations().borrow().clone();
        serde_json::from_str(observations.get(&node)?.get(key)?).ok()
    }

    /// Follows `gossip` until `stop`. Must be called inside a runtime.
    pub(crate) fn start(gossip: &Gossip, history: History, stop: CancellationToken) -> Self {
        let (sender, observed) = watch::channel(Arc::default());
        // First completes what a node that was away for long knows about the others.
        tokio::spawn(new_members::search(gossip.clone(), new_members::file(gossip.dir()), stop.clone()));
        tokio::spawn(follow(gossip.clone(), sender, stop));
        Self { observed, gossip: gossip.clone(), history }
    }
}

async fn follow(gossip: Gossip, sender: watch::Sender<Arc<Observed>>, stop: CancellationToken) {
    let (mut members, mut observations) = (gossip.members(), gossip.observations());
    let peers = gossip.peers();
    let (mut failures, mut table, mut unknown_nodes) = (peers.failures(), peers.table(), peers.unknown_nodes());
    let mut assembler = Assembler::new(Anchor { instant: Instant::now(), wall: clock::now() });
    loop {
        let (now, published) = (members.borrow_and_update().clone(), observations.borrow_and_update().clone());
        let mut picture = assembler.assemble(&now, &published, &failures.borrow_and_update().clone());
        let acceptance = peers.acceptance();
        picture.removed = acceptance == Acceptance::NotAMember || !table.borrow_and_update().contains_key(&peers.me());
        picture.copied = acceptance == Acceptance::Duplicate;
        picture.former_members = peers.former_members();
        let has_unknown = !unknown_nodes.borrow_and_update().is_empty();
        sender.send_if_modified(|current| {
            let changed = **current != picture;
            if changed {
                *current = Arc::new(picture);
            }
            changed
        });
        let next = async {
            let changed = tokio::select! {
                changed = members.changed() => changed,
                changed = observations.changed() => changed,
                changed = failures.changed() => changed,
                changed = table.changed() => changed,
                changed = unknown_nodes.changed() => changed,
                () = tokio::time::sleep(UNKNOWN_NODES), if has_unknown => Ok(()),
            };
            tokio::time::sleep(GATHER).await;
            changed
        };
        tokio::select! {
            () = stop.cancelled() => return,
            changed = next => if changed.is_err() { return },
        }
    }
}

/// The same moment on both clocks. With it, an instant always gives the same wall time, so that an unchanged node compares equal when
/// its state is computed again.
struct Anchor {
    instant: Instant,
    wall: Timestamp,
}

impl Anchor {
    fn wall(&self, instant: Instant) -> Timestamp {
        match instant.checked_duration_since(self.instant) {
            Some(after) => self.wall.plus(after),
            None => Timestamp(self.wall.0.saturating_sub(self.instant.duration_since(instant).as_millis() as u64)),
        }
    }
}

/// Computes the observed state. A node's part is reused if nothing about that node changed: most changes concern one node, and
/// parsing the VMs of a hundred others each time would cost more than everything else on an idle node.
struct Assembler {
    anchor: Anchor,
    last: BTreeMap<NodeId, Part>,
}

/// The observed state of one node, and its inputs.
struct Part {
    member: Member,
    published: Option<Arc<NodeObservations>>,
    failure: Option<PeerError>,
    seen: Arc<NodeSeen>,
}

impl Assembler {
    const fn new(anchor: Anchor) -> Self {
        Self { anchor, last: BTreeMap::new() }
    }

    fn assemble(&mut self, members: &Members, observations: &Observations, failures: &Failures) -> Observed {
        let mut last = std::mem::take(&mut self.last);
        for (id, member) in members {
            let (published, failure) = (observations.get(id), failures.get(id));
            let part = last.remove(id).filter(|part| part.is_of(member, published, failure)).unwrap_or_else(|| Part {
                member: member.clone(),
                published: published.cloned(),
                failure: failure.cloned(),
                seen: Arc::new(seen(&self.anchor, member, published.map(Arc::as_ref), failure)),
            });
            self.last.insert(*id, part);
        }
        let nodes = self.last.iter().map(|(id, part)| (*id, Arc::clone(&part.seen))).collect();
        Observed { nodes, ..Observed::default() }
    }
}

impl Part {
    fn is_of(&self, member: &Member, published: Option<&Arc<NodeObservations>>, failure: Option<&PeerError>) -> bool {
        self.member == *member
            && self.published.as_ref().map(Arc::as_ptr) == published.map(Arc::as_ptr)
            && self.failure.as_ref() == failure
    }
}

fn seen(
    anchor: &Anchor,
    member: &Member,
    published: Option<&NodeObservations>,
    failure: Option<&PeerError>,
) -> NodeSeen {
    let get = |key| published.and_then(|p| p.get(key));
    let started = get(STARTED).and_then(|text| text.parse().ok()).map(Timestamp);
    let vms = published.into_iter().flat_map(|p| p.with_prefix("vm/"));
    let uses = published.into_iter().flat_map(|p| p.with_prefix(VmUsage::PREFIX));
    let images = published.into_iter().flat_map(|p| p.with_prefix("image/"));
    let drives = published.into_iter().flat_map(|p| p.with_prefix(DRIVE));
    let replicas = published.into_iter().flat_map(|p| p.with_prefix(Replica::KEYS));
    let replica =
        |(key, at): (&str, &str)| Some((key[Replica::KEYS.len()..].parse().ok()?, Timestamp(at.parse().ok()?)));
    NodeSeen {
        alive: member.alive,
        since: started.filter(|_| member.alive).unwrap_or_else(|| anchor.wall(member.since)),
        halted: get(HALTED).map(str::to_owned),
        connection_error: failure.map(ToString::to_string),
        version: get(VERSION).map(str::to_owned),
        level: get(LEVEL).and_then(|text| text.parse().ok()).unwrap_or_default(),
        applied: get(APPLIED).and_then(|text| text.parse().ok()),
        history: get(EPOCH).and_then(|text| text.parse().ok()),
        refuses_in: failure.and_then(PeerError::no_member_in).filter(|history| *history > 0),
        changed: get(CHANGED).map(str::to_owned),
        copy: get(COPY).and_then(copies::read),
        vms: vms.filter_map(|(key, value)| Some((VmObservation::vm_of_key(key)?, value.parse().ok()?))).collect(),
        usage: uses.flat_map(|(_, value)| VmUsage::unpack(value)).collect(),
        replicas: replicas.filter_map(replica).collect(),
        silenced: lists::<u8>(published, SILENCED).into_keys().collect(),
        lan: lists(published, LAN),
        ipv6: lists(published, TAKEN),
        apps: values(published, APP),
        further: lists(published, FURTHER),
        answers: lists(published, ANSWERS),
        networks: get(NETWORKS).and_then(|text| serde_json::from_str(text).ok()),
        floating: get(FLOATING).and_then(|text| serde_json::from_str(text).ok()),
        addresses: get(ADDRESSES).and_then(|text| serde_json::from_str(text).ok()),
        borders: get(BORDERS).and_then(|text| serde_json::from_str(text).ok()),
        images: images.filter_map(|(key, _)| version_of(key)).collect::<BTreeSet<_>>(),
        updates: get(UPDATES).and_then(|text| serde_json::from_str(text).ok()),
        drives: drives.filter_map(|(_, json)| serde_json::from_str(json).ok()).collect(),
    }
}

/// The values whose keys are a prefix and a VM's id. Each is a list with spaces.
fn lists<T: FromStr>(published: Option<&NodeObservations>, prefix: &str) -> BTreeMap<VmId, Vec<T>> {
    let list = |(key, words): (&str, &str)| {
        Some((key[prefix.len()..].parse().ok()?, words.split(' ').filter_map(|word| word.parse().ok()).collect()))
    };
    published.into_iter().flat_map(|published| published.with_prefix(prefix)).filter_map(list).collect()
}

/// The same for values in JSON.
fn values<T: DeserializeOwned>(published: Option<&NodeObservations>, prefix: &str) -> BTreeMap<VmId, T> {
    let read = |(key, json): (&str, &str)| Some((key[prefix.len()..].parse().ok()?, serde_json::from_str(json).ok()?));
    published.into_iter().flat_map(|published| published.with_prefix(prefix)).filter_map(read).collect()
}

fn version_of(key: &str) -> Option<Blake3> {
    let version: Blake3 = key.strip_prefix("image/")?.parse().ok()?;
    (image_key(version) == key).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn instant_maps_to_one_wall_time() {
        let anchor = Anchor { instant: Instant::now() + Duration::from_secs(10), wall: Timestamp(20_000) };
        assert_eq!(anchor.wall(anchor.instant), Timestamp(20_000));
        assert_eq!(anchor.wall(anchor.instant + Duration::from_secs(1)), Timestamp(21_000));
        assert_eq!(anchor.wall(anchor.instant - Duration::from_secs(1)), Timestamp(19_000));
    }

    #[tokio::test(start_paused = true)]
    async fn only_changed_nodes_are_computed_again() {
        let now = Instant::now();
        let ids = [1, 2].map(NodeId::from_random);
        let member = |alive| Member { addr: ([127, 0, 0, 1], 7443).into(), alive, since: now };
        let mut members: Members = ids.map(|id| (id, member(true))).into();
        let mut observations: Observations = ids.map(|id| (id, Arc::default())).into();
        let mut assembler = Assembler::new(Anchor { instant: now, wall: Timestamp(20_000) });
        let mut failures = Failures::default();
        let mut last = assembler.assemble(&members, &observations, &failures);
        let mut kept = |members: &Members, observations: &Observations, failures: &Failures| {
            let next = assembler.assemble(members, observations, failures);
            let before = std::mem::replace(&mut last, next);
            ids.map(|id| last.nodes.get(&id).is_some_and(|part| Arc::ptr_eq(part, &before.nodes[&id])))
        };
        assert_eq!(kept(&members, &observations, &failures), [true, true]);
        observations.insert(ids[1], Arc::default());
        assert_eq!(kept(&members, &observations, &failures), [true, false]);
        members.insert(ids[0], member(false));
        assert_eq!(kept(&members, &observations, &failures), [false, true]);
        members.remove(&ids[1]);
        assert_eq!(kept(&members, &observations, &failures), [true, false]);
        failures.insert(ids[0], PeerError::Myself(ids[0]));
        assert_eq!(kept(&members, &observations, &failures), [false, false]);
    }

    #[test]
    fn image_key_can_be_parsed_back() {
        let version = Blake3::of(b"x");
        assert_eq!(version_of(&image_key(version)), Some(version));
        assert_eq!(version_of("image/x"), None);
    }
}
