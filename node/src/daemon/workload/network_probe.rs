//! The doctor's findings about the guests' network: what could not be set up, or was removed and could not be restored;
//! and packet filters of other programs that drop packets of guests.

use async_trait::async_trait;
use std::sync::Arc;
use waifud_api::doctor::{Check, Finding};
use waifud_common::causes::chain;
use waifud_control::ports::Probe;
use waifud_net::{LibvirtNetwork, NetworkError, OtherFirewall};

#[derive(Debug)]
pub(super) struct NetworkProbe(pub(super) Arc<LibvirtNetwork>);

#[async_trait]
impl Probe for NetworkProbe {
    fn check(&self) -> Check {
        Check::GuestNetwork
    }

    async fn findings(&self) -> Vec<Finding> {
        let own = judge(&self.0.problems());
        let others = judge_others(self.0.other_firewalls().await);
        [own].into_iter().chain(others).collect()
    }
}

fn judge(problems: &[String]) -> Finding {
    if problems.is_empty() {
        return Finding::well(Check::GuestNetwork, "bridge, packet filters, DHCP and DNS are as waifud set them up");
    }
    let means = "VMs here may have no network or address, or reach networks that they must not";
    Finding::wrong(Check::GuestNetwork, problems.join("; "), means, "systemctl restart libvirtd; VMs run on")
}

fn judge_others(found: Result<Vec<OtherFirewall>, NetworkError>) -> Vec<Finding> {
    let one = |OtherFirewall { name, remedy, is_examined }| {
        if is_examined {
            let seen = format!("{name} drops packets by default and has no rule for VMs");
            let means = "VMs here may get no address or metadata, or not reach other machines";
            Finding::warning(Check::Firewall, seen, means, remedy)
        } else {
            let seen =
                format!("waifud cannot read the rules of {name}; if VMs here do not reach other machines: {remedy}");
            Finding::unknown(Check::Firewall, seen)
        }
    };
    match found {
        Ok(others) if others.is_empty() => {
            vec![Finding::well(Check::Firewall, "no packet filter of another program drops packets of VMs by default")]
        }
        Ok(others) => others.into_iter().map(one).collect(),
        Err(error) => vec![Finding::unknown(Check::Firewall, chain(&error))],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use waifud_api::doctor::Verdict;

    #[test]
    fn network_parts_that_cannot_be_restored_are_reported() {
        assert_eq!(judge(&[]).verdict, Verdict::Well);
        let finding = judge(&["dnsmasq is missing: not found".to_owned()]);
        assert_eq!((finding.verdict, finding.seen.as_str()), (Verdict::Wrong, "dnsmasq is missing: not found"));
    }

    #[test]
    fn firewall_without_rules_for_guests_is_reported_with_its_remedy() {
        let other = |is_examined| OtherFirewall { name: "ufw".to_owned(), remedy: "ufw allow".to_owned(), is_examined };
        assert_eq!(judge_others(Ok(Vec::new()))[0].verdict, Verdict::Well);
        let found = judge_others(Ok(vec![other(true), other(false)]));
        assert_eq!((found[0].verdict, found[0].remedy.as_deref()), (Verdict::Warning, Some("ufw allow")));
        assert_eq!(found[1].verdict, Verdict::Unknown);
        assert!(found[1].seen.ends_with("other machines: ufw allow"));
    }
}
