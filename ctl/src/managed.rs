//! What the OpenTofu provider shares with `waifuctl`: finding the cluster, reading documents, and the steps of `apply` and `wait`
//! for one object.
//!
//! Nothing here prints or asks. Reads are linearizable, because a node without a quorum may lack a VM that exists. The steps give up
//! at SIGINT, so a program that must learn their results blocks that signal.

pub use crate::{
    apply::{compare::is_app_data, defaults::of_vm as vm_defaults},
    image::{Image, Source},
};

use crate::{
    app::{self, Failed},
    apply::{
        compare, execute,
        plan::{Action, Step},
        read::{self, Origin, Wanted, WantedVm},
        stacks, survey,
    },
    checksum,
    context::{Context, Ui},
    endpoint::{Environment, Target},
    exit::{self, Failure},
    options::{Consistency, Global},
    settings::Settings,
    shell::SshOptions,
    terminal::Terminal,
    time::parse_span,
    views,
    wait::{self, Goal, TimeLimit},
};
use serde::Deserialize;
use serde_json::Value;
use std::path::{Path, PathBuf};
use waifud_api::{
    app::{AppPlan, AppRequest, AppUp},
    client::{Answer, Client, ClientError},
    document::VmDocument,
    exit::Exit,
    forward::ForwardCreate,
    problem::ProblemCode,
    template::TemplateVersion,
    vm::Vm,
};
use waifud_model::{checksum::Checksum, firewall::Rule, name::TemplateName, vm::Desired};

/// The text has the cause in its first line, and the remedy below.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    pub exit: Exit,
    /// Present if the cluster has refused.
    pub code: Option<ProblemCode>,
    pub text: String,
}

impl Error {
    pub fn usage(text: impl ToString) -> Self {
        Self { exit: Exit::Usage, code: None, text: text.to_string() }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let text = exit::render(&failure, false).trim_start_matches("error: ").trim_end().to_owned();
        Self { exit: failure.exit(), code: failure.problem().map(|problem| problem.code), text }
    }
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        Failure::from(error).into()
    }
}

impl From<Failed> for Error {
    fn from(Failed { failure, output, .. }: Failed) -> Self {
        let error = Self::from(failure);
        Self { text: [vec![error.text], output].concat().join("\n"), ..error }
    }
}

/// What takes the place of the global options.
#[derive(Default, Deserialize)]
#[expect(missing_debug_implementations, reason = "it has a token")]
pub struct Options {
    host: Option<String>,
    context: Option<String>,
    token: Option<String>,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    timeout: Option<String>,
    unchecked: Option<bool>,
}

/// The connections to a cluster.
#[derive(Debug)]
pub struct Cluster {
    global: Global,
    target: Target,
    client: Client,
}

impl Cluster {
    /// Finds the cluster in the options, the environment or the context. Does not connect yet.
    pub fn find(
        Options { host, context, token, token_file, ca_file, timeout, unchecked }: Options,
    ) -> Result<Self, Error> {
        if host.is_some() && context.is_some() {
            return Err(Error::usage("give either host or context"));
        }
        let global = Global {
            host,
            context: context.map(|name| name.parse()).transpose().map_err(Error::usage)?,
            token_file,
            ca_file,
            timeout: timeout.as_deref().map(parse_span).transpose().map_err(Error::usage)?,
            quiet: true,
            consistency: Consistency::Linearizable,
            ..Global::default()
        };
        let mut environment = Environment::read();
        if let Some(token) = token {
            environment.token = Some(token.trim().to_owned());
            environment.token_file = None;
        }
        let target = Target::of(&global, &environment, &Settings::load()?)?;
        let client = target.client(&global, &environment)?.unchecked(unchecked.unwrap_or(false));
        Ok(Self { global, target, client })
    }

    pub fn call(&self) -> Result<Call, Error> {
        let ui = Ui::new(&self.global, Terminal::default())?;
        let mut context = Context::of(self.client.clone().resolving_names_once(), self.target.clone(), ui);
        // With equal keys, two resources with the same configuration would both own one VM.
        context.has_random_keys = true;
        Ok(Call(context))
    }
}

/// The requests for one object. They share their warnings, and a name stands for the same VM in all of them.
#[derive(Debug)]
pub struct Call(Context);

/// What `apply` would do to a VM.
#[derive(Debug)]
pub struct Change(Step);

/// The values of `waifuctl wait --for` that can follow a creation or a change.
pub const GOALS: [&str; 5] = {
    let [a, b, c, d, e] = AWAITED;
    [a.word(), b.word(), c.word(), d.word(), e.word()]
};
const AWAITED: [Goal; 5] = [Goal::Settled, Goal::Running, Goal::Reachable, Goal::Ssh, Goal::CloudInit];

impl Call {
    pub const fn client(&self) -> &Client {
        &self.0.client
    }

    /// The value of an answer, whose warnings are kept.
    pub fn value<T>(&self, answer: Answer<T>) -> T {
        self.0.value(answer)
    }

    pub fn warnings(&self) -> Vec<String> {
        self.0.warnings()
    }

    /// Compares a document with its VM, or with none, and lets the cluster check the change. Changes nothing.
    pub async fn check(&self, document: VmDocument, vm: Option<Vm>) -> Result<Change, Error> {
        let origin = Origin { file: String::new(), line: 0 };
        let wanted = WantedVm { origin, document, sources: Default::default(), project: None };
        Ok(Change(survey::step_for(&self.0, wanted, vm).await?))
    }

