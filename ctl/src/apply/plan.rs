//! The plan of `apply`: one step for each object, in the order of execution.

use super::{
    compare::{Difference, Field},
    objects::Setting,
    read::{WantedTemplate, WantedVm},
    stacks::Stack,
};
use serde::Serialize;
use waifud_api::{
    cloud_init::CloudInit,
    exit::Exit,
    forward::{Forward, ForwardCreate},
    object::{self, ObjectAction, Row},
    template::VersionUpdate,
    vm::{Placement, Vm, VmCreate},
    vm_change::Loss,
};
use waifud_model::{
    firewall::Rule,
    ids::RuleId,
    name::{TargetName, TemplateName},
};

/// A question names at most so many deletions.
const ASKED_MAX: usize = 20;

#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) steps: Vec<Step>,
    /// What no file has, of the kinds that they mention, and what stays without a step.
    pub(crate) left_over: Vec<Object>,
    /// Whether a step is refused for a secret that is nowhere. Nothing is changed then.
    pub(crate) lacks_secrets: bool,
    /// How many steps are refused because their kind cannot be read. It is unknown whether they differ.
    pub(crate) unread: usize,
}

#[derive(Debug)]
pub(crate) struct Step {
    /// `vm web-1`.
    pub(crate) object: Object,
    pub(crate) action: Action,
    pub(crate) notes: Vec<String>,
}

impl Step {
    /// The step for an object that may belong to another cluster.
    pub(super) fn left_out(object: Object) -> Self {
        let note = "only one cluster may have it; if that is this one, add --take-over";
        Self { object, action: Action::LeftOut, notes: vec![note.to_owned()] }
    }

    /// The step for an object that no file has, but that may not be deleted.
    pub(super) fn undeletable(object: Object, why: &str, exit: Exit) -> Self {
        let why = vec![format!("it is not in any file, but cannot be deleted: {why}")];
        Self { object, action: Action::Cannot { fields: Vec::new(), why, exit }, notes: Vec::new() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Object {
    pub(crate) kind: &'static str,
    pub(crate) name: String,
}

impl std::fmt::Display for Object {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(format!("{} {}", self.kind, self.name).trim_end())
    }
}

impl Object {
    pub(crate) fn vm(name: impl ToString) -> Self {
        Self { kind: "vm", name: name.to_string() }
    }

    pub(super) fn app(name: impl ToString) -> Self {
        Self { kind: "app", name: name.to_string() }
    }

    pub(crate) fn template(name: impl ToString) -> Self {
        Self { kind: "template", name: name.to_string() }
    }

    /// An object of a kind without keys has no name here.
    pub(crate) fn of(row: &Row, name: &str) -> Self {
        let is_single = row.info.keys.is_empty() && name == object::SINGLE;
        Self { kind: row.info.kind, name: if is_single { String::new() } else { name.to_owned() } }
    }

    pub(super) fn forward(opening: impl ToString) -> Self {
        Self { kind: "forward", name: opening.to_string() }
    }

    pub(super) fn rule(text: impl ToString) -> Self {
        Self { kind: "rule", name: text.to_string() }
    }
}

#[derive(Debug)]
pub(crate) enum Action {
    /// Creates, changes or deletes an [object](waifud_api::object), in one request with others of its kind.
    Setting(Box<Setting>),
    AddVersion {
        wanted: Box<WantedTemplate>,
        losses: Vec<Loss>,
    },
    /// Changes the settings of a template, and with `update` what is recorded about the system in a version.
    ChangeTemplate {
        wanted: Box<WantedTemplate>,
        fields: Vec<Field>,
        update: Option<VersionUpdate>,
        losses: Vec<Loss>,
    },
    DeleteTemplate {
        name: TemplateName,
    },
    /// Creates a VM from its newest backup. `source` says which one, for people.
    Restore {
        wanted: Box<WantedVm>,
        target: TargetName,
        source: String,
    },
    /// Creates a VM. The placement is none if it is not known yet.
    Create {
        wanted: Box<WantedVm>,
        request: Box<VmCreate>,
        placement: Option<Placement>,
    },
    Change {
        wanted: Box<WantedVm>,
        vm: Box<Vm>,
        difference: Box<Difference>,
        cloud_init: Option<Box<CloudInit>>,
    },
    /// Brings the stack of an app up.
    Stack(Box<Stack>),
    /// Adds a forward. With `fields`, it replaces one that differs in them.
    Forward {
        request: ForwardCreate,
        fields: Vec<Field>,
        losses: Vec<Loss>,
    },
    /// Adds a rule of the firewall, in one request with the others.
    Rule {
        rule: Rule,
    },
    Unchanged,
    /// Does not give this cluster what may belong to another one.
    LeftOut,
    /// Deletes a VM that is not in any file.
    Delete {
        vm: Box<Vm>,
    },
    /// Deletes a forward that no file has. One that overlaps a new one must go before that is added.
    DeleteForward {
        forward: Box<Forward>,
        is_in_the_way: bool,
    },
    /// Deletes a rule that no file has, in one request with the others, after the new ones are added.
    DeleteRule {
        id: RuleId,
    },
    /// Keeps a rule or a forward that no file has, although it admits more than they do. That fails the run.
    Surplus {
        why: Vec<String>,
    },
    /// The wanted state cannot be reached; `why` gives the reasons and what to do instead.
    Cannot {
        fields: Vec<Field>,
        why: Vec<String>,
        exit: Exit,
    },
}

/// What kind of step an action is, in the order of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effect {
    AddVersion,
    Change,
    Create,
    Delete,
    Unchanged,
    LeftOut,
    Cannot,
    Surplus,
}

impl Effect {
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::AddVersion => "add_version",
            Self::Change => "change",
            Self::Create => "create",
            Self::Delete => "delete",
            Self::Unchanged => "unchanged",
            Self::LeftOut => "left_out",
            Self::Cannot => "cannot",
            Self::Surplus => "surplus",
        }
    }
}

