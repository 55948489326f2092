//! `compose up`: creates an app from a Compose project, or makes one match it.

use crate::{
    app::{self, Failed, Project, Source},
    commands::{
        create_args,
        image_args::{Opening, Variables},
        new_app, reach,
    },
    confirm,
    context::Context,
    exit::Failure,
    shell, views,
    wait::{self, Goal},
};
use clap::Arg;
use std::{path::PathBuf, time::Duration};
use waifud_api::{
    app::{AppState, DATA_DISK},
    exit::Exit,
    vm::{Vm, VmCreate},
};
use waifud_model::{
    name::VmName,
    observed::VmState,
    size::ByteSize,
    vm::{Desired, Phase},
    vm_setting_names,
};

/// The options that the help shows. `create` describes the others.
const SHOWN: &str = "file profile env_file insecure_registry at from memory cpus node label pool device ssh_key \
                     failover outside update_at";

#[derive(Debug, clap::Args)]
#[group(skip)]
#[command(
    mut_args = adapt,
    before_help = "Examples:
  waifuctl compose up
  waifuctl compose up -n shop -m 4G -d 100G --at 192.168.1.50
  waifuctl compose up -f compose.yaml -f prod.yaml --profile metrics -e TAG=2.1
  waifuctl compose up --dry-run",
    after_help = "The other options of waifuctl create work too. They only describe a new VM.\n\n\
                  The app gets the Compose files, .env, the files that they name, and the directories that they mount or \
                  build from: at most 1 GiB, and never .git. An absolute path is one of the VM. The app also gets the \
                  variables of your environment that the files mention, and Docker's logins for its images.\n\n\
                  The command ends when the stack is healthy. --timeout limits the time from its start until then."
)]
pub(crate) struct Args {
    /// Compose file; may be given several times [default: compose.yaml or docker-compose.yml, here or above]
    #[arg(short, long, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Profile to enable; may be given several times
    #[arg(long)]
    profile: Vec<String>,
    #[command(flatten)]
    variables: Variables,
    #[command(flatten)]
    opening: Opening,
    #[command(flatten)]
    vm: create_args::Args,
    /// Options of `docker compose up` for what is always done.
    #[arg(long = "detach", aliases = ["build", "remove-orphans"], action = clap::ArgAction::Count)]
    _always: u8,
}

fn adapt(arg: Arg) -> Arg {
    match arg.get_id().as_str() {
        "name" => {
            arg.short_alias('p').help("Name of the app [default: that of the Compose project, or of its directory]")
        }
        "env" => arg.help("Variable for the Compose files; KEY alone takes its value from the environment"),
        "env_file" => arg.help("File with such variables; may be given several times [default: .env]"),
        "memory" => arg.help("Memory: 512M, 4G [default: 1G]"),
        "dry_run" => arg.help("Only show what would change, or where a new VM would be placed"),
        // Users of Docker type these two without a value.
        "disk" => arg.num_args(0..=1).help("Size of the data disk [default: 20G]"),
        "wait" => arg.num_args(0..=1).hide(true),
        id => {
            let is_shown = SHOWN.split(' ').any(|shown| shown == id);
            arg.hide(!is_shown)
        }
    }
}

/// `source` and `name` are from the options before the verb.
pub(super) async fn run(
    context: &Context,
    Args { file, profile, variables, opening, mut vm, .. }: Args,
    mut source: Source,
    name: Option<VmName>,
    limit: Option<Duration>,
) -> Result<(), Failure> {
    context.out.check::<Vm>()?;
    if let Some(word) = &vm.first_word {
        let how = format!("up starts all services; to choose some, use profiles, and to name the app, -n {word}");
        return Err(Failure::Usage(how));
    }
    source.files.extend(file);
    source.profiles.extend(profile);
    source.variables = variables.given(&source.environment)?;
    source.env_files.extend(variables.env_file);
    source.insecure_registries = variables.insecure_registry;
    let mut project = Project::read(&source)?;
    opening.set(&mut project.up);
    project.up.within = new_app::within(limit);
    let name = vm.name.take().or(name).or(project.name.clone()).ok_or_else(super::no_name)?;
    vm.name = Some(name.clone());
    if !project.passed.is_empty() {
        let names = Vec::from_iter(project.passed.iter().map(String::as_str)).join(", ");
        context.hint(&format!("variables from your environment: {names}"));
    }
    let done = match present(context, &name).await? {
        Some(present) if vm.if_not_exists => {
            context.hint(&format!("there is a VM {name} already; it is not changed"));
            Some(present)
        }
        Some(present) => change(context, present, vm, project).await?,
        None => new_app::create(context, vm, project).await?,
    };
    match done {
        Some(vm) if context.out.has_format() => context.out.one(&vm, |style| views::vm::details(&vm, style)),
        _ => Ok(()),
    }
}

