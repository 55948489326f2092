//! `node`: manages the nodes of the cluster.

use super::{
    evacuate, host_disks, reach,
    shared_args::{LabelChange, patch},
};
use crate::{complete, confirm, context::Context, exit::Failure, output::Select, views::node::details, wait};
use waifud_api::{
    cluster::NodeFind,
    filter::{Filter, Term},
    node::{Node, NodeUpdate},
};
use waifud_model::{labels::Label, name::NodeName};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// List the nodes
    #[command(before_help = "Examples:
  waifuctl node list
  waifuctl node list role=voter -l zone=a
  waifuctl node list --columns name,status,labels")]
    List {
        #[command(flatten)]
        select: Select,
        /// Only nodes with this label; may be given several times
        #[arg(short, long, value_name = "KEY=VALUE")]
        label: Vec<Label>,
    },
    /// Show the details of a node
    #[command(before_help = "Examples:
  waifuctl node show n1
  waifuctl node show n1 -o yaml")]
    Show {
        /// Node
        #[arg(add = complete::nodes())]
        name: NodeName,
    },
    /// List the drives of the hosts with their health, and their md arrays and ZFS pools
    #[command(before_help = "Examples:
  waifuctl node disks
  waifuctl node disks node=n1 -o wide
  waifuctl node disks health=failing")]
    Disks {
        #[command(flatten)]
        select: Select,
    },
    /// Change a node's labels
    #[command(before_help = "Examples:
  waifuctl node label n1 zone=attic disk=nvme
  waifuctl node label n1 disk-")]
    Label {
        /// Node
        #[arg(add = complete::nodes())]
        name: NodeName,
        /// KEY=VALUE sets a label, KEY- removes it
        #[arg(required = true, value_name = "KEY=VALUE|KEY-")]
        labels: Vec<LabelChange>,
    },
    /// Let a node promise more memory or disk space than it has
    #[command(before_help = "Examples:
  waifuctl node set n1 --count-memory running
  waifuctl node set n1 --overcommit-disk 3")]
    Set {
        /// Node
        #[arg(add = complete::nodes())]
        name: NodeName,
        #[command(flatten)]
        room: super::settings::Args,
    },
    /// Place no new VMs on a node; its VMs keep running
    #[command(before_help = "Examples:
  waifuctl node cordon n1")]
    Cordon {
        /// Node
        #[arg(add = complete::nodes())]
        name: NodeName,
    },
    /// Allow new VMs on a node again
    #[command(before_help = "Examples:
  waifuctl node uncordon n1")]
    Uncordon {
        /// Node
        #[arg(add = complete::nodes())]
        name: NodeName,
    },
    /// Cordon a node and move all its VMs away, for example before a reboot
    ///
    /// The node moves them also if this command is interrupted. It fails if a VM has to stay.
    #[command(before_help = "Examples:
  waifuctl node evacuate n1 --dry-run
  waifuctl node evacuate n1 --restart
  waifuctl node evacuate n1 --to n2 --leave-stopped --parallel 2 --rate 50M")]
    Evacuate(evacuate::Args),
    /// Uncordon an evacuated node and bring its VMs back; `uncordon` leaves them where they are
    #[command(before_help = "Examples:
  waifuctl node restore n1")]
    Restore {
        /// Node
        #[arg(add = complete::nodes())]
        name: NodeName,
    },
    /// Reconnect nodes that lost each other because their addresses changed
    ///
    /// Nodes on the same network find each other automatically. Otherwise give one new address to any node; it passes the address
    /// on to the others. This works without a quorum.
    #[command(before_help = "Examples:
  waifuctl node find 192.0.2.7
  waifuctl node find n3.example.org:7443")]
    Find {
        /// Current address or host name of another node of this cluster, with a port unless it is 7443
        #[arg(value_name = "ADDRESS")]
        address: String,
    },
    /// Remove a node from the cluster for good
    #[command(before_help = "Examples:
  waifuctl node remove n3 --dry-run
  waifuctl node remove n3
  waifuctl node remove n3 --force")]
    Remove {
        /// Node
        #[arg(add = complete::nodes())]
        name: NodeName,
        /// Remove the node even if VMs are placed on it; these VMs are lost
        #[arg(long)]
        force: bool,
        /// Only check whether the node can be removed, and list its VMs
        #[arg(long)]
        dry_run: bool,
    },
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::List { select, label } => {
            let mut nodes = context.value(context.client.nodes().await?);
            nodes.retain(|node| label.iter().all(|label| node.labels.has(label)));
            context.out.list(&select.keep(nodes)?)
        }
        Command::Show { name } => {
            let node = context.value(context.client.node(&name).await?);
            let replicas = super::selection::with_replica_on(context, &name).await?;
            context.out.one(&node, |style| details(&node, style).with_each("replicas", &replicas))
        }
        Command::Disks { select } => {
            let drives = context.value(context.client.drives().await?);
            let nodes = context.value(context.client.nodes().await?);
            for Node { name, alive, .. } in nodes.iter().filter(|node| !node.witness) {
                if drives.iter().all(|drive| drive.node != *name) {
                    let why =
                        if *alive { "reports no drives; is waifud-drives.socket active there?" } else { "is silent" };
                    context.hint(&format!("{name} {why}"));
                }
            }
            context.out.list(&select.keep(drives)?)
        }
        Command::Label { name, labels } => label(context, &name, &labels).await,
        Command::Set { name, room } => super::settings::of_node(context, &name, room).await,
        Command::Cordon { name } => cordon(context, &name, true).await,
        Command::Uncordon { name } => cordon(context, &name, false).await,
        Command::Evacuate(args) => evacuate::evacuate(context, args).await,
        Command::Restore { name } => evacuate::restore(context, &name).await,
        Command::Find { address } => {
            let found = context.value(context.client.find_node(&NodeFind { address }).await?);
            context.progress.done(
                &format!("{} answers at {}", found.name, found.address),
                "repeat this for nodes that stay silent in `waifuctl node list`",
            );
            Ok(())
        }
        Command::Remove { name, force, dry_run } => remove(context, &name, force, dry_run).await,
    }
}

