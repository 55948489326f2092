//! The problem for a VM that no node can take. It gives the reason of each node.

use waifud_api::problem::{Problem, ProblemCode};
use waifud_model::{
    name::NodeName,
    placement::{NodeRejection, PlacementError},
    reject::Resource,
    vm::Vm,
};

/// Placement found no node.
pub(super) fn describe(refusal: &PlacementError) -> Problem {
    match refusal {
        PlacementError::NoSuchNode(name) => {
            Problem::new(ProblemCode::NoSuchNode, format!("no node \"{name}\"")).with_remedy("waifuctl node list")
        }
        PlacementError::NoNodes => Problem::new(ProblemCode::NotInitialised, "the cluster has no nodes"),
        PlacementError::NoneFits(all) => {
            // If the request names one node, the others are left out: they were not considered.
            let asked = all.iter().filter(|(_, why)| *why != NodeRejection::NotAsked);
            let reasons: Vec<_> = asked.map(|(name, why)| (name.clone(), why.to_string())).collect();
            let detail = match reasons.as_slice() {
                [(name, why)] => format!("node {name} cannot take the VM: it {why}"),
                _ => {
                    let listed: Vec<String> = reasons.iter().map(|(name, why)| format!("{name} {why}")).collect();
                    format!("no node can take the VM: {}", listed.join("; "))
                }
            };
            let problem = Problem::new(ProblemCode::NoNodeFits, detail).with_remedy(remedy(all));
            reasons.into_iter().fold(problem, |problem, (name, why)| problem.with_node(name, why))
        }
    }
}

/// The end of a remedy for a node that lacks this.
pub(super) fn overcommit(resource: Resource, running_only: bool, node: &str) -> String {
    match resource {
        Resource::Cpus => String::new(),
        Resource::Memory if running_only => {
            format!(". A stopped VM (--no-start) need only fit on {node} by itself")
        }
        Resource::Memory => {
            format!(". Stopped VMs take no memory after: waifuctl node set {node} --count-memory running")
        }
        Resource::Disk => {
            format!(
                ". To promise more space than there is, raise the factor: waifuctl node set {node} --overcommit-disk FACTOR"
            )
        }
    }
}

/// The simplest remedy that applies to any of the nodes.
fn remedy(all: &[(NodeName, NodeRejection)]) -> String {
    if let Some((name, _)) = all.iter().find(|(_, why)| *why == NodeRejection::Cordoned) {
        return format!("waifuctl node uncordon {name}, or make room: waifuctl node list shows what is allocated");
    }
    let lacks_cpus = |why: &NodeRejection| match why {
        NodeRejection::Short(all) => all.iter().all(|shortage| shortage.resource == Resource::Cpus),
        _ => false,
    };
    if all.iter().any(|(_, why)| lacks_cpus(why)) {
        return "stop a VM, choose fewer CPUs, or raise the node's limit: cpus below [node] in its waifud.toml"
            .to_owned();
    }
    if all.iter().any(|(_, why)| matches!(why, NodeRejection::Short(_) | NodeRejection::Threads { .. })) {
        let other_way = all.iter().find_map(|(name, why)| match why {
            NodeRejection::Short(all) => {
                all.last().map(|last| overcommit(last.resource, last.running_only, name.as_str()))
            }
            _ => None,
        });
        let other_way = other_way.unwrap_or_default();
        return format!("choose a smaller VM, or delete one: waifuctl node list shows what is allocated{other_way}");
    }
    if let Some((name, NodeRejection::Label { key, value })) =
        all.iter().find(|(_, why)| matches!(why, NodeRejection::Label { .. }))
    {
        return format!("{}; waifuctl node list -o wide shows the labels", label_node(name, key, value));
    }
    if all.iter().any(|(_, why)| matches!(why, NodeRejection::Bridge { .. })) {
        return "choose another bridge, or add it to bridges below [network] in a node's waifud.toml".to_owned();
    }
    if all.iter().any(|(_, why)| matches!(why, NodeRejection::CannotStart(_))) {
        return "give the node what it lacks, or choose another CPU model, machine type or firmware".to_owned();
    }
    "waifuctl node list shows the state of the nodes".to_owned()
}

/// The remedy for a node that cannot take a VM that exists.
pub fn for_migration(Vm { name: vm, spec, .. }: &Vm, node: &NodeName, why: &NodeRejection) -> String {
    let has = &spec.hardware;
    let needs_host = has.tpm || has.secure_boot || has.nested || !has.devices.is_empty() || !has.vlans.is_empty();
    match why {
        // This also ends a plain cordon.
        NodeRejection::Cordoned => format!("waifuctl node restore {node}"),
        NodeRejection::Dead => format!("bring {node} back; waifuctl node list shows its state"),
        NodeRejection::Label { key, value } => {
            format!("{}, or let it run anywhere: waifuctl set {vm} --node-label ''", label_node(node, key, value))
        }
        NodeRejection::Bridge { wanted, .. } => {
            format!("add {wanted} to bridges below [network] in the waifud.toml of {node}")
        }
        NodeRejection::Machine(_) => {
            format!("upgrade QEMU on {node}, or give the VM an older machine type with waifuctl set")
        }
        NodeRejection::Cpu { .. } => "give the VM a lower CPU model with waifuctl set, and reboot it".to_owned(),
        NodeRejection::CannotStart(_) => {
            format!("give {node} what it lacks; if that is the CPU model: waifuctl set {vm} --cpu-model host")
        }
        NodeRejection::Pool(_) if needs_host => {
            format!(
                "give {node} what it lacks, or take that from {vm} with waifuctl set; for a pool, add --pool default"
            )
        }
        NodeRejection::Pool(_) if !spec.failover.is_manual() => {
            format!("keep {vm} on Ceph or NFS, or first: waifuctl set {vm} --failover manual")
        }
        NodeRejection::Pool(_) if spec.disks().all(|(pool, _)| pool.is_default()) => {
            format!("mend that on {node}, or choose another node")
        }
        NodeRejection::Pool(_) => format!("repeat the command for {vm} with --pool default"),
        NodeRejection::Short(_) | NodeRejection::Threads { .. } => {
            format!("make room on {node}, or make the VM smaller")
        }
        NodeRejection::NotAsked | NodeRejection::Witness | NodeRejection::NotX86 | NodeRejection::Arch { .. } => {
            "choose another node".to_owned()
        }
    }
}

/// The command that gives a node this label.
pub(crate) fn label_node(node: &NodeName, key: &str, value: &str) -> String {
    format!("waifuctl node label {node} {key}={}", waifud_common::shell::quote(value))
}
