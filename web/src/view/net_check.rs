//! Says whether a connection arrives, and why. A yes that depends on something which the cluster cannot see has a condition.

mod ends;
mod hosts;

use super::firewall::{Seen, behind};
use crate::{app::App, problem::Failure};
use ends::End;
use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};
use waifud_api::firewall::{NetCheck, NetCheckQuery};
use waifud_control::{error::ControlError, further_addresses, ports::Observed};
use waifud_model::{
    cluster_settings::ClusterSettings,
    firewall::{Decision, Knock, Outside, Reason, spelled},
    forward::{Forward, ForwardTarget},
    ipv6::{self, Family},
    mesh::NetPeer,
    node::Node,
    observed::VmState,
    scope::Scope,
    state::ClusterInfo,
    vm::{Desired, Vm},
};

const FROM_NODE: &str = "connections that a node opens always pass";

/// All that an answer is made from.
struct World {
    seen: Seen,
    /// IPv6 if an end was given by such an address.
    family: Family,
    scope: Scope,
    observed: Arc<Observed>,
    level: u32,
    cluster: Option<ClusterInfo>,
    nodes: Vec<Node>,
    laptops: Vec<NetPeer>,
    forwards: Vec<Forward>,
    settings: ClusterSettings,
}

/// How a connection that is refused could pass.
struct Remedy {
    note: String,
    /// The command for a rule that would let it pass.
    command: Option<String>,
}

fn yes(reason: impl Into<String>) -> NetCheck {
    NetCheck { allowed: true, condition: None, reason: reason.into(), note: None, command: None }
}

fn no(reason: impl Into<String>) -> NetCheck {
    NetCheck { allowed: false, ..yes(reason) }
}

fn provided(check: NetCheck, condition: Option<String>) -> NetCheck {
    let both = Vec::from_iter(check.condition.iter().cloned().chain(condition)).join(", and ");
    NetCheck { condition: (check.allowed && !both.is_empty()).then_some(both), ..check }
}

pub(crate) async fn check(app: &App, scope: &Scope, query: NetCheckQuery) -> Result<NetCheck, Failure> {
    let (seen, own_scope, observed) = (Seen::read(app, scope).await?, scope.clone(), app.observed());
    let addresses = Vec::from_iter([&query.from, &query.to].into_iter().filter_map(|end| end.parse::<IpAddr>().ok()));
    let wrong = |why: &str| Failure::from(ControlError::Field { field: "to", why: why.to_owned() });
    let family = match (addresses.iter().any(IpAddr::is_ipv6), seen.policy.ipv6) {
        (false, _) => Family::V4,
        _ if addresses.iter().any(IpAddr::is_ipv4) => return Err(wrong("one end has IPv4 and the other IPv6")),
        (true, Some(prefix)) => Family::V6(prefix),
        (true, None) => {
            let (note, command) = (Some("to switch it on".to_owned()), Some("waifuctl net ipv6 on".to_owned()));
            return Ok(NetCheck { note, command, ..no("IPv6 is switched off") });
        }
    };
    let world = app.consensus.read(move |view| {
        Ok(World {
            seen,
            family,
            scope: own_scope,
            observed,
            level: view.level()?,
            cluster: view.cluster()?,
            nodes: view.nodes()?,
            laptops: view.net_peers()?,
            forwards: view.forwards()?,
            settings: view.settings()?,
        })
    });
    let world = world.await?;
    let from = world.end(app, "from", &query.from).await?;
    let to = world.end(app, "to", &query.to).await?;
    let mut nodes = Vec::new();
    let forward = world.forwards.iter().find_map(|forward| Some((forward, world.inner(forward, &to, query.port)?)));
    let check = match forward {
        Some((forward, knock)) => {
            nodes.extend(world.seen.vms.iter().filter(|vm| forward.reaches(vm)).map(|vm| vm.node));
            Some(world.forwarded(&from, &to, forward, knock))
        }
        None => world.direct(&from, &to, query.port),
    };
    let Some(mut check) = check else {
        return Err(wrong("at least one end must be a VM"));
    };
    nodes.extend([&from, &to].into_iter().filter_map(|end| match end {
        End::Vm(vm) => Some(vm.node),
        End::Node(node, _) => Some(node.id),
        End::Address(_) => None,
    }));
    if let (Ok(address), End::Vm(vm)) = (query.to.parse::<Ipv4Addr>(), &to)
        && address != vm.ip
        && !further_addresses::answers(vm, address, &world.observed)
    {
        check = provided(check, Some(format!("{} takes the address {address}", vm.name)));
    }
    for end in [&from, &to].into_iter().filter(|_| family != Family::V4) {
        if let End::Vm(vm) = end
            && world.observed.seen(vm.node).and_then(|owner| owner.ipv6_of(vm.id)).is_none()
        {
            check = provided(check, Some(format!("{} takes its IPv6 address", vm.name)));
        }
    }
    if let Some(note) = behind(app, Some(&nodes)).await? {
        check = NetCheck { note: Some(note), command: None, ..check };
        check = provided(check, Some("the hosts on its way are up".to_owned()));
    }
    Ok(check)
}

