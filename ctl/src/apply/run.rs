//! Executes a plan. Steps of one kind go together, in batches. A failed step does not stop the others, and is reported immediately.

use super::{
    compare::Field,
    execute::{names, take},
    objects::{self, WITHOUT_SUCCESSOR},
    plan::{Action, Effect, Object, Plan, Step},
    restore::{Backups, NewVms},
    rules,
    stacks::{self, Stack},
};
use crate::{
    context::Context,
    exit::{self, Failure},
    output::{Cell, Column, Row, Style, Tone},
    views::address,
    wait::{self, Goal},
};
use futures::{FutureExt as _, future::join_all};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    mem::discriminant,
};
use waifud_api::{client::ClientError, exit::Exit, object::ObjectChange, vm::Vm};

/// The steps of one batch. Their results are printed before the next one is sent.
const AT_ONCE: usize = 100;

#[derive(Debug, Serialize)]
pub(crate) struct Outcome {
    #[serde(flatten)]
    object: Object,
    action: &'static str,
    outcome: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    fields: Vec<Field>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

impl Row for Outcome {
    const COLUMNS: &'static [Column] = &[
        Column::text("KIND"),
        Column::text("NAME"),
        Column::text("ACTION"),
        Column::text("OUTCOME"),
        Column::wide("ERROR"),
    ];

    fn cells(&self, _: &Style) -> Vec<Cell> {
        let tone = if self.error.is_some() { Tone::Bad } else { Tone::Plain };
        vec![
            self.object.kind.into(),
            self.object.name.clone().into(),
            self.action.into(),
            Cell { text: self.outcome.to_owned(), tone },
            Cell::or_dash(self.error.as_ref()),
        ]
    }

    fn name(&self) -> String {
        format!("{}/{}", self.object.kind, self.object.name)
    }
}

/// How the request of a step has ended, with the state to wait for.
type End = Result<Option<(Vm, Goal)>, StepError>;

/// An error that has already been reported.
#[derive(Clone)]
struct StepError {
    exit: Exit,
    outcome: &'static str,
    why: String,
}

/// Executes the plan, then waits for the results unless `--no-wait` was given.
pub(crate) async fn execute_plan(context: &Context, plan: Plan) -> (Vec<Outcome>, Vec<Exit>) {
    let outcome = |Step { object, action, notes }: &Step| Outcome {
        object: object.clone(),
        action: action.effect().word(),
        outcome: if action.effect() < Effect::Unchanged { "done" } else { action.effect().word() },
        error: None,
        fields: action.details().0.to_vec(),
        notes: notes.clone(),
    };
    let mut outcomes: Vec<_> = plan.steps.iter().map(outcome).collect();
    let restored = plan.steps.iter().filter_map(|step| match &step.action {
        Action::Restore { wanted, .. } => Some((wanted.document.name.clone(), wanted.document.backup)),
        _ => None,
    });
    let restored = restored.collect();
    let mut run = Run {
        context,
        failed_kinds: BTreeSet::new(),
        restored,
        backups: None,
        empty: Vec::new(),
        vms: BTreeMap::new(),
        discarded: BTreeMap::new(),
    };
    let mut ends = Vec::new();
    let mut steps = plan.steps.into_iter().peekable();
    // It also hears a Ctrl-C that comes between two waits.
    let mut interrupt = std::pin::pin!(wait::interrupt().fuse());
    while let Some(first) = steps.next() {
        interrupt.as_mut().now_or_never();
        if first.action.effect() < Effect::Unchanged && wait::may_begin().is_err() {
            ends.push(Err(StepError {
                exit: Exit::TimedOut,
                outcome: "failed",
                why: "interrupted before it began".to_owned(),
            }));
            continue;
        }

        let most = match first.action {
            Action::Rule { .. } | Action::DeleteRule { .. } => usize::MAX,
            Action::AddVersion { .. } | Action::Restore { .. } | Action::Stack(_) => 1,
            _ => AT_ONCE,
        };
        let class =
            |step: &Step| (discriminant(&step.action), step.action.effect() == Effect::Delete, step.object.kind);
        let same = class(&first);
        let batch = std::iter::once(first).chain(std::iter::from_fn(|| steps.next_if(|step| class(step) == same)));
        ends.extend(run.batch(batch.take(most).collect()).await);
    }
    let mut exits = Vec::new();
    for (outcome, mut end) in outcomes.iter_mut().zip(ends) {
        if let Some(error) = run.discarded.remove(&outcome.object) {
            end = Err(error);
        }
        if let Ok(Some((vm, goal))) = end {
            end = settle(context, vm, goal)
                .await
                .map(|()| None)
                .map_err(|failure| report_failure(context, &outcome.object, &failure));
        }
        exits.push(end.as_ref().map_or_else(|error| error.exit, |_| Exit::Done));
        if let Err(error) = end {
            (outcome.outcome, outcome.error) = (error.outcome, Some(error.why));
        }
    }
    if !run.empty.is_empty() {
        context.hint(&format!("warning: these VMs have no backup, and begin with new disks: {}", run.empty.join(", ")));
    }
    (outcomes, exits)
}

