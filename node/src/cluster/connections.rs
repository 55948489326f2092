//! The doctor's findings about this node's connections to the others.
//!
//! In: connection errors, and the machines that were refused. Out: findings. A node that does not answer is no finding by itself.

use async_trait::async_trait;
use futures::future::join_all;
use waifud_api::doctor::{Check, Finding};
use waifud_control::ports::Probe;
use waifud_gossip::peers::{Acceptance, Failures, Peers, UnknownNodes};

#[derive(Debug)]
pub(crate) struct Connections(pub(crate) Peers);

#[async_trait]
impl Probe for Connections {
    fn check(&self) -> Check {
        Check::Nodes
    }

    async fn findings(&self) -> Vec<Finding> {
        let (table, failed) = (self.0.table().borrow().clone(), self.0.failures().borrow().clone());
        let others = table.len().saturating_sub(1);
        // In a large cluster, most nodes are not connected. The errors are among the failures afterwards.
        join_all(table.keys().filter(|node| !failed.contains_key(node)).map(|node| self.0.connect(*node))).await;
        let (failures, unknown_nodes) = (self.0.failures().borrow().clone(), self.0.unknown_nodes().borrow().clone());
        let mut findings = judge(others, &self.0.acceptance(), &failures, &unknown_nodes);
        findings.extend(self.0.duplicate().map(|addr| {
            Finding::warning(
                Check::Nodes,
                format!("another machine with this node's identity has connected from {addr}, and was refused"),
                "its disk is a copy of this one's; if it starts while this machine is off, it replaces this node",
                "on that machine: stop waifud, remove the directory `cluster` in its data directory, then: waifud join",
            )
        }));
        findings
    }
}

fn judge(others: usize, acceptance: &Acceptance, failures: &Failures, unknown_nodes: &UnknownNodes) -> Vec<Finding> {
    if *acceptance == Acceptance::NotAMember {
        let finding = Finding::wrong(
            Check::Nodes,
            "the other nodes report that this one was removed from the cluster",
            "what it shows of the cluster is out of date, and it may run VMs that run elsewhere by now; their disks are still here",
            "stop waifud, remove the directory `cluster` in its data directory, then: waifud join",
        );
        return vec![finding];
    }
    if *acceptance == Acceptance::Duplicate {
        let finding = Finding::wrong(
            Check::Nodes,
            "this machine is a copy of a running node, so the others refuse it",
            "it takes no part in the cluster, and may run copies of the other machine's VMs",
            "to replace the other machine with it: switch that off, then restart waifud here; to make it a node of its own: \
             stop waifud, remove the directory `cluster` in its data directory, then: waifud join",
        );
        return vec![finding];
    }
    if *acceptance == Acceptance::Unanswered && !unknown_nodes.is_empty() {
        let at: Vec<_> = unknown_nodes.values().map(|unknown_node| unknown_node.addr.to_string()).collect();
        let finding = Finding::wrong(
            Check::Nodes,
            format!("no known node answers, and unknown nodes of this cluster connect from {}", at.join(", ")),
            "all others may have been replaced while this node was off; but removed nodes could look the same",
            "on one of them: waifuctl cluster token create; then here: waifud join TOKEN",
        );
        return vec![finding];
    }
    if others == 0 {
        return vec![Finding::unknown(Check::Nodes, "there is no other node")];
    }
    if failures.is_empty() {
        return vec![Finding::well(Check::Nodes, format!("no connection errors with {others} other nodes"))];
    }
    let failed = failures.values().map(|error| {
        Finding::warning(
            Check::Nodes,
            error.to_string(),
            "changes, templates and requests for its VMs cannot be sent from here",
            "check that waifud runs there, and that no firewall blocks its UDP port in either direction",
        )
    });
    failed.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_gossip::peers::{PeerError, UnknownNode};
    use waifud_model::{digest::Fingerprint, ids::NodeId};

    #[test]
    fn removed_node_gets_no_findings_about_other_nodes() {
        let node = NodeId::from_random(2);
        let failures = Failures::from([(node, PeerError::Myself(node))]);
        let found = judge(2, &Acceptance::NotAMember, &failures, &UnknownNodes::new());
        assert_eq!(found.len(), 1);
        assert!(found[0].seen.contains("this one was removed"), "{found:?}");
    }

    #[test]
    fn unknown_nodes_matter_only_when_no_known_one_answers() {
        let unknown_node = UnknownNode { addr: ([10, 0, 0, 4], 7443).into(), fingerprint: Fingerprint([4; 32]) };
        let unknown_nodes = UnknownNodes::from([(NodeId::from_random(4), unknown_node)]);
        let seen = |acceptance| judge(2, &acceptance, &Failures::new(), &unknown_nodes)[0].seen.clone();
        assert!(seen(Acceptance::Unanswered).contains("10.0.0.4:7443"));
        assert_eq!(seen(Acceptance::Connected), "no connection errors with 2 other nodes");
    }
}
