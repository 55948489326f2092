//! Problems for commands that the cluster rejected. A reject has ids; people get names.

use super::{FOREIGN_TAG, Names, short, vms};
use waifud_api::problem::{Problem, ProblemCode};
use waifud_common::nearest::nearest;
use waifud_model::{
    ids::Generation,
    limits::Quantity,
    name::BridgeName,
    reject::{Reject, Resource},
    size::ByteSize,
};

/// Rejects about access, nodes and tokens. The rest is in [`objects`].
pub(super) fn describe(reject: &Reject, names: &Names) -> Problem {
    match reject {
        Reject::AlreadyInitialised => Problem::new(ProblemCode::InUse, "the cluster is already initialised"),
        Reject::NotInitialised => super::consensus::no_state(),
        Reject::UnknownActor => Problem::new(ProblemCode::Unauthenticated, "the token is unknown, expired or revoked")
            .with_remedy("waifuctl token create makes a new one"),
        Reject::NotAllowed { needed } => Problem::new(ProblemCode::NotAllowed, format!("this needs the role {needed}"))
            .with_remedy(format!("ask an admin to do it, or for a token with the role {needed}")),
        Reject::VmsOnly => {
            let detail = "the token is for some VMs only, and this request needs a token for all of them";
            Problem::new(ProblemCode::NotAllowed, detail).with_remedy("use a token without a scope")
        }
        Reject::OutsideScope { scope } => {
            let why = format!("the token is for VMs with {scope} only");
            Problem::new(ProblemCode::NotAllowed, format!("labels: {why}"))
                .with_field("labels", why)
                .with_remedy(format!("give the VM what is missing of {scope}, or use a token without a scope"))
        }
        Reject::BridgeNotAllowed { bridge, allowed } => {
            let allowed: Vec<_> = allowed.iter().map(BridgeName::as_str).collect();
            let allowed = if allowed.is_empty() { "none".to_owned() } else { allowed.join(", ") };
            let why = format!("the token cannot connect VMs to {bridge}; its bridges: {allowed}");
            Problem::new(ProblemCode::NotAllowed, format!("bridges: {why}"))
                .with_field("bridges", why)
                .with_remedy(format!("ask an admin for a token that also has --bridge {bridge}"))
        }
        Reject::OverQuota { scope, excess } => {
            let counted = if excess.quantity == Quantity::Memory {
                "; a VM counts with the memory that it can grow to"
            } else {
                ""
            };
            Problem::new(ProblemCode::NotAllowed, format!("your quota for VMs with {scope} is {excess}"))
                .with_remedy(format!("delete or shrink VMs, or ask an admin for a larger quota{counted}"))
        }
        Reject::NotYours(node) => Problem::new(
            ProblemCode::NotAllowed,
            format!("node {} may speak for itself and its own VMs only", names.node(*node)),
        ),
        Reject::NodesOnly => Problem::new(ProblemCode::NotAllowed, "only a node does this, on its own account"),
        Reject::KeyReused => Problem::new(
            ProblemCode::KeyReused,
            "the Idempotency-Key was used for another request within the last 24 hours",
        )
        .with_remedy("send a fresh key with each new request"),
        Reject::NoSuchNode(id) => {
            Problem::new(ProblemCode::NoSuchNode, format!("node {} is no longer in the cluster", names.node(*id)))
                .with_remedy("waifuctl node list")
        }
        Reject::NodeNameTaken { name, .. } => {
            Problem::new(ProblemCode::NameTaken, format!("a node \"{name}\" already exists"))
                .with_remedy("choose another name")
        }
        Reject::NodeTaken { what, holder } => Problem::new(
            ProblemCode::NameTaken,
            format!("the new node's {what} belongs to node {}", names.node(*holder)),
        ),
        Reject::NodeHasVms { node, count } => {
            let node = names.node(*node);
            let remedy = if names.is_silent {
                format!(
                    "{node} is silent. Bring it back; or first run waifuctl failover --from-node {node} and waifuctl backup restore --lost --from-node {node}, and then waifuctl node remove {node} --force"
                )
            } else {
                format!(
                    "waifuctl node evacuate {node} moves them away; or delete them (waifuctl list --node {node}), or waifuctl node remove {node} --force"
                )
            };
            Problem::new(ProblemCode::InUse, format!("node {node} has {}, which would be lost with it", vms(*count)))
                .with_remedy(remedy)
        }
        Reject::LastNode => Problem::new(ProblemCode::LastNode, "this is the last node, and it holds the whole state")
            .with_remedy("to give up the cluster, stop waifud and remove its data directory"),
        Reject::Cordoned(node) => {
            let node = names.node(*node);
            Problem::new(ProblemCode::NoNodeFits, format!("node {node} is cordoned: it takes no new VMs"))
                .with_remedy(format!("waifuctl node uncordon {node}, or choose another node"))
        }
        Reject::BadJoinToken { id, why } => Problem::new(ProblemCode::NotAllowed, format!("join token {id} is {why}"))
            .with_remedy("waifuctl cluster token create makes a new one"),
        Reject::NoSuchToken(id) => Problem::new(ProblemCode::NoSuchToken, format!("no token {id}"))
            .with_remedy("waifuctl token list, or waifuctl cluster token list"),
        Reject::IdTaken(id) => {
            Problem::new(ProblemCode::NameTaken, format!("the id {id} is taken")).with_remedy("send the request again")
        }
        Reject::Constraint(_) => {
            Problem::new(ProblemCode::Internal, "the cluster's database rejected the change, and nothing was changed")
        }
        Reject::BadFeatureLevel { wanted, current } => {
            Problem::new(ProblemCode::Invalid, format!("the feature level {current} cannot be changed to {wanted}"))
        }
        other => objects(other, names),
    }
}

