//! Merges the cluster's default user-data with the VM's own.
//!
//! If there is only one, it is used unchanged. If there are both, they become the two parts of a MIME multipart
//! message, the default first, with their contents unchanged (in base64, or as they are if they are MIME themselves).
//! The guest does the actual merging. For two cloud-configs, cloud-init's default rule is
//! `dict(replace)+list()+str()` (22.4 `cloudinit/handlers/cloud_config.py`, `DEF_MERGERS`): if both have the same
//! top-level key, the value of the later part replaces the other, so the VM's own wins. To extend the default
//! instead, a VM's user-data can set `merge_how` (cloud-init's documentation, "Merging user-data sections").
//! Therefore no `Merge-Type` header is set: it would be combined with that setting and not replaced by it. If both
//! are scripts, both run, the default first.
//!
//! Only cloud-init reads such a message. If one of the two is for another program, the guest gets its own alone.
//!
//! Vendor-data is not merged here. cloud-init handles it separately, and user-data takes precedence over it.

use crate::user_data::Kind;
use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use std::borrow::Cow;
use waifud_model::cloud_init::UserData;

/// The maximum line length of base64 (RFC 2045, section 6.8).
const BASE64_LINE: usize = 76;

/// The user-data that a guest gets, if any.
pub fn user_data<'a>(default: Option<&'a UserData>, own: Option<&'a UserData>) -> Option<Cow<'a, [u8]>> {
    match (default.map(UserData::as_bytes), own.map(UserData::as_bytes)) {
        (None, None) => None,
        (Some(one), None) | (None, Some(one)) => Some(Cow::Borrowed(one)),
        (Some(default), Some(own)) if [default, own].iter().any(|data| !Kind::of(data).is_for_cloud_init()) => {
            Some(Cow::Borrowed(own))
        }
        (Some(default), Some(own)) => Some(Cow::Owned(multipart(&[("cluster-default", default), ("user-data", own)]))),
    }
}

/// Converts user-data to text with the same meaning for cloud-init: unchanged if it is text, otherwise as a MIME
/// multipart with one part.
pub(crate) fn as_text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        // A multipart contains non-text data as base64, except for invalid MIME messages. cloud-init rejects those
        // anyway (`convert_string` decodes MIME as UTF-8), so nothing is lost.
        Err(_) => String::from_utf8_lossy(&multipart(&[("vendor-data", bytes)])).into_owned(),
    }
}

fn multipart(parts: &[(&str, &[u8])]) -> Vec<u8> {
    let boundary = boundary(parts);
    let mut out = format!("Content-Type: multipart/mixed; boundary=\"{boundary}\"\nMIME-Version: 1.0\n").into_bytes();
    for (name, bytes) in parts {
        out.extend_from_slice(format!("\n--{boundary}\n").as_bytes());
        let kind = Kind::of(bytes);
        if kind == Kind::Multipart {
            // It has its own headers. cloud-init also processes the parts of nested multiparts.
            out.extend_from_slice(bytes);
            continue;
        }
        let headers = format!(
            "Content-Type: {}\nContent-Transfer-Encoding: base64\nContent-Disposition: attachment; filename=\"{name}\"\n",
            content_type(kind),
        );
        out.extend_from_slice(headers.as_bytes());
        let body = BASE64.encode(bytes);
        for line in body.as_bytes().chunks(BASE64_LINE) {
            out.push(b'\n');
            out.extend_from_slice(line);
        }
    }
    out.extend_from_slice(format!("\n--{boundary}--\n").as_bytes());
    out
}

/// The declared type of a part. With `text/plain`, cloud-init determines the type from the first line, as for
/// user-data without MIME, so only compressed data needs another type.
const fn content_type(kind: Kind) -> &'static str {
    match kind {
        Kind::Gzip => "application/gzip",
        _ => "text/plain",
    }
}

/// A boundary that does not occur in any part.
fn boundary(parts: &[(&str, &[u8])]) -> String {
    let taken = |text: &str| parts.iter().any(|(_, bytes)| bytes.windows(text.len()).any(|w| w == text.as_bytes()));
    let mut n = 0_u32;
    loop {
        let boundary = format!("waifud-part-{n}");
        if !taken(&boundary) {
            return boundary;
        }
        // This ends, because the parts are finite.
        n += 1;
    }
}

#[cfg(test)]
mod tests;
