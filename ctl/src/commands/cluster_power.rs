//! `cluster update`, `cluster reboot` and `cluster shutdown`. The nodes do the work, so it goes on if this command is interrupted.

use crate::{
    complete, confirm,
    context::Context,
    exit::{self, Failure},
    time::{parse_span, short_span},
    views::power::Step,
    wait,
};
use std::{collections::BTreeMap, time::Duration};
use waifud_api::{
    client::{Answer, ClientError},
    exit::Exit,
    filter::Filter,
    migration::MigrateQuery,
    power::{Reboot, RebootHost, RebootQuery, Shutdown, ShutdownQuery, UpdateQuery},
    problem::NodeEvidence,
};
use waifud_model::{
    name::NodeName,
    reboot::TurnPhase,
    storage::Times,
    vm::{Desired, Phase},
};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// How long a host may take to go off after the deadline of a shutdown.
const GOES_OFF_WITHIN: Duration = Duration::from_secs(30);
/// What a host has behind it when it enters a phase. The first is only for updates.
const REACHED: [(TurnPhase, &str); 4] = [
    (TurnPhase::Emptying, "is updated, and needs a reboot"),
    (TurnPhase::Rebooting, "is going down"),
    (TurnPhase::Refilling, "is back"),
    (TurnPhase::Done, "is done"),
];

#[derive(Debug, clap::Args)]
pub(crate) struct RebootArgs {
    /// The nodes in their order [default: all]
    #[arg(value_name = "NODE", add = complete::nodes())]
    nodes: Vec<NodeName>,
    /// Only the hosts with a new kernel, or with /run/reboot-required
    #[arg(long)]
    if_needed: bool,
    /// Shut down the guests that cannot move live, and start them on another host
    #[arg(long)]
    restart: bool,
    /// Let the guests that cannot move shut down with their host
    #[arg(long)]
    stop: bool,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Cancel the reboot instead, or dismiss one that has stopped
    #[arg(long, conflicts_with_all = ["nodes", "if_needed", "restart", "stop", "dry_run"])]
    cancel: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct UpdateArgs {
    /// The nodes in their order [default: all]
    #[arg(value_name = "NODE", add = complete::nodes())]
    nodes: Vec<NodeName>,
    /// Empty, reboot and refill each host that then has a new kernel, or /run/reboot-required
    #[arg(long)]
    reboot_if_needed: bool,
    /// For that, shut down the guests that cannot move live, and start them on another host
    #[arg(long, requires = "reboot_if_needed")]
    restart: bool,
    /// For that, let the guests that cannot move shut down with their host
    #[arg(long, requires = "reboot_if_needed")]
    stop: bool,
    /// Begin at the next such time in the cluster's time zone, such as 'sun 04:00'. It happens once
    #[arg(long, value_name = "TIME")]
    at: Option<Times>,
    /// Only show the plan
    #[arg(long)]
    dry_run: bool,
    /// Cancel the update instead, or dismiss one that has stopped
    #[arg(long, conflicts_with_all = ["nodes", "reboot_if_needed", "at", "dry_run"])]
    cancel: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShutdownArgs {
    /// Force the remaining guests off in time for the hosts to begin powering off by then
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_span)]
    within: Duration,
    /// Wait for the answering host to go off. Exits with 7 if the shutdown is cancelled, and with 6 if it is still on after the time
    #[arg(long, conflicts_with = "dry_run")]
    until_off: bool,
    /// Only show which hosts would go off
    #[arg(long)]
    dry_run: bool,
    /// Let the hosts that are still on start their guests again
    #[arg(long, conflicts_with_all = ["within", "until_off", "dry_run"])]
    cancel: bool,
}

fn joined<'a>(names: impl IntoIterator<Item = &'a NodeName>, between: &str) -> String {
    Vec::from_iter(names.into_iter().map(NodeName::as_str)).join(between)
}

