//! The headers of conditional requests and of ranges (RFC 9110, 13 and 14).

use reqwest::{
    RequestBuilder,
    header::{self, HeaderMap},
};
use waifud_model::template::Validator;

/// Longer validators are ignored, because they are stored in the cluster's state.
const VALIDATOR_MAX: usize = 256;

/// What a request asks for.
#[derive(Debug, Clone, Copy)]
pub(super) enum Condition<'a> {
    /// The whole file, unless it still has this validator.
    Changed(Option<&'a Validator>),
    /// The file from this byte on; the whole file if it no longer has the validator.
    From(u64, Option<&'a Validator>),
}

impl Condition<'_> {
    pub(super) fn add_to(self, request: RequestBuilder) -> RequestBuilder {
        match self {
            // If-Modified-Since would hide that a publisher has gone back to an older file, so the caller compares dates.
            Self::Changed(None | Some(Validator::Date(_))) => request,
            Self::Changed(Some(Validator::Tag(tag))) => request.header(header::IF_NONE_MATCH, tag),
            Self::From(start, None) => request.header(header::RANGE, format!("bytes={start}-")),
            Self::From(start, Some(Validator::Tag(value) | Validator::Date(value))) => {
                Self::From(start, None).add_to(request).header(header::IF_RANGE, value)
            }
        }
    }
}

pub(super) fn validator(headers: &HeaderMap) -> Option<Validator> {
    let text = |name| Some(headers.get(name)?.to_str().ok().filter(|text| text.len() <= VALIDATOR_MAX)?.to_owned());
    text(header::ETAG).map(Validator::Tag).or_else(|| text(header::LAST_MODIFIED).map(Validator::Date))
}

/// The first byte of a partial answer, and the size of the file, if the answer reaches its end.
pub(super) fn rest(headers: &HeaderMap) -> Option<(u64, u64)> {
    let (range, size) = headers.get(header::CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    let size: u64 = size.parse().ok()?;
    (last.parse().ok() == size.checked_sub(1)).then_some((first.parse().ok()?, size))
}

/// True if the refusal of a range says that the file has exactly `len` bytes.
pub(super) fn ends_at(headers: &HeaderMap, len: u64) -> bool {
    headers.get(header::CONTENT_RANGE).is_some_and(|range| *range == format!("bytes */{len}"))
}
