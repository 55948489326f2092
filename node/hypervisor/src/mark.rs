//! waifud's mark on a domain: an element in libvirt's `<metadata>` that records the owning cluster and VM. It is
//! written when a domain is defined, and read before anything is done with a domain. A domain without a mark, or with
//! that of another cluster, is foreign and must not be touched.

use super::{error::Cause, live::Boot};
use quick_xml::{
    Reader, XmlVersion,
    events::{BytesStart, Event},
};
use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
    net::Ipv4Addr,
    str::FromStr,
};
use waifud_model::{
    digest::Blake3,
    hardware::{BootOrder, CpuModel, Firmware},
    ids::{ClusterId, Generation, VmId},
    name::{Names, VmName},
    time::Timestamp,
};

/// The mark's XML namespace. It is only a name; no document exists at this URN.
pub(super) const NAMESPACE: &str = "urn:waifud:domain:1";
/// The namespace prefix that libvirt shows.
pub(super) const PREFIX: &str = "waifud";

/// The owner of a domain, and what waifud last did with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mark {
    pub cluster: ClusterId,
    pub vm: VmId,
    pub generation: Generation,
    /// Which start of the guest the definition is for. The live XML of a running guest keeps the mark it was started
    /// with, so there this identifies the start that is running.
    pub boot: Boot,
    /// The configured firmware. It is stored because the live XML cannot provide it: libvirt replaces it with the
    /// resolved loader.
    pub firmware: Firmware,
    /// The configured CPU model, stored for the same reason as [`Self::firmware`].
    pub cpu_model: CpuModel,
    /// The configured boot order.
    pub boot_order: BootOrder,
    /// Whether the definition has the CD first for one boot, against that order.
    pub is_cd_first: bool,
    /// The digest of the definition as libvirt returned it, to detect changes by other tools.
    pub digest: Option<Blake3>,
    /// The generation that the guest was last started for. It distinguishes a guest that shut itself down while
    /// waifud was not running from one that still has to be started.
    pub started: Option<Generation>,
    /// When waifud last started the guest, by this host's clock. It gives the correct uptime after a restart of
    /// waifud.
    pub since: Option<Timestamp>,
    /// The boot counters of the last start by waifud.
    pub booted: Boot,
    /// The `instance` number of the VM for which the guest last reported that cloud-init has finished. cloud-init
    /// reports it only once for each.
    pub cloud_init_done: Option<u32>,
    pub ip: Ipv4Addr,
    /// Whether it has a disk on Ceph. While that hangs, libvirt gives the mark, but not the domain's XML.
    pub on_ceph: bool,
    /// See [`Extras::fixed`](super::Extras::fixed).
    pub fixed: BTreeMap<String, String>,
    /// The VLANs of its cards, by MAC address.
    pub vlans: BTreeMap<String, String>,
    pub start_after: Names<VmName>,
    /// Whether its first start, and one from the CD, is of an installer that waits for a key.
    pub needs_key: bool,
}

impl Mark {
    /// The element as libvirt accepts it in `<metadata>`. Every value is a number, an id or a plain name, so nothing
    /// needs escaping.
    pub fn to_xml(&self) -> String {
        let mut xml = format!("<{PREFIX}:domain xmlns:{PREFIX}=\"{NAMESPACE}\"");
        // Writing to a String cannot fail.
        let mut put = |name: &str, value: &dyn fmt::Display| {
            let _ = write!(xml, " {name}=\"{value}\"");
        };
        put("cluster", &self.cluster);
        put("vm", &self.vm);
        put("generation", &self.generation);
        put("reboots", &self.boot.reboots);
        put("disk-life", &self.boot.disk_life);
        put("firmware", &self.firmware);
        put("cpu", &self.cpu_model);
        if let Some(digest) = &self.digest {
            put("digest", digest);
        }
        if let Some(started) = &self.started {
            put("started", started);
        }
        if let Some(Timestamp(since)) = &self.since {
            put("since", since);
        }
        put("booted-reboots", &self.booted.reboots);
        put("booted-disk-life", &self.booted.disk_life);
        if let Some(instance) = &self.cloud_init_done {
            put("cloud-init-done", instance);
        }
        put("ip", &self.ip);
        if !self.boot_order.is_usual() {
            put("boot-order", &self.boot_order);
        }
        if self.is_cd_first {
            put("cd-first", &true);
        }
        if self.on_ceph {
            put("ceph", &true);
        }
        for (name, pairs) in
            [("fixed", &self.fixed), ("vlans", &self.vlans)].into_iter().filter(|(_, pairs)| !pairs.is_empty())
        {
            put(name, &pairs.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" "));
        }
        if !self.start_after.is_empty() {
            put("after", &self.start_after);
        }
        if self.needs_key {
            put("key", &true);
        }
        xml.push_str("/>");
        xml
    }

    /// The element without its namespace: `virDomainSetMetadata` adds the prefix and the namespace itself.
    pub(super) fn to_bare_xml(&self) -> String {
        self.to_xml().replacen(&format!("{PREFIX}:domain xmlns:{PREFIX}=\"{NAMESPACE}\""), "domain", 1)
    }

    /// Parses the element, with or without the prefix. Unknown attributes come from newer versions and are ignored.
    pub fn parse(xml: &str) -> Result<Self, Cause> {
        let mut reader = Reader::from_str(xml);
        loop {
            match reader.read_event().map_err(|e| Cause::new(e.to_string()))? {
                Event::Start(tag) | Event::Empty(tag) if tag.local_name().as_ref() == "domain" => {
                    return Self::from_tag(&tag);
                }
                Event::Eof => return Err(Cause::new("there is no mark")),
                _ => {}
            }
        }
    }

    /// Attributes that older versions did not write get the values that applied to those versions.
    fn from_tag(tag: &BytesStart<'_>) -> Result<Self, Cause> {
        let boot = |reboots, disk_life| {
            let usual = Boot::default();
            Boot {
                reboots: attribute(tag, reboots).unwrap_or(usual.reboots),
                disk_life: attribute(tag, disk_life).unwrap_or(usual.disk_life),
            }
        };
        let uefi = attribute::<String>(tag, "firmware").is_some_and(|name| name == Firmware::Uefi.to_string());
        let pairs = |name| {
            let text: String = attribute(tag, name).unwrap_or_default();
            let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
        };
        let need = |name: &'static str| Cause::new(format!("the mark has no valid {name}"));
        Ok(Self {
            cluster: attribute(tag, "cluster").ok_or_else(|| need("cluster"))?,
            vm: attribute(tag, "vm").ok_or_else(|| need("vm"))?,
            generation: attribute(tag, "generation").map(Generation).ok_or_else(|| need("generation"))?,
            boot: boot("reboots", "disk-life"),
            firmware: if uefi { Firmware::Uefi } else { Firmware::Bios },
            cpu_model: attribute(tag, "cpu").unwrap_or_default(),
            boot_order: attribute(tag, "boot-order").unwrap_or_default(),
            is_cd_first: attribute(tag, "cd-first").unwrap_or_default(),
            digest: attribute(tag, "digest"),
            started: attribute(tag, "started").map(Generation),
            since: attribute(tag, "since").map(Timestamp),
            booted: boot("booted-reboots", "booted-disk-life"),
            cloud_init_done: attribute(tag, "cloud-init-done"),
            ip: attribute(tag, "ip").ok_or_else(|| need("ip"))?,
            on_ceph: attribute(tag, "ceph").unwrap_or_default(),
            fixed: pairs("fixed"),
            vlans: pairs("vlans"),
            start_after: attribute(tag, "after").unwrap_or_default(),
            needs_key: attribute(tag, "key").unwrap_or_default(),
        })
    }
}

