//! Takes over the downloads of dead nodes. The successor of a downloading node copies the bytes as they arrive, so that
//! it needs only the rest from the web server.

use super::{
    claim,
    holder::{self, POLL},
};
use crate::{app::App, ops::Author, problem::Failure};
use futures::{StreamExt as _, stream::FuturesUnordered};
use std::{collections::BTreeSet, convert::Infallible, time::Duration};
use tokio::time::sleep;
use waifud_model::template::Claim;

/// Changes of the state that are closer together than this are processed together.
const GATHER: Duration = Duration::from_secs(1);

pub(super) async fn run(app: &App) {
    let mut setup = app.consensus.setup();
    let mut followed = BTreeSet::new();
    let mut following = FuturesUnordered::new();
    loop {
        setup.mark_unchanged();
        let claims = app.consensus.read(|view| view.claims()).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "could not read the claims on downloads");
            Vec::new()
        });
        for claim in claims.into_iter().filter(|claim| followed.insert(claim.id)) {
            following.push(async move {
                if let Err(failure) = follow(app, &claim).await {
                    tracing::warn!(template = %claim.job.template, error = failure.problem().detail, "could not continue a download");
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

async fn follow(app: &App, claim: &Claim) -> Result<(), Failure> {
    let job = &claim.job;
    let is_abandoned = tokio::select! {
        is_abandoned = holder::is_abandoned(app, claim) => is_abandoned?,
        never = mirror(app, claim) => match never? {},
    };
    if is_abandoned && job.lacks_secret {
        return claim::release(app, claim.id).await;
    }
    if is_abandoned {
        return claim::attempt(app, &Author::node(app), job, Some(claim.id)).await.map(drop);
    }
    // The holder keeps its bytes after a failure, for the next request.
    if claim.node != app.node
        && holder::claim_for(app, &job.template).await?.is_none_or(|next| next.job.file != job.file)
    {
        app.downloads.discard(&job.file).await;
    }
    Ok(())
}

async fn mirror(app: &App, claim: &Claim) -> Result<Infallible, Failure> {
    loop {
        sleep(POLL).await;
        if claim.node != app.node && holder::is_successor(app, claim.node).await? {
            app.downloads.mirror(claim.node, &claim.job.file).await;
        }
    }
}
