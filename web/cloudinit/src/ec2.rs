//! EC2's tree of documents: each leaf contains one value, and each folder a listing.
//!
//! cloud-init crawls it (22.4 `cloudinit/sources/DataSourceEc2.py` and `cloudinit/sources/helpers/ec2.py`,
//! `MetadataMaterializer`): it reads `meta-data/`, follows every entry of a listing (a folder if the entry ends in a
//! slash), reads a leaf with several lines as a list, and requests `N/openssh-key` if a listing contains `N=name`. If
//! the system UUID and serial begin with `ec2`, it first requests a token and reads the instance-id from
//! `dynamic/instance-identity/document`. It uses the first version of its own list that the server has: 2021-03-23.
//!
//! Other clients: botocore 1.45 reads the zone and derives the region from it (`InstanceMetadataRegionFetcher`). The
//! Python package ec2-metadata 3.0 fails without `services/domain`, `services/partition`, `tags/instance/` and
//! `security-group-ids`. The program `ec2-metadata` of amazon-ec2-utils reads the same documents.
//!
//! Features of EC2 that we do not have are absent: `iam`, signatures of the identity document, public addresses.

use crate::{Document, Instance, documents::Paths, instance::DOMAIN};
use ipnet::Ipv4Net;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use waifud_model::{ids::VmId, node::Arch, time::Timestamp};

/// The version under which the tree is stored; all others have the same tree.
pub(crate) const LATEST: &str = "latest";

/// The versions of EC2's list that clients are known to request: those of cloud-init (at least 2009-04-04, and
/// 2016-09-02, 2018-09-24, 2021-03-23), and the first, which the tools of old images use.
pub(crate) const VERSIONS: [&str; 8] =
    ["1.0", "2009-04-04", "2016-09-02", "2018-09-24", "2019-10-01", "2020-10-27", "2021-03-23", LATEST];

/// The cluster is the only region; its nodes are the availability zones.
const REGION: &str = "waifu";

/// The partition of EC2's public regions. Servers that imitate Amazon's (MinIO, Ceph) use it in their resource names.
const PARTITION: &str = "aws";

/// The folder of the VM's labels.
const TAGS: &str = "latest/meta-data/tags/instance/";

/// EC2's account numbers have twelve digits. We have no accounts.
const ACCOUNT: &str = "000000000000";

/// The device of every VM's root disk (virtio).
const ROOT_DISK: &str = "/dev/vda";

/// There is only one group, because all VMs have the same firewall.
const SECURITY_GROUP: &str = "default";

/// The identity document (cloud-init reads `instanceId`, `availabilityZone` and `region`).
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Identity<'a> {
    account_id: &'a str,
    architecture: &'a str,
    availability_zone: &'a str,
    image_id: &'a str,
    instance_id: &'a str,
    instance_type: &'a str,
    pending_time: String,
    private_ip: String,
    region: &'a str,
    version: &'a str,
}

/// Renders all documents. The paths of folders end in a slash; those of leaves do not.
pub(crate) fn render(instance: &Instance, user_data: Option<&[u8]>) -> Paths {
    let id = instance.instance_id();
    let image = format!("ami-{}", instance.template);
    let kind = instance_type(instance);
    let zone = zone(instance.subnet);
    let identity = Identity {
        account_id: ACCOUNT,
        architecture: match instance.arch {
            Arch::X86_64 => "x86_64",
            Arch::Aarch64 => "arm64",
        },
        availability_zone: &zone,
        image_id: &image,
        instance_id: id.as_str(),
        instance_type: &kind,
        pending_time: rfc3339(instance.created_at),
        private_ip: instance.ip.to_string(),
        region: REGION,
        version: "2017-09-30",
    };

    let mut leaves = Paths::new();
    let mut meta = |path: &str, value: &str| {
        leaves.insert(format!("{LATEST}/meta-data/{path}"), Document::text(value));
    };
    meta("ami-id", &image);
    meta("ami-launch-index", "0");
    meta("ami-manifest-path", "(unknown)");
    meta("block-device-mapping/ami", ROOT_DISK);
    meta("block-device-mapping/root", ROOT_DISK);
    meta("hostname", &instance.fqdn());
    meta("instance-action", "none");
    meta("instance-id", id.as_str());
    meta("instance-life-cycle", "on-demand");
    meta("instance-type", &kind);
    meta("local-hostname", &instance.fqdn());
    meta("local-ipv4", &instance.ip.to_string());
    meta("mac", &instance.mac.to_string());
    meta("placement/availability-zone", &zone);
    meta("placement/host-id", instance.node.as_str());
    meta("placement/region", REGION);
    meta("profile", "default-hvm");
    meta("reservation-id", &reservation(instance.id));
    meta("security-groups", SECURITY_GROUP);
    // Not Amazon's domain: clients build the names of Amazon's servers from it.
    meta("services/domain", DOMAIN);
    meta("services/partition", PARTITION);
    for (name, value) in card(instance) {
        meta(&format!("network/interfaces/macs/{}/{name}", instance.mac), &value);
    }
    for (n, key) in instance.cloud_init.ssh_keys.iter().enumerate() {
        meta(&format!("public-keys/{n}/openssh-key"), key);
    }
    // A lookup ignores empty segments, so it could not find keys that have them.
    for (key, value) in instance.labels.iter().filter(|(key, _)| key.split('/').all(|segment| !segment.is_empty())) {
        leaves.insert(format!("{TAGS}{key}"), Document::text(value));
    }
    leaves.insert(format!("{LATEST}/dynamic/instance-identity/document"), Document::json(&identity));
    if let Some(user_data) = user_data {
        leaves.insert(format!("{LATEST}/user-data"), Document::raw(user_data));
    }

    let mut tree = listings(&leaves);
    tree.insert("/".to_owned(), Document::text(VERSIONS.join("\n")));
    if !instance.cloud_init.ssh_keys.is_empty() {
        let names = (0..instance.cloud_init.ssh_keys.len()).map(|n| format!("{n}={}", key_name(n)));
        tree.insert(format!("{LATEST}/meta-data/public-keys/"), Document::text(names.collect::<Vec<_>>().join("\n")));
    }
    tree.append(&mut leaves);
    tree
}

