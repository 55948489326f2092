//! The steps for apps that `compose`, `create --image`, `run --image`, `apply` and the provider share.
//!
//! ```text
//!   project.rs  the Compose files, and the files that they name ──> check ──> the paths and the images of the stack
//!   upload.rs   those paths too;  registry.rs  the logins for those images ──> up
//! ```
//!
//! Only Compose in the guest understands the files. But the guest is not trusted: it gets only paths and logins that the
//! files name.

mod ignored;
mod project;
mod registry;
mod strings;
#[cfg(test)]
mod tests;
mod upload;

pub(crate) use project::{Project, Source, environment};
pub(crate) use registry::Logins;

use crate::{
    context::Context,
    exit::Failure,
    image::{self, Image},
    output::{printable, short_span, stderr},
    wait,
};
use std::{collections::VecDeque, time::Duration};
use waifud_api::{
    agent::FileQuery,
    app::{AppLine, AppPlan, AppRequest, AppUp, UPLOADS},
    client::ClientError,
    exit::Exit,
    problem::ProblemCode,
    vm::Vm,
};
use waifud_model::name::{TemplateName, VmName};

/// How many of Docker's last lines a failure keeps.
const LAST_LINES: usize = 40;
/// How long a guest may take until its agent answers. The server waits as long.
const BOOT: Duration = Duration::from_mins(10);

/// Why work on a stack has not succeeded.
#[derive(Debug)]
pub(crate) struct Failed {
    pub(crate) failure: Failure,
    /// True if the stack and its data are surely as before.
    pub(crate) unchanged: bool,
    /// The last lines of Docker and Compose. They may quote secrets.
    pub(crate) output: Vec<String>,
}

impl From<Failure> for Failed {
    fn from(failure: Failure) -> Self {
        Self { failure, unchanged: true, output: Vec::new() }
    }
}

impl Failed {
    /// Prints the last lines of Docker and Compose, which have the details of the failure.
    pub(crate) fn shown(self) -> Failure {
        self.output.iter().for_each(|line| stderr(&format!("  | {}\n", printable(line))));
        self.failure
    }
}

/// Lets the cluster build this template of apps, unless it has it.
pub(crate) async fn ensure_template(context: &Context, name: &TemplateName) -> Result<(), Failure> {
    if has_template(context, name).await? {
        return Ok(());
    }
    context.hint(&format!("the cluster first builds the template {name}; that takes some minutes, and only once"));
    let image = Image { source: image::Source::Catalog(name.clone()), checksum: None, system: Default::default() };
    match image.add(context, name).await {
        Err(failure) if failure.exit() == Exit::NotAllowed => Err(Failure::ended(
            Exit::NotAllowed,
            format!("apps need the template {name}, and you may not add templates"),
            format!("ask an administrator to run: waifuctl template add {name}"),
        )),
        // Another client has waited for the same build.
        Err(failure) if failure.problem().is_some_and(|problem| problem.code == ProblemCode::VersionExists) => Ok(()),
        added => added.map(drop),
    }
}

