//! Chooses the node that makes a missing second copy of an image. Pure: all nodes reach the same decision from the same observations,
//! without asking each other.

use std::time::Duration;
use waifud_model::{digest::Blake3, ids::NodeId, size::ByteSize};

/// How many nodes must have an image.
const COPIES: usize = 2;
/// A node that is silent for this long no longer counts as having an image.
const LOST_AFTER: Duration = Duration::from_mins(10);
/// An image that was added less than this ago has never had a second copy.
const NEW: Duration = Duration::from_mins(1);
/// A copy of an older image must be missing for this long, because a node that has just restarted has not announced its images yet.
const SETTLE: Duration = Duration::from_secs(15);
/// The shortest time that a node gets for a copy.
const TURN: Duration = Duration::from_secs(20);
/// The slowest copy that is waited for, in bytes per second.
const SLOWEST: u64 = 4 << 20;

#[derive(Debug, Clone, Copy)]
pub struct Image {
    pub version: Blake3,
    pub size: ByteSize,
    /// The time since it was added.
    pub age: Duration,
    /// For how long a copy has been missing that some node could make.
    pub missing_for: Duration,
}

#[derive(Debug, Clone, Copy)]
pub struct NodeView {
    pub id: NodeId,
    /// How long it has been silent. `None` if it is alive.
    pub silent: Option<Duration>,
    pub cordoned: bool,
    /// How many bytes of images it can still store, if it reports this.
    pub room: Option<ByteSize>,
    /// Unknown if it was not heard since the other one started.
    pub has_image: Option<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Enough,
    /// A copy may only seem to be missing.
    Wait,
    /// This node should copy it now.
    CopyBy(NodeId),
    /// No node can copy it at present.
    Impossible(Obstacle),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    OnlyNode,
    NoSource,
    OthersSilent,
    /// The other live nodes are cordoned or full.
    OthersUnfit,
}

impl Obstacle {
    pub const fn why(self) -> &'static str {
        match self {
            Self::OnlyNode => "the cluster has no other node",
            Self::NoSource => "no live node has it",
            Self::OthersSilent => "no other node is alive",
            Self::OthersUnfit => "the other live nodes are cordoned or have no space for it",
        }
    }
}

/// Decides who copies `image`, if anyone. The candidates take turns in an order that depends on the image (rendezvous hashing), so that
/// one node starts at a time, and the next one takes over if it does not succeed.
pub fn decide(image: &Image, nodes: &[NodeView]) -> Decision {
    let was_new = image.age.saturating_sub(image.missing_for) < NEW;
    // After a power failure, a node that starts late may have an old image.
    let may_have = |node: &NodeView| node.has_image.unwrap_or(!was_new);
    let is_lost = |node: &NodeView| node.silent.is_some_and(|silent| silent >= LOST_AFTER);
    if nodes.iter().filter(|node| may_have(node) && !is_lost(node)).count() >= COPIES {
        return Decision::Enough;
    }
    if nodes.len() < COPIES {
        return Decision::Impossible(Obstacle::OnlyNode);
    }
    let alive = nodes.iter().filter(|node| node.silent.is_none());
    let (sources, others): (Vec<&NodeView>, Vec<&NodeView>) = alive.partition(|node| node.has_image == Some(true));
    if sources.is_empty() {
        return Decision::Impossible(Obstacle::NoSource);
    }
    if others.is_empty() {
        return Decision::Impossible(Obstacle::OthersSilent);
    }
    let can_copy = |node: &NodeView| !node.cordoned && node.room.is_none_or(|room| room >= image.size);
    let mut candidates: Vec<NodeId> = others.iter().filter(|node| can_copy(node)).map(|node| node.id).collect();
    if candidates.is_empty() {
        return Decision::Impossible(Obstacle::OthersUnfit);
    }
    let settle = if was_new { Duration::ZERO } else { SETTLE };
    let Some(waited) = image.missing_for.checked_sub(settle) else { return Decision::Wait };
    candidates.sort_by_cached_key(|node| weight(image.version, *node));
    let turns = waited.as_secs() / turn(image.size).as_secs();
    Decision::CopyBy(candidates[(turns % candidates.len() as u64) as usize])
}

/// How long a node may take to copy an image of this size before another one tries too.
pub fn turn(size: ByteSize) -> Duration {
    TURN + Duration::from_secs(size.as_bytes() / SLOWEST)
}

