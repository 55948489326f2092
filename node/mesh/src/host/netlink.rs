//! Reads and changes links, rules and routes through the kernel's routing socket, with the types of
//! [`plan`](super::plan). Rules and routes without our protocol number are ignored.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use futures::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkFlags, LinkInfo};
use rtnetlink::packet_route::route::{
    RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use rtnetlink::{Handle, IpVersion, LinkUnspec, LinkWireguard, RouteMessageBuilder};
use tokio::task::JoinHandle;

use super::HostError;
use super::plan::{PROTOCOL, Route, RouteTarget, RoutingRule, Step, TABLE};

/// The table number in the message header, which has only eight bits for it. Zero means that an attribute contains
/// it.
const TABLE_IN_ATTRIBUTE: u8 = 0;

/// A connection, and the task that drives it.
pub(super) struct Netlink {
    handle: Handle,
    task: JoinHandle<()>,
}

impl Drop for Netlink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LinkKind {
    Tun,
    Wireguard,
    Other,
}

#[derive(Debug, Clone)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) kind: LinkKind,
    pub(super) up: bool,
    pub(super) mtu: u32,
}

/// The indexes of the interfaces to which our routes lead.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Links {
    pub(super) mesh: u32,
    pub(super) bridge: u32,
}

/// The error code. `ENODEV`, `ESRCH`, `ENOENT`: the object to remove or read does not exist. `EEXIST`: the object to
/// add exists.
fn code(error: &rtnetlink::Error) -> Option<i32> {
    match error {
        rtnetlink::Error::NetlinkError(message) => message.code.map(|code| -code.get()),
        _ => None,
    }
}

fn is_absent(error: &rtnetlink::Error) -> bool {
    use nix::libc::{ENODEV, ENOENT, ESRCH};
    matches!(code(error), Some(ENODEV | ENOENT | ESRCH))
}

fn refused(what: impl Into<String>) -> impl FnOnce(rtnetlink::Error) -> HostError {
    let what = what.into();
    move |error| HostError::Refused {
        what,
        reason: match code(&error) {
            Some(code) => std::io::Error::from_raw_os_error(code).to_string(),
            None => error.to_string(),
        },
    }
}

impl Netlink {
    pub(super) fn open() -> Result<Self, HostError> {
        let (connection, handle, _) = rtnetlink::new_connection().map_err(HostError::Socket)?;
        Ok(Self { handle, task: tokio::spawn(connection) })
    }

