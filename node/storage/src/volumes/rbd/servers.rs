//! Asks a Ceph cluster for the addresses of its monitors and OSDs.

use super::client::{CephAccess, Client as _, Programs};
use crate::servers::addresses;
use serde_json::Value;
use std::{collections::BTreeSet, net::Ipv4Addr};

impl CephAccess {
    /// The monitors in its configuration, which are known even while Ceph hangs. It blocks, and may look up names.
    pub fn configured_servers(&self) -> BTreeSet<Ipv4Addr> {
        in_config(&std::fs::read_to_string(&self.config).unwrap_or_default())
    }

    /// None if Ceph does not answer.
    pub async fn servers(&self) -> Option<BTreeSet<Ipv4Addr>> {
        let client = Programs::new(String::new(), self.clone());
        let mut found = BTreeSet::new();
        for (daemon, list) in [("mon", "mons"), ("osd", "osds")] {
            let dump = client.run(&["ceph", daemon, "dump", "--format", "json"], &[]).await.ok()?;
            found.extend(in_dump(&serde_json::from_slice::<Value>(&dump).ok()?[list]));
        }
        Some(found)
    }
}

fn in_config(text: &str) -> BTreeSet<Ipv4Addr> {
    let settings = text.lines().filter_map(|line| line.split('#').next()?.split_once('='));
    let lists = settings.filter(|(key, _)| key.trim().replace([' ', '-'], "_") == "mon_host");
    lists.flat_map(|(_, list)| addresses(list.trim())).collect()
}

/// An OSD that has never run has the address 0.0.0.0.
fn in_dump(daemons: &Value) -> BTreeSet<Ipv4Addr> {
    let daemons = daemons.as_array().into_iter().flatten();
    let lists = daemons.flat_map(|daemon| ["public_addrs", "cluster_addrs"].map(|key| &daemon[key]["addrvec"]));
    let ends = lists.filter_map(Value::as_array).flatten().filter_map(|end| end["addr"].as_str());
    ends.filter_map(|end| end.split(':').next()?.parse().ok()).filter(|ip: &Ipv4Addr| !ip.is_unspecified()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn addresses_are_read_from_the_configuration_and_dumps() {
        let expected = BTreeSet::from([1, 2].map(|last| Ipv4Addr::new(192, 0, 2, last)));
        let minimal = "[global]\r\n\tmon_host = [v2:192.0.2.1:3300/0,v1:192.0.2.1:6789/0] [v2:192.0.2.2:3300/0]\r\n";
        assert_eq!(in_config(minimal), expected);
        assert_eq!(in_config("; mon host = 192.0.2.9\nmon host = 192.0.2.1, 192.0.2.2:6789 # 192.0.2.8"), expected);
        let at = |address: &str| json!({ "addrvec": [{ "type": "v2", "addr": address, "nonce": 7 }] });
        let osd = json!({ "public_addrs": at("192.0.2.1:6800"), "cluster_addrs": at("192.0.2.2:6802") });
        assert_eq!(in_dump(&json!([osd, { "public_addrs": at("0.0.0.0:0") }])), expected);
    }
}
