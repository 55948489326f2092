//! Foreign domains for tests. The first two are what libvirt 11 reports after `virt-install` 4.1, without most of the ports.
#![expect(clippy::unwrap_used, reason = "only tests call this, also those of other crates")]

use super::{Host, Reading, read};
use crate::{DomainDetails, DomainState, Element, ForeignDomain};
use waifud_model::{node::Arch, size::ByteSize, vm::VmSpec};

pub const DEBIAN: &str = include_str!("samples/debian.xml");
pub const WINDOWS: &str = include_str!("samples/windows.xml");
/// An older desktop with the devices that virt-manager adds, and some that its user has added.
pub const DESKTOP: &str = include_str!("samples/desktop.xml");

pub fn domain(xml: &str) -> ForeignDomain {
    let xml = Element::parse(xml).unwrap();
    let path = |disk: &Element| {
        let volume = disk.get("source@volume").map(|volume| format!("/pool/{volume}"));
        let path = disk.get("source@file").or(disk.get("source@dev")).map(str::to_owned).or(volume)?;
        Some((disk.get("target@dev")?.to_owned(), path))
    };
    ForeignDomain {
        name: xml.text("name").unwrap(),
        uuid: xml.text("uuid").unwrap().parse().unwrap(),
        paths: xml.find("devices").unwrap().all("disk").filter_map(path).collect(),
        xml,
        state: DomainState::Running,
        persistent: true,
        autostart: false,
        saved: false,
        marked: false,
    }
}

pub fn reading(domain: &ForeignDomain) -> Reading {
    let details = DomainDetails {
        sizes: domain.paths.keys().map(|target| (target.clone(), Ok(ByteSize::gib(20)))).collect(),
        bridges: [("default".to_owned(), "virbr0".to_owned())].into(),
        snapshots: 0,
    };
    read(
        domain,
        &details,
        Host {
            arch: Arch::X86_64,
            threads: 4,
            name: "n1",
            feature_level: waifud_model::level::NEWEST,
            cidr: "10.77.0.0/16".parse().unwrap(),
        },
    )
}

pub fn spec(xml: &str) -> VmSpec {
    reading(&domain(xml)).spec
}
