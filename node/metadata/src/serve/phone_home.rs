//! Handles a guest's report that its cloud-init has finished, which cloud-init's `phone_home` module posts as a form.
//!
//! Only the instance-id of the form is used: the guest is already identified by its address, and the other fields
//! (host keys, names) cannot be trusted.

use super::Rate;
use axum::extract::Request;
use http::{StatusCode, header};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Body as _;
use std::time::Duration;
use waifud_cloudinit::{Documents, phone_home::INSTANCE_ID};

/// The maximum size of a form. cloud-init's contains four host keys, about 2 KiB; an RSA key may be twice as long as
/// usual.
const FORM: usize = 16 << 10;

/// The deadline for receiving a form: it consists of a few packets over a virtual network.
const FORM_WITHIN: Duration = Duration::from_secs(5);

/// The deadline for recording a report. This calls the hypervisor, which may be starting a guest at the same time.
pub(super) const NOTED: Duration = Duration::from_secs(10);

/// How often a guest may report: recording is more expensive than answering, and cloud-init tries ten times, three
/// seconds apart.
pub(super) const RATE: Rate = Rate { per_second: 1, burst: 10 };

/// The instance that a form is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReportedInstance {
    /// The one that the documents are for.
    Current,
    /// An earlier one.
    Other,
}

pub(super) async fn read(documents: &Documents, request: Request) -> Result<ReportedInstance, StatusCode> {
    let kind = request.headers().get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if !kind.split(';').next().is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded"))
    {
        return Err(StatusCode::UNSUPPORTED_MEDIA_TYPE);
    }
    // Check the announced length before reading anything.
    if request.body().size_hint().lower() > FORM as u64 {
        return Err(StatusCode::PAYLOAD_TOO_LARGE);
    }
    let body = Limited::new(request.into_body(), FORM).collect();
    let body = match tokio::time::timeout(FORM_WITHIN, body).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(StatusCode::PAYLOAD_TOO_LARGE),
        Ok(Err(_)) => return Err(StatusCode::BAD_REQUEST),
        Err(_) => return Err(StatusCode::REQUEST_TIMEOUT),
    };
    let id = std::str::from_utf8(&body).ok().and_then(instance_id).ok_or(StatusCode::BAD_REQUEST)?;
    Ok(if documents.is_for(id) { ReportedInstance::Current } else { ReportedInstance::Other })
}

/// The instance-id in a form. Ours contain no characters that a form would escape.
fn instance_id(form: &str) -> Option<&str> {
    let pairs: Option<Vec<_>> = form.split('&').map(|pair| pair.split_once('=')).collect();
    let mut ids = pairs?.into_iter().filter(|(name, _)| *name == INSTANCE_ID).map(|(_, value)| value);
    match (ids.next(), ids.next()) {
        (Some(id), None) => Some(id),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
