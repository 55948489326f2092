//! `run`: creates a VM, runs one command in it, and deletes it. The VM has an expiry, in case this process dies; until
//! then, it is extended.

use super::{
    create_args,
    image_args::{self, Variables},
    in_guest::{self, RemoteFile},
};
use crate::{
    app::{self, Logins},
    context::Context,
    documents::is_stdin,
    exit::{self, Failure},
    output::{now, parse_span, short_span, stderr},
    time::clock,
    wait::{self, Goal},
};
use clap::Arg;
use std::{
    cell::Cell,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::{Instant, sleep, timeout_at},
};
use waifud_api::{
    agent::{Base64, ExecRequest},
    app::PROGRAM,
    client::{ClientError, IdempotencyKey},
    exit::Exit,
    session::Session,
    time::Time,
    vm::{Vm, VmCreate},
    vm_change::VmUpdate,
};
use waifud_model::{expiry::Life, firewall::Outside, level::FIFTH};

/// What the default expiry leaves for the command without `--timeout`, and for the copies.
const COMMAND: Duration = Duration::from_hours(1);
const COPIES: Duration = Duration::from_mins(10);
/// How long to wait until the node has deleted the VM, which frees its name and its share of the token's limits.
const GONE_WITHIN: Duration = Duration::from_mins(1);

/// The pause before an extension of the expiry is tried again.
const EXTEND_AGAIN: Duration = Duration::from_secs(30);
/// An extension stays so far below the token's limit, because the request takes time.
const EXTEND_MARGIN: Duration = Duration::from_secs(10);

/// The options of `create` that make sense here, and those of this command.
const OPTIONS: &str = "template name memory cpus disk node node_label user_data unchecked ssh_key label description \
                       cpu_model add_disk pool nested device disk_rate disk_iops net_rate forward \
                       image env env_file insecure_registry copy_in copy_out boot_timeout no_stdin command";

#[derive(Debug, clap::Args)]
#[group(skip)]
#[command(
    mut_args = adapt,
    before_help = "Examples:
  waifuctl run -t debian-13 --outside internet -- uname -a
  waifuctl run --image rust:1 -e RUST_LOG=debug -- cargo --version
  waifuctl run -t builder -c 4 -m 8G --timeout 30m -- sh < build.sh
  waifuctl run -t builder --copy-in build.sh:/root/ --copy-out /root/app.deb:. -- sh /root/build.sh",
    after_help = "The guest agent runs the command as for waifuctl exec: as root, without a shell and without a \
                  terminal. The exit code is that of the command. The input is read to its end first, at most 8 MiB. \
                  --timeout limits the command. The VM is deleted for good, also after Ctrl-C; if waifuctl dies or \
                  --copy-out fails, it stays until it expires. With a token that has a scope, the VM gets its labels and its limits."
)]
pub(crate) struct Args {
    #[command(flatten)]
    pub(crate) create: create_args::Args,
    /// Container image to run the command in. The container sees the VM's /root, for the files to copy
    #[arg(long)]
    image: Option<String>,
    #[command(flatten)]
    variables: Variables,
    /// File to copy into the guest before the command; may be given several times
    #[arg(long, value_name = "LOCAL:GUEST", value_parser = copy_in)]
    copy_in: Vec<Copy>,
    /// File to copy out after the command, also if that fails; may be given several times
    #[arg(long, value_name = "GUEST:LOCAL", value_parser = copy_out)]
    copy_out: Vec<Copy>,
    /// How long to wait for the guest agent, and with --user-data for cloud-init
    #[arg(long, value_name = "TIME", value_parser = parse_span, default_value = "5m")]
    boot_timeout: Duration,
    /// Do not read stdin; the command's input is empty
    #[arg(long)]
    no_stdin: bool,
    /// Command and its arguments, after --
    #[arg(last = true, required_unless_present = "image", value_name = "COMMAND")]
    command: Vec<String>,
}

