//! Plans the policy rules and routes of the mesh: which ones are needed, and how to get there from the existing ones.
//!
//! ```text
//!  5199  iif <bridge> to 169.254.169.254/32   lookup 7744     only guests are sent there: the host's own stays the host's
//!  5200  to <cluster>, <aliases>              lookup 7744     before Tailscale's 5270 and main's 32766
//!
//!  table 7744   169.254.169.254/32   dev <mesh>
//!               <peer's subnet>      dev <mesh> src <gateway>
//!               <guest from there>   dev <bridge> src <gateway>   it runs here
//! ```
//!
//! The table has no default route, so packets without a match continue to the main table: the node's own subnet is on
//! the bridge. Rules and routes without our protocol number must never be removed.

use std::{collections::HashSet, net::Ipv4Addr};

use ipnet::IpNet;

use crate::config::metadata_network;

/// The routing table of the mesh. The number only has to be unused; the mesh's port is 7444, the guests' address
/// service 7744.
pub const TABLE: u32 = 7744;

/// The protocol number that marks our rules and routes (`proto 74` in `ip route`). It is not used in
/// `/etc/iproute2/rt_protos`.
pub const PROTOCOL: u8 = 74;

/// The preference of the rule from guests to the metadata address: before all rules that hosts usually have.
pub const METADATA_PREFERENCE: u32 = 5199;

/// The preference of the rule to the cluster's addresses: before Tailscale's rules (5210 to 5270), which would match
/// them with `accept-routes`.
pub const CLUSTER_PREFERENCE: u32 = 5200;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Routing {
    pub interface: String,
    pub mtu: u16,
    pub bridge: String,
    /// All that the table may have routes for: the VMs' ranges, and the addresses under which nodes pass on the packets of laptops.
    pub ranges: Vec<IpNet>,
    /// The bridge's own address, from which the host contacts guests of other nodes. The bridge must already exist. For
    /// IPv6, the kernel chooses that by itself.
    pub gateway: Ipv4Addr,
    /// The networks behind the mesh: the peers' subnets, laptops, and guests with an address of our subnet that run
    /// elsewhere.
    pub remote: Vec<IpNet>,
    /// Exceptions to these: guests with an address of a peer's subnet that run on this node.
    pub local: Vec<IpNet>,
}

/// A policy rule into our table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoutingRule {
    /// Its position among the rules.
    pub preference: u32,
    /// Match only packets from this interface.
    pub from_interface: Option<String>,
    /// Match only packets to this network.
    pub to: IpNet,
}

/// A route in our table.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Route {
    pub to: IpNet,
    pub by: RouteTarget,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum RouteTarget {
    /// Into the mesh; the host itself uses this source address.
    Mesh(Option<Ipv4Addr>),
    /// To the guests' bridge; the host itself uses this source address.
    Bridge(Option<Ipv4Addr>),
    /// Another way, which we never plan (only found on the host).
    Other,
}

/// One change. Each may be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    AddRule(RoutingRule),
    RemoveRule(RoutingRule),
    /// Add a route, or replace the one to the same network.
    SetRoute(Route),
    RemoveRoute(IpNet),
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::AddRule(rule) => write!(f, "add rule {rule}"),
            Self::RemoveRule(rule) => write!(f, "remove rule {rule}"),
            Self::SetRoute(route) => write!(f, "set route {route}"),
            Self::RemoveRoute(to) => write!(f, "remove route {to}"),
        }
    }
}

impl std::fmt::Display for RoutingRule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:", self.preference)?;
        if let Some(name) = &self.from_interface {
            write!(f, " iif {name}")?;
        }
        write!(f, " to {}", self.to)
    }
}

impl std::fmt::Display for Route {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.by {
            RouteTarget::Mesh(None) => write!(f, "{} by the mesh", self.to),
            RouteTarget::Mesh(Some(source)) => write!(f, "{} by the mesh, from {source}", self.to),
            RouteTarget::Bridge(None) => write!(f, "{} by the bridge", self.to),
            RouteTarget::Bridge(Some(source)) => write!(f, "{} by the bridge, from {source}", self.to),
            RouteTarget::Other => write!(f, "{} elsewhere", self.to),
        }
    }
}

pub fn rules(routing: &Routing) -> Vec<RoutingRule> {
    let from_interface = Some(routing.bridge.clone());
    let metadata = RoutingRule { preference: METADATA_PREFERENCE, from_interface, to: metadata_network() };
    let to = |range: &IpNet| RoutingRule { preference: CLUSTER_PREFERENCE, from_interface: None, to: range.trunc() };
    std::iter::once(metadata).chain(routing.ranges.iter().map(to)).collect()
}

/// The routes that `routing` needs, one for each network. Local guests take precedence over networks behind the mesh.
pub fn routes(routing: &Routing) -> Vec<Route> {
    let metadata = Route { to: metadata_network(), by: RouteTarget::Mesh(None) };
    let source = |to: &IpNet| to.addr().is_ipv4().then_some(routing.gateway);
    let local = routing.local.iter().map(|to| Route { to: to.trunc(), by: RouteTarget::Bridge(source(to)) });
    let remote = routing.remote.iter().map(|to| Route { to: to.trunc(), by: RouteTarget::Mesh(source(to)) });
    let mut known = HashSet::new();
    std::iter::once(metadata).chain(local).chain(remote).filter(|route| known.insert(route.to)).collect()
}