struct Run<'a> {
    context: &'a Context,
    /// The kinds of which an object could not be created or changed.
    failed_kinds: BTreeSet<&'static str>,
    /// The VMs that are to come from `backups`, and those among them that have none.
    restored: NewVms,
    empty: Vec<String>,
    backups: Option<Backups>,
    /// The VMs that were created or changed, for the steps of their stacks.
    vms: BTreeMap<Object, Vm>,
    /// The new VMs that were deleted again, with the errors of their stacks.
    discarded: BTreeMap<Object, StepError>,
}

impl Run<'_> {
    /// The steps have the same kind and action.
    async fn batch(&mut self, steps: Vec<Step>) -> Vec<End> {
        let Some(first) = steps.first() else { return Vec::new() };
        let (context, kind, effect) = (self.context, first.object.kind, first.action.effect());
        let all = |end: End| vec![end; steps.len()];
        let fail = |object: &Object, message: &str| {
            Err(report_failure(
                context,
                object,
                &Failure::Ended { exit: Exit::Failed, message: message.to_owned(), hint: None },
            ))
        };
        let lacks_rules = self.failed_kinds.contains("rule");
        let ends = match &first.action {
            // Without the new rules, their VMs might lose their last one.
            Action::DeleteRule { .. } if lacks_rules => {
                steps.iter().map(|step| fail(&step.object, "it stays, because the new rules cannot be added")).collect()
            }
            Action::Rule { .. } | Action::DeleteRule { .. } => {
                let sent = rules::send(context, &rules::request(&steps)).await;
                all(sent.map(|()| None).map_err(|failure| report_failure(context, &first.object, &failure)))
            }
            Action::Setting(_) | Action::Delete { .. }
                if effect == Effect::Delete && self.failed_kinds.contains(kind) =>
            {
                steps.iter().map(|step| fail(&step.object, &format!("it stays, because {WITHOUT_SUCCESSOR}"))).collect()
            }
            Action::Setting(_) => {
                let settings = steps.iter().filter_map(|step| match &step.action {
                    Action::Setting(setting) => Some(&**setting),
                    _ => None,
                });
                match objects::send(context, &Vec::from_iter(settings)).await {
                    Ok(changes) => {
                        steps.iter().zip(changes).map(|(step, change)| report_setting(context, step, change)).collect()
                    }
                    Err(failure) => all(Err(report_failure(context, &first.object, &failure))),
                }
            }
            Action::Restore { wanted, target, .. } if !lacks_rules => {
                let restored = async {
                    let backups = match &mut self.backups {
                        Some(backups) => backups,
                        unread => unread.insert(Backups::read(context, target, &self.restored).await?),
                    };
                    let end = backups.restore(context, (**wanted).clone()).await?;
                    self.empty.extend(backups.lacks(wanted).then(|| first.object.name.clone()));
                    Ok(end)
                };
                all(restored.await.map_err(|failure| report_failure(context, &first.object, &failure)))
            }
            Action::Stack(stack) => all(self.stack(&first.object, stack).await),
            _ => {
                let one = async |Step { object, action, .. }| match action {
                    // The plan has already shown the reason.
                    Action::Cannot { exit, why, .. } => {
                        Err(StepError { exit, outcome: "refused", why: why.join("; ") })
                    }
                    Action::Surplus { why } => {
                        Err(StepError { exit: Exit::Partly, outcome: "kept", why: why.join("; ") })
                    }
                    action if action.sets_labels() && lacks_rules => fail(&object, rules::WITHOUT_RULES),
                    action => take(context, action).await.map_err(|failure| report_failure(context, &object, &failure)),
                };
                join_all(steps.into_iter().map(one)).await
            }
        };
        // A change of one VM replaces no other.
        let may_replace = effect < Effect::Delete && !(kind == "vm" && effect == Effect::Change);
        if may_replace && ends.iter().any(Result::is_err) {
            self.failed_kinds.insert(kind);
        }
        self.vms.extend(ends.iter().flatten().flatten().map(|(vm, _)| (Object::vm(&vm.name), vm.clone())));
        ends
    }

    async fn stack(&mut self, object: &Object, stack: &Stack) -> End {
        let (context, of_vm) = (self.context, Object::vm(&object.name));
        let Some(vm) = self.vms.get(&of_vm).or(stack.vm.as_ref()) else {
            let message = "its files were not sent, because the step for its VM has failed".to_owned();
            return Err(report_failure(context, object, &Failure::Ended { exit: Exit::Failed, message, hint: None }));
        };
        let Err(failed) = stacks::up(context, vm, &mut stack.project.clone()).await else { return Ok(None) };
        let is_empty = stack.is_new && failed.unchanged;
        let error = report_failure(context, object, &failed.shown());
        if stack.vm.is_none() {
            self.failed_kinds.insert(of_vm.kind);
        }
        if is_empty {
            let left =
                stacks::discard(context, vm).await.err().map(|failure| report_failure(context, &of_vm, &failure));
            self.discarded.insert(of_vm, left.unwrap_or_else(|| error.clone()));
        }
        Err(error)
    }
}

