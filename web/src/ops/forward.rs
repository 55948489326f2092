//! Adds and deletes forwards. The state cannot know what hosts listen on, or who else is in their LAN, so the live hosts are
//! asked first.

use super::{closed_forwards, vm_change::find};
use crate::{app::App, caller::Caller, problem::Failure, request::forward::list_of, view};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
};
use waifud_api::{
    forward::{self as wire, ForwardCreate, ForwardCreateQuery, ForwardObstacle, ObstacleQuery},
    paths,
    problem::ProblemCode,
};
use waifud_consensus::state::View;
use waifud_control::{
    error::ControlError,
    forwards::Forwards,
    ports::Observed,
    propose::{self, Author, Done},
};
use waifud_model::{
    command::{Command, CreateVm},
    forward::{Forward, ForwardCommand, ForwardTarget, PortRange, Ports, Protocol, is_global},
    ids::{ForwardId, NodeId},
    name::NodeName,
    token::Role,
    vm::Vm,
};

/// How many hosts ask their LAN for a new floating address. One would do if it answers.
const ASKING_MAX: usize = 2;

pub(crate) async fn add(
    app: &App,
    caller: &Caller,
    author: &Author,
    request: ForwardCreate,
    ForwardCreateQuery { replace, dry_run }: ForwardCreateQuery,
) -> Result<Done<wire::Forward>, Failure> {
    let forward = resolve(app, caller, request).await?;
    let (done, mut warnings) = match author.replay(&app.consensus).await? {
        Some(earlier) => (Done { index: earlier.index, replayed: true, value: () }, Vec::new()),
        None => {
            let mut warnings = check(app, caller, &forward, replace, None).await?;
            closed_forwards::refuse(app, &caller.scope, &forward, None).await?;
            warnings.extend(replaced_by(app, &forward).await?);
            let command = ForwardCommand::Add { forward: forward.clone(), replace };
            (if dry_run { Done::unchanged(&app.consensus, ()) } else { commit(app, author, command).await? }, warnings)
        }
    };
    warnings.extend(of_labels(app, caller, &forward).await?);
    // The holder of its address depends on the other forwards there.
    let read = app.consensus.read(move |view| {
        let mut all = view.forwards()?;
        all.retain(|other| other.at.is_some() && other.at == forward.at && !other.overlaps(&forward));
        Forwards::of(view, [vec![forward], all].concat())
    });
    let (forwards, observed) = (read.await?, app.observed());
    let new = forwards.all.first().ok_or(ControlError::Internal("a forward was lost"))?;
    let shown = view::forward::shown(&forwards, new, &forwards.holders(&observed), &observed, &caller.scope);
    Ok(done.map(|()| wire::Forward { warnings, ..shown }))
}

/// Names the forward whose place this one takes. The rule has checked that the caller may manage that one.
async fn replaced_by(app: &App, new: &Forward) -> Result<Option<String>, Failure> {
    let new = new.clone();
    let read = app.consensus.read(move |view| {
        let old = view.forwards()?.into_iter().find(|old| old.opening() == new.opening() && *old != new);
        Forwards::of(view, Vec::from_iter(old))
    });
    Ok(read.await?.all.pop().map(|old| {
        let to = old.named.map_or_else(|| old.forward.target.to_string(), |vm| vm.name.to_string());
        format!("it replaces {}, which led to {to}", old.forward)
    }))
}

pub(crate) async fn delete(app: &App, author: &Author, id: ForwardId) -> Result<Done<()>, Failure> {
    commit(app, author, ForwardCommand::Delete(id)).await
}

async fn commit(app: &App, author: &Author, command: ForwardCommand) -> Result<Done<()>, Failure> {
    let committed = author.propose(&app.consensus, Command::Forward(command)).await?;
    Ok(Done { index: committed.index, replayed: committed.replayed, value: () })
}

