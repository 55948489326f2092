//! `net allow`, `net isolate`, `net rule` and `net check`: the firewall between VMs.

use crate::{
    complete,
    context::Context,
    exit::Failure,
    output::{Select, printable},
    wait,
};
use std::collections::{BTreeMap, BTreeSet};
use waifud_api::{
    client::IdempotencyKey,
    exit::Exit,
    firewall::{NetCheckQuery, NetRule, NetRulesChange},
};
use waifud_model::{
    firewall::{Allow, Knock, Rule, Service, Source, selector, spelled},
    ids::RuleId,
    labels::Labels,
    name::VmName,
};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Let VMs with some labels accept connections; they then accept only what rules allow
    #[command(
        before_help = "Examples:
  waifuctl net allow app=db 5432 --from app=web,10.1.0.0/24
  waifuctl net allow app=web 80 443
  waifuctl net allow app=dns 53 53/udp --from env=prod --from env=test
  waifuctl net allow app=db all --from app=db --dry-run",
        after_help = "A VM that no rule is for stays open. Connections that a node opens always pass, and so do \
                      those from the networks that a forward names with --from."
    )]
    Allow(AllowArgs),
    /// Keep VMs apart that have different values of a label
    #[command(before_help = "Examples:
  waifuctl net isolate team
  waifuctl net isolate team --dry-run")]
    Isolate {
        /// Key of the label
        #[arg(value_parser = key)]
        key: String,
        /// Only show what would change
        #[arg(long)]
        dry_run: bool,
    },
    /// Say whether a connection arrives, and which rule decides
    #[command(
        before_help = "Examples:
  waifuctl net check web-1 db-1 5432
  waifuctl net check 192.168.1.20 db-1 ping
  waifuctl net check web-1 9.9.9.9 53/udp",
        after_help = "It sends no packet. The exit code is 0 for yes, also with a condition, and 1 for no."
    )]
    Check {
        /// VM, node, laptop or IPv4 address that connects
        #[arg(add = complete::vms())]
        from: String,
        /// VM or IPv4 address
        #[arg(add = complete::vms())]
        to: String,
        /// 5432, 53/udp or ping
        port: Knock,
    },
    /// List and delete the rules of the firewall
    #[command(subcommand)]
    Rule(RuleCommand),
    /// Choose the VMs that may use the NFS and Ceph servers of pools and backup targets
    #[command(subcommand)]
    Storage(super::net_storage::Command),
    /// The same as net rule list
    #[command(
        hide = true,
        before_help = "Examples:
  waifuctl net rules"
    )]
    Rules(Select),
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum RuleCommand {
    /// List the rules, and how many VMs they name
    #[command(before_help = "Examples:
  waifuctl net rule list
  waifuctl net rule list label.app=db")]
    List(Select),
    /// Delete rules; it asks before a VM loses its last one, and is open again
    #[command(
        override_usage = "waifuctl net rule delete [OPTIONS] <ID>...
       waifuctl net rule delete [OPTIONS] <LABELS> [PORTS]...
       waifuctl net rule delete [OPTIONS] --isolate <KEY>",
        before_help = "Examples:
  waifuctl net rule delete app=db 5432 --from app=web
  waifuctl net rule delete app=db --dry-run
  waifuctl net rule delete 3f9c21ab01cd77e0
  waifuctl net rule delete --isolate team",
        after_help = "Without ports, it deletes the rules for all ports; without --from, those for all sources."
    )]
    Delete(DeleteArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct AllowArgs {
    /// Labels such as app=db,env=prod; the rule is for the VMs that have all of them
    #[arg(value_parser = labels)]
    labels: Labels,
    /// Other commands take labels after `-l`, so it may stand before them here too.
    #[arg(short = 'l', long = "label", hide = true)]
    _by_labels: bool,
    /// 5432; 53/udp; 8000-8099; all
    #[arg(required = true, value_delimiter = ',')]
    ports: Vec<Service>,
    /// Who may connect: the VMs with all labels of the list, and each of its networks; repeat it for alternatives [default:
    /// anywhere]
    #[arg(long, value_name = "LIST", value_parser = sources)]
    from: Vec<Sources>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DeleteArgs {
    /// Ids from waifuctl net rule list; or labels and ports, as for waifuctl net allow
    #[arg(value_name = "ID|LABELS|PORTS", required_unless_present = "isolate")]
    words: Vec<String>,
    /// Only the rules for these sources
    #[arg(long, value_name = "LIST", value_parser = sources)]
    from: Vec<Sources>,
    /// The isolation by the label with this key
    #[arg(long, value_name = "KEY", value_parser = key, conflicts_with_all = ["words", "from"])]
    isolate: Option<String>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
}

/// One `--from`. With the type's own name, clap would take it for several values.
type Sources = Vec<Source>;

fn labels(text: &str) -> Result<Labels, String> {
    match text.parse::<VmName>() {
        _ if text.parse::<Service>().is_ok() => Err("the labels come before the ports".to_owned()),
        Ok(name) => Err(how_to_label(&name, &format!("vm={name} PORTS"))),
        Err(_) => selector(text),
    }
}

fn how_to_label(name: &VmName, arguments: &str) -> String {
    format!(
        "rules name labels, not VMs; take one of waifuctl show {name}, or run waifuctl label {name} vm={name}, then waifuctl net allow {arguments}"
    )
}

fn sources(text: &str) -> Result<Sources, String> {
    Source::list(text).map_err(|why| {
        let mut keys = BTreeSet::new();
        let repeats_key =
            text.split(',').filter_map(|part| part.split_once('=')).any(|(key, _)| !keys.insert(key.trim()));
        match text.split(',').find_map(|part| part.parse::<VmName>().ok()) {
            _ if repeats_key => format!("{why}; for alternatives, repeat --from"),
            Some(name) if matches!(name.as_str(), "all" | "any" | "anywhere") => {
                format!("{why}; anywhere is 0.0.0.0/0")
            }
            Some(name) => how_to_label(&name, &format!("LABELS PORTS --from vm={name}")),
            None => why,
        }
    })
}

fn key(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some((key, _)) => Err(format!("give only the key, {key}; all its values are then kept apart")),
        None => Ok(text.to_owned()),
    }
}

pub(super) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Allow(AllowArgs { labels, ports, from, dry_run, .. }) => {
            let from = if from.is_empty() { vec![Source::ANYWHERE] } else { from.concat() };
            let allow = |ports, from: &Source| Rule::Allow(Allow { to: labels.clone(), ports, from: from.clone() });
            let rules = ports.iter().flat_map(|ports| from.iter().map(|from| allow(*ports, from)));
            add(context, rules.collect(), dry_run).await
        }
        Command::Isolate { key, dry_run } => add(context, vec![Rule::Isolate(key)], dry_run).await,
        Command::Check { from, to, port } => check(context, NetCheckQuery { from, to, port }).await,
        Command::Storage(command) => super::net_storage::run(context, command).await,
        Command::Rule(RuleCommand::List(select)) | Command::Rules(select) => list(context, &select).await,
        Command::Rule(RuleCommand::Delete(args)) => delete(context, args).await,
    }
}

