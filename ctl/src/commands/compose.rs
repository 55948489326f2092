//! `compose`: the verbs of `docker compose` for apps, and their updates.

mod up;

use super::{
    in_guest, new_app,
    selection::{self, Selection, VmWord},
};
use crate::{
    app::{self, Failed, Source},
    complete, confirm,
    context::Context,
    exit::{self, Failure},
    output::{now, short_span},
    settings::Key,
    shell::{self, SshOptions},
    time::clock,
    views, wait,
};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use waifud_api::{
    agent::ExecRequest,
    app::{AppRequest, AppService, AppUpdate, PROGRAM},
    client::IdempotencyKey,
    exit::Exit,
    vm::Vm,
    vm_change::VmUpdate,
};
use waifud_common::shell::quote;
use waifud_model::{app::UpdateTimes, labels::Label, name::VmName};

#[derive(Debug, clap::Args)]
#[command(after_help = "An app is a VM that runs one Compose stack. Without a name, a command is for the app of this \
                        directory. All other commands, such as migrate, backup and delete, take an app as they take any VM.")]
pub(crate) struct Args {
    /// Compose file; may be given several times [default: compose.yaml or docker-compose.yml, here or above]
    #[arg(short, long, value_name = "FILE")]
    file: Vec<PathBuf>,
    #[arg(short, long, short_alias = 'p', alias = "project-name", hide = true)]
    name: Option<VmName>,
    #[arg(long, hide = true)]
    profile: Vec<String>,
    #[arg(long, hide = true)]
    env_file: Vec<PathBuf>,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Args)]
struct Named {
    /// App [default: that of this directory]
    #[arg(short, long, add = complete::apps())]
    name: Option<VmName>,
}

#[derive(Debug, clap::Args)]
struct One {
    #[command(flatten)]
    named: Named,
    /// App, in place of --name
    #[arg(value_name = "APP", conflicts_with = "name", add = complete::apps())]
    word: Option<String>,
}

#[derive(Debug, clap::Args)]
struct Several {
    #[command(flatten)]
    named: Named,
    /// Apps, in place of --name; * stands for any characters: 'shop-*'
    #[arg(value_name = "APP", conflicts_with = "name", add = complete::apps())]
    words: Vec<VmWord>,
    /// Only apps with this label; without a name, all of them
    #[arg(short, long, value_name = "KEY=VALUE", conflicts_with = "name")]
    label: Vec<Label>,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Create an app from a Compose file, or make it match the file, and wait until it is healthy
    Up(Box<up::Args>),
    /// List the containers of an app
    #[command(before_help = "Examples:
  waifuctl compose ps
  waifuctl compose ps shop -o json")]
    Ps(One),
    /// Print the logs of an app's containers
    #[command(before_help = "Examples:
  waifuctl compose logs -f web
  waifuctl compose logs -n shop --tail 20")]
    Logs(Logs),
    /// Take newer images; if the stack is then not healthy, images and data go back
    #[command(
        before_help = "Examples:
  waifuctl compose update
  waifuctl compose update shop wiki --system
  waifuctl compose update -l env=test --schedule 'sun 04:00'",
        after_help = "The images are pulled while the old stack runs. Then it stops, a snapshot is taken, and the new one \
                      starts. Its ports stay closed until it is healthy; --timeout limits that time."
    )]
    Update {
        #[command(flatten)]
        apps: Several,
        /// Also take the newest kernel and Docker, which restarts the VM
        #[arg(long)]
        system: bool,
        /// Do not update now, but at these times of the cluster's zone: 04:00, 'sun 04:00'
        #[arg(long, value_name = "TIMES|off")]
        schedule: Option<UpdateTimes>,
    },
    /// Run a command in a container
    #[command(before_help = "Examples:
  waifuctl compose exec web -- nginx -s reload
  waifuctl compose exec -n shop db -- psql -U shop < query.sql
  waifuctl compose exec -it web -- sh")]
    Exec(Exec),
    /// Go back to the images and the data from before the last update
    #[command(before_help = "Examples:
  waifuctl compose rollback shop")]
    Rollback(One),
    /// Stop the containers until the next up; the VM, its data and its forwards stay
    #[command(before_help = "Examples:
  waifuctl compose down
  waifuctl compose down 'test-*'")]
    Down(Several),
    /// Print the Compose file that an app runs, with the values of its variables
    #[command(before_help = "Examples:
  waifuctl compose config shop")]
    Config(One),
}

