//! `disk move`: changes the pool of a disk in the VM's record, and waits until its node has moved the disk.

use crate::{
    complete,
    context::Context,
    exit::Failure,
    progress::Phase,
    views::{change, task},
    wait,
};
use std::time::Duration;
use waifud_api::{
    client::{Answer, ClientError, IdempotencyKey},
    exit::Exit,
    snapshot::VmDisks,
    vm::Vm,
    vm_change::VmUpdate,
};
use waifud_model::name::{DiskName, PoolName, VmName};

const LOOK_EVERY: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The VM
    #[arg(add = complete::vms())]
    name: VmName,
    /// The disk [default: the root disk]
    disk: Option<DiskName>,
    /// A pool of the VM's node, as shown by `node show`
    #[arg(long)]
    pool: PoolName,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

impl Args {
    fn is_done(&self, now: &VmDisks) -> bool {
        now.disks.iter().any(|disk| disk.name == self.disk && disk.pool == self.pool)
    }

    fn is_wanted(&self, Vm { hardware, .. }: &Vm) -> bool {
        let pool = self.disk.as_ref().map_or(Some(&hardware.pool), |disk| hardware.disk_pools.get(disk));
        pool.cloned().unwrap_or_default() == self.pool && self.disk.iter().all(|disk| hardware.disks.contains_key(disk))
    }
}

pub(super) async fn run(context: &Context, mut args: Args) -> Result<(), Failure> {
    let vm = context.value(context.client.vm(&args.name).await?);
    // Lists call the root disk so.
    args.disk.take_if(|disk| disk.as_str() == "root" && !vm.hardware.disks.contains_key(disk.as_str()));
    let Args { name, disk, pool, dry_run } = &args;
    let update = match disk {
        Some(disk) => VmUpdate { disk_pools: [(disk.clone(), pool.clone())].into(), ..VmUpdate::default() },
        None => VmUpdate { pool: Some(pool.clone()), ..VmUpdate::default() },
    };
    if *dry_run {
        return context
            .out
            .list(&change::lines(&context.value(context.client.preview_update(name, &update).await?).changes));
    }
    let vm =
        context.value(wait::accepted(context.client.update_vm(name, &update, None, &IdempotencyKey::random())).await?);
    if !context.wait {
        context.hint("to follow it:  waifuctl task list");
        return Ok(());
    }
    let clock = context.progress.phase(&format!("moving a disk of {name}"));
    let now = wait::job(context, follow(context, &args, &clock)).await.map_err(|failure| match failure.exit() {
        Exit::Unreachable => Failure::ended(
            Exit::TimedOut,
            format!("{} does not answer; it moves the disk when it can", vm.node),
            "waifuctl task list",
        ),
        _ => failure,
    })?;
    if !args.is_done(&now) {
        let why = now.problem.map_or_else(
            || "it was cancelled".to_owned(),
            |problem| format!("{problem}; {} tries again every minute", vm.node),
        );
        return Err(Failure::ended(
            Exit::Failed,
            format!("the disk has not moved: {why}"),
            format!("waifuctl node show {}", vm.node),
        ));
    }
    clock.done(&format!("{name} has its {} disk in pool {pool}", disk.as_ref().map_or("root", DiskName::as_str)), "");
    Ok(())
}

/// Waits until the move is done, has failed, or was cancelled.
async fn follow(context: &Context, args: &Args, clock: &Phase) -> Result<Answer<VmDisks>, ClientError> {
    let (name, mut is_first) = (&args.name, true);
    loop {
        let now = context.client.vm_disks(name).await?;
        if args.is_done(&now.value)
            || now.value.problem.is_some()
            || !args.is_wanted(&context.client.vm(name).await?.value)
        {
            return Ok(now);
        }
        if context.terminal.err
            && let Some(running) =
                context.client.tasks().await?.value.iter().find(|task| task.object == format!("vm/{name}"))
        {
            clock.doing(&format!("{} {}: {}", running.kind, running.detail, task::progress(running)));
        }
        if std::mem::take(&mut is_first)
            && context
                .client
                .tasks()
                .await?
                .value
                .iter()
                .any(|task| task.kind == "backup" && task.object == format!("vm/{name}"))
        {
            context.hint(&format!("the move begins when the backup of {name} has ended: waifuctl task list"));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