/// The place of a node in the order for an image.
fn weight(version: Blake3, node: NodeId) -> Blake3 {
    Blake3::of(&[&version.0[..], &node.get().to_be_bytes()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const SIZE: ByteSize = ByteSize::mib(300);

    fn image(name: &str) -> Image {
        Image { version: Blake3::of(name.as_bytes()), size: SIZE, age: Duration::ZERO, missing_for: Duration::ZERO }
    }

    /// `count` live nodes, of which the first has the image.
    fn nodes(count: u64) -> Vec<NodeView> {
        let node = |n| {
            let has_image = Some(n == 1);
            NodeView { id: NodeId::from_random(n), silent: None, cordoned: false, room: None, has_image }
        };
        (1..=count).map(node).collect()
    }

    fn chosen(image: &Image, nodes: &[NodeView]) -> NodeId {
        match decide(image, nodes) {
            Decision::CopyBy(node) => node,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn one_other_node_copies_a_new_image_at_once() {
        let nodes = nodes(4);
        let reversed: Vec<_> = nodes.iter().rev().copied().collect();
        let images = (0..50).map(|n| image(&n.to_string()));
        let all: BTreeSet<NodeId> = images
            .map(|image| {
                assert_eq!(chosen(&image, &nodes), chosen(&image, &reversed));
                chosen(&image, &nodes)
            })
            .collect();
        let others: BTreeSet<NodeId> = nodes[1..].iter().map(|node| node.id).collect();
        assert_eq!(all, others, "the images spread over all other nodes");
    }

    #[test]
    fn next_node_takes_over_after_a_turn() {
        let nodes = nodes(4);
        let after = |turns| {
            let missing_for = turn(SIZE) * turns;
            chosen(&Image { age: missing_for, missing_for, ..image("x") }, &nodes)
        };
        assert_eq!(BTreeSet::from([0, 1, 2].map(after)).len(), 3);
        assert_eq!(after(3), after(0));
    }

    #[test]
    fn silent_node_loses_its_turn_at_once() {
        let mut nodes = nodes(4);
        let first = chosen(&image("x"), &nodes);
        nodes.iter_mut().filter(|node| node.id == first).for_each(|node| node.silent = Some(Duration::ZERO));
        assert_ne!(chosen(&image("x"), &nodes), first);
    }

    #[test]
    fn copy_on_a_silent_node_counts_for_ten_minutes() {
        let mut nodes = nodes(3);
        (nodes[1].has_image, nodes[1].silent) = (Some(true), Some(LOST_AFTER - Duration::from_secs(1)));
        assert_eq!(decide(&image("x"), &nodes), Decision::Enough);
        nodes[1].silent = Some(LOST_AFTER);
        assert_eq!(decide(&image("x"), &nodes), Decision::CopyBy(nodes[2].id));
    }

    #[test]
    fn missing_copy_of_an_old_image_is_waited_for() {
        let hour = Duration::from_hours(1);
        let after = |missing_for| Image { age: hour + missing_for, missing_for, ..image("x") };
        assert_eq!(decide(&after(Duration::ZERO), &nodes(2)), Decision::Wait);
        assert_eq!(decide(&after(SETTLE), &nodes(2)), Decision::CopyBy(NodeId::from_random(2)));
    }

    #[test]
    fn node_not_heard_yet_may_have_only_old_images() {
        let mut nodes = nodes(3);
        (nodes[1].has_image, nodes[1].silent) = (None, Some(Duration::ZERO));
        assert_eq!(decide(&image("x"), &nodes), Decision::CopyBy(nodes[2].id));
        let old = Image { age: Duration::from_hours(1), missing_for: SETTLE, ..image("x") };
        assert_eq!(decide(&old, &nodes), Decision::Enough);
        nodes[1].silent = Some(LOST_AFTER);
        assert_eq!(decide(&old, &nodes), Decision::CopyBy(nodes[2].id));
    }

    #[test]
    fn reason_is_given_if_no_node_can_copy() {
        let with = |change: fn(&mut [NodeView])| {
            let mut nodes = nodes(3);
            change(&mut nodes);
            decide(&image("x"), &nodes)
        };
        assert_eq!(decide(&image("x"), &nodes(1)), Decision::Impossible(Obstacle::OnlyNode));
        assert_eq!(with(|nodes| nodes[0].has_image = Some(false)), Decision::Impossible(Obstacle::NoSource));
        let alone = with(|nodes| nodes[1..].iter_mut().for_each(|node| node.silent = Some(Duration::ZERO)));
        assert_eq!(alone, Decision::Impossible(Obstacle::OthersSilent));
        let unfit = with(|nodes| (nodes[1].cordoned, nodes[2].room) = (true, Some(ByteSize::mib(299))));
        assert_eq!(unfit, Decision::Impossible(Obstacle::OthersUnfit));
    }
}
