//! Finds out whether this host can start a guest, by starting one with the same CPU, machine type and firmware.
//!
//! That guest has no devices, and ends before its first instruction. So libvirt makes the checks of a real start. For the CPU of
//! a running guest, they are those of a live move, where a feature too many is an error too. No call that only compares CPUs
//! shows that: QEMU adds some features by the number of cores, and its versions differ in that.

use super::{
    Libvirt,
    explain::{cause, is},
    ffi::Handle,
    session::{Result, Session, failed},
};
use crate::{Cause, Element, HypervisorError};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use uuid::Uuid;
use virt::{error::ErrorNumber, sys};

const WHAT: &str = "try a guest's hardware";

/// Always the same, so that libvirt keeps only one log and one file of UEFI variables for it. It is no VM's id.
const NAME: &str = "waifud-probe";
pub(super) const UUID: Uuid = uuid::uuid!("77616966-7564-4000-8000-70726f626500");

/// Many VMs have the same hardware, and after the loss of a node all others ask about them at once.
const VALID_FOR: Duration = Duration::from_secs(10);

/// The last answers, by the probe's XML.
pub(super) type Answers = Arc<Mutex<BTreeMap<String, (Instant, Option<Cause>)>>>;

/// The XML of the probe for a domain. It has nothing that belongs to the VM.
pub fn probe_xml(domain: &str) -> std::result::Result<String, Cause> {
    let mut domain = Element::parse(domain)?;
    if let Some(os) = domain.find_mut("os") {
        os.remove(&["smbios", "boot"]);
        os.set_text("nvram", "");
    }
    let mut probe = Element::parse(&format!(
        "<domain><name>{NAME}</name><uuid>{UUID}</uuid><memory unit='MiB'>64</memory>\
         <devices><controller type='usb' model='none'/><memballoon model='none'/></devices></domain>"
    ))?;
    probe.set("type", domain.get("@type").unwrap_or_default());
    domain.children.retain(|part| ["vcpu", "os", "features", "cpu", "clock"].contains(&part.name.as_str()));
    probe.children.append(&mut domain.children);
    Ok(probe.to_string())
}

impl Session {
    fn probe(&self, xml: &str) -> Result<Option<Cause>> {
        let flags =
            sys::VIR_DOMAIN_START_PAUSED | sys::VIR_DOMAIN_START_AUTODESTROY | sys::VIR_DOMAIN_START_RESET_NVRAM;
        match self.connection.create_domain_xml(xml, flags).map(Handle::new) {
            Ok(handle) => handle.destroy().map(|()| None).map_err(|error| failed(WHAT, &error)),
            // The second means that an earlier probe has not ended.
            Err(error) if !self.is_alive() || is(&error, ErrorNumber::OperationInvalid) => Err(failed(WHAT, &error)),
            Err(error) => Ok(Some(cause(&error))),
        }
    }
}

impl Libvirt {
    pub(super) async fn probe(&self, domain: &str) -> Result<Option<Cause>> {
        let xml = probe_xml(domain).map_err(|source| HypervisorError::Failed { what: WHAT, source })?;
        let answers = Arc::clone(&self.probed);
        let ask = move |session: &Session| {
            answers.lock().retain(|_, (at, _)| at.elapsed() < VALID_FOR);
            let known = answers.lock().get(&xml).map(|(_, answer)| answer.clone());
            if known.is_some() || session.mock {
                return Ok(known.flatten());
            }
            let answer = session.probe(&xml)?;
            answers.lock().insert(xml, (Instant::now(), answer.clone()));
            Ok(answer)
        };
        self.rare_lane("probe", false)?.call(WHAT, self.config.change, ask).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_has_the_platform_and_nothing_of_the_vm() {
        let domain = "<domain type='kvm' id='7'><name>a</name><memory>99</memory><vcpu current='1'>2</vcpu><os>\
            <loader>/code.fd</loader><nvram template='/vars.fd'>/a_VARS.fd</nvram><smbios mode='sysinfo'/></os>\
            <cpu check='full'><model>qemu64</model></cpu><devices><disk/></devices></domain>";
        let probe = probe_xml(domain).unwrap();
        let platform = "<vcpu current='1'>2</vcpu><os><loader>/code.fd</loader><nvram template='/vars.fd'/></os>\
            <cpu check='full'><model>qemu64</model></cpu></domain>";
        assert!(
            probe.starts_with("<domain type='kvm'><name>waifud-probe</name>") && probe.ends_with(platform),
            "{probe}"
        );
        assert!(!probe.contains("<disk"));
        assert_eq!(probe_xml(&probe).unwrap(), probe);
    }
}