impl Action {
    /// The fields that differ, and the reasons for a refusal.
    pub(crate) fn details(&self) -> (&[Field], &[String]) {
        match self {
            Self::Change { difference, .. } => (&difference.fields, &[]),
            Self::ChangeTemplate { fields, .. } | Self::Forward { fields, .. } => (fields, &[]),
            Self::Setting(setting) => (&setting.fields, &[]),
            Self::Stack(stack) => (&stack.fields, &[]),
            Self::Cannot { fields, why, .. } => (fields, why),
            Self::Surplus { why } => (&[], why),
            _ => (&[], &[]),
        }
    }

    pub(crate) fn effect(&self) -> Effect {
        match self {
            Self::AddVersion { .. } => Effect::AddVersion,
            Self::Setting(setting) => match setting.action {
                ObjectAction::Create => Effect::Create,
                ObjectAction::Change | ObjectAction::Unchanged => Effect::Change,
                ObjectAction::Delete => Effect::Delete,
            },
            Self::Create { .. } | Self::Restore { .. } | Self::Rule { .. } => Effect::Create,
            Self::Forward { fields, .. } if fields.is_empty() => Effect::Create,
            Self::Stack(stack) if stack.is_new => Effect::Create,
            Self::Change { .. } | Self::ChangeTemplate { .. } | Self::Forward { .. } | Self::Stack(_) => Effect::Change,
            Self::Delete { .. }
            | Self::DeleteForward { .. }
            | Self::DeleteRule { .. }
            | Self::DeleteTemplate { .. } => Effect::Delete,
            Self::Unchanged => Effect::Unchanged,
            Self::LeftOut => Effect::LeftOut,
            Self::Cannot { .. } => Effect::Cannot,
            Self::Surplus { .. } => Effect::Surplus,
        }
    }

    /// Whether it gives a VM labels, which rules may name.
    pub(super) fn sets_labels(&self) -> bool {
        match self {
            Self::Create { request, .. } => !request.labels.is_empty(),
            Self::Restore { .. } => true,
            Self::Change { difference, .. } => !difference.update.labels.is_empty(),
            _ => false,
        }
    }

