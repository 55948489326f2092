//! `start`, `stop`, `reboot`, `pause` and `resume`, each for one or more VMs.

use super::selection::{Selection, listed};
use crate::{
    confirm,
    context::Context,
    exit::{self, Failure},
    output::parse_span,
    views::address,
    wait::{self, Goal},
};
use std::time::{Duration, Instant};
use waifud_api::{
    client::{Answer, ClientError, IdempotencyKey},
    exit::Exit,
    template::TemplateSelector,
    vm::Vm,
    vm_change::VmUpdate,
};
use waifud_model::{name::VmName, observed::VmState};

/// The arguments of `start`, `pause` and `resume`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
}

/// The arguments of `stop` and `reboot`.
#[derive(Debug, clap::Args)]
pub(crate) struct OffArgs {
    #[command(flatten)]
    selection: Selection,
    /// Power off immediately; data that the guest has not written to disk is lost
    #[arg(short, long, conflicts_with = "grace")]
    force: bool,
    /// Power off if the guest has not shut down after this time: 90s, 10m [default: never]
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    grace: Option<Duration>,
}

impl OffArgs {
    /// The grace period in seconds, as the API expects it. The API refuses values above its limit.
    fn grace(&self) -> Option<u32> {
        if self.force {
            return Some(0);
        }
        self.grace.map(|time| u32::try_from(time.as_secs()).unwrap_or(u32::MAX))
    }
}

#[derive(Debug, Clone, Copy)]
enum Verb {
    Start,
    Stop(Option<u32>),
    Reboot(Option<u32>),
    Pause,
    Resume,
}

/// After this time a hint says that the guest may not shut down at all.
const SLOW_GUEST: Duration = Duration::from_secs(10);

impl Verb {
    /// Whether the guest is asked to shut down by itself.
    const fn asks_guest(self) -> bool {
        !matches!(self, Self::Stop(Some(0)) | Self::Reboot(Some(0)) | Self::Start | Self::Pause | Self::Resume)
    }

    /// Whether guests lose data that they have not written to disk.
    const fn loses_data(self) -> bool {
        matches!(self, Self::Stop(Some(0)) | Self::Reboot(Some(0)))
    }

    /// How long it takes at most until the guest is powered off, if that was asked for.
    fn grace(self) -> Duration {
        match self {
            Self::Stop(Some(seconds)) | Self::Reboot(Some(seconds)) => Duration::from_secs(seconds.into()),
            _ => Duration::ZERO,
        }
    }

    const fn command(self) -> &'static str {
        if matches!(self, Self::Reboot(_)) { "waifuctl reboot" } else { "waifuctl stop" }
    }

    async fn ask(self, context: &Context, name: &VmName) -> Result<Answer<Vm>, ClientError> {
        let client = &context.client;
        match self {
            Self::Start => client.start_vm(name).await,
            Self::Stop(grace) => client.stop_vm(name, grace).await,
            Self::Reboot(grace) => client.reboot_vm(name, grace).await,
            Self::Pause => client.pause_vm(name).await,
            Self::Resume => client.resume_vm(name).await,
        }
    }

    const fn goal(self) -> Goal {
        match self {
            Self::Start | Self::Reboot(_) | Self::Resume => Goal::Running,
            Self::Stop(_) => Goal::Stopped,
            Self::Pause => Goal::Paused,
        }
    }

    const fn progress_texts(self) -> ProgressTexts {
        match self {
            Self::Start => ProgressTexts { doing: "starting", done: "is running" },
            Self::Stop(_) => ProgressTexts { doing: "stopping", done: "is stopped" },
            Self::Reboot(_) => ProgressTexts { doing: "rebooting", done: "is running again" },
            Self::Pause => ProgressTexts { doing: "pausing", done: "is paused" },
            Self::Resume => ProgressTexts { doing: "resuming", done: "is running again" },
        }
    }
}

/// The words for an operation in progress, and for its result.
struct ProgressTexts {
    doing: &'static str,
    done: &'static str,
}