fn report_setting(context: &Context, Step { object, action, notes: shown }: &Step, change: ObjectChange) -> End {
    if let Some(problem) = change.problem {
        return Err(report_failure(context, object, &ClientError::Problem(Box::new(problem)).into()));
    }
    let (done, detail) = match action.effect() {
        Effect::Create => ("created", String::new()),
        Effect::Delete => ("deleted", String::new()),
        _ => ("changed", names(action.details().0)),
    };
    context.progress.done(&format!("{object} is {done}"), &detail);
    for note in change.notes.iter().filter(|note| !shown.contains(note)) {
        context.hint(&format!("{object}: {note}"));
    }
    Ok(None)
}

fn report_failure(context: &Context, object: &Object, failure: &Failure) -> StepError {
    context.hint(&format!("{object}:"));
    let exit = exit::report(failure, context.terminal);
    let outcome = if exit == Exit::TimedOut { "going_on" } else { "failed" };
    StepError { exit, outcome, why: failure.to_string() }
}

/// Waits until a VM reaches the goal, unless `--no-wait` was given.
async fn settle(context: &Context, vm: Vm, goal: Goal) -> Result<(), Failure> {
    if !context.wait {
        context.hint(&goal.follow(&vm.name));
        return Ok(());
    }
    let phase = context.progress.phase(&format!("vm {} on {}: {}", vm.name, vm.node, goal.doing()));
    let vm = wait::until(context, vm, goal, |vm| {
        phase.doing(&format!("vm {} on {}: {}", vm.name, vm.node, vm.status.state));
    })
    .await?;
    match goal {
        Goal::Gone => phase.done(&format!("vm {} is deleted", vm.name), ""),
        Goal::Stopped => phase.done(&format!("vm {} is stopped", vm.name), ""),
        Goal::Running => phase.done(&format!("vm {} is running", vm.name), &address::of(&vm)),
        _ => {
            drop(phase);
            wait::list_pending(context, &vm);
        }
    }
    Ok(())
}
