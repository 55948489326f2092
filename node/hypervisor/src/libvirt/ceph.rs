//! What guests with disks on Ceph need of libvirt: a key, and lanes of their own.
//!
//! While Ceph hangs, so does every call that reaches such a guest's QEMU, and then the reading of its XML.
//! On the usual lanes, it would hold up all guests.

use super::{
    Libvirt,
    explain::is,
    groups::{Group, LOOK_WITHIN},
    session::{Result, Session, failed},
};
use crate::{Cause, Domain, HypervisorError, xml::ceph_secret};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use virt::{error::ErrorNumber, sys};
use waifud_model::ids::VmId;
use waifud_storage::volumes::CephAccess;

const LOOK: &str = "look at a domain";

/// Whether a domain's XML, as libvirt prints it, names a disk on Ceph.
pub(super) fn names_ceph(xml: &str) -> bool {
    xml.contains("<source protocol='rbd'")
}

impl Libvirt {
    pub(super) fn is_on_ceph(&self, vm: VmId) -> bool {
        let is_marked = self.marks.lock().get(&vm).is_some_and(|one| one.as_ref().is_some_and(|one| one.mark.on_ceph));
        is_marked || self.on_ceph.lock().contains(&vm)
    }

    pub(super) fn note_ceph(&self, vm: VmId, on_ceph: bool) {
        let mut all = self.on_ceph.lock();
        if on_ceph {
            all.insert(vm)
        } else {
            all.remove(&vm)
        };
    }

    /// The state and the mark of a domain. Notes whether that says that it is on Ceph.
    pub(super) async fn outline(&self, vm: VmId) -> Result<Option<Domain>> {
        let lane = self.lane(Group::local(self.read_pools(vm).await), "look")?;
        let marked = lane.call(LOOK, self.config.look, move |session| session.outline(vm)).await?;
        if marked.as_ref().is_some_and(|(_, on_ceph)| *on_ceph) {
            self.note_ceph(vm, true);
        }
        Ok(marked.map(|(domain, _)| domain))
    }

    /// Looks at a domain. Only the state and the mark are known of a guest on Ceph whose QEMU does not answer, and of one
    /// that is starting: libvirt would give its XML only afterwards.
    pub(super) async fn look_at(&self, vm: VmId) -> Result<Option<Domain>> {
        let is_known = self.on_ceph.lock().contains(&vm);
        let look = move |session: &Session| match session.outline(vm)? {
            Some((domain, on_ceph)) if on_ceph || is_known => Ok(Some((domain, true))),
            Some((domain, _)) if domain.is_starting() => Ok(Some((domain, false))),
            _ => session.find(vm),
        };
        let pools = self.read_pools(vm).await;
        let mut found = self.lane(Group::local(pools.clone()), "look")?.call(LOOK, self.config.look, look).await?;
        if found.as_ref().is_some_and(|(domain, on_ceph)| *on_ceph && !domain.is_starting()) {
            let lane = self.lane(Group { on_ceph: true, pools }, "look")?;
            match lane.call(LOOK, LOOK_WITHIN, move |session| session.find(vm)).await {
                Err(HypervisorError::Hung { .. }) => {}
                whole => found = whole?,
            }
        }
        self.note_ceph(vm, found.as_ref().is_some_and(|(_, on_ceph)| *on_ceph));
        Ok(found.map(|(domain, _)| domain))
    }
}

impl Session {
    /// Stores the key of a keyring as a secret that cannot be read back.
    pub(super) fn add_ceph_key(&self, access: &CephAccess, keyring: &str) -> Result<()> {
        let what = "store a key for Ceph";
        let section = format!("[client.{}]", access.user);
        let mut lines = keyring.lines().map(str::trim).skip_while(|line| *line != section);
        let key = lines.find_map(|line| line.strip_prefix("key")?.trim_start().strip_prefix('='));
        let key =
            key.and_then(|key| BASE64_STANDARD.decode(key.trim()).ok()).ok_or_else(|| HypervisorError::Failed {
                what,
                source: Cause::new(format!("{} has no key below {section}", access.keyring.display())),
            })?;
        let name = ceph_secret(access);
        let secret = match self.connection.lookup_secret_by_usage(sys::VIR_SECRET_USAGE_TYPE_CEPH.cast_signed(), &name)
        {
            Err(error) if is(&error, ErrorNumber::NoSecret) => {
                let xml = format!("<secret private='yes'><usage type='ceph'><name>{name}</name></usage></secret>");
                self.connection.define_secret_xml(&xml, 0)
            }
            found => found,
        };
        secret.and_then(|secret| secret.set_value(&key, 0)).map_err(|error| failed(what, &error))
    }
}
