//! A repository in a bucket of S3 or of a compatible service. Requests are signed with the given keys and no others.

use std::{ops::Range, time::Duration};

use async_trait::async_trait;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use md5::{Digest as _, Md5};
use reqwest::{Method, StatusCode, Url};
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle, actions::ListObjectsV2};

use super::{
    Backend, Kind, Watchdog, forbids_deleting,
    http::{Answer, Http},
};
use crate::{Access, BackupError, Result};

/// How long a signed URL is valid. It is used at once; the rest allows for a clock that is behind.
const SIGNED_FOR: Duration = Duration::from_mins(30);

/// How many characters of a server's explanation are shown.
const DETAIL_MAX: usize = 300;

pub(super) struct S3 {
    http: Http,
    bucket: Bucket,
    prefix: String,
    credentials: Credentials,
}

impl S3 {
    pub(super) fn new(access: &Access, endpoint: Url, bucket: String, prefix: String) -> Result<Self> {
        let (Some(key), Some(secret)) = (&access.user, &access.secret) else {
            return Err(BackupError::Location("an S3 target needs an access key and a secret key".to_owned()));
        };
        let http = Http::new(access, &endpoint)?;
        let region = access.region.as_deref().unwrap_or_else(|| region_of(endpoint.host_str().unwrap_or_default()));
        let bucket = Bucket::new(endpoint.clone(), UrlStyle::Path, bucket, region.to_owned())
            .map_err(|error| BackupError::Location(format!("the S3 location is invalid: {error}")))?;
        Ok(Self { http, bucket, prefix, credentials: Credentials::new(key, secret) })
    }

    fn key(&self, kind: Kind, name: &str) -> String {
        format!("{}{}", self.prefix, kind.path(name))
    }

    async fn page(&self, kind: Kind, token: Option<&str>, watchdog: &Watchdog) -> Result<Answer> {
        let mut list = self.bucket.list_objects_v2(Some(&self.credentials));
        list.with_prefix(format!("{}{}/", self.prefix, kind.directory()));
        if let Some(token) = token {
            list.with_continuation_token(token);
        }
        self.http.send(self.http.request(Method::GET, list.sign(SIGNED_FOR)), watchdog).await
    }

    /// The server's explanation, reduced to what is safe to show. Some servers quote the key in it.
    fn detail(&self, code: &str, message: &str) -> String {
        let text = match (code, message) {
            ("", _) => return String::new(),
            (_, "") => code.to_owned(),
            _ => format!("{code}: {message}"),
        };
        let text = text.replace(self.credentials.secret(), "***").replace(self.credentials.key(), "***");
        let safe: String = text.chars().map(|c| if c.is_ascii_graphic() { c } else { ' ' }).take(DETAIL_MAX).collect();
        format!(" ({safe})")
    }

    /// The codes are from Amazon's "List of error codes"; MinIO and Ceph add their own for a full store.
    fn accepted(&self, answer: Answer) -> Result<Answer> {
        if answer.status.is_success() {
            return Ok(answer);
        }
        let location = self.http.location.clone();
        let code = element(&answer, "Code");
        let detail = self.detail(&code, &element(&answer, "Message"));
        Err(match code.as_str() {
            "NoSuchBucket" => BackupError::Missing(location),
            "QuotaExceeded" | "XMinioStorageFull" | "XMinioAdminBucketQuotaExceeded" => BackupError::Full(location),
            "RequestTimeout" | "BadDigest" => BackupError::Unreachable(format!("{location} answered{detail}")),
            "PermanentRedirect"
            | "AuthorizationQueryParametersError"
            | "AuthorizationHeaderMalformed"
            | "LocationConstraintConflict"
            | "IllegalLocationConstraintException" => BackupError::Location(format!(
                "{location} is not in the region {}{detail}; use the bucket's region and that region's host",
                self.bucket.region()
            )),
            _ if code == "RequestTimeTooSkewed" || is_about_time(&answer) => {
                BackupError::Other(format!("{location} refuses this node's time{detail}; correct the clock"))
            }
            _ => self.http.refusal(answer.status, &detail),
        })
    }
}

/// Signed URLs from a wrong clock get the code `AccessDenied`; only the message tells the cause.
fn is_about_time(answer: &Answer) -> bool {
    let message = element(answer, "Message");
    message.starts_with("Request has expired") || message.starts_with("Request is not")
}

/// The text of an element of an error document.
fn element(answer: &Answer, name: &str) -> String {
    let body = String::from_utf8_lossy(&answer.body);
    let text = body.split_once(&format!("<{name}>")).map_or("", |(_, rest)| rest);
    let text = text.split('<').next().unwrap_or_default().trim().to_owned();
    let entities = [("&apos;", "'"), ("&#39;", "'"), ("&quot;", "\""), ("&#34;", "\""), ("&amp;", "&")];
    entities.into_iter().fold(text, |text, (entity, character)| text.replace(entity, character))
}

