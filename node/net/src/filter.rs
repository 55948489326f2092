//! The packet filter on each guest's own interface, as a libvirt network filter. It limits what a guest may send at
//! all, so that guests on the same bridge are protected from each other; [`firewall`](super::firewall) limits the
//! destinations.

use super::{calls::CallError, layout::FILTER};
use virt::{connect::Connect, error::ErrorNumber};

/// libvirt's `clean-traffic` lets a guest send only from its own MAC and IP address, and only IPv4 and ARP. But it
/// also lets a guest answer as a DHCP server, and other guests would take their routes from it. So this filter drops
/// such packets first, with a priority before all rules of `clean-traffic`, which accept. Clients accept answers from
/// any port, so packets to the clients' port are dropped too. The UUID is fixed, because libvirt accepts no second
/// filter of the same name.
///
/// IPv6 passes after the check of the MAC address, which has the priority -800. The firewall's table for bridges judges it.
const XML: &str = r#"<filter name="waifud-guest" chain="root">
  <uuid>0f1d2b6e-6f0c-4c57-9d35-7a1f0c6b9e42</uuid>
  <rule action="drop" direction="out" priority="-900">
    <ip protocol="udp" srcportstart="67"/>
  </rule>
  <rule action="drop" direction="out" priority="-900">
    <ip protocol="udp" dstportstart="68"/>
  </rule>
  <rule action="accept" direction="inout" priority="-600">
    <mac protocolid="ipv6"/>
  </rule>
  <filterref filter="clean-traffic"/>
</filter>
"#;

const PRIORITY: &str = "-900";
const OTHER_PRIORITY: &str = "-899";

/// Creates or updates the filter. libvirt then applies it to running guests.
pub(super) fn ensure(libvirt: &Connect) -> Result<(), CallError> {
    match libvirt.define_nwfilter_xml(XML) {
        Ok(_) => Ok(()),
        Err(e) if has_no_filters(&e) => Ok(()),
        Err(e) => Err(e.into()),
    }
}

/// Makes libvirt rewrite the rules of every guest with this filter. It does that only if the definition changed
/// (`virNWFilterObjListAssignDef`), so the priority alternates between two equivalent values. Guests are filtered all
/// the time: libvirt adds the new rules before it removes the old ones.
pub(super) fn rebuild(libvirt: &Connect) -> Result<(), CallError> {
    let now = libvirt.lookup_nwfilter_by_name(FILTER)?.xml_desc(0)?;
    let other = if now.contains(PRIORITY) { XML.replace(PRIORITY, OTHER_PRIORITY) } else { XML.to_owned() };
    libvirt.define_nwfilter_xml(&other)?;
    Ok(())
}

pub(super) fn remove(libvirt: &Connect) -> Result<(), CallError> {
    match libvirt.lookup_nwfilter_by_name(FILTER) {
        Ok(filter) => filter.undefine().map_err(CallError::from),
        Err(e) if has_no_filters(&e) || e.code() == ErrorNumber::NoNwfilter.into() => Ok(()),
        Err(e) => Err(e.into()),
    }
}

/// The mock driver runs no guests that could be filtered. A driver that does run guests, but has no filters, refuses
/// to start them.
fn has_no_filters(error: &virt::error::Error) -> bool {
    error.code() == ErrorNumber::NoSupport.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_name_matches_the_layout() {
        assert!(XML.contains(&format!("<filter name=\"{FILTER}\"")));
        assert_eq!(XML.matches(PRIORITY).count(), 2, "rebuilding changes it");
    }

    #[test]
    fn driver_without_filters_is_accepted() {
        virt::error::clear_error_callback();
        let libvirt = Connect::open(Some("test:///default")).unwrap();
        ensure(&libvirt).unwrap();
        remove(&libvirt).unwrap();
    }
}
