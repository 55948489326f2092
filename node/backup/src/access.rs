//! Where a repository is and how to open it. Locations have restic's syntax, so that they also work with `restic -r`; only `nfs:` is ours.

use std::{fmt, path::PathBuf};

use percent_encoding::percent_decode_str;
use reqwest::Url;
use waifud_common::nfs::{self, Share};

use crate::{BackupError, Result};

const FORMS: &str =
    "use an absolute path, nfs:SERVER:/PATH, s3:https://HOST/BUCKET[/PREFIX] or rest:https://HOST/PATH/";

/// Everything that is needed to open a repository. No credentials are ever taken from anywhere else.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// An absolute path, `nfs:server:/path`, `s3:https://host[:port]/bucket[/prefix]` or `rest:https://host[:port]/path/`.
    pub location: String,
    pub password: String,
    /// The access key of S3, or the user of a REST server.
    pub user: Option<String>,
    /// The secret key of S3, or the password of a REST server.
    pub secret: Option<String>,
    /// The region of S3. Without it, the region in a host name such as `s3.eu-west-1.amazonaws.com`, or `us-east-1`.
    pub region: Option<String>,
    /// Certificates in PEM that are trusted instead of the host's.
    pub ca: Option<String>,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A location that was refused may contain a password.
        let location = if check_location(&self.location).is_ok() { &self.location } else { "(invalid)" };
        f.debug_struct("Access").field("location", &location).field("region", &self.region).finish_non_exhaustive()
    }
}

/// Checks the syntax of a location, without any I/O. The error does not repeat the location.
pub fn check_location(location: &str) -> Result<()> {
    Location::parse(location).map(drop)
}

/// Where a repository is in this machine's files, if it is there.
pub fn directory_of(location: &str) -> Option<PathBuf> {
    if let Ok(Location::Directory(root, _)) = Location::parse(location) { Some(root) } else { None }
}

/// The share that must be mounted for a repository.
pub fn share_of(location: &str) -> Option<Share> {
    if let Ok(Location::Directory(_, share)) = Location::parse(location) { share } else { None }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Location {
    Directory(PathBuf, Option<Share>),
    /// `prefix` is empty or ends with a slash.
    S3 {
        endpoint: Url,
        bucket: String,
        prefix: String,
    },
    /// The path ends with a slash.
    Rest(Url),
}

impl Location {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        if text.trim() != text || text.contains(char::is_control) {
            return Err(invalid("the location has a control character, or a space at its start or end"));
        }
        let path = text.trim_prefix("local:");
        if path.starts_with('/') {
            return Ok(Self::Directory(path.into(), None));
        }
        if let Some(share) = text.strip_prefix(nfs::LOCATION) {
            let share: Share = share.parse().map_err(|error| invalid(&format!("the share is invalid: {error}")))?;
            return Ok(Self::Directory(share.mount_point().join(nfs::BACKUPS), Some(share)));
        }
        match text.split_once(':') {
            Some(("s3", rest)) => s3(rest),
            Some(("rest", rest)) => {
                let mut url = url(rest)?;
                if !url.path().ends_with('/') {
                    url.set_path(&format!("{}/", url.path()));
                }
                Ok(Self::Rest(url))
            }
            Some((kind @ ("sftp" | "rclone" | "b2" | "azure" | "gs" | "swift"), _)) => Err(invalid(&format!(
                "{kind}: locations are not supported; serve the place with `rclone serve restic` and use rest:https://HOST/"
            ))),
            _ => Err(invalid(&format!("this is not a location for backups; {FORMS}"))),
        }
    }
}

fn s3(text: &str) -> Result<Location> {
    // restic reads the first part of s3://a/b as the host, and Amazon's tools read it as the bucket.
    if text.starts_with("//") {
        return Err(invalid("s3:// is ambiguous; name the server too, as in s3:https://HOST/BUCKET"));
    }
    let mut endpoint = if text.contains("://") { url(text)? } else { url(&format!("https://{text}"))? };
    let path = percent_decode_str(endpoint.path()).decode_utf8_lossy().into_owned();
    let mut parts = path.split('/').filter(|part| !part.is_empty());
    let bucket = parts.next().ok_or_else(|| invalid("the location names no bucket; use s3:https://HOST/BUCKET"))?;
    let prefix = parts.flat_map(|part| [part, "/"]).collect();
    endpoint.set_path("/");
    Ok(Location::S3 { endpoint, bucket: bucket.to_owned(), prefix })
}

fn url(text: &str) -> Result<Url> {
    if text.contains('@') {
        return Err(invalid(
            "the location is shown in lists and logs, so it must not contain credentials; give the user and the secret \
             separately, and write an @ in a path as %40",
        ));
    }
    let url =
        Url::parse(text).map_err(|error| invalid(&format!("the location's URL is invalid ({error}); {FORMS}")))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(invalid(&format!("the location's URL must begin with https:// or http://; {FORMS}")));
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err(invalid("the location must not contain ? or #"));
    }
    Ok(url)
}

fn invalid(why: &str) -> BackupError {
    BackupError::Location(why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locations_have_restics_syntax() {
        let s3 = |endpoint: &str, prefix: &str| Location::S3 {
            endpoint: endpoint.parse().unwrap(),
            bucket: "b".to_owned(),
            prefix: prefix.to_owned(),
        };
        for (text, expected) in [
            ("/srv/a@b", Location::Directory("/srv/a@b".into(), None)),
            ("local:/srv", Location::Directory("/srv".into(), None)),
            ("nfs:nas:/b", Location::Directory("/mnt/waifud-nfs/nas-b/waifud-backups".into(), "nas:/b".parse().ok())),
            ("s3:host/b", s3("https://host", "")),
            ("s3:host:9000/b/", s3("https://host:9000", "")),
            ("s3:http://[::1]:9000/b/x y//z/", s3("http://[::1]:9000", "x y/z/")),
            ("rest:https://host:8000/a", Location::Rest("https://host:8000/a/".parse().unwrap())),
        ] {
            assert_eq!(Location::parse(text), Ok(expected));
        }
    }

    #[test]
    fn refusals_name_the_cause_and_hide_credentials() {
        for (location, cause) in [
            ("", "absolute path"),
            ("backups", "absolute path"),
            ("/srv\r", "control character"),
            ("https://host/", "rest:https://"),
            ("sftp:me@host:/srv", "rclone serve restic"),
            ("s3://bucket/prefix", "ambiguous"),
            ("s3:https://host", "no bucket"),
            ("rest:ftp://host/", "must begin with"),
            ("rest:https://host/?key=hunter2", "must not contain ?"),
            ("rest:https://me:hunter2@host/", "credentials"),
            ("s3:me:1/hunter2@host/b", "credentials"),
        ] {
            let error = check_location(location).unwrap_err();
            let secret = Some("hunter2".to_owned());
            let access = Access { location: location.into(), password: "hunter2".into(), secret, ..Access::default() };
            assert!(error.to_string().contains(cause), "{location}: {error}");
            assert!(!format!("{error} {access:?}").contains("hunter2"), "{location}");
        }
    }
}
