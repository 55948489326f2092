//! The network: subnets, peers and routes.

use crate::output::{Cell, Column, Row, Style, Tone};
use std::net::IpAddr;
use waifud_api::net::{Net, NetPeer, NodeNet};

impl Row for NodeNet {
    const COLUMNS: &'static [Column] = &[
        Column::text("NODE"),
        Column::text("SUBNET"),
        Column::text("GATEWAY"),
        Column::text("ADDRESS"),
        Column::text("MESH"),
        Column::wide("KEY"),
    ];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        let end = match &self.mesh {
            Some(end) => end.endpoint.to_string().into(),
            None if style.human => Cell { text: "not yet".to_owned(), tone: Tone::Warn },
            None => "-".into(),
        };
        vec![
            self.node.to_string().into(),
            self.subnet.to_string().into(),
            self.gateway.to_string().into(),
            self.address.to_string().into(),
            end,
            Cell::or_dash(self.mesh.map(|end| end.key)),
        ]
    }

    fn name(&self) -> String {
        self.node.to_string()
    }
}

impl Row for NetPeer {
    const COLUMNS: &'static [Column] =
        &[Column::text("NAME"), Column::text("IP"), Column::text("CREATED"), Column::text("KEY")];

    fn cells(&self, style: &Style) -> Vec<Cell> {
        vec![
            self.name.to_string().into(),
            self.ip.to_string().into(),
            style.since(Some(self.created_at)).into(),
            self.key.to_string().into(),
        ]
    }

    fn name(&self) -> String {
        self.name.to_string()
    }
}

/// The `ip route` commands for a Linux router in the LAN, and the nodes without a route, because their address is a loopback address.
pub(crate) fn routes(net: &Net) -> (String, Vec<&NodeNet>) {
    let (near, far): (Vec<_>, Vec<_>) = net.nodes.iter().partition(|node| node.address.is_loopback());
    let route = |node: &NodeNet, to| match node.address {
        IpAddr::V4(via) => format!("ip route add {to} via {via}\n"),
        // An IPv4 subnet behind an IPv6 neighbour (RFC 5549; Linux 5.2).
        IpAddr::V6(via) => format!("ip route add {to} via inet6 {via}\n"),
    };
    (far.iter().flat_map(|node| node.networks().map(|to| route(node, to))).collect(), near)
}

/// One sentence about the subnets and the domain, printed above the list on a terminal.
pub(crate) fn summary(net: &Net) -> String {
    let peers = match net.peers_subnet {
        Some(subnet) => format!("peers in {subnet}"),
        None => "no subnet for peers".to_owned(),
    };
    let ipv6 = net.ipv6.map(|prefix| format!(" and {prefix}")).unwrap_or_default();
    format!("VMs are in {}{ipv6}, {peers}; DNS domain: {}", net.cidr, net.domain)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        output::{Format, Out, Terminal},
        peer::tests::net,
        views::vm::tests::style,
    };
    use expect_test::expect;

    #[test]
    fn subnets_as_table() {
        let shown = |format, human| {
            let out = Out::of(format, style(human), Terminal { out: human, ..Terminal::default() });
            out.list_text(&net().nodes).unwrap()
        };
        expect![[r#"
            NODE  SUBNET        GATEWAY    ADDRESS       MESH
            n1    10.77.1.0/24  10.77.1.1  192.168.1.11  192.168.1.11:7444
            n2    10.77.2.0/24  10.77.2.1  2001:db8::2   [2001:db8::2]:7444
            n3    10.77.3.0/24  10.77.3.1  192.168.1.13  not yet
        "#]]
        .assert_eq(&shown(None, true));
        expect![[r#"
            node,subnet,gateway,address,mesh,key
            n1,10.77.1.0/24,10.77.1.1,192.168.1.11,192.168.1.11:7444,BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=
            n2,10.77.2.0/24,10.77.2.1,2001:db8::2,[2001:db8::2]:7444,CAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAg=
            n3,10.77.3.0/24,10.77.3.1,192.168.1.13,-,-
        "#]]
        .assert_eq(&shown(Some(Format::Csv), false).replace('\r', ""));
        expect!["VMs are in 10.77.0.0/16, peers in 10.77.255.0/24; DNS domain: waifu.internal"]
            .assert_eq(&summary(&net()));
    }

    #[test]
    fn routes_for_a_lan_router() {
        let mut net = net();
        net.nodes[2].address = "127.0.0.1".parse().unwrap();
        let (routes, near) = routes(&net);
        expect![[r#"
            ip route add 10.77.1.0/24 via 192.168.1.11
            ip route add 10.77.2.0/24 via inet6 2001:db8::2
            ip route add 10.77.1.9/32 via inet6 2001:db8::2
        "#]]
        .assert_eq(&routes);
        assert_eq!(near.len(), 1);
    }

    #[test]
    fn peers_as_table() {
        let peer: NetPeer = serde_json::from_str(
            r#"{ "name": "laptop", "key": "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=", "ip": "10.77.255.1",
                 "created_at": "2026-03-01T12:00:00Z" }"#,
        )
        .unwrap();
        let out = Out::of(None, style(true), Terminal { out: true, ..Terminal::default() });
        expect![[r#"
            NAME    IP           CREATED  KEY
            laptop  10.77.255.1  1h       BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=
        "#]]
        .assert_eq(&out.list_text(&[peer]).unwrap());
    }
}
