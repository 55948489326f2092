//! Passes each parsed command line to its command.

use crate::{
    cli::{Cli, Command},
    commands::{
        Selection, adopt, apply, backup, change, cluster, compose, config, console, context, copy, create, delete,
        device, doctor, edit, events, exec, export, failover, file, history, import, inventory, list, local, login,
        logs, migrate, net, node, notify, panel, pool, power, release, replicate, run, safety, shell, show, snapshot,
        ssh, task, template, token, top, undelete, vnc, wait,
    },
    context::{Context, Ui},
    exit::{self, Failure},
    options::Global,
    output::{Out, Terminal},
    settings::Defaults,
};
use std::cell::OnceCell;
use waifud_api::exit::Exit;
use waifud_model::name::VmName;

/// Runs a command for each selected VM. `for_vm` gives the command line for one.
pub(crate) async fn run_each(
    global: &Global,
    selection: &Selection,
    for_vm: impl Fn(&VmName) -> Result<Cli, clap::Error>,
    terminal: Terminal,
) -> Result<Exit, Failure> {
    // A token may come from a pipe, which can be read only once.
    let context = Context::new(global, terminal)?;
    let selected = selection.find(&context).await?;
    selected.announce(&context);
    let mut ends = selected.ends.clone();
    for vm in &selected.names {
        let cli = for_vm(vm).map_err(|error| Failure::Usage(error.to_string()))?;
        ends.push(match run(cli, terminal, Some(&context)).await {
            Err(failure) if selected.is_single() || matches!(failure.exit(), Exit::TimedOut | Exit::Closed) => {
                return Err(failure);
            }
            ended => ended.unwrap_or_else(|failure| exit::report(&failure, terminal)),
        });
    }
    Ok(crate::wait::together(&ends))
}

pub(crate) async fn run(cli: Cli, terminal: Terminal, shared: Option<&Context>) -> Result<Exit, Failure> {
    let fresh = || Context::new(&cli.global, terminal);
    let own = OnceCell::new();
    let context = || shared.map_or_else(|| fresh().map(|new| own.get_or_init(|| new)), Ok);
    let ui = || Ui::new(&cli.global, terminal);
    match cli.command {
        Command::List(args) => list::run(context()?, &args).await,
        Command::Create(args) => create::run(&fresh()?.unchecked(args.vm.unchecked), *args, cli.global.timeout).await,
        Command::Compose(args) => compose::run(context()?, *args, cli.global.timeout).await,
        Command::Run(args) => run::run(&fresh()?.unchecked(args.create.unchecked), *args, cli.global.timeout).await,
        Command::Show(args) => show::run(context()?, &args).await,
        Command::Ip(args) => show::ip(context()?, &args).await,
        Command::Edit(args) => edit::run(&fresh()?.unchecked(args.unchecked), &args).await,
        Command::Delete(args) => delete::run(context()?, &args).await,
        Command::Snapshot(command) => snapshot::run(context()?, command).await,
        Command::Backup(command) => backup::run(context()?, command).await,
        Command::Notify(command) => notify::run(context()?, command).await,
        Command::Top(args) => top::run(context()?, &args).await,
        Command::Copy(args) => copy::run(context()?, args).await,
        Command::Safety(args) => safety::run(context()?, args).await,
        Command::Replicate(args) => replicate::run(context()?, args).await,
        Command::Failover(args) => failover::run(context()?, args).await,
        Command::Migrate(args) => migrate::run(context()?, args).await,
        Command::Import(args) => import::run(context()?, *args).await,
        Command::Release(args) => release::run(context()?, &args).await,
        Command::Adopt(args) => adopt::run(context()?, &args).await,
        Command::Undelete(args) => undelete::run(context()?, &args).await,
        Command::Start(args) => power::start(context()?, &args).await,
        Command::Stop(args) => power::stop(context()?, &args).await,
        Command::Reboot(args) => power::reboot(context()?, &args).await,
        Command::Pause(args) => power::pause(context()?, &args).await,
        Command::Resume(args) => power::resume(context()?, &args).await,
        Command::Resize(args) => change::resize(context()?, args).await,
        Command::Set(args) => change::set(context()?, *args).await,
        Command::Label(args) => change::label(context()?, args).await,
        Command::Protect(args) => change::protect(context()?, &args, true).await,
        Command::Unprotect(args) => change::protect(context()?, &args, false).await,
        Command::Disk(command) => change::disk(context()?, command).await,
        Command::Cd(change::CdCommand::Insert { name, template }) => change::cd(context()?, name, Some(template)).await,
        Command::Cd(change::CdCommand::Eject { name }) => change::cd(context()?, name, None).await,
        Command::Cd(change::CdCommand::Boot { name, template, force }) => {
            power::boot_from_cd(context()?, &name, template, force).await
        }
        Command::Rename(args) => change::rename(context()?, &args).await,
        Command::Reinit(args) => change::reinit(context()?, &args).await,
        Command::Apply(args) if args.schema => apply::schema(),
        Command::Apply(args) => apply::run(&fresh()?.unchecked(args.unchecked).batching(), &args).await,
        Command::Inventory(args) => inventory::run(context()?, &args).await,
        Command::Export(args) => export::run(&fresh()?.batching(), &args).await,
        Command::Ssh(args) => ssh::run(context()?, &args).await,
        Command::Shell(args) => shell::run(context()?, &args).await,
        Command::Exec(args) => exec::run(context()?, args, cli.global.timeout).await,
        Command::File(command) => file::run(context()?, command).await,
        Command::Console(args) => console::run(context()?, args).await,
        Command::Vnc(args) => vnc::run(context()?, args).await,
        Command::Logs(args) => logs::run(context()?, args).await,
        Command::Wait(args) => wait::run(context()?, &args).await,
        Command::Template(command) => template::run(context()?, command).await,
        Command::Task(command) => task::run(context()?, command).await,
        Command::Device(command) => device::run(context()?, command).await,
        Command::Pool(command) => pool::run(context()?, command).await,
        Command::Net(command) => net::run(context()?, command).await,
        Command::Node(command) => node::run(context()?, command).await,
        Command::Cluster(command) => cluster::run(context()?, command).await,
        Command::Token(command) => token::run(context()?, command).await,
        Command::Events(args) => events::run(context()?, &args).await,
        Command::History(args) => history::run(context()?, &args).await,
        Command::Audit(args) => history::audit(context()?, &args).await,
        Command::Login(args) => login::run(&ui()?, args, &cli.global).await,
        Command::Context(command) => {
            let files = context::Files { token: cli.global.token_file.clone(), ca: cli.global.ca_file.clone() };
            context::run(&ui()?, command, files)
        }
        Command::Config(command) => config::run(&ui()?, command),
        Command::Doctor(args) => doctor::run(context()?, &cli.global, &args).await,
        Command::Panel(args) => panel::run(context()?, &args).await,
        Command::Completions { shell } => local::completions(shell),
        Command::Manpage { dir } => local::manpage(Cli::tree(), &dir),
        Command::Version => local::version(&Out::new(&cli.global, &Defaults::default(), terminal)),
        Command::Help { topic } => local::help(Cli::tree(), &topic),
    }?;
    Ok(Exit::Done)
}
