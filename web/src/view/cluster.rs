//! The status of the cluster as a whole, with advice.

use super::advice::advice;
use crate::{app::digest::DigestCache, problem::Failure};
use sha2::{Digest as _, Sha256};
use waifud_api::cluster::{Advice, CaFingerprint, ClusterStatus, HttpsCas, Member};
use waifud_consensus::{Handle, Status};
use waifud_control::{error::ControlError, ports::Observed, view::quorum_status};
use waifud_model::{ca::CertificateAuthority, ids::NodeId, node::Node, scope::Scope, time::Timestamp};

/// The cluster, as this node sees it.
pub(crate) async fn status(
    consensus: &Handle,
    digests: &DigestCache,
    observed: &Observed,
    scope: &Scope,
    now: Timestamp,
) -> Result<ClusterStatus, Failure> {
    let (cluster, cas, nodes, reserved, reboot) = consensus
        .read(|view| Ok((view.cluster()?, view.https_cas()?, view.nodes()?, view.reserved_by_node()?, view.reboot()?)))
        .await?;
    let cluster = cluster.ok_or(ControlError::NotInitialised)?;
    let status = consensus.status().borrow().clone();
    let quorum_status = quorum_status::of(&status, observed, now);
    let https = fingerprints(&cas)?;
    let silent: Vec<_> = nodes.iter().filter(|node| observed.alive(node.id).is_none()).cloned().collect();
    let replicated = consensus.read(move |view| {
        let mut found = std::collections::BTreeSet::new();
        for node in silent {
            let vms = view.vms_on(node.id)?;
            found.extend(
                vms.iter()
                    .any(|vm| vm.moves.replica.is_some() || vm.spec.is_all_shared(&node.pools))
                    .then_some(node.id),
            );
        }
        Ok(found)
    });
    let replicated = replicated.await?;
    let rebooting = reboot.and_then(|reboot| Some(reboot.going_down()?.node));
    let mut advice = advice(
        &nodes,
        (&reserved, &replicated, rebooting),
        &status,
        &quorum_status,
        observed,
        cluster.feature_level,
        scope,
    );
    advice.extend(https.next.is_some().then(unused_https_ca));
    let name = |id: NodeId| nodes.iter().find(|node| node.id == id).map(|node| node.name.clone());
    Ok(ClusterStatus {
        id: cluster.id,
        ca: https.current,
        cidr: cluster.cidr,
        answered_by: name(status.node).ok_or(if observed.removed {
            ControlError::Removed
        } else {
            ControlError::NotInitialised
        })?,
        quorum: quorum_status.quorum,
        leader: status.leader.and_then(name),
        term: status.term,
        vms: reserved.values().map(|reserved| reserved.vms).sum(),
        members: nodes.iter().map(|node| member(node, &status, observed)).collect(),
        feature_level: cluster.feature_level,
        state: digests.get(consensus).await?,
        advice,
    })
}

pub(crate) async fn https_cas(consensus: &Handle) -> Result<HttpsCas, Failure> {
    fingerprints(&consensus.read(|view| view.https_cas()).await?)
}

fn fingerprints(cas: &[CertificateAuthority]) -> Result<HttpsCas, Failure> {
    let mut shown = cas.iter().map(|ca| CaFingerprint::of(Sha256::digest(&ca.certificate).into()));
    Ok(HttpsCas { current: shown.next().ok_or(ControlError::NotInitialised)?, next: shown.next() })
}

fn unused_https_ca() -> Advice {
    Advice {
        silent_node: None,
        code: "unused_https_ca".to_owned(),
        message: "there is a new CA for HTTPS, but the nodes still use the old one".to_owned(),
        remedy: Some("waifuctl cluster ca retire, when all clients know the new one".to_owned()),
    }
}

fn member(node: &Node, status: &Status, observed: &Observed) -> Member {
    let seen = observed.seen(node.id);
    let here = node.id == status.node;
    Member {
        name: node.name.clone(),
        role: quorum_status::role(status, node.id),
        alive: here || seen.is_some_and(|seen| seen.alive),
        since: seen.map(|seen| seen.since.into()),
        applied: if here { Some(status.applied) } else { seen.and_then(|seen| seen.applied) },
        version: seen.and_then(|seen| seen.version.clone()),
    }
}
