//! The contents of the zones, independent of sockets. A question is mapped to a place in the zones, which needs at
//! most one lookup in [`Records`] to produce the [`Answer`].
//!
//! ```text
//!   waifu.internal                  SOA, NS
//!   ├── <vm>                        A, and AAAA once the guest has taken that address
//!   └── node                        (a branch, or a VM of that name)
//!       └── <node>                  A, the node on the bridge of its guests
//!   <reverse of the cluster>        SOA, NS, once for each part that DNS can name (RFC 1035, 3.5)
//!   └── <octets>                    PTR
//! ```

use super::{Owner, Records, RecordsError};
use crate::DOMAIN;
use hickory_proto::{
    op::ResponseCode,
    rr::{
        Name, RData, Record, RecordType,
        rdata::{NS, PTR, SOA},
    },
};
use ipnet::Ipv4Net;
use std::net::{IpAddr, Ipv4Addr};
use waifud_model::name::{NodeName, VmName};

/// How long an address may be cached, in seconds. Short, because the name of a deleted VM may be reused at once.
pub const TTL: u32 = 5;
/// How long a negative answer may be cached, in seconds. Zero, so that a new VM's name is found at once, even by a
/// client that asked too early.
const NEGATIVE_TTL: u32 = 0;
/// Zones are never transferred, so the serial and the timers of the SOA have no effect. The values are those of RFC
/// 6303 (section 3).
const SERIAL: u32 = 1;
const REFRESH: i32 = 3600;
const RETRY: i32 = 1200;
const EXPIRE: i32 = 604_800;

/// The label under which nodes are. VM names contain no dots, so no VM can collide with a node.
const NODES: &str = "node";

/// Names that never stand for a VM, because programs look them up on their own: Windows and browsers take a proxy
/// configuration from `wpad`, and Windows an IPv6 tunnel from `isatap`. Whoever creates a VM could otherwise read the
/// traffic of other guests. Microsoft's DNS server refuses the same two (its "global query block list").
const BLOCKED: [&str; 2] = ["wpad", "isatap"];

/// The zones that this node is authoritative for.
#[derive(Debug, Clone)]
pub struct Zone {
    forward: Name,
    reverse: Vec<Name>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) code: ResponseCode,
    pub(super) authoritative: bool,
    pub(super) answers: Vec<Record>,
    pub(super) authority: Vec<Record>,
}