pub(crate) async fn has_template(context: &Context, name: &TemplateName) -> Result<bool, Failure> {
    match context.client.template(name).await {
        Ok(answer) => Ok(!answer.value.versions.is_empty()),
        Err(error) if wait::is_missing(&error) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Asks the guest which paths and images the stack uses, and adds their files and logins to the project. The `changes` of
/// the result do not consider those files yet.
pub(crate) async fn complete(context: &Context, vm: &Vm, project: &mut Project) -> Result<AppPlan, Failed> {
    let mut plan = ask(context, vm, project).await?;
    project.complete(&plan)?;
    plan.warnings.extend(project.warnings(&plan));
    Ok(plan)
}

/// What [`up`] would do. The VM must run. The caller shows the warnings.
pub(crate) async fn check(context: &Context, vm: &Vm, project: &mut Project) -> Result<AppPlan, Failed> {
    let before = project.file_count();
    let plan = complete(context, vm, project).await?;
    if project.file_count() == before { Ok(plan) } else { complete(context, vm, project).await }
}

/// Makes the stack match the project, and waits until it is healthy. The VM must run, or be about to.
pub(crate) async fn up(context: &Context, vm: &Vm, project: &mut Project) -> Result<(), Failed> {
    if !project.is_complete() {
        complete(context, vm, project).await?;
    }
    let request = AppRequest::Up(send(context, vm, project).await?);
    let warn = |plan: AppPlan| {
        for warning in plan.warnings.iter().chain(&project.warnings(&plan)) {
            context.hint(&format!("warning: {warning}"));
        }
    };
    let result = follow(context, &vm.name, &request, warn).await?;
    context.progress.done(&result, "");
    Ok(())
}

/// Sends a request without files, and waits for its end.
pub(crate) async fn change(context: &Context, vm: &VmName, request: &AppRequest) -> Result<(), Failed> {
    let result = follow(context, vm, request, drop).await?;
    context.progress.done(&result, "");
    Ok(())
}

async fn ask(context: &Context, vm: &Vm, project: &Project) -> Result<AppPlan, Failed> {
    let request = AppRequest::Check(send(context, vm, project).await?);
    let mut found = None;
    follow(context, &vm.name, &request, |plan| found = Some(plan)).await?;
    let what = "the check of the files has ended without a result".to_owned();
    let endpoint = context.client.endpoint().clone();
    found.ok_or_else(|| Failure::from(ClientError::Protocol { endpoint, what }).into())
}

/// Uploads the files that do not fit into the request, and returns the request.
async fn send(context: &Context, vm: &Vm, project: &Project) -> Result<AppUp, Failure> {
    let (mut up, archive) = project.pack()?;
    let Some(archive) = archive else { return Ok(up) };
    let name = &vm.name;
    let path = format!("{UPLOADS}/app-{:016x}.tar", rand::random::<u64>());
    let upload = async {
        let phase = context.progress.phase(&format!("waiting for the guest of {name}"));
        tokio::time::timeout(BOOT, wait::agent_answers(context, vm)).await.map_err(|_| {
            let message = format!("the guest of {name} does not answer after {}", short_span(BOOT));
            Failure::ended(Exit::Failed, message, format!("waifuctl logs {name}"))
        })??;
        drop(phase);
        let phase = context.progress.transfer("sending files");
        let query = FileQuery { path: Some(path.clone()), mode: Some("600".to_owned()) };
        context.client.write_file(name, query, archive.path(), phase.meter()).await.map_err(Failure::from)
    };
    tokio::select! {
        uploaded = upload => uploaded,
        () = wait::interrupt() => Err(interrupted()),
    }?;
    up.archive = Some(path);
    Ok(up)
}

pub(crate) fn interrupted() -> Failure {
    Failure::Ended { exit: Exit::Failed, message: "interrupted; the stack was not changed".to_owned(), hint: None }
}

/// Shows the steps of a request. Returns its result as a sentence.
async fn follow(
    context: &Context,
    vm: &VmName,
    request: &AppRequest,
    mut checked: impl FnMut(AppPlan),
) -> Result<String, Failed> {
    wait::may_begin()?;
    let only_checks = matches!(request, AppRequest::Check(_));
    let broken = |failure| Failed { failure, unchanged: only_checks, output: Vec::new() };
    let work = async {
        let has_files = only_checks || matches!(request, AppRequest::Up(_));
        let mut phase =
            context.progress.phase(&format!("{vm}: {}", if has_files { "checking the files" } else { "asking" }));
        let mut lines = context.client.change_app(vm, request).await.map_err(|error| match error {
            ClientError::Problem(_) | ClientError::Unreachable(_) => Failure::from(error).into(),
            _ => broken(error.into()),
        })?;
        let mut step: Option<String> = None;
        let (mut output, mut is_new_step) = (VecDeque::new(), false);
        // Even `--no-wait` waits for the verdict about the files.
        let mut may_leave = !has_files;
        loop {
            let line = lines.next().await.map_err(|error| {
                let mut failure = Failure::from(error);
                if !only_checks {
                    let message = format!(
                        "the connection to the node of {vm} has ended. An update goes on when waifud runs there, and keeps \
                         the ports closed until then"
                    );
                    failure = Failure::ended(failure.exit(), message, format!("waifuctl compose ps -n {vm}"));
                }
                broken(failure)
            })?;
            if matches!(line, AppLine::Step { .. } | AppLine::Done { .. } | AppLine::Checked { .. })
                && let Some(ended) = step.take().filter(|_| !only_checks)
            {
                phase.step(&ended, "");
            }
            match line {
                AppLine::Step { .. } if !context.wait && may_leave => {
                    return Ok(format!("the work on {vm} continues:  waifuctl compose ps -n {vm}"));
                }
                AppLine::Step { text } => {
                    phase.doing(&format!("{vm}: {text}"));
                    (step, is_new_step) = (Some(text), true);
                }
                AppLine::Output { text } => {
                    // A line that wraps could not be redrawn.
                    let short: String = text.trim().chars().take(60).collect();
                    phase.doing(&format!("{}: {short}", step.as_deref().unwrap_or(vm.as_str())));
                    if std::mem::take(&mut is_new_step) {
                        output.clear();
                    } else if output.len() == LAST_LINES {
                        output.pop_front();
                    }
                    output.push_back(text);
                }
                AppLine::Warning { text } => context.hint(&format!("warning: {text}")),
                AppLine::Checked { plan } => {
                    output.clear();
                    checked(plan);
                    may_leave = !only_checks;
                }
                AppLine::Done { text } => return Ok(text),
                AppLine::Failed { problem, unchanged } => {
                    return Err(Failed {
                        failure: ClientError::Problem(problem).into(),
                        unchanged,
                        output: output.into(),
                    });
                }
                AppLine::Other => {}
            }
        }
    };
    tokio::select! {
        ended = work => ended,
        () = wait::interrupt() => Err(broken(if only_checks {
            interrupted()
        } else {
            let message = format!("stopped waiting; the work on {vm} continues");
            Failure::ended(Exit::TimedOut, message, format!("waifuctl compose ps -n {vm}"))
        })),
    }
}