fn attribute<T: FromStr>(tag: &BytesStart<'_>, name: &str) -> Option<T> {
    tag.try_get_attribute(name).ok()??.normalized_value(XmlVersion::Implicit1_0).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    fn mark() -> Mark {
        Mark {
            on_ceph: false,
            fixed: BTreeMap::new(),
            vlans: BTreeMap::new(),
            start_after: Names::default(),
            needs_key: false,
            boot_order: Default::default(),
            is_cd_first: false,
            cluster: ClusterId::from_random([1; 16]),
            vm: VmId::from_random([2; 16]),
            generation: Generation(3),
            boot: Boot { reboots: 5, disk_life: 2 },
            firmware: Firmware::Uefi,
            cpu_model: "Skylake-Server".parse().unwrap(),
            digest: Some(Blake3([3; 32])),
            started: Some(Generation(2)),
            since: Some(Timestamp(1_760_000_000_000)),
            booted: Boot { reboots: 4, disk_life: 1 },
            cloud_init_done: Some(2),
            ip: Ipv4Addr::new(10, 77, 2, 14),
        }
    }

    #[test]
    fn mark_round_trips() {
        expect![[r#"<waifud:domain xmlns:waifud="urn:waifud:domain:1" cluster="01010101-0101-4101-8101-010101010101" vm="ec220202-0202-4202-8202-020202020202" generation="3" reboots="5" disk-life="2" firmware="uefi" cpu="Skylake-Server" digest="0303030303030303030303030303030303030303030303030303030303030303" started="2" since="1760000000000" booted-reboots="4" booted-disk-life="1" cloud-init-done="2" ip="10.77.2.14"/>"#]]
        .assert_eq(&mark().to_xml());
        for mark in [mark(), Mark { digest: None, started: None, since: None, cloud_init_done: None, ..mark() }] {
            assert_eq!(Mark::parse(&mark.to_xml()), Ok(mark.clone()));
            assert!(!mark.to_bare_xml().contains(PREFIX));
            assert_eq!(Mark::parse(&mark.to_bare_xml()), Ok(mark));
        }
    }

    #[test]
    fn mark_of_first_version_still_parses() {
        let first = Mark {
            boot: Boot { reboots: 0, disk_life: 1 },
            firmware: Firmware::Bios,
            cpu_model: CpuModel::default(),
            digest: None,
            booted: Boot { reboots: 0, disk_life: 1 },
            cloud_init_done: None,
            ..mark()
        };
        let Mark { cluster, vm, ip, .. } = &first;
        let text = format!(
            "<domain cluster='{cluster}' vm='{vm}' generation='3' started='2' since='1760000000000' ip='{ip}'/>"
        );
        assert_eq!(Mark::parse(&text), Ok(first));
    }

    #[test]
    fn invalid_marks_are_rejected() {
        for bad in [
            "",
            "<a/>",
            "<domain/>",
            "<domain cluster='x'/>",
            "<domain vm='1' cluster='2' generation='3' ip='4'/>",
            "<dom",
        ] {
            assert!(Mark::parse(bad).is_err(), "{bad}");
        }
    }
}
