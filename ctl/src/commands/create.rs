//! `create`: creates VMs from a template or a container image, on a given node or where the cluster places them.

use super::{create_args, image_args, new_app, reach, shared_args::FirmwareArg};
use crate::{
    app::{self, Project},
    context::Context,
    documents::Sources,
    exit::{self, Failure},
    output::{Out, short_span},
    progress::Phase,
    shell::SshOptions,
    views::{
        address,
        placement::{preview, reasons},
    },
    wait::{self, Goal, TimeLimit, cloud_init_done, inside},
};
use std::{
    path::PathBuf,
    time::{Duration, Instant},
};
use waifud_api::{
    client::IdempotencyKey,
    exit::Exit,
    problem::ProblemCode,
    vm::{Fetching, StatedDefaults, Vm, VmCreate},
};
use waifud_model::{
    cloud_init::Datasource,
    hardware::{BootDevice, Firmware, GuestOs},
    name::VmName,
    observed::VmState,
    size::ByteSize,
    vm,
};

/// How long to wait for a guest to become reachable without `--timeout`: a stock image on emulated CPUs takes a minute or two.
const GUEST: Duration = Duration::from_secs(180);

/// How long to measure before estimating the rest: the first blocks come from memory, or wait for a connection.
const STEADY: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
#[group(skip)]
#[command(mut_args = image_args::image_or_template, before_help = "Examples:
  waifuctl create -t debian-12 -n web-1 -c 2 -m 4G --ssh-key ~/.ssh/id_ed25519.pub
  waifuctl create -t debian-12 -n site -u nginx.yaml --forward 8080:80
  waifuctl create -n wiki --image ghcr.io/x/y:2 -v data:/data -p 8080:80
  waifuctl create -t debian-12 -n web -u cloud-config.yaml --count 3
  waifuctl create -t debian-12 --ssh-key ~/.ssh/id_ed25519.pub --wait cloud-init --timeout 15m
  waifuctl create -t debian-12 -n gw -u - --network-config net.yaml --imds v2 < cloud-config.yaml
  waifuctl create -t debian-installer -n desk -m 2G -d 20G
  waifuctl create -t win11 -n office --os windows --unattend autounattend.xml
  waifuctl create -t debian-12 -m 64G --dry-run")]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) vm: create_args::Args,
    #[command(flatten)]
    container: image_args::Container,
}

/// `limit` is the value of `--timeout`.
pub(crate) async fn run(context: &Context, args: Args, limit: Option<Duration>) -> Result<(), Failure> {
    // Fails before anything is created if the result could not be printed.
    context.out.check::<Vm>()?;
    match args.container.project()? {
        Some(mut project) => {
            project.up.within = new_app::within(limit);
            from_image(context, args.vm, project).await
        }
        None => from_template(context, args.vm).await,
    }
}

async fn from_image(context: &Context, args: create_args::Args, project: Project) -> Result<(), Failure> {
    let vm = match existing(context, args.name.as_ref().filter(|_| args.if_not_exists)).await? {
        Some(vm) => Some(vm),
        None => new_app::create(context, args, project).await?,
    };
    show(context, &context.out, vm.as_slice())
}

