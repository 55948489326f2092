//! The errors of downloads.

use super::{REDIRECTS_MAX, TEXT_MAX};
use reqwest::StatusCode;
use std::{net::IpAddr, time::Duration};
use waifud_model::size::ByteSize;

/// Why an image could not be downloaded. Addresses are shown without user, password and query.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    #[error("{url:?} is not an address to download from: {why}")]
    Url { url: String, why: String },
    /// It leads into a network that only this host is in.
    #[error(
        "{host} is {address}, inside this host's own networks; to allow it, add it to [images] allowed_hosts or set allow_private_urls"
    )]
    Private { host: String, address: IpAddr },
    #[error("{url} does not exist on the server (404)")]
    NotFound { url: String },
    #[error("the server refuses {url} ({status})")]
    Status { url: String, status: StatusCode },
    #[error("{url} has more than {TEXT_MAX}, so it is no file of checksums")]
    NotText { url: String },
    #[error("{url}: the server sends it with Content-Encoding {coding}: {why}")]
    Coding { url: String, coding: &'static str, why: String },
    #[error("{url}: the server did not go on within {after:?}")]
    Timeout { url: String, after: Duration },
    #[error("{url}: the server sends less than {slowest} in a second")]
    TooSlow {
        url: String,
        /// What it should at least send.
        slowest: ByteSize,
    },
    #[error("{url}: more than {REDIRECTS_MAX} redirects")]
    Redirects { url: String },
    /// The connection is no longer protected, and nothing else is.
    #[error("{url}: the server leads from https to http; give the file's checksum to allow that")]
    Downgrade { url: String },
    #[error("cannot connect to the server of {url}")]
    Connect { url: String, source: reqwest::Error },
    #[error("{url}: the download broke off")]
    Broken { url: String, source: reqwest::Error },
    #[error("the host's trusted certificates cannot be used")]
    Trust { source: rustls::Error },
}