impl Answer {
    pub(super) const fn error(code: ResponseCode) -> Self {
        Self { code, authoritative: false, answers: Vec::new(), authority: Vec::new() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Place {
    /// No record can exist here.
    Nowhere,
    /// Other names lie below this one, or it is the origin of the zone.
    Branch,
    Vm(VmName),
    /// Both: a VM may have the same name as the label of the nodes.
    VmOrBranch(VmName),
    Node(NodeName),
    Address(Ipv4Addr),
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Found {
    Nothing,
    NoData,
    Addresses(Vec<IpAddr>),
    Name(Name),
}

impl Zone {
    pub fn new(cluster: Ipv4Net) -> Self {
        // These consist of constants and at most four numbers, so all of them parse.
        let reverse = reverse_zones(cluster).iter().filter_map(|zone| absolute(zone)).collect();
        Self { forward: absolute(DOMAIN).unwrap_or_default(), reverse }
    }

    /// Answers a question of class IN.
    pub(super) async fn answer(&self, name: &Name, kind: RecordType, records: &dyn Records) -> Answer {
        let Some((origin, place)) = self.find(name) else { return Answer::error(ResponseCode::Refused) };
        match self.resolve(place, records).await {
            Ok(found) => reply(origin, name, kind, found),
            Err(error) => {
                tracing::warn!(error = &error as &dyn std::error::Error, %name, "could not look up a name");
                Answer::error(ResponseCode::ServFail)
            }
        }
    }

    /// The zone that contains the name, and its place there; none if the name is outside our zones.
    fn find(&self, name: &Name) -> Option<(&Name, Place)> {
        if self.forward.zone_of(name) {
            return Some((&self.forward, self.forward_place(name)));
        }
        let origin = self.reverse.iter().find(|zone| zone.zone_of(name))?;
        Some((origin, reverse_place(name)))
    }

    fn forward_place(&self, name: &Name) -> Place {
        let labels = usize::from(name.num_labels().saturating_sub(self.forward.num_labels()));
        let Some(labels) = labels_of(name, labels) else { return Place::Nowhere };
        match labels.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
            [] => Place::Branch,
            [vm] if BLOCKED.contains(vm) => Place::Nowhere,
            [vm] => match VmName::new(*vm) {
                Ok(name) if *vm == NODES => Place::VmOrBranch(name),
                Ok(name) => Place::Vm(name),
                Err(_) => Place::Nowhere,
            },
            [node, branch] if *branch == NODES => NodeName::new(*node).map_or(Place::Nowhere, Place::Node),
            _ => Place::Nowhere,
        }
    }

    async fn resolve(&self, place: Place, records: &dyn Records) -> Result<Found, RecordsError> {
        let address = |found: Vec<IpAddr>, or| if found.is_empty() { or } else { Found::Addresses(found) };
        Ok(match place {
            Place::Nowhere => Found::Nothing,
            Place::Branch => Found::NoData,
            Place::Vm(name) => address(records.vm(&name).await?, Found::Nothing),
            Place::VmOrBranch(name) => address(records.vm(&name).await?, Found::NoData),
            Place::Node(name) => address(Vec::from_iter(records.node(&name).await?.map(IpAddr::V4)), Found::Nothing),
            Place::Address(ip) => {
                let owner = match records.owner(ip).await? {
                    Some(Owner::Vm(name)) => absolute(&format!("{name}.{DOMAIN}")),
                    Some(Owner::Node(name)) => absolute(&format!("{name}.{NODES}.{DOMAIN}")),
                    None => None,
                };
                owner.map_or(Found::Nothing, Found::Name)
            }
        })
    }
}

/// The answer with what was found, or a negative one with the SOA (RFC 2308).
fn reply(origin: &Name, name: &Name, kind: RecordType, found: Found) -> Answer {
    let at_origin = origin == name;
    let code = if found == Found::Nothing && !at_origin { ResponseCode::NXDomain } else { ResponseCode::NoError };
    let data = match found {
        Found::Nothing | Found::NoData => Vec::new(),
        Found::Addresses(all) => all.into_iter().map(RData::from).collect(),
        Found::Name(name) => vec![RData::PTR(PTR(name))],
    };
    // The zone itself is given as its name server, as in RFC 6303: any other name could be that of a VM.
    let own = if at_origin { vec![RData::SOA(soa(origin)), RData::NS(NS(origin.clone()))] } else { Vec::new() };
    let own = own.into_iter().map(|data| (NEGATIVE_TTL, data));
    let of_kind = |data: &RData| kind == data.record_type() || kind == RecordType::ANY;
    let answers: Vec<_> = data
        .into_iter()
        .map(|data| (TTL, data))
        .chain(own)
        .filter(|(_, data)| of_kind(data))
        // Use the name with the case of the question: some resolvers compare it to detect forged answers.
        .map(|(ttl, data)| Record::from_rdata(name.clone(), ttl, data))
        .collect();
    let authority = if answers.is_empty() {
        vec![Record::from_rdata(origin.clone(), NEGATIVE_TTL, RData::SOA(soa(origin)))]
    } else {
        Vec::new()
    };
    Answer { code, authoritative: true, answers, authority }
}

fn soa(origin: &Name) -> SOA {
    let contact = absolute("nobody.invalid").unwrap_or_default();
    SOA::new(origin.clone(), contact, SERIAL, REFRESH, RETRY, EXPIRE, NEGATIVE_TTL)
}

/// The first `count` labels in lower case; none if one of them is not UTF-8.
fn labels_of(name: &Name, count: usize) -> Option<Vec<String>> {
    let text = |label: &[u8]| Some(std::str::from_utf8(label).ok()?.to_ascii_lowercase());
    name.iter().take(count).map(text).collect()
}

/// The full or partial address that a reverse name stands for. Numbers must be in canonical form: `01` is invalid.
fn reverse_place(name: &Name) -> Place {
    // The last two labels, `in-addr` and `arpa`, are not numbers.
    let Some(labels) = labels_of(name, usize::from(name.num_labels().saturating_sub(2))) else { return Place::Nowhere };
    let octet = |label: &String| label.parse::<u8>().ok().filter(|octet| octet.to_string() == *label);
    let Some(octets) = labels.iter().rev().map(octet).collect::<Option<Vec<_>>>() else { return Place::Nowhere };
    match <[u8; 4]>::try_from(octets.as_slice()) {
        Ok(octets) => Place::Address(octets.into()),
        Err(_) if octets.len() < 4 => Place::Branch,
        Err(_) => Place::Nowhere,
    }
}

fn absolute(text: &str) -> Option<Name> {
    let mut name = Name::from_ascii(text).ok()?;
    name.set_fqdn(true);
    Some(name)
}

/// The reverse zones for the addresses of `net`, without a trailing dot. DNS divides addresses at octets, so a
/// network with another prefix length needs several zones: a /20 needs sixteen of a /24. At most 128.
pub fn reverse_zones(net: Ipv4Net) -> Vec<String> {
    let prefix = net.prefix_len().next_multiple_of(8).clamp(8, 32);
    let Ok(parts) = net.trunc().subnets(prefix) else { return Vec::new() };
    let zone = |part: Ipv4Net| {
        let octets = part.network().octets();
        let named = octets.iter().take(usize::from(prefix / 8)).rev();
        named.map(|octet| format!("{octet}.")).collect::<String>() + "in-addr.arpa"
    };
    parts.map(zone).collect()
}