fn adapt(arg: Arg) -> Arg {
    match arg.get_id().as_str() {
        "outside" => arg.help("What it reaches; rules still let it reach VMs [default: the most that the token allows]"),
        "expires" => arg.help(
            "When it is deleted at the latest [default: --boot-timeout + --timeout (or 1h) + 10m, renewed while the job runs, within the token's limit]",
        ),
        id if OPTIONS.split(' ').any(|known| known == id) => image_args::image_or_template(arg),
        _ => arg.hide(true).conflicts_with_all(["command", "image"]),
    }
}

#[derive(Debug, Clone)]
struct Copy {
    local: PathBuf,
    guest: String,
}

impl Copy {
    fn new(local: &str, guest: &str) -> Result<Self, String> {
        if local.is_empty() || !guest.starts_with('/') {
            return Err("give a local path, and an absolute one in the guest".to_owned());
        }
        if is_stdin(Path::new(local)) {
            return Err("stdin and stdout belong to the command; name a file".to_owned());
        }
        Ok(Self { local: local.into(), guest: guest.to_owned() })
    }

    fn remote(&self, vm: &Vm) -> RemoteFile {
        RemoteFile { vm: vm.name.clone(), path: self.guest.clone() }
    }
}

fn copy_in(text: &str) -> Result<Copy, String> {
    let colon =
        text.find(":/").ok_or("write LOCAL:GUEST with an absolute path in the guest, such as src.tar:/root/")?;
    Copy::new(&text[..colon], &text[colon + 1..])
}

fn copy_out(text: &str) -> Result<Copy, String> {
    let (guest, local) = text.split_once(':').ok_or("write GUEST:LOCAL, such as /root/app.deb:.")?;
    Copy::new(local, guest)
}

/// Finds mistyped local paths before a VM has booted, or a long job has lost its result.
fn check_paths(inward: &[Copy], outward: &[Copy]) -> Result<(), Failure> {
    let is_dir = |path: &Path| {
        let found = path.metadata().map_err(|source| Failure::File { path: path.display().to_string(), source });
        found.map(|found| found.is_dir())
    };
    for Copy { local, .. } in inward {
        if is_dir(local)? {
            return Err(Failure::Usage(format!("{} is a directory; pack it with tar", local.display())));
        }
    }
    for Copy { local, .. } in outward {
        let dir = if local.to_string_lossy().ends_with('/') { Some(local.as_path()) } else { local.parent() };
        dir.filter(|dir| !dir.as_os_str().is_empty()).map(is_dir).transpose()?;
    }
    Ok(())
}

/// Ctrl-C, SIGTERM and the end of the terminal. From its creation on they no longer end the process, and are kept until [`Self::next`] is called.
struct Signals([Signal; 3]);

impl Signals {
    fn catch() -> Result<Self, Failure> {
        let catch = |kind| signal(kind).map_err(|source| Failure::Io { what: "signals", source });
        Ok(Self([catch(SignalKind::interrupt())?, catch(SignalKind::terminate())?, catch(SignalKind::hangup())?]))
    }

    /// Returns the exit code that shells give a process which this signal has ended.
    async fn next(&mut self) -> i32 {
        let [interrupt, terminate, hangup] = &mut self.0;
        let kind = tokio::select! {
            _ = interrupt.recv() => SignalKind::interrupt(),
            _ = terminate.recv() => SignalKind::terminate(),
            _ = hangup.recv() => SignalKind::hangup(),
        };
        128 + kind.as_raw_value()
    }
}