#[derive(Debug, clap::Args)]
struct Logs {
    #[command(flatten)]
    named: Named,
    /// Keep running and print new output
    #[arg(short, long)]
    follow: bool,
    /// Only the last lines of each container
    #[arg(long, value_name = "LINES")]
    tail: Option<String>,
    /// Only the lines since this time: 10m, 2027-01-08T12:00:00Z
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Print the time of each line
    #[arg(short, long)]
    timestamps: bool,
    /// Services [default: all]. The name of an app may come first
    #[arg(value_name = "SERVICE", add = complete::apps())]
    words: Vec<String>,
}

#[derive(Debug, clap::Args)]
struct Exec {
    #[command(flatten)]
    named: Named,
    /// Give the command a terminal. This goes over SSH, so the VM needs your key
    #[arg(short, long)]
    tty: bool,
    /// Options of Docker for what is done anyway.
    #[arg(short = 'i', short_alias = 'T', long = "interactive", hide = true, action = clap::ArgAction::Count)]
    _anyway: u8,
    /// Do not read stdin; the command's input is empty
    #[arg(long, conflicts_with = "tty")]
    no_stdin: bool,
    /// User in the container
    #[arg(short, long)]
    user: Option<String>,
    /// Directory in the container
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Service. The name of an app may come before it
    #[arg(add = complete::apps())]
    service: String,
    /// Command and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

/// `limit` is the value of `--timeout`. The configured default is for other waits.
pub(crate) async fn run(context: &Context, args: Args, limit: Option<Duration>) -> Result<(), Failure> {
    let Args { file: files, name, profile: profiles, env_file: env_files, verb } = args;
    let source = Source { files, profiles, env_files, environment: app::environment(), ..Source::default() };
    let finder = Finder { context, source, name };
    match verb {
        Verb::Up(args) => up::run(context, *args, finder.source, finder.name, limit).await,
        Verb::Ps(which) => ps(context, &finder.one(which).await?).await,
        Verb::Logs(args) => logs(&finder, args, limit).await,
        Verb::Exec(args) => exec(&finder, args, limit).await,
        Verb::Update { apps, system, schedule: Some(times) } => {
            finder.each(apps, async |vm| schedule(context, &vm.name, times, system).await).await
        }
        Verb::Update { apps, system, schedule: None } => {
            let request = AppRequest::Update { system, within: new_app::within(limit) };
            finder.each(apps, async |vm| change(context, vm, &request).await).await
        }
        Verb::Down(apps) => finder.each(apps, async |vm| change(context, vm, &AppRequest::Down {}).await).await,
        Verb::Rollback(which) => rollback(context, &finder.one(which).await?).await,
        Verb::Config(which) => {
            let request = ExecRequest { command: compose(["config".to_owned()]), stdin: None };
            in_guest::exit_with(in_guest::execute(context, &finder.one(which).await?.name, &request, limit).await?)
        }
    }
}

fn no_name() -> Failure {
    Failure::Usage("the project's directory gives no name for the app; choose one with -n NAME".to_owned())
}

/// Finds the apps that a command means.
struct Finder<'a> {
    context: &'a Context,
    source: Source,
    /// The one before the verb.
    name: Option<VmName>,
}

