//! Runs the Compose stacks of this node's apps, through the program in their guests (`web/appliance`).
//!
//! ```text
//!   request ─► Job ─► up ──────┐
//!                └──► update ──┼─► guest ─► the guest agent
//!   timer ───► watch ──┘ ──────┘
//! ```
//!
//! Files and secrets pass through to the guest. What the guest prints goes only to the client that asked for the work.

mod guest;
pub(crate) mod template;
mod up;
mod update;
pub(crate) mod watch;

use super::{console_open, vm_change::about};
use crate::{
    app::{App, request_id},
    caller::Caller,
    problem::{Failure, conflict},
};
use futures::{StreamExt as _, stream::BoxStream};
use tokio::sync::mpsc;
use waifud_api::{
    app::{AppLine, AppRequest, HEALTHY_WITHIN},
    problem::ProblemCode,
};
use waifud_control::{error::ControlError, propose::Author};
use waifud_model::{
    reject::Reject,
    vm::{Console, Phase, Vm},
};
use waifud_tasks::{Kind, Object, Task};

/// The longest time to become healthy that a request may ask for, in seconds.
const WITHIN_MAX: u32 = 86_400;

/// One piece of work on a stack. An app has one at a time.
struct Job {
    app: App,
    caller: Caller,
    /// Its record at the last look.
    vm: Vm,
    task: Task,
    client: mpsc::UnboundedSender<AppLine>,
    /// How many lines of the guest were passed on.
    lines: usize,
    /// Whether the stack or its data may differ from before.
    has_changed: bool,
}

/// Begins the work, which goes on if the stream is dropped.
pub(crate) fn change(
    app: &App,
    caller: &Caller,
    vm: Vm,
    request: AppRequest,
) -> Result<BoxStream<'static, AppLine>, Failure> {
    check_is_app(&vm)?;
    if app.moves.is_moving(&vm) {
        return Err(about(&vm, Reject::Migrating(vm.id)));
    }
    let (detail, within) = match &request {
        AppRequest::Check(_) => ("check", None),
        AppRequest::Up(up) => ("up", up.within),
        AppRequest::Update { within, .. } => ("update", *within),
        AppRequest::Rollback {} => ("rollback", None),
        AppRequest::Down {} => ("down", None),
    };
    let within = within.unwrap_or(HEALTHY_WITHIN);
    if !(1..=WITHIN_MAX).contains(&within) {
        return Err(ControlError::Field { field: "within", why: format!("give 1 to {WITHIN_MAX} seconds") }.into());
    }
    let (mut job, mut lines) = Job::begin(app, caller.clone(), vm, detail)?;
    console_open::record(app, caller, &job.vm, Console::Command);
    request_id::spawn(Box::pin(async move {
        let is_check = matches!(request, AppRequest::Check(_));
        let ended = match request {
            AppRequest::Check(files) => up::check(&mut job, &files).await.map(|_| "the files pass".to_owned()),
            AppRequest::Up(files) => up::run(&mut job, &files, within).await,
            AppRequest::Update { system, .. } => update::run(&mut job, system, within).await,
            AppRequest::Rollback {} => update::roll_back(&mut job).await,
            AppRequest::Down {} => up::down(&mut job).await,
        };
        if is_check {
            job.task.forget();
        }
        job.end(ended).await;
    }));
    Ok(futures::stream::poll_fn(move |context| lines.poll_recv(context)).boxed())
}

fn check_is_app(Vm { name, spec, .. }: &Vm) -> Result<(), Failure> {
    if spec.hardware.is_app {
        return Ok(());
    }
    Err(conflict(ProblemCode::InUse, format!("{name} is a VM, but no app"), "give the app another name, with -n NAME"))
}

impl Job {
    fn begin(
        app: &App,
        caller: Caller,
        vm: Vm,
        detail: &str,
    ) -> Result<(Self, mpsc::UnboundedReceiver<AppLine>), Failure> {
        if !app.apps.busy.lock().insert(vm.id) {
            let detail = format!("other work on the stack of {} is running", vm.name);
            return Err(conflict(ProblemCode::InUse, detail, "wait for its end; waifuctl task list shows it"));
        }
        let task =
            app.tasks.begin(Kind::App, Object::Vm(vm.id), detail, Author::once(app, caller.actor.clone()).person());
        let (client, lines) = mpsc::unbounded_channel();
        Ok((Self { app: app.clone(), caller, vm, task, client, lines: 0, has_changed: false }, lines))
    }

    async fn end(mut self, mut ended: Result<String, Failure>) {
        // A move or a deletion cancels the task.
        if ended.is_err() && self.task.is_cancelled() {
            ended = self.reread().await.and(ended);
        }
        let ended = ended.map_err(|failure| failure.problem());
        self.task.end(ended.as_ref().err().map(|problem| problem.detail.clone()));
        // Lists then have the result when the client asks for them.
        if self.has_changed {
            watch::look(&self.app, &self.vm).await.ok();
        }
        let (client, unchanged) = (self.client.clone(), !self.has_changed);
        drop(self);
        let last = match ended {
            Ok(text) => AppLine::Done { text },
            Err(problem) => AppLine::Failed { problem: Box::new(problem), unchanged },
        };
        client.send(last).ok();
    }

    fn send(&self, line: AppLine) {
        // The client may have left.
        self.client.send(line).ok();
    }

    fn step(&self, text: impl Into<String>) {
        let text = text.into();
        self.task.log(&text);
        self.send(AppLine::Step { text });
    }

    fn warn(&self, text: String) {
        self.task.log(&text);
        self.send(AppLine::Warning { text });
    }

    /// The author of one command of the caller.
    fn author(&self) -> Author {
        Author { scope: self.caller.scope.clone(), ..Author::once(&self.app, self.caller.actor.clone()) }
    }

    /// Reads the record again. Fails if the VM is no longer this node's.
    async fn reread(&mut self) -> Result<(), Failure> {
        let (id, me) = (self.vm.id, self.app.node);
        let now = self.app.consensus.read(move |view| view.vm(id)).await?;
        self.vm = now.filter(|vm| vm.node == me && vm.phase == Phase::Live).ok_or_else(|| {
            let name = &self.vm.name;
            let detail = format!(
                "{name} has moved or was deleted; if an update had stopped the stack, the new node finishes it"
            );
            conflict(
                ProblemCode::Stale,
                detail,
                format!("repeat the command, unless waifuctl compose ps -n {name} shows its result"),
            )
        })?;
        Ok(())
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.app.apps.busy.lock().remove(&self.vm.id);
    }
}