/// The VM with this name. If it is being deleted, waits until the name is free.
async fn present(context: &Context, name: &VmName) -> Result<Option<Vm>, Failure> {
    let vm = match context.client.vm(name).await {
        Err(error) if wait::is_missing(&error) => return Ok(None),
        answer => context.value(answer?),
    };
    if vm.phase == Phase::Live {
        return Ok(Some(vm));
    }
    let _phase = context.progress.phase(&format!("waiting until the former {name} is deleted"));
    wait::until(context, vm, Goal::Gone, |_| ()).await.map(|_| None)
}

/// Returns none after a dry run.
async fn change(
    context: &Context,
    mut vm: Vm,
    args: create_args::Args,
    mut project: Project,
) -> Result<Option<Vm>, Failure> {
    let name = vm.name.clone();
    let Some(health) = vm.status.app.clone() else {
        let message = format!("there is a VM {name}, and it is no app");
        return Err(Failure::ended(Exit::Conflict, message, "waifuctl compose up -n OTHER-NAME"));
    };
    let (stated, dry_run) = (args.stated(), args.dry_run);
    for (what, command) in ignored(&args.app_request()?, !stated.leaves_cpus, !stated.leaves_memory, &vm) {
        context.hint(&format!("warning: {name} exists, and keeps its {what}; to change that:  waifuctl {command}"));
    }
    if dry_run {
        shell::must_run(&vm)?;
        let plan = app::check(context, &vm, &mut project).await.map_err(Failed::shown)?;
        plan.warnings.iter().for_each(|warning| context.hint(&format!("warning: {warning}")));
        let origin = project.up.origin.as_deref();
        return context.out.whole(&plan, |style| views::app::plan(&plan, origin, style).render()).map(|()| None);
    }
    if vm.desired != Desired::Running || vm.status.state != VmState::Running {
        let started = match vm.desired {
            Desired::Paused => wait::accepted(context.client.resume_vm(&name)).await?,
            _ => wait::accepted(context.client.start_vm(&name)).await?,
        };
        vm = new_app::until_running(context, context.value(started)).await?;
    }
    let plan = app::complete(context, &vm, &mut project).await.map_err(Failed::shown)?;
    let has_stack = plan.origin.is_some() || !matches!(health.state, AppState::Empty | AppState::Unknown);
    if has_stack && plan.origin != project.up.origin {
        let origin = crate::output::printable(plan.origin.as_deref().unwrap_or("other files"));
        confirm::agree(context, &format!("The app {name} was made from {origin}. Replace its stack with this one?"))
            .await?;
    }
    app::up(context, &vm, &mut project).await.map_err(Failed::shown)?;
    reach::explain(context, &vm).await;
    Ok(Some(vm))
}

/// The names and texts of the plain settings of a request.
macro_rules! texts {
    ({ $request:expr } $($name:ident)*) => {
        [$((stringify!($name), $request.$name.to_string())),*]
    };
}

