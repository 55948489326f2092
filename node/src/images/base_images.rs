//! Looks after the base images of the disks on this node. In: the disks, the files of the [`Store`], the templates. Out: deleted or damaged
//! images are fetched again while guests that need them still run; and findings for the doctor.
//!
//! Checking all images costs a few system calls each. Only changed files are read, and one unchanged file each day.

use super::{announce, findings};
use crate::{cluster::keys::IMAGE_ROOM, host::clock};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use waifud_api::doctor::{Check, Finding};
use waifud_common::causes::chain;
use waifud_consensus::Handle;
use waifud_control::ports::Probe;
use waifud_gossip::membership::Gossip;
use waifud_model::{digest::Blake3, ids::NodeId, observed::image_key, template::TemplateVersion};
use waifud_storage::{
    images::{Dependents, ImageError, ImageStore as _, Store, check_confinement},
    volumes::Pools,
};
use waifud_tasks::{Next, Periodic};

/// How often to check the image files for changes. After an accidental deletion, the guests that need the file may stop soon.
const GLANCE: Duration = Duration::from_secs(5);
/// How often to check the disks too, and to retry fetching a lost image, while no file changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

#[derive(Debug)]
pub(crate) struct BaseImageMonitor {
    me: NodeId,
    store: Arc<Store>,
    gossip: Gossip,
    consensus: Handle,
    pools: Arc<Pools>,
    /// Why images could not be restored at the last check.
    failures: Mutex<BTreeMap<Blake3, String>>,
}

/// What is remembered between checks.
#[derive(Debug, Default)]
struct Known {
    /// The images that were present or needed, and whether each was intact.
    images: BTreeMap<Blake3, bool>,
    /// The day, counted from 1970, of the last routine read of an unchanged image.
    reread_on: u64,
}

impl BaseImageMonitor {
    pub(crate) fn new(me: NodeId, store: Arc<Store>, gossip: Gossip, consensus: Handle, pools: Arc<Pools>) -> Self {
        Self { me, store, gossip, consensus, pools, failures: Mutex::default() }
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>, periodic: Periodic) {
        let mut seen = Known::default();
        let mut checked: Option<Instant> = None;
        let round = async move || {
            if checked.is_none_or(|at| at.elapsed() >= CHECK_INTERVAL) || self.has_changed(&seen).await {
                checked = None;
                self.restore_missing(&mut seen).await?;
                checked = Some(Instant::now());
            }
            Ok(Next::After(GLANCE))
        };
        periodic.work("image check", CHECK_INTERVAL).retry_after(GLANCE).run(round).await;
    }

    /// Whether an image was added, removed or changed since the last check.
    async fn has_changed(&self, seen: &Known) -> bool {
        let held = self.store.list().await.unwrap_or_default();
        if held.iter().any(|version| !seen.images.contains_key(version)) {
            return true;
        }
        for (version, was_whole) in &seen.images {
            if self.store.present(*version).await != *was_whole {
                return true;
            }
        }
        false
    }

    async fn restore_missing(&self, seen: &mut Known) -> Result<(), String> {
        self.reread_one(seen).await.map_err(|e| chain(&e))?;
        let needed: BTreeSet<Blake3> = self.dependents().await?.disks.into_keys().collect();
        let held: BTreeSet<Blake3> = self.store.list().await.map_err(|e| chain(&e))?.into_iter().collect();
        let templates = self.templates().await?;
        // Images that disks need come first.
        for version in needed.iter().chain(held.difference(&needed)) {
            let result = if self.store.present(*version).await {
                Ok(())
            } else {
                self.restore(*version, templates.get(version)).await
            };
            self.note(*version, result);
        }
        self.failures.lock().retain(|version, _| needed.contains(version) || held.contains(version));
        self.announce(seen, needed.union(&held).copied().collect()).await
    }

    /// Restores a version, from this machine or from another node.
    async fn restore(&self, version: Blake3, record: Option<&TemplateVersion>) -> Result<(), String> {
        let found = match record {
            Some(record) => self.store.ensure(record).await.map(Some),
            // The image's size is unknown, so it cannot be fetched from other nodes.
            None => self.store.recover(version).await,
        };
        let found = found.map_err(|e| chain(&e))?;
        found.map(drop).ok_or_else(|| "its template was deleted, so it cannot be fetched from other nodes".to_owned())
    }

    /// Stores the result, and logs new errors.
    fn note(&self, version: Blake3, result: Result<(), String>) {
        let mut failures = self.failures.lock();
        match result {
            Ok(()) => drop(failures.remove(&version)),
            Err(error) if failures.get(&version) == Some(&error) => {}
            Err(error) => {
                tracing::error!(%version, error, "the base image of disks on this node is missing or damaged");
                failures.insert(version, error);
            }
        }
    }