impl Finder<'_> {
    async fn app(&self, name: &VmName) -> Result<Vm, Failure> {
        let vm = self.context.value(self.context.client.vm(name).await?);
        if vm.status.app.is_none() {
            return Err(Failure::ended(Exit::Conflict, format!("the VM {name} is no app"), "waifuctl help compose"));
        }
        Ok(vm)
    }

    /// The app with the name that an option gives, or else that of this directory.
    async fn named(&self, Named { name }: Named) -> Result<Vm, Failure> {
        match name.or(self.name.clone()) {
            Some(name) => self.app(&name).await,
            None => self.app(&self.source.name()?.ok_or_else(no_name)?).await,
        }
    }

    /// Whether the app of this directory has such a service. If it cannot be asked, it has none.
    async fn is_service(&self, word: &str) -> bool {
        let Ok(Some(here)) = self.source.name() else { return false };
        let app = self.context.client.app(&here).await;
        app.is_ok_and(|app| app.value.services.iter().any(|service| service.name == word))
    }

    /// The app that a word names, where Docker would take it for a service.
    async fn by_word(&self, word: &str) -> Result<Vm, Failure> {
        let name: VmName =
            word.parse().map_err(|error| Failure::Usage(format!("{word} is not the name of an app: {error}")))?;
        let is_own = self.source.name().is_ok_and(|here| here.as_ref() == Some(&name));
        if self.name.is_some() || !is_own && self.is_service(word).await {
            let how = format!(
                "this command is for a whole app, not for the service {word}; an app of this name is -n {word}"
            );
            return Err(Failure::Usage(how));
        }
        self.app(&name).await
    }

    async fn one(&self, One { named, word }: One) -> Result<Vm, Failure> {
        match word {
            Some(word) => self.by_word(&word).await,
            None => self.named(named).await,
        }
    }

    /// Removes the first word if it names an app, and no service of this directory's app.
    async fn before_services(&self, named: Named, words: &mut Vec<String>) -> Result<Vm, Failure> {
        if named.name.is_none()
            && self.name.is_none()
            && let Some(first) = words.first()
            && let Ok(name) = first.parse()
        {
            let found = self.app(&name).await;
            if self.source.name().is_err() || found.is_ok() && !self.is_service(first).await {
                words.remove(0);
                return found;
            }
        }
        self.named(named).await
    }

    /// Does `work` for each app, even if it fails for some.
    async fn each(&self, apps: Several, work: impl AsyncFn(&Vm) -> Result<(), Failure>) -> Result<(), Failure> {
        let context = self.context;
        let Several { named, words, label } = apps;
        let selection = Selection::new(words.clone(), label.clone(), false);
        match &words[..] {
            _ if selection.is_empty() => return work(&self.named(named).await?).await,
            [VmWord::Name(name)] if label.is_empty() => return work(&self.by_word(name.as_str()).await?).await,
            _ => {}
        }
        let mut selected = selection.find(context).await?;
        if selection.is_query() && !selected.names.is_empty() {
            let all = selection::with_labels(context, &label).await?;
            let is_app = |name: &VmName| all.iter().any(|vm| vm.name == *name && vm.status.app.is_some());
            selected.names.retain(|name| is_app(name) || words.contains(&VmWord::Name(name.clone())));
            if selected.names.is_empty() {
                return Err(Failure::ended(Exit::NotFound, "none of these VMs is an app", "waifuctl list -o wide"));
            }
        }
        selected.announce(context);
        for name in &selected.names {
            let vm = if selected.by_query { self.app(name).await } else { self.by_word(name.as_str()).await };
            let ended = async { work(&vm?).await }.await;
            selected.ends.push(ended.map_or_else(|failure| exit::report(&failure, context.terminal), |()| Exit::Done));
        }
        wait::ended(&selected.ends)
    }
}

/// The command in the guest for these words of `docker compose`.
fn compose(words: impl IntoIterator<Item = String>) -> Vec<String> {
    [PROGRAM.to_owned(), "compose".to_owned()].into_iter().chain(words).collect()
}

async fn ps(context: &Context, vm: &Vm) -> Result<(), Failure> {
    context.out.check::<AppService>()?;
    shell::must_run(vm)?;
    let app = context.value(context.client.app(&vm.name).await?);
    context.out.parts(&app, &app.services)?;
    if context.out.is_plain_table() {
        views::app::notes(&vm.name, &app, &context.out.style).iter().for_each(|note| context.hint(note));
    }
    Ok(())
}

async fn logs(finder: &Finder<'_>, args: Logs, limit: Option<Duration>) -> Result<(), Failure> {
    let Logs { named, follow, tail, since, timestamps, mut words } = args;
    let vm = finder.before_services(named, &mut words).await?;
    shell::must_run(&vm)?;
    let options = [
        Some("logs".to_owned()),
        follow.then(|| "--follow".to_owned()),
        timestamps.then(|| "--timestamps".to_owned()),
        tail.map(|lines| format!("--tail={lines}")),
        since.map(|time| format!("--since={time}")),
    ];
    let request = ExecRequest { command: compose(options.into_iter().flatten().chain(words)), stdin: None };
    tokio::select! {
        code = in_guest::execute(finder.context, &vm.name, &request, limit) => in_guest::exit_with(code?),
        // Ctrl-C is the normal end, not a failure.
        () = wait::interrupt(), if follow => Ok(()),
    }
}

