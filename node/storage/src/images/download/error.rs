//! The errors of downloads.

use super::{REDIRECTS_MAX, TEXT_MAX};
use reqwest::StatusCode;
use std::{net::IpAddr, time::Duration};
use waifud_model::size::ByteSize;

/// Why an image could not be downloaded. Addresses are shown without user, password and query.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// Not an address to download from.
    #[error("{url:?} is not an address to download from: {why}")]
    Url {
        /// What was given.
        url: String,
        /// What is wrong with it.
        why: String,
    },
    /// It leads into a network that only this host is in.
    #[error(
        "{host} is {address}, inside this host's own networks; to allow it, add it to [images] allowed_hosts or set allow_private_urls"
    )]
    Private {
        /// The host's name.
        host: String,
        /// What it resolves to.
        address: IpAddr,
    },
    /// The server has no such file.
    #[error("{url} does not exist on the server (404)")]
    NotFound {
        /// What was asked for.
        url: String,
    },
    /// The server does not give the file.
    #[error("the server refuses {url} ({status})")]
    Status {
        /// What was asked for.
        url: String,
        /// What it answered.
        status: StatusCode,
    },
    /// A file of checksums is too large to be one.
    #[error("{url} has more than {TEXT_MAX}, so it is no file of checksums")]
    NotText {
        /// What was asked for.
        url: String,
    },
    /// The server hangs.
    #[error("{url}: the server did not go on within {after:?}")]
    Timeout {
        /// What was asked for.
        url: String,
        /// How long it was given.
        after: Duration,
    },
    /// The server drips.
    #[error("{url}: the server sends less than {slowest} in a second")]
    TooSlow {
        /// What was asked for.
        url: String,
        /// What it should at least send.
        slowest: ByteSize,
    },
    /// The server sends on and on to other addresses.
    #[error("{url}: more than {REDIRECTS_MAX} redirects")]
    Redirects {
        /// What was asked for.
        url: String,
    },
    /// The connection is no longer protected, and nothing else is.
    #[error("{url}: the server leads from https to http; give the file's checksum to allow that")]
    Downgrade {
        /// What was asked for.
        url: String,
    },
    /// The server cannot be reached.
    #[error("cannot connect to the server of {url}")]
    Connect {
        /// What was asked for.
        url: String,
        source: reqwest::Error,
    },
    /// The connection broke, or the server spoke something else.
    #[error("{url}: the download broke off")]
    Broken {
        /// What was asked for.
        url: String,
        source: reqwest::Error,
    },
    /// Certificates cannot be checked on this host.
    #[error("the host's trusted certificates cannot be used")]
    Trust { source: rustls::Error },
}
