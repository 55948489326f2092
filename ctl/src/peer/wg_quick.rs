//! The configuration file for `wg-quick` and the WireGuard apps: wg-quick(8), wg(8).

use super::PrivateKey;
use std::{fmt::Write as _, net::Ipv4Addr};
use waifud_api::net::{Net, NodeNet};

/// WireGuard's largest packet over IPv6 in an Ethernet frame of 1500 bytes; the same as in the mesh.
const MTU: u32 = 1420;
/// NAT routers forget a connection after 30 s or more without traffic; wg(8) recommends 25.
const KEEPALIVE_SECONDS: u32 = 25;
/// A resolver asks one name server after the other, so more than three only delay the answer when no node is reachable.
const NAME_SERVERS: usize = 3;

#[derive(Debug)]
pub(crate) struct WgQuick<'a> {
    /// None if the user has the key and fills it in.
    pub(crate) private: Option<&'a PrivateKey>,
    pub(crate) ip: Ipv4Addr,
    pub(crate) net: &'a Net,
}

impl WgQuick<'_> {
    /// The nodes with a WireGuard endpoint.
    fn ends(&self) -> impl Iterator<Item = (&NodeNet, waifud_api::net::MeshEnd)> {
        self.net.nodes.iter().filter_map(|node| node.mesh.map(|end| (node, end)))
    }

    pub(crate) fn text(&self) -> String {
        let mut text = String::from("[Interface]\n");
        let _ = match self.private {
            Some(private) => writeln!(text, "PrivateKey = {}", private.secret()),
            None => writeln!(text, "# Put your private key here:\n# PrivateKey = ..."),
        };
        let _ = writeln!(text, "Address = {}/32\nMTU = {MTU}", self.ip);
        text + &self.names() + &self.peers()
    }

    /// The content of an earlier file with the present nodes. The user's own settings stay.
    pub(crate) fn update(&self, earlier: &str) -> String {
        interface(earlier, &self.net.domain) + &self.names() + &self.peers()
    }

    /// Sends queries for names of VMs to the nodes. With `DNS =` all queries would go there, also while no node is
    /// reachable: wg-quick calls `resolvconf -x`, which makes these servers the only ones.
    fn names(&self) -> String {
        let domain = &self.net.domain;
        let servers: Vec<_> = self.ends().take(NAME_SERVERS).map(|(node, _)| node.gateway.to_string()).collect();
        if servers.is_empty() {
            return String::new();
        }
        let servers = servers.join(" ");
        // If the command fails, wg-quick must not remove the interface.
        format!(
            "# Resolves names of VMs (NAME.{domain}) where systemd-resolved runs.\n\
             # Remove this line for apps on phones and macOS, which refuse it.\n\
             PostUp = resolvectl domain %i {domain} && resolvectl default-route %i no && resolvectl dns %i {servers} || true\n"
        )
    }

    fn peers(&self) -> String {
        let mut text = String::new();
        for (node, end) in self.ends() {
            let networks: Vec<_> = node.networks().map(|network| network.to_string()).collect();
            let _ = write!(
                text,
                "\n# {}\n[Peer]\nPublicKey = {}\nEndpoint = {}\nAllowedIPs = {}\nPersistentKeepalive = {KEEPALIVE_SECONDS}\n",
                node.node,
                end.key,
                end.endpoint,
                networks.join(", ")
            );
        }
        text
    }
}

/// The section `[Interface]` of an earlier file, without our lines about name servers and their comments.
fn interface(earlier: &str, domain: &str) -> String {
    let mut lines = Vec::new();
    for line in earlier.lines().take_while(|line| !line.trim().eq_ignore_ascii_case("[Peer]")) {
        if is_about_names(line) && line.contains(domain) {
            remove_last_comment(&mut lines);
        } else {
            lines.push(line);
        }
    }
    // The comment before the first peer is that peer's name.
    remove_last_comment(&mut lines);
    format!("{}\n", lines.join("\n").trim_end())
}

fn remove_last_comment(lines: &mut Vec<&str>) {
    while lines.last().is_some_and(|line| line.starts_with('#')) {
        lines.pop();
    }
}

fn is_about_names(line: &str) -> bool {
    let (name, value) = line.split_once('=').unwrap_or_default();
    let name = name.trim();
    // The user's file may have a line with `DNS`.
    name.eq_ignore_ascii_case("DNS") || (name.eq_ignore_ascii_case("PostUp") && value.contains("resolvectl"))
}