/// Rejects about VMs and templates.
fn objects(reject: &Reject, names: &Names) -> Problem {
    match reject {
        Reject::NoSuchVm(id) => {
            Problem::new(ProblemCode::NoSuchVm, format!("VM {} is gone", names.vm(*id))).with_remedy("waifuctl list")
        }
        // Names are unique in the whole cluster, so a caller whose scope excludes the holder must still learn that the
        // name is taken. The holder's node, and the hint to delete it, are withheld.
        Reject::VmNameTaken { name, holder, .. } if !names.vms.contains_key(holder) => {
            Problem::new(ProblemCode::NameTaken, format!("there is a VM \"{name}\" already"))
                .with_remedy("choose another name")
        }
        Reject::VmNameTaken { name, node, .. } if names.is_deleting => {
            let node = names.node(*node);
            Problem::new(ProblemCode::NameTaken, format!("VM \"{name}\" keeps its name until {node} has removed it"))
                .with_remedy(format!("choose another name, or see that {node} is on"))
        }
        Reject::VmNameTaken { name, node, .. } => {
            let node = names.node(*node);
            Problem::new(ProblemCode::NameTaken, format!("there is a VM \"{name}\" already, on {node}"))
                .with_remedy(format!("choose another name, or delete it first: waifuctl delete {name}"))
        }
        Reject::VmDeleting(id) => {
            let vm = names.vm(*id);
            Problem::new(ProblemCode::BeingDeleted, format!("VM {vm} is being deleted"))
                .with_remedy(format!("waifuctl show {vm} tells how far it is"))
        }
        Reject::Migrating(id) => {
            let vm = names.vm(*id);
            Problem::new(ProblemCode::InUse, format!("VM {vm} is moving to another node")).with_remedy(format!(
                "wait until that has ended (waifuctl show {vm}), or: waifuctl migrate {vm} --cancel"
            ))
        }
        Reject::MigrationChanged(id) => {
            let vm = names.vm(*id);
            Problem::new(ProblemCode::Invalid, format!("VM {vm} is not moving"))
                .with_remedy(format!("waifuctl show {vm}"))
        }
        Reject::Protected(id) => {
            let vm = names.vm(*id);
            Problem::new(ProblemCode::Protected, format!("VM {vm} is protected: neither it nor a disk of it goes away"))
                .with_remedy(format!("to do this anyway, first run: waifuctl unprotect {vm}"))
        }
        Reject::NotRunning(id) => {
            let vm = names.vm(*id);
            Problem::new(
                ProblemCode::NotRunning,
                format!("VM {vm} is not set to run, so it cannot be paused or rebooted"),
            )
            .with_remedy(format!("waifuctl start {vm}"))
        }
        Reject::NoSuchBridge { node, bridge } => {
            let node = names.node(*node);
            let there: Vec<_> = names.bridges.iter().map(BridgeName::as_str).collect();
            let there = match (nearest(bridge.as_str(), &there), there.as_slice()) {
                (Some(near), _) => format!("did you mean {near}?"),
                (None, []) => "it lets them on none".to_owned(),
                (None, some) => format!("there are {}", some.join(", ")),
            };
            let why = format!("node {node} lets VMs on no bridge of the name {bridge}; {there}");
            Problem::new(ProblemCode::Invalid, format!("bridges: {why}")).with_field("bridges", why).with_remedy(
                format!(
                    "waifuctl node show {node} tells which there are; [network] bridges in its waifud.toml allows more"
                ),
            )
        }
        Reject::WrongFormat { template, wanted } => {
            let why = format!("template {template} is not {wanted}");
            Problem::new(ProblemCode::Invalid, format!("cd: {why}"))
                .with_field("cd", why)
                .with_remedy("waifuctl template list -o wide shows the format of each")
        }
        Reject::NotDeleting(id) => {
            Problem::new(ProblemCode::Invalid, format!("VM {} is not being deleted", names.vm(*id)))
        }
        Reject::Stale { vm, expected, actual } => {
            let vm = names.vm(*vm);
            Problem::new(
                ProblemCode::Stale,
                format!(
                    "VM {vm} was changed in between: it is at generation {actual}, and the request was made for {}",
                    asked_for(*expected)
                ),
            )
            .with_remedy(format!("look at it again (waifuctl show {vm}), then send the change with its new ETag"))
        }
        Reject::Crowded(_) => Problem::new(ProblemCode::Stale, "the node has got other VMs since it was chosen"),
        Reject::StaleDefaults { expected, actual } => Problem::new(
            ProblemCode::Stale,
            format!(
                "the cluster's cloud-init defaults were changed in between: they are at generation {actual}, and the \
                 request was made for {}",
                asked_for(*expected)
            ),
        )
        .with_remedy("look at them again, then send the change with their new ETag"),
        Reject::BadSpec { field, why } => {
            Problem::new(ProblemCode::Invalid, format!("{field}: {why}")).with_field(field.as_str(), why.as_str())
        }
        Reject::DoesNotFit { node, resource, wanted, free } => {
            let node_name = names.node(*node);
            let reason = format!(
                "{} of {resource} unallocated, {} needed",
                amount(*resource, *free),
                amount(*resource, *wanted)
            );
            let problem =
                Problem::new(ProblemCode::NoNodeFits, format!("node {node_name} has {reason}")).with_remedy(format!(
                    "choose a smaller VM or another node; waifuctl node list shows what is promised{}",
                    super::refusal::overcommit(*resource, names.running_only, &node_name)
                ));
            match names.nodes.get(node) {
                Some(name) => problem.with_node(name.clone(), reason),
                None => problem,
            }
        }
        Reject::NoRoomToStart { vm, node, wanted, free } => {
            let [wanted, free] = [wanted, free].map(|bytes| amount(Resource::Memory, *bytes));
            let detail = format!(
                "the VM {} needs {wanted} of memory, and the running VMs leave {free} on {}",
                names.vm(*vm),
                names.node(*node)
            );
            Problem::new(ProblemCode::NoNodeFits, detail)
                .with_remedy(names.room.as_deref().unwrap_or("stop another VM there"))
        }
        Reject::NoAddress(node) => Problem::new(
            ProblemCode::Exhausted,
            format!("no address is left in the subnet of node {}", names.node(*node)),
        )
        .with_remedy("delete a VM there, or choose another node"),
        Reject::NoSubnet => {
            Problem::new(ProblemCode::Exhausted, "no subnet is left for another node in the cluster's CIDR")
        }
        Reject::NoSuchTemplate(name) => Problem::new(ProblemCode::NoSuchTemplate, format!("template {name} is gone"))
            .with_remedy("waifuctl template list"),
        Reject::NoSuchVersion { template, version } => Problem::new(
            ProblemCode::NoSuchVersion,
            format!("version {} of template {template} is gone", short(version)),
        )
        .with_remedy(format!("waifuctl template show {template}")),
        Reject::DiskTooSmall { wanted, least } => {
            let why = format!("the template's disk has {least}, and {wanted} is less");
            Problem::new(ProblemCode::Invalid, format!("disk: {why}"))
                .with_field("disk", why)
                .with_remedy(format!("give at least {least}, or leave it out"))
        }
        Reject::VersionExists { template, version } => Problem::new(
            ProblemCode::VersionExists,
            format!("template {template} has these bytes already, as version {}", short(version)),
        )
        .with_remedy(format!(
            "to give it to new VMs again: waifuctl template set {template}@{} --newest",
            version.short()
        )),
        Reject::NoUpstream(template) => Problem::new(ProblemCode::Invalid, reject.to_string())
            .with_remedy(format!("waifuctl template add {template} --catalog ENTRY, or with --url and --sums")),
        Reject::NoSuchEntry(_) => {
            Problem::new(ProblemCode::NoSuchTemplate, reject.to_string()).with_remedy("waifuctl template catalog")
        }
        Reject::TemplateInUse { template, count } => {
            Problem::new(ProblemCode::InUse, format!("template {template} is in use by {}", vms(*count)))
                .with_remedy(format!("waifuctl template delete {template} --dry-run names them"))
        }
        Reject::NoSuchPeer(_) | Reject::PeerTaken { .. } | Reject::NoPeerAddress => peers(reject),
        Reject::ForwardTaken { .. } | Reject::NoSuchForward(_) | Reject::BeyondToken(_) => forwards(reject),
        Reject::NoSuchRule(_) => {
            Problem::new(ProblemCode::NoSuchRule, reject.to_string()).with_remedy("waifuctl net rule list")
        }
        // `words` handles the other rejects. One that neither function handles is shown in the state machine's own
        // words.
        other => Problem::new(ProblemCode::Invalid, other.to_string()),
    }
}

