//! Removes images that no template uses any more. In: the replicated state, and this machine's disks and domains. Out: fewer files in the
//! [`Store`]. An image must only be deleted if an up-to-date replica does not list it, nothing here depends on it, and its template was
//! deleted or never added: a state that was restored from a backup does not contain the newest templates.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use waifud_common::causes::chain;
use waifud_consensus::Handle;
use waifud_gossip::membership::Gossip;
use waifud_hypervisor::FullHypervisor;
use waifud_model::{digest::Blake3, observed::image_key};
use waifud_storage::{
    images::{Dependents, Store},
    volumes::Pools,
};
use waifud_tasks::{Next, Periodic};

/// An import is in the store before its template is in the state, so younger images are kept.
const GRACE: Duration = Duration::from_secs(300);
/// How long the beginning of a failed download is kept.
const CONTINUED_WITHIN: Duration = Duration::from_hours(24);
/// Time limit for finding out whether the replica is up to date.
const CURRENT_WITHIN: Duration = Duration::from_secs(5);
/// An image goes only if it was unused in all scans of this time. One scan may miss a disk that a person is moving.
const UNUSED_FOR: Duration = Duration::from_secs(30);
/// State changes that are closer together than this are processed together.
const GATHER: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Collector {
    pub(crate) store: Arc<Store>,
    /// Announces the images on this node.
    pub(crate) gossip: Gossip,
    pub(crate) consensus: Handle,
    pub(crate) hypervisor: Arc<dyn FullHypervisor>,
    pub(crate) pools: Arc<Pools>,
}

impl Collector {
    /// Never returns.
    pub(crate) async fn run(self, periodic: Periodic) {
        // A deleted template's space is freed soon; the interval finds all other images.
        let work = periodic.work("unused images", GRACE / 5).woken_by(self.consensus.setup());
        let mut unreferenced = Unreferenced::default();
        let round = async move || Ok(self.collect(&mut unreferenced).await?);
        work.at_most_every(GATHER).retry_after(GATHER).run(round).await;
    }

    async fn collect(&self, unreferenced: &mut Unreferenced) -> Result<Next, String> {
        // A round that fails or ends early begins the time again.
        let before = std::mem::take(&mut unreferenced.unused_since);
        if !self.store.other_users().await.map_err(|e| chain(&e))?.is_empty() {
            return Ok(Next::Interval);
        }
        self.store.discard_older(CONTINUED_WITHIN).await.map_err(|e| chain(&e))?;
        let unused = self.unused(unreferenced).await?;
        if unused.is_empty() {
            return Ok(Next::Interval);
        }
        let began = Instant::now();
        let dependents = self.dependents().await?;
        for version in unused {
            if !dependents.may_need(version) {
                if unreferenced.stays_unused(version, &before, began) {
                    self.remove(version).await;
                }
            } else if unreferenced.kept.insert(version) {
                let disks = dependents.disks.get(&version);
                let unread = &dependents.unread;
                tracing::info!(
                    %version,
                    ?disks,
                    ?unread,
                    "no template uses an image, but disks here need it or may need it"
                );
            }
        }
        Ok(if unreferenced.unused_since.is_empty() { Next::Interval } else { Next::After(UNUSED_FOR / 3) })
    }

    /// Images and partial images that were given up and that no template uses.
    async fn unused(&self, unreferenced: &mut Unreferenced) -> Result<Vec<Blake3>, String> {
        let whole: BTreeSet<Blake3> = self.store.list().await.map_err(|e| chain(&e))?.into_iter().collect();
        let mut held = whole.clone();
        held.extend(self.store.unfinished().await.map_err(|e| chain(&e))?);
        let templates = || self.consensus.read(|view| Ok((view.cluster()?.is_some(), view.templates()?)));
        let (founded, named) = templates().await.map_err(|e| chain(&e))?;
        if !founded {
            return Ok(Vec::new());
        }
        unreferenced.once_referenced.extend(self.store.take_recorded().await);
        let mut unused = unreferenced.since_long(&held, named.into_iter().map(|t| t.image()).collect(), Instant::now());
        if !unused.is_empty() {
            // A replica that is behind or still being filled does not contain the newest templates.
            self.consensus.linearize(CURRENT_WITHIN).await.map_err(|e| chain(&e))?;
            let read = self.consensus.read(|view| Ok((view.templates()?, view.deleted_versions()?)));
            let (named, deleted) = read.await.map_err(|e| chain(&e))?;
            let mut given_up: BTreeSet<Blake3> = held.difference(&whole).copied().collect();
            given_up.extend(&unreferenced.once_referenced);
            given_up.extend(deleted);
            given_up.extend(self.store.unrecorded().await);
            let named: BTreeSet<Blake3> = named.into_iter().map(|template| template.image()).collect();
            unused.retain(|version| !named.contains(version));
            unused = unreferenced.spare(unused, &given_up, Instant::now());
        }
        Ok(unused)
    }

    async fn dependents(&self) -> Result<Dependents, String> {
        let named = self.hypervisor.disk_files().await.map_err(|e| chain(&e))?;
        self.pools.dependents(named).await.map_err(|e| chain(&e))
    }

