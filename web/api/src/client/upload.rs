//! Uploads an image from a local file, and reports the progress.

use super::{
    Answer, Client, ClientError, IdempotencyKey,
    request::{Body, Request},
};
use crate::{
    headers, paths,
    template::{TemplateVersion, VersionUpload},
};
use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _};
use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio_util::io::ReaderStream;
use waifud_model::name::TemplateName;

/// The size of a read and of an HTTP chunk: large enough for little overhead, and small compared with any memory.
const CHUNK: usize = 256 << 10;

/// Called with the number of bytes sent and the total.
pub(super) type Progress = Arc<dyn Fn(u64, u64) + Send + Sync>;

impl Client {
    /// Uploads a file as a version of a template. The answer arrives when the image is stored and verified.
    ///
    /// `progress` is called with the bytes sent and the total. It starts again from zero if another endpoint must be
    /// tried.
    pub async fn upload_version(
        &self,
        name: &TemplateName,
        upload: &VersionUpload,
        file: &Path,
        progress: impl Fn(u64, u64) + Send + Sync + 'static,
    ) -> Result<Answer<TemplateVersion>, ClientError> {
        let file_name =
            file.file_name().unwrap_or_default().to_string_lossy().replace(|c: char| !c.is_ascii_graphic(), "_");
        let (file, progress): (PathBuf, Progress) = (file.to_owned(), Arc::new(progress));
        let request = Request {
            method: reqwest::Method::POST,
            path: paths::queried(&paths::template(paths::TEMPLATE_VERSIONS, name), upload),
            headers: vec![(headers::FILE_NAME, file_name)],
            body: Body::Opened(Box::new(move || open(file.clone(), Arc::clone(&progress)).boxed())),
            // A failed upload is not repeated automatically, because it may be gigabytes.
            repeatable: false,
            answer_timeout: None,
        };
        let request = request.header(headers::IDEMPOTENCY_KEY, IdempotencyKey::random());
        self.answered(request).await
    }
}

pub(super) async fn open(path: PathBuf, progress: Progress) -> Result<(reqwest::Body, u64), ClientError> {
    let opened = async {
        let file = tokio::fs::File::open(&path).await?;
        let facts = file.metadata().await?;
        if facts.is_file() { Ok((file, facts.len())) } else { Err(io::Error::other("it is not a plain file")) }
    };
    let (file, length) = opened.await.map_err(|source| ClientError::File { path, source })?;
    let sent = AtomicU64::new(0);
    let chunks = ReaderStream::with_capacity(file, CHUNK).inspect(move |chunk: &io::Result<Bytes>| {
        if let Ok(chunk) = chunk {
            let before = sent.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            progress(before + chunk.len() as u64, length);
        }
    });
    Ok((reqwest::Body::wrap_stream(chunks), length))
}