/// Amazon, Backblaze, Wasabi, Scaleway and others name their hosts `s3.REGION.DOMAIN`; Hetzner leaves out `s3.`.
fn region_of(host: &str) -> &str {
    match host.split('.').collect::<Vec<_>>()[..] {
        ["s3", "dualstack", region, _, _, ..] | ["s3", region, _, _, ..] if region.contains('-') => region,
        [region, "your-objectstorage", "com"] => region,
        _ => "us-east-1",
    }
}

#[async_trait]
impl Backend for S3 {
    /// Creates the bucket if it is missing, as `restic init` does.
    async fn create(&self, watchdog: Watchdog) -> Result<()> {
        match self.accepted(self.page(Kind::Key, None, &watchdog).await?) {
            Err(BackupError::Missing(_)) => {}
            result => return result.map(drop),
        }
        let create = self.bucket.create_bucket(&self.credentials);
        let body = create.body().map_err(|error| BackupError::Location(format!("the region is invalid: {error}")))?;
        let request = self.http.request(Method::PUT, create.sign(SIGNED_FOR));
        self.accepted(self.http.upload(request, body.into(), &watchdog).await?).map(drop)
    }

    async fn list(&self, kind: Kind, watchdog: Watchdog) -> Result<Vec<(String, u64)>> {
        let invalid = || BackupError::Location(format!("{} does not list files as S3 does", self.http.location));
        let mut found = Vec::new();
        let mut token = None;
        loop {
            let answer = self.accepted(self.page(kind, token.as_deref(), &watchdog).await?)?;
            let page = ListObjectsV2::parse_response(&String::from_utf8_lossy(&answer.body)).map_err(|_| invalid())?;
            for object in page.contents {
                let name = object.key.rsplit('/').next().unwrap_or_default();
                // Another repository may lie below this one's directories.
                if object.key == self.key(kind, name) {
                    found.push((name.to_owned(), object.size.ok_or_else(invalid)?));
                }
            }
            match page.next_continuation_token {
                None => return Ok(found),
                next if next == token => return Err(invalid()),
                next => token = next,
            }
        }
    }

    async fn read(
        &self,
        kind: Kind,
        name: &str,
        range: Option<Range<u64>>,
        watchdog: Watchdog,
    ) -> Result<Option<Bytes>> {
        let url = self.bucket.get_object(Some(&self.credentials), &self.key(kind, name)).sign(SIGNED_FOR);
        let answer = self.http.download(self.http.request(Method::GET, url), range, &watchdog).await?;
        if answer.status == StatusCode::NOT_FOUND
            && (kind == Kind::Config || element(&answer, "Code") != "NoSuchBucket")
        {
            return Ok(None);
        }
        Ok(Some(self.accepted(answer)?.body))
    }

    async fn write(&self, kind: Kind, name: &str, content: Bytes, watchdog: Watchdog) -> Result<()> {
        // A bucket with Object Lock requires the checksum, and a signed URL does not cover the content otherwise.
        let checksum = STANDARD.encode(Md5::digest(&content));
        let key = self.key(kind, name);
        let mut put = self.bucket.put_object(Some(&self.credentials), &key);
        put.headers_mut().insert("content-md5", checksum.as_str());
        let request = self.http.request(Method::PUT, put.sign(SIGNED_FOR)).header("content-md5", checksum.as_str());
        self.accepted(self.http.upload(request, content, &watchdog).await?).map(drop)
    }

    async fn remove(&self, kind: Kind, name: &str, watchdog: Watchdog) -> Result<()> {
        let url = self.bucket.delete_object(Some(&self.credentials), &self.key(kind, name)).sign(SIGNED_FOR);
        let answer = self.http.send(self.http.request(Method::DELETE, url), &watchdog).await?;
        match element(&answer, "Code").as_str() {
            "NoSuchKey" => Ok(()),
            "AccessDenied" if !is_about_time(&answer) => Err(forbids_deleting(&self.http.location)),
            _ => self.accepted(answer).map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::region_of;

    #[test]
    fn region_comes_from_the_host_name() {
        assert_eq!(region_of("s3.eu-west-1.amazonaws.com"), "eu-west-1");
        assert_eq!(region_of("s3.dualstack.eu-west-1.amazonaws.com"), "eu-west-1");
        assert_eq!(region_of("s3.us-west-004.backblazeb2.com"), "us-west-004");
        assert_eq!(region_of("fsn1.your-objectstorage.com"), "fsn1");
        assert_eq!(region_of("s3.my-company.com"), "us-east-1");
        assert_eq!(region_of("s3.amazonaws.com"), "us-east-1");
    }
}