/// `limit` is the value of `--timeout`, as for `exec`.
pub(crate) async fn run(context: &Context, args: Args, limit: Option<Duration>) -> Result<(), Failure> {
    let Args { create: wanted, image, variables, copy_in, copy_out, boot_timeout, no_stdin, command } = args;
    // clap does not require it beside an argument that conflicts with it.
    if command.is_empty() && image.is_none() {
        return Err(Failure::Usage("the command comes after --: waifuctl run -t TEMPLATE -- COMMAND".to_owned()));
    }
    check_paths(&copy_in, &copy_out)?;
    let (stated, chooses_outside) = (wanted.stated(), wanted.outside.is_some());
    let (mut requests, sources) = wanted.requests()?;
    let Some(request) = requests.pop() else { return Ok(()) };
    let is_app = waifud_model::app::is_template(&request.template.name);
    let (logins, command) = match image {
        Some(_) if !is_app => return Err(Failure::Usage("--image needs no template; leave out -t".to_owned())),
        Some(image) => in_container(image, variables, command)?,
        None => (None, command),
    };
    let stdin = in_guest::input(context, no_stdin, ["--no-stdin", "--copy-in"]).await?;
    let life = boot_timeout.saturating_add(limit.unwrap_or(COMMAND)).saturating_add(COPIES);
    let life = u32::try_from(life.as_secs()).map_err(|_| Failure::Usage("the timeouts are too long".to_owned()))?;
    let chooses_expiry = request.expires.is_some();
    let (session, cluster) = tokio::try_join!(context.client.session(), context.client.cluster())?;
    let (session, request) =
        (context.value(session), VmCreate { job: cluster.value.feature_level >= FIFTH, ..request });
    let max_life = session.max_life;
    let request = in_scope(context, session, request, Life::Seconds(life), chooses_outside)?;

    if is_app {
        app::ensure_template(context, &request.template.name).await?;
    }

    // The request for the VM is never cancelled, because only its answer has the id to delete.
    let mut signals = Signals::catch()?;
    let began = Instant::now();
    let created = context.client.create_vm_stating(&request, stated, &IdempotencyKey::random()).await;
    if matches!(created, Err(ClientError::Unanswered(_))) && request.expires != Some(Life::Unlimited) {
        context.hint("if the VM was created, it expires by itself");
    }
    let created = context.value(created.map_err(|error| sources.name_files(error.into()))?);
    sources.warn(&context.progress, &created.warnings);
    let vm = created.vm;
    context.client.follow(&vm);
    let expiry = vm.expires_at.map(|at| format!("expires at {}", clock(at))).unwrap_or_default();
    context.progress.done(&format!("{} placed on {}", vm.name, vm.node), &expiry);
    let (expires_at, has_results) = (Cell::new(vm.expires_at), Cell::new(false));
    let work = async {
        boot(context, &vm, boot_timeout).await?;
        for copy in &copy_in {
            in_guest::push(context, &copy.local, copy.remote(&vm), None).await?;
        }
        if let Some(logins) = &logins {
            let code = in_guest::execute(context, &vm.name, logins, Some(boot_timeout)).await.map_err(without_hint)?;
            if code != 0 {
                return Ok(code);
            }
        }
        let ended = in_guest::execute(context, &vm.name, &ExecRequest { command, stdin }, limit).await;
        let mut code = ended.unwrap_or_else(|failure| report(context, without_hint(failure)));
        has_results.set(!copy_out.is_empty());
        let mut has_failed = false;
        for copy in &copy_out {
            if let Err(failure) = in_guest::pull(context, &copy.remote(&vm), &copy.local).await {
                let failed = report(context, failure);
                code = if code == 0 { failed } else { code };
                has_failed = true;
            }
        }
        has_results.set(has_failed);
        Ok(code)
    };
    let extending = async {
        if !chooses_expiry {
            let last = if let Some(Life::Seconds(most)) = max_life { Some(began + seconds(most)) } else { None };
            keep_extending(context, &vm, &expires_at, seconds(life), last).await;
        }
        std::future::pending().await
    };
    let code = tokio::select! {
        biased;
        code = signals.next() => code,
        ended = work => ended.unwrap_or_else(|failure| report(context, failure)),
        never = extending => never,
    };
    let vm = Vm { expires_at: expires_at.get(), ..vm };
    let name = &vm.name;
    if code != 0 && vm.expires_at.is_some_and(|at| at <= now()) {
        stderr(&format!("{name} has expired; a longer job needs a longer --expires, and a token that allows it\n"));
    } else if has_results.get() {
        stderr(&format!(
            "{name} is kept, because not all files were copied out; {}\n\
             to copy one:   waifuctl file pull {name}:PATH .\nto delete it:  waifuctl delete --now {name}\n",
            its_end(&vm)
        ));
        return in_guest::exit_with(code);
    }
    delete(context, &vm, &mut signals).await;
    in_guest::exit_with(code)
}

