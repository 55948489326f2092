//! `export`: prints VMs, templates, node labels, forwards and rules as files for `apply`.

use super::selection::{VmWord, with_labels};
use crate::{
    apply::{expiry, export},
    complete,
    context::Context,
    exit::Failure,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use std::{collections::BTreeSet, str::FromStr};
use waifud_api::{
    document::Document,
    exit::Exit,
    filter::Filter,
    firewall::NetRuleSpec,
    forward::{Forward, ForwardCreate},
    node::Node,
    vm::Vm,
};
use waifud_model::{
    labels::{Label, Labels},
    level,
    name::{NodeName, TemplateName},
    vm::Phase,
};

/// How many cloud-init documents to request in parallel.
const AT_ONCE: usize = 8;

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl export vm/web-1
  waifuctl export -l app=shop > shop.yaml
  waifuctl export --all --with-user-data > cluster.yaml
  waifuctl export --all --toml
  waifuctl export node/n1 template/debian-12")]
#[command(group = clap::ArgGroup::new("which").required(true).args(["names", "label", "all"]).multiple(false))]
pub(crate) struct Args {
    /// VMs ('web-*' for several), nodes and templates to export
    #[arg(value_name = "vm/NAME|node/NAME|template/NAME", add = complete::exportable())]
    names: Vec<Named>,
    /// All VMs with this label; if given several times, a VM must have all of them
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<Label>,
    /// All VMs, all forwards and rules, all templates that were downloaded from a URL, and all nodes that have labels
    #[arg(long)]
    all: bool,
    /// Include user-data and network-config, which may contain secrets; needs the role operator
    #[arg(long)]
    with_user_data: bool,
    /// Print TOML instead of YAML
    #[arg(long)]
    toml: bool,
}

/// `vm/web-1`, or the name alone; `node/n1`; `template/debian-12`.
#[derive(Debug, Clone)]
enum Named {
    Vm(VmWord),
    Node(NodeName),
    Template(TemplateName),
}

impl FromStr for Named {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('/') {
            Some(("node", name)) => NodeName::new(name).map(Self::Node).map_err(|error| error.to_string()),
            Some(("template", name)) => TemplateName::new(name).map(Self::Template).map_err(|error| error.to_string()),
            Some(("vm", name)) => name.parse().map(Self::Vm),
            _ => text.parse().map(Self::Vm),
        }
    }
}

pub(crate) async fn run(context: &Context, args: &Args) -> Result<(), Failure> {
    let vms = chosen(context, args).await?;
    let forwards = forwards(context, args, &vms).await?;
    let rules = rules(context, args, &vms).await?;
    let templates = context.value(context.client.templates().await?);
    let mut documents = Vec::new();
    if args.all {
        for template in &templates {
            match export::template(template) {
                Some(document) => documents.push(Document::Template(document)),
                None => context.hint(&format!(
                    "template {} is left out, because it was uploaded from a file and has no URL",
                    template.name
                )),
            }
        }
    }
    for name in &args.names {
        if let Named::Template(name) = name {
            // Fails if there is no such template.
            let template = context.value(context.client.template(name).await?);
            documents.push(Document::Template(export::template(&template).ok_or_else(|| {
                let message = format!("template {name} was uploaded from a file, so there is no URL to export");
                Failure::ended(Exit::Failed, message, format!("waifuctl template show {name}"))
            })?));
        }
    }
    documents.extend(nodes(context, args).await?.iter().map(|node| Document::Node(export::node(node))));
    let level = if vms.is_empty() { level::BASE } else { context.value(context.client.cluster().await?).feature_level };
    let described = stream::iter(vms).map(|vm| {
        let templates = &templates;
        async move {
            let has_documents = vm.user_data.is_some() || vm.network_config.is_some();
            let cloud_init = if args.with_user_data && has_documents {
                Some(context.value(context.client.cloud_init(&vm.name).await?).0)
            } else {
                None
            };
            let hidden = has_documents && cloud_init.is_none();
            let mut document = export::vm(&vm, cloud_init, templates, level);
            document.expires = expiry::life_of(&vm);
            Ok::<_, Failure>((Document::Vm(Box::new(document)), hidden))
        }
    });
    let described: Vec<_> = described.buffered(AT_ONCE).try_collect().await?;
    let hidden = described.iter().filter(|(_, hidden)| *hidden).count();
    if hidden > 0 {
        let guests = if hidden == 1 { "one VM".to_owned() } else { format!("{hidden} VMs") };
        context.hint(&format!("the cloud-init data of {guests} may contain secrets; to include it: --with-user-data"));
    }
    documents.extend(described.into_iter().map(|(document, _)| document));
    documents.extend(forwards.into_iter().map(Document::Forward));
    documents.extend(rules.into_iter().map(Document::Rule));
    let text = if args.toml { export::toml(&documents)? } else { export::yaml(&documents)? };
    // With -o json or yaml it is a list of the same documents, which apply accepts too.
    context.out.whole(&documents, |_| text)
}

