//! Whether some rules or forwards admit all that another one does. It looks at no VM, so the answer also holds for later ones.

use super::{Allow, Knock, Rule, Service, Source};
use crate::{forward::Ports, labels::Labels};
use ipnet::IpNet;
use std::collections::BTreeMap;

/// Rules by the first label of their targets, to ask about many VMs without trying every rule for each.
#[derive(Debug)]
pub struct Guards<'a>(BTreeMap<Option<(&'a str, &'a str)>, Vec<&'a Rule>>);

impl<'a> Guards<'a> {
    pub fn new(rules: &'a [Rule]) -> Self {
        let mut by_label = BTreeMap::<_, Vec<_>>::new();
        for rule in rules {
            if let Rule::Allow(allow) = rule {
                by_label.entry(allow.to.iter().next()).or_default().push(rule);
            }
        }
        Self(by_label)
    }

    /// See [`Service::is_closed`].
    pub fn close(&self, ports: Service, labels: &Labels) -> bool {
        let near = labels.iter().map(Some).chain([None]).filter_map(|label| self.0.get(&label)).flatten();
        let own = near.filter(|rule| rule.guards(labels)).map(|rule| (*rule).clone());
        ports.is_closed(labels, &Vec::from_iter(own))
    }
}

impl Service {
    /// The ports in the guest that a forward leads to.
    pub fn behind(forwarded: Option<Ports>) -> Self {
        forwarded.map_or(Self::All, |ports| Self::Ports(ports.inner, ports.protocol))
    }

    /// Whether `offered` together admit all of these ports from all of a network.
    pub fn is_covered(self, from: IpNet, offered: &[(Self, IpNet)]) -> bool {
        let is_admitted = |fits: &dyn Fn(Self) -> bool| {
            let networks = offered.iter().filter(|(ports, _)| fits(*ports)).map(|(_, network)| *network);
            IpNet::aggregate(&networks.collect()).iter().any(|network| network.contains(&from))
        };
        let Self::Ports(range, protocol) = self else { return is_admitted(&|ports| ports == Self::All) };
        // A gap can begin only at the first port, or after the end of a range.
        let after_ends = offered.iter().filter_map(|(ports, _)| match ports {
            Self::Ports(other, _) => other.last.checked_add(1),
            Self::All => None,
        });
        let mut tried = after_ends.chain([range.first]).filter(|port| range.contains(*port));
        tried.all(|port| is_admitted(&|ports| ports.admits(Knock::Port(port, protocol))))
    }

    /// Whether the rules close a VM with these labels, and do not admit everyone to these ports.
    pub fn is_closed(self, labels: &Labels, rules: &[Rule]) -> bool {
        allowing(rules, labels).next().is_some() && !self.is_covered(IpNet::default(), &networks(rules, labels))
    }
}

impl Allow {
    /// Whether it admits a connection that `rules` do not.
    ///
    /// No network covers a source with labels, because only that overrules a VM's `outside`.
    pub fn admits_more_than(&self, rules: &[Rule]) -> bool {
        let own = match &self.from {
            Source::Network(network) => return !self.ports.is_covered(*network, &networks(rules, &self.to)),
            Source::Labels(own) => own,
        };
        let has_exceptions = |other: &Labels| {
            let is_missing = |key: &str| own.get(key).is_some() && other.get(key).is_none();
            !rules.iter().any(|rule| matches!(rule, Rule::Isolate(key) if is_missing(key)))
        };
        let wider = allowing(rules, &self.to).filter(
            |allow| matches!(&allow.from, Source::Labels(other) if own.contains_all(other) && has_exceptions(other)),
        );
        let all = IpNet::default();
        !self.ports.is_covered(all, &Vec::from_iter(wider.map(|allow| (allow.ports, all))))
    }
}

/// The rules that allow something to every VM with these labels.
fn allowing<'a>(rules: &'a [Rule], labels: &'a Labels) -> impl Iterator<Item = &'a Allow> {
    rules.iter().filter_map(move |rule| match rule {
        Rule::Allow(allow) if rule.guards(labels) => Some(allow),
        _ => None,
    })
}

fn networks(rules: &[Rule], labels: &Labels) -> Vec<(Service, IpNet)> {
    let of_network = |allow: &Allow| match allow.from {
        Source::Network(network) => Some((allow.ports, network)),
        Source::Labels(_) => None,
    };
    allowing(rules, labels).filter_map(of_network).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::selector, *};

    fn allow(text: &str) -> Allow {
        let (ports, from) = text.split_once(' ').unwrap();
        let from = Source::list(from).unwrap().remove(0);
        Allow { to: selector("app=db").unwrap(), ports: ports.parse().unwrap(), from }
    }

    #[test]
    fn rule_admits_more_unless_others_cover_it_together() {
        for (one, others, is_more) in [
            ("80 0.0.0.0/0", "80 10.1.0.0/24", true),
            ("80 10.1.0.0/24", "all 0.0.0.0/0", false),
            ("80 10.1.0.0/24", "80 10.1.0.0/25;70-90 10.1.0.128/25", false),
            ("80-90 0.0.0.0/0", "80-84 0.0.0.0/0;85-65535 0.0.0.0/0", false),
            ("80-90 0.0.0.0/0", "80-84 0.0.0.0/0;86-90 0.0.0.0/0", true),
            ("53/udp 0.0.0.0/0", "53 0.0.0.0/0", true),
            ("all 0.0.0.0/0", "1-65535 0.0.0.0/0;1-65535/udp 0.0.0.0/0", true),
            ("80 app=web", "80 app=web,env=prod", true),
            ("80 app=web,env=prod", "80 app=web", false),
            ("80 app=web,team=a", "80 app=web", true),
            ("80 app=web", "80 0.0.0.0/0", true),
        ] {
            let rules = others.split(';').map(allow).map(Rule::Allow).chain([Rule::Isolate("team".to_owned())]);
            assert_eq!(allow(one).admits_more_than(&Vec::from_iter(rules)), is_more, "{one} beside {others}");
        }
    }
}
