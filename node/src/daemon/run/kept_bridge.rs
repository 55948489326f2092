//! Postpones a change of `[network] bridge` while guests are connected to the old bridge.
//!
//! Packet filters, routes and the services for guests all name the bridge, so the whole daemon must use the one that
//! the guests are on. The doctor reports the setting that waits.

use async_trait::async_trait;
use std::sync::Arc;
use waifud_api::doctor::{Check, Finding};
use waifud_control::ports::Probe;

/// Replaces the `configured` bridge if guests use another one. Then returns the probe that reports it.
pub(super) fn keep(configured: &mut String) -> Option<Arc<dyn Probe>> {
    let used = waifud_net::bridge_with_guests().filter(|used| used != configured)?;
    let seen = format!("[network] bridge is {configured}, but running guests use {used}");
    tracing::warn!("{seen}; the old bridge stays in use");
    *configured = used;
    Some(Arc::new(KeptBridge(seen)))
}

#[derive(Debug)]
struct KeptBridge(String);

#[async_trait]
impl Probe for KeptBridge {
    fn check(&self) -> Check {
        Check::GuestNetwork
    }

    async fn findings(&self) -> Vec<Finding> {
        let means = "the old bridge stays in use, and the guests' network works as before";
        let remedy = "stop all VMs of this node, then: systemctl restart waifud. Or change the setting back";
        vec![Finding::warning(Check::GuestNetwork, self.0.clone(), means, remedy)]
    }
}
