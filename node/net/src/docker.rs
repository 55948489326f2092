//! Lets guests' packets pass Docker's packet filter.
//!
//! When Docker enables IP forwarding, it sets the policy of iptables' chain `FORWARD` to `DROP`, and a packet has to
//! pass the tables of all programs. Docker leaves the chain `DOCKER-USER` to others: it never changes the rules there,
//! not even when it restarts. But a reboot removes them, and Docker then sets the policy again. A command that an
//! administrator runs once would not last, so waifud keeps the rules in place.
//!
//! For packets from guests, the rules also name the interface by which they leave. Packets that this chain accepts skip
//! Docker's own rules, which protect containers.

use super::{
    NetworkError,
    firewall::Firewall,
    layout::MESH,
    nftables::{self, Family},
};
use std::{collections::BTreeSet, fs, path::Path, process::Stdio, time::Duration};
use tokio::process::Command;
use waifud_model::name::BridgeName;

/// Docker's chain for the rules of others.
pub(super) const CHAIN: &str = "DOCKER-USER";

/// The deadline for iptables, which waits for its lock for at most five seconds.
const TIMEOUT: Duration = Duration::from_secs(10);
const WAIT_FOR_LOCK: [&str; 2] = ["-w", "5"];

const INTERFACES: &str = "/sys/class/net";
/// The IPv4 routes of the main table: the interface, the destination in hexadecimal, and more.
const ROUTES: &str = "/proc/net/route";
const ANYWHERE: &str = "00000000";

/// The missing rules, as programs and their arguments that add them. Empty if Docker does not use iptables here.
pub(super) async fn missing(firewall: &Firewall) -> Result<Vec<(&'static str, String)>, NetworkError> {
    let ipv6 = firewall.closed.borrow().ipv6.map(|_| (Family::Ipv6, "ip6tables"));
    let mut steps = Vec::new();
    for (family, program) in [(Family::Ipv4, "iptables")].into_iter().chain(ipv6) {
        if nftables::rules_in(&[family], "filter")?.iter().flat_map(|rule| &rule.jumps).any(|chain| chain == CHAIN) {
            let listing = iptables(program, &format!("-S {CHAIN}")).await?;
            steps.extend(plan(&listing, &wanted(firewall)?).into_iter().map(|step| (program, step)));
        }
    }
    Ok(steps)
}

/// Adds the missing rules.
pub(super) async fn allow(firewall: &Firewall) -> Result<(), NetworkError> {
    for (program, step) in missing(firewall).await? {
        iptables(program, &step).await?;
    }
    Ok(())
}

/// The rules, as `iptables -S` prints them.
pub(super) fn wanted(firewall: &Firewall) -> Result<Vec<String>, NetworkError> {
    let routes = fs::read_to_string(ROUTES).map_err(|source| NetworkError::Unreadable { source })?;
    Ok(rules(&firewall.layout.bridge, &uplinks(&routes, leads_out), &firewall.access.bridges))
}

/// Our own table has already decided on these packets. Frames on the host's bridges pass this chain too, if the kernel
/// module `br_netfilter` is loaded.
fn rules(bridge: &str, uplinks: &BTreeSet<&str>, offered: &[BridgeName]) -> Vec<String> {
    let to_guests = [
        format!("-o {bridge} -j ACCEPT"),
        format!("-i {bridge} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"),
        format!("-o {MESH} -j ACCEPT"),
        format!("-i {MESH} -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT"),
    ];
    let to_world = uplinks.iter().map(|uplink| format!("-i {bridge} -o {uplink} -j ACCEPT"));
    let on_bridges = offered.iter().map(|bridge| format!("-i {bridge} -o {bridge} -j ACCEPT"));
    to_guests.into_iter().chain(to_world).chain(on_bridges).collect()
}

/// The interfaces that connect this host with others, and not with its own containers.
fn uplinks(routes: &str, leads_out: impl Fn(&str) -> bool) -> BTreeSet<&str> {
    // The first line has the names of the columns.
    let routes = routes.lines().skip(1).filter_map(|line| {
        let mut words = line.split_whitespace();
        Some((words.next()?, words.next()?))
    });
    routes.filter(|&(interface, to)| to == ANYWHERE || leads_out(interface)).map(|(interface, _)| interface).collect()
}

