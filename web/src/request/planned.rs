//! Lets a series of dry runs count the VMs that the earlier ones have placed.
//!
//! Each answer has a header with the sums so far, which the client sends with its next request. No node could keep them,
//! because each VM's own node plans its move. Only dry runs read the header.

use crate::problem::Failure;
use axum::{extract::FromRequestParts, response::Response};
use http::{HeaderValue, request::Parts};
use waifud_api::headers::PLANNED;
use waifud_control::placement::planned::Planned;

/// HTTP/2 servers accept 16 KiB of headers. Beyond this, the answer has none, and the client goes on with the last one.
const LENGTH_MAX: usize = 12 << 10;

pub(crate) struct PlannedHeader(pub(crate) Planned);

impl PlannedHeader {
    /// A request that is no dry run goes by the state alone.
    pub(crate) fn only_if(self, is_dry_run: bool) -> Planned {
        if is_dry_run { self.0 } else { Planned::default() }
    }
}

pub(crate) fn with_planned(planned: &Planned, mut response: Response) -> Response {
    let text = serde_json::to_string(planned).ok().filter(|text| !planned.is_empty() && text.len() <= LENGTH_MAX);
    if let Some(value) = text.and_then(|text| HeaderValue::try_from(text).ok()) {
        response.headers_mut().insert(PLANNED, value);
    }
    response
}

impl<S: Sync> FromRequestParts<S> for PlannedHeader {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Failure> {
        let Some(value) = parts.headers.get(PLANNED) else { return Ok(Self(Planned::default())) };
        let invalid =
            |_| Failure::Header { name: "Waifu-Planned", why: "it must be that of an earlier answer".to_owned() };
        serde_json::from_slice(value.as_bytes()).map(Self).map_err(invalid)
    }
}
