//! Adds and deletes forwards. The state cannot know what hosts listen on, or who else is in their LAN, so the live hosts are
//! asked first.

use super::{closed_forwards, vm_change::find};
use crate::{
    app::{
        App,
        shared_answers::{self, Question},
    },
    caller::Caller,
    problem::{Failure, conflict},
    request::forward::list_of,
    view,
};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};
use waifud_api::{
    forward::{self as wire, ForwardCreate, ForwardCreateQuery, ForwardObstacle, ObstacleQuery},
    paths,
    problem::ProblemCode,
};
use waifud_consensus::state::{ReadError, View};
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
    ipv6,
    name::NodeName,
    scope::Scope,
    token::Role,
    vm::Vm,
};

/// How many hosts ask their LAN for a new floating address. One would do if it answers.
const ASKING_MAX: usize = 2;
/// A block has 128 ports.
const BLOCK_MASK: u16 = 127;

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
            let warnings = check(app, caller, &forward, replace, None).await?;
            let command = ForwardCommand::Add { forward: forward.clone(), replace };
            (if dry_run { Done::unchanged(&app.consensus, ()) } else { commit(app, author, command).await? }, warnings)
        }
    };
    warnings.extend(of_labels(app, caller, &forward).await?);
    // The holder of its address depends on the other forwards there.
    let read = app.consensus.read(move |view| {
        let mut all = forward.at.map(|at| view.forwards_at(at)).transpose()?.unwrap_or_default();
        all.retain(|other| !other.overlaps(&forward));
        Forwards::of(view, [vec![forward], all].concat())
    });
    let (forwards, observed) = (read.await?, app.observed());
    let new = forwards.all.first().ok_or(ControlError::Internal("a forward was lost"))?;
    let shown = view::forward::shown(&forwards, new, &forwards.holders(&observed), &observed, &caller.scope);
    Ok(done.map(|()| wire::Forward { warnings, ..shown }))
}

/// What the state has for a forward that its rule allows.
struct Surroundings {
    /// The forward itself, and the hosts.
    forwards: Forwards,
    /// Whether the cluster already has its ports or its address, so that no host needs to be asked.
    is_ours: bool,
    exists: bool,
    lacks_ipv6: bool,
    closed: Option<ControlError>,
    /// Names the forward whose place it takes. The rule has checked that the caller may manage that one.
    replaces: Option<String>,
}