    async fn remove(&self, version: Blake3) {
        match self.store.remove_idle(version, GRACE).await {
            Ok(true) => {
                self.gossip.withdraw(&image_key(version));
                tracing::info!(%version, "removed an image that no template and no disk here uses");
            }
            Ok(false) => {}
            Err(error) => tracing::warn!(%version, %error, "an unused image could not be removed"),
        }
    }
}

/// What is remembered about images without a template.
#[derive(Debug, Default)]
struct Unreferenced {
    /// When each was first seen without a template, or last found not to be given up by any record.
    since: BTreeMap<Blake3, Instant>,
    /// Versions that had a template since this process started. If one has none any more, its template was deleted.
    once_referenced: BTreeSet<Blake3>,
    /// Images that are kept because a disk needs them; this is logged once.
    kept: BTreeSet<Blake3>,
    /// The images that no disk needed in the last scan, and the end of the first such scan.
    unused_since: BTreeMap<Blake3, Instant>,
}

impl Unreferenced {
    /// Notes that a complete scan has found an image unused. Returns whether the scans `before` it have for long enough.
    fn stays_unused(&mut self, version: Blake3, before: &BTreeMap<Blake3, Instant>, began: Instant) -> bool {
        let since = before.get(&version).copied().unwrap_or_else(Instant::now);
        self.unused_since.insert(version, since);
        began >= since + UNUSED_FOR
    }

    /// The images among `held` that have had no template for long enough.
    fn since_long(&mut self, held: &BTreeSet<Blake3>, named: BTreeSet<Blake3>, now: Instant) -> Vec<Blake3> {
        self.kept.retain(|version| held.contains(version) && !named.contains(version));
        self.since.retain(|version, _| held.contains(version) && !named.contains(version));
        for version in held.difference(&named) {
            self.since.entry(*version).or_insert(now);
        }
        self.once_referenced.retain(|version| held.contains(version));
        self.once_referenced.extend(named);
        let is_due = |version, since| now.duration_since(since) >= GRACE || self.once_referenced.contains(version);
        self.since.iter().filter(|(version, since)| is_due(version, **since)).map(|(version, _)| *version).collect()
    }

    /// The images among `due` that are given up. The others stay, and are not due again for a while, because checking them costs work in
    /// the whole cluster.
    fn spare(&mut self, mut due: Vec<Blake3>, given_up: &BTreeSet<Blake3>, now: Instant) -> Vec<Blake3> {
        due.retain(|version| {
            let goes = given_up.contains(version);
            if !goes {
                self.since.insert(*version, now);
            }
            goes
        });
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn image_goes_only_after_two_scans_that_are_apart() {
        let mut unreferenced = Unreferenced::default();
        for (pause, is_unused, goes) in [
            (UNUSED_FOR, true, false),
            (GATHER, true, false),
            (GATHER, false, false),
            (UNUSED_FOR, true, false),
            (UNUSED_FOR, true, true),
        ] {
            tokio::time::advance(pause).await;
            let before = std::mem::take(&mut unreferenced.unused_since);
            assert_eq!(is_unused && unreferenced.stays_unused(Blake3::of(b"a"), &before, Instant::now()), goes);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn image_not_given_up_is_kept_and_checked_rarely() {
        let [a, b] = [Blake3::of(b"a"), Blake3::of(b"b")];
        let (held, mut unreferenced) = (BTreeSet::from([a, b]), Unreferenced::default());
        let start = Instant::now();
        unreferenced.since_long(&held, BTreeSet::new(), start);
        let due = unreferenced.since_long(&held, BTreeSet::new(), start + GRACE);
        assert_eq!(unreferenced.spare(due, &BTreeSet::from([a]), start + GRACE), [a]);
        assert_eq!(unreferenced.since_long(&held, BTreeSet::new(), start + GRACE), [a]);
        assert_eq!(unreferenced.since_long(&held, BTreeSet::new(), start + GRACE * 2).len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn unused_images_go_after_grace_and_deleted_ones_at_once() {
        let [a, b] = [Blake3::of(b"a"), Blake3::of(b"b")];
        let (held, mut unreferenced) = (BTreeSet::from([a, b]), Unreferenced::default());
        let start = Instant::now();
        let mut look = |held: &BTreeSet<_>, named: &[Blake3], after| {
            unreferenced.since_long(held, named.iter().copied().collect(), start + after)
        };
        assert_eq!(look(&held, &[a], Duration::ZERO), []);
        assert_eq!(look(&held, &[a], GRACE - Duration::from_secs(1)), []);
        assert_eq!(look(&held, &[a], GRACE), [b]);
        // Its template appeared in the meantime, and was deleted later.
        assert_eq!(look(&held, &[a, b], GRACE), []);
        assert_eq!(look(&held, &[a], GRACE + Duration::from_secs(1)), [b]);
        // It was removed, and imported again before its template is recorded.
        assert_eq!(look(&BTreeSet::from([a]), &[a], GRACE * 2), []);
        assert_eq!(look(&held, &[a], GRACE * 2), []);
    }
}
