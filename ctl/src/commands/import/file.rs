//! `import FILE`: creates a VM from the files of another hypervisor.

use crate::{
    commands::hardware_args::{self, CardArg},
    commands::{selection, shared_args::FirmwareArg},
    complete, confirm,
    context::Context,
    exit::Failure,
    output::Details,
    private_key,
    typed::{one_or_more, size},
    views::{placement::reasons, vm::details},
    wait::{self, Goal},
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::mpsc;
use waifud_api::{
    client::ClientError,
    exit::Exit,
    import::{ImportChoices, VmImport},
    problem::ProblemCode,
    vm::{Placement, Vm},
};
use waifud_import::{self as import, Machine, Plan};
use waifud_model::{
    hardware::{CardMacs, CardModel, DiskBus},
    labels::Label,
    level::FIFTH,
    name::{DiskName, NameError, NodeName, PoolName, VmName},
    size::ByteSize,
};

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(super) struct Args {
    /// Name of the VM [default: from the files]
    #[arg(short, long)]
    name: Option<VmName>,
    /// Virtual CPUs [default: from the files, or 2]
    #[arg(short, long, value_name = "COUNT", value_parser = one_or_more)]
    cpus: Option<u32>,
    /// Memory: 512M, 4G [default: from the files, or 2G]
    #[arg(short, long, value_name = "SIZE", value_parser = size)]
    memory: Option<ByteSize>,
    /// Node to place the VM on [default: the cluster chooses]
    #[arg(short = 'N', long, add = complete::nodes())]
    node: Option<NodeName>,
    /// Pool for its disks; only nodes with this pool are considered [default: default]
    #[arg(long)]
    pool: Option<PoolName>,
    /// Firmware type [default: from the files, or guessed from the partitions]
    #[arg(long, value_enum)]
    firmware: Option<FirmwareArg>,
    /// Bus of the disks: virtio, scsi, sata or ide [default: from the files, or guessed]
    #[arg(long, value_name = "BUS")]
    disk_bus: Option<DiskBus>,
    /// Model of the network cards: virtio, e1000e, e1000, rtl8139 or vmxnet3 [default: from the files, or guessed]
    #[arg(long, value_name = "MODEL")]
    card_model: Option<CardModel>,
    /// File or device of one of its disks, or of a further one; may be given several times
    #[arg(long, value_name = "DISK=FILE", value_parser = given_disk)]
    disk: Vec<(DiskName, PathBuf)>,
    /// Disk to leave out; may be given several times
    #[arg(long, value_name = "DISK")]
    without_disk: Vec<DiskName>,
    /// Disk to boot from [default: from the files, or the first]
    #[arg(long, value_name = "DISK")]
    boot_disk: Option<DiskName>,
    /// Bridge for its next network card, which keeps its MAC address, and its VLANs unless you give br0:20 or br0:none; may be given several times
    #[arg(long, value_name = "BRIDGE")]
    bridge: Vec<CardArg>,
    /// Other MAC addresses for the cards on bridges, in their order; auto lets waifud assign one
    #[arg(long, value_name = "MAC,…", requires = "bridge")]
    macs: Option<CardMacs>,
    /// Label for the VM; may be given several times
    #[arg(long, value_name = "KEY=VALUE")]
    label: Vec<Label>,
    /// Leave the VM stopped
    #[arg(long)]
    no_start: bool,
    /// Only check the files, and show what the VM would get
    #[arg(long)]
    dry_run: bool,
}

/// The output of `--dry-run` for programs.
#[derive(serde::Serialize)]
struct Preview<'a> {
    #[serde(flatten)]
    plan: &'a Plan,
    placement: &'a Placement,
}

/// Passes the progress of the reading thread on.
struct Reading<M> {
    meter: M,
    ended: mpsc::UnboundedSender<Result<(), Failure>>,
}

impl<M: Fn(u64, u64) + Send + Sync + 'static> import::Progress for Reading<M> {
    fn read(&self, done: u64, all: u64) {
        (self.meter)(done, all);
    }

    fn ended(&self, result: Result<(), import::Error>) {
        // The command may have ended already.
        drop(self.ended.send(result.map_err(Failure::from)));
    }
}

impl From<import::Error> for Failure {
    fn from(error: import::Error) -> Self {
        match error {
            import::Error::Refused { message, remedy } => Self::ended(Exit::Failed, message, remedy),
            import::Error::Usage(message) => Self::Usage(message),
            import::Error::File { path, source } => Self::File { path, source },
            import::Error::Closed => Self::Closed,
        }
    }
}

fn render(plan: &Plan, place: &str) -> String {
    plan.lines(place).into_iter().fold(Details::default(), |all, (title, lines)| all.with_each(title, lines)).render()
}