    /// The protections that are lost by it.
    pub(crate) fn losses(&self) -> &[Loss] {
        match self {
            Self::Change { difference, .. } => &difference.losses,
            Self::Forward { losses, .. } | Self::AddVersion { losses, .. } | Self::ChangeTemplate { losses, .. } => {
                losses
            }
            Self::Setting(setting) => &setting.losses,
            _ => &[],
        }
    }

    /// The data that the action deletes.
    pub(crate) fn loses(&self, object: &Object) -> Option<String> {
        match self {
            Self::Delete { vm } => Some(format!("{object} on {} with its disks", vm.node)),
            _ if self.effect() == Effect::Delete => Some(object.to_string()),
            Self::Change { difference, .. } if !difference.lost.is_empty() || difference.loses_replica => {
                let mut disks: Vec<_> = difference.lost.iter().map(|(name, size)| format!("{name} ({size})")).collect();
                disks.extend(difference.loses_replica.then(|| "the replica".to_owned()));
                Some(format!("{} of {object}", disks.join(", ")))
            }
            _ => None,
        }
    }
}

impl Plan {
    /// The question to confirm deletions and lost protections; none if the plan has neither.
    pub(crate) fn question(&self) -> Option<String> {
        let lost: Vec<_> = self.steps.iter().filter_map(|step| step.action.loses(&step.object)).collect();
        let has_data = |step: &Step| match &step.action {
            Action::Change { difference, .. } => !difference.lost.is_empty(),
            action => matches!(action, Action::Delete { .. }),
        };
        let undo = match self.steps.iter().any(has_data) {
            true => "Only VMs and disks can be brought back, for a limited time.",
            false => "This cannot be undone.",
        };
        let lost =
            if lost.len() > ASKED_MAX { vec![format!("what the plan lists, {} in all", lost.len())] } else { lost };
        let deletions = (!lost.is_empty()).then(|| format!("Delete {}? {undo}", lost.join("; ")));
        let losses = self.steps.iter().flat_map(|step| step.action.losses()).map(|loss| loss.text.as_str());
        let losses = Vec::from_iter(losses).join("; ");
        let losses = (!losses.is_empty()).then(|| format!("Go on, although {losses}?"));
        losses.into_iter().chain(deletions).reduce(|one, other| format!("{one} {other}"))
    }

    /// Refuses the changes by which a VM loses a protection.
    pub(crate) fn refuse_losses(&mut self) {
        for Step { action, .. } in self.steps.iter_mut().filter(|step| !step.action.losses().is_empty()) {
            let why = action.losses().iter().map(|loss| format!("{}; to accept that, set confirm_losses", loss.text));
            *action = Action::Cannot { fields: action.details().0.to_vec(), why: why.collect(), exit: Exit::Usage };
        }
    }

    pub(crate) fn sort(&mut self) {
        self.steps.sort_by(|a, b| (a.action.effect(), &a.object).cmp(&(b.action.effect(), &b.object)));
    }

    pub(crate) fn rows(&self) -> Vec<PlanRow<'_>> {
        self.steps.iter().map(PlanRow::of).collect()
    }
}

/// A step as `-o json` shows it.
#[derive(Debug, Serialize)]
pub(crate) struct PlanRow<'a> {
    #[serde(flatten)]
    object: &'a Object,
    action: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(skip_serializing_if = "<[Field]>::is_empty")]
    fields: &'a [Field],
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    why: &'a [String],
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    notes: &'a [String],
}

impl<'a> PlanRow<'a> {
    fn of(step: &'a Step) -> Self {
        let node = match &step.action {
            Action::Create { placement, .. } => placement.as_ref().map(|placement| placement.node.to_string()),
            Action::Change { vm, .. } | Action::Delete { vm } => Some(vm.node.to_string()),
            _ => None,
        };
        let (fields, why) = step.action.details();
        Self { object: &step.object, action: step.action.effect().word(), node, fields, why, notes: &step.notes }
    }
}