    /// Reads one image each day even if nothing indicates a change.
    async fn reread_one(&self, seen: &mut Known) -> Result<(), ImageError> {
        let today = clock::now().0 / DAY_MS;
        if seen.reread_on == today {
            return Ok(());
        }
        seen.reread_on = today;
        let held = self.store.list().await?;
        let turn = usize::try_from(today).unwrap_or_default().checked_rem(held.len());
        if let Some(version) = turn.and_then(|turn| held.get(turn)) {
            self.store.reread(*version).await?;
        }
        Ok(())
    }

    /// Updates the announcements. Other nodes rely on them and only ask nodes that announce an image.
    async fn announce(&self, seen: &mut Known, images: BTreeSet<Blake3>) -> Result<(), String> {
        for gone in seen.images.keys().filter(|version| !images.contains(version)) {
            self.gossip.withdraw(&image_key(*gone));
        }
        seen.images.clear();
        for version in images {
            let is_whole = self.store.present(version).await;
            if is_whole {
                announce(&self.gossip, version);
            } else {
                self.gossip.withdraw(&image_key(version));
            }
            seen.images.insert(version, is_whole);
        }
        let room = coarse(self.store.room().await.map_err(|e| chain(&e))?.as_bytes());
        self.gossip.publish(IMAGE_ROOM, room.to_string()).map_err(|e| chain(&e))
    }

    async fn dependents(&self) -> Result<Dependents, String> {
        self.pools.dependents(Default::default()).await.map_err(|e| chain(&e))
    }

    async fn templates(&self) -> Result<BTreeMap<Blake3, TemplateVersion>, String> {
        let read = self.consensus.read(|view| view.templates()).await.map_err(|e| chain(&e))?;
        Ok(read.into_iter().map(|template| (template.image(), template)).collect())
    }

    /// The images that VMs need, and their state.
    async fn inventory(&self) -> Result<findings::Inventory, String> {
        // In the order in which a new image appears: as a file, as unrecorded, in the state. Otherwise it could be missed in both.
        let held = self.store.list().await.map_err(|e| chain(&e))?;
        let unrecorded = self.store.unrecorded().await;
        let me = self.me;
        let read = self
            .consensus
            .read(move |view| Ok((view.templates()?, view.vms_on(me)?, view.hosts()?.len(), view.deleted_versions()?)));
        let (templates, vms, nodes, mut known) = read.await.map_err(|e| chain(&e))?;
        let dependents = self.dependents().await?;
        known.extend(templates.iter().map(|template| template.image()));
        known.extend(dependents.disks.keys());
        known.extend(unrecorded);
        let mut strays = Vec::new();
        for version in held {
            if !known.contains(&version) {
                strays.extend(self.store.find(version).await.map_err(|e| chain(&e))?);
            }
        }
        let (members, observations) = (self.gossip.members(), self.gossip.observations());
        let (members, observations) = (members.borrow().clone(), observations.borrow().clone());
        let elsewhere = |version| {
            let key = image_key(version);
            let others = members.keys().filter(|node| **node != me);
            others.filter(|node| observations.get(*node).is_some_and(|o| o.get(&key).is_some())).count()
        };
        let failures = self.failures.lock().clone();
        let mut images = Vec::new();
        for (version, disks) in dependents.disks {
            let record = templates.iter().find(|template| template.image() == version);
            images.push(findings::Image {
                version: record.map_or(version, |record| record.version),
                template: record.map(|record| record.template.clone()),
                disks: findings::owners(&disks, &vms),
                is_here: self.store.present(version).await,
                elsewhere: elsewhere(version),
                failure: failures.get(&version).cloned(),
            });
        }
        let others = self.store.other_users().await.map_err(|e| chain(&e))?;
        // Their disks may stand on these.
        strays.retain(|_| others.is_empty());
        Ok(findings::Inventory { nodes, images, strays, others, unread: dependents.unread })
    }
}

/// Keeps only the first four binary digits: that is precise enough to choose a node, and each change is sent to all nodes.
const fn coarse(bytes: u64) -> u64 {
    let dropped = (u64::BITS - bytes.leading_zeros()).saturating_sub(4);
    bytes >> dropped << dropped
}

#[async_trait]
impl Probe for BaseImageMonitor {
    fn check(&self) -> Check {
        Check::Templates
    }

    async fn findings(&self) -> Vec<Finding> {
        let mut found = match self.inventory().await {
            Ok(inventory) => findings::judge(&inventory),
            Err(error) => vec![Finding::unknown(Check::Templates, error)],
        };
        found.extend(check_confinement().await.err().map(|error| findings::unconfined(&chain(&error))));
        found
    }
}