/// True for a network adapter, and for a bridge, bond or VLAN above one.
fn leads_out(interface: &str) -> bool {
    let directory = Path::new(INTERFACES).join(interface);
    if directory.join("device").exists() {
        return true;
    }
    let Ok(entries) = fs::read_dir(directory) else { return false };
    let names = entries.flatten().map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter_map(|name| name.strip_prefix("lower_").map(str::to_owned)).any(|lower| leads_out(&lower))
}

/// The arguments that add the missing rules: after the administrator's own rules, but before the `RETURN` with which
/// older versions of Docker end the chain.
fn plan(listing: &str, wanted: &[String]) -> Vec<String> {
    let rules = listing.lines().filter_map(|line| line.strip_prefix("-A ")?.strip_prefix(CHAIN)?.strip_prefix(' '));
    let there: Vec<&str> = rules.take_while(|rule| *rule != "-j RETURN").collect();
    let missing = wanted.iter().filter(|rule| !there.contains(&rule.as_str()));
    (there.len() + 1..).zip(missing).map(|(place, rule)| format!("-I {CHAIN} {place} {rule}")).collect()
}

/// Runs the `iptables` that Docker uses too, and returns its output.
async fn iptables(program: &str, arguments: &str) -> Result<String, NetworkError> {
    let failed = |message: String| NetworkError::Docker { message };
    let run = Command::new(program)
        .args(WAIT_FOR_LOCK)
        .args(arguments.split(' '))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(TIMEOUT, run)
        .await
        .map_err(|_| failed(format!("no answer within {} s", TIMEOUT.as_secs())))?
        .map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(failed(String::from_utf8_lossy(&output.stderr).split_whitespace().collect::<Vec<_>>().join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUTES: &str = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
ppp0\t00000000\t00000000\t0001\t0\t0\t0\t00000000\t0\t0\t0
br0\t000200C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0
docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
br0\t0001A8C0\t010200C0\t0003\t0\t0\t0\t00FFFFFF\t0\t0\t0
";

    #[test]
    fn containers_are_not_opened_to_guests() {
        let uplinks = uplinks(ROUTES, |interface| interface == "br0");
        assert_eq!(uplinks, BTreeSet::from(["br0", "ppp0"]));
        let rules = rules("waifubr0", &uplinks, &["br0".parse().unwrap()]);
        let expected = [
            "-o waifubr0 -j ACCEPT",
            "-i waifubr0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
            "-o waifu0 -j ACCEPT",
            "-i waifu0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
            "-i waifubr0 -o br0 -j ACCEPT",
            "-i waifubr0 -o ppp0 -j ACCEPT",
            "-i br0 -o br0 -j ACCEPT",
        ];
        assert_eq!(rules, expected);
    }

    #[test]
    fn missing_rules_are_added_after_those_of_the_administrator() {
        let wanted = ["-o waifubr0 -j ACCEPT", "-i waifubr0 -o eth0 -j ACCEPT"].map(str::to_owned);
        let plan = |listing: &str| plan(listing, &wanted);
        assert_eq!(
            plan("-N DOCKER-USER\n-A DOCKER-USER -s 192.0.2.9/32 -j DROP\n-A DOCKER-USER -j RETURN\n"),
            ["-I DOCKER-USER 2 -o waifubr0 -j ACCEPT", "-I DOCKER-USER 3 -i waifubr0 -o eth0 -j ACCEPT"]
        );
        let one = "-N DOCKER-USER\n-A DOCKER-USER -o waifubr0 -j ACCEPT\n";
        assert_eq!(plan(one), ["-I DOCKER-USER 2 -i waifubr0 -o eth0 -j ACCEPT"]);
        let both = format!("{one}-A DOCKER-USER -i waifubr0 -o eth0 -j ACCEPT\n");
        assert!(plan(&both).is_empty());
        // A rule behind the end of the chain has no effect.
        let behind = format!("{one}-A DOCKER-USER -j RETURN\n-A DOCKER-USER -i waifubr0 -o eth0 -j ACCEPT\n");
        assert_eq!(plan(&behind), ["-I DOCKER-USER 2 -i waifubr0 -o eth0 -j ACCEPT"]);
    }
}
