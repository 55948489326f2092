//! Rules for commands about the whole cluster.

use super::{bad, nodes};
use ipnet::Ipv4Net;
use waifud_model::{command::InitCluster, network, reject::Reject};

/// A CA's certificate or key takes less than 1 KiB.
const DER_MAX: usize = 16 << 10;

/// Whether a cluster may be created with these properties. Returns the subnet of its first node.
pub(in crate::state) fn may_init(init: &InitCluster) -> Result<Ipv4Net, Reject> {
    if let Err(error) = network::check(init.cidr, init.subnet_prefix) {
        return bad("cidr", error.to_string());
    }
    for (field, der) in [("ca_cert", &init.ca_cert), ("ca_key", &init.ca_key)] {
        check_der(field, der)?;
    }
    nodes::check_values(&init.node)?;
    network::next_subnet(init.cidr, init.subnet_prefix, None, |_| false).ok_or(Reject::NoSubnet)
}

/// Whether a CA's certificate or key has a possible length.
pub(super) fn check_der(field: &str, der: &[u8]) -> Result<(), Reject> {
    if (1..=DER_MAX).contains(&der.len()) {
        return Ok(());
    }
    bad(field, format!("has {} bytes; 1 to {DER_MAX} are possible", der.len()))
}

/// Whether `wanted` is the next feature level. Levels rise one at a time, so that all builds refuse the same numbers and
/// no level is skipped.
pub(in crate::state) fn may_raise_level(current: u32, wanted: u32) -> Result<(), Reject> {
    if Some(wanted) == current.checked_add(1) { Ok(()) } else { Err(Reject::BadFeatureLevel { wanted, current }) }
}