/// The request that gives the guest the login for the image's registry, if it needs one; and the command that runs the container.
fn in_container(
    image: String,
    variables: Variables,
    command: Vec<String>,
) -> Result<(Option<ExecRequest>, Vec<String>), Failure> {
    let environment = app::environment();
    let options = variables.for_container(&environment)?.into_iter().flat_map(|variable| ["-e".to_owned(), variable]);
    let registries = Logins::new(&environment, variables.insecure_registry).for_images(std::slice::from_ref(&image))?;
    let logins = (!registries.is_empty()).then(|| ExecRequest {
        command: vec![PROGRAM.to_owned(), "registries".to_owned()],
        stdin: Some(Base64(serde_json::json!(registries).to_string().into_bytes())),
    });
    let start = [PROGRAM.to_owned(), "run".to_owned(), image];
    Ok((logins, start.into_iter().chain(options).chain(["--".to_owned()]).chain(command).collect()))
}

fn seconds(count: u32) -> Duration {
    Duration::from_secs(count.into())
}

/// Gives the VM its `life` again whenever a third of it has passed, but never beyond `last`. `expires_at` follows. Returns at
/// that limit, and if someone else has changed the expiry.
async fn keep_extending(
    context: &Context,
    vm: &Vm,
    expires_at: &Cell<Option<Time>>,
    life: Duration,
    last: Option<Instant>,
) {
    let Some(first) = expires_at.get() else { return };
    let id = vm.id.into();
    let mut end = Instant::now() + life;
    let mut pause = Duration::from_millis(first.0.0.saturating_sub(now().0.0)).min(life) / 3;
    // After a lost answer, another expiry may be our own.
    let mut is_sure = true;
    loop {
        sleep(std::mem::replace(&mut pause, EXTEND_AGAIN)).await;
        let Ok(found) = context.client.vm(&id).await.map(|answer| answer.value) else { continue };
        let is_changed = found.expires_at.is_none() || is_sure && found.expires_at != expires_at.get();
        expires_at.set(found.expires_at);
        let at = Instant::now();
        let wanted = last.map_or(life, |last| last.saturating_duration_since(at + EXTEND_MARGIN).min(life));
        if is_changed || at + wanted <= end {
            return;
        }
        let expires = format!("{}s", wanted.as_secs()).parse().ok();
        let update = VmUpdate { expires, ..VmUpdate::default() };
        let answer = context.client.update_vm(&id, &update, Some(found.generation), &IdempotencyKey::random()).await;
        is_sure = !matches!(answer, Err(ClientError::Unanswered(_)));
        if let Ok(answer) = answer {
            expires_at.set(answer.value.expires_at);
            (end, pause) = (at + wanted, life / 3);
        }
    }
}

fn its_end(vm: &Vm) -> String {
    vm.expires_at.map_or_else(|| "it never expires".to_owned(), |at| format!("it expires at {}", clock(at)))
}

fn report(context: &Context, failure: Failure) -> i32 {
    exit::report(&failure, context.terminal).code().into()
}

/// The advice of other commands is about a VM that stays.
fn without_hint(mut failure: Failure) -> Failure {
    if let Failure::Ended { hint, .. } = &mut failure {
        *hint = None;
    }
    failure
}