pub(super) async fn reboot(context: &Context, args: RebootArgs) -> Result<(), Failure> {
    let RebootArgs { nodes, if_needed, restart, stop, dry_run, cancel } = args;
    if cancel {
        return cancel_reboot(context).await;
    }
    let ask = async |nodes, dry_run| {
        context.client.reboot_cluster(&RebootQuery { nodes, if_needed, restart, stop, dry_run }).await
    };
    in_turn(context, &nodes, Guests { restart, stop }, dry_run, ask).await
}

pub(super) async fn update(context: &Context, args: UpdateArgs) -> Result<(), Failure> {
    let UpdateArgs { nodes, reboot_if_needed, restart, stop, at, dry_run, cancel } = args;
    if cancel {
        return cancel_reboot(context).await;
    }
    let ask = async |nodes, dry_run| {
        let at = at.map(|at| at.to_string());
        context.client.update_cluster(&UpdateQuery { nodes, reboot_if_needed, restart, stop, at, dry_run }).await
    };
    in_turn(context, &nodes, Guests { restart, stop }, dry_run, ask).await
}

/// What may happen to guests that cannot move live.
struct Guests {
    restart: bool,
    stop: bool,
}

/// `ask` gets the names of the nodes, and whether it only plans.
async fn in_turn(
    context: &Context,
    nodes: &[NodeName],
    Guests { restart, stop }: Guests,
    dry_run: bool,
    ask: impl AsyncFn(String, bool) -> Result<Answer<Reboot>, ClientError>,
) -> Result<(), Failure> {
    let plan = context.value(ask(joined(nodes, ","), true).await?);
    let (steps, obstacles) = steps(context, &plan, restart).await?;
    if !steps.is_empty() || context.out.has_format() {
        context.out.list(&steps)?;
    }
    plan.notes.iter().chain(&obstacles).for_each(|note| context.hint(note));
    if !obstacles.is_empty() && !stop {
        let elsewhere = if restart { "" } else { "; --restart starts them on another host, where that is possible" };
        let remedy = format!("remove the causes, or let those guests shut down with their host: --stop{elsewhere}");
        return Err(Failure::ended(
            Exit::Failed,
            format!("no host is {}, because some VMs cannot move", done(&plan)),
            remedy,
        ));
    }
    let begins_at = plan.update.and_then(|update| update.begins_at);
    begins_at.inspect(|at| context.hint(&format!("it begins at {at}, once")));
    if dry_run || steps.is_empty() {
        return Ok(());
    }
    let nodes = || steps.iter().map(|step| &step.node);
    let verb = if plan.update.is_some() { "Update" } else { "Reboot" };
    confirm::agree(context, &format!("{verb} {}?", joined(nodes(), ", then "))).await?;
    // Exactly the hosts that were shown.
    let begun = context.value(wait::accepted(ask(joined(nodes(), ","), false)).await?);
    if context.wait && begins_at.is_none() {
        return follow(context, begun).await;
    }
    context.hint("to follow it:  waifuctl cluster status");
    Ok(())
}

const fn done(of: &Reboot) -> &'static str {
    if of.update.is_some() { "updated" } else { "rebooted" }
}

async fn cancel_reboot(context: &Context) -> Result<(), Failure> {
    let last = context.value(wait::accepted(context.client.cancel_reboot()).await?);
    let Some(RebootHost { node, phase, .. }) = last.open().next() else {
        context.hint("no host is being rebooted or updated");
        return Ok(());
    };
    let (noun, is) = (last.noun(), |known: TurnPhase| *phase == known.to_string());
    let rest = match last.stopped {
        Some(_) => {
            context.progress.done(&format!("the stopped {noun} is dismissed"), "");
            return Ok(());
        }
        None if is(TurnPhase::Waiting) => String::new(),
        None if is(TurnPhase::Updating) => format!("apt on {node} runs to its end"),
        None if is(TurnPhase::Rebooting) => format!("{node} is going down already"),
        None => "VMs that have left their host return".to_owned(),
    };
    context.progress.done(&format!("the {noun} is cancelled"), &rest);
    Ok(())
}

