//! [`Trials`] in libvirt.

use super::{
    Libvirt,
    explain::is,
    ffi::Handle,
    session::{Result, Session, has_agent, refused},
};
use crate::{DomainSpec, TrialState, Trials, xml::trial_xml};
use async_trait::async_trait;
use virt::{error::ErrorNumber, stream::Stream, sys};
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

    /// From libvirt 9.0 and QEMU 7.1 on, the format is PNG.
    async fn trial_screen(&self, id: VmId) -> Result<Vec<u8>> {
        self.on(id, "look at", WHAT, move |session| {
            let take = || {
                let handle = Handle::new(session.connection.lookup_domain_by_uuid_string(&id.to_string())?);
                let stream = Stream::new(&session.connection, 0)?;
                handle.screenshot(&stream, 0, 0)?;
                let (mut picture, mut part) = (Vec::new(), vec![0; 64 << 10]);
                while let length @ 1.. = stream.recv(&mut part)?.cast_unsigned() {
                    picture.extend(&part[..length]);
                }
                stream.finish().map(|()| picture)
            };
            take().map_err(|error| refused("take a picture of", id, &error))
        })
        .await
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
