//! Says whether the firewall lets a connection pass, and why.

use super::firewall::{Seen, behind};
use crate::{app::App, problem::Failure, request::vm_ref::VmRef};
use std::net::{IpAddr, Ipv4Addr};
use waifud_api::firewall::{NetCheck, NetCheckQuery};
use waifud_control::error::ControlError;
use waifud_model::{
    firewall::{Decision, Knock, Reason, spelled},
    forward::Forward,
    name::VmName,
    network,
    node::Node,
    scope::Scope,
    vm::Vm,
};

enum End {
    Vm(Box<Vm>),
    /// A node, and the address by which it was named.
    Node(Box<Node>, Option<Ipv4Addr>),
    Address(Ipv4Addr),
}

fn answer(allowed: bool, reason: impl Into<String>, note: Option<&str>) -> NetCheck {
    NetCheck { allowed, reason: reason.into(), note: note.map(str::to_owned) }
}

pub(crate) async fn check(app: &App, scope: &Scope, query: NetCheckQuery) -> Result<NetCheck, Failure> {
    let seen = Seen::read(app, scope).await?;
    let from = end(app, scope, &seen, "from", &query.from).await?;
    let to = end(app, scope, &seen, "to", &query.to).await?;
    let forwards = app.consensus.read(|view| view.forwards()).await?;
    let (mut check, mut nodes) = (None, Vec::new());
    if let Some((forward, knock)) =
        forwards.iter().find_map(|forward| Some((forward, inner(forward, &to, query.port)?)))
    {
        let vms = seen.vms.iter().filter(|vm| forward.reaches(vm)).inspect(|vm| nodes.push(vm.node));
        // Any of its VMs may get the connection.
        check = vms.map(|vm| forwarded(&seen, scope, &from, forward, vm, knock)).min_by_key(|check| check.allowed);
    }
    let Some(mut check) = check.or_else(|| direct(&seen, scope, &from, &to, query.port)) else {
        return Err(ControlError::Field { field: "to", why: "at least one end must be a VM".to_owned() }.into());
    };
    nodes.extend([from, to].iter().filter_map(|end| if let End::Vm(vm) = end { Some(vm.node) } else { None }));
    check.note = behind(app, Some(&nodes)).await?.or(check.note);
    Ok(check)
}

/// What arrives at the VMs of a forward, if it takes this connection.
fn inner(forward: &Forward, to: &End, knock: Knock) -> Option<Knock> {
    let is_there = match to {
        End::Address(address) => forward.at == Some(*address),
        End::Node(node, Some(address)) => !node.subnet.contains(address) && forward.opens(*address),
        End::Node(_, None) => forward.at.is_none(),
        End::Vm(_) => false,
    };
    match (forward.ports.filter(|_| is_there), knock) {
        (Some(ports), Knock::Port(port, protocol)) if protocol == ports.protocol && ports.outer.contains(port) => {
            Some(Knock::Port(port - ports.outer.first + ports.inner.first, protocol))
        }
        _ => (is_there && forward.ports.is_none()).then_some(knock),
    }
}

fn forwarded(seen: &Seen, scope: &Scope, from: &End, forward: &Forward, vm: &Vm, knock: Knock) -> NetCheck {
    let client = match from {
        End::Vm(from) => Some(from.ip),
        End::Address(address) => Some(*address),
        End::Node(node, named) => named.or(if let IpAddr::V4(own) = node.advertise.ip() { Some(own) } else { None }),
    };
    let of_vm = matches!(from, End::Vm(_)).then(|| direct(seen, scope, from, &End::Vm(vm.clone().into()), knock));
    let check = match of_vm.flatten() {
        _ if client.is_some_and(|client| !forward.admits(client)) => {
            answer(false, "its --from is for other networks", None)
        }
        Some(check) => check,
        None => answer(true, "forwards from outside always pass", None),
    };
    NetCheck { reason: format!("the forward {} leads to {}; {}", forward.opening(), vm.name, check.reason), ..check }
}