/// Checks the forwards that are requested with a new VM, and returns warnings.
pub(super) async fn check_for_new(app: &App, caller: &Caller, create: &CreateVm) -> Result<Vec<String>, Failure> {
    Ports::check_distinct(&create.forwards).map_err(|why| field("forwards", why))?;
    let mut warnings = Vec::new();
    for ports in &create.forwards {
        let vm = create.record(Ipv4Addr::UNSPECIFIED, app.clock.now());
        let forward = Forward::to_vm(vm.id, *ports);
        warnings.extend(check(app, caller, &forward, false, Some(vm.clone())).await?);
        closed_forwards::refuse(app, &caller.scope, &forward, Some(vm)).await?;
    }
    Ok(warnings)
}

/// The forwards by label that a new VM joins, as sentences.
pub(super) async fn joined_by(app: &App, vm: &Vm) -> Result<Vec<String>, Failure> {
    let mut forwards = app.consensus.read(|view| view.forwards()).await?;
    forwards.retain(|forward| matches!(forward.target, ForwardTarget::Labels(_)) && forward.reaches(vm));
    let sentence = |forward: &Forward| {
        format!("it has {}, so it gets connections of the forward {}", forward.target, forward.opening())
    };
    Ok(forwards.iter().map(sentence).collect())
}

fn field(field: &'static str, why: impl Into<String>) -> Failure {
    ControlError::Field { field, why: why.into() }.into()
}

fn conflict(code: ProblemCode, detail: String, remedy: &str) -> Failure {
    ControlError::Conflict { code, detail, remedy: remedy.to_owned() }.into()
}

async fn resolve(app: &App, caller: &Caller, request: ForwardCreate) -> Result<Forward, Failure> {
    let ForwardCreate { vm, labels, cluster, mut ports, at, from } = request;
    let target = match (vm, labels, cluster) {
        (Some(name), None, false) => {
            ForwardTarget::Vm(find(app, &caller.scope, name.into()).await?.map_err(ControlError::Missing)?.0.id)
        }
        (None, Some(labels), false) => ForwardTarget::Labels(labels),
        (None, None, true) if ports.is_some() => return Err(field("ports", "the cluster offers only its API's port")),
        (None, None, true) => {
            ports = Some(api_ports(app, at)?);
            ForwardTarget::Cluster
        }
        _ => return Err(field("vm", "give one of vm, labels and cluster")),
    };
    Ok(Forward { target, at, ports, from: from.iter().map(|network| network.trunc()).collect() })
}

/// The port of the API at the cluster's address: the one that most hosts in its network have.
fn api_ports(app: &App, at: Option<Ipv4Addr>) -> Result<Ports, Failure> {
    let at = at.ok_or_else(|| field("at", "the cluster needs a floating address"))?;
    let observed = app.observed();
    let hosts = || observed.nodes.values().filter_map(|seen| seen.networks.as_ref());
    let mut ports: Vec<_> = hosts().filter(|host| host.can_hold(at)).filter_map(|host| host.api_port).collect();
    ports.sort_unstable();
    let most = ports.chunk_by(u16::eq).max_by_key(|same| same.len()).and_then(<[u16]>::first);
    let &port = most.ok_or_else(|| {
        let detail = format!("no host in the network of {at} has an API that listens on all addresses");
        conflict(ProblemCode::Invalid, detail, "take a free address of the hosts' LAN, and check [api] listen there")
    })?;
    let range = PortRange { first: port, last: port };
    Ok(Ports { outer: range, protocol: Protocol::Tcp, inner: range })
}