fn given_disk(text: &str) -> Result<(DiskName, PathBuf), String> {
    let (name, path) = text.split_once('=').ok_or("write DISK=FILE, for example data=data.vmdk")?;
    Ok((name.parse().map_err(|error: NameError| error.to_string())?, path.into()))
}

pub(super) async fn run(context: &Context, file: &Path, args: Args) -> Result<(), Failure> {
    let named = args.disk.into_iter().map(|(name, path)| (name, Some(path)));
    let mut given = import::GivenDisks::new();
    for (name, path) in named.chain(args.without_disk.into_iter().map(|name| (name, None))) {
        path.iter().try_for_each(|path| private_key::refuse_file(path))?;
        if given.insert(name, path).is_some() {
            return Err(Failure::Usage("--disk names the same disk twice".to_owned()));
        }
    }
    let names_vlans = args.bridge.iter().any(|card| card.has_colon);
    let (bridges, vlans) = hardware_args::split(args.bridge);
    let choices = ImportChoices {
        name: args.name,
        cpus: args.cpus,
        memory: args.memory,
        firmware: args.firmware.map(Into::into),
        disk_bus: args.disk_bus,
        card_model: args.card_model,
        boot_disk: args.boot_disk,
        node: args.node,
        pool: args.pool.unwrap_or_default(),
        bridges,
        vlans: names_vlans.then_some(vlans),
        secure_boot: args.firmware.map(|word| word == FirmwareArg::Secure),
        macs: args.macs,
        labels: selection::labels(args.label)?,
        stopped: args.no_start,
    };
    let reading = context.progress.phase(&format!("checking {}", file.display()));
    let mut machine = import::read(file, &given)?;
    let mut plan = Plan::new(&mut machine, choices)?;
    drop(reading);
    if plan.vm.protected && context.value(context.client.cluster().await?).feature_level < FIFTH {
        plan.keep_to_fourth_level();
    }
    let preview = context.client.preview_import(&plan.vm).await.inspect_err(|error| {
        if error.problem().is_some_and(|problem| problem.code == ProblemCode::NoNodeFits) {
            render(&plan, "none").lines().for_each(|line| context.hint(line));
            context.hint("--cpus and --memory give the VM another size, and --without-disk leaves a disk out");
        }
    });
    let placement = context.value(preview?).placement;
    let shown = render(&plan, &format!("{} ({})", placement.node, reasons(&placement)));
    if args.dry_run {
        return context.out.whole(&Preview { plan: &plan, placement: &placement }, |_| shown);
    }
    shown.lines().for_each(|line| context.hint(line));
    confirm::agree(context, &format!("Import {}?", plan.vm.name)).await?;
    let mut vm = send(context, &VmImport { node: Some(placement.node), ..plan.vm }, machine).await?;
    if context.wait {
        vm = wait::until(context, vm, Goal::Settled, |_| ()).await?;
    }
    context.progress.done(&format!("imported {}", vm.name), &format!("{} on {}", vm.ip, vm.node));
    if context.out.has_format() { context.out.one(&vm, |style| details(&vm, style)) } else { Ok(()) }
}

/// Sends the disks, and waits until the cluster has recorded the VM.
async fn send(context: &Context, import: &VmImport, machine: Machine) -> Result<Vm, Failure> {
    let mut phase = context.progress.transfer("sending the disks");
    // Each attempt sends one message.
    let (ended, mut reading) = mpsc::unbounded_channel();
    let progress: Arc<dyn import::Progress> = Arc::new(Reading { meter: phase.meter(), ended });
    let machine = Arc::new(machine);
    let request = context.client.import_vm(import, move || import::blocks(machine.clone(), progress.clone()));
    let stopped = tokio::time::timeout(context.timeout.unwrap_or(Duration::MAX), wait::interrupt());
    tokio::pin!(request, stopped);
    let mut is_sent = false;
    loop {
        tokio::select! {
            // The error of a file comes first, because the node knows only that the upload broke off.
            biased;
            Some(read) = reading.recv() => {
                read?;
                is_sent = true;
                phase.done("sent the disks", "");
                phase = context.progress.phase("the node checks and converts the disks");
            }
            answer = &mut request => {
                if answer.as_ref().is_err_and(may_have_left_disks) {
                    context.hint("if the VM does not appear, its disks may be left: waifuctl disk list --unclaimed");
                }
                let vm = context.value(answer?);
                phase.done("created the disks", "");
                return Ok(vm);
            }
            _ = &mut stopped => return Err(if is_sent {
                let message = "stopped waiting; the node completes the import if it has received everything";
                Failure::ended(Exit::TimedOut, message, format!("waifuctl show {}", import.name))
            } else {
                Failure::ended(Exit::Failed, "stopped sending; nothing was imported", "run the command again")
            }),
        }
    }
}

/// True if the node has died or could not learn the outcome.
fn may_have_left_disks(error: &ClientError) -> bool {
    matches!(error.exit(), Exit::TimedOut | Exit::Unreachable)
}
