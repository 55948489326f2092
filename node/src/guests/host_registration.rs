//! Registers this node's guests outside of waifud: their names with systemd-resolved, their subnet with tailscaled. Also warns of host
//! routes that conflict with the guests' networks. Level-triggered; nothing else waits for it.

use crate::cluster::membership::MemberState;
use ipnet::Ipv4Net;
use std::{error::Error, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use waifud_consensus::Handle;
use waifud_model::network;
use waifud_net::{
    Advertised, OwnNetwork, Registered, Registration, Resolved, Tailscale, TailscaleError, UsedNetwork, conflicting,
    reach_by,
};

/// How often to check the registrations: tailscaled and resolved lose them when they restart.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Delay of the first check after the start, because the interface does not exist at once.
const FIRST: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(crate) struct HostRegistration {
    pub(crate) own: OwnNetwork,
    /// tailscaled, if its use is configured.
    pub(crate) tailscale: Option<Tailscale>,
    /// Provides the subnets of all nodes.
    pub(crate) consensus: Handle,
}

/// What was logged last, so that nothing is logged twice.
#[derive(Debug, Default)]
struct Logged {
    conflicts: Vec<UsedNetwork>,
    hint: bool,
    resolved: bool,
    tailscale: Option<String>,
    names: Option<String>,
}

impl HostRegistration {
    /// Keeps the registrations up to date until `stop`. If this node is removed, withdraws them, because another node may get its subnet.
    pub(crate) async fn maintain(self, mut member_state: watch::Receiver<MemberState>, stop: CancellationToken) {
        let mut logged = Logged::default();
        let mut wait = FIRST;
        loop {
            let removed =
                async { member_state.wait_for(|member_state| *member_state == MemberState::Removed).await.is_ok() };
            let gone = tokio::select! {
                () = stop.cancelled() => return,
                gone = removed => gone,
                () = tokio::time::sleep(wait) => false,
            };
            if gone {
                return self.unregister().await;
            }
            wait = CHECK_INTERVAL;
            self.register_tailscale(&mut logged).await;
            self.register_resolved(&mut logged).await;
            self.look_for_conflicts(&mut logged).await;
        }
    }

    async fn register_tailscale(&self, logged: &mut Logged) {
        let Some(tailscale) = &self.tailscale else { return };
        let foreign = match self.consensus.read(|view| view.foreign_addresses()).await {
            Ok(mut all) => all.remove(&self.own.node).unwrap_or_default(),
            Err(error) => return warn_once(&mut logged.tailscale, &error, "the guests' addresses could not be read"),
        };
        match tailscale.ensure(&self.own, &foreign).await {
            Ok(Advertised::Changed) => {
                tracing::info!(subnet = %self.own.subnet, "tailscaled advertises this node's guests")
            }
            Ok(Advertised::NotRunning | Advertised::Already) => logged.tailscale = None,
            Err(error) => warn_once(&mut logged.tailscale, &error, "tailscaled does not advertise this node's guests"),
        }
    }

    async fn register_resolved(&self, logged: &mut Logged) {
        let server = network::gateway(self.own.subnet);
        if let Err(error) = reach_by(&self.own.interface, self.own.subnet).await {
            return warn_once(&mut logged.names, &error, "this node does not resolve names of VMs");
        }
        let registration = Registration { interface: self.own.interface.clone(), server, cluster: self.own.cluster };
        match Resolved::default().register(&registration).await {
            Ok(Registered::Done) => {
                if !std::mem::replace(&mut logged.resolved, true) {
                    tracing::info!("this node resolves names of VMs");
                }
                logged.names = None;
            }
            Ok(Registered::NoResolved { hint }) if !logged.hint => {
                logged.hint = true;
                tracing::info!("this node does not resolve names of VMs by itself: {hint}");
            }
            Ok(Registered::NoResolved { .. }) => {}
            Err(error) => warn_once(&mut logged.names, &error, "this node does not resolve names of VMs"),
        }
    }

    async fn look_for_conflicts(&self, logged: &mut Logged) {
        let subnets =
            self.consensus.read(|view| Ok(view.nodes_brief()?.into_iter().map(|node| node.subnet).collect::<Vec<_>>()));
        let subnets = match subnets.await {
            Ok(subnets) => subnets,
            Err(error) => return tracing::debug!(%error, "the nodes' subnets could not be read"),
        };
        match conflicting(self.own.cluster, &subnets, &[&self.own.bridge, &self.own.interface]).await {
            Ok(found) if found == logged.conflicts => {}
            Ok(found) => {
                for network in &found {
                    tracing::warn!(
                        %network,
                        cluster = %self.own.cluster,
                        "a route of this host conflicts with the guests' network; remove it to reach all guests"
                    );
                }
                logged.conflicts = found;
            }
            Err(error) => tracing::debug!(error = &error as &dyn Error, "this host's routes could not be read"),
        }
    }

    async fn unregister(&self) {
        if let Some(tailscale) = &self.tailscale {
            let subnet = self.own.subnet;
            match tailscale.withdraw(&self.own).await {
                Ok(Advertised::Changed) => tracing::info!(%subnet, "tailscaled no longer advertises this subnet"),
                Ok(Advertised::NotRunning | Advertised::Already) => {}
                Err(error) => give_up(&error, subnet),
            }
        }
        if let Err(error) = Resolved::default().unregister(&self.own.interface).await {
            tracing::warn!(error = &error as &dyn Error, "could not unregister from systemd-resolved");
        }
    }
}

fn give_up(error: &TailscaleError, subnet: Ipv4Net) {
    tracing::error!(
        error = error as &dyn Error,
        %subnet,
        "tailscaled still advertises a subnet that no longer belongs to this node; run tailscale set \
         --advertise-routes without it"
    );
}

/// Logs an error unless it was the last one logged.
fn warn_once(last: &mut Option<String>, error: &(dyn Error + 'static), what: &'static str) {
    let text = error.to_string();
    if last.as_ref() != Some(&text) {
        tracing::warn!(error, "{what}");
        *last = Some(text);
    }
}
