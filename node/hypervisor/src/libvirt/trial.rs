//! [`Trials`] in libvirt.

use super::{
    Libvirt,
    explain::is,
    ffi::Handle,
    session::{Result, Session, has_agent, refused},
};
use crate::{DomainSpec, TrialState, Trials, xml::trial_xml};
use async_trait::async_trait;
use virt::{error::ErrorNumber, sys};
use waifud_model::ids::VmId;

const WHAT: &str = "boot for a test";

#[async_trait]
impl Trials for Libvirt {
    async fn begin_trial(&self, spec: DomainSpec) -> Result<()> {
        self.on(spec.vm, "change", WHAT, move |session| {
            let xml = trial_xml(&spec, session.cluster)?;
            let defined = session.connection.define_domain_xml(&xml).map(Handle::new);
            let started = defined.and_then(|handle| handle.create_with_flags(sys::VIR_DOMAIN_START_AUTODESTROY));
            started.map(drop).map_err(|error| refused(WHAT, spec.vm, &error))
        })
        .await
    }

    async fn trial_state(&self, id: VmId) -> Result<TrialState> {
        let read = move |session: &Session| {
            let failed = |error| refused(WHAT, id, &error);
            Ok(match session.trial(id)? {
                Some(handle) if has_agent(&handle.xml_desc(0).map_err(failed)?) => TrialState::HasAgent,
                Some(handle) if handle.is_active().map_err(failed)? => TrialState::On,
                _ => TrialState::Off,
            })
        };
        self.look.call(WHAT, self.config.look, read).await
    }

    async fn end_trial(&self, id: VmId) -> Result<()> {
        self.on(id, "stop", WHAT, move |session| {
            let Some(handle) = session.trial(id)? else { return Ok(()) };
            let failed = |error| refused(WHAT, id, &error);
            if handle.is_active().map_err(failed)? {
                handle.destroy().map_err(failed)?;
            }
            handle.undefine_flags(sys::VIR_DOMAIN_UNDEFINE_NVRAM).map_err(failed)
        })
        .await
    }
}

impl Session {
    fn trial(&self, id: VmId) -> Result<Option<Handle>> {
        match self.connection.lookup_domain_by_uuid_string(&id.to_string()) {
            Ok(domain) => Ok(Some(Handle::new(domain))),
            Err(error) if is(&error, ErrorNumber::NoDomain) => Ok(None),
            Err(error) => Err(refused("look up", id, &error)),
        }
    }
}
