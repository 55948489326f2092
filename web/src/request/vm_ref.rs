//! Which VM a request means: a name or an id, and the ids that the client expects.
//!
//! Commands contain the id that was found, so the state machine never applies one to a VM that got the name since.

use super::{
    conditional,
    extract::{Pair, Path},
};
use crate::{app::App, problem::Failure};
use axum::extract::FromRequestParts;
use http::{HeaderMap, request::Parts};
use std::{fmt::Display, str::FromStr};
use waifud_api::headers::VM_ID;
use waifud_model::{ids::VmId, name::VmName};

#[derive(Debug, Clone)]
pub(crate) struct VmRef {
    /// A name, or the text of an id.
    pub(crate) name: VmName,
    /// The VM must be one of these, unless there are none.
    pub(crate) expected: Vec<VmId>,
}

impl VmRef {
    pub(crate) fn new(name: VmName, headers: &HeaderMap) -> Result<Self, Failure> {
        let Some(value) = headers.get(VM_ID) else {
            return Ok(Self { name, expected: conditional::vms_in_if_match(headers)? });
        };
        let id = value.to_str().ok().and_then(|text| text.parse().ok());
        let id = id.ok_or_else(|| Failure::Header { name: "Waifu-Vm-Id", why: "it must be a VM's id".to_owned() })?;
        Ok(Self { name, expected: vec![id] })
    }

    /// The id that stands in place of a name.
    pub(crate) fn id(&self) -> Option<VmId> {
        self.name.as_str().parse().ok()
    }

    pub(crate) fn allows(&self, id: VmId) -> bool {
        self.expected.is_empty() || self.expected.contains(&id)
    }
}

impl From<VmName> for VmRef {
    fn from(name: VmName) -> Self {
        Self { name, expected: Vec::new() }
    }
}

impl FromRequestParts<App> for VmRef {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Failure> {
        Self::new(Path::from_request_parts(parts, app).await?.0, &parts.headers)
    }
}

/// A VM, and the part of it that follows in the path.
#[derive(Debug)]
pub(crate) struct VmPart<T>(pub(crate) (VmRef, T));

impl<T: FromStr<Err: Display>> FromRequestParts<App> for VmPart<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Failure> {
        let Pair((name, part)) = Pair::from_request_parts(parts, app).await?;
        Ok(Self((VmRef::new(name, &parts.headers)?, part)))
    }
}

/// Makes the node that gets a request act on this VM, whichever has its name by then.
pub(crate) fn pin(vm: VmId, headers: &mut HeaderMap) {
    headers.extend(vm.to_string().parse().map(|id| (http::HeaderName::from_static(VM_ID), id)));
}
