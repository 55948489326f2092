//! Copies images from other nodes until two nodes have each template version, so that no template is lost with one node.
//!
//! In: the replicated templates and nodes, members and observations. Out: images in the [`Store`], and their announcements. [`decide`]
//! chooses the node that copies. Nothing is deleted here.

use super::announce;
use crate::{
    cluster::keys::{IMAGE_ROOM, VERSION},
    host::clock,
};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout_at};
use waifud_common::{causes::chain, retry::backoff};
use waifud_consensus::{Handle, ReadError};
use waifud_control::ports::ImageCopies;
use waifud_gossip::membership::{Gossip, NodeObservations};
use waifud_model::{
    digest::Blake3, ids::NodeId, node::Node, observed::image_key, size::ByteSize, template::TemplateVersion,
};
use waifud_storage::images::{
    ImageError, ImageStore as _, Store,
    second_copy::{Decision, Image, NodeView, Obstacle, decide, turn},
};
use waifud_tasks::{Next, Periodic};

/// How often to check while no template changes: a node may have become silent.
const INTERVAL: Duration = Duration::from_secs(10);
/// The same while a copy is missing.
const MISSING_AGAIN: Duration = Duration::from_secs(2);
/// Changes that are closer together than this are processed together.
const GATHER: Duration = Duration::from_secs(1);
/// The pause after the first failed copy of an image. It doubles with each failure.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_mins(10);

#[derive(Debug)]
pub(crate) struct ImageCopier {
    pub(crate) me: NodeId,
    pub(crate) store: Arc<Store>,
    pub(crate) gossip: Gossip,
    pub(crate) consensus: Handle,
}

#[derive(Debug)]
struct Missing {
    /// Since when some node could copy it.
    since: Instant,
    /// How many of this node's attempts have failed, and the end of the pause after the last. `None` if none has.
    pause: Option<(u32, Instant)>,
}

/// What was last read from the state.
#[derive(Debug, Default)]
struct Setup {
    index: u64,
    templates: Vec<TemplateVersion>,
    hosts: Vec<Node>,
}

impl ImageCopier {
    /// Never returns.
    pub(crate) async fn run(self, periodic: Periodic) {
        let work = periodic.work("second copies", INTERVAL).at_most_every(GATHER).woken_by(self.consensus.setup());
        let (mut missing, mut setup) = (BTreeMap::new(), Setup::default());
        let round = async move || {
            while let Some(wanted) = self.next(&mut missing, &mut setup).await? {
                let result = self.copy(&wanted).await;
                if let (Err(error), Some(missing)) = (result, missing.get_mut(&wanted.image())) {
                    missing.failed(&wanted, &error);
                }
            }
            Ok(match (missing.is_empty(), setup.hosts.len() > 1 && !setup.templates.is_empty()) {
                (false, _) => Next::After(MISSING_AGAIN),
                (true, true) => Next::Interval,
                (true, false) => Next::WhenWoken,
            })
        };
        work.run(round).await;
    }

    /// The next image that this node should copy. Updates the images of which a copy is missing.
    async fn next(
        &self,
        missing: &mut BTreeMap<Blake3, Missing>,
        setup: &mut Setup,
    ) -> Result<Option<TemplateVersion>, ReadError> {
        let index = *self.consensus.setup().borrow();
        if index != setup.index {
            *setup = self
                .consensus
                .read(move |view| Ok(Setup { index, templates: view.templates()?, hosts: view.hosts()? }))
                .await?;
        }
        let (templates, nodes) = (&setup.templates, Nodes::observe(&setup.hosts, &self.gossip));
        let (now, time) = (Instant::now(), clock::now());
        missing.retain(|version, _| templates.iter().any(|template| template.image() == *version));
        let mut own = Vec::new();
        for template in templates {
            let (version, size) = (template.image(), template.size);
            let missing_for = missing.get(&version).map_or(Duration::ZERO, |missing| now - missing.since);
            let image = Image { version, size, age: time.since(template.added_at), missing_for };
            let decision = decide(&image, &nodes.views_for(version));
            if matches!(decision, Decision::Enough | Decision::Impossible(Obstacle::OnlyNode)) {
                missing.remove(&version);
                continue;
            }
            let entry = missing.entry(version).or_insert(Missing { since: now, pause: None });
            match decision {
                // Otherwise every node would have had its turn when a copy becomes possible, and several would start at once.
                Decision::Impossible(_) => entry.since = now,
                Decision::CopyBy(node) if node == self.me && entry.pause.is_none_or(|(_, end)| end <= now) => {
                    own.push(template);
                }
                _ => {}
            }
        }
        // The newest template comes first, because the others have probably had a second copy before.
        own.sort_by_key(|template| std::cmp::Reverse(template.added_at));
        for template in own {
            // Gossip reports a new copy a moment later.
            if !self.store.present(template.image()).await {
                return Ok(Some(template.clone()));
            }
        }
        Ok(None)
    }

