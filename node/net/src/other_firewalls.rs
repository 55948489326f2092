//! Finds packet filters of other programs that drop the guests' packets. A packet has to pass the tables of all
//! programs, so each one that drops by default needs rules for guests. Nothing is changed.

use super::{
    NetworkError, docker,
    firewall::{Firewall, TABLE, nft},
    layout::MESH,
};
use std::{collections::BTreeMap, fs};

/// The tables of iptables-legacy, which nft does not show. The file exists only on hosts that have used it.
const LEGACY: &str = "/proc/net/ip_tables_names";
/// The name of firewalld's table. Its chains accept by default, but end with a rule that rejects everything.
const FIREWALLD: &str = "firewalld";

/// A packet filter that drops packets by default and has no rule for guests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherFirewall {
    /// Its name, for people.
    pub name: String,
    /// The commands that let packets of guests pass.
    pub remedy: String,
    /// False if only its existence is known, and not its rules.
    pub is_examined: bool,
}

/// A table, and its chains that drop by default, with the names of their hooks.
type Tables<'a> = BTreeMap<(&'a str, &'a str), Vec<(&'a str, &'static str)>>;

/// All such packet filters.
pub(super) async fn without_rules_for_guests(firewall: &Firewall) -> Result<Vec<OtherFirewall>, NetworkError> {
    let bridge = &firewall.layout.bridge;
    let listing = nft(&["list", "chains"], "").await?;
    let mut found = Vec::new();
    for ((family, table), chains) in dropping(&listing) {
        let rules = nft(&["list", "table", family, table], "").await?;
        if rules.contains(&format!("\"{bridge}\"")) {
            continue;
        }
        let remedy = if rules.contains("chain ufw-user-forward") {
            ufw(bridge)
        } else if rules.contains(&format!("chain {}", docker::CHAIN)) {
            iptables("iptables", &docker::wanted(firewall)?)
        } else if table == FIREWALLD {
            firewalld(bridge)
        } else {
            nftables(bridge, family, table, &chains)
        };
        found.push(OtherFirewall { name: format!("the table {family} {table}"), remedy, is_examined: true });
    }
    if fs::read_to_string(LEGACY).is_ok_and(|tables| tables.lines().any(|table| table == "filter")) {
        let remedy = iptables("iptables-legacy", &docker::wanted(firewall)?);
        found.push(OtherFirewall { name: "iptables-legacy".to_owned(), remedy, is_examined: false });
    }
    Ok(found)
}

/// The tables that drop what is sent to this host or forwarded, from the output of `nft list chains`.
fn dropping(listing: &str) -> Tables<'_> {
    let mut tables = Tables::new();
    let mut table = None;
    let mut chain = "";
    for line in listing.lines().map(|line| line.trim().trim_end_matches(" {")) {
        if let Some(name) = line.strip_prefix("table ") {
            table = name.split_once(' ').filter(|(family, name)| ["ip", "inet"].contains(family) && *name != TABLE);
        } else if let Some(name) = line.strip_prefix("chain ") {
            chain = name;
        }
        let Some(table) = table else { continue };
        let hook = ["input", "forward"].into_iter().find(|hook| line.contains(&format!(" hook {hook} ")));
        if let Some(hook) = hook
            && (line.contains("policy drop") || table.1 == FIREWALLD)
        {
            tables.entry(table).or_default().push((chain, hook));
        }
    }
    tables
}

fn ufw(bridge: &str) -> String {
    let to_host = format!("ufw allow in on {bridge}; ufw allow in on {MESH}");
    format!("{to_host}; ufw route allow in on {bridge}; ufw route allow out on {bridge}; ufw route allow out on {MESH}")
}

fn firewalld(bridge: &str) -> String {
    format!(
        "firewall-cmd --permanent --zone=trusted --add-interface={bridge} --add-interface={MESH}; firewall-cmd --reload"
    )
}

fn iptables(program: &str, rules: &[String]) -> String {
    // Each is inserted as the first, so the order is reversed.
    let commands: Vec<_> = rules.iter().rev().map(|rule| format!("{program} -I {} {rule}", docker::CHAIN)).collect();
    commands.join("; ")
}

fn nftables(bridge: &str, family: &str, table: &str, chains: &[(&str, &str)]) -> String {
    let command = |chain: &str, side: &str| {
        format!("nft insert rule {family} {table} {chain} {side} '{{ {bridge}, {MESH} }}' accept")
    };
    let commands = chains.iter().flat_map(|(chain, hook)| {
        let from = command(chain, "iifname");
        if *hook == "forward" { vec![from, command(chain, "oifname")] } else { vec![from] }
    });
    commands.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    /// The beginning of what `nft list chains` prints beside Docker, firewalld and an administrator's own table.
    const LISTING: &str = "table ip filter {
	chain DOCKER-USER {
	}
	chain FORWARD {
		type filter hook forward priority filter; policy drop;
	}
}
table inet firewalld {
	chain filter_INPUT {
		type filter hook input priority filter + 10; policy accept;
	}
	chain nat_OUTPUT {
		type nat hook output priority -90; policy accept;
	}
}
table inet mine {
	chain in {
		type filter hook input priority filter; policy drop;
	}
	chain through {
		type filter hook forward priority filter; policy drop;
	}
	chain out {
		type filter hook output priority filter; policy accept;
	}
}
table ip6 filter {
	chain FORWARD {
		type filter hook forward priority filter; policy drop;
	}
}
table inet waifud {
	chain input {
		type filter hook input priority filter - 5; policy accept;
	}
}
";

    #[test]
    fn chains_that_drop_by_default_are_found() {
        let tables = dropping(LISTING);
        let expected = [
            (("inet", "firewalld"), vec![("filter_INPUT", "input")]),
            (("inet", "mine"), vec![("in", "input"), ("through", "forward")]),
            (("ip", "filter"), vec![("FORWARD", "forward")]),
        ];
        assert_eq!(tables, Tables::from(expected));
    }

    #[test]
    fn remedy_is_a_command_for_each_program() {
        let rules = ["-o waifubr0 -j ACCEPT", "-i waifubr0 -o eth0 -j ACCEPT"].map(str::to_owned);
        let remedies = [
            ufw("waifubr0"),
            firewalld("waifubr0"),
            iptables("iptables", &rules),
            nftables("waifubr0", "inet", "mine", &[("in", "input"), ("through", "forward")]),
        ];
        expect![[r#"
            ufw allow in on waifubr0; ufw allow in on waifu0; ufw route allow in on waifubr0; ufw route allow out on waifubr0; ufw route allow out on waifu0
            firewall-cmd --permanent --zone=trusted --add-interface=waifubr0 --add-interface=waifu0; firewall-cmd --reload
            iptables -I DOCKER-USER -i waifubr0 -o eth0 -j ACCEPT; iptables -I DOCKER-USER -o waifubr0 -j ACCEPT
            nft insert rule inet mine in iifname '{ waifubr0, waifu0 }' accept; nft insert rule inet mine through iifname '{ waifubr0, waifu0 }' accept; nft insert rule inet mine through oifname '{ waifubr0, waifu0 }' accept
        "#]]
        .assert_eq(&remedies.map(|remedy| remedy + "\n").concat());
    }
}
