//! What is in the way of forwards on this host: for one that a user adds, and for the doctor.

use super::{Service, kept, listening, probes::strangers};
use async_trait::async_trait;
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::doctor::{Check, Finding};
use waifud_common::causes::chain;
use waifud_control::{forwards::Forwards, ports::Probe};
use waifud_model::{forward::Forward, vm::Mac};
use waifud_net::forwards::{Interfaces, Socket};
use waifud_tasks::RoundError;

/// What uses the ports or the floating address of a forward. `hosts` are the MAC addresses of the hosts that may hold it.
pub(crate) async fn obstacle(bridge: &str, forward: &Forward, hosts: &[Mac]) -> Result<Option<String>, RoundError> {
    let host = Interfaces::read(bridge).await?;
    Ok(match forward.at {
        Some(at) => strangers(&host, &[(at, hosts.to_vec())].into()).await?.remove(&at),
        None => listening(&host).await?.iter().find(|socket| socket.is_taken_by(forward)).map(listens),
    })
}

fn listens(Socket { address, protocol, port }: &Socket) -> String {
    format!("listens on {port}/{protocol} at {address}")
}

#[async_trait]
impl Probe for Service {
    fn check(&self) -> Check {
        Check::Forwards
    }

    async fn findings(&self) -> Vec<Finding> {
        self.examine().await.unwrap_or_else(|error| vec![Finding::unknown(Check::Forwards, chain(&*error))])
    }
}

impl Service {
    async fn examine(&self) -> Result<Vec<Finding>, RoundError> {
        let forwards = self.consensus.read(Forwards::read).await?;
        if forwards.all.is_empty() {
            return Ok(Vec::new());
        }
        let observed = self.observed.borrow().clone();
        let host = Interfaces::read(&self.networks.bridge).await?;
        let floating: BTreeSet<_> = forwards.all.iter().filter_map(|one| one.forward.at).collect();
        let mut found = Vec::new();
        for socket in kept(&forwards, &listening(&host).await?) {
            let seen = format!("a program of this host {}, which is forwarded", listens(&socket));
            let remedy = "give the program or the forward another port; ss -lntup names the program";
            found.push(Finding::warning(
                Check::Forwards,
                seen,
                "clients reach that program there, and not the VM",
                remedy,
            ));
        }
        let holders = forwards.holders(&observed);
        let mut asked = BTreeMap::new();
        for &at in &floating {
            // Each host reports its own addresses, so the holder need not tell those from a handover.
            if host.holds(at)
                || host.owns(at).is_some()
                || holders.get(&at).is_some_and(|holder| holder.node == self.me)
            {
                asked.insert(at, observed.macs_of_hosts());
            }
            if let Some((interface, ports)) = host.cut_off_from(at, &self.networks.bridge) {
                let through = if ports.is_empty() { String::new() } else { format!(" through {}", ports.join(" or ")) };
                let seen = format!("{interface} has no link into the network of {at}{through}");
                let remedy = "check the cable, and the port of the switch";
                found.push(Finding::warning(
                    Check::Forwards,
                    seen,
                    "this host cannot hold that floating address",
                    remedy,
                ));
            }
        }
        for (at, seen) in strangers(&host, &asked).await? {
            let means = if observed.nodes.values().any(|seen| seen.holds(at)) {
                "clients reach that machine or the forward by chance"
            } else {
                "no host takes the floating address, so its forwards do not work"
            };
            let remedy = "give that machine another address, and take this one out of the router's DHCP range";
            found.push(Finding::wrong(Check::Forwards, seen, means, remedy));
        }
        // One host is enough to say it.
        if forwards.hosts.iter().find(|(id, _)| observed.alive(*id).is_some()).is_some_and(|(id, _)| *id == self.me) {
            for at in floating.iter().filter(|at| !holders.contains_key(at)) {
                let seen = format!("no live host can hold the floating address {at}");
                let remedy = "start a host in that network, or check its cable and address; for the cluster's address, also [api] listen";
                found.push(Finding::wrong(Check::Forwards, seen, "nothing answers there", remedy));
            }
        }
        if found.is_empty() {
            found.push(Finding::well(Check::Forwards, "nothing else uses the ports and the addresses of the forwards"));
        }
        Ok(found)
    }
}