async fn list(context: &Context, select: &Select) -> Result<(), Failure> {
    let rules = context.value(context.client.net_rules().await?);
    if rules.is_empty() && context.terminal.out {
        context.hint("There are no rules yet. To add one: waifuctl net allow app=db 5432 --from app=web");
    }
    context.out.list(&select.keep(rules)?)
}

async fn add(context: &Context, rules: Vec<Rule>, dry_run: bool) -> Result<(), Failure> {
    let rules: BTreeMap<_, _> = rules.into_iter().map(|rule| (rule.to_string(), rule)).collect();
    let request = NetRulesChange { add: rules.values().cloned().map(Into::into).collect(), delete: Vec::new() };
    let added = change(context, &request, dry_run, "added").await?;
    for text in rules.keys().filter(|text| added.iter().all(|rule| rule.text != **text)) {
        context.hint(&format!("this rule exists already: {text}"));
    }
    Ok(())
}

/// Sends one request, because the first rule for a VM closes what the next one opens. Returns the rules that it changes.
async fn change(
    context: &Context,
    request: &NetRulesChange,
    dry_run: bool,
    done: &str,
) -> Result<Vec<NetRule>, Failure> {
    context.out.check::<NetRule>()?;
    let key = IdempotencyKey::random();
    let changed = context.value(wait::accepted(context.client.change_net_rules(request, dry_run, &key)).await?);
    for NetRule { text, .. } in &changed.rules {
        if dry_run {
            context.hint(&format!("would be {done}: {text}"));
        } else {
            context.progress.done(done, text);
        }
    }
    changed.notes.iter().for_each(|note| context.hint(note));
    if context.out.has_format() {
        context.out.parts(&changed, &changed.rules)?;
    }
    Ok(changed.rules)
}

