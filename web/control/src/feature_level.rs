//! Raises the cluster's feature level, which enables the log entries that new versions of waifud add.
//!
//! The level is raised once every relevant node supports the next one. A node that has been silent for long is not
//! relevant: when it returns, it halts at the new command, and continues after its upgrade.

use super::propose::Author;
use crate::{Control, error::ControlError, ports::NodeSeen};
use std::time::Duration;
use tokio::time::sleep;
use waifud_api::{cluster::ClusterUpgrade, problem::NodeEvidence};
use waifud_model::{
    command::{Actor, Command, RequestKey},
    level,
    time::Timestamp,
};
use waifud_tasks::Next;

/// How often [`maintain`] checks the nodes.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Raises the level automatically, one step at a time, once all relevant nodes have supported the next one for
/// [`crate::Parts::upgrade_after`]. Until then a failed upgrade can be undone. Runs until it is dropped.
pub async fn maintain(control: Control) {
    sleep(CHECK_INTERVAL).await;
    let work = control.periodic.work("feature level", CHECK_INTERVAL);
    work.run(async move || Ok(raise_if_due(&control).await?)).await;
}

async fn raise_if_due(control: &Control) -> Result<Next, ControlError> {
    let (_, Some(next), found) = blocking_nodes(control, control.upgrade_after).await? else {
        return Ok(Next::WhenWoken);
    };
    if found.is_empty() && control.consensus.status().borrow().leader == Some(control.node) {
        Author::node(control).propose(&control.consensus, Command::RaiseFeatureLevel(next)).await?;
        tracing::info!(level = next, "the feature level was raised: all nodes know it, or have long been silent");
    }
    Ok(Next::Interval)
}

/// Raises the level now, unless a relevant node does not support the next one.
pub async fn run(control: &Control, author: &Author, dry_run: bool) -> Result<ClusterUpgrade, ControlError> {
    let (mut level, mut next, mut waits_for) = blocking_nodes(control, Duration::ZERO).await?;
    while let Some(wanted) = next
        && waits_for.is_empty()
        && !dry_run
    {
        let key = RequestKey { key: format!("{} {wanted}", author.key.key), ..author.key.clone() };
        let author = Author { actor: Actor::Node(control.node), key, ..author.clone() };
        author.propose(&control.consensus, Command::RaiseFeatureLevel(wanted)).await?;
        (level, next, waits_for) = blocking_nodes(control, Duration::ZERO).await?;
    }
    Ok(ClusterUpgrade { feature_level: level, newest: next.map_or(level, |_| level::NEWEST), waits_for })
}

/// The cluster's level, the next one if this version supports it, and the nodes that prevent it.
async fn blocking_nodes(
    control: &Control,
    settled: Duration,
) -> Result<(u32, Option<u32>, Vec<NodeEvidence>), ControlError> {
    let (cluster, nodes) = control.consensus.read(|view| Ok((view.cluster()?, view.nodes()?))).await?;
    let level = cluster.ok_or(ControlError::NotInitialised)?.feature_level;
    let next = Some(level + 1).filter(|next| *next <= level::NEWEST);
    let observed = control.observed();
    let now = control.clock.now();
    let found = next.into_iter().flat_map(|next| {
        let observed = &observed;
        nodes.iter().filter_map(move |node| {
            let reason = obstacle(observed.seen(node.id), next, now, settled, control.upgrade_after)?;
            Some(NodeEvidence { node: node.name.clone(), reason })
        })
    });
    Ok((level, next, found.collect()))
}

/// Why a node prevents the next level. `None` if it supports the level, or has been silent for long.
fn obstacle(seen: Option<&NodeSeen>, next: u32, now: Timestamp, settled: Duration, silent: Duration) -> Option<String> {
    let Some(seen) = seen else { return Some("it has not been heard since this node started".to_owned()) };
    let version = seen.version.as_deref().unwrap_or("an older version");
    match seen.level {
        _ if !seen.alive && now.since(seen.since) >= silent => None,
        known if known.level >= next && now.since(known.since) >= settled => None,
        known if known.level >= next => Some("it was upgraded a short while ago".to_owned()),
        _ if seen.alive => Some(format!("it runs {version}")),
        _ => Some(format!("it is silent, and ran {version}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ports::KnownLevel;
    use waifud_model::level::{BASE, FIFTH};

    const DAY: Duration = Duration::from_hours(24);

    #[test]
    fn silent_nodes_hold_back_an_upgrade_for_a_day() {
        let ago = |hours: u64| Timestamp(1_000_000_000 - hours * 3_600_000);
        let why = |alive, since, level, known| {
            let level = KnownLevel { level, since: ago(known) };
            let seen =
                NodeSeen { alive, since: ago(since), level, version: Some("0.4.0".to_owned()), ..NodeSeen::default() };
            obstacle(Some(&seen), FIFTH, ago(0), DAY, DAY)
        };
        assert_eq!(why(true, 90, BASE, 0).unwrap(), "it runs 0.4.0");
        assert_eq!(why(true, 1, FIFTH, 1).unwrap(), "it was upgraded a short while ago");
        assert_eq!(why(true, 30, FIFTH, 30), None);
        assert_eq!(why(false, 2, BASE, 0).unwrap(), "it is silent, and ran 0.4.0");
        assert_eq!(why(false, 25, BASE, 0), None);
        assert!(obstacle(None, FIFTH, ago(0), DAY, DAY).is_some());
    }
}