    /// Makes a change. `created` gets a new VM as soon as the cluster has recorded it, even if a later request fails.
    pub async fn make(&self, change: Change, created: &mut Option<Vm>) -> Result<(), Error> {
        if let Some(refusal) = change.refusal() {
            return Err(refusal);
        }
        match change.0.action {
            Action::Create { wanted, request, .. } => {
                let vm = created.insert(execute::create(&self.0, &wanted, &request).await?);
                self.client().follow(vm);
                execute::complete(&self.0, &wanted, &request, vm.clone()).await?
            }
            action => execute::take(&self.0, action).await?,
        };
        Ok(())
    }

    /// Waits for one of [`GOALS`]. A VM that must not run only has to settle. Fails at once if its node is silent.
    pub async fn wait(&self, vm: &Vm, goal: &str) -> Result<Vm, Error> {
        let context = &self.0;
        let vm = self.value(wait::read_again(context, vm).await?);
        let goal = AWAITED.into_iter().find(|known| known.word() == goal && vm.desired == Desired::Running);
        let goal = goal.unwrap_or(Goal::Settled);
        if vm.status.silent.is_some() {
            let message = format!("{} is silent, and will change {} when it is back", vm.node, vm.name);
            return Err(Failure::ended(Exit::TimedOut, message, goal.follow(&vm.name)).into());
        }
        if matches!(goal, Goal::Settled | Goal::Running) {
            return Ok(wait::until(context, vm, goal, |_| ()).await?);
        }
        let limit = TimeLimit::from_now(context);
        let vm = wait::until_reachable(context, vm).await?;
        let (phase, options) = (context.progress.phase(""), SshOptions::default());
        match goal {
            Goal::CloudInit => wait::cloud_init_done(context, &phase, &vm, &options, limit).await?,
            Goal::Ssh => wait::inside(context, &phase, &vm, &options, goal, limit).await?,
            _ => {}
        }
        Ok(vm)
    }

    /// Waits until a deleted VM is gone. Fails as soon as its node is silent.
    pub async fn wait_until_gone(&self, vm: Vm) -> Result<(), Error> {
        Ok(wait::until(&self.0, vm, Goal::Gone, |_| ()).await.map(drop)?)
    }

    /// What [`Self::bring_up`] would do. An error lacks the words of Compose, which may quote secrets.
    pub async fn check_stack(&self, vm: &Vm, files: AppUp) -> Result<AppPlan, Error> {
        Ok(app::check(&self.0, vm, &mut files.into()).await.map_err(|failed| failed.failure)?)
    }

    /// Gives an app these files, and waits until its stack is healthy.
    pub async fn bring_up(&self, vm: &Vm, files: AppUp) -> Result<(), Error> {
        Ok(stacks::up(&self.0, vm, &mut files.into()).await?)
    }

    pub async fn bring_down(&self, vm: &Vm) -> Result<(), Error> {
        Ok(app::change(&self.0, &vm.name, &AppRequest::Down {}).await?)
    }

    pub async fn add_image(&self, name: &TemplateName, image: Image) -> Result<TemplateVersion, Error> {
        Ok(image.add(&self.0, name).await?)
    }
}

impl Change {
    /// The fields of the document that differ.
    pub fn fields(&self) -> impl Iterator<Item = &str> {
        self.0.action.details().0.iter().filter_map(|found| found.field.split('.').next())
    }

    /// Why it cannot be made.
    pub fn refusal(&self) -> Option<Error> {
        let Action::Cannot { why, exit, .. } = &self.0.action else { return None };
        Some(Error { exit: *exit, code: None, text: format!("{}: {}", self.0.object, why.join("\n")) })
    }

    /// The protections that the VM loses with its labels. [`Call::make`] confirms them.
    pub fn losses(&self) -> impl Iterator<Item = &str> {
        self.0.action.losses().iter().map(|loss| loss.text.as_str())
    }

    pub fn notes(&self) -> impl Iterator<Item = String> {
        self.0.notes.iter().map(|note| format!("{}: {note}", self.0.object))
    }
}

/// Whether a VM is as a document describes it.
pub fn matches(document: &VmDocument, vm: &Vm) -> bool {
    let difference = compare::compare(document, vm);
    difference.fields.is_empty() && difference.cannot.is_empty()
}

/// The changes that wait for the next start of a VM, as sentences.
pub fn pending(vm: &Vm) -> Vec<String> {
    vm.status.changes.iter().map(views::vm::pending).collect()
}

pub fn checksum_of(file: &Path) -> Result<Checksum, Error> {
    Ok(checksum::of_file(file)?)
}

pub fn vm_document(fields: Value) -> Result<VmDocument, Error> {
    document("vm", fields, |mut wanted| wanted.vms.pop().map(|vm| vm.document))
}

pub fn forward_document(fields: Value) -> Result<ForwardCreate, Error> {
    document("forward", fields, |mut wanted| wanted.forwards.pop().map(|forward| forward.document))
}

pub fn rule_document(fields: Value) -> Result<Rule, Error> {
    document("rule", fields, |mut wanted| wanted.rules.pop())
}

fn document<T>(kind: &str, fields: Value, take: impl FnOnce(Wanted) -> Option<T>) -> Result<T, Error> {
    let wanted = read::value(kind, fields)
        .map_err(|faults| Error::usage(Vec::from_iter(faults.into_iter().map(|fault| fault.what)).join("\n")))?;
    take(wanted).ok_or_else(|| Error::usage(format!("it describes no {kind}")))
}