async fn from_template(context: &Context, mut args: create_args::Args) -> Result<(), Failure> {
    let (dry_run, until, if_not_exists) = (args.dry_run, args.wait, args.if_not_exists);
    let default_keys = args.use_default_keys(&context.settings.defaults)?;
    let options = SshOptions::with_key(args.ssh_key.first().map(PathBuf::as_path));
    if until.is_some() && !context.wait {
        return Err(Failure::Usage("--wait and --no-wait cannot be used together".to_owned()));
    }
    let wants_bios = args.firmware == Some(FirmwareArg::Bios);
    if wants_bios && args.hardware.os == Some(GuestOs::Windows) {
        let remedy = "for a BIOS, create it with --no-start and without --os, then: waifuctl set NAME --os windows";
        return Err(Failure::Usage(format!("--os windows gives a new VM UEFI with Secure Boot; {remedy}")));
    }
    if args.hardware.cpu_features.is_some() && args.cpu_model.is_none() {
        return Err(Failure::Usage("--cpu-features needs a model, such as --cpu-model x86-64-v3".to_owned()));
    }
    let stated = args.stated();
    let (requests, sources) = args.requests()?;
    if let (Some(file), Some(request)) = (default_keys, requests.first()) {
        let keys: Vec<_> = request.ssh_keys.iter().map(|key| short_key(key)).collect();
        context.hint(&format!("SSH keys from {}: {}", file.display(), keys.join(", ")));
    }
    if dry_run {
        return dry(context, &requests, stated, &sources).await;
    }
    if let Some(request) = requests.first().filter(|request| waifud_model::app::is_template(&request.template.name)) {
        app::ensure_template(context, &request.template.name).await?;
    }
    let (mut made, mut ends) = (Vec::new(), Vec::new());
    for request in &requests {
        // All VMs have the same documents, so warnings about them are printed once.
        let sources_once = made.is_empty().then_some(&sources);
        match make_unless_there(context, request, stated, sources_once, requests.len() > 1, if_not_exists).await {
            Ok(vm) => made.push(vm),
            Err(failure) => {
                ends.push(exit::report(&sources.name_files(failure), context.terminal));
                // The next request would fail for the same reason.
                break;
            }
        }
    }
    let mut vms = Vec::new();
    for (vm, is_new) in made {
        if is_new && wants_bios && vm.hardware.firmware != Firmware::Bios {
            context.hint(&format!("warning: {} has UEFI and no BIOS, because its template needs that", vm.name));
        }
        let end =
            if is_new || until.is_some() { ready(context, vm.clone(), until, &options).await } else { Ok(vm.clone()) };
        match end {
            Ok(vm) => {
                if matches!(&requests[..], [one] if context.wait || !one.forwards.is_empty()) {
                    reach::explain(context, &vm).await;
                }
                ends.push(Exit::Done);
                vms.push(vm);
            }
            Err(failure) => {
                ends.push(exit::report(&failure, context.terminal));
                vms.push(vm);
            }
        }
    }
    show(context, &context.out, &vms)?;
    wait::ended(&ends)
}

/// Creates a VM, and returns it with true. With `if_not_exists`, a VM that already has the name is returned with false.
async fn make_unless_there(
    context: &Context,
    request: &VmCreate,
    stated: StatedDefaults,
    sources: Option<&Sources>,
    several: bool,
    if_not_exists: bool,
) -> Result<(Vm, bool), Failure> {
    let name = request.name.as_ref().filter(|_| if_not_exists);
    if let Some(vm) = existing(context, name).await? {
        return Ok((vm, false));
    }
    match make(context, request, stated, sources, several).await {
        Ok(vm) => Ok((vm, true)),
        // Someone else may have created it since.
        Err(failure) if failure.problem().is_some_and(|problem| problem.code == ProblemCode::NameTaken) => {
            existing(context, name).await?.map(|vm| (vm, false)).ok_or(failure)
        }
        Err(failure) => Err(failure),
    }
}