/// Asks the state's rule, and then the hosts. Returns warnings.
async fn check(
    app: &App,
    caller: &Caller,
    forward: &Forward,
    replace: bool,
    new_vm: Option<Vm>,
) -> Result<Vec<String>, Failure> {
    let (actor, tried) = (caller.actor.clone(), forward.clone());
    let rule = move |view: &View<'_>| view.try_forward(&actor, &tried, replace, new_vm.as_ref());
    propose::dry_run(&app.consensus, &caller.scope, rule).await?;
    let new = forward.clone();
    let read = app.consensus.read(move |view| {
        let is_ours = |other: &Forward| other.at == new.at && (new.at.is_some() || other.overlaps(&new));
        let all = view.forwards()?;
        Ok((all.iter().any(is_ours), all.contains(&new), Forwards::of(view, vec![new.clone()])?))
    });
    let ((is_ours, exists, forwards), observed) = (read.await?, app.observed());
    if let Some(at) = forward.at.filter(|at| is_global(*at) && forward.from.is_empty() && !exists) {
        let why =
            format!("{at} is a global address, so name the networks that may connect; 0.0.0.0/0 is the whole internet");
        return Err(field("from", why));
    }
    let (mut asked, mut warnings) = match forward.at {
        Some(at) => hosts_for_address(&forwards, &observed, at)?,
        None => hosts_for_ports(&forwards, &observed, forward)?,
    };
    asked.retain(|_| !is_ours);
    let query = ObstacleQuery { ports: forward.ports, global: !forward.from.is_empty(), at: forward.at };
    let answers = join_all(asked.iter().map(|(node, _)| ask(app, caller, *node, query))).await;
    for ((_, node), answer) in asked.iter().zip(answers) {
        match answer.map(|obstacle| obstacle.found) {
            None => {
                warnings.push(format!("{node} could not check {}; waifuctl doctor does that later", forward.opening()))
            }
            Some(None) => {}
            Some(Some(found)) if forward.at.is_some() => {
                return Err(conflict(ProblemCode::InUse, found, "take a free address outside the router's DHCP range"));
            }
            Some(Some(found)) => {
                let remedy = "take another port, or a floating address with --at, where every port is free";
                return Err(conflict(ProblemCode::InUse, format!("{node} {found}"), remedy));
            }
        }
    }
    Ok(warnings)
}

/// The hosts to ask, and warnings.
type Asked<'a> = (Vec<(NodeId, &'a NodeName)>, Vec<String>);

fn hosts_for_address<'a>(forwards: &'a Forwards, observed: &'a Observed, at: Ipv4Addr) -> Result<Asked<'a>, Failure> {
    let hosts = || forwards.networks(observed);
    if let Some(found) = as_own_address(forwards, observed, at) {
        return Err(conflict(ProblemCode::InUse, found, "take a free one"));
    }
    if !hosts().any(|(.., host)| host.can_hold(at)) {
        let all = hosts().flat_map(|(.., host)| &host.addresses).filter(|own| own.prefix_len() < 31);
        let all: BTreeSet<_> = all.map(|own| own.trunc().to_string()).collect();
        let all = Vec::from_iter(all).join(", ");
        return Err(field("at", format!("{at} is no address for a machine in the hosts' networks: {all}")));
    }
    let live = hosts().filter(|(id, _, host)| host.can_hold(at) && observed.alive(*id).is_some());
    let asked: Vec<_> = live.map(|(id, name, _)| (id, name)).take(ASKING_MAX).collect();
    let warning = asked.is_empty().then(|| format!("no host in the network of {at} is alive, so none holds it yet"));
    Ok((asked, Vec::from_iter(warning)))
}

fn as_own_address(forwards: &Forwards, observed: &Observed, at: Ipv4Addr) -> Option<String> {
    let owner = forwards.networks(observed).find(|(.., host)| host.addresses.iter().any(|own| own.addr() == at));
    owner.map(|(_, node, _)| format!("{at} is an address of {node}"))
}

/// The floating addresses of a deleted VM's forwards that other machines have got since, each with a sentence.
pub(super) async fn lost_addresses(
    app: &App,
    caller: &Caller,
    former: Vec<Forward>,
) -> Result<BTreeMap<Ipv4Addr, String>, Failure> {
    let mut addresses: BTreeSet<_> = former.iter().filter_map(|forward| forward.at).collect();
    let (present, forwards) =
        app.consensus.read(move |view| Ok((view.forwards()?, Forwards::of(view, former)?))).await?;
    addresses.retain(|at| !present.iter().any(|forward| forward.at == Some(*at)));
    let observed = app.observed();
    let mut lost = BTreeMap::new();
    let mut questions = Vec::new();
    for at in addresses {
        lost.extend(as_own_address(&forwards, &observed, at).map(|found| (at, found)));
        // If no host can ask now, the one that takes the address does.
        let (asked, _) = hosts_for_address(&forwards, &observed, at).unwrap_or_default();
        for (node, _) in asked {
            let query = ObstacleQuery { at: Some(at), ..ObstacleQuery::default() };
            questions.push(async move { Some((at, ask(app, caller, node, query).await?.found?)) });
        }
    }
    lost.extend(join_all(questions).await.into_iter().flatten());
    Ok(lost)
}