/// The steps from our existing rules and routes to the wanted ones. Routes are added before the rules that lead to
/// them, and removed after them.
pub fn plan(rules: &[RoutingRule], routes: &[Route], rules_seen: &[RoutingRule], routes_seen: &[Route]) -> Vec<Step> {
    let mut steps = Vec::new();
    let there: HashSet<_> = routes_seen.iter().collect();
    let wanted: HashSet<_> = routes.iter().map(|route| route.to).collect();
    steps.extend(routes.iter().filter(|route| !there.contains(route)).cloned().map(Step::SetRoute));
    steps.extend(rules.iter().filter(|rule| !rules_seen.contains(rule)).cloned().map(Step::AddRule));
    steps.extend(
        rules_seen
            .iter()
            .enumerate()
            // Remove duplicates too.
            .filter(|(at, rule)| !rules.contains(rule) || rules_seen[..*at].contains(rule))
            .map(|(_, rule)| Step::RemoveRule(rule.clone())),
    );
    steps.extend(routes_seen.iter().filter(|seen| !wanted.contains(&seen.to)).map(|seen| Step::RemoveRoute(seen.to)));
    steps
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};
    use proptest::prelude::*;

    fn routing() -> Routing {
        Routing {
            interface: "waifu0".into(),
            mtu: 1420,
            bridge: "waifubr0".into(),
            ranges: vec!["10.77.0.0/16".parse().unwrap(), "240.77.0.0/16".parse().unwrap()],
            gateway: "10.77.1.1".parse().unwrap(),
            remote: vec!["10.77.2.0/24".parse().unwrap(), "10.77.1.7/32".parse().unwrap()],
            local: vec!["10.77.2.9/32".parse().unwrap()],
        }
    }

    fn check(routing: &Routing, rules_seen: &[RoutingRule], routes_seen: &[Route], expected: Expect) {
        let steps = plan(&rules(routing), &routes(routing), rules_seen, routes_seen);
        let text: String = steps.iter().map(|step| format!("{step}\n")).collect();
        expected.assert_eq(&text);
    }

    #[test]
    fn new_host_gets_all_rules_and_routes() {
        check(
            &routing(),
            &[],
            &[],
            expect![[r#"
                set route 169.254.169.254/32 by the mesh
                set route 10.77.2.9/32 by the bridge, from 10.77.1.1
                set route 10.77.2.0/24 by the mesh, from 10.77.1.1
                set route 10.77.1.7/32 by the mesh, from 10.77.1.1
                add rule 5199: iif waifubr0 to 169.254.169.254/32
                add rule 5200: to 10.77.0.0/16
                add rule 5200: to 240.77.0.0/16
            "#]],
        );
    }

    #[test]
    fn complete_host_needs_no_steps() {
        let routing = routing();
        check(&routing, &rules(&routing), &routes(&routing), expect![[""]]);
    }

    #[test]
    fn only_differences_are_changed() {
        let before = routing();
        let mut after = before.clone();
        after.gateway = "10.77.1.254".parse().unwrap();
        after.bridge = "br1".into();
        after.remote.remove(1);
        after.local.clear();
        check(
            &after,
            &rules(&before),
            &routes(&before),
            expect![[r#"
            set route 10.77.2.0/24 by the mesh, from 10.77.1.254
            add rule 5199: iif br1 to 169.254.169.254/32
            remove rule 5199: iif waifubr0 to 169.254.169.254/32
            remove route 10.77.2.9/32
            remove route 10.77.1.7/32
        "#]],
        );
    }

    #[test]
    fn duplicate_rule_is_removed_once() {
        let routing = routing();
        let mut seen = rules(&routing);
        seen.push(seen[1].clone());
        check(
            &routing,
            &seen,
            &routes(&routing),
            expect![[r#"
            remove rule 5200: to 10.77.0.0/16
        "#]],
        );
    }

    #[test]
    fn changed_route_is_restored() {
        let routing = routing();
        let mut seen = routes(&routing);
        seen[0].by = RouteTarget::Other;
        check(
            &routing,
            &rules(&routing),
            &seen,
            expect![[r#"
            set route 169.254.169.254/32 by the mesh
        "#]],
        );
    }

    #[test]
    fn leaving_removes_all_rules_and_routes() {
        let routing = routing();
        let steps = plan(&[], &[], &rules(&routing), &routes(&routing));
        assert_eq!(steps.len(), 7);
        assert!(steps.iter().all(|step| matches!(step, Step::RemoveRule(_) | Step::RemoveRoute(_))));
    }

    fn net() -> impl Strategy<Value = IpNet> {
        (0u8..4, 22u8..=32).prop_map(|(n, length)| IpNet::new_assert([10, 77, n, 1].into(), length))
    }

    proptest! {
        #[test]
        fn executed_plan_gives_the_wanted_state(
            wanted in proptest::collection::vec(net(), 0..6),
            here in proptest::collection::vec(net(), 0..3),
            before in proptest::collection::vec(net(), 0..6),
        ) {
            let after = Routing { remote: wanted, local: here, ..routing() };
            let before = Routing { remote: before, local: vec![], bridge: "other".into(), ..routing() };
            let (mut rules_now, mut routes_now) = (rules(&before), routes(&before));
            for step in plan(&rules(&after), &routes(&after), &rules_now.clone(), &routes_now.clone()) {
                match step {
                    Step::AddRule(rule) => rules_now.push(rule),
                    Step::RemoveRule(rule) => rules_now.retain(|seen| *seen != rule),
                    Step::SetRoute(route) => { routes_now.retain(|seen| seen.to != route.to); routes_now.push(route) }
                    Step::RemoveRoute(to) => routes_now.retain(|seen| seen.to != to),
                }
            }
            prop_assert_eq!(plan(&rules(&after), &routes(&after), &rules_now, &routes_now), vec![]);
            prop_assert_eq!(routes_now.len(), routes(&after).len());
        }
    }
}