fn forwards(reject: &Reject) -> Problem {
    let problem = |code| Problem::new(code, reject.to_string());
    match reject {
        Reject::ForwardTaken { is_replaceable, .. } => problem(ProblemCode::InUse).with_remedy(match is_replaceable {
            true => "take another port or address, or add --replace; waifuctl net forward list shows where it leads now",
            false => "take another port or address, or delete that forward; waifuctl net forward list shows those that you may see",
        }),
        Reject::NoSuchForward(_) => problem(ProblemCode::NoSuchForward).with_remedy("waifuctl net forward list"),
        _ => problem(ProblemCode::NotAllowed).with_remedy("ask an administrator, or use a token without a scope"),
    }
}

/// Rejects about peers: machines that are not nodes.
fn peers(reject: &Reject) -> Problem {
    match reject {
        Reject::NoSuchPeer(name) => {
            Problem::new(ProblemCode::NoSuchPeer, format!("peer {name} is gone")).with_remedy("waifuctl net peer list")
        }
        Reject::PeerTaken { what, holder } => {
            let remedy = match what.as_str() {
                "name" => "choose another name; waifuctl net peer list shows those that are taken",
                _ => "make a key for this machine alone: wg genkey",
            };
            Problem::new(ProblemCode::NameTaken, format!("the {what} of the new peer belongs to {holder}"))
                .with_remedy(remedy)
        }
        _ => Problem::new(ProblemCode::Exhausted, "no address is left for another peer")
            .with_remedy("delete one that is no longer used: waifuctl net peer list"),
    }
}

/// The generation that a request was made for.
fn asked_for(generation: Generation) -> String {
    if generation == FOREIGN_TAG { "another object".to_owned() } else { generation.to_string() }
}

fn amount(resource: Resource, n: u64) -> String {
    match resource {
        Resource::Cpus => n.to_string(),
        Resource::Memory | Resource::Disk => ByteSize::bytes(n).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_model::ids::VmId;

    #[test]
    fn remedy_for_a_protected_vm_fits_every_command() {
        let id = VmId::from_random([1; 16]);
        let remedy = describe(&Reject::Protected(id), &Names::default()).remedy;
        assert_eq!(remedy, Some(format!("to do this anyway, first run: waifuctl unprotect {id}")));
    }
}