/// Adds the labels of the token's scope. What the user has not chosen yields to its limits.
fn in_scope(
    context: &Context,
    session: Session,
    request: VmCreate,
    life: Life,
    chooses_outside: bool,
) -> Result<VmCreate, Failure> {
    let request = create_args::in_scope(&session, request, chooses_outside)?;
    let max_life = session.max_life;
    if let Some(most) = max_life.filter(|most| request.expires.is_none() && *most < life) {
        context.hint(&format!("the token lets the VM live for at most {most}"));
    }
    let expires = request.expires.or(Some(life.min(max_life.unwrap_or(life))));
    Ok(VmCreate { expires, autostart: false, ..request })
}

/// Waits until the guest can run the command.
async fn boot(context: &Context, vm: &Vm, limit: Duration) -> Result<(), Failure> {
    let (name, template, end) = (&vm.name, &vm.template.name, Instant::now() + limit);
    let late = |what: &str| format!("{what} after {}", short_span(limit));
    let more_time = |what: &str| Failure::ended(Exit::Failed, late(what), "a longer --boot-timeout");
    let mut phase = context.progress.phase(&format!("starting {name}"));
    // Its own time limit would say that the start continues.
    let running = wait::until_within(context, vm.clone(), Goal::Running, limit + GONE_WITHIN, |_| ());
    timeout_at(end, running).await.map_err(|_| more_time(&format!("{name} does not run")))?.map_err(without_hint)?;
    phase.step("running", "");
    phase.doing(&format!("waiting for the guest agent of {name}"));
    timeout_at(end, wait::agent_answers(context, vm)).await.map_err(|_| {
        let offline = if vm.outside == Outside::None { ", and with --outside none it cannot install one" } else { "" };
        let hint = format!(
            "a longer --boot-timeout, or a template that has qemu-guest-agent; Debian and Ubuntu install it at their first \
             boot: waifuctl create -t {template} -n base --wait cloud-init && waifuctl stop base && \
             waifuctl template add {template}-agent --from-vm base && waifuctl delete base"
        );
        Failure::ended(Exit::Failed, late(&format!("no guest agent answers in {name}")) + offline, hint)
    })??;
    phase.step("its agent answers", "");
    // The agent starts before the scripts of the user-data.
    if vm.user_data.is_some() {
        phase.doing(&format!("waiting for the cloud-init of {name}"));
        let finished = timeout_at(end, wait::cloud_init_result(context, vm, Some(end))).await;
        finished.map_err(|_| more_time("cloud-init has not finished"))?.transpose().map_err(without_hint)?;
    }
    Ok(())
}

/// A failure is reported, but the exit code stays that of the command.
async fn delete(context: &Context, vm: &Vm, signals: &mut Signals) {
    let name = &vm.name;
    if vm.expires_at.is_some()
        && let Ok(now) = context.client.vm(&vm.id.into()).await
        && now.value.expires_at.is_none()
    {
        return stderr(&format!("{} is kept, because someone has ended its expiry\n", now.value.name));
    }
    let phase = context.progress.phase(&format!("deleting {name}"));
    match context.client.delete_vm_now(&vm.id.into()).await {
        Ok(answer) => {
            let gone = wait::until_within(context, context.value(answer), Goal::Gone, GONE_WITHIN, |_| ());
            let is_gone = context.wait
                && tokio::select! {
                    gone = gone => gone.is_ok(),
                    _ = signals.next() => false,
                };
            phase.done(&format!("{name} is {}deleted", if is_gone { "" } else { "being " }), "");
        }
        Err(error) if wait::is_missing(&error) => {}
        Err(error) => {
            drop(phase);
            exit::report(&error.into(), context.terminal);
            let end = its_end(vm);
            stderr(&format!("{name} may still exist; {end}. To delete it:  waifuctl delete --now {name}\n"));
        }
    }
}
