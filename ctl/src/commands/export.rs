//! `export`: prints the cluster, or a part of it, as files for `apply`.

mod files;
mod stack;

use super::selection::{VmWord, with_labels};
use crate::{
    apply::{expiry, export},
    complete,
    context::Context,
    exit::Failure,
};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    str::FromStr,
};
use waifud_api::{
    backup::BackupsQuery,
    client::ClientError,
    document::{Document, ForwardDocument},
    exit::Exit,
    filter::Filter,
    firewall::NetRuleSpec,
    forward::Forward,
    object::{self, Row},
    problem::ProblemCode,
    template::Template,
    vm::Vm,
};
use waifud_model::{
    digest::Sha256,
    hardware::GuestOs,
    ids::VmId,
    labels::{Label, Labels},
    level,
    name::TemplateName,
    vm::Phase,
};

#[derive(Debug, clap::Args)]
#[command(before_help = "Examples:
  waifuctl export vm/web-1
  waifuctl export -l app=shop > shop.yaml
  waifuctl export --all --with-user-data --dir cluster/
  waifuctl export --all --toml
  waifuctl export node/n1 template/debian-12 backup_target/nas")]
#[command(group = clap::ArgGroup::new("which").required(true).args(["names", "label", "all"]).multiple(false))]
pub(crate) struct Args {
    /// VMs ('web-*' for several), templates, nodes and other settings to export
    #[arg(value_name = "[KIND/]NAME", add = complete::exportable())]
    names: Vec<Named>,
    /// All VMs with this label; if given several times, a VM must have all of them
    #[arg(short, long, value_name = "KEY=VALUE")]
    label: Vec<Label>,
    /// Everything that you may change, except tokens and uploaded templates; also the addresses of the VMs
    #[arg(long)]
    all: bool,
    /// Include user-data, network-config and the files of apps, which may contain secrets; needs the role operator
    #[arg(long)]
    with_user_data: bool,
    /// Print TOML instead of YAML
    #[arg(long)]
    toml: bool,
    /// Write one file for each object into this directory
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// `vm/web-1`, or the name alone; `node/n1`; `template/debian-12`.
#[derive(Debug, Clone)]
enum Named {
    Vm(VmWord),
    Object(&'static Row, String),
    Template(TemplateName),
}

impl FromStr for Named {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('/') {
            Some((kind, name)) if let Some(row) = object::find(kind) => Ok(Self::Object(row, name.to_owned())),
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
    let mut documents = objects(context, args).await?;
    if args.all {
        for template in &templates {
            name_older_versions(context, template);
            match export::template(template) {
                Some(document) => documents.push(Document::Template(document)),
                None => context.hint(&format!(
                    "template {} is left out with its settings, because it was uploaded from a file and has no URL",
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

    let level = if vms.is_empty() { level::BASE } else { context.value(context.client.cluster().await?).feature_level };
    let renamed = if args.all && !vms.is_empty() { under_former_names(context).await? } else { BTreeMap::new() };
    let describe = async |vm: &Vm| {
        let has_documents = vm.user_data.is_some() || vm.network_config.is_some();
        let cloud_init = if args.with_user_data && has_documents {
            Some(context.value(context.client.cloud_init(&vm.name).await?).0)
        } else {
            None
        };
        let hidden = has_documents && cloud_init.is_none();
        let mut document = export::vm(vm, cloud_init, &templates, level);
        (document.expires, document.backup) = (expiry::life_of(vm), renamed.get(&vm.id).copied());
        if args.with_user_data {
            document.compose = stack::describe(context, vm, &forwards).await?;
        }
        // Each cluster builds its own versions, and an update may change an app's.
        if vm.status.app.is_some() {
            document.template.version = None;
        }
        if args.all {
            // The cluster does not record whether a person has chosen it, and others may have noted it in any case.
            document.address = Some(vm.ip);
            // A new VM would get room to grow, except for Windows. TOML has no `null`.
            if document.os != Some(GuestOs::Windows) && !args.toml {
                document.memory_max.get_or_insert(None);
            }
            // An upstream has only its newest image, and the name alone matches every version.
            let follows = |name: &TemplateName| templates.iter().any(|one| one.name == *name && one.upstream.is_some());
            let cds = [&mut document.cd, &mut document.drivers_cd].into_iter().flatten().flatten();
            for image in cds.chain([&mut document.template]).filter(|image| follows(&image.name)) {
                image.version = None;
            }
        }
        Ok::<_, Failure>((Document::Vm(Box::new(document)), hidden))
    };
    let described: Vec<_> = join_all(vms.iter().map(describe)).await.into_iter().collect::<Result<_, _>>()?;
    let hidden = described.iter().filter(|(_, hidden)| *hidden).count();
    if hidden > 0 {
        let guests = if hidden == 1 { "one VM".to_owned() } else { format!("{hidden} VMs") };
        context.hint(&format!("the cloud-init data of {guests} may contain secrets; to include it: --with-user-data"));
    }
    let apps = Vec::from_iter(vms.iter().filter(|vm| vm.status.app.is_some()).map(|vm| vm.name.as_str())).join(", ");
    if !args.with_user_data && !apps.is_empty() {
        context.hint(&format!("the Compose files of {apps} may contain secrets; to include them: --with-user-data"));
    }
    documents.extend(described.into_iter().map(|(document, _)| document));
    documents.extend(forwards.into_iter().map(Document::Forward));
    documents.extend(rules.into_iter().map(Document::Rule));
    if let Some(dir) = &args.dir {
        return files::write(context, args, dir, &documents);
    }
    let text = text(args, &documents)?;
    // With -o json or yaml it is a list of the same documents, which apply accepts too.
    context.out.whole(&documents, |_| text)
}

fn text(args: &Args, documents: &[Document]) -> Result<String, Failure> {
    if args.toml { export::toml(documents) } else { export::yaml(documents) }
}

/// For each VM that was renamed after its newest backup, that backup.
async fn under_former_names(context: &Context) -> Result<BTreeMap<VmId, Sha256>, Failure> {
    let all = context.value(context.client.backups(&BackupsQuery::default()).await?);
    let usable = all.into_iter().filter(|backup| !backup.deleting && backup.damage.is_none());
    let newest: BTreeMap<_, _> = usable.filter_map(|backup| Some((backup.vm_id?, backup))).collect();
    Ok(newest.into_iter().filter(|(_, backup)| backup.renamed).map(|(vm, backup)| (vm, backup.id)).collect())
}

fn name_older_versions(context: &Context, template: &Template) {
    let used = template.versions.iter().skip(1).filter(|version| version.vms > 0 && template.upstream.is_none());
    for version in used {
        let (name, version) = (&template.name, version.version.short());
        context.hint(&format!(
            "version {version} of template {name} is left out, because it is not the newest; VMs use it"
        ));
    }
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
            Named::Object(..) | Named::Template(_) => {}
        }
    }
    let mut seen = BTreeSet::new();
    vms.retain(|vm| seen.insert(vm.id));
    Ok(vms)
}

/// The forwards that name these VMs or the chosen labels, or with `--all` every one.
async fn forwards(context: &Context, args: &Args, vms: &[Vm]) -> Result<Vec<ForwardDocument>, Failure> {
    let all = context.value(context.client.forwards(None).await?);
    let names: BTreeSet<_> = vms.iter().map(|vm| &vm.name).collect();
    let has_labels = |labels: &Labels| !args.label.is_empty() && args.label.iter().all(|label| labels.has(label));
    let is_chosen = |forward: &&Forward| {
        args.all
            || forward.vm.as_ref().is_some_and(|name| names.contains(name))
            || forward.labels.as_ref().is_some_and(has_labels)
    };

    let document =
        |forward: &Forward| ForwardDocument { forward: forward.request(), exclusive: args.all && forward.at.is_some() };
    Ok(all.iter().filter(is_chosen).map(document).collect())
}

/// The rules that close or isolate these VMs, or with `--all` every one.
async fn rules(context: &Context, args: &Args, vms: &[Vm]) -> Result<Vec<NetRuleSpec>, Failure> {
    let all = context.value(context.client.net_rules().await?);
    let guards = |spec: &NetRuleSpec| spec.rule().is_ok_and(|rule| vms.iter().any(|vm| rule.guards(&vm.labels)));
    Ok(all.into_iter().map(|listed| listed.rule).filter(|spec| args.all || guards(spec)).collect())
}

/// The named objects, or with `--all` those that the caller may change and of which a person has chosen something.
async fn objects(context: &Context, args: &Args) -> Result<Vec<Document>, Failure> {
    let mut found = Vec::new();
    for row in if args.all { allowed_kinds(context).await? } else { Vec::new() } {
        let all = context.value(context.client.objects(row.info.kind).await?);
        found.extend(all.into_iter().filter(|object| !row.info.is_blank(&object.spec.0)).map(|object| (row, object)));
    }
    for named in &args.names {
        let Named::Object(row, name) = named else { continue };
        let (kind, mut all) = (row.info.kind, context.value(context.client.objects(row.info.kind).await?));
        let names = Vec::from_iter(all.iter().map(|object| object.name.as_str())).join(", ");
        all.retain(|object| name.is_empty() || object.name == *name);
        if all.is_empty() {
            let others = if names.is_empty() { String::new() } else { format!(", only {names}") };
            let message = format!("there is no {}{others}", format!("{kind} {name}").trim_end());
            return Err(Failure::Ended { exit: Exit::NotFound, message, hint: None });
        }
        found.extend(all.into_iter().map(|object| (*row, object)));
    }
    let (mut documents, mut variables) = (Vec::new(), Vec::new());
    for (row, object) in found {
        if !args.with_user_data && row.info.documents.iter().any(|field| object.spec.0.contains_key(*field)) {
            context.hint(&format!(
                "{} is left out, because it may contain secrets; to include it: --with-user-data",
                row.info.kind
            ));
            continue;
        }
        variables.extend(object.secrets.iter().map(|secret| export::variable(row, &object.name, secret)));
        documents.push(Document::Object(export::object(row, object)));
    }
    if !variables.is_empty() {
        context.hint(&format!("secrets are left out; another cluster needs them in {}", variables.join(", ")));
    }
    Ok(documents)
}

/// Names the kinds that are left out. Everyone gets the nodes, whose labels VMs may need.
async fn allowed_kinds(context: &Context) -> Result<Vec<&'static Row>, Failure> {
    let kinds = match context.client.object_kinds().await {
        Err(ClientError::Problem(problem)) if problem.code == ProblemCode::NoSuchEndpoint => {
            context
                .hint("tokens and all settings are left out, because the node that answers is older than this program");
            return Ok(Vec::new());
        }
        answer => context.value(answer?),
    };
    let (allowed, others): (Vec<_>, Vec<_>) = kinds.iter().partition(|one| one.may_change || one.kind == "node");
    let others = Vec::from_iter(others.iter().map(|one| one.kind.as_str())).join(", ");
    let others = if others.is_empty() { others } else { format!(", and what you may not change: {others}") };
    context.hint(&format!("left out: tokens, each node's waifud.toml and acknowledged warnings{others}"));
    for unknown in allowed.iter().filter(|one| object::find(&one.kind).is_none()) {
        context.hint(&format!("{} is left out, because this program is older than the cluster", unknown.kind));
    }
    Ok(allowed.iter().filter_map(|one| object::find(&one.kind)).collect())
}
