//! `list`: lists the VMs of the cluster.

use super::attention;
use crate::{
    complete,
    context::Context,
    exit::Failure,
    views::deleted::DeletedVm,
    watch::{self, Snapshot},
};
use waifud_api::disk::HostDisks;
use waifud_api::{
    client::Endpoint,
    filter::{Filter, Term},
    vm::Vm,
};
use waifud_model::{labels::Label, name::NodeName, observed::VmState};

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl list
  waifuctl list --node n1 --status running
  waifuctl list 'web-*'
  waifuctl list -l env=prod web -o json
  waifuctl list --watch
  waifuctl list --columns name,ip,labels")]
pub(crate) struct Args {
    /// Only VMs that match (see waifuctl help filters)
    pub(crate) filter: Vec<String>,
    /// Only VMs on this node
    #[arg(short = 'N', long, add = complete::nodes())]
    node: Option<NodeName>,
    /// Only VMs with this label; may be given several times
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<Label>,
    /// Only VMs in this state
    #[arg(long, value_parser = state)]
    status: Option<VmState>,
    /// Keep running and show changes: in place on a terminal, otherwise one line for each
    #[arg(short, long)]
    watch: bool,
    /// List the deleted VMs that undelete can bring back
    #[arg(long, conflicts_with_all = ["node", "label", "status", "watch"])]
    deleted: bool,
}

fn state(text: &str) -> Result<VmState, String> {
    text.parse().map_err(|_| format!("use one of {}", VmState::words().join(", ")))
}

impl Args {
    fn filter(&self) -> Result<Filter, Failure> {
        let typed: Filter = self
            .filter
            .join(" ")
            .parse()
            .map_err(|e: waifud_api::filter::FilterError| Failure::Usage(e.to_string()))?;
        let node = self.node.iter().cloned().map(Term::Node);
        let labels = self.label.iter().cloned().map(Term::Label);
        let status = self.status.iter().copied().map(Term::Status);
        Ok(node.chain(labels).chain(status).fold(typed, Filter::and))
    }
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    if args.deleted {
        return deleted(context, &args.filter).await;
    }
    let filter = args.filter()?;
    context.out.check::<Vm>()?;
    if args.watch {
        let fetch = async || {
            let answer = context.client.vms(&filter).await?;
            context.show_warnings(&answer.freshness);
            let note = context.staleness(&answer.freshness);
            Ok(Snapshot { vms: answer.value, note, last: false })
        };
        return watch::vms(context, fetch, |out, vms| out.list_text(vms)).await;
    }
    let vms = context.value(context.client.vms(&filter).await?);
    if let (true, Some(node)) = (vms.is_empty(), &args.node) {
        // Fails if there is no such node.
        context.client.node(node).await?;
    }
    // On a terminal, a list without a filter looks complete. An empty one needs an explanation everywhere.
    let hidden = if vms.is_empty() || (filter.is_empty() && context.terminal.out) {
        hidden(context, &filter, vms.len()).await
    } else {
        0
    };
    if vms.is_empty() && context.terminal.out {
        match (filter.is_empty(), hidden) {
            (true, 0) => context.hint("There are no VMs yet. To create one: waifuctl create -t TEMPLATE"),
            (true, _) => {}
            (false, _) => context.hint("No VMs match"),
        }
    }
    context.out.list(&vms)?;
    if hidden > 0 {
        let others = if hidden == 1 { "1 VM".to_owned() } else { format!("{hidden} VMs") };
        context.hint(&format!("{others} not shown: outside the scope of this token"));
    }
    if context.terminal.out {
        for line in attention::lines(context, &vms).await {
            context.hint(&line);
        }
    }
    Ok(())
}

/// How many VMs the scope of the token hides. `shown` is the length of the list for `filter`.
async fn hidden(context: &Context, filter: &Filter, shown: usize) -> usize {
    // There are no tokens on a local socket.
    if matches!(context.client.endpoint(), Endpoint::Unix(_)) {
        return 0;
    }
    let visible = if filter.is_empty() {
        Some(shown)
    } else {
        context.client.vms(&Filter::default()).await.ok().map(|answer| answer.value.len())
    };
    // The status counts all VMs, for every token. Without an answer, nothing is known to be hidden.
    let all = context.client.cluster().await.ok().map(|answer| answer.value.vms as usize);
    all.zip(visible).map_or(0, |(all, visible)| all.saturating_sub(visible))
}

/// `list --deleted`
async fn deleted(context: &Context, words: &[String]) -> Result<(), Failure> {
    context.out.check::<DeletedVm>()?;
    let HostDisks { disks, silent } = context.value(context.client.disks().await?);
    let mut all = DeletedVm::of(disks);
    all.retain(|vm| words.iter().all(|word| waifud_api::filter::names(word, vm.name.as_str())));
    context.out.list(&all)?;
    for node in silent {
        context.hint(&format!("{node} does not answer, so its deleted VMs are missing here"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Only {
        #[command(flatten)]
        args: Args,
    }

    #[test]
    fn options_and_terms_form_one_filter() {
        let args = ["list", "web", "label.a=\"x y\"", "--node", "n1", "--label", "env=prod", "--status", "running"];
        let filter = Only::try_parse_from(args).unwrap().args.filter().unwrap();
        assert_eq!(filter.to_string(), "web label.a=\"x y\" node=n1 label.env=prod status=running");
        let bad = Only::try_parse_from(["list", "colour=red"]).unwrap().args.filter().unwrap_err();
        assert_eq!(bad.exit(), waifud_api::exit::Exit::Usage);
    }
}
