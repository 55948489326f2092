//! `failover`: starts VMs on the nodes of their replicas, or on other nodes of their shared pools.

use super::{
    moving::migrate,
    selection::{Selection, VmWord},
};
use crate::{
    complete, confirm,
    context::Context,
    exit::{self, Failure},
    wait::{self, Goal},
};
use waifud_api::{
    exit::Exit,
    filter::Filter,
    migration::{MigrateQuery, Obstacle},
    problem::ProblemCode,
    replica::{FailoverPlan, FailoverQuery},
    vm::Vm,
};
use waifud_model::{
    labels::Label,
    name::{NodeName, VmName},
    vm::Phase,
};

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl failover --from-node n1 --dry-run
  waifuctl failover --from-node n1
  waifuctl failover db-1")]
pub(crate) struct Args {
    /// Names of VMs, or patterns such as 'web-*'
    #[arg(required_unless_present_any = ["label", "from_node"], value_name = "NAME", add = complete::vms())]
    names: Vec<VmWord>,
    /// The VMs with this label
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<Label>,
    /// All VMs of this node that have a replica or are on Ceph or NFS
    #[arg(long, value_name = "NODE", conflicts_with_all = ["names", "label"], add = complete::nodes())]
    from_node: Option<NodeName>,
    /// The node for VMs on Ceph or NFS [default: chosen by placement]
    #[arg(long, value_name = "NODE", add = complete::nodes())]
    to: Option<NodeName>,
    /// Do without the VM's node even if it answers, as when its disk has failed, or if its guest still reaches its pool
    #[arg(long)]
    force: bool,
    /// Only show what would be lost
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(context: &Context, args: Args) -> Result<(), Failure> {
    let Args { mut names, label, from_node, to, force, dry_run } = args;
    if let Some(node) = &from_node {
        names = replicated_on(context, node).await?;
    }
    let plan = async |name: &VmName| {
        context.client.follow(&context.value(context.client.vm(name).await?));
        let query = FailoverQuery { to: to.clone(), force, dry_run: true };
        let plan = wait::job(context, context.client.fail_over(name, query)).await?;
        for Obstacle { why, remedy } in &plan.obstacles {
            if plan.owner_answers && !force {
                // An obstacle on the target would also stop a forced failover, after that has ended the guest.
                let forced = FailoverQuery { to: to.clone(), force: true, dry_run: true };
                let forced = wait::job(context, context.client.fail_over(name, forced)).await;
                let remedy = match forced.is_ok_and(|forced| forced.obstacles.is_empty()) {
                    true => format!(
                        "{remedy}. If {} cannot run it, do without that node: waifuctl failover {name} --force",
                        plan.from
                    ),
                    false => remedy.clone(),
                };
                return Err(Failure::ended(Exit::Failed, format!("{name} cannot move: {why}"), remedy));
            }
            context.hint(&format!("warning: {name} may not start: {why}"));
        }
        Ok(vec![plan])
    };
    let (mut plans, mut ends) = Selection::new(names, label, false).each(context, plan).await?;
    plans.iter_mut().for_each(|plan| plan.owner_answers &= !force);
    if !plans.is_empty() {
        context.out.list(&plans)?;
    }
    let (planned, lossy): (Vec<_>, Vec<_>) = plans.iter().partition(|plan| plan.owner_answers);
    // A failover must not depend on this list.
    let backups = context.client.backup_status().await.map(|answer| answer.value).unwrap_or_default();
    for FailoverPlan { vm, undone, at, .. } in &lossy {
        undone.iter().for_each(|change| context.hint(&format!("{vm}: {change}")));
        let newest =
            backups.iter().find(|status| status.vm.as_ref() == Some(vm)).and_then(|status| status.newest.as_ref());
        if newest.zip(*at).is_some_and(|(backup, at)| backup.created_at > at) {
            context.hint(&format!("{vm} has a backup that is newer than its replica:  waifuctl backup restore {vm}"));
        }
    }
    if dry_run {
        for FailoverPlan { vm, .. } in lossy.iter().filter(|plan| plan.still_runs && !force) {
            let wait = "wait half a minute on Ceph, or for the lease of an NFS server";
            context.hint(&format!("{vm} would be refused while its guest reaches its pool; {wait}, or add --force"));
        }
        return wait::ended(&ends);
    }
    if let Some(node) = from_node.filter(|_| !planned.is_empty()) {
        confirm::agree(context, &format!("{node} answers. Shut these VMs down there, and start them elsewhere?"))
            .await?;
    }
    if force && lossy.iter().any(|plan| plan.still_runs) {
        confirm::agree(context, "A guest that still runs is cut off from its disks, as in a power cut. Go on?").await?;
    }
    if lossy.iter().any(|plan| !plan.on_ceph) {
        let question = "What the guests wrote since then is lost until their old node returns, and they may still run \
                        there. Switch that machine off if you can. Start the replicas?";
        confirm::agree(context, question).await?;
    }
    let mut begun = Vec::new();
    for plan in lossy {
        match fail_over(context, plan, FailoverQuery { to: to.clone(), force, dry_run }).await {
            Ok(vm) => begun.push(vm),
            Err(failure) if failure.problem().is_some_and(|problem| problem.code == ProblemCode::NoQuorum) => {
                return Err(lacks_quorum(&failure, plan));
            }
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    for plan in planned {
        let query = MigrateQuery { to: Some(plan.to.clone()), restart: true, ..MigrateQuery::default() };
        ends.extend(
            migrate(context, &plan.vm, &query).await.err().map(|failure| exit::report(&failure, context.terminal)),
        );
    }
    for vm in begun.into_iter().filter(|_| context.wait) {
        match wait::until(context, vm, Goal::Settled, |_| ()).await {
            Ok(vm) => context.progress.done(&format!("{} is on {}", vm.name, vm.node), &vm.status.state.to_string()),
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    wait::ended(&ends)
}

async fn replicated_on(context: &Context, node: &NodeName) -> Result<Vec<VmWord>, Failure> {
    let owner = context.value(context.client.node(node).await?);
    let mut vms = context.value(context.client.vms(&Filter::default()).await?);
    vms.retain(|vm| vm.node == *node && vm.phase == Phase::Live);
    let (with, without): (Vec<_>, Vec<_>) =
        vms.into_iter().partition(|vm| vm.status.replica.is_some() || vm.hardware.is_all_shared(&owner));
    for Vm { name, .. } in without {
        context.hint(&format!(
            "{name} has no replica; if {node} is lost, and {name} has a backup:  waifuctl backup restore {name}"
        ));
    }
    if with.is_empty() {
        return Err(Failure::ended(
            Exit::NotFound,
            format!("no VM on {node} has a replica or is on Ceph or NFS"),
            "waifuctl list",
        ));
    }
    Ok(with.into_iter().map(|vm| VmWord::Name(vm.name)).collect())
}

async fn fail_over(context: &Context, plan: &FailoverPlan, query: FailoverQuery) -> Result<Vm, Failure> {
    wait::job(context, context.client.fail_over(&plan.vm, query)).await?;
    Ok(context.value(context.client.vm(&plan.vm).await?))
}

fn lacks_quorum(failure: &Failure, FailoverPlan { vm, from, to, .. }: &FailoverPlan) -> Failure {
    let message = format!("the failover of {vm} cannot be recorded, because too few of the nodes that vote are up");
    let remedy = format!(
        "if {from} stays off, run on {to}: systemctl stop waifud && waifud recover && systemctl start waifud; then repeat \
         this command"
    );
    Failure::ended(failure.exit(), message, remedy)
}