impl World {
    fn address(&self, vm: &Vm) -> IpAddr {
        self.family.address(vm.ip)
    }

    /// The node's recorded address, or another one if that is not of the family.
    fn advertised(&self, node: &Node) -> Option<IpAddr> {
        let others = self.observed.seen(node.id).into_iter().flat_map(|seen| seen.addresses.iter().flatten().copied());
        let recorded = node.advertise.ip().to_canonical();
        [recorded].into_iter().chain(others).find(|address| self.family.has(*address))
    }

    /// What arrives at the VMs of a forward, if it takes this connection.
    fn inner(&self, forward: &Forward, to: &End, knock: Knock) -> Option<Knock> {
        let is_there = match to {
            End::Address(address) => self.floats_at(forward, *address) && forward.target != ForwardTarget::Cluster,
            End::Node(node, named) => !node.is_witness() && self.is_opened(forward, node, *named),
            End::Vm(_) => false,
        };
        match (forward.ports.filter(|_| is_there), knock) {
            (Some(ports), Knock::Port(port, protocol)) if protocol == ports.protocol && ports.outer.contains(port) => {
                Some(Knock::Port(port - ports.outer.first + ports.inner.first, protocol))
            }
            _ => (is_there && forward.ports.is_none()).then_some(knock),
        }
    }

    fn forwarded(&self, from: &End, to: &End, forward: &Forward, knock: Knock) -> NetCheck {
        let opening = forward.opening();
        let client = match from {
            End::Vm(from) => Some(self.address(from)),
            End::Address(address) => Some(*address),
            End::Node(node, named) => named.or_else(|| self.advertised(node)),
        };
        let to_vm = |vm: &Vm| -> Option<NetCheck> {
            let check = match from {
                _ if client.is_some_and(|client| !forward.admits(client)) => no("it admits only other networks"),
                // Its own node translates the address, even if another host holds it.
                End::Vm(_) => self.direct(from, &End::Vm(vm.clone().into()), knock)?,
                _ if matches!(to, End::Address(at) if !self.is_held(*at)) => no("no live host can hold that address"),
                _ if let Some(off) = self.is_off(vm) => no(off),
                End::Node(node, _) if self.is_at(node, to) => yes(FROM_NODE),
                _ if let Some(client) = client.filter(|_| !self.settings.passes_rules(forward, self.level)) => self
                    .by_rules((&End::Address(client), client), (&End::Vm(vm.clone().into()), self.address(vm)), knock),
                _ => yes("it admits that address, whatever the rules allow"),
            };
            Some(NetCheck { reason: format!("the forward {opening} leads to {}; {}", vm.name, check.reason), ..check })
        };
        let mut vms = Vec::from_iter(self.seen.vms.iter().filter(|vm| forward.reaches(vm)));
        if vms.iter().any(|vm| self.is_off(vm).is_none()) {
            vms.retain(|vm| self.is_off(vm).is_none());
        }
        // Any of these may get the connection.
        let (open, closed): (Vec<_>, Vec<_>) = vms.into_iter().filter_map(to_vm).partition(|check| check.allowed);
        match (open.into_iter().next(), closed.into_iter().next()) {
            (Some(_), Some(closed)) => {
                provided(NetCheck { allowed: true, ..closed }, Some("the forward chooses another VM".to_owned()))
            }
            (Some(check), None) | (None, Some(check)) => check,
            (None, None) if self.scope.is_whole() => no(format!("the forward {opening} leads to no VM")),
            (None, None) => {
                let condition = Some("a VM of others accepts it".to_owned());
                provided(yes(format!("the forward {opening} leads to no VM of yours")), condition)
            }
        }
    }

    /// Whether that end is an address of this node.
    fn is_at(&self, node: &Node, end: &End) -> bool {
        match end {
            End::Node(own, _) => own.id == node.id,
            End::Address(floating) => self
                .observed
                .seen(node.id)
                .is_some_and(|seen| [*floating].into_iter().chain(ipv6::suffix(*floating)).any(|at| seen.holds(at))),
            End::Vm(_) => false,
        }
    }