impl Surroundings {
    fn read(view: &View<'_>, scope: &Scope, new: &Forward, new_vm: Option<Vm>) -> Result<Self, ReadError> {
        let near = new.at.map_or_else(|| view.forwards_overlapping(new), |at| view.forwards_at(at))?;
        let exists = near.contains(new);
        let is_new = new_vm.is_some();
        let mut forwards = Forwards::of(view, vec![new.clone()])?;
        let mut closed = None;
        if let Some(forwarded) = forwards.all.first_mut() {
            forwarded.vms.extend(new_vm.map(Arc::new));
            closed = closed_forwards::refusal(view, scope, forwarded, exists, is_new)?;
        }
        let old = near.iter().find(|old| old.overlaps(new) && old.opening() == new.opening() && *old != new);
        let replaces = Forwards::of(view, Vec::from_iter(old.cloned()))?.all.pop().map(|old| {
            let to = old.named.map_or_else(|| old.forward.target.to_string(), |vm| vm.name.to_string());
            format!("it replaces {}, which led to {to}", old.forward)
        });
        let lacks_ipv6 = new.uses_ipv6() && !view.settings()?.ipv6;
        Ok(Self { forwards, is_ours: !near.is_empty(), exists, lacks_ipv6, closed, replaces })
    }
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
        warnings.extend(check(app, caller, &forward, false, Some(vm)).await?);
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
fn api_ports(app: &App, at: Option<IpAddr>) -> Result<Ports, Failure> {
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

/// Asks the state's rule, then the hosts, and then the firewall. Returns warnings.
async fn check(
    app: &App,
    caller: &Caller,
    forward: &Forward,
    replace: bool,
    new_vm: Option<Vm>,
) -> Result<Vec<String>, Failure> {
    let (Caller { actor, scope, .. }, new) = (caller.clone(), forward.clone());
    let rule = move |view: &View<'_>| match view.try_forward(&actor, &new, replace, new_vm.as_ref())? {
        Ok(()) => Surroundings::read(view, &scope, &new, new_vm).map(Ok),
        Err(reject) => Ok(Err(reject)),
    };
    let Surroundings { forwards, is_ours, exists, lacks_ipv6, closed, replaces } =
        propose::dry_run(&app.consensus, &caller.scope, rule).await?;
    if lacks_ipv6 && !exists {
        return Err(conflict(ProblemCode::Invalid, "IPv6 is switched off".to_owned(), "waifuctl net ipv6 on"));
    }
    let observed = app.observed();
    if let Some(at) = forward.at.filter(|at| is_global(*at) && forward.from.is_empty() && !exists) {
        let all = forward.clients().next().unwrap_or_default();
        let why =
            format!("{at} is a global address, so name the networks that may connect; {all} is the whole internet");
        return Err(field("from", why));
    }
    let (mut asked, mut warnings) = match forward.at {
        Some(at) => hosts_for_address(&forwards, &observed, at)?,
        None => hosts_for_ports(&forwards, &observed, forward)?,
    };
    asked.retain(|_| !is_ours);
    let global = forward.names_clients_of(Ipv4Addr::UNSPECIFIED.into());
    let query = ObstacleQuery { ports: forward.ports, global, ipv6: forward.uses_ipv6(), at: forward.at };
    let answers = join_all(asked.iter().map(|(node, _)| ask_sparingly(app, caller, *node, query))).await;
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
    warnings.extend(replaces);
    closed.map_or(Ok(warnings), |refusal| Err(refusal.into()))
}

/// The hosts to ask, and warnings.
type Asked<'a> = (Vec<(NodeId, &'a NodeName)>, Vec<String>);

fn hosts_for_address<'a>(forwards: &'a Forwards, observed: &'a Observed, at: IpAddr) -> Result<Asked<'a>, Failure> {
    let hosts = || forwards.networks(observed);
    if let Some(found) = as_own_address(forwards, observed, at) {
        return Err(conflict(ProblemCode::InUse, found, "take a free one"));
    }
    if !hosts().any(|(.., host)| host.can_hold(at)) {
        let all =
            hosts().flat_map(|(.., host)| &host.addresses).filter(|own| own.prefix_len() < own.max_prefix_len() - 1);
        let all: BTreeSet<_> = all.map(|own| own.trunc().to_string()).collect();
        let all = Vec::from_iter(all).join(", ");
        return Err(field("at", format!("{at} is no address for a machine in the hosts' networks: {all}")));
    }
    let live = hosts().filter(|(id, _, host)| host.can_hold(at) && observed.alive(*id).is_some());
    let asked: Vec<_> = live.map(|(id, name, _)| (id, name)).take(ASKING_MAX).collect();
    let warning = asked.is_empty().then(|| format!("no host in the network of {at} is alive, so none holds it yet"));
    Ok((asked, Vec::from_iter(warning)))
}

fn as_own_address(forwards: &Forwards, observed: &Observed, at: IpAddr) -> Option<String> {
    let owner = forwards
        .networks(observed)
        .find(|(.., host)| host.addresses.iter().any(|own| Some(own.addr()) == host.completed(at)));
    owner.map(|(_, node, _)| format!("{at} is an address of {node}"))
}

