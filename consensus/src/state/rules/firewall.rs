//! Who may change the firewall. Its rules make labels rights, so a token with a scope changes no rule, and not every label.

use super::{super::view::View, RuleError, bad, permissions::Permissions};
use ipnet::IpNet;
use waifud_model::{
    firewall::{Allow, Rule, RuleCommand, Source, StorageAccess, StorageClient, spelled},
    ipv6::Prefix,
    labels::{self, Labels},
    limits::TokenLimits,
    network,
    reject::Reject,
    scope::Scope,
    token::Role,
    vm::VmSpec,
};

/// A packet may have to be compared with each of them.
const RULES_MAX: usize = 5000;
/// An event shows the whole rule.
const TEXT_MAX: usize = 256;

/// Whether the caller may issue this. Returns the rules that it adds or deletes.
pub(in crate::state) fn may_change(
    view: View<'_>,
    caller: &Permissions,
    command: &RuleCommand,
) -> Result<Vec<Rule>, RuleError> {
    caller.at_least(Role::Operator)?;
    if caller.scope().is_some() {
        return Err(Reject::VmsOnly.into());
    }
    let mut present: std::collections::BTreeMap<_, _> =
        view.net_rules()?.into_iter().map(|rule| (rule.id(), rule)).collect();
    match command {
        RuleCommand::Add(rules) => {
            rules.iter().try_for_each(|rule| check(view, rule))?;
            let new = rules.iter().filter(|rule| present.insert(rule.id(), (*rule).clone()).is_none());
            let new = new.cloned().collect();
            if present.len() > RULES_MAX {
                bad(
                    "rules",
                    format!("a cluster can have at most {RULES_MAX}; use ranges of ports, and shared labels"),
                )?;
            }
            Ok(new)
        }
        RuleCommand::Delete(ids) => {
            Ok(ids.iter().map(|id| present.remove(id).ok_or(Reject::NoSuchRule(*id))).collect::<Result<_, _>>()?)
        }
        RuleCommand::OpenStorage(_) | RuleCommand::CloseStorage(_) => Ok(Vec::new()),
    }
}

/// An administrator opens the servers of the storage for labels. A node does that only for its own VMs.
pub(in crate::state) fn may_open(view: View<'_>, caller: &Permissions, all: &[StorageAccess]) -> Result<(), RuleError> {
    caller.admin_or_node()?;
    for access in all {
        match &access.client {
            StorageClient::Vm(id) => caller.owner(view.vm(*id)?.ok_or(Reject::NoSuchVm(*id))?.node)?,
            StorageClient::Labels(labels) => {
                caller.at_least(Role::Admin)?;
                check_labels("labels", labels)?;
                if access.to_string().len() > TEXT_MAX || view.settings()?.storage_access.len() >= RULES_MAX {
                    bad("labels", format!("there can be {RULES_MAX} exceptions, with {TEXT_MAX} bytes each"))?;
                }
            }
        }
    }
    Ok(())
}

/// Refuses an `also_reaches` by which a VM of a token with this scope would reach more.
pub(super) fn may_reach(
    (scope, limits): (&Scope, Option<&TokenLimits>),
    before: Option<&VmSpec>,
    after: &VmSpec,
) -> Result<(), Reject> {
    let wanted = &after.also_reaches;
    let had = before.map(|spec| spec.also_reaches.labels()).filter(|had| !had.is_empty());
    let is_narrower = wanted.labels().is_empty() || had.is_some_and(|had| wanted.labels().contains_all(had));
    let is_free = before.is_none_or(|spec| spec.outside.is_all());
    if is_narrower || (is_free && limits.cloned().unwrap_or_default().lets_reach(scope, wanted)) {
        return Ok(());
    }
    bad("also_reaches", format!("the token cannot let this VM reach {wanted}; an administrator can"))
}

fn check(view: View<'_>, rule: &Rule) -> Result<(), RuleError> {
    if rule.to_string().len() > TEXT_MAX {
        bad("rules", format!("the text of one has at most {TEXT_MAX} bytes"))?;
    }
    let (to, from) = match rule {
        Rule::Isolate(key) if labels::check(key, "").is_err() => {
            return Ok(bad("isolate", "give only the key of a label, such as team for the label team=web")?);
        }
        Rule::Isolate(_) => return Ok(()),
        Rule::Allow(Allow { to, from, .. }) => (to, from),
    };
    check_labels("to", to)?;
    let network = match from {
        Source::Labels(labels) => return Ok(check_labels("from", labels)?),
        Source::Network(network) => network,
    };
    let cluster = view.cluster()?.ok_or(Reject::NotInitialised)?;
    let names_vms = match network {
        IpNet::V4(network) => {
            let laptops = network::peer_subnet(cluster.cidr, cluster.subnet_prefix);
            cluster.cidr.contains(network)
                && *network != cluster.cidr
                && laptops.is_none_or(|all| !all.contains(network))
        }
        IpNet::V6(network) => Prefix::of(cluster.id).whole().contains(network) && network.prefix_len() > 64,
    };
    if names_vms {
        bad("from", format!("{network} is in the VMs' own range, whose addresses are reused; name VMs by a label"))?;
    }
    Ok(())
}

fn check_labels(field: &str, labels: &Labels) -> Result<(), Reject> {
    match labels.iter().find(|(_, value)| value.contains([',', ' '])) {
        _ if labels.is_empty() => bad(field, "at least one label"),
        Some((key, _)) => bad(field, format!("the value of {key} has a comma or a space; a rule cannot name that")),
        None => Ok(()),
    }
}

/// Refuses labels by which a VM of a token with this scope would gain access, or leave its rules or its isolation.
pub(super) fn may_label(
    view: View<'_>,
    scope: &Scope,
    before: Option<&Labels>,
    after: &Labels,
) -> Result<(), RuleError> {
    if before == Some(after) {
        return Ok(());
    }
    let had = |labels: &Labels| before.is_some_and(|before| before.contains_all(labels));
    let gains = |labels: &Labels| scope.is_foreign(labels) && after.contains_all(labels) && !had(labels);
    for StorageAccess { storage, client } in view.settings()?.storage_access {
        if let StorageClient::Labels(labels) = client
            && gains(&labels)
        {
            let why = format!("with {}, the VM would reach the cluster's storage at {storage}", spelled(&labels));
            return Err(Reject::BeyondToken(why).into());
        }
    }
    for rule in view.net_rules()? {
        let why = match &rule {
            Rule::Isolate(key)
                if before.and_then(|old| old.get(key)).is_some_and(|old| after.get(key) != Some(old)) =>
            {
                format!("the label {key} isolates VMs, so a token with a scope cannot change or remove it")
            }
            Rule::Allow(Allow { to, .. }) if scope.is_foreign(to) && had(to) && !after.contains_all(to) => {
                format!(
                    "without {}, the VM would leave a rule of the firewall that is not the scope's own",
                    spelled(to)
                )
            }
            Rule::Allow(Allow { to: labels, .. } | Allow { from: Source::Labels(labels), .. }) if gains(labels) => {
                format!(
                    "with {}, the VM would join a rule of the firewall that is not the scope's own",
                    spelled(labels)
                )
            }
            _ => continue,
        };
        return Err(Reject::BeyondToken(why).into());
    }
    Ok(())
}
