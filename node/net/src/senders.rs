//! Reads the addresses from which guests have sent on the host's bridges. The firewall notes them in two sets.

use super::{
    NetworkError,
    firewall::{TABLE, nft},
};
use serde_json::Value;
use std::{collections::BTreeMap, net::IpAddr, time::Duration};
use waifud_model::vm::Mac;

/// How long the sets keep an address, in seconds.
pub(super) const KEPT_S: u64 = 24 * 60 * 60;

/// For each card its addresses, and how long ago it last used each.
pub async fn lan_senders() -> Result<BTreeMap<Mac, Vec<(IpAddr, Duration)>>, NetworkError> {
    let listed: Value = serde_json::from_str(&nft(&["--json", "list", "table", "bridge", TABLE], "").await?)
        .map_err(|error| NetworkError::Unreadable { source: error.into() })?;
    let objects = listed["nftables"].as_array().into_iter().flatten();
    let elements = objects.filter_map(|object| object["set"]["elem"].as_array()).flatten();
    let read = |element: &Value| {
        let pair = &element["elem"]["val"]["concat"];
        let left = element["elem"]["expires"].as_u64()?;
        let ago = Duration::from_secs(KEPT_S.saturating_sub(left));
        Some((pair[0].as_str()?.parse().ok()?, pair[1].as_str()?.parse().ok()?, ago))
    };
    let mut senders = BTreeMap::<_, Vec<_>>::new();
    elements.filter_map(read).for_each(|(mac, ip, ago)| senders.entry(mac).or_default().push((ip, ago)));
    Ok(senders)
}