/// The floating addresses of a deleted VM's forwards that other machines have got since, each with a sentence.
pub(super) async fn lost_addresses(
    app: &App,
    caller: &Caller,
    former: Vec<Forward>,
) -> Result<BTreeMap<IpAddr, String>, Failure> {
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
    let (open, mut closed): (Vec<_>, Vec<_>) = all.partition(|own| forward.opens(*own));
    let has_ipv6 = open.iter().any(IpAddr::is_ipv6);
    // Most forwards are meant for one family, so the other is named only if nothing else is left.
    closed.retain(|own| open.is_empty() || (own.is_ipv4() && forward.admits(*own)));
    let whole = if closed.iter().any(IpAddr::is_ipv4) { Default::default() } else { ipv6::ANYWHERE };
    let closed = Vec::from_iter(closed.iter().map(IpAddr::to_string)).join(", ");
    let remedy =
        format!("name the networks that may connect: net forward add … --from NETWORK; {whole} is the whole internet");
    if open.is_empty() && !closed.is_empty() {
        let detail = format!("it would stay closed at all addresses of the hosts: {closed}");
        return Err(conflict(ProblemCode::Invalid, detail, remedy));
    }
    let mut warnings = Vec::from_iter(
        (!closed.is_empty()).then(|| format!("it stays closed at the global addresses {closed}; {remedy}")),
    );
    if open.is_empty() && forwards.networks(observed).next().is_some() {
        warnings
            .push("no host has an IPv4 address; for IPv6, run waifuctl net ipv6 on, and add it with --from".to_owned());
    } else if forward.uses_ipv6() && !has_ipv6 {
        warnings.push("no host has an IPv6 address yet".to_owned());
    }
    let live = forwards.networks(observed).filter(|(id, ..)| observed.alive(*id).is_some());
    Ok((live.map(|(id, name, _)| (id, name)).collect(), warnings))
}

/// Within a batch, a host is first asked about the whole block of the ports. If that is free, its other forwards need no question.
async fn ask_sparingly(app: &App, caller: &Caller, node: NodeId, query: ObstacleQuery) -> Option<ForwardObstacle> {
    if let ObstacleQuery { ports: Some(Ports { outer, protocol, .. }), global, ipv6, at: None } = query {
        let block = PortRange { first: (outer.first & !BLOCK_MASK).max(1), last: outer.last | BLOCK_MASK };
        let ports = Ports { outer: block, protocol, inner: block };
        let is_free = || async move {
            let answer = ask(app, caller, node, ObstacleQuery { ports: Some(ports), ..query }).await;
            answer.is_some_and(|obstacle| obstacle.found.is_none())
        };
        if shared_answers::once(Question::AreFree { node, ports, global, ipv6 }, is_free).await == Some(true) {
            return Some(ForwardObstacle { found: None });
        }
    }
    ask(app, caller, node, query).await
}

/// None if the host does not answer.
async fn ask(app: &App, caller: &Caller, node: NodeId, query: ObstacleQuery) -> Option<ForwardObstacle> {
    if node == app.node {
        return own_obstacle(app, caller, query).await.ok();
    }
    list_of(app, caller, node, &paths::queried(paths::NET_OBSTACLE, &query)).await
}

pub(crate) async fn own_obstacle(app: &App, caller: &Caller, query: ObstacleQuery) -> Result<ForwardObstacle, Failure> {
    let ObstacleQuery { ports, global, ipv6, at } = query;
    if ports.is_none() && at.is_none() {
        return Err(Failure::Query("give ports or at".to_owned()));
    }
    let from = global.then(Default::default).into_iter().chain(ipv6.then_some(ipv6::ANYWHERE)).collect();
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
    let wanted = labels.clone();
    let (mut vms, mut tokens) =
        app.consensus.read(move |view| Ok((view.vms_labelled(&wanted)?, view.api_tokens()?))).await?;
    let has_passive = vms.iter().any(|vm| vm.spec.passive && caller.scope.has(&vm.spec.labels));
    vms.retain(|vm| forward.reaches(vm));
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
    Ok(vms.iter().filter_map(warning).collect())
}