async fn exec(finder: &Finder<'_>, args: Exec, limit: Option<Duration>) -> Result<(), Failure> {
    let context = finder.context;
    let Exec { named, tty, no_stdin, user, workdir, service, command, .. } = args;
    let mut words = [vec![service], command].concat();
    let vm = finder.before_services(named, &mut words).await?;
    // After the name of an app, clap takes the service for the beginning of the command.
    if words.get(1).is_some_and(|word| word == "--") {
        words.remove(1);
    }
    if words.len() < 2 {
        return Err(Failure::Usage(format!("write: waifuctl compose exec -n {} SERVICE -- COMMAND", vm.name)));
    }
    shell::must_run(&vm)?;
    let is_shell = matches!(&words[1..], [only] if only.ends_with("sh"));
    let options = [
        Some("exec".to_owned()),
        (!tty).then(|| "-T".to_owned()),
        user.map(|user| format!("--user={user}")),
        workdir.map(|dir| format!("--workdir={dir}")),
    ];
    let command = compose(options.into_iter().flatten().chain(words));
    if !tty {
        if is_shell && context.terminal.input {
            context.hint("the command has no terminal and no input; for both, use:  waifuctl compose exec -it");
        }
        let stdin = in_guest::input(context, no_stdin, ["--no-stdin", "waifuctl file push"]).await?;
        return in_guest::exit_with(
            in_guest::execute(context, &vm.name, &ExecRequest { command, stdin }, limit).await?,
        );
    }
    if vm.ssh_keys.is_empty() {
        context.hint(&format!(
            "a terminal needs SSH, and {0} has no key:  waifuctl edit {0} --ssh-key FILE, then reboot it",
            vm.name
        ));
    }
    let options = SshOptions::with_key(context.settings.defaults.get(Key::SshKeys).map(Path::new));
    let mut target = shell::find(context, &vm, &options).await?;
    target.user = Some("root".to_owned());
    shell::explain_closed(context, &vm, &target).await;
    // ssh joins the words for a shell.
    let quoted: Vec<_> = command.iter().map(|word| quote(word)).collect();
    Err(shell::become_ssh(target.line(&["RequestTTY=force"], &quoted)))
}

async fn change(context: &Context, vm: &Vm, request: &AppRequest) -> Result<(), Failure> {
    app::change(context, &vm.name, request).await.map_err(Failed::shown)
}

async fn schedule(context: &Context, name: &VmName, times: UpdateTimes, system: bool) -> Result<(), Failure> {
    let update =
        VmUpdate { update_at: Some(times), update_system: Some(system && times.0.is_some()), ..VmUpdate::default() };
    context.value(wait::accepted(context.client.update_vm(name, &update, None, &IdempotencyKey::random())).await?);
    let what = if system { "newer images and the newest system" } else { "newer images" };
    match times.0 {
        Some(times) => context.progress.done(&format!("{name} takes {what} at {times}"), "in the cluster's time zone"),
        None => context.progress.done(&format!("{name} is updated only on request"), ""),
    }
    Ok(())
}

async fn rollback(context: &Context, vm: &Vm) -> Result<(), Failure> {
    let name = &vm.name;
    let app = context.value(context.client.app(name).await?);
    let Some(AppUpdate { at, snapshot: Some(_), .. }) = app.update else {
        let message = format!("{name} has no snapshot from before an update");
        return Err(Failure::ended(Exit::Conflict, message, format!("waifuctl snapshot list {name}")));
    };
    if !app.outside.is_empty() {
        context
            .hint(&format!("warning: these volumes are outside the VM and do not go back: {}", app.outside.join(", ")));
    }
    let when = format!("{} ({} ago)", clock(at), short_span(at.age(now())));
    let question = format!(
        "Put the images and all data of {name} back to {when}? What was written since stays only as a snapshot."
    );
    confirm::agree(context, &question).await?;
    change(context, vm, &AppRequest::Rollback {}).await
}
