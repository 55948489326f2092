//! Judges from gossip whether the holder of a claim still downloads. A wrong judgement costs a second download, but
//! nothing else: only the present claim can record a version.

use crate::{Control, error::ControlError};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use waifud_model::{
    ids::NodeId,
    name::TemplateName,
    template::{Claim, Progress},
};

/// How often claims and progress are looked at while a download runs.
pub(super) const POLL: Duration = Duration::from_millis(250);
/// How long a live holder may report nothing. Its first report needs a few rounds of gossip.
const REPORT_WITHIN: Duration = Duration::from_secs(10);
/// How long a holder may be silent. A node that has just started has not heard the others yet.
const SILENT_FOR: Duration = Duration::from_secs(3);
/// How much longer other nodes wait than the successor, which has the bytes so far.
const HEAD_START: Duration = Duration::from_secs(8);

pub(super) async fn claim_for(control: &Control, template: &TemplateName) -> Result<Option<Claim>, ControlError> {
    let template = template.clone();
    Ok(control.consensus.read(move |view| view.claim(&template)).await?)
}

/// True until the claim ends or is replaced.
pub(super) async fn is_present(control: &Control, claim: &Claim) -> Result<bool, ControlError> {
    Ok(claim_for(control, &claim.job.template).await?.is_some_and(|present| present.id == claim.id))
}

/// True if this node is the next live host after `holder`, in the order of their ids.
pub(super) async fn is_successor(control: &Control, holder: NodeId) -> Result<bool, ControlError> {
    let hosts = control.consensus.read(|view| view.hosts()).await?;
    let observed = control.observed();
    let live = hosts.iter().map(|host| host.id).filter(|host| observed.takes_part(*host));
    Ok(live.min_by_key(|host| (*host <= holder, *host)) == Some(control.node))
}

/// Waits until this node may replace the claim (true), or until it is no longer the present one (false).
pub(super) async fn is_abandoned(control: &Control, claim: &Claim) -> Result<bool, ControlError> {
    let mut active_at = Instant::now();
    while is_present(control, claim).await? {
        if progress(control, claim).is_some() {
            active_at = Instant::now();
        }
        let patience = if control.observed().takes_part(claim.node) { REPORT_WITHIN } else { SILENT_FOR };
        let delay = if is_successor(control, claim.node).await? { Duration::ZERO } else { HEAD_START };
        if active_at.elapsed() > patience + delay {
            return Ok(true);
        }
        sleep(POLL).await;
    }
    Ok(false)
}

/// The progress that a live holder reports.
pub fn progress(control: &Control, claim: &Claim) -> Option<Progress> {
    if control.observed().takes_part(claim.node) { control.downloads.reported(claim.node, claim.id) } else { None }
}
