//! Lists the disk files of all domains on this host, including foreign ones. Read-only.

use super::{
    explain::is,
    ffi::statistics,
    session::{Result, Session, failed},
};
use crate::{Cause, HypervisorError};
use quick_xml::{XmlVersion, events::Event};
use std::{collections::BTreeSet, path::PathBuf};
use virt::{error::ErrorNumber, sys};

impl Session {
    pub(super) fn disk_files(&self) -> Result<BTreeSet<PathBuf>> {
        let what = "list the disks of all domains";
        let mut files = BTreeSet::new();
        for record in statistics(&self.connection, sys::VIR_DOMAIN_STATS_STATE, 0).map_err(|e| failed(what, &e))? {
            // The files that a running guest has open can differ from those in its definition.
            for flags in [0, sys::VIR_DOMAIN_XML_INACTIVE] {
                match record.handle.xml_desc(flags) {
                    Ok(xml) => files.extend(sources(&xml).map_err(|source| HypervisorError::Failed { what, source })?),
                    Err(e) if is(&e, ErrorNumber::NoDomain) => {}
                    Err(e) => return Err(failed(what, &e)),
                }
            }
        }
        Ok(files)
    }
}

/// The disk files in a domain's XML, including their backing chains.
fn sources(xml: &str) -> std::result::Result<BTreeSet<PathBuf>, Cause> {
    let mut reader = quick_xml::Reader::from_str(xml);
    let mut files = BTreeSet::new();
    let mut in_disk = false;
    loop {
        match reader.read_event() {
            Ok(Event::Start(tag)) if tag.local_name().as_ref() == "disk" => in_disk = true,
            Ok(Event::End(tag)) if tag.local_name().as_ref() == "disk" => in_disk = false,
            Ok(Event::Start(tag) | Event::Empty(tag)) if in_disk && tag.local_name().as_ref() == "source" => {
                let file = tag.try_get_attribute("file").ok().flatten();
                files.extend(file.and_then(|file| {
                    Some(PathBuf::from(file.normalized_value(XmlVersion::Implicit1_0).ok()?.as_ref()))
                }));
            }
            Ok(Event::Eof) => return Ok(files),
            Ok(_) => {}
            Err(error) => {
                return Err(Cause::new(format!("libvirt's description of a domain cannot be parsed: {error}")));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_disks_and_backing_files() {
        let xml = "<domain><devices><disk type='file'><source file='/a&amp;b.qcow2' index='1'/><backingStore type='file'>\
                   <source file='/base.qcow2'/><backingStore/></backingStore></disk>\
                   <disk type='block'><source dev='/dev/sda'/></disk><disk type='file' device='cdrom'/>\
                   <serial type='file'><source file='/log'/></serial></devices></domain>";
        assert_eq!(sources(xml).unwrap(), ["/a&b.qcow2", "/base.qcow2"].map(PathBuf::from).into());
    }
}
