//! Advice for nodes whose copies of the state diverged because one took over without the other: which copy counts.

use crate::app::takeover::other_history;
use waifud_api::cluster::Advice;
use waifud_consensus::recover::takeovers;
use waifud_control::{
    error::REJOIN,
    ports::{NodeSeen, Observed},
};
use waifud_model::{ids::NodeId, node::Node, scope::Scope};

/// Each node whose history differs from that of `me`, with advice. VMs are named only to callers without a scope.
pub(super) fn diverged(me: NodeId, nodes: &[Node], observed: &Observed, scope: &Scope) -> Vec<(NodeId, Advice)> {
    let Some((own, history)) = observed.seen(me).and_then(|seen| Some((seen, seen.history?))) else {
        return Vec::new();
    };
    let name = nodes.iter().find(|node| node.id == me).map_or("this node", |node| node.name.as_str());
    let other = |node: &Node| {
        let seen = observed.seen(node.id).filter(|_| node.id != me)?;
        let theirs = other_history(seen, history)?;
        Some((node.id, advice((name, own, history), (node.name.as_str(), seen, theirs), scope.is_whole())))
    };
    nodes.iter().filter_map(other).collect()
}

/// Advice for nodes that were removed after a takeover and have come back. Together they may be a majority of the old
/// voters. This node does not talk to them, so it knows only their addresses.
pub(super) fn former_members(me: NodeId, observed: &Observed) -> Option<Advice> {
    observed.seen(me)?.history.filter(|history| *history > 0 && !observed.former_members.is_empty())?;
    let at: Vec<_> = observed.former_members.iter().map(|addr| addr.ip().to_string()).collect();
    Some(Advice {
        silent_node: None,
        code: "parted".to_owned(),
        message: format!(
            "former nodes still run at {}. This cluster took over or was restored, and counts. They may have its \
             state from before, and accept changes that do not count",
            at.join(", ")
        ),
        remedy: Some("on each of them: systemctl stop waifud; waifud rejoin, which shows how to join again".to_owned()),
    })
}

type Side<'a> = (&'a str, &'a NodeSeen, u64);

fn advice(own: Side<'_>, other: Side<'_>, names_vms: bool) -> Advice {
    let (newer, older) = if takeovers(own.2) < takeovers(other.2) { (other, own) } else { (own, other) };
    let changed = |(name, seen, _): Side<'_>| match seen.changed.as_deref().filter(|_| names_vms) {
        None => String::new(),
        Some("") => format!(". Since then no VM was changed through {name}"),
        Some(vms) => format!(". Since then these VMs were changed through {name}: {vms}"),
    };
    let rejoin = |name: &str| format!("on {name}: {REJOIN}");
    let (what, remedy) = if takeovers(own.2) == takeovers(other.2) {
        let (own, other) = (own.0, other.0);
        (
            format!("{own} and {other} each took over without the other, and no longer agree on changes"),
            format!("decide which one counts. If it is {own}, {}. If it is {other}, {}", rejoin(other), rejoin(own)),
        )
    } else {
        let (newer, older) = (newer.0, older.0);
        (
            format!(
                "{newer} counts, and {older} is left out: its copy of the cluster's state is from before another node \
                 took over"
            ),
            rejoin(older),
        )
    };
    Advice {
        silent_node: None,
        code: "parted".to_owned(),
        message: format!("{what}{}{}. The VMs of both run on", changed(newer), changed(older)),
        remedy: Some(remedy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(history: u64, changed: Option<&str>) -> NodeSeen {
        NodeSeen { alive: true, history: Some(history), changed: changed.map(str::to_owned), ..NodeSeen::default() }
    }

    #[test]
    fn node_that_took_over_counts_on_both_sides() {
        let (before, after) = (seen(0, Some("web, db")), seen((1 << 20) | 7, Some("")));
        let advised = advice(("n1", &before, 0), ("n3", &after, (1 << 20) | 7), true);
        assert_eq!(
            advised.message,
            "n3 counts, and n1 is left out: its copy of the cluster's state is from before another node took over. \
             Since then no VM was changed through n3. Since then these VMs were changed through n1: web, db. The VMs \
             of both run on"
        );
        assert_eq!(
            advised.remedy.as_deref(),
            Some("on n1: systemctl stop waifud; waifud rejoin; systemctl start waifud")
        );
        assert_eq!(advice(("n3", &after, (1 << 20) | 7), ("n1", &before, 0), true), advised);
    }

    #[test]
    fn vms_are_not_named_to_callers_with_a_scope() {
        let (before, after) = (seen(0, Some("web")), seen(1 << 20, Some("db")));
        assert!(!advice(("n1", &before, 0), ("n3", &after, 1 << 20), false).message.contains("changed through"));
    }

    #[test]
    fn two_takeovers_need_a_manual_choice() {
        let (one, two) = (seen((1 << 20) | 1, None), seen((1 << 20) | 2, None));
        let advised = advice(("n1", &one, (1 << 20) | 1), ("n2", &two, (1 << 20) | 2), true);
        assert!(advised.message.starts_with("n1 and n2 each took over without the other"), "{}", advised.message);
        let remedy = advised.remedy.unwrap();
        assert!(remedy.starts_with("decide which one counts. If it is n1, on n2: systemctl stop waifud"), "{remedy}");
    }
}