/// What happens to the running VMs of each host, and why some cannot move.
async fn steps(context: &Context, plan: &Reboot, restart: bool) -> Result<(Vec<Step>, Vec<String>), Failure> {
    let mut vms = context.value(context.client.vms(&Filter::default()).await?);
    vms.retain(|vm| vm.phase == Phase::Live && vm.desired != Desired::Stopped && vm.status.migration.is_none());
    vms.retain(|_| plan.update.is_none_or(|update| update.reboot_if_needed));
    vms.sort_by_key(|vm| vm.failover.is_manual());
    let nodes = context.value(context.client.nodes().await?);
    let query = MigrateQuery { restart_if_needed: restart, dry_run: true, ..MigrateQuery::default() };
    let (mut steps, mut obstacles) = (Vec::new(), Vec::new());
    for host in &plan.hosts {
        let mut step = Step::of(host);
        let is_cordoned = nodes.iter().any(|node| node.name == host.node && node.cordoned && !node.evacuated);
        // The VMs of the earlier hosts are back by then.
        let client = context.client.clone().planning();
        for vm in vms.iter().filter(|vm| vm.node == host.node) {
            let why: Vec<_> = match client.migrate_vm(&vm.name, &query).await.map(|answer| answer.value) {
                _ if is_cordoned => vec![format!("{} is cordoned", host.node)],
                Ok(plan) if plan.to.is_some() => {
                    if plan.mode == "restart" { &mut step.restarts } else { &mut step.moves }.push(vm.name.clone());
                    continue;
                }
                Ok(plan) => plan.obstacles.iter().map(|one| format!("{} ({})", one.why, one.remedy)).collect(),
                Err(error) if matches!(error.exit(), Exit::Failed | Exit::Usage | Exit::Conflict) => {
                    vec![error.to_string()]
                }
                Err(error) => return Err(error.into()),
            };
            step.stays.push(vm.name.clone());
            obstacles.extend(why.iter().map(|why| format!("{} cannot move: {why}", vm.name)));
        }
        steps.push(step);
    }
    Ok((steps, obstacles))
}