    /// None if neither end is a VM.
    fn direct(&self, from: &End, to: &End, knock: Knock) -> Option<NetCheck> {
        for end in [from, to] {
            if let End::Vm(vm) = end
                && !vm.spec.hardware.cluster_card
            {
                let note = Some("rules do not cover cards in the LAN".to_owned());
                return Some(NetCheck { note, ..no(format!("{} has no card in the cluster's network", vm.name)) });
            }
        }
        let check = match (from, to) {
            (End::Node(node, _), End::Vm(_)) if node.is_witness() => {
                no(format!("{} is a witness, which is not in the VMs' network", node.name))
            }
            (End::Node(..), End::Vm(_)) => yes(FROM_NODE),
            (End::Vm(vm), End::Node(node, address)) => self.towards_node(vm, node, *address, knock),
            (End::Vm(vm), End::Vm(other)) => self.by_rules((from, self.address(vm)), (to, self.address(other)), knock),
            (End::Vm(vm), End::Address(address)) => self.towards_outside(vm, *address, knock),
            (End::Address(address), End::Vm(vm)) => match self.way_in(*address, vm) {
                Ok(condition) => provided(self.by_rules((from, *address), (to, self.address(vm)), knock), condition),
                Err(why) => NetCheck { note: Some(self.other_way_in(vm)), ..no(why) },
            },
            _ => return None,
        };
        let off = if let End::Vm(vm) = to { self.is_off(vm).filter(|_| check.allowed) } else { None };
        Some(match off {
            Some(off) => NetCheck { note: Some(format!("while it runs, this passes: {}", check.reason)), ..no(off) },
            None => match to {
                End::Vm(vm) if !check.allowed && check.note.is_none() && !vm.spec.hardware.bridges.is_empty() => {
                    NetCheck { note: Some(format!("rules do not cover the card of {} in the LAN", vm.name)), ..check }
                }
                _ => check,
            },
        })
    }

    fn by_rules(&self, (from, source): (&End, IpAddr), (to, target): (&End, IpAddr), knock: Knock) -> NetCheck {
        let reason = match self.seen.policy.decide(source, target, knock) {
            Decision::Passes(openings) => {
                let rules = openings.iter().filter(|opening| opening.is_rule).map(|rule| format!("\"{rule}\""));
                return yes(match (Vec::from_iter(rules).join(" and "), openings.first()) {
                    (_, None) => "no rule is in its way".to_owned(),
                    (rules, Some(own)) if rules.is_empty() => format!("{from} also reaches the VMs with {}", own.to),
                    (rules, Some(_)) => format!("by the rule {rules}"),
                });
            }
            Decision::Refused(Reason::Isolated(key)) => {
                format!("the rule \"isolate {key}\" keeps {from} and {to} apart")
            }
            Decision::Refused(Reason::Outside(outside)) => limited(from, *outside),
            Decision::Refused(Reason::Drill) => return no("the guests of a recovery drill reach only each other"),
            Decision::Refused(Reason::Closed) => format!("{to} accepts only what rules allow, and none allows this"),
        };
        match self.remedy(from, to, knock) {
            Some(Remedy { note, command }) if self.scope.is_whole() => {
                NetCheck { note: Some(note), command, ..no(reason) }
            }
            _ => no(reason),
        }
    }

    fn remedy(&self, from: &End, to: &End, knock: Knock) -> Option<Remedy> {
        let (End::Vm(to), Knock::Port(..)) = (to, knock) else { return None };
        let unlabelled = |vm: &Vm| {
            let name = &vm.name;
            Some(if vm.spec.labels.is_empty() {
                let command = Some(format!("waifuctl label {name} app={name}"));
                Remedy {
                    note: format!("rules select VMs by label, and {name} has none. To add one before you check again"),
                    command,
                }
            } else {
                Remedy { note: format!("to allow it, name a label of {name} in waifuctl net allow"), command: None }
            })
        };
        let from = match from {
            End::Vm(from) if from.spec.passive => {
                let command = format!("waifuctl set {} --passive no", from.name);
                return Some(Remedy {
                    note: "no rule admits a passive VM by its labels".to_owned(),
                    command: Some(command),
                });
            }
            End::Vm(from) if !is_plain(&spelled(&from.spec.labels)) => return unlabelled(from),
            End::Vm(from) => spelled(&from.spec.labels),
            End::Address(address) => address.to_string(),
            End::Node(..) => return None,
        };
        let labels = spelled(&to.spec.labels);
        if !is_plain(&labels) {
            return unlabelled(to);
        }
        let is_closed = self.seen.policy.is_closed(to.ip);
        let closes = if is_closed { String::new() } else { format!(", and close {} to all else", to.name) };
        let command = format!("waifuctl net allow {labels} {knock} --from {from}");
        Some(Remedy { note: format!("to allow it{closes}"), command: Some(command) })
    }

    /// Why its guest gets no packets. What its owner has seen counts before what was asked for.
    fn is_off(&self, vm: &Vm) -> Option<String> {
        let owner = self.observed.alive(vm.node);
        if owner.is_some_and(|owner| owner.silenced.contains(&vm.id)) {
            return Some(format!("{} is cut off the network, because its lease has run out", vm.name));
        }
        let state = match owner.and_then(|owner| owner.vms.get(&vm.id)).map(|report| report.state) {
            Some(VmState::Running | VmState::Stopping) => return None,
            None | Some(VmState::Unknown) if vm.desired == Desired::Running => return None,
            None | Some(VmState::Unknown) => VmState::of(vm.desired),
            Some(state) => state,
        };
        Some(format!("{} does not run; its state is {state}", vm.name))
    }
}

fn limited(vm: &impl std::fmt::Display, outside: Outside) -> String {
    let what = if outside == Outside::None { "nothing" } else { "only the internet" };
    format!("{vm} may reach {what} (outside: {outside})")
}

/// Whether a shell reads it as it is.
fn is_plain(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "=,._-/".contains(c))
}