pub(crate) async fn start(context: &Context, args: &Args) -> Result<(), Failure> {
    each(context, &args.selection, Verb::Start).await
}

pub(crate) async fn stop(context: &Context, args: &OffArgs) -> Result<(), Failure> {
    each(context, &args.selection, Verb::Stop(args.grace())).await
}

pub(crate) async fn reboot(context: &Context, args: &OffArgs) -> Result<(), Failure> {
    each(context, &args.selection, Verb::Reboot(args.grace())).await
}

pub(crate) async fn pause(context: &Context, args: &Args) -> Result<(), Failure> {
    each(context, &args.selection, Verb::Pause).await
}

pub(crate) async fn resume(context: &Context, args: &Args) -> Result<(), Failure> {
    each(context, &args.selection, Verb::Resume).await
}

/// `cd boot`.
pub(crate) async fn boot_from_cd(
    context: &Context,
    name: &VmName,
    cd: Option<TemplateSelector>,
    force: bool,
) -> Result<(), Failure> {
    if cd.is_some() {
        let update = VmUpdate { cd: Some(cd), ..VmUpdate::default() };
        wait::accepted(context.client.update_vm(name, &update, None, &IdempotencyKey::random())).await?;
    }
    let grace = force.then_some(0);
    let vm = context.value(wait::accepted(context.client.boot_vm_from_cd(name, grace)).await?);
    settle(context, vm, Verb::Reboot(grace)).await?;
    context.hint(&format!("{name} boots from its CD:  waifuctl vnc {name}"));
    Ok(())
}

/// Sends all requests before waiting for the first, so that the VMs stop or start at the same time.
async fn each(context: &Context, selection: &Selection, verb: Verb) -> Result<(), Failure> {
    let selected = selection.find(context).await?;
    let is_single = selected.is_single();
    if verb.loses_data() && selected.by_query && !selected.names.is_empty() {
        let vms = listed(&selected.names);
        confirm::agree(context, &format!("Power off {vms}? Data that a guest has not written to disk is lost."))
            .await?;
    } else {
        selected.announce(context);
    }
    let (names, mut ends) = (selected.names, selected.ends);
    let mut asked = Vec::new();
    for name in &names {
        match wait::accepted(verb.ask(context, name)).await {
            Ok(answer) => asked.push(context.value(answer)),
            Err(failure) if selection.allows(context, name, &failure) => ends.push(Exit::Done),
            Err(failure) if is_single => return Err(failure),
            Err(failure) => ends.push(exit::report(&failure, context.terminal)),
        }
    }
    for vm in asked {
        ends.push(match settle(context, vm, verb).await {
            Ok(()) => Exit::Done,
            Err(failure) if is_single => return Err(failure),
            Err(failure) => exit::report(&failure, context.terminal),
        });
    }
    wait::ended(&ends)
}

async fn settle(context: &Context, vm: Vm, verb: Verb) -> Result<(), Failure> {
    let goal = verb.goal();
    if !context.wait {
        context.hint(&goal.follow(&vm.name));
        return Ok(());
    }
    let ProgressTexts { doing, done } = verb.progress_texts();
    let clock = context.progress.phase(&format!("{doing} {}", vm.name));
    let (begun, mut hinted) = (Instant::now(), false);
    let timeout = context.timeout.unwrap_or(wait::timeout(context) + verb.grace());
    let vm = wait::until_within(context, vm, goal, timeout, |vm| {
        let is_asked =
            vm.status.state == VmState::Stopping || (vm.status.state == VmState::Running && vm.status.pending);
        if !hinted && verb.asks_guest() && is_asked && begun.elapsed() >= SLOW_GUEST {
            hinted = true;
            context.hint(&format!(
                "the guest of {} has not shut down yet. To power it off now: {} --force {}",
                vm.name,
                verb.command(),
                vm.name
            ));
        }
    })
    .await?;
    clock.done(&format!("{} {done}", vm.name), &address::of(&vm));
    Ok(())
}
