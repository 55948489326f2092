//! The plan of `apply`: one step for each object, in the order of execution. New template versions come first, then rules, changes
//! to nodes and VMs, new VMs, forwards, and deletions.

use super::{
    compare::{Difference, Field},
    read::{WantedTemplate, WantedVm},
};
use serde::Serialize;
use waifud_api::{
    cloud_init::CloudInit,
    exit::Exit,
    forward::{Forward, ForwardCreate},
    node::NodeUpdate,
    template::VersionUpdate,
    vm::{Placement, Vm, VmCreate},
    vm_change::Loss,
};
use waifud_model::{
    firewall::Rule,
    ids::RuleId,
    name::{NodeName, TemplateName},
};

#[derive(Debug, Default)]
pub(crate) struct Plan {
    pub(crate) steps: Vec<Step>,
}

#[derive(Debug)]
pub(crate) struct Step {
    /// `vm web-1`.
    pub(crate) object: Object,
    pub(crate) action: Action,
    pub(crate) notes: Vec<String>,
}

impl Step {
    /// The step for an object that `--prune` may not delete.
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
        write!(f, "{} {}", self.kind, self.name)
    }
}

impl Object {
    pub(crate) fn vm(name: impl ToString) -> Self {
        Self { kind: "vm", name: name.to_string() }
    }

    pub(crate) fn template(name: impl ToString) -> Self {
        Self { kind: "template", name: name.to_string() }
    }

    pub(crate) fn node(name: impl ToString) -> Self {
        Self { kind: "node", name: name.to_string() }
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
    AddVersion {
        wanted: Box<WantedTemplate>,
    },
    /// Changes what is recorded about the system in a template version.
    ChangeVersion {
        template: TemplateName,
        fields: Vec<Field>,
        update: VersionUpdate,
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
    Label {
        node: NodeName,
        fields: Vec<Field>,
        update: NodeUpdate,
    },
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
    /// Deletes a VM that has the label for pruning and is not in any file.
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

impl Action {
    /// The fields that differ, and the reasons for a refusal.
    pub(crate) fn details(&self) -> (&[Field], &[String]) {
        match self {
            Self::Change { difference, .. } => (&difference.fields, &[]),
            Self::Label { fields, .. } | Self::ChangeVersion { fields, .. } | Self::Forward { fields, .. } => {
                (fields, &[])
            }
            Self::Cannot { fields, why, .. } => (fields, why),
            Self::Surplus { why } => (&[], why),
            _ => (&[], &[]),
        }
    }

    pub(crate) const fn word(&self) -> &'static str {
        match self {
            Self::AddVersion { .. } => "add_version",
            Self::Create { .. } | Self::Rule { .. } => "create",
            Self::Forward { fields, .. } if fields.is_empty() => "create",
            Self::Change { .. } | Self::Label { .. } | Self::ChangeVersion { .. } | Self::Forward { .. } => "change",
            Self::Unchanged => "unchanged",
            Self::Delete { .. } | Self::DeleteForward { .. } | Self::DeleteRule { .. } => "delete",
            Self::Surplus { .. } => "surplus",
            Self::Cannot { .. } => "cannot",
        }
    }

    /// The position in the order of execution.
    pub(crate) const fn rank(&self) -> u8 {
        match self {
            Self::AddVersion { .. } => 0,
            Self::Change { .. } | Self::Label { .. } | Self::ChangeVersion { .. } => 1,
            Self::Forward { fields, .. } if !fields.is_empty() => 1,
            Self::Create { .. } | Self::Forward { .. } | Self::Rule { .. } => 2,
            Self::Delete { .. } | Self::DeleteForward { .. } | Self::DeleteRule { .. } => 3,
            Self::Unchanged => 4,
            Self::Cannot { .. } => 5,
            Self::Surplus { .. } => 6,
        }
    }

    /// Whether it gives a VM labels, which rules may name.
    pub(super) fn sets_labels(&self) -> bool {
        match self {
            Self::Create { request, .. } => !request.labels.is_empty(),
            Self::Change { difference, .. } => !difference.update.labels.is_empty(),
            _ => false,
        }
    }

    /// The protections that a VM loses by it.
    pub(crate) fn losses(&self) -> &[Loss] {
        match self {
            Self::Change { difference, .. } => &difference.losses,
            Self::Forward { losses, .. } => losses,
            _ => &[],
        }
    }

    /// The data that the action deletes.
    pub(crate) fn loses(&self, object: &Object) -> Option<String> {
        match self {
            Self::Delete { vm } => Some(format!("{object} on {} with its disks", vm.node)),
            Self::DeleteForward { .. } | Self::DeleteRule { .. } => Some(object.to_string()),
            Self::Change { difference, .. } if !difference.lost.is_empty() || difference.replica == Some(None) => {
                let mut disks: Vec<_> = difference.lost.iter().map(|(name, size)| format!("{name} ({size})")).collect();
                disks.extend((difference.replica == Some(None)).then(|| "the replica".to_owned()));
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
        self.steps.sort_by(|a, b| (a.action.rank(), &a.object).cmp(&(b.action.rank(), &b.object)));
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
        Self { object: &step.object, action: step.action.word(), node, fields, why, notes: &step.notes }
    }
}
