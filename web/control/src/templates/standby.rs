//! Takes over the downloads of dead nodes. The successor of a downloading node copies the bytes as they arrive, so that
//! it needs only the rest from the web server.

use super::{
    claim,
    holder::{self, POLL},
};
use crate::{Control, error::ControlError, propose::Author};
use futures::{StreamExt as _, stream::FuturesUnordered};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::sleep;
use waifud_model::template::Claim;

/// Changes of the state that are closer together than this are processed together.
const GATHER: Duration = Duration::from_secs(1);

pub(super) async fn run(control: &Control) {
    let mut setup = control.consensus.setup();
    let mut followed = BTreeSet::new();
    let mut following = FuturesUnordered::new();
    loop {
        setup.mark_unchanged();
        let claims = control.consensus.read(|view| view.claims()).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "could not read the claims on downloads");
            Vec::new()
        });
        for claim in claims.into_iter().filter(|claim| followed.insert(claim.id)) {
            following.push(async move {
                if let Err(error) = follow(control, &claim).await {
                    tracing::warn!(template = %claim.job.template, error = error.to_string(), "could not continue a download");
                }
                claim.id
            });
        }
        let change = async {
            sleep(GATHER).await;
            setup.changed().await
        };
        tokio::select! {
            Some(id) = following.next() => drop(followed.remove(&id)),
            changed = change => if changed.is_err() { return },
        }
    }
}

async fn follow(control: &Control, claim: &Claim) -> Result<(), ControlError> {
    let job = &claim.job;
    let is_abandoned = tokio::select! {
        is_abandoned = holder::is_abandoned(control, claim) => is_abandoned?,
        never = mirror(control, claim) => match never? {},
    };
    if is_abandoned && job.lacks_secret {
        return claim::release(control, claim.id).await;
    }
    if is_abandoned {
        return claim::attempt(control, &Author::node(control), job, Some(claim.id)).await.map(drop);
    }
    // The holder keeps its bytes after a failure, for the next request.
    if claim.node != control.node
        && holder::claim_for(control, &job.template).await?.is_none_or(|next| next.job.file != job.file)
    {
        control.downloads.discard(&job.file).await;
    }
    Ok(())
}

async fn mirror(control: &Control, claim: &Claim) -> Result<!, ControlError> {
    loop {
        sleep(POLL).await;
        if claim.node != control.node && holder::is_successor(control, claim.node).await? {
            control.downloads.mirror(claim.node, &claim.job.file).await;
        }
    }
}