/// The node that answers may be the one that reboots, so this waits for any answer without a limit.
async fn follow(context: &Context, begun: Reboot) -> Result<(), Failure> {
    let (noun, is_update) = (begun.noun(), begun.update.is_some());
    let mut clock = context.progress.phase(if is_update { "updating hosts" } else { "rebooting hosts" });
    let mut shown: BTreeMap<_, _> = begun.hosts.iter().map(|host| (host.node.clone(), host.phase.clone())).collect();
    let reached = &REACHED[usize::from(!is_update)..];
    let ended = async {
        loop {
            match context.client.cluster_reboot().await {
                // A node that has just booted may not have this reboot yet.
                Ok(Answer { value, freshness }) if value.id != begun.id && freshness.stale.is_none() => {
                    return Err(Failure::ended(Exit::Failed, format!("the {noun} was cancelled"), "waifuctl events"));
                }
                Ok(Answer { value: now, .. }) if now.id == begun.id => {
                    for RebootHost { node, phase, .. } in &now.hosts {
                        let is_new = shown.insert(node.clone(), phase.clone()).as_ref() != Some(phase);
                        if let Some((_, text)) = reached.iter().find(|(of, _)| is_new && of.to_string() == *phase) {
                            clock.step(&format!("{node} {text}"), "");
                        }
                    }
                    if let Some(why) = &now.stopped {
                        return Err(Failure::ended(
                            Exit::Failed,
                            format!("the {noun} has stopped: {why}"),
                            now.remedy(),
                        ));
                    }
                    if now.open().next().is_none() {
                        return Ok(());
                    }
                }
                Ok(_) | Err(ClientError::Unreachable(_) | ClientError::Unanswered(_)) => {}
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    tokio::select! {
        ended = ended => ended?,
        () = wait::given_up(context) => {
            let remedy = format!("waifuctl cluster status shows it, and waifuctl cluster {noun} --cancel ends it");
            return Err(Failure::ended(Exit::TimedOut, format!("stopped waiting; the {noun} continues"), remedy));
        }
    }
    clock.done(&format!("the hosts are {}", done(&begun)), "");
    Ok(())
}

pub(super) async fn shut_down(
    context: &Context,
    ShutdownArgs { within, until_off, dry_run, cancel }: ShutdownArgs,
) -> Result<(), Failure> {
    if cancel {
        let Shutdown { nodes, left_out } = context.value(wait::accepted(context.client.cancel_shutdown()).await?);
        left_out.iter().for_each(|NodeEvidence { node, .. }| {
            context.hint(&format!("{node} does not answer; it may be off already"))
        });
        context.progress.done(&format!("staying on: {}", joined(&nodes, ", ")), "");
        return Ok(());
    }
    let mut query = ShutdownQuery { within: Some(within.as_secs().try_into().unwrap_or(u32::MAX)), dry_run: true };
    let show = |Shutdown { nodes, left_out }: &Shutdown| {
        left_out
            .iter()
            .for_each(|NodeEvidence { node, reason }| context.hint(&format!("{node} is left out: {reason}")));
        match nodes.is_empty() {
            true => Err(Failure::ended(Exit::Failed, "no host can be shut down", "see [node] poweroff_command")),
            false => Ok(joined(nodes, ", ")),
        }
    };
    if dry_run || !context.yes {
        let plan = context.value(context.client.shut_down_cluster(&query).await?);
        let nodes = show(&plan)?;
        if dry_run {
            context.hint(&format!("would stop all guests, and power off {nodes}"));
            return Ok(());
        }
        confirm::agree(context, &format!("Stop all guests, and power off {nodes}?")).await?;
    }
    query.dry_run = false;
    // Afterwards, this host may be off too soon to answer.
    let here = context.value(context.client.cluster().await?).answered_by;
    let begun = match wait::accepted(context.client.shut_down_cluster(&query)).await {
        // A script must not take a refusal for a cancellation.
        Err(refusal) if until_off && refusal.exit() == Exit::Conflict => {
            exit::report(&refusal, context.terminal);
            return Err(Failure::Reported(Exit::Failed));
        }
        answer => context.value(answer?),
    };
    context.progress.done(&format!("shutting down: {}", show(&begun)?), &format!("within {}", short_span(within)));
    if !begun.nodes.contains(&here) {
        if until_off {
            // The caller will power this host off, and then its UPS cuts the power of the others.
            tokio::time::sleep(within).await;
        }
        return Err(Failure::ended(Exit::Partly, format!("{here} stays on"), "see its [node] poweroff_command"));
    }
    if until_off { Err(still_on(context, &here, within).await) } else { Ok(()) }
}

/// Returns only if the host does not go off, which would end this program.
async fn still_on(context: &Context, here: &NodeName, within: Duration) -> Failure {
    let ended = async {
        loop {
            // Its daemon ends before the host does, or may restart.
            if let Ok(Answer { value: status, .. }) = context.client.cluster().await
                && status.answered_by == *here
                && !status.advice.iter().any(|advice| advice.code == "shutting_down")
            {
                return match status.advice.into_iter().find(|advice| advice.code == "shutdown_failed") {
                    Some(failed) => (Exit::Failed, failed.message),
                    None => (Exit::Conflict, "the shutdown was cancelled".to_owned()),
                };
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    let ended = tokio::time::timeout(context.timeout.unwrap_or(within + GOES_OFF_WITHIN), ended).await;
    let (exit, message) = ended.unwrap_or_else(|_| (Exit::TimedOut, format!("{here} is still on")));
    Failure::ended(exit, message, "waifuctl cluster status")
}