    pub(super) async fn link(&self, name: &str) -> Result<Option<Link>, HostError> {
        let mut answer = std::pin::pin!(self.handle.link().get().match_name(name.to_owned()).execute());
        let message = match answer.try_next().await {
            Ok(Some(message)) => message,
            Ok(None) => return Ok(None),
            Err(error) if is_absent(&error) => return Ok(None),
            Err(error) => return Err(refused(format!("look at the interface {name}"))(error)),
        };
        let mut link = Link {
            index: message.header.index,
            kind: LinkKind::Other,
            up: message.header.flags.contains(LinkFlags::Up),
            mtu: 0,
        };
        for attribute in &message.attributes {
            match attribute {
                LinkAttribute::Mtu(mtu) => link.mtu = *mtu,
                LinkAttribute::LinkInfo(infos) => {
                    for info in infos {
                        match info {
                            LinkInfo::Kind(InfoKind::Tun) => link.kind = LinkKind::Tun,
                            LinkInfo::Kind(InfoKind::Wireguard) => link.kind = LinkKind::Wireguard,
                            _ => {}
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(Some(link))
    }

    pub(super) async fn set_up(&self, name: &str, index: u32, mtu: u16) -> Result<(), HostError> {
        let message = LinkUnspec::new_with_index(index).mtu(u32::from(mtu)).up().build();
        let set = self.handle.link().set(message).execute().await;
        set.map_err(refused(format!("bring the interface {name} up")))
    }

    pub(super) async fn add_wireguard(&self, name: &str) -> Result<(), HostError> {
        let add = self.handle.link().add(LinkWireguard::new(name).build()).execute().await;
        add.map_err(refused(format!("make the WireGuard interface {name}")))
    }

    pub(super) async fn delete(&self, name: &str, index: u32) -> Result<(), HostError> {
        match self.handle.link().del(index).execute().await {
            Err(error) if !is_absent(&error) => Err(refused(format!("remove the interface {name}"))(error)),
            _ => Ok(()),
        }
    }

    pub(super) async fn rules(&self) -> Result<Vec<RoutingRule>, HostError> {
        let mut request = self.handle.rule().get(IpVersion::V4);
        // All families that this kernel has.
        request.message_mut().header.family = AddressFamily::Unspec;
        let all: Vec<RuleMessage> = request.execute().try_collect().await.map_err(refused("list the routing rules"))?;
        Ok(all.iter().filter_map(read_rule).collect())
    }

    pub(super) async fn routes(&self, links: Links) -> Result<Vec<Route>, HostError> {
        let all: Vec<RouteMessage> = self
            .handle
            .route()
            .get(RouteMessageBuilder::<IpAddr>::new().build())
            .execute()
            .try_collect()
            .await
            .map_err(refused("list the routes"))?;
        Ok(all.iter().filter_map(|message| read_route(message, links)).collect())
    }

    pub(super) async fn execute(&self, links: Links, step: &Step) -> Result<(), HostError> {
        let done = match step {
            Step::AddRule(rule) => {
                let mut add = self.handle.rule().add();
                *add.message_mut() = write_rule(rule);
                match add.execute().await {
                    Err(error) if code(&error) == Some(nix::libc::EEXIST) => Ok(()),
                    other => other,
                }
            }
            Step::RemoveRule(rule) => absent_is_fine(self.handle.rule().del(write_rule(rule)).execute().await),
            Step::SetRoute(route) => self.handle.route().add(write_route(route, links)).replace().execute().await,
            Step::RemoveRoute(to) => {
                // Match any scope and type; these values stand for "any" in the kernel.
                let mut message = in_table(*to);
                (message.header.scope, message.header.kind) = (RouteScope::NoWhere, RouteType::Unspec);
                absent_is_fine(self.handle.route().del(message).execute().await)
            }
        };
        done.map_err(refused(step.to_string()))
    }
}

fn absent_is_fine(done: Result<(), rtnetlink::Error>) -> Result<(), rtnetlink::Error> {
    match done {
        Err(error) if is_absent(&error) => Ok(()),
        other => other,
    }
}

fn read_rule(message: &RuleMessage) -> Option<RoutingRule> {
    let (mut ours, mut table) = (false, u32::from(message.header.table));
    let (mut preference, mut from_interface, mut to) = (0, None, IpAddr::from(Ipv4Addr::UNSPECIFIED));
    for attribute in &message.attributes {
        match attribute {
            RuleAttribute::Protocol(protocol) => ours = *protocol == RouteProtocol::from(PROTOCOL),
            RuleAttribute::Table(number) => table = *number,
            RuleAttribute::Priority(number) => preference = *number,
            RuleAttribute::Iifname(name) => from_interface = Some(name.clone()),
            RuleAttribute::Destination(address) => to = *address,
            _ => {}
        }
    }
    let to = IpNet::new(to, message.header.dst_len).ok()?;
    (ours && table == TABLE).then_some(RoutingRule { preference, from_interface, to })
}

fn write_rule(rule: &RoutingRule) -> RuleMessage {
    let mut message = RuleMessage::default();
    message.header.family = if rule.to.addr().is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    message.header.dst_len = rule.to.prefix_len();
    message.header.table = TABLE_IN_ATTRIBUTE;
    message.header.action = RuleAction::ToTable;
    message.attributes = vec![
        RuleAttribute::Table(TABLE),
        RuleAttribute::Priority(rule.preference),
        RuleAttribute::Protocol(RouteProtocol::from(PROTOCOL)),
        RuleAttribute::Destination(rule.to.network()),
    ];
    if let Some(name) = &rule.from_interface {
        message.attributes.push(RuleAttribute::Iifname(name.clone()));
    }
    message
}

fn read_route(message: &RouteMessage, links: Links) -> Option<Route> {
    let mut table = u32::from(message.header.table);
    let (mut to, mut out, mut source) = (IpAddr::from(Ipv4Addr::UNSPECIFIED), None, None);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Table(number) => table = *number,
            RouteAttribute::Destination(RouteAddress::Inet(address)) => to = (*address).into(),
            RouteAttribute::Destination(RouteAddress::Inet6(address)) => to = (*address).into(),
            RouteAttribute::Oif(number) => out = Some(*number),
            RouteAttribute::PrefSource(RouteAddress::Inet(address)) => source = Some(*address),
            _ => {}
        }
    }
    if table != TABLE || message.header.protocol != RouteProtocol::from(PROTOCOL) {
        return None;
    }
    let by = match message.header.kind {
        RouteType::Unicast if out == Some(links.mesh) => RouteTarget::Mesh(source),
        RouteType::Unicast if out == Some(links.bridge) => RouteTarget::Bridge(source),
        _ => RouteTarget::Other,
    };
    let to = IpNet::new(to, message.header.destination_prefix_length).ok()?;
    Some(Route { to, by })
}

/// A route to `to` in our table, with our protocol number.
fn in_table(to: IpNet) -> RouteMessage {
    let mut message = match to {
        IpNet::V4(to) => {
            RouteMessageBuilder::<Ipv4Addr>::new().destination_prefix(to.network(), to.prefix_len()).build()
        }
        IpNet::V6(to) => {
            RouteMessageBuilder::<Ipv6Addr>::new().destination_prefix(to.network(), to.prefix_len()).build()
        }
    };
    (message.header.table, message.header.protocol) = (TABLE_IN_ATTRIBUTE, PROTOCOL.into());
    message.attributes.push(RouteAttribute::Table(TABLE));
    message
}

fn write_route(route: &Route, links: Links) -> RouteMessage {
    let mut message = in_table(route.to);
    let (index, source) = match route.by {
        RouteTarget::Mesh(source) => (links.mesh, source),
        RouteTarget::Bridge(source) => (links.bridge, source),
        // We never plan such a route, so it is never written; the kernel would reject it.
        RouteTarget::Other => return message,
    };
    message.header.scope = RouteScope::Link;
    message.attributes.push(RouteAttribute::Oif(index));
    message.attributes.extend(source.map(|source| RouteAttribute::PrefSource(source.into())));
    message
}