async fn label(context: &Context, name: &NodeName, labels: &[LabelChange]) -> Result<(), Failure> {
    let update = NodeUpdate { labels: patch(labels)? };
    let node: Node = context.value(wait::accepted(context.client.update_node(name, &update)).await?);
    let labels: Vec<_> = node.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let labels = if labels.is_empty() { "it has no labels".to_owned() } else { labels.join(", ") };
    context.progress.done(&format!("{name} is labelled"), &labels);
    Ok(())
}

async fn cordon(context: &Context, name: &NodeName, cordoned: bool) -> Result<(), Failure> {
    context.value(wait::accepted(context.client.cordon_node(name, cordoned)).await?);
    let what = if cordoned { "accepts no new VMs" } else { "accepts new VMs again" };
    context.progress.done(&format!("{name} {what}"), "");
    Ok(())
}

async fn remove(context: &Context, name: &NodeName, force: bool, dry_run: bool) -> Result<(), Failure> {
    let node = context.value(context.client.node(name).await?);
    // The number includes VMs that are on their way there.
    let lost = match if force { node.vms } else { 0 } {
        0 => "no VM is placed on it".to_owned(),
        1 => "the VM on it is lost".to_owned(),
        count => format!("the {count} VMs on it are lost"),
    };
    if dry_run {
        let vms = context.value(context.client.vms(&Filter::default().and(Term::Node(name.clone()))).await?);
        context.out.list(&vms)?;
    }
    // Reports a refusal before asking for confirmation.
    context.value(context.client.preview_remove_node(name, force).await?);
    if node.alive {
        host_disks::warn_of_unclaimed(context, name).await;
    }
    let (own, others): (Vec<_>, Vec<_>) =
        context.value(context.client.vms(&Filter::default()).await?).into_iter().partition(|vm| vm.node == *name);
    reach::list_going(context, &own).await;
    for vm in others {
        if vm.status.replica.as_ref().is_some_and(|replica| replica.node == *name) {
            context.hint(&format!("{} loses its replica, and gets a new one if another node has room", vm.name));
            if let Some(warning) = crate::views::replica::lost_writes(&vm) {
                context.hint(&format!("{warning}. If its old guest still runs there, only you can switch it off"));
            }
        }
    }
    if dry_run {
        context.hint(&format!("would remove {name} from the cluster: {lost}"));
        return Ok(());
    }
    confirm::agree(context, &format!("Remove {name} from the cluster ({lost})? To return, it must join again."))
        .await?;
    context.value(wait::accepted(context.client.remove_node(name, force)).await?);
    context.progress.done(&format!("{name} is removed"), "");
    Ok(())
}