/// None if neither end is a VM.
fn direct(seen: &Seen, scope: &Scope, from: &End, to: &End, knock: Knock) -> Option<NetCheck> {
    for end in [from, to] {
        if let End::Vm(vm) = end
            && !vm.spec.hardware.cluster_card
        {
            let reason = format!("{} has no card in the cluster's network", vm.name);
            return Some(answer(false, reason, Some("rules do not cover cards in the LAN")));
        }
    }
    let ((source, sender), (target, receiver), note) = match (from, to) {
        (End::Node(..), End::Vm(_)) => return Some(answer(true, "connections that a node opens always pass", None)),
        (End::Vm(vm), End::Node(node, address)) => return Some(to_node(vm, node, *address, knock)),
        (End::Vm(from), End::Vm(to)) => ((from.ip, from.name.to_string()), (to.ip, to.name.to_string()), None),
        (End::Vm(from), End::Address(to)) => {
            let note = "[network] closed on its node can still close that address";
            ((from.ip, from.name.to_string()), (*to, to.to_string()), Some(note))
        }
        (End::Address(from), End::Vm(to)) => {
            let note = "unless that address is a laptop's, it also needs a route, and to be in [network] no_masquerade";
            ((*from, from.to_string()), (to.ip, to.name.to_string()), Some(note))
        }
        _ => return None,
    };
    let reason = match seen.policy.decide(source, target, knock) {
        Decision::Passes(rules) if rules.is_empty() => return Some(answer(true, "no rule is in its way", note)),
        Decision::Passes(rules) => {
            let rules = Vec::from_iter(rules.iter().map(|rule| format!("\"{rule}\""))).join(" and ");
            return Some(answer(true, format!("by the rule {rules}"), note));
        }
        Decision::Refused(Reason::Isolated(key)) => {
            format!("the rule \"isolate {key}\" keeps {sender} and {receiver} apart")
        }
        Decision::Refused(Reason::Outside(outside)) => format!("{sender} has --outside {outside}"),
        Decision::Refused(Reason::Drill) => {
            return Some(answer(false, "the guests of a recovery drill reach only each other", None));
        }
        Decision::Refused(Reason::Closed) => format!("{receiver} accepts only what rules allow, and none allows this"),
    };
    Some(answer(false, reason, remedy(seen, from, to, knock).filter(|_| scope.is_whole()).as_deref()))
}

fn to_node(vm: &Vm, node: &Node, address: Option<Ipv4Addr>, knock: Knock) -> NetCheck {
    let is_gateway = address == Some(network::gateway(node.subnet));
    let pings = vm.spec.outside.is_all() || (is_gateway && node.id == vm.node);
    match knock {
        Knock::Port(53, _) if is_gateway => answer(true, "every gateway answers for names", None),
        Knock::Ping if pings => answer(true, format!("{} answers ping", node.name), None),
        Knock::Ping => answer(false, format!("{} has --outside {}", vm.name, vm.spec.outside), None),
        Knock::Port(..) => answer(false, format!("{} is a node, whose own ports are closed to VMs", node.name), None),
    }
}

/// A rule that would let it pass.
fn remedy(seen: &Seen, from: &End, to: &End, knock: Knock) -> Option<String> {
    let (End::Vm(to), Knock::Port(..)) = (to, knock) else { return None };
    let from = match from {
        End::Vm(from) if from.spec.passive => {
            return Some(format!("no rule admits a passive VM by its labels: waifuctl set {} --passive no", from.name));
        }
        End::Vm(from) => spelled(&from.spec.labels),
        End::Address(address) => address.to_string(),
        End::Node(..) => return None,
    };
    let labels = spelled(&to.spec.labels);
    let is_plain =
        |text: &&String| !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "=,._-/".contains(c));
    if ![&labels, &from].iter().all(is_plain) {
        return Some("each VM needs a label for a rule: waifuctl net allow LABEL PORT --from LABEL".to_owned());
    }
    let closes =
        if seen.policy.is_closed(to.ip) { String::new() } else { format!(", and close {} to all else", to.name) };
    Some(format!("to allow it{closes}: waifuctl net allow {labels} {knock} --from {from}"))
}

async fn end(app: &App, scope: &Scope, seen: &Seen, field: &'static str, text: &str) -> Result<End, Failure> {
    let (nodes, cluster) = app.consensus.read(|view| Ok((view.nodes()?, view.cluster()?))).await?;
    let wrong = |why: String| Failure::from(ControlError::Field { field, why });
    let Ok(ip) = text.parse::<Ipv4Addr>() else {
        let name: VmName =
            text.parse().map_err(|_| wrong("give the name of a VM or a node, or an IPv4 address".to_owned()))?;
        let scope = scope.clone();
        let found = app.consensus.read(move |view| super::find_vm(view, &scope, &VmRef::from(name))).await?;
        return match (found, nodes.into_iter().find(|node| node.name.as_str() == text)) {
            (Ok((vm, _)), _) => Ok(End::Vm(Box::new(vm))),
            (Err(_), Some(node)) => Ok(End::Node(node.into(), None)),
            (Err(missing), None) => Err(ControlError::Missing(missing).into()),
        };
    };
    let observed = app.observed();
    let has_it = |id| {
        let own = observed.seen(id).and_then(|seen| seen.networks.as_ref());
        own.is_some_and(|own| own.addresses.iter().any(|own| own.addr() == ip))
    };
    let mut nodes = nodes.into_iter();
    if let Some(node) =
        nodes.find(|node| node.advertise.ip() == ip || network::gateway(node.subnet) == ip || has_it(node.id))
    {
        return Ok(End::Node(node.into(), Some(ip)));
    }
    let is_for_vms = cluster.is_some_and(|all| network::unusable(all.cidr, all.subnet_prefix, ip).is_none());
    match seen.vms.iter().find(|vm| vm.ip == ip) {
        Some(vm) => Ok(End::Vm(Box::new(vm.clone()))),
        None if is_for_vms => Err(wrong(format!("{ip} is in the VMs' range, but you have no VM there"))),
        None if ip.is_link_local() => {
            Err(wrong("VMs reach no link-local address, except that of the metadata".to_owned()))
        }
        None => Ok(End::Address(ip)),
    }
}
