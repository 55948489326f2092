//! Parts of the texts for `nft -f`.

use std::fmt::Display;
use waifud_model::ipv6::Family;

/// What nft calls things in one family of addresses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Words {
    /// The family of tables, and the header.
    pub(crate) ip: &'static str,
    /// The type of an address.
    pub(crate) kind: &'static str,
    pub(crate) icmp: &'static str,
}

impl Words {
    pub(crate) const V4: Self = Self { ip: "ip", kind: "ipv4_addr", icmp: "icmp" };
    pub(crate) const V6: Self = Self { ip: "ip6", kind: "ipv6_addr", icmp: "icmpv6" };

    pub(crate) fn of(family: Family) -> Self {
        if family == Family::V4 { Self::V4 } else { Self::V6 }
    }
}

/// Matches what IPv6 has in place of ARP. Unlike that, it passes the filters for IP.
pub(crate) const NEIGHBOURS: &str = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert }";

/// Creates each table if necessary, so that it can be deleted.
pub(crate) fn delete(families: &[&str], table: &str) -> String {
    families.iter().map(|family| format!("table {family} {table}\ndelete table {family} {table}\n")).collect()
}

pub(crate) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

pub(crate) fn set(name: &str, kind: &str, elements: impl IntoIterator<Item = impl Display>) -> String {
    let elements = list(elements);
    let elements = if elements.is_empty() { elements } else { format!("\t\telements = {{ {elements} }}\n") };
    format!("\tset {name} {{\n\t\ttype {kind}\n{elements}\t}}\n")
}

/// A set of networks or ranges, which may overlap.
pub(crate) fn ranges(name: &str, kind: &str, elements: impl IntoIterator<Item = impl Display>) -> String {
    set(name, &format!("{kind}; flags interval; auto-merge"), elements)
}