async fn delete(context: &Context, DeleteArgs { words, from, isolate, dry_run }: DeleteArgs) -> Result<(), Failure> {
    let ids = match (isolate, words.split_first()) {
        (Some(key), _) => vec![existing(context, &Rule::Isolate(key)).await?],
        (None, Some((first, ports))) if first.contains('=') => allowing(context, first, ports, &from.concat()).await?,
        _ if !from.is_empty() => return Err(Failure::Usage("--from needs labels, such as app=db".to_owned())),
        _ => {
            let wrong = |word| {
                format!(
                    "{word:?} is neither labels such as app=db nor an id from waifuctl net rule list; an isolation needs --isolate KEY"
                )
            };
            words.iter().map(|word| word.parse().map_err(|_| Failure::Usage(wrong(word)))).collect::<Result<_, _>>()?
        }
    };
    let delete = BTreeSet::from_iter(ids).into_iter().collect();
    let request = NetRulesChange { add: Vec::new(), delete };
    if !dry_run && !context.yes {
        let opened = context.client.change_net_rules(&request, true, &IdempotencyKey::random()).await?.value.opened;
        if !opened.is_empty() {
            let names = Vec::from_iter(opened.iter().map(|name| name.as_str())).join(", ");
            let question = format!("Delete the last rule of {names}? Every port is then open.");
            crate::confirm::agree(context, &question).await?;
        }
    }
    change(context, &request, dry_run, "deleted").await.map(drop)
}

async fn existing(context: &Context, rule: &Rule) -> Result<RuleId, Failure> {
    let id =
        context.value(context.client.net_rules().await?).iter().map(|listed| listed.id).find(|id| *id == rule.id());
    id.ok_or_else(|| Failure::ended(Exit::NotFound, format!("there is no rule {rule}"), "waifuctl net rule list"))
}

/// The rules for exactly these labels. Fails if one of the ports or sources is in none of them.
async fn allowing(context: &Context, to: &str, ports: &[String], from: &[Source]) -> Result<Vec<RuleId>, Failure> {
    let to = selector(to).map_err(Failure::Usage)?;
    let ports = ports.iter().flat_map(|list| list.split(',')).map(str::parse);
    let ports: Vec<Service> = ports.collect::<Result<_, &str>>().map_err(|why| Failure::Usage(why.to_owned()))?;
    let rules = context.value(context.client.net_rules().await?);
    let mut found = Vec::new();
    for NetRule { id, rule, .. } in rules {
        if let Ok(Rule::Allow(allow)) = rule.rule()
            && allow.to == to
            && (ports.is_empty() || ports.contains(&allow.ports))
            && (from.is_empty() || from.contains(&allow.from))
        {
            found.push((id, allow));
        }
    }
    let port = ports.iter().find(|ports| found.iter().all(|(_, allow)| allow.ports != **ports));
    let source = from.iter().find(|from| found.iter().all(|(_, allow)| allow.from != **from));
    if found.is_empty() || port.is_some() || source.is_some() {
        let port = port.map(|port| format!(" {port}")).unwrap_or_default();
        let source = source.map(|source| format!(" from {source}")).unwrap_or_default();
        let message = format!("there is no rule for {}{port}{source}", spelled(&to));
        return Err(Failure::ended(Exit::NotFound, message, "waifuctl net rule list"));
    }
    Ok(found.into_iter().map(|(id, _)| id).collect())
}

async fn check(context: &Context, query: NetCheckQuery) -> Result<(), Failure> {
    let check = context.value(context.client.net_check(query).await?);
    context.out.whole(&check, |_| {
        let verdict = match &check.condition {
            Some(condition) => format!("only if {}", printable(condition)),
            None => if check.allowed { "yes" } else { "no" }.to_owned(),
        };
        let note = Vec::from_iter(check.note.iter().chain(&check.command).map(|part| printable(part))).join(": ");
        format!("{verdict}: {}\n{note}{}", printable(&check.reason), if note.is_empty() { "" } else { "\n" })
    })?;
    if check.allowed { Ok(()) } else { Err(Failure::Reported(Exit::Failed)) }
}
