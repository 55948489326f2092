//! The network-config that waifud writes for a guest with cards on bridges. cloud-init alone would configure only one card.
//!
//! Cards are matched by their MAC addresses, which every renderer supports. None gets a name: cloud-init renames cards at
//! each boot, but writes the guest's configuration only at the first one.

use crate::Instance;
use std::fmt::Write as _;

/// The lowest metric wins the default route. Answers to clients behind the LAN's router must leave by the LAN's card.
const LAN_METRIC: usize = 100;
const CLUSTER_METRIC: usize = 200;

pub(crate) fn network_config(instance: &Instance) -> Option<String> {
    let on_bridges = instance.cards.configured.as_ref()?;
    let card = |mac, metric| {
        format!(
            "    match: {{macaddress: \"{mac}\"}}\n    dhcp4: true\n    dhcp4-overrides: {{route-metric: {metric}}}\n"
        )
    };
    let mut cards = String::new();
    if !instance.cards.lacks_cluster_card {
        let _ = write!(cards, "\n  cluster:\n{}", card(&instance.mac, CLUSTER_METRIC).trim_end());
    }
    for (number, mac) in on_bridges.iter().enumerate() {
        // The boot does not wait for an optional card. The default identifier would be the same in a copy of the VM.
        let more = "    dhcp-identifier: mac\n    optional: true";
        let _ = write!(cards, "\n  lan{number}:\n{}{more}", card(mac, LAN_METRIC + number));
    }
    Some(format!("version: 2\nethernets:{}\n", if cards.is_empty() { " {}" } else { &cards }))
}

#[cfg(test)]
mod tests {
    use crate::{
        Documents,
        instance::{Cards, tests::sample},
        user_data::check_network_config,
    };
    use expect_test::expect;

    /// The network-config, and the names of the parts of the vendor-data.
    fn rendered(lacks_cluster_card: bool) -> String {
        let macs = vec!["56:54:0a:4d:02:0e".parse().unwrap()];
        let mut instance = sample();
        instance.defaults.vendor_data = None;
        instance.cloud_init.network_config = None;
        instance.cards = Cards { lacks_cluster_card, configured: Some(macs.clone()), possible: macs };
        let documents = Documents::render(&instance);
        let text = |name| String::from_utf8(documents.nocloud(name).unwrap().bytes().to_vec()).unwrap();
        assert!(check_network_config(text("network-config").as_bytes()).unwrap().is_empty());
        let vendor_data = text("vendor-data");
        let parts: Vec<_> =
            vendor_data.lines().filter_map(|line| line.split_once("filename=")).map(|part| part.1).collect();
        text("network-config") + &parts.join(" ")
    }

    #[test]
    fn lan_card_is_optional_and_has_the_default_route() {
        expect![[r#"
            version: 2
            ethernets:
              cluster:
                match: {macaddress: "52:54:0a:4d:02:0e"}
                dhcp4: true
                dhcp4-overrides: {route-metric: 200}
              lan0:
                match: {macaddress: "56:54:0a:4d:02:0e"}
                dhcp4: true
                dhcp4-overrides: {route-metric: 100}
                dhcp-identifier: mac
                optional: true
            "waifud-report" "waifud-search-domain" "waifud-guest-agent" "waifud-machine-id" "waifud-new-memory" "waifud-lan-cards""#]]
        .assert_eq(&rendered(false));
    }

    #[test]
    fn guest_without_the_clusters_card_sends_no_report() {
        expect![[r#"
            version: 2
            ethernets:
              lan0:
                match: {macaddress: "56:54:0a:4d:02:0e"}
                dhcp4: true
                dhcp4-overrides: {route-metric: 100}
                dhcp-identifier: mac
                optional: true
            "waifud-guest-agent" "waifud-machine-id" "waifud-new-memory" "waifud-lan-cards""#]]
        .assert_eq(&rendered(true));
    }
}