async fn chosen(context: &Context, args: &Args) -> Result<Vec<Vm>, Failure> {
    if args.names.is_empty() {
        let mut vms = with_labels(context, &args.label).await?;
        vms.retain(|vm| vm.phase == Phase::Live);
        return Ok(vms);
    }
    let mut vms = Vec::new();
    for name in &args.names {
        match name {
            Named::Vm(VmWord::Name(name)) => vms.push(context.value(context.client.vm(name).await?)),
            Named::Vm(pattern) => {
                let mut all = context.value(context.client.vms(&Filter::default()).await?);
                all.retain(|vm| vm.phase == Phase::Live && pattern.matches(&vm.name));
                if all.is_empty() {
                    return Err(Failure::ended(Exit::NotFound, format!("there is no VM {pattern}"), "waifuctl list"));
                }
                vms.extend(all);
            }
            Named::Node(_) | Named::Template(_) => {}
        }
    }
    let mut seen = BTreeSet::new();
    vms.retain(|vm| seen.insert(vm.id));
    Ok(vms)
}

/// The forwards that name these VMs or the chosen labels, or with `--all` every one.
async fn forwards(context: &Context, args: &Args, vms: &[Vm]) -> Result<Vec<ForwardCreate>, Failure> {
    let all = context.value(context.client.forwards(None).await?);
    let names: BTreeSet<_> = vms.iter().map(|vm| &vm.name).collect();
    let has_labels = |labels: &Labels| !args.label.is_empty() && args.label.iter().all(|label| labels.has(label));
    let is_chosen = |forward: &&Forward| {
        args.all
            || forward.vm.as_ref().is_some_and(|name| names.contains(name))
            || forward.labels.as_ref().is_some_and(has_labels)
    };
    Ok(all.iter().filter(is_chosen).map(Forward::request).collect())
}

/// The rules that close or isolate these VMs, or with `--all` every one.
async fn rules(context: &Context, args: &Args, vms: &[Vm]) -> Result<Vec<NetRuleSpec>, Failure> {
    let all = context.value(context.client.net_rules().await?);
    let guards = |spec: &NetRuleSpec| spec.rule().is_ok_and(|rule| vms.iter().any(|vm| rule.guards(&vm.labels)));
    Ok(all.into_iter().map(|listed| listed.rule).filter(|spec| args.all || guards(spec)).collect())
}

/// The named nodes, or with `--all` those that have labels.
async fn nodes(context: &Context, args: &Args) -> Result<Vec<Node>, Failure> {
    if args.all {
        let mut nodes = context.value(context.client.nodes().await?);
        nodes.retain(|node| !node.labels.is_empty());
        return Ok(nodes);
    }
    let mut nodes = Vec::new();
    for name in &args.names {
        if let Named::Node(name) = name {
            nodes.push(context.value(context.client.node(name).await?));
        }
    }
    Ok(nodes)
}