/// What the options ask for and the VM does not have, each with the command that changes it.
fn ignored(wanted: &VmCreate, has_cpus: bool, has_memory: bool, vm: &Vm) -> Vec<(String, String)> {
    let (name, hardware) = (&vm.name, &vm.hardware);
    let word = |size: ByteSize| size.to_string().replace(' ', "");
    let mut found = Vec::new();
    let mut note =
        |differs: bool, what: &str, command: String| found.extend(differs.then(|| (what.to_owned(), command)));
    note(has_cpus && wanted.cpus != vm.cpus, "CPUs", format!("resize {name} -c {}", wanted.cpus));
    note(has_memory && wanted.memory != vm.memory, "memory", format!("resize {name} -m {}", word(wanted.memory)));
    if let Some(max) = wanted.memory_max {
        note(
            max != hardware.memory_max.unwrap_or(vm.memory),
            "maximum of memory",
            format!("resize {name} --memory-max {}", word(max)),
        );
    }
    for (disk, size) in &wanted.disks {
        let verb = if hardware.disks.contains_key(disk) { "grow" } else { "add" };
        let what = if disk.as_str() == DATA_DISK { "data disk" } else { "disks" };
        note(hardware.disks.get(disk) != Some(size), what, format!("disk {verb} {name} {disk} {}", word(*size)));
    }
    if let Some(node) = &wanted.node {
        note(*node != vm.node, "node", format!("migrate {name} --to {node}"));
    }
    for (key, value) in wanted.labels.iter() {
        note(vm.labels.get(key) != Some(value), "labels", format!("label {name} {key}={value}"));
    }
    for ports in &wanted.forwards {
        note(true, "forwards", format!("net forward add {name} {ports}"));
    }
    let has_keys = wanted.ssh_keys.iter().all(|key| vm.ssh_keys.contains(key));
    note(!has_keys, "SSH keys", format!("edit {name} --ssh-key FILE"));
    note(
        !wanted.bridges.is_empty() && wanted.bridges != hardware.bridges,
        "cards",
        format!("set {name} --bridge BRIDGE"),
    );
    note(wanted.expires.is_some(), "expiry", format!("set {name} --expires TIME"));
    note(wanted.address.is_some_and(|address| address != vm.ip), "address", format!("copy {name} --as NEW"));
    note(wanted.template.version.is_some(), "system", format!("reinit {name} -t {}", wanted.template));
    let plain = VmCreate::from_template(wanted.template.clone());
    let have = [vm.settings(), hardware.settings(), (vm_setting_names! { (texts) { plain } all }).to_vec()].concat();
    for (setting, text) in vm_setting_names! { (texts) { wanted } all } {
        let value = match text.as_str() {
            "true" => "yes".to_owned(),
            "false" => "no".to_owned(),
            text => waifud_common::shell::quote(text),
        };
        let command = match setting {
            "protected" => format!("protect {name}"),
            "pool" => format!("disk move {name} --pool {value}"),
            "devices" => format!("set {name} --device {value}"),
            "node_labels" => format!("set {name} --node-label {value}"),
            "secure_boot" => format!("set {name} --firmware secure"),
            "vlans" => format!("set {name} --bridge BRIDGE:VLAN"),
            "restart" => format!("set {name} --restart {}", text.replace('_', "-")),
            _ => format!("set {name} --{} {value}", setting.replace('_', "-")),
        };
        note(!have.contains(&(setting, text)), &format!("setting {}", setting.replace('_', " ")), command);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Command};
    use clap::FromArgMatches as _;
    use expect_test::expect;

    fn parsed(options: &str) -> Args {
        let line = format!("waifuctl compose up {options}");
        let matches = Cli::tree().try_get_matches_from(line.split_whitespace()).unwrap();
        let Command::Compose(compose) = Cli::from_arg_matches(&matches).unwrap().command else { panic!("{line}") };
        let super::super::Verb::Up(args) = compose.verb else { panic!("{line}") };
        *args
    }

    #[test]
    fn options_of_docker_users_change_nothing() {
        let request = |options| parsed(options).vm.app_request().unwrap();
        assert_eq!(request("-d --build --wait --remove-orphans --detach"), request(""));
        let sized = request("-d 50G");
        assert_eq!((sized.disk, sized.disks), (None, [("data".parse().unwrap(), ByteSize::gib(50))].into()));
    }

    #[test]
    fn differing_options_name_commands_that_exist() {
        let vm = views::vm::tests::vm();
        let advice = |options: &str| {
            let args = parsed(options).vm;
            let stated = args.stated();
            ignored(&args.app_request().unwrap(), !stated.leaves_cpus, !stated.leaves_memory, &vm)
        };
        assert_eq!(advice(&format!("-c {} -N {}", vm.cpus, vm.node)), []);
        let commands: Vec<_> = advice(
            "-c 7 -m 3G -d 50G -N n9 --label a=b --protect --no-autostart --pool fast --device gpu --restart never --update-at 04:00 \
             --forward 8080:80 --node-label a=b --outside internet --memory-max 9G --nested",
        )
        .into_iter()
        .map(|(_, command)| format!("waifuctl {command}"))
        .collect();
        expect![[r#"
            waifuctl resize web-1 -c 7
            waifuctl resize web-1 -m 3GiB
            waifuctl resize web-1 --memory-max 9GiB
            waifuctl disk add web-1 data 50GiB
            waifuctl migrate web-1 --to n9
            waifuctl label web-1 a=b
            waifuctl net forward add web-1 8080:80/tcp
            waifuctl set web-1 --restart never
            waifuctl protect web-1
            waifuctl set web-1 --autostart no
            waifuctl set web-1 --node-label 'a=b'
            waifuctl set web-1 --outside internet
            waifuctl set web-1 --update-at 04:00
            waifuctl disk move web-1 --pool fast
            waifuctl set web-1 --nested yes
            waifuctl set web-1 --device gpu"#]]
        .assert_eq(&commands.join("\n"));
        for command in commands {
            assert!(Cli::tree().try_get_matches_from(command.split(' ')).is_ok(), "{command}");
        }
    }
}