async fn existing(context: &Context, name: Option<&VmName>) -> Result<Option<Vm>, Failure> {
    let Some(name) = name else { return Ok(None) };
    match context.client.vm(name).await {
        // A VM that is being deleted is not what the user wants to have.
        Ok(answer) if answer.value.phase != vm::Phase::Live => Ok(None),
        Ok(answer) => {
            let vm = context.value(answer);
            context.hint(&format!("there is a VM {name} on {} already; it is not changed", vm.node));
            Ok(Some(vm))
        }
        Err(error) if wait::is_missing(&error) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The type and the comment of a public key; without a comment, the end of the key.
fn short_key(key: &str) -> String {
    match key.split_whitespace().collect::<Vec<_>>().as_slice() {
        [kind, data] => format!("{kind} …{}", data.get(data.len().saturating_sub(8)..).unwrap_or(data)),
        [kind, _, comment @ ..] => format!("{kind} {}", comment.join(" ")),
        _ => key.to_owned(),
    }
}

async fn dry(
    context: &Context,
    requests: &[VmCreate],
    stated: StatedDefaults,
    sources: &Sources,
) -> Result<(), Failure> {
    let mut first = None;
    for request in requests {
        let found = context
            .client
            .preview_vm_stating(request, stated)
            .await
            .map_err(|error| sources.name_files(error.into()))?;
        let found = context.value(found);
        if requests.len() > 1 {
            let name = request.name.as_ref().map_or("one", VmName::as_str);
            context.hint(&format!("{name} would go to {}", found.placement.node));
        }
        first.get_or_insert(found);
    }
    let Some(found) = first else { return Ok(()) };
    sources.warn(&context.progress, &found.warnings);
    context.out.whole(&found, |style| preview(&found, style).render())
}

/// Creates one VM and reports its placement. With `sources`, also prints the warnings about its documents.
async fn make(
    context: &Context,
    request: &VmCreate,
    stated: StatedDefaults,
    sources: Option<&Sources>,
    several: bool,
) -> Result<Vm, Failure> {
    let key = IdempotencyKey::random();
    let created = context.value(wait::accepted(context.client.create_vm_stating(request, stated, &key)).await?);
    if let Some(sources) = sources {
        sources.warn(&context.progress, &created.warnings);
    }
    let placed = format!("placed on {}", created.vm.node);
    // With several VMs, each line needs the name.
    let placed = if several { format!("{} {placed}", created.vm.name) } else { placed };
    context.progress.done(&placed, &reasons(&created.placement));
    Ok(created.vm)
}

/// Waits until the VM is ready, unless it was created without starting it or `--no-wait` was given.
async fn ready(context: &Context, vm: Vm, until: Option<Goal>, options: &SshOptions) -> Result<Vm, Failure> {
    if vm.desired == waifud_model::vm::Desired::Stopped {
        context.hint(&format!("{} is created but not started:  waifuctl start {}", vm.name, vm.name));
        return Ok(vm);
    }
    if !context.wait {
        context.hint(&format!("{} is being created:  {}", vm.name, Goal::Running.follow(&vm.name)));
        return Ok(vm);
    }
    let start = Instant::now();
    let limit = TimeLimit::from_now(context);
    let image = origin(context, &vm).await;
    let phase = context.progress.phase(&format!("{} on {}", vm.name, vm.node));
    let mut steps = Steps { phase, image, done: 0, estimate: TimeEstimate::default() };
    let vm = wait::until(context, vm, Goal::Running, |vm| steps.report(vm)).await?;
    vm.status.boot_warning.iter().for_each(|warning| context.hint(&format!("warning: {warning}")));
    // An installer waits in its menu, and takes no address.
    if until.is_none() && vm.hardware.cd.as_ref() == Some(&vm.template) {
        steps.phase.step("running", "with its CD");
        drop(steps);
        if !vm.hardware.boot_order.devices().any(|device| device == BootDevice::Cd) {
            context.hint(&format!("its boot order has no CD; to install:  waifuctl cd boot {} --force", vm.name));
            return Ok(vm);
        }
        if vm.memory < ByteSize::gib(1) {
            context.hint(&format!(
                "most installers need more than {} of memory:  waifuctl resize {} -m 2G",
                vm.memory, vm.name
            ));
        }
        context.hint(&format!("the installer is on its screen:  waifuctl vnc {}", vm.name));
        return Ok(vm);
    }
    let vm = if until == Some(Goal::Running) || !vm.hardware.cluster_card {
        steps.phase.step("running", &address::of(&vm));
        vm
    } else {
        guest_ready(context, &mut steps.phase, vm, start, until).await?
    };
    match until {
        Some(Goal::Ssh) => {
            inside(context, &steps.phase, &vm, options, Goal::Ssh, limit).await?;
            steps.phase.step("its SSH server answers", "");
        }
        Some(Goal::CloudInit) => {
            cloud_init_done(context, &steps.phase, &vm, options, limit).await?;
            steps.phase.step("cloud-init done", "");
        }
        _ => {}
    }
    drop(steps);
    if !vm.hardware.bridges.is_empty() {
        context.hint(&format!("its address in the LAN, once its guest has one:  waifuctl ip --lan {}", vm.name));
    }
    context.hint(&format!("{} is ready:  {}", vm.name, access_command(&vm, until)));
    Ok(vm)
}

/// The command to access the guest: `ssh` if the guest has user-data or keys that may allow it, or if the user waited for SSH
/// or cloud-init; otherwise `console`.
fn access_command(vm: &Vm, until: Option<Goal>) -> String {
    let has_access = vm.user_data.is_some() || !vm.ssh_keys.is_empty();
    let by_ssh = vm.hardware.cluster_card && (has_access || matches!(until, Some(Goal::Ssh | Goal::CloudInit)));
    format!("waifuctl {} {}", if by_ssh { "ssh" } else { "console" }, vm.name)
}

/// Waits until the guest is reachable and, if it has cloud-init documents, has fetched them. Without `--timeout`, a guest that
/// does not fetch them only causes a hint, because not every image has cloud-init.
async fn guest_ready(
    context: &Context,
    phase: &mut Phase,
    vm: Vm,
    start: Instant,
    until: Option<Goal>,
) -> Result<Vm, Failure> {
    // A guest with a network-config reads its documents from a disk and sends no request. One with a bridge gets ours.
    let has_seed =
        vm.network_config.is_some() || (vm.datasource == Datasource::NoCloud && !vm.hardware.bridges.is_empty());
    let sends_request = !has_seed && (vm.user_data.is_some() || !vm.ssh_keys.is_empty());
    let waits_for_request = sends_request && matches!(until, None | Some(Goal::CloudInit));
    let name = vm.name.clone();
    let mut vm = vm;
    let steps = [(Goal::Reachable, "its guest is booting"), (Goal::MetadataFetched, "its cloud-init is starting")];
    for (goal, doing) in steps {
        if goal == Goal::MetadataFetched && !waits_for_request {
            break;
        }
        phase.doing(&format!("{name} on {}: {doing}", vm.node));
        let limit = context.timeout.map_or(GUEST, |whole| whole.saturating_sub(start.elapsed()));
        vm = match wait::until_within(context, vm.clone(), goal, limit, |_| ()).await {
            Ok(vm) => vm,
            Err(Failure::Ended { exit: Exit::TimedOut, .. })
                if context.timeout.is_none() && goal == Goal::MetadataFetched =>
            {
                context.hint(&format!("its guest has not fetched its cloud-init data in {}", short_span(GUEST)));
                break;
            }
            Err(failure) => return Err(failure),
        };
        match goal {
            Goal::MetadataFetched => phase.step("cloud-init started", "the guest has fetched its data"),
            _ => phase.step("booted", &vm.ip.to_string()),
        }
    }
    Ok(vm)
}

/// Where the node gets the template from, if that is known.
async fn origin(context: &Context, vm: &Vm) -> String {
    let short = vm.template.version.short();
    let found = context.client.template(&vm.template.name).await.ok();
    let found = found.and_then(|answer| answer.value.versions.into_iter().find(|v| v.version == vm.template.version));
    match found {
        Some(version) if version.nodes.contains(&vm.node) => format!("version {short}, already on the node"),
        Some(version) => match version.nodes.as_slice() {
            [one] => format!("version {short}, {} from {one}, verified", version.size),
            _ => format!("version {short}, {}, verified", version.size),
        },
        None => format!("version {short}"),
    }
}

/// Reports the phases of VM creation as they complete. One update may complete several.
#[derive(Debug)]
struct Steps {
    phase: Phase,
    /// The detail for the template phase.
    image: String,
    done: usize,
    estimate: TimeEstimate,
}

/// How many of the two phases before the boot (template, disk) a VM in this state has completed.
const fn completed(state: VmState) -> Option<usize> {
    match state {
        VmState::Pending | VmState::Fetching => Some(0),
        VmState::Preparing => Some(1),
        VmState::Running => Some(2),
        // These states say nothing about the progress.
        _ => None,
    }
}

impl Steps {
    fn report(&mut self, vm: &Vm) {
        let state = vm.status.state;
        let far = vm.status.fetching.map(|far| format!(" {}", self.estimate.describe(far, Instant::now())));
        self.phase.doing(&format!("{} on {}: {state}{}", vm.name, vm.node, far.unwrap_or_default()));
        let Some(completed) = completed(state) else { return };
        for step in self.done..completed {
            match step {
                0 => self.phase.step(&format!("template {}", vm.template.name), &self.image),
                _ => self.phase.step(&format!("disk {}", vm.disk), ""),
            }
        }
        self.done = self.done.max(completed);
    }
}

/// Estimates the remaining time of a template download from the first progress report on.
#[derive(Debug, Default)]
struct TimeEstimate(Option<(Instant, u64)>);

impl TimeEstimate {
    /// `96 MiB of 212 MiB (45%), 14s left`; the time only once it can be estimated.
    fn describe(&mut self, Fetching { done, total }: Fetching, now: Instant) -> String {
        let (begun, first) = match self.0 {
            // The download restarted from another source.
            Some((_, first)) if done.as_bytes() < first => *self.0.insert((now, done.as_bytes())),
            Some(known) => known,
            None => *self.0.insert((now, done.as_bytes())),
        };
        let left = u128::from(total.as_bytes().saturating_sub(done.as_bytes()));
        let come = u128::from(done.as_bytes() - first);
        let spent = now.duration_since(begun);
        let percent = u128::from(done.as_bytes()) * 100 / u128::from(total.as_bytes().max(1));
        let far = format!("{done} of {total} ({percent}%)");
        if spent < STEADY || come == 0 {
            return far;
        }
        let rest = Duration::from_millis(u64::try_from(spent.as_millis() * left / come).unwrap_or(u64::MAX));
        format!("{far}, {} left", short_span(rest))
    }
}

/// Prints the created VMs for programs; on a terminal the progress has already shown them. A pipe without `-o` gets only the
/// names, for use in `$(…)`.
fn show(context: &Context, out: &Out, vms: &[Vm]) -> Result<(), Failure> {
    if !out.is_for_programs() || vms.is_empty() {
        return Ok(());
    }
    if out.has_format() {
        return match vms {
            [vm] => context.out.one(vm, |style| crate::views::vm::details(vm, style)),
            vms => context.out.list(vms),
        };
    }
    vms.iter().try_for_each(|vm| crate::output::stdout(&format!("{}\n", vm.name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_time_is_estimated_from_the_first_part() {
        let (mut estimate, begun) = (TimeEstimate::default(), Instant::now());
        let mut after = |seconds, done| {
            estimate.describe(
                Fetching { done: ByteSize::mib(done), total: ByteSize::mib(200) },
                begun + Duration::from_secs(seconds),
            )
        };
        assert_eq!(after(0, 50), "50 MiB of 200 MiB (25%)", "a part was already there");
        assert_eq!(after(10, 100), "100 MiB of 200 MiB (50%), 20s left");
        assert_eq!(after(11, 10), "10 MiB of 200 MiB (5%)", "the download restarted");
        assert_eq!(after(12, 10), "10 MiB of 200 MiB (5%)", "no progress");
        assert_eq!(after(13, 200), "200 MiB of 200 MiB (100%), 0s left");
    }

    #[test]
    fn keys_are_named_by_their_comment() {
        assert_eq!(short_key("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5 me@laptop"), "ssh-ed25519 me@laptop");
        assert_eq!(short_key("ssh-ed25519 AAAAC3NzaC1lZDI1NTE5"), "ssh-ed25519 …ZDI1NTE5");
        assert_eq!(short_key("odd"), "odd");
    }

    #[test]
    fn completed_phases_never_decrease() {
        let way = [VmState::Pending, VmState::Fetching, VmState::Preparing, VmState::Running];
        assert_eq!(way.map(completed), [Some(0), Some(0), Some(1), Some(2)]);
    }
}