    async fn copy(&self, wanted: &TemplateVersion) -> Result<(), ImageError> {
        self.store.ensure(wanted).await?;
        announce(&self.gossip, wanted.image());
        tracing::info!(template = %wanted.template, version = %wanted.image(), "copied an image that only one node had");
        Ok(())
    }
}

impl Missing {
    /// Schedules the next attempt. Only the first failure is a warning.
    fn failed(&mut self, wanted: &TemplateVersion, error: &ImageError) {
        let (template, version, error) = (&wanted.template, wanted.image(), chain(error));
        if self.pause.is_none() {
            tracing::warn!(%template, %version, error, "could not copy an image that only one node has; trying again");
        } else {
            tracing::debug!(%template, %version, error, "could not copy an image that only one node has");
        }
        let failures = self.pause.map_or(1, |(failures, _)| failures + 1);
        self.pause = Some((failures, Instant::now() + backoff(FIRST_PAUSE, LONGEST_PAUSE, failures)));
    }
}

/// Waits until a second node has an image that was just added, but not longer than one copy may take. Returns at once if no node
/// can copy it.
pub(super) async fn wait_for_copy(
    gossip: &Gossip,
    consensus: &Handle,
    wanted: &TemplateVersion,
    is_here: bool,
) -> ImageCopies {
    let me = gossip.peers().me();
    let (version, size) = (wanted.image(), wanted.size);
    let image = Image { version, size, age: Duration::ZERO, missing_for: Duration::ZERO };
    let limit = turn(size);
    let end = Instant::now() + limit;
    let (mut members, mut observations) = (gossip.members(), gossip.observations());
    loop {
        let Ok(nodes) = consensus.read(|view| view.hosts()).await else { return ImageCopies::default() };
        let mut nodes = Nodes::observe(&nodes, gossip).views_for(version);
        // Gossip may not have reported this node's new image yet.
        nodes.iter_mut().filter(|node| is_here && node.id == me).for_each(|node| node.has_image = Some(true));
        let decision = decide(&image, &nodes);
        let holders = nodes.iter().filter(|node| node.has_image == Some(true)).map(|node| node.id).collect();
        match decision {
            Decision::Enough | Decision::Impossible(Obstacle::OnlyNode) => {
                return ImageCopies { nodes: holders, missing: None };
            }
            // Another node has added it, and its announcement is on the way.
            Decision::Impossible(Obstacle::NoSource) if !is_here => {}
            Decision::Impossible(obstacle) => {
                return ImageCopies { nodes: holders, missing: Some(obstacle.why().to_owned()) };
            }
            Decision::CopyBy(_) | Decision::Wait => {}
        }
        let change = async {
            tokio::select! {
                changed = members.changed() => changed,
                changed = observations.changed() => changed,
            }
        };
        if !matches!(timeout_at(end, change).await, Ok(Ok(()))) {
            let missing = format!("no other node has copied it within {} s", limit.as_secs());
            return ImageCopies { nodes: holders, missing: Some(missing) };
        }
    }
}

/// All nodes at one moment, with what each has published.
struct Nodes(Vec<(NodeView, Option<Arc<NodeObservations>>)>);

impl Nodes {
    fn observe(nodes: &[Node], gossip: &Gossip) -> Self {
        let (members, observations) = (gossip.members(), gossip.observations());
        let (members, observations) = (members.borrow().clone(), observations.borrow().clone());
        let view = |node: &Node| {
            let silent = match members.get(&node.id) {
                Some(member) if member.alive => None,
                Some(member) => Some(member.since.elapsed()),
                // Gossip does not know a new node yet.
                None => Some(Duration::MAX),
            };
            let published = observations.get(&node.id).cloned();
            let room = published.as_ref().and_then(|own| own.get(IMAGE_ROOM)?.parse().ok()).map(ByteSize::bytes);
            (NodeView { id: node.id, silent, cordoned: node.cordoned, room, has_image: None }, published)
        };
        Self(nodes.iter().map(view).collect())
    }

    /// The nodes, and whether each has `version`.
    fn views_for(&self, version: Blake3) -> Vec<NodeView> {
        let key = image_key(version);
        let view = |(node, published): &(NodeView, Option<Arc<NodeObservations>>)| {
            // Every node publishes its version before its images.
            let heard = published.as_ref().filter(|own| own.get(VERSION).is_some());
            NodeView { has_image: heard.map(|own| own.get(&key).is_some()), ..*node }
        };
        self.0.iter().map(view).collect()
    }
}
