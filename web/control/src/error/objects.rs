//! Problems for objects that do not exist. They suggest the most similar name that does.

use waifud_api::{
    problem::{Problem, ProblemCode},
    select::ObjectName,
};
use waifud_model::{
    event::SubjectKind,
    ids::TaskId,
    name::{NodeName, PeerName, TemplateName, VmName},
    node::Arch,
};

/// An object that was not found, and the most similar one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Missing {
    /// No VM has this name. `similar` is a VM and its node.
    Vm {
        name: VmName,
        similar: Option<(VmName, NodeName)>,
    },
    /// The name belongs to another VM than the expected one, or that one has another name.
    OtherVm(VmName),
    Node {
        name: NodeName,
        similar: Option<NodeName>,
    },
    Template {
        name: TemplateName,
        similar: Option<TemplateName>,
    },
    /// The catalog has no such entry.
    Entry {
        name: TemplateName,
        arch: Arch,
        similar: Option<TemplateName>,
    },
    /// No running task has this id.
    Task(TaskId),
    Peer {
        name: PeerName,
        similar: Option<PeerName>,
    },
    /// The template has no such version.
    Version {
        template: TemplateName,
        prefix: String,
    },
    /// No object has this name, and the kept events mention none that had it.
    Past {
        object: ObjectName,
    },
}

pub(super) fn missing(missing: &Missing) -> Problem {
    match missing {
        Missing::Vm { name, similar } => {
            let guess = similar.as_ref().map(|(vm, node)| format!("; did you mean \"{vm}\" on {node}?"));
            Problem::new(ProblemCode::NoSuchVm, format!("no VM \"{name}\"{}", guess.unwrap_or_default()))
                .with_remedy("waifuctl list")
        }
        Missing::OtherVm(name) => {
            Problem::new(ProblemCode::Stale, format!("{name} is no longer the name of the VM that this was meant for"))
                .with_remedy(format!("waifuctl history {name} shows what has happened"))
        }
        Missing::Node { name, similar } => {
            Problem::new(ProblemCode::NoSuchNode, format!("no node \"{name}\"{}", meant(similar.as_ref())))
                .with_remedy("waifuctl node list")
        }
        Missing::Template { name, .. } if *name == waifud_model::name::TemplateName::none() => {
            Problem::new(ProblemCode::NoSuchTemplate, format!("{name} marks a VM without a template"))
                .with_remedy("name a template, or copy the VM with its disks: waifuctl copy VM NEW")
        }
        Missing::Template { name, similar } => {
            Problem::new(ProblemCode::NoSuchTemplate, format!("no template \"{name}\"{}", meant(similar.as_ref())))
                .with_remedy(format!("waifuctl template list, or add it: waifuctl template add {name} [--file IMAGE]"))
        }
        Missing::Entry { name, arch, similar } => {
            let detail = format!("the catalog has no \"{name}\" for {arch}{}", meant(similar.as_ref()));
            Problem::new(ProblemCode::NoSuchTemplate, detail)
                .with_remedy("waifuctl template catalog, or add an image with --file or --url")
        }
        Missing::Task(id) => {
            Problem::new(ProblemCode::NoSuchTask, format!("no task {id} is running")).with_remedy("waifuctl task list")
        }
        Missing::Peer { name, similar } => {
            Problem::new(ProblemCode::NoSuchPeer, format!("no peer \"{name}\"{}", meant(similar.as_ref())))
                .with_remedy("waifuctl net peer list")
        }
        Missing::Version { template, prefix } => {
            Problem::new(ProblemCode::NoSuchVersion, format!("template {template} has no version {prefix}"))
                .with_remedy(format!("waifuctl template show {template}"))
        }
        Missing::Past { object } => {
            let code = match object.kind() {
                SubjectKind::Vm => ProblemCode::NoSuchVm,
                SubjectKind::Node => ProblemCode::NoSuchNode,
                SubjectKind::Template => ProblemCode::NoSuchTemplate,
                SubjectKind::Token => ProblemCode::NoSuchToken,
                SubjectKind::Peer => ProblemCode::NoSuchPeer,
                SubjectKind::Cluster => ProblemCode::NotInitialised,
            };
            Problem::new(code, format!("there is no {object}, and none is remembered"))
                .with_remedy(format!("waifuctl events --about {} shows what happened lately", object.kind()))
        }
    }
}

pub(super) fn ambiguous(template: &TemplateName, prefix: &str, count: usize) -> Problem {
    Problem::new(ProblemCode::Invalid, format!("{count} versions of template {template} begin with {prefix}"))
        .with_remedy(format!("give more digits; waifuctl template show {template}"))
}

fn meant(similar: Option<&impl std::fmt::Display>) -> String {
    similar.map_or_else(String::new, |name| format!("; did you mean \"{name}\"?"))
}