/// The file for an app that reads a QR code: without comments and spaces, so that the code has fewer and larger
/// modules, and without the command, which apps refuse.
pub(crate) fn for_app(text: &str) -> String {
    let lines = text.lines().filter(|line| !line.starts_with('#') && !line.starts_with("PostUp") && !line.is_empty());
    lines.map(|line| line.replace(" = ", "=").replace(", ", ",") + "\n").collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use expect_test::expect;

    /// Three nodes; the last has no WireGuard endpoint yet.
    pub(crate) fn net() -> Net {
        serde_json::from_str(
            r#"{
                "cidr": "10.77.0.0/16", "peers_subnet": "10.77.255.0/24", "domain": "waifu.internal",
                "nodes": [
                    { "node": "n1", "subnet": "10.77.1.0/24", "gateway": "10.77.1.1", "address": "192.168.1.11",
                      "mesh": { "key": "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=", "endpoint": "192.168.1.11:7444" } },
                    { "node": "n2", "subnet": "10.77.2.0/24", "gateway": "10.77.2.1", "address": "2001:db8::2",
                      "foreign_addresses": ["10.77.1.9"],
                      "mesh": { "key": "CAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAg=", "endpoint": "[2001:db8::2]:7444" } },
                    { "node": "n3", "subnet": "10.77.3.0/24", "gateway": "10.77.3.1", "address": "192.168.1.13" }
                ]
            }"#,
        )
        .unwrap()
    }

    #[test]
    fn configuration_for_a_peer_with_its_own_key() {
        let text = WgQuick { private: None, ip: Ipv4Addr::new(10, 77, 255, 1), net: &net() }.text();
        expect![[r#"
            [Interface]
            # Put your private key here:
            # PrivateKey = ...
            Address = 10.77.255.1/32
            MTU = 1420
            # Resolves names of VMs (NAME.waifu.internal) where systemd-resolved runs.
            # Remove this line for apps on phones and macOS, which refuse it.
            PostUp = resolvectl domain %i waifu.internal && resolvectl default-route %i no && resolvectl dns %i 10.77.1.1 10.77.2.1 || true

            # n1
            [Peer]
            PublicKey = BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=
            Endpoint = 192.168.1.11:7444
            AllowedIPs = 10.77.1.0/24
            PersistentKeepalive = 25

            # n2
            [Peer]
            PublicKey = CAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAg=
            Endpoint = [2001:db8::2]:7444
            AllowedIPs = 10.77.2.0/24, 10.77.1.9/32
            PersistentKeepalive = 25
        "#]]
        .assert_eq(&text);
    }

    #[test]
    fn updated_configuration_keeps_the_users_settings() {
        let net = net();
        let new = WgQuick { private: None, ip: Ipv4Addr::new(10, 77, 255, 1), net: &net };
        let earlier = "[Interface]\nPrivateKey = x\nAddress = 10.77.255.1/32\nMTU = 1380\n\
                       # The nodes resolve NAME.waifu.internal.\nDNS = 10.77.1.1, waifu.internal\n\
                       # Mine.\nDNS = 9.9.9.9\n\n# n1\n[Peer]\nPublicKey = old\n";
        let updated = new.update(earlier);
        let own = "[Interface]\nPrivateKey = x\nAddress = 10.77.255.1/32\nMTU = 1380\n# Mine.\nDNS = 9.9.9.9\n";
        let text = new.text();
        let (_, rest) = text.split_once("MTU = 1420\n").unwrap();
        assert_eq!(updated, format!("{own}{rest}"));
        assert_eq!(new.update(&updated), updated);
    }

    #[test]
    fn configuration_contains_the_key_and_qr_code_no_comments() {
        let key = PrivateKey::random().unwrap();
        let text = WgQuick { private: Some(&key), ip: Ipv4Addr::new(10, 77, 255, 1), net: &net() }.text();
        assert!(text.contains(&format!("\nPrivateKey = {}\n", key.secret())));
        let short = for_app(&text);
        assert!(short.starts_with(&format!("[Interface]\nPrivateKey={}\nAddress=10.77.255.1/32\n", key.secret())));
        assert!(!short.contains('#') && !short.contains("PostUp") && short.len() < text.len());
    }
}