/// The availability zone. As in EC2, it is the region and one letter: clients such as botocore remove the last
/// character to get the region. The letter follows from the number of the guest's subnet, so the first 26 nodes
/// have different zones, and a guest keeps its zone on another node.
fn zone(subnet: Ipv4Net) -> String {
    let host_bits = 32 - u32::from(subnet.prefix_len());
    let number = u32::from(subnet.network()).checked_shr(host_bits).unwrap_or_default() & 0xff;
    let letter = ('a'..='z').cycle().nth(number as usize).unwrap_or('a');
    format!("{REGION}{letter}")
}

/// The name of the nth SSH key. Names must differ: cloud-init stores keys by name, and keeps only the last of each
/// name.
pub(crate) fn key_name(n: usize) -> String {
    format!("key-{n}")
}

/// EC2's data about a network card. Because of `vpc-id`, cloud-init does not treat the VM as "EC2 Classic", whose
/// network it would reconfigure at each boot. With a single address in `local-ipv4s`, it configures the card by DHCP.
fn card(instance: &Instance) -> Vec<(&'static str, String)> {
    let [a, b, c, d, e, f] = instance.mac.0;
    let mac = u64::from_be_bytes([0, 0, a, b, c, d, e, f]);
    let network = u64::from(u32::from(instance.subnet.network()));
    let subnet = (network << 8) | u64::from(instance.subnet.prefix_len());
    vec![
        ("device-number", "0".to_owned()),
        ("interface-id", format!("eni-{mac:017x}")),
        ("local-hostname", instance.fqdn()),
        ("local-ipv4s", instance.ip.to_string()),
        ("mac", instance.mac.to_string()),
        ("owner-id", ACCOUNT.to_owned()),
        ("security-group-ids", format!("sg-{:017x}", 1)),
        ("security-groups", SECURITY_GROUP.to_owned()),
        ("subnet-id", format!("subnet-{subnet:017x}")),
        ("subnet-ipv4-cidr-block", instance.subnet.trunc().to_string()),
        // A cluster has only one network.
        ("vpc-id", format!("vpc-{:017x}", 1)),
    ]
}

/// EC2's instance types are named `family.size`; ours contain the CPUs and the memory.
fn instance_type(instance: &Instance) -> String {
    format!("waifu.{}cpu-{}mib", instance.cpus, instance.memory.as_kib() >> 10)
}

/// A reservation stands for everything that one request created: here the VM, whatever its instance-id.
fn reservation(vm: VmId) -> String {
    crate::InstanceId::of(vm, 0).as_str().replacen('i', "r", 1)
}

/// The listing of every folder: its sorted entries, folders with a slash, without a newline after the last.
fn listings(leaves: &Paths) -> Paths {
    let mut folders = BTreeMap::<String, BTreeSet<String>>::new();
    // A VM without labels has an empty folder of tags, because clients fail without the folder.
    for path in leaves.keys().map(String::as_str).chain([TAGS]) {
        let mut start = 0;
        while let Some(slash) = path.get(start..).and_then(|rest| rest.find('/')) {
            let (folder, rest) = path.split_at(start + slash + 1);
            let entries = folders.entry(folder.to_owned()).or_default();
            if folder == TAGS {
                // The key of a label may contain slashes, and is one entry nevertheless.
                entries.extend((!rest.is_empty()).then(|| rest.to_owned()));
                break;
            }
            entries.extend(rest.split_inclusive('/').next().map(str::to_owned));
            start += slash + 1;
        }
    }
    let text = |entries: BTreeSet<String>| entries.into_iter().collect::<Vec<_>>().join("\n");
    folders.into_iter().map(|(folder, entries)| (folder, Document::text(text(entries)))).collect()
}

/// Formats a time as RFC 3339, in UTC and seconds. The date is computed with Howard Hinnant's `civil_from_days`
/// (<https://howardhinnant.github.io/date_algorithms.html>), for days since 1970.
fn rfc3339(at: Timestamp) -> String {
    let (days, second) = (at.0 / 86_400_000, at.0 / 1000 % 86_400);
    let shifted = days + 719_468;
    let (era, day_of_era) = (shifted / 146_097, shifted % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    // Months are counted from March, so that the leap day is the last day of the year.
    let from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * from_march + 2) / 5 + 1;
    let month = if from_march < 10 { from_march + 3 } else { from_march - 9 };
    let year = year_of_era + era * 400 + u64::from(month <= 2);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}

#[cfg(test)]
mod tests;