fn hosts_for_ports<'a>(
    forwards: &'a Forwards,
    observed: &'a Observed,
    forward: &Forward,
) -> Result<Asked<'a>, Failure> {
    let all = forwards.networks(observed).flat_map(|(.., host)| &host.addresses).map(|own| own.addr());
    let (open, closed): (Vec<_>, Vec<_>) = all.partition(|own| forward.opens(*own));
    let closed = Vec::from_iter(closed.iter().map(Ipv4Addr::to_string)).join(", ");
    let remedy =
        "name the networks that may connect: net forward add … --from NETWORK; 0.0.0.0/0 is the whole internet";
    if open.is_empty() && !closed.is_empty() {
        return Err(conflict(ProblemCode::Invalid, format!("the hosts have only global addresses: {closed}"), remedy));
    }
    let warning = (!closed.is_empty()).then(|| format!("it stays closed at the global addresses {closed}; {remedy}"));
    let live = forwards.networks(observed).filter(|(id, ..)| observed.alive(*id).is_some());
    Ok((live.map(|(id, name, _)| (id, name)).collect(), Vec::from_iter(warning)))
}

/// None if the host does not answer.
async fn ask(app: &App, caller: &Caller, node: NodeId, query: ObstacleQuery) -> Option<ForwardObstacle> {
    if node == app.node {
        return own_obstacle(app, caller, query).await.ok();
    }
    list_of(app, caller, node, &paths::queried(paths::NET_OBSTACLE, &query)).await
}

pub(crate) async fn own_obstacle(app: &App, caller: &Caller, query: ObstacleQuery) -> Result<ForwardObstacle, Failure> {
    let ObstacleQuery { ports, global, at } = query;
    if ports.is_none() && at.is_none() {
        return Err(Failure::Query("give ports or at".to_owned()));
    }
    let from = global.then(Default::default).into_iter().collect();
    let forward = Forward { target: ForwardTarget::Labels(Default::default()), at, ports, from };
    let (actor, tried) = (caller.actor.clone(), forward.clone());
    propose::dry_run(&app.consensus, &caller.scope, move |view| view.try_grant(&actor, &tried)).await?;
    let holders = at.map(|at| app.observed().macs_of_holders(at, &BTreeSet::new())).unwrap_or_default();
    let found = app.hardware.forward_obstacle(forward, holders).await.map_err(|why| {
        tracing::warn!(why, "could not check the ports or the address of a forward");
        ControlError::Internal("the host's networks could not be examined")
    })?;
    Ok(ForwardObstacle { found })
}

/// Warnings about a forward by label: it may have no VMs, or those of a team that has chosen the labels itself.
async fn of_labels(app: &App, caller: &Caller, forward: &Forward) -> Result<Vec<String>, Failure> {
    let ForwardTarget::Labels(labels) = &forward.target else { return Ok(Vec::new()) };
    let (mut vms, mut tokens) = app.consensus.read(|view| Ok((view.vms_brief()?, view.api_tokens()?))).await?;
    let has_passive = vms.iter().any(|brief| {
        brief.vm.spec.passive && caller.scope.has(&brief.vm.spec.labels) && brief.vm.spec.labels.contains_all(labels)
    });
    vms.retain(|brief| forward.reaches(&brief.vm));
    if vms.is_empty() && has_passive {
        return Ok(vec![format!("only passive VMs have {}: waifuctl set VM --passive no", forward.target)]);
    }
    if vms.is_empty() {
        return Ok(vec![format!("no VM has {} yet", forward.target)]);
    }
    tokens.retain(|token| caller.scope.is_whole() && token.role >= Role::Operator && !token.scope.has(labels));
    let warning = |vm: &Vm| {
        let scope = &tokens.iter().find(|token| token.scope.has(&vm.spec.labels))?.scope;
        Some(format!("it reaches {}, whose labels the holder of a token for {scope} may have chosen", vm.name))
    };
    Ok(vms.iter().filter_map(|brief| warning(&brief.vm)).collect())
}
