//! What is in the way of forwards on this host: for one that a user adds, and for the doctor.

use super::{Service, answers::answers, kept, listening, probes::strangers};
use async_trait::async_trait;
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::doctor::{Check, Finding};
use waifud_common::causes::chain;
use waifud_control::{
    forwards::Forwards,
    ports::{Observed, Probe},
};
use waifud_model::{
    forward::{Forward, Protocol},
    vm::{Mac, Vm},
};
use waifud_net::forwards::{Interfaces, Socket};
use waifud_tasks::RoundError;

/// What uses the ports or the floating address of a forward. `hosts` are the MAC addresses of the hosts that may hold it.
pub(crate) async fn obstacle(bridge: &str, forward: &Forward, hosts: &[Mac]) -> Result<Option<String>, RoundError> {
    let host = Interfaces::read(bridge, forward.uses_ipv6()).await?;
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
        let host = self.networks.read().await?;
        let floating: BTreeSet<_> = forwards.all.iter().filter_map(|one| one.forward.at).collect();
        let has_ipv6 = self.consensus.read(|view| view.ipv6()).await?.is_some();
        let mut found = if has_ipv6 { self.only_ipv4(&forwards, &observed).await } else { Vec::new() };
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
            for dormant in forwards.all.iter().filter(|one| one.forward.uses_ipv6() && !has_ipv6) {
                let seen = format!("the forward {} is for IPv6, which is switched off", dormant.forward.opening());
                let remedy = "waifuctl net ipv6 on, or delete the forward";
                found.push(Finding::warning(Check::Forwards, seen, "clients with IPv6 do not get through", remedy));
            }
            for at in floating.iter().filter(|at| !holders.contains_key(at) && (has_ipv6 || at.is_ipv4())) {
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

    /// The guests of this host that answer a forward for IPv6 only by IPv4.
    async fn only_ipv4(&self, forwards: &Forwards, observed: &Observed) -> Vec<Finding> {
        let examine = async |(forward, vm): (&Forward, &Vm)| {
            let port = forward.ports.filter(|ports| ports.protocol == Protocol::Tcp).map(|ports| ports.inner.first);
            let (seen, remedy) = match (observed.seen(self.me)?.ipv6_of(vm.id), port) {
                (None, _) => (
                    format!("{} has not taken its IPv6 address", vm.name),
                    "let the guest accept router advertisements and use DHCPv6",
                ),
                (Some(ipv6), Some(port)) if !answers(ipv6.into(), port).await && answers(vm.ip.into(), port).await => (
                    format!("the program on port {port} of {} listens only on IPv4", vm.name),
                    "let it listen on [::] too, and check the guest's firewall",
                ),
                _ => return None,
            };
            let means = format!("the forward {} does not reach it by IPv6", forward.opening());
            Some(Finding::warning(Check::Forwards, seen, means, remedy))
        };
        let of_ipv6 = forwards.all.iter().filter(|one| one.forward.uses_ipv6());
        let running = of_ipv6.flat_map(|one| one.ready(observed).into_iter().map(|vm| (&one.forward, vm)));
        let examined = Vec::from_iter(running.filter(|(_, vm)| vm.node == self.me).map(examine));
        join_all(examined).await.into_iter().flatten().collect()
    }
}
