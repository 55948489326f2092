//! The calls that run commands and transfer files in guests.
//!
//! A command is never repeated automatically, because it may have run. A request that was refused before the command
//! started is.

use super::{
    Client, ClientError, Endpoint, Refusal,
    error::plain,
    request::{Body, Request},
    upload,
};
use crate::{
    agent::{ExecOutput, ExecRequest, FileQuery},
    paths,
};
use bytes::{Bytes, BytesMut};
use futures::{FutureExt as _, Stream, StreamExt as _};
use reqwest::{Method, Response};
use serde::{Serialize, de::DeserializeOwned};
use std::{
    fmt,
    marker::PhantomData,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::timeout;
use waifud_model::name::VmName;

/// How long a command may take to start, and a file to open. The input of a command is written into the guest first.
const START_WITHIN: Duration = Duration::from_mins(2);
/// The connection is considered dead after this long without data. The server sends something every 5 s.
const SILENCE: Duration = Duration::from_secs(30);

/// Work in a guest that answers line by line. Dropping this ends a command.
pub struct Exec<Line = ExecOutput> {
    endpoint: Endpoint,
    response: Response,
    unread: BytesMut,
    line: PhantomData<fn() -> Line>,
}

impl<Line> fmt::Debug for Exec<Line> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exec").field("endpoint", &self.endpoint).finish_non_exhaustive()
    }
}

impl Client {
    pub async fn exec(&self, vm: &VmName, command: &ExecRequest) -> Result<Exec, ClientError> {
        self.lines(paths::vm(paths::VM_EXEC, vm), command).await
    }

    pub(super) async fn lines<Line>(&self, path: String, body: &impl Serialize) -> Result<Exec<Line>, ClientError> {
        let request = Request {
            method: Method::POST,
            path,
            headers: Vec::new(),
            body: self.json(body)?,
            repeatable: false,
            answer_timeout: Some(START_WITHIN),
        };
        let (endpoint, response) = self.send(&request).await?;
        Ok(Exec { endpoint, response, unread: BytesMut::new(), line: PhantomData })
    }

    /// Records in the audit trail that the caller opens a shell over SSH.
    pub async fn announce_shell(&self, vm: &VmName) -> Result<(), ClientError> {
        let answer_timeout = Some(self.inner.config.answer_timeout);
        let request = Request { method: Method::POST, answer_timeout, ..Request::get(paths::vm(paths::VM_SHELL, vm)) };
        self.send(&request).await.map(drop)
    }

    /// Reads a file in a VM's guest, as a stream of its bytes.
    pub async fn read_file(
        &self,
        vm: &VmName,
        path: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>> + use<>, ClientError> {
        let query = FileQuery { path: Some(path.to_owned()), mode: None };
        let path = paths::queried(&paths::vm(paths::VM_FILE, vm), &query);
        let request = Request { answer_timeout: Some(START_WITHIN), ..Request::get(path) };
        let (endpoint, response) = self.send(&request).await?;
        Ok(response.bytes_stream().map(move |chunk| chunk.map_err(|error| broken(&endpoint, plain(&error)))))
    }

    /// Writes a local file into a VM's guest, and replaces the contents of a file that exists there. `progress` is
    /// called with the bytes sent and the total. Except in Windows, an error leaves no incomplete file.
    pub async fn write_file(
        &self,
        vm: &VmName,
        file: FileQuery,
        local: &Path,
        progress: impl Fn(u64, u64) + Send + Sync + 'static,
    ) -> Result<(), ClientError> {
        let (local, progress): (PathBuf, upload::Progress) = (local.to_owned(), Arc::new(progress));
        let request = Request {
            method: Method::PUT,
            path: paths::queried(&paths::vm(paths::VM_FILE, vm), &file),
            headers: Vec::new(),
            body: Body::Opened(Box::new(move || upload::open(local.clone(), Arc::clone(&progress)).boxed())),
            repeatable: false,
            answer_timeout: None,
        };
        self.send(&request).await.map(drop)
    }
}

fn broken(endpoint: &Endpoint, reason: String) -> ClientError {
    ClientError::Unanswered(vec![Refusal { endpoint: endpoint.clone(), reason }])
}

impl<Line: DeserializeOwned> Exec<Line> {
    /// The next output of the command, or its end. If the connection broke, the error is [`ClientError::Unanswered`], and
    /// the command may have ended or not.
    pub async fn next(&mut self) -> Result<Line, ClientError> {
        loop {
            while let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line = self.unread.split_to(end + 1);
                if line.trim_ascii().is_empty() {
                    continue;
                }
                return serde_json::from_slice(&line).map_err(|error| ClientError::Protocol {
                    endpoint: self.endpoint.clone(),
                    what: format!("a line about the command could not be parsed: {error}"),
                });
            }
            match timeout(SILENCE, self.response.chunk()).await {
                Ok(Ok(Some(chunk))) => self.unread.extend_from_slice(&chunk),
                Ok(Ok(None)) => return Err(broken(&self.endpoint, "the connection ended".to_owned())),
                Ok(Err(error)) => return Err(broken(&self.endpoint, plain(&error))),
                Err(_) => {
                    let reason = format!("no sign of life for {} s", SILENCE.as_secs());
                    return Err(broken(&self.endpoint, reason));
                }
            }
        }
    }
}
