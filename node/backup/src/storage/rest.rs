//! A repository on a restic REST server, such as `rest-server` or `rclone serve restic`.
//!
//! The protocol is in restic's manual, "REST Backend". Its versions 1 and 2 differ only in their lists.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use reqwest::{
    Method, RequestBuilder, StatusCode, Url,
    header::{ACCEPT, CONTENT_LENGTH, SERVER},
};
use serde::Deserialize;

use super::{
    Backend, Kind, Watchdog, forbids_deleting,
    http::{Answer, Http},
};
use crate::{Access, BackupError, Result};

/// How often a list must get a 404 before its directory counts as missing.
const LIST_ATTEMPTS: u32 = 3;

pub(super) struct Rest {
    http: Http,
    url: Url,
    user: Option<String>,
    secret: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Listed {
    Version2 { name: String, size: u64 },
    Version1(String),
}

impl Rest {
    pub(super) fn new(access: &Access, url: Url) -> Result<Self> {
        if access.secret.is_some() && access.user.is_none() {
            return Err(BackupError::Location("a secret for a REST server also needs a user".to_owned()));
        }
        Ok(Self { http: Http::new(access, &url)?, url, user: access.user.clone(), secret: access.secret.clone() })
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{path}", self.url.path()));
        if path.is_empty() {
            url.set_query(Some("create=true"));
        }
        let request = self.http.request(method, url).header(ACCEPT, "application/vnd.x.restic.rest.v2");
        match &self.user {
            Some(user) => request.basic_auth(user, self.secret.as_ref()),
            None => request,
        }
    }

    fn file(&self, method: Method, kind: Kind, name: &str) -> RequestBuilder {
        match kind {
            Kind::Config => self.request(method, kind.directory()),
            _ => self.request(method, &format!("{}/{name}", kind.directory())),
        }
    }

    fn accepted(&self, answer: Answer) -> Result<Answer> {
        if answer.status.is_success() { Ok(answer) } else { Err(self.http.refusal(answer.status, "")) }
    }

    async fn size(&self, kind: Kind, name: &str, watchdog: &Watchdog) -> Result<u64> {
        let answer = self.accepted(self.http.send(self.file(Method::HEAD, kind, name), watchdog).await?)?;
        let size = answer.headers.get(CONTENT_LENGTH).and_then(|size| size.to_str().ok()?.parse().ok());
        size.ok_or_else(|| BackupError::Other(format!("{} reports no size for {name}", self.http.location)))
    }
}

#[async_trait]
impl Backend for Rest {
    async fn create(&self, watchdog: Watchdog) -> Result<()> {
        let request = self.request(Method::POST, "").header(CONTENT_LENGTH, 0);
        self.accepted(self.http.send(request, &watchdog).await?).map(drop)
    }

    async fn list(&self, kind: Kind, watchdog: Watchdog) -> Result<Vec<(String, u64)>> {
        let path = format!("{}/", kind.directory());
        let mut attempt = 1;
        let answer = loop {
            let answer = self.http.send(self.request(Method::GET, &path), &watchdog).await?;
            // rest-server also answers 404 if a file, such as a lock, vanishes while it lists the directory.
            if answer.status != StatusCode::NOT_FOUND || attempt == LIST_ATTEMPTS {
                break answer;
            }
            attempt += 1;
        };
        if answer.status == StatusCode::NOT_FOUND {
            // rclone lists a missing directory as empty, and answers 404 when listing failed. If that counted as
            // "no snapshots", pruning would delete all data.
            let rclone = answer.headers.get(SERVER).is_some_and(|server| server.as_bytes().starts_with(b"rclone"));
            if rclone || kind == Kind::Snapshot {
                let what = kind.directory();
                return Err(BackupError::Unreachable(format!("{} could not list its {what}", self.http.location)));
            }
            return Ok(Vec::new());
        }
        let listed: Option<Vec<Listed>> = serde_json::from_slice(&self.accepted(answer)?.body).map_err(|_| {
            BackupError::Location(format!("{} does not answer like a restic REST server", self.http.location))
        })?;
        let mut found = Vec::new();
        for file in listed.unwrap_or_default() {
            found.push(match file {
                Listed::Version2 { name, size } => (name, size),
                Listed::Version1(name) => {
                    let size = if kind == Kind::Pack { self.size(kind, &name, &watchdog).await? } else { 0 };
                    (name, size)
                }
            });
        }
        Ok(found)
    }

    async fn read(
        &self,
        kind: Kind,
        name: &str,
        range: Option<Range<u64>>,
        watchdog: Watchdog,
    ) -> Result<Option<Bytes>> {
        match self.http.download(self.file(Method::GET, kind, name), range, &watchdog).await? {
            Answer { status: StatusCode::NOT_FOUND, .. } => Ok(None),
            answer => Ok(Some(self.accepted(answer)?.body)),
        }
    }

    async fn write(&self, kind: Kind, name: &str, content: Bytes, watchdog: Watchdog) -> Result<()> {
        match self.http.upload(self.file(Method::POST, kind, name), content, &watchdog).await? {
            Answer { status: StatusCode::FORBIDDEN, .. } => Err(BackupError::Forbidden(format!(
                "{} does not allow writing {}; check the server's permissions",
                self.http.location,
                kind.path(name)
            ))),
            answer => self.accepted(answer).map(drop),
        }
    }

    async fn remove(&self, kind: Kind, name: &str, watchdog: Watchdog) -> Result<()> {
        match self.http.send(self.file(Method::DELETE, kind, name), &watchdog).await? {
            Answer { status: StatusCode::NOT_FOUND, .. } => Ok(()),
            Answer { status: StatusCode::FORBIDDEN, .. } => Err(forbids_deleting(&self.http.location)),
            answer => self.accepted(answer).map(drop),
        }
    }
}
